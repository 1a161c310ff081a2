{{- /* Rules that span several values. The schema could express them, but not with a readable message. */}}
{{- if eq .Values.storage.backend "etcd" }}
  {{- if .Values.backup.enabled }}
    {{- fail "backup.enabled needs storage.backend=rocksdb: back up etcd with etcdctl" }}
  {{- end }}
{{- else if .Values.etcd.endpoints }}
  {{- fail "etcd.endpoints needs storage.backend=etcd" }}
{{- else if gt (int .Values.apiserver.replicas) 1 }}
  {{- fail "apiserver.replicas above 1 needs storage.backend=etcd: only one process can open the embedded store" }}
{{- end }}
{{- with .Values.networkPolicy }}
  {{- if and .enabled (not (or .controlPlane.cidrs .controlPlane.konnectivity .controlPlane.cilium)) }}
    {{- fail "set cidrs, konnectivity or cilium in networkPolicy.controlPlane: otherwise kube-apiserver cannot reach Drydock" }}
  {{- end }}
{{- end }}
{{- with .Values.certificates }}
  {{- if and (or .lifetime .caLifetime) (ne .mode "self-managed") }}
    {{- fail "certificates.lifetime and certificates.caLifetime need certificates.mode=self-managed" }}
  {{- end }}
{{- end }}
{{- if and .Values.restore.id (not .Values.backup.enabled) }}
  {{- fail "restore.id needs backup.enabled, which mounts the volume with the backups" }}
{{- end }}
{{- with .Values.nodeAgent }}
  {{- if and .enabled (not (or .staticPods.enabled .shutdown.enabled .reboot.enabled .sentinel.enabled)) }}
    {{- fail "nodeAgent.enabled needs a duty: enable staticPods, shutdown, reboot or sentinel under nodeAgent" }}
  {{- end }}
  {{- if and .enabled (eq .namespace $.Release.Namespace) }}
    {{- fail "nodeAgent.namespace must differ from the release's namespace: the agent needs the Pod Security level privileged" }}
  {{- end }}
{{- end }}
