{{- if .Values.networkPolicy.enabled }}
{{- $port := include "drydock.standInPort" . }}
{{- $hasStandIn := .Values.installer.standIn }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: drydock-installer
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: drydock-installer}
  policyTypes: [Ingress, Egress]
  ingress:
  {{- if $hasStandIn }}{{ include "drydock.fromControlPlane" (list . $port) }}{{ end }}
  # Metrics.
  - from:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: {{ .Values.monitoring.namespace | quote }}}
    ports:
    - {protocol: TCP, port: {{ .Values.installer.healthPort }}}
  egress:
  {{- include "drydock.toControlPlane" . }}
{{- if $hasStandIn }}{{ include "drydock.ciliumFromControlPlane" (list . "drydock-installer" $port) }}{{ end }}
---
{{ include "drydock.clientPolicy" (list . .Release.Namespace "drydock-uninstall") }}
{{- end }}
