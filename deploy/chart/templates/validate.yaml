{{- /* Rules that span several values. The schema could express them, but not with a readable message. */}}
{{- if eq .Values.storage.backend "etcd" }}
  {{- if .Values.backup.enabled }}
    {{- fail "backup.enabled needs storage.backend=rocksdb: back up etcd with etcdctl" }}
  {{- end }}
  {{- if .Values.restore.id }}
    {{- fail "restore.id needs storage.backend=rocksdb: restore etcd with etcdutl" }}
  {{- end }}
  {{- if .Values.storage.migrate }}
    {{- range .Values.apiserver.extraArgs }}
      {{- if regexMatch "^--config(=|$)" . }}
        {{- fail "storage.migrate excludes --config in apiserver.extraArgs: the migration reads flags only, and could miss the server's prefix or keys" }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- else if .Values.storage.migrate }}
  {{- fail "storage.migrate needs storage.backend=etcd" }}
{{- else if .Values.etcd.endpoints }}
  {{- fail "etcd.endpoints needs storage.backend=etcd" }}
{{- else if gt (int .Values.apiserver.replicas) 1 }}
  {{- fail "apiserver.replicas above 1 needs storage.backend=etcd: only one process can open the embedded store" }}
{{- end }}
{{- if and .Values.bridge.deadline (ne .Values.bridge.deadline "auto") (not (include "drydock.bridge" .)) }}
  {{- fail "bridge.deadline needs the bridge: set bridge.mode=drains, or empty bridge.deadline to turn the bridge off" }}
{{- end }}
{{- if gt (join "," .Values.surge.workloads | len) 100000 }}
  {{- fail "surge.workloads has more than 100000 characters: shorten it with *" }}
{{- end }}
{{- range .Values.noticeTaints }}
  {{- if has . (list "node.kubernetes.io/not-ready" "node.kubernetes.io/unreachable") }}
    {{- fail (printf "noticeTaints may not have %s: a short outage would evict the pods that tolerate it in order to stay" .) }}
  {{- end }}
{{- end }}
{{- with .Values.networkPolicy }}
  {{- if and .enabled (not (or .controlPlane.cidrs .controlPlane.konnectivity .controlPlane.cilium)) }}
    {{- fail "set cidrs, konnectivity or cilium in networkPolicy.controlPlane: otherwise kube-apiserver cannot reach Drydock" }}
  {{- end }}
{{- end }}
{{- $ports := dict "apiserver.port" (toString .Values.apiserver.port) "controller.port" (toString .Values.controller.port) }}
{{- $_ := set $ports "installer.healthPort" (toString .Values.installer.healthPort) }}
{{- if .Values.installer.standIn }}
  {{- $_ := set $ports "installer.port" (include "drydock.standInPort" .) }}
  {{- if eq (get $ports "installer.port") (get $ports "installer.healthPort") }}
    {{- fail "installer.port, which defaults to apiserver.port, and installer.healthPort must differ" }}
  {{- end }}
{{- end }}
{{- $taken := dict }}
{{- range $name, $port := $ports }}
  {{- if (get $.Values.AsMap (splitList "." $name | first)).hostNetwork }}
    {{- if $.Values.networkPolicy.enabled }}
      {{- fail "networkPolicy.enabled excludes hostNetwork: a NetworkPolicy can neither select nor admit a pod in the host's network" }}
    {{- else if eq $port "10250" }}
      {{- fail (printf "with hostNetwork, %s cannot be 10250: the kubelet listens there" $name) }}
    {{- else if hasKey $taken $port }}
      {{- fail (printf "with hostNetwork, %s and %s must differ" (get $taken $port) $name) }}
    {{- end }}
    {{- $_ := set $taken $port $name }}
  {{- end }}
{{- end }}
{{- with .Values.certificates }}
  {{- if and (or .lifetime .caLifetime) (ne .mode "self-managed") }}
    {{- fail "certificates.lifetime and certificates.caLifetime need certificates.mode=self-managed" }}
  {{- end }}
{{- end }}
{{- if and .Values.restore.id (not (or .Values.backup.enabled .Values.restore.from)) }}
  {{- fail "restore.id needs backup.enabled, which mounts the volume with the scheduled backups, or restore.from" }}
{{- end }}
{{- if and .Values.restore.from .Values.restore.backup }}
  {{- fail "restore.from and restore.backup each choose a backup: set only one" }}
{{- end }}
{{- with .Values.nodeAgent }}
  {{- if and .enabled (not (or .staticPods.enabled .shutdown.enabled .reboot.enabled .sentinel.enabled)) }}
    {{- fail "nodeAgent.enabled needs a duty: enable staticPods, shutdown, reboot or sentinel under nodeAgent" }}
  {{- end }}
  {{- if and .enabled (eq .namespace $.Release.Namespace) }}
    {{- fail "nodeAgent.namespace must differ from the release's namespace: the agent needs the Pod Security level privileged" }}
  {{- end }}
{{- end }}
