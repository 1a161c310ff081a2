# Generated from deploy/chart by deploy/generate.sh.
# The rights of drydock-controller: on pods and nodes of the host, and on Drydock's kinds.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: drydock-controller
  namespace: "drydock-system"
  labels: {app.kubernetes.io/part-of: drydock}
---
# The history of drains: docs/guides/check.md#report. It has no data here, so that an upgrade keeps what the controller wrote.
apiVersion: v1
kind: ConfigMap
metadata:
  name: drydock-history
  namespace: "drydock-system"
  labels: {app.kubernetes.io/part-of: drydock}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-controller
  labels: {app.kubernetes.io/part-of: drydock}
rules:
# Creating an EvictionRequest requires the right to delete the pod, and so does bypassing its PDB.
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch, delete]
- apiGroups: [""]
  resources: [pods/eviction]
  verbs: [create]
- apiGroups: [""]
  resources: [nodes]
  verbs: [list, watch, patch]
# The conditions of nodes under maintenance. Drains work without this permission.
- apiGroups: [""]
  resources: [nodes/status]
  verbs: [patch]
# Which volumes are still attached to a drained node, and whether a pod that stays uses them.
- apiGroups: [storage.k8s.io]
  resources: [volumeattachments]
  verbs: [list, watch]
- apiGroups: [""]
  resources: [persistentvolumeclaims]
  verbs: [list, watch]
# Finds Drydock's own pods, and whether their volumes can move.
- apiGroups: [apiregistration.k8s.io]
  resources: [apiservices]
  resourceNames: [v1alpha3.coordination.k8s.io]
  verbs: [get]
- apiGroups: [""]
  resources: [persistentvolumes]
  verbs: [get]
- apiGroups: [""]
  resources: [namespaces]
  verbs: [list, watch]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [list, watch]
# Whether a drain takes a Service's last ready endpoint, and whether a surged pod is in a Service.
- apiGroups: [""]
  resources: [services]
  verbs: [list, watch]
# Takes a pod's disruption before its hook's call or Job, as an eviction would.
- apiGroups: [policy]
  resources: [poddisruptionbudgets/status]
  verbs: [patch]
# Whether the pods of a group can only be disrupted together.
- apiGroups: [scheduling.k8s.io]
  resources: [podgroups]
  verbs: [get]
- apiGroups: [events.k8s.io]
  resources: [events]
  verbs: [create]
# "coordinate" is the right to decide about requests: order and turns of interceptors, Evicted, Canceled.
- apiGroups: [coordination.k8s.io]
  resources: [evictionrequests]
  verbs: [get, list, watch, create, patch, delete, coordinate]
- apiGroups: [coordination.k8s.io]
  resources: [nodemaintenances]
  verbs: [list, watch, patch, delete]
- apiGroups: [coordination.k8s.io]
  resources: [evictioninterceptors]
  verbs: [list, watch]
- apiGroups: [coordination.k8s.io]
  resources: [evictionhooks]
  verbs: [get, list, watch]
- apiGroups: [coordination.k8s.io]
  resources: [evictionhooks/status]
  verbs: [patch]
- apiGroups: [coordination.k8s.io]
  resources: [evictionrequests/status, nodemaintenances/status, evictioninterceptors/status]
  verbs: [patch]
# The interceptors that are part of the controller. hook.drydock stands for all EvictionHooks.
- apiGroups: [coordination.k8s.io]
  resources: [evictioninterceptors]
  resourceNames:
  - daemonset.apps.k8s.io
  - deployment.apps.k8s.io
  - hook.drydock
  - horizontalpodautoscaler.autoscaling.k8s.io
  - imperative-eviction.k8s.io
  - replicaset.apps.k8s.io
  - statefulset.apps.k8s.io
  verbs: [intercept]
---
# The workload interceptors: docs/guides/surge.md. With --surge=off it is only used to undo their changes, and for --balance.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-controller-surge
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- apiGroups: [""]
  resources: [pods]
  verbs: [patch]
- apiGroups: [apps]
  resources: [deployments, statefulsets]
  verbs: [list, watch]
# For --surge-argo-rollouts.
- apiGroups: [argoproj.io]
  resources: [rollouts]
  verbs: [list, watch]
- apiGroups: [apps]
  resources: [replicasets]
  verbs: [get, list, watch]
# The admission plugin OwnerReferencesPermissionEnforcement requires it to restore a pod's owner.
- apiGroups: [apps]
  resources: [replicasets/finalizers]
  verbs: [update]
- apiGroups: [autoscaling]
  resources: [horizontalpodautoscalers]
  verbs: [list, watch, patch]
