{{- if include "drydock.bridge" . }}
# What drydock-controller may in addition with --eviction-bridge: annotate pods for the descheduler, and read Karpenter's time limit.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-controller-bridge
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- apiGroups: [""]
  resources: [pods]
  verbs: [patch]
- apiGroups: [karpenter.sh]
  resources: [nodeclaims]
  verbs: [get]
# The secret paths at which it answers.
- apiGroups: [admissionregistration.k8s.io]
  resources: [validatingwebhookconfigurations]
  resourceNames: [drydock-eviction-bridge, drydock-own-evictions]
  verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: drydock-controller-bridge
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: drydock-controller-bridge
subjects:
- kind: ServiceAccount
  name: drydock-controller
  namespace: {{ .Release.Namespace | quote }}
{{- end }}
