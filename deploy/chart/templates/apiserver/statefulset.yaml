{{- if eq .Values.storage.backend "rocksdb" }}
# drydock-apiserver with its data. One replica: the store is embedded and can be opened by one process only.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: drydock-apiserver
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "drydock.labels" (list . "drydock-apiserver") }}
spec:
  replicas: 1
  serviceName: drydock-apiserver
  selector:
    matchLabels: {app.kubernetes.io/name: drydock-apiserver}
  template: {{- include "drydock.serverPod" . | nindent 4 }}
  {{- include "drydock.dataClaim" (list . .Values.storage.size) | nindent 2 }}
{{- end }}
