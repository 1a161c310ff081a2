{{- if .Values.nodeAgent.enabled }}
{{- $agent := .Values.nodeAgent }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: drydock-node-agent
  namespace: {{ quote $agent.namespace }}
  labels: {app.kubernetes.io/part-of: drydock}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-node-agent
  labels: {app.kubernetes.io/part-of: drydock}
rules:
# With maintain-own, Drydock's server confines an agent to the node of its token. The policy drydock-node-agent does so for Nodes.
- {apiGroups: [""], resources: [nodes], verbs: [get, list, watch, patch, maintain-own]}
- {apiGroups: [coordination.k8s.io], resources: [nodemaintenances], verbs: [get]}
{{- if $agent.staticPods.enabled }}
- {apiGroups: [""], resources: [pods], verbs: [get]}
- {apiGroups: [coordination.k8s.io], resources: [evictionrequests], verbs: [get]}
- {apiGroups: [coordination.k8s.io], resources: [evictionrequests/status], verbs: [patch]}
- {apiGroups: [coordination.k8s.io], resources: [evictioninterceptors], resourceNames: [kubelet.k8s.io], verbs: [intercept]}
{{- end }}
{{- if $agent.shutdown.enabled }}
- {apiGroups: [""], resources: [nodes/status], verbs: [get, patch]}
- {apiGroups: [coordination.k8s.io], resources: [nodemaintenances], verbs: [create, patch]}
{{- end }}
{{- if $agent.reboot.enabled }}
- {apiGroups: [coordination.k8s.io], resources: [nodemaintenances], verbs: [list, watch]}
- {apiGroups: [coordination.k8s.io], resources: [noderollouts], verbs: [get]}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: drydock-node-agent
  labels: {app.kubernetes.io/part-of: drydock}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: drydock-node-agent}
subjects:
- {kind: ServiceAccount, name: drydock-node-agent, namespace: {{ quote $agent.namespace }}}
{{- end }}
