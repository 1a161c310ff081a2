{{- define "drydock.etcdFlags" -}}
- --storage-backend=etcd
- --etcd-servers={{ include "drydock.etcdEndpoints" . }}
- --etcd-cafile=/etc/drydock/etcd/ca.crt
- --etcd-certfile=/etc/drydock/etcd/tls.crt
- --etcd-keyfile=/etc/drydock/etcd/tls.key
{{- end }}

{{/* Those of the server's extra flags that a storage command needs too. */}}
{{- define "drydock.extraStorageFlags" }}
    {{- range .Values.apiserver.extraArgs }}
    {{- if regexMatch "^--(encryption-provider-config|storage-any-file-system|etcd-prefix)(=|$)" . }}
    - {{ quote . }}
    {{- end }}
    {{- end }}
{{- end }}

{{/* The pod template of drydock-apiserver, for both storage backends. */}}
{{- define "drydock.serverPod" -}}
{{- $etcd := eq .Values.storage.backend "etcd" -}}
{{- $stateless := not (include "drydock.hasServerVolume" .) -}}
metadata:
  {{- include "drydock.podMetadata" (list . .Values.apiserver (include "drydock.labels" (list . "drydock-apiserver"))) | nindent 2 }}
spec:
  serviceAccountName: drydock-apiserver
  # After SIGTERM, writes end within 34 s; then watches end and the store is closed.
  terminationGracePeriodSeconds: 60
  {{- include "drydock.pod" (dict "root" . "component" .Values.apiserver "stateless" $stateless "avoidDrainedNodes" "preferred" "onePerNode" (ternary "drydock-apiserver" "" $stateless)) | nindent 2 }}
  {{- if or .Values.apiserver.extraInitContainers .Values.restore.id .Values.storage.migrate }}
  initContainers:
  {{- with .Values.apiserver.extraInitContainers }}{{ toYaml . | nindent 2 }}{{ end }}
  {{- end }}
  {{- if .Values.restore.id }}
  - name: restore
    image: {{ include "drydock.image" (list . "drydock-apiserver") }}
    args:
    - storage
    - restore
    - --data-dir=/var/lib/drydock/data
    - --from={{ .Values.restore.from | default "/var/backups/drydock/store" }}
    - --replace-once={{ if kindIs "string" .Values.restore.id }}{{ .Values.restore.id }}{{ else }}{{ int64 .Values.restore.id }}{{ end }}
    {{- with .Values.restore.backup }}
    - --backup={{ int64 . }}
    {{- end }}
    {{- include "drydock.extraStorageFlags" . }}
    {{- include "drydock.container" (list . .Values.apiserver) | nindent 4 }}
    volumeMounts:
    - {name: data, mountPath: /var/lib/drydock}
    {{- if .Values.backup.enabled }}
    - {name: backups, mountPath: /var/backups/drydock}
    {{- end }}
    {{- with .Values.apiserver.extraVolumeMounts }}{{ toYaml . | nindent 4 }}{{ end }}
  {{- end }}
  {{- if .Values.storage.migrate }}
  # In the server's own pod, so that the old server has stopped before it, and the new one starts only after its success.
  - name: migrate
    image: {{ include "drydock.image" (list . "drydock-apiserver") }}
    args:
    - storage
    - migrate
    - --data-dir=/var/lib/drydock/data
    {{- include "drydock.etcdFlags" . | nindent 4 }}
    {{- include "drydock.extraStorageFlags" . }}
    {{- include "drydock.container" (list . .Values.apiserver) | nindent 4 }}
    volumeMounts:
    - {name: data, mountPath: /var/lib/drydock}
    - {name: etcd, mountPath: /etc/drydock/etcd, readOnly: true}
    {{- with .Values.apiserver.extraVolumeMounts }}{{ toYaml . | nindent 4 }}{{ end }}
  {{- end }}
  containers:
  - name: drydock-apiserver
    image: {{ include "drydock.image" (list . "drydock-apiserver") }}
    args:
    - serve
    - --bind-address=0.0.0.0
    - --secure-port={{ .Values.apiserver.port }}
    - --tls-cert-file=/etc/drydock/serving/tls.crt
    - --tls-private-key-file=/etc/drydock/serving/tls.key
    {{- if $etcd }}
    {{- include "drydock.etcdFlags" . | nindent 4 }}
    {{- if and (lt (int .Values.etcd.quotaGiB) 2) (not (contains "--storage-object-bytes-limit" (toString .Values.apiserver.extraArgs))) }}
    # The shares of namespaces must apply before etcd is full. The default fits a quota of 2 GiB or more.
    - --storage-object-bytes-limit=768Mi
    {{- end }}
    {{- else }}
    # A directory below the volume, which the server creates for itself alone (mode 0700).
    - --data-dir=/var/lib/drydock/data
    {{- end }}
    {{- if .Values.backup.enabled }}
    - --incremental-backup-dir=/var/backups/drydock/store
    - --backup-interval={{ .Values.backup.interval }}
    - --backup-keep={{ int .Values.backup.keep }}
    {{- end }}
    {{- if ne .Release.Namespace "drydock-system" }}
    - --authorization-bulk-users=system:serviceaccount:{{ .Release.Namespace }}:drydock-controller
    {{- end }}
    - --log-format=json
    {{- with .Values.apiserver.extraArgs }}{{ toYaml . | nindent 4 }}{{ end }}
    env:
    # For the warning about a maintenance that selects the server's own node.
    - name: NODE_NAME
      valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
    ports:
    - {name: https, containerPort: {{ .Values.apiserver.port }}}
    # Opening a large store replays its log, so it may take minutes until the first successful probe. An outage of a key
    # service is no reason to restart: the server would read nothing then (docs/operations/storage.md#encryption-at-rest).
    startupProbe:
      httpGet: {path: "/livez?exclude=kms-providers", port: https, scheme: HTTPS}
      periodSeconds: 2
      timeoutSeconds: 5
      failureThreshold: {{ ternary 60 300 $etcd }}
    livenessProbe:
      httpGet: {path: "/livez?exclude=kms-providers", port: https, scheme: HTTPS}
      periodSeconds: 10
      timeoutSeconds: 10
      failureThreshold: 6
    readinessProbe:
      httpGet: {path: "/readyz?exclude=kms-providers", port: https, scheme: HTTPS}
      periodSeconds: 2
      timeoutSeconds: 5
      failureThreshold: 3
    {{- include "drydock.container" (list . .Values.apiserver) | nindent 4 }}
    volumeMounts:
    - {name: serving, mountPath: /etc/drydock/serving, readOnly: true}
    {{- if $etcd }}
    - {name: etcd, mountPath: /etc/drydock/etcd, readOnly: true}
    {{- else }}
    - {name: data, mountPath: /var/lib/drydock}
    {{- end }}
    {{- if .Values.backup.enabled }}
    - {name: backups, mountPath: /var/backups/drydock}
    {{- end }}
    {{- with .Values.apiserver.extraVolumeMounts }}{{ toYaml . | nindent 4 }}{{ end }}
  volumes:
  - name: serving
    secret:
      secretName: drydock-apiserver-serving
      # Only the group may read the key; the process is a member of it (fsGroup).
      defaultMode: 0440
  {{- if $etcd }}
  - name: etcd
    secret:
      secretName: drydock-etcd-client
      defaultMode: 0440
  {{- end }}
  {{- if .Values.backup.enabled }}
  - name: backups
    persistentVolumeClaim: {claimName: {{ .Values.backup.existingClaim | default "drydock-backups" | quote }}}
  {{- end }}
  {{- with .Values.apiserver.extraVolumes }}{{ toYaml . | nindent 2 }}{{ end }}
{{- end }}
