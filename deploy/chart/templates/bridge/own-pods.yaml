{{- if include "drydock.bridge" . }}
{{- if or (include "drydock.hasServerVolume" .) (eq (int .Values.apiserver.replicas) 1) }}
# Keeps the bridge working while another program drains Drydock's own node: a single server leaves last. Without an answer the
# eviction goes on.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: drydock-own-evictions
  labels: {app.kubernetes.io/part-of: drydock}
  annotations: {{- toYaml (merge (dict) .Values.bridge.annotations (dict "admissions.enforcer/disabled" "true")) | nindent 4 }}
webhooks:
- name: own-evictions.drydock.local
  clientConfig:
    # No path: drydock-installer writes one that ends in a secret, and the controller answers at no other.
    service: {namespace: {{ .Release.Namespace | quote }}, name: drydock-controller, port: 443}
  rules:
  - {apiGroups: [""], apiVersions: ["*"], resources: [pods/eviction], operations: [CREATE], scope: Namespaced}
  namespaceSelector:
    matchLabels: {kubernetes.io/metadata.name: {{ .Release.Namespace | quote }}}
  # An objectSelector would see the labels of the Eviction, not those of the pod.
  matchConditions:
  - {name: pods, expression: "request.name.startsWith('drydock-apiserver-')"}
  - {name: by-others, expression: "request.userInfo.username != 'system:serviceaccount:{{ .Release.Namespace }}:drydock-controller'"}
  failurePolicy: Ignore
  matchPolicy: Equivalent
  sideEffects: NoneOnDryRun
  timeoutSeconds: 3
  admissionReviewVersions: [v1]
{{- end }}
{{- /* With hostNetwork, a replacement may find no node with a free port, and the PDB would block the drain. */}}
{{- if not .Values.controller.hostNetwork }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: drydock-controller
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "drydock.labels" (list . "drydock-controller") }}
  annotations: {downscaler/exclude: "true"}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/name: drydock-controller}
    # The controllers set this label when a replacement fits on no node, so that the drain can end.
    matchExpressions: [{key: evictionrequest.coordination.k8s.io/pdb-exempt, operator: DoesNotExist}]
{{- end }}
{{- end }}
