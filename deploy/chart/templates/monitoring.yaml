{{- if .Values.monitoring.enabled }}
{{- $labels := merge (dict "app.kubernetes.io/part-of" "drydock") .Values.monitoring.labels }}
{{- $groups := (.Files.Get "files/alerts.yaml" | fromYaml).groups }}
{{- if eq .Values.storage.backend "etcd" }}
{{- $groups = concat $groups (.Files.Get "files/alerts-etcd.yaml" | fromYaml).groups }}
{{- else if .Values.backup.enabled }}
{{- $groups = concat $groups (.Files.Get "files/alerts-backup.yaml" | fromYaml).groups }}
{{- end }}
{{- $hasToken := or .Values.monitoring.tokenSecret (.Capabilities.APIVersions.Has "security.openshift.io/v1") }}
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
    {{- if eq . "drydock-apiserver" }}
    # The Operator would overwrite the label endpoint, by which the alerts tell etcd's members apart.
    honorLabels: true
    # Under its own name, KubeVersionMismatch would compare this metric with the cluster's components.
    metricRelabelings:
    - {action: replace, sourceLabels: [__name__], regex: kubernetes_build_info, targetLabel: __name__, replacement: drydock_kubernetes_build_info}
    {{- end }}
    {{- if $hasToken }}
    authorization:
      credentials: {name: drydock-metrics-token, key: token}
    {{- else }}
    bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
    {{- end }}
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
{{- if .Values.installer.standIn }}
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
---
# kube-prometheus lets its account discover targets only in a few namespaces.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: drydock-metrics-discovery
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- apiGroups: [""]
  resources: [services, pods, endpoints]
  verbs: [get, list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: drydock-metrics-discovery
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: drydock-metrics-discovery
subjects:
- kind: ServiceAccount
  name: {{ .Values.monitoring.serviceAccount | default "prometheus-k8s" | quote }}
  namespace: {{ quote .Values.monitoring.namespace }}
{{- if $hasToken }}
---
# Alloy and OpenShift's monitoring of user workloads reject a ServiceMonitor that reads a file, so the scrapes get an account of their own.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: drydock-metrics
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/part-of: drydock}
---
apiVersion: v1
kind: Secret
type: kubernetes.io/service-account-token
metadata:
  name: drydock-metrics-token
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/part-of: drydock}
  annotations: {kubernetes.io/service-account.name: drydock-metrics}
{{- end }}
{{- if or .Values.monitoring.serviceAccount $hasToken }}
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
{{- with .Values.monitoring.serviceAccount }}
- kind: ServiceAccount
  name: {{ quote . }}
  namespace: {{ quote $.Values.monitoring.namespace }}
{{- end }}
{{- if $hasToken }}
- kind: ServiceAccount
  name: drydock-metrics
  namespace: {{ .Release.Namespace | quote }}
{{- end }}
{{- end }}
{{- end }}
