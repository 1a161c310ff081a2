{{- if .Values.preemption.enabled }}
# Lets the controller read how long a preemptor waits, and keep the condition DisruptionTarget of its victims.
# The policy in ../surge/unready.yaml limits the latter.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-controller-preemption
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- apiGroups: [scheduling.k8s.io]
  resources: [priorityclasses]
  verbs: [list, watch]
- apiGroups: [""]
  resources: [pods/status]
  verbs: [patch]
# The secret paths at which it answers.
- apiGroups: [admissionregistration.k8s.io]
  resources: [validatingwebhookconfigurations]
  resourceNames: [drydock-preemption]
  verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: drydock-controller-preemption
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: drydock-controller-preemption
subjects:
- kind: ServiceAccount
  name: drydock-controller
  namespace: {{ .Release.Namespace | quote }}
---
# Reviews the scheduler's deletions. Without a response within 2 s the victim is deleted as without Drydock.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: drydock-preemption
  labels: {app.kubernetes.io/part-of: drydock}
  # Without this, AKS rewrites the namespaceSelector, and the next server-side apply conflicts with it.
  annotations: {admissions.enforcer/disabled: "true"}
webhooks:
- name: preemption.drydock.local
  clientConfig:
    # No path: drydock-installer writes one that ends in a secret, and the controller answers at no other.
    service: {namespace: {{ .Release.Namespace | quote }}, name: drydock-controller, port: 443}
  rules:
  - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [DELETE], scope: Namespaced}
  namespaceSelector:
    matchExpressions:
    - {key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, {{ .Release.Namespace | quote }}]}
  matchConditions:
  - name: by-a-scheduler
    expression: {{ printf "request.userInfo.username in %s" (toJson .Values.preemption.schedulers) | quote }}
  - name: not-terminating
    expression: "!has(oldObject.metadata.deletionTimestamp)"
  failurePolicy: Ignore
  matchPolicy: Equivalent
  sideEffects: NoneOnDryRun
  timeoutSeconds: 2
  admissionReviewVersions: [v1]
{{- end }}
