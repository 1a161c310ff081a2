{{- if .Values.monitoring.enabled }}
{{- $labels := merge (dict "app.kubernetes.io/part-of" "drydock") .Values.monitoring.labels }}
{{- $groups := (.Files.Get "files/alerts.yaml" | fromYaml).groups }}
{{- if eq .Values.storage.backend "etcd" }}
{{- $groups = concat $groups (.Files.Get "files/alerts-etcd.yaml" | fromYaml).groups }}
{{- else if .Values.backup.enabled }}
{{- $groups = concat $groups (.Files.Get "files/alerts-backup.yaml" | fromYaml).groups }}
{{- end }}
{{- $runbook := "docs/operations/alerts.md" }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: drydock
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  groups: {{- toYaml $groups | replace $runbook (.Values.monitoring.runbookUrl | default $runbook) | nindent 2 }}
{{- range list "drydock-apiserver" "drydock-controller" }}
---
# The job label, which the alerts select, is the name of the Service.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ . }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: {{ . }}}
  endpoints:
  - port: https
    scheme: https
    bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
    tlsConfig:
      {{- if or (eq . "drydock-apiserver") (include "drydock.webhooks" $) }}
      serverName: {{ . }}.{{ $.Release.Namespace }}.svc
      ca:
        secret: {name: {{ . }}-serving, key: ca.crt}
      {{- else }}
      # Without a webhook the controller's certificate is self-signed.
      insecureSkipVerify: true
      {{- end }}
{{- end }}
{{- if include "drydock.hasStandIn" . }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: drydock-stand-in
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: drydock-stand-in}
  endpoints:
  - port: metrics
{{- end }}
{{- with .Values.monitoring.serviceAccount }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: drydock-metrics-reader
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: drydock-metrics-reader
subjects:
- kind: ServiceAccount
  name: {{ quote . }}
  namespace: {{ quote $.Values.monitoring.namespace }}
{{- end }}
{{- end }}
