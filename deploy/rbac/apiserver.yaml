# Generated from deploy/chart by deploy/generate.sh.
# The rights of drydock-apiserver in the host cluster. It writes nothing there but reviews and events.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: drydock-apiserver
  namespace: "drydock-system"
  labels: {app.kubernetes.io/part-of: drydock}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-apiserver
  labels: {app.kubernetes.io/part-of: drydock}
rules:
# The client CAs and request headers by which the aggregator identifies users. A RoleBinding in kube-system would do, but AKS Automatic
# denies writes there.
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [extension-apiserver-authentication]
  verbs: [get, list, watch]
# No new objects in namespaces that are missing or being deleted.
- apiGroups: [""]
  resources: [namespaces]
  verbs: [get, list, watch]
# A request that is created in v1alpha1 must name an existing pod.
- apiGroups: [""]
  resources: [pods]
  verbs: [get]
# Warnings about maintenances that select every node.
- apiGroups: [""]
  resources: [nodes]
  verbs: [list, watch]
# Webhooks and policies of the cluster, which this server applies to its kinds. Without these rights every write is refused.
- apiGroups: [admissionregistration.k8s.io]
  resources:
  - mutatingadmissionpolicies
  - mutatingadmissionpolicybindings
  - mutatingwebhookconfigurations
  - validatingadmissionpolicies
  - validatingadmissionpolicybindings
  - validatingwebhookconfigurations
  verbs: [list, watch]
# Events about policies that it cannot compile, failed backups and the members of etcd.
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create]
# At startup it refuses to serve a group-version that the host already serves.
- apiGroups: [apiregistration.k8s.io]
  resources: [apiservices]
  verbs: [list]
---
# The objects that policies read as `params`. It is empty here: who creates a policy with `paramKind` adds a ClusterRole with
# this label that grants get, list and watch on that kind.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-apiserver-policy-params
  labels: {app.kubernetes.io/part-of: drydock}
aggregationRule:
  clusterRoleSelectors:
  - matchLabels: {drydock.dev/aggregate-to-policy-params: "true"}
---
# Creates TokenReviews and SubjectAccessReviews.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: drydock-apiserver-auth-delegator
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: system:auth-delegator
subjects:
- kind: ServiceAccount
  name: drydock-apiserver
  namespace: "drydock-system"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: drydock-apiserver
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: drydock-apiserver
subjects:
- kind: ServiceAccount
  name: drydock-apiserver
  namespace: "drydock-system"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: drydock-apiserver-policy-params
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: drydock-apiserver-policy-params
subjects:
- kind: ServiceAccount
  name: drydock-apiserver
  namespace: "drydock-system"
