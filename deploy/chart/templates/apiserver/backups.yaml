{{- if and .Values.backup.enabled (not .Values.backup.existingClaim) }}
{{- $class := .Values.backup.storageClass | default .Values.storage.className }}
{{- /* Kubernetes would reject the claim only after Helm has restarted the server. */}}
{{- $current := lookup "v1" "PersistentVolumeClaim" .Release.Namespace "drydock-backups" | dig "spec" "storageClassName" "" }}
{{- if and $class $current (ne $class $current) }}
{{- fail (printf "the claim drydock-backups has the class %s, which cannot change to %s: delete the claim if it has no backups that you need, or set backup.existingClaim" $current $class) }}
{{- end }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: drydock-backups
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/part-of: drydock}
  # Backups outlive the release, as the data claim does.
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteOnce]
  {{- with $class }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests: {storage: {{ .Values.backup.size }}}
{{- end }}
