{{- if .Values.daemonSetGate.enabled }}
# Lets the controller remove the scheduling gate from DaemonSet pods.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-controller-daemonset-gate
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- apiGroups: [""]
  resources: [pods]
  verbs: [patch]
# The secret paths at which it answers.
- apiGroups: [admissionregistration.k8s.io]
  resources: [mutatingwebhookconfigurations]
  resourceNames: [drydock-daemonset-gate]
  verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: drydock-controller-daemonset-gate
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: drydock-controller-daemonset-gate
subjects:
- kind: ServiceAccount
  name: drydock-controller
  namespace: {{ .Release.Namespace | quote }}
---
# Adds the gate. Without a response within 2 s the pod is created without it.
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: drydock-daemonset-gate
  labels: {app.kubernetes.io/part-of: drydock}
  # Without this, AKS rewrites the namespaceSelector to leave out kube-system, where many DaemonSets are.
  annotations: {admissions.enforcer/disabled: "true"}
webhooks:
- name: daemonset-gate.drydock.local
  clientConfig:
    # No path: drydock-installer writes one that ends in a secret, and the controller answers at no other.
    service: {namespace: {{ .Release.Namespace | quote }}, name: drydock-controller, port: 443}
  rules:
  - {apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE], scope: Namespaced}
  objectSelector:
    matchExpressions:
    - {key: app.kubernetes.io/part-of, operator: NotIn, values: [drydock]}
  matchConditions:
  - name: of-a-daemonset
    expression: object.metadata.?ownerReferences.orValue([]).exists(owner, owner.kind == 'DaemonSet' && owner.?controller.orValue(false))
  - name: not-bound
    expression: object.spec.?nodeName.orValue('') == ''
  # The pods of a node's network usually tolerate everything, and must not wait for Drydock.
  - name: can-be-drained
    expression: >-
      object.metadata.?annotations[?'evictionrequest.coordination.k8s.io/drain'].orValue('') == 'true' ||
      !object.spec.?tolerations.orValue([]).exists(one, one.?operator.orValue('') == 'Exists' &&
        one.?key.orValue('') in ['', 'nodemaintenance.coordination.k8s.io/drain'] && one.?effect.orValue('') in ['', 'NoSchedule'])
  failurePolicy: Ignore
  matchPolicy: Equivalent
  reinvocationPolicy: Never
  sideEffects: None
  timeoutSeconds: 2
  admissionReviewVersions: [v1]
{{- end }}
