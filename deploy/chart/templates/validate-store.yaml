{{- /* Rejects values that would serve another store than the one with the current objects. Under helm template, lookup finds nothing. */}}
{{- $namespace := .Release.Namespace }}
{{- $server := lookup "apps/v1" "StatefulSet" $namespace "drydock-apiserver" }}
{{- $migrates := include "drydock.migrates" $server }}
{{- if eq .Values.storage.backend "rocksdb" }}
  {{- $isOnEtcd := lookup "apps/v1" "Deployment" $namespace "drydock-apiserver" }}
  {{- if and $migrates $server.status.currentRevision }}
    {{- /* A revision becomes the current one when its pod is ready, and stays so while that pod is down. */}}
    {{- $revision := lookup "apps/v1" "ControllerRevision" $namespace $server.status.currentRevision }}
    {{- $isOnEtcd = or $isOnEtcd (include "drydock.migrates" (dig "data" dict $revision)) }}
  {{- end }}
  {{- /* A value that confirmed it would stay in the release, and confirm the next mistake too. */}}
  {{- if $isOnEtcd }}
    {{- fail "Drydock's objects are in etcd, but these values select the embedded store, which is outdated or empty: add storage.backend=etcd and your etcd values. To confirm that you want to leave etcd, first delete the servers: docs/operations/etcd.md#going-back" }}
  {{- end }}
  {{- if and .Release.IsInstall (not $server) (lookup "v1" "PersistentVolumeClaim" $namespace "data-drydock-apiserver-0") }}
    {{- if or (lookup "v1" "PersistentVolumeClaim" $namespace "data-drydock-etcd-0") (lookup "v1" "Secret" $namespace "drydock-etcd-client") }}
      {{- fail "an earlier installation has also used etcd, so its embedded store may be outdated: add storage.backend=etcd and your etcd values. To confirm that you want the embedded store, first remove the store from etcd: docs/operations/etcd.md#going-back" }}
    {{- end }}
  {{- end }}
{{- else if and $migrates (not .Values.storage.migrate) }}
  {{- /* Servers that start before a migration has begun to write would serve an empty etcd. */}}
  {{- $status := $server.status }}
  {{- if not (and (eq (int $status.observedGeneration) (int $server.metadata.generation)) $status.updatedReplicas $status.readyReplicas) }}
    {{- fail "the migration to etcd has not finished: keep storage.migrate=true until drydock-apiserver-0 is ready, or go back: docs/operations/etcd.md#going-back" }}
  {{- end }}
{{- else if and $server (not .Values.storage.migrate) }}
  {{- /* Helm deletes only what its last successful revision has, so a server that a failed one has created would stay. */}}
  {{- $last := lookup "v1" "Secret" $namespace (printf "sh.helm.release.v1.%s.v%d" .Release.Name (sub .Release.Revision 1)) }}
  {{- if eq (dig "metadata" "labels" "status" "" $last) "failed" }}
    {{- fail "the server uses the embedded store, but these values select etcd, and after a failed revision Helm could leave both running. Choose one store: docs/operations/etcd.md#if-the-wrong-store-serves" }}
  {{- end }}
{{- end }}
