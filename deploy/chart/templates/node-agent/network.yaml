{{- if and .Values.nodeAgent.enabled .Values.networkPolicy.enabled }}
{{ include "drydock.clientPolicy" (list . .Values.nodeAgent.namespace "drydock-node-agent") }}
{{- end }}
