{{- if include "drydock.hasServerVolume" . }}
# drydock-apiserver with its data. One replica: the store is embedded and can be opened by one process only.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: drydock-apiserver
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "drydock.labels" (list . "drydock-apiserver") }}
  annotations: {downscaler/exclude: "true"}
spec:
  replicas: 1
  serviceName: drydock-apiserver
  {{- /* The field is immutable, so the default changes only where Helm sees that there is no StatefulSet yet. */}}
  {{- $policy := .Values.apiserver.podManagementPolicy }}
  {{- if and (not $policy) (lookup "v1" "Namespace" "" "kube-system") }}
  {{- $policy = lookup "apps/v1" "StatefulSet" .Release.Namespace "drydock-apiserver" | dig "spec" "podManagementPolicy" "Parallel" }}
  {{- end }}
  {{- if eq (toString $policy) "Parallel" }}
  # Otherwise a pod that never became ready is not replaced, and the server stays down after a rollback.
  podManagementPolicy: Parallel
  {{- end }}
  selector:
    matchLabels: {app.kubernetes.io/name: drydock-apiserver}
  template: {{- include "drydock.serverPod" . | nindent 4 }}
  {{- include "drydock.validateClaimTemplate" (list . "drydock-apiserver" "storage.size" .Values.storage.size) }}
  {{- include "drydock.dataClaim" (list . .Values.storage.size) | nindent 2 }}
{{- end }}