# Whether a node autoscaler is adding a node for an unschedulable replacement.
- apiGroups: [""]
  resources: [events]
  verbs: [list]
# Whether an unready replacement waits for a Lease that the old pod holds.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [list]
---
# Rollouts.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-controller-rollouts
  labels: {app.kubernetes.io/part-of: drydock}
rules:
# "coordinate" is the right to maintain nodes through the maintenances of rollouts, and through no others.
- apiGroups: [coordination.k8s.io]
  resources: [noderollouts]
  verbs: [get, list, watch, patch, coordinate]
- apiGroups: [coordination.k8s.io]
  resources: [noderollouts/status]
  verbs: [patch]
- apiGroups: [coordination.k8s.io]
  resources: [nodemaintenances]
  verbs: [get, create]
- apiGroups: [""]
  resources: [nodes]
  verbs: [get]
# A node does not wait for the pods of a workload that was scaled down meanwhile.
- apiGroups: [apps]
  resources: [deployments/scale, replicasets/scale, statefulsets/scale]
  verbs: [get]
---
# What the gates of rollouts may read. Kubernetes fills in the rules of every ClusterRole that has this label.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-controller-gates
  labels: {app.kubernetes.io/part-of: drydock}
aggregationRule:
  clusterRoleSelectors:
  - matchLabels: {noderollout.coordination.k8s.io/aggregate-to-gates: "true"}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-gate-objects
  labels: {app.kubernetes.io/part-of: drydock, noderollout.coordination.k8s.io/aggregate-to-gates: "true"}
rules:
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [change-freeze]
  verbs: [list]
---
# The Jobs of EvictionHooks. The administrator of a namespace binds it to the controller with a RoleBinding there.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-job-runner
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- apiGroups: [batch]
  resources: [cronjobs]
  verbs: [get]
- apiGroups: [batch]
  resources: [jobs]
  verbs: [get, create, delete]
# For a dry run of the Job's pod. Whoever creates Jobs can run any pod already.
- apiGroups: [""]
  resources: [pods]
  verbs: [create]
# Only an Event says why a Job has no pod.
- apiGroups: [""]
  resources: [events]
  verbs: [list]
---
# The Jobs of rollouts. Bind it to the controller with a RoleBinding in each namespace that runs them, never cluster-wide.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-rollout-jobs
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- apiGroups: [batch]
  resources: [cronjobs]
  verbs: [get]
- apiGroups: [batch]
  resources: [jobs]
  verbs: [list, create, delete]
# For a dry run of the Job's pod. Whoever creates Jobs can run any pod already.
- apiGroups: [""]
  resources: [pods]
  verbs: [create]
# Only an Event says why a Job has no pod.
- apiGroups: [""]
  resources: [events]
  verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: drydock-controller
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: drydock-controller
subjects:
- kind: ServiceAccount
  name: drydock-controller
  namespace: "drydock-system"
---
# Reviews who reads its metrics.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: drydock-controller-auth-delegator
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: system:auth-delegator
subjects:
- kind: ServiceAccount
  name: drydock-controller
  namespace: "drydock-system"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: drydock-controller-surge
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: drydock-controller-surge
subjects:
- kind: ServiceAccount
  name: drydock-controller
  namespace: "drydock-system"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: drydock-controller-rollouts
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: drydock-controller-rollouts
subjects:
- kind: ServiceAccount
  name: drydock-controller
  namespace: "drydock-system"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: drydock-controller-gates
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: drydock-controller-gates
subjects:
- kind: ServiceAccount
  name: drydock-controller
  namespace: "drydock-system"
---
# Leader election.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: drydock-controller-leader-election
  namespace: "drydock-system"
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [get, create, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: drydock-controller-history
  namespace: "drydock-system"
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [drydock-history]
  verbs: [get, patch]
---
# Finds Drydock's own pods and their claims, and adds tolerations to one that a drain keeps Pending.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: drydock-controller-own-pods
  namespace: "drydock-system"
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- apiGroups: [""]
  resources: [services, persistentvolumeclaims]
  verbs: [get]
- apiGroups: [""]
  resources: [pods]
  verbs: [patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: drydock-controller-leader-election
  namespace: "drydock-system"
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: drydock-controller-leader-election
subjects:
- kind: ServiceAccount
  name: drydock-controller
  namespace: "drydock-system"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: drydock-controller-history
  namespace: "drydock-system"
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: drydock-controller-history
subjects:
- kind: ServiceAccount
  name: drydock-controller
  namespace: "drydock-system"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: drydock-controller-own-pods
  namespace: "drydock-system"
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: drydock-controller-own-pods
subjects:
- kind: ServiceAccount
  name: drydock-controller
  namespace: "drydock-system"
