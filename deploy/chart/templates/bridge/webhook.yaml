{{- if .Values.bridge.enabled }}
# Registers the eviction bridge. Without an answer within 2 s an eviction goes on as without the bridge.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: drydock-eviction-bridge
  labels: {app.kubernetes.io/part-of: drydock}
  {{- with .Values.bridge.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
webhooks:
- name: eviction-bridge.drydock.local
  clientConfig:
    service: {namespace: {{ .Release.Namespace | quote }}, name: drydock-controller, port: 443, path: /admit/evictions}
  rules:
  - {apiGroups: [""], apiVersions: ["*"], resources: [pods/eviction], operations: [CREATE], scope: Namespaced}
  # Evictions of the control plane's own pods, and of Drydock's, must not depend on Drydock.
  namespaceSelector:
    matchExpressions:
    - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, {{ .Release.Namespace | quote }}]}
  # The evictions of the controller itself need no review.
  matchConditions:
  - {name: by-others, expression: "request.userInfo.username != 'system:serviceaccount:{{ .Release.Namespace }}:drydock-controller'"}
  failurePolicy: Ignore
  matchPolicy: Equivalent
  sideEffects: NoneOnDryRun
  timeoutSeconds: 2
  admissionReviewVersions: [v1]
{{- end }}
