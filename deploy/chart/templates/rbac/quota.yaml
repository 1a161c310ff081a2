{{- $classes := dict .Release.Namespace .Values.priorityClassName }}
{{- if .Values.nodeAgent.enabled }}
{{- $_ := set $classes .Values.nodeAgent.namespace .Values.nodeAgent.priorityClassName }}
{{- end }}
{{- range $namespace, $class := $classes }}
{{- if and (hasPrefix "system-" $class) $.Values.priorityClassQuota }}
---
# GKE admits a pod of a system priority class only if a quota covers it. This one is a permission, not a limit.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: drydock-priority-class
  namespace: {{ quote $namespace }}
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  hard: {pods: 1M}
  scopeSelector:
    matchExpressions:
    - {scopeName: PriorityClass, operator: In, values: [{{ quote $class }}]}
{{- end }}
{{- end }}
