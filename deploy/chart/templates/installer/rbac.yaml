# The installer has its own account, so that neither server nor controller may read Secrets or write APIServices. It creates
# objects by server-side apply, where resourceNames also restrict "create".
apiVersion: v1
kind: ServiceAccount
metadata:
  name: drydock-installer
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/part-of: drydock}
---
# This role owns the APIServices: when it is deleted, the garbage collector deletes them.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-installer
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- apiGroups: [apiregistration.k8s.io]
  resources: [apiservices]
  resourceNames: [v1alpha3.coordination.k8s.io, v1alpha1.coordination.k8s.io]
  verbs: [get, create, patch, delete]
- apiGroups: [admissionregistration.k8s.io]
  resources: [validatingwebhookconfigurations]
  resourceNames: [drydock-eviction-bridge, drydock-own-evictions, drydock-preemption]
  verbs: [get, patch, delete]
- apiGroups: [admissionregistration.k8s.io]
  resources: [mutatingwebhookconfigurations]
  resourceNames: [drydock-daemonset-gate]
  verbs: [get, patch, delete]
- apiGroups: [rbac.authorization.k8s.io]
  resources: [clusterroles]
  resourceNames: [drydock-installer]
  verbs: [get]
# It withdraws the APIServices when its namespace is deleted.
- apiGroups: [""]
  resources: [namespaces]
  resourceNames: [{{ .Release.Namespace | quote }}]
  verbs: [get]
# It labels the nodes that other programs drain.
- apiGroups: [""]
  resources: [nodes]
  verbs: [get, list, watch, patch]
# The rest is for uninstalling.
- apiGroups: [coordination.k8s.io]
  resources: [nodemaintenances, evictionrequests]
  verbs: [list, patch, delete]
- apiGroups: [coordination.k8s.io]
  resources: [noderollouts]
  verbs: [get, list, patch, delete]
# It waits until pods that a hook has called are told of the cancellation.
- apiGroups: [coordination.k8s.io]
  resources: [evictionhooks]
  verbs: [list]
# It stops the node agents, which would annotate their nodes again.
- apiGroups: [apps]
  resources: [daemonsets]
  resourceNames: [drydock-node-agent]
  verbs: [delete]
- apiGroups: [""]
  resources: [nodes]
  verbs: [maintain]
- apiGroups: [""]
  resources: [nodes/status]
  verbs: [patch]
# It labels its own pods for the stand-in's Service, waits for old controllers, and removes the bridge's annotations and scheduling gates.
# Deleting an EvictionRequest requires permission to delete its pod.
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, patch, delete]
# It returns surged pods to their ReplicaSets, and restores minReplicas.
- apiGroups: [apps]
  resources: [replicasets]
  verbs: [get]
- apiGroups: [apps]
  resources: [replicasets/finalizers]
  verbs: [update]
- apiGroups: [autoscaling]
  resources: [horizontalpodautoscalers]
  verbs: [get, list, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: drydock-installer
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: drydock-installer
subjects:
- kind: ServiceAccount
  name: drydock-installer
  namespace: {{ .Release.Namespace | quote }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: drydock-installer
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- apiGroups: [""]
  resources: [secrets]
  resourceNames:
  - drydock-apiserver-serving
  - drydock-controller-serving
  - drydock-etcd
  - drydock-etcd-client
  - drydock-installer-apiserver-ca
  - drydock-installer-controller-ca
  - drydock-installer-etcd-ca
  verbs: [get, delete{{ if eq .Values.certificates.mode "self-managed" }}, create, patch{{ end }}]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create, patch]
# Uninstalling stops whatever could register an APIService or cordon a node again.
- apiGroups: [apps]
  resources: [deployments]
  resourceNames: [drydock-installer, drydock-controller]
  verbs: [get, delete]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [drydock-controller]
  verbs: [get, create, patch, delete]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [drydock-recorder]
  verbs: [delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: drydock-installer
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: drydock-installer
subjects:
- kind: ServiceAccount
  name: drydock-installer
  namespace: {{ .Release.Namespace | quote }}
