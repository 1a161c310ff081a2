# Generated from deploy/chart by deploy/generate.sh.
# GKE admits a pod of a system priority class only if a quota covers it. This one is a permission, not a limit.
apiVersion: v1
kind: ResourceQuota
metadata:
  name: drydock-priority-class
  namespace: "drydock-system"
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  hard: {pods: 1M}
  scopeSelector:
    matchExpressions:
    - {scopeName: PriorityClass, operator: In, values: ["system-cluster-critical"]}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: drydock-controller
  namespace: "drydock-system"
  labels: {app.kubernetes.io/name: drydock-controller, app.kubernetes.io/part-of: drydock, app.kubernetes.io/version: "0.14.0"}
  annotations: {downscaler/exclude: "true"}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/name: drydock-controller}
    # The controllers set this label when a replacement fits on no node, so that the drain can end.
    matchExpressions: [{key: evictionrequest.coordination.k8s.io/pdb-exempt, operator: DoesNotExist}]
---
# The installer has its own account, so that neither server nor controller may read Secrets or write APIServices. It creates
# objects by server-side apply, where resourceNames also restrict "create".
apiVersion: v1
kind: ServiceAccount
metadata:
  name: drydock-installer
  namespace: "drydock-system"
  labels: {app.kubernetes.io/part-of: drydock}
---
# The rights of drydock-apiserver in the host cluster. It writes nothing there but reviews and events.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: drydock-apiserver
  namespace: "drydock-system"
  labels: {app.kubernetes.io/part-of: drydock}
---
# The rights of drydock-controller: on pods and nodes of the host, and on Drydock's kinds.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: drydock-controller
  namespace: "drydock-system"
  labels: {app.kubernetes.io/part-of: drydock}
---
# drydock-controller. The leader acts, another replica acquires the Lease when the leader fails.
#
# It reaches drydock-apiserver by its Service and not through the aggregator, which would cost kube-apiserver as much again
# as the evictions. To go through the aggregator, leave out --apiserver-kubeconfig.
apiVersion: v1
kind: ConfigMap
metadata:
  name: drydock-controller
  namespace: "drydock-system"
  labels: {app.kubernetes.io/name: drydock-controller, app.kubernetes.io/part-of: drydock, app.kubernetes.io/version: "0.14.0"}
data:
  apiserver.kubeconfig: |
    apiVersion: v1
    kind: Config
    clusters:
    - name: drydock-apiserver
      cluster:
        server: https://drydock-apiserver.drydock-system.svc
        certificate-authority: /etc/drydock/authority/ca.crt
    users:
    - name: drydock-controller
      user: {tokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token}
    contexts:
    - name: drydock-apiserver
      context: {cluster: drydock-apiserver, user: drydock-controller}
    current-context: drydock-apiserver
---
# The history of drains: docs/guides/check.md#report. It has no data here, so that an upgrade keeps what the controller wrote.
apiVersion: v1
kind: ConfigMap
metadata:
  name: drydock-history
  namespace: "drydock-system"
  labels: {app.kubernetes.io/part-of: drydock}
---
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
  resourceNames: ["drydock-system"]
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
# Roles for users and for other programs. The first is aggregated into the built-in roles view, edit and
# admin, and the second into edit and admin; the others must be bound where they are needed.
#
# Writing an EvictionRequest also requires the right to delete the pod it names, and changing the spec of a
# NodeMaintenance or NodeRollout the right to maintain nodes: all of them, or, where nodeSelector lists
# nodes by matchFields of metadata.name alone, each of those. The roles below include these rights for all.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-view
  labels:
    app.kubernetes.io/part-of: drydock
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
- apiGroups: [coordination.k8s.io]
  resources:
  - evictionrequests
  - evictionrequests/status
  - evacuations
  - evacuations/status
  - evictioninterceptors
  - evictioninterceptors/status
  - evictionhooks
  - evictionhooks/status
  - nodemaintenances
  - nodemaintenances/status
  - noderollouts
  - noderollouts/status
  verbs: [get, list, watch]
---
# Manages EvictionHooks. Their status stays the controller's, since it exempts Jobs from drains.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-edit
  labels:
    app.kubernetes.io/part-of: drydock
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
- apiGroups: [coordination.k8s.io]
  resources: [evictionhooks]
  verbs: [get, list, watch, create, update, patch, delete, deletecollection]
---
# Creates EvictionRequests, or the same as Evacuations, and withdraws from them.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-requester
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- apiGroups: [coordination.k8s.io]
  resources: [evictionrequests, evacuations]
  verbs: [get, list, watch, create, update, patch, delete]
- apiGroups: [""]
  resources: [pods]
  verbs: [get, list, watch, delete]
---
# For interceptors: watches EvictionRequests or Evacuations and reports progress in their status. Reporting also
# requires the verb "intercept" on the interceptor's own name, with "/" written as ".", which each interceptor gets
# from a ClusterRole of its own:
#
#   - apiGroups: [coordination.k8s.io]
#     resources: [evictioninterceptors]
#     resourceNames: [backup.example.com]
#     verbs: [intercept]
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-interceptor
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- apiGroups: [coordination.k8s.io]
  resources: [evictionrequests, evacuations, evictioninterceptors]
  verbs: [get, list, watch]
- apiGroups: [coordination.k8s.io]
  resources: [evictionrequests/status, evacuations/status]
  verbs: [get, update, patch]
---
# Decides about EvictionRequests in place of the controller: order and turns of interceptors, Evicted, Canceled.
# Nobody else should have it.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-coordinator
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- apiGroups: [coordination.k8s.io]
  resources: [evictionrequests]
  verbs: [get, list, watch, coordinate]
- apiGroups: [coordination.k8s.io]
  resources: [evictionrequests/status]
  verbs: [get, update, patch]
---
# Reads the metrics of the server and of the controller. Bind it to the account that scrapes.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-metrics-reader
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- nonResourceURLs: [/metrics]
  verbs: [get]
---
# In addition to drydock-node-operator: overrides grace periods, interceptors and PDBs in a drain, and uncordons and
# releases nodes without the controller. Bind it with a ClusterRoleBinding.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-node-admin
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- apiGroups: [""]
  resources: [nodes, nodes/status]
  verbs: [patch]
- apiGroups: [""]
  resources: [pods]
  verbs: [delete]
---
# Creates NodeMaintenances, NodeRollouts and EvictionInterceptors. Bind it with a ClusterRoleBinding.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-node-operator
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- apiGroups: [coordination.k8s.io]
  resources: [nodemaintenances, noderollouts, evictioninterceptors]
  verbs: [get, list, watch, create, update, patch, delete]
- apiGroups: [coordination.k8s.io]
  resources:
  - nodemaintenances/status
  - noderollouts/status
  - evictioninterceptors/status
  - evictionhooks
  - evictionhooks/status
  - evictionrequests
  - evictionrequests/status
  - evacuations
  - evacuations/status
  verbs: [get, list, watch]
- apiGroups: [""]
  resources: [nodes]
  verbs: [get, list, watch, maintain]
# What kubectl drydock reads to check, follow and explain a drain.
- apiGroups: [""]
  resources: [pods, namespaces, persistentvolumeclaims, persistentvolumes]
  verbs: [get, list, watch]
- apiGroups: [storage.k8s.io]
  resources: [volumeattachments]
  verbs: [get, list]
- apiGroups: [apps]
  resources: [deployments, replicasets, statefulsets]
  verbs: [get, list]
- apiGroups: [argoproj.io]
  resources: [rollouts]
  verbs: [list]
- apiGroups: [autoscaling]
  resources: [horizontalpodautoscalers]
  verbs: [list]
- apiGroups: [""]
  resources: [events, limitranges, resourcequotas, services]
  verbs: [list]
- apiGroups: [policy]
  resources: [poddisruptionbudgets]
  verbs: [get, list, watch]
# Whether a reboot should take its node out of load balancers first.
- apiGroups: [""]
  resources: [services]
  verbs: [list]
# How it finds Drydock's own pods, and whether the controller runs.
- apiGroups: [apiregistration.k8s.io]
  resources: [apiservices]
  resourceNames: [v1alpha3.coordination.k8s.io, v1alpha1.coordination.k8s.io]
  verbs: [get]
- apiGroups: [""]
  resources: [services]
  resourceNames: [drydock-apiserver]
  verbs: [get]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [drydock-controller, drydock-recorder]
  verbs: [get]
# For kubectl drydock report.
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [drydock-history]
  verbs: [get]
---
# Lets the controller take a surged pod out of its Services before the eviction. It also sets DisruptionTarget on a pod that it
# deletes after its hook.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: drydock-controller-unready
  labels: {app.kubernetes.io/part-of: drydock}
rules:
- apiGroups: [""]
  resources: [pods/status]
  verbs: [patch]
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
  namespace: "drydock-system"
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
  namespace: "drydock-system"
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
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: drydock-controller-unready
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: drydock-controller-unready
subjects:
- kind: ServiceAccount
  name: drydock-controller
  namespace: "drydock-system"
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: drydock-installer
  namespace: "drydock-system"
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
  verbs: [get, delete, create, patch]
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
  name: drydock-installer
  namespace: "drydock-system"
  labels: {app.kubernetes.io/part-of: drydock}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: drydock-installer
subjects:
- kind: ServiceAccount
  name: drydock-installer
  namespace: "drydock-system"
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
---
# The Service through which kube-apiserver reaches drydock-apiserver. The serving certificate must be valid
# for its DNS name, drydock-apiserver.drydock-system.svc.
apiVersion: v1
kind: Service
metadata:
  name: drydock-apiserver
  namespace: "drydock-system"
  labels: {app.kubernetes.io/name: drydock-apiserver, app.kubernetes.io/part-of: drydock}
spec:
  selector: {app.kubernetes.io/name: drydock-apiserver}
  ports:
  - name: https
    port: 443
    targetPort: https
---
# Where kube-apiserver reaches the webhooks, and Prometheus the metrics: every ready replica of the controller.
apiVersion: v1
kind: Service
metadata:
  name: drydock-controller
  namespace: "drydock-system"
  labels: {app.kubernetes.io/name: drydock-controller, app.kubernetes.io/part-of: drydock}
spec:
  selector: {app.kubernetes.io/name: drydock-controller}
  ports:
  - {name: https, port: 443, targetPort: https}
---
# While no server is available, the installers point the APIServices at this Service, so that namespaces can be deleted.
apiVersion: v1
kind: Service
metadata:
  name: drydock-stand-in
  namespace: "drydock-system"
  labels: {app.kubernetes.io/name: drydock-stand-in, app.kubernetes.io/part-of: drydock}
spec:
  # The installers are unready then. Those that run keep the second label on their pods, and remove it from the others.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: drydock-installer, installer.drydock.local/stand-in: "true"}
  ports:
  - {name: https, port: 443, targetPort: stand-in}
  - {name: metrics, port: 8081, targetPort: health}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: drydock-controller
  namespace: "drydock-system"
  labels: {app.kubernetes.io/name: drydock-controller, app.kubernetes.io/part-of: drydock, app.kubernetes.io/version: "0.14.0"}
  annotations: {evictionrequest.coordination.k8s.io/surge: "false", downscaler/exclude: "true"}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: drydock-controller}
  template:
    metadata:
      labels: {app.kubernetes.io/name: drydock-controller, app.kubernetes.io/part-of: drydock, app.kubernetes.io/version: "0.14.0"}
    spec:
      serviceAccountName: drydock-controller
      terminationGracePeriodSeconds: 30
      priorityClassName: "system-cluster-critical"
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
      - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
      - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
      - {key: node.kubernetes.io/unschedulable, operator: Exists, effect: NoSchedule}
      - {key: nodemaintenance.coordination.k8s.io/drain, operator: Exists, effect: NoSchedule}
      # The taint of a rollout's pending nodes would outweigh the affinity, and send the pod back to the node that is drained.
      - {key: noderollout.coordination.k8s.io/pending, operator: Exists, effect: PreferNoSchedule}
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - preference:
              matchExpressions:
              - key: nodemaintenance.coordination.k8s.io/held
                operator: DoesNotExist
              - key: evictionrequest.coordination.k8s.io/cordoned
                operator: DoesNotExist
            weight: 100
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - key: evictionrequest.coordination.k8s.io/cordoned
                operator: DoesNotExist
            - matchExpressions:
              - key: nodemaintenance.coordination.k8s.io/held
                operator: Exists
      # Replicas on the same node would fail together. With a smaller maxSkew, spreading would outweigh the node affinity.
      topologySpreadConstraints:
      - maxSkew: 3
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        matchLabelKeys: [pod-template-hash]
        labelSelector:
          matchLabels: {app.kubernetes.io/name: drydock-controller}
      containers:
      - name: drydock-controller
        image: "drydock-controller:0.14.0"
        args:
        - --leader-elect
        - --leader-elect-resource-namespace=drydock-system
        - --apiserver-kubeconfig=/etc/drydock/config/apiserver.kubeconfig
        - --bind-address=0.0.0.0
        - --secure-port=10258
        - --surge-unready-delay=2s
        - --surge-argo-rollouts
        - --eviction-bridge
        - --eviction-bridge-mode=drains
        - --eviction-bridge-self-test-namespace=default
        - --eviction-bridge-deadline=auto
        - --tls-cert-file=/etc/drydock/serving/tls.crt
        - --tls-private-key-file=/etc/drydock/serving/tls.key
        env:
        # On the host's network, the hostname is the node's.
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        ports:
        - {name: https, containerPort: 10258}
        # The webhooks fail open, so a pod serves until it is out of its Service. Not 5 s, which is when drainers retry.
        lifecycle:
          preStop:
            sleep: {seconds: 7}
        livenessProbe:
          httpGet: {path: /livez, port: https, scheme: HTTPS}
          periodSeconds: 10
          timeoutSeconds: 10
          failureThreshold: 6
        readinessProbe:
          httpGet: {path: /readyz, port: https, scheme: HTTPS}
          periodSeconds: 5
          timeoutSeconds: 5
        imagePullPolicy: IfNotPresent
        terminationMessagePolicy: FallbackToLogsOnError
        resources:
          limits:
            memory: 6Gi
          requests:
            cpu: 100m
            memory: 128Mi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: config, mountPath: /etc/drydock/config, readOnly: true}
        - {name: authority, mountPath: /etc/drydock/authority, readOnly: true}
        - {name: serving, mountPath: /etc/drydock/serving, readOnly: true}
      volumes:
      - name: config
        configMap: {name: drydock-controller}
      # The certificate authority alone: the key is for drydock-apiserver.
      - name: authority
        secret:
          secretName: drydock-apiserver-serving
          items:
          - {key: ca.crt, path: ca.crt}
      - name: serving
        secret: {secretName: drydock-controller-serving}
---
# drydock-installer keeps the certificates, and registers the APIServices once a server is ready. It is ready when they are
# available and no old controller runs, so waiting for it means waiting until Drydock is usable, with its new settings.
# The checksum replaces its pods whenever those of the controller are replaced.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: drydock-installer
  namespace: "drydock-system"
  labels: {app.kubernetes.io/name: drydock-installer, app.kubernetes.io/part-of: drydock, app.kubernetes.io/version: "0.14.0"}
  annotations: {evictionrequest.coordination.k8s.io/surge: "false", downscaler/exclude: "true"}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: drydock-installer}
  template:
    metadata:
      labels: {app.kubernetes.io/name: drydock-installer, app.kubernetes.io/part-of: drydock, app.kubernetes.io/version: "0.14.0"}
      annotations: {"checksum/controller":"37747d388ffe7458a7f086c1bde2bdc6f5636cad52748a9e883cd29569e5a9f3"}
    spec:
      serviceAccountName: drydock-installer
      priorityClassName: "system-cluster-critical"
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
      - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
      - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - preference:
              matchExpressions:
              - key: evictionrequest.coordination.k8s.io/cordoned
                operator: DoesNotExist
            weight: 100
      # The stand-in must outlast any one node. Nodes that are cordoned or down do not count, so no pod stays Pending for this.
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: DoNotSchedule
        nodeTaintsPolicy: Honor
        matchLabelKeys: [pod-template-hash]
        labelSelector:
          matchLabels: {app.kubernetes.io/name: drydock-installer}
      containers:
      - name: drydock-installer
        image: "drydock-controller:0.14.0"
        command: [drydock-installer]
        args:
        - run
        - --namespace=drydock-system
        - --certificates=self-managed
        - --bridge
        - --owner-cluster-role=drydock-installer
        - --stand-in-port=8443
        - --health-port=8081
        env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        ports:
        - {name: health, containerPort: 8081}
        - {name: stand-in, containerPort: 8443}
        livenessProbe:
          httpGet: {path: /livez, port: health}
          periodSeconds: 10
          timeoutSeconds: 10
          failureThreshold: 6
        readinessProbe:
          httpGet: {path: /readyz, port: health}
          periodSeconds: 2
          timeoutSeconds: 5
        imagePullPolicy: IfNotPresent
        terminationMessagePolicy: FallbackToLogsOnError
        resources:
          limits:
            memory: 512Mi
          requests:
            cpu: 10m
            memory: 32Mi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
---
# drydock-apiserver with its data. One replica: the store is embedded and can be opened by one process only.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: drydock-apiserver
  namespace: "drydock-system"
  labels: {app.kubernetes.io/name: drydock-apiserver, app.kubernetes.io/part-of: drydock, app.kubernetes.io/version: "0.14.0"}
  annotations: {downscaler/exclude: "true"}
spec:
  replicas: 1
  serviceName: drydock-apiserver
  selector:
    matchLabels: {app.kubernetes.io/name: drydock-apiserver}
  template:
    metadata:
      labels: {app.kubernetes.io/name: drydock-apiserver, app.kubernetes.io/part-of: drydock, app.kubernetes.io/version: "0.14.0"}
    spec:
      serviceAccountName: drydock-apiserver
      # After SIGTERM, writes end within 34 s; then watches end and the store is closed.
      terminationGracePeriodSeconds: 60
      priorityClassName: "system-cluster-critical"
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      nodeSelector:
        kubernetes.io/os: linux
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - preference:
              matchExpressions:
              - key: evictionrequest.coordination.k8s.io/cordoned
                operator: DoesNotExist
            weight: 100
      containers:
      - name: drydock-apiserver
        image: "drydock-apiserver:0.14.0"
        args:
        - serve
        - --bind-address=0.0.0.0
        - --secure-port=8443
        - --tls-cert-file=/etc/drydock/serving/tls.crt
        - --tls-private-key-file=/etc/drydock/serving/tls.key
        # A directory below the volume, which the server creates for itself alone (mode 0700).
        - --data-dir=/var/lib/drydock/data
        - --log-format=json
        env:
        # For the warning about a maintenance that selects the server's own node.
        - name: NODE_NAME
          valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
        ports:
        - {name: https, containerPort: 8443}
        # Opening a large store replays its log, so it may take minutes until the first successful probe. An outage of a key
        # service is no reason to restart: the server would read nothing then (docs/operations/storage.md#encryption-at-rest).
        startupProbe:
          httpGet: {path: "/livez?exclude=kms-providers", port: https, scheme: HTTPS}
          periodSeconds: 2
          timeoutSeconds: 5
          failureThreshold: 300
        livenessProbe:
          httpGet: {path: "/livez?exclude=kms-providers", port: https, scheme: HTTPS}
          periodSeconds: 10
          timeoutSeconds: 10
          failureThreshold: 6
        readinessProbe:
          httpGet: {path: "/readyz?exclude=kms-providers", port: https, scheme: HTTPS}
          periodSeconds: 2
          timeoutSeconds: 5
          failureThreshold: 3
        imagePullPolicy: IfNotPresent
        terminationMessagePolicy: FallbackToLogsOnError
        resources:
          limits:
            memory: 6Gi
          requests:
            cpu: 200m
            memory: 512Mi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: serving, mountPath: /etc/drydock/serving, readOnly: true}
        - {name: data, mountPath: /var/lib/drydock}
      volumes:
      - name: serving
        secret:
          secretName: drydock-apiserver-serving
          # Only the group may read the key; the process is a member of it (fsGroup).
          defaultMode: 0440
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 10Gi}
---
# Keeps the bridge working while another program drains Drydock's own node: a single server leaves last. Without an answer the
# eviction goes on.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: drydock-own-evictions
  labels: {app.kubernetes.io/part-of: drydock}
  annotations:
    admissions.enforcer/disabled: "true"
webhooks:
- name: own-evictions.drydock.local
  clientConfig:
    # No path: drydock-installer writes one that ends in a secret, and the controller answers at no other.
    service: {namespace: "drydock-system", name: drydock-controller, port: 443}
  rules:
  - {apiGroups: [""], apiVersions: ["*"], resources: [pods/eviction], operations: [CREATE], scope: Namespaced}
  namespaceSelector:
    matchLabels: {kubernetes.io/metadata.name: "drydock-system"}
  # An objectSelector would see the labels of the Eviction, not those of the pod.
  matchConditions:
  - {name: pods, expression: "request.name.startsWith('drydock-apiserver-')"}
  - {name: by-others, expression: "request.userInfo.username != 'system:serviceaccount:drydock-system:drydock-controller'"}
  failurePolicy: Ignore
  matchPolicy: Equivalent
  sideEffects: NoneOnDryRun
  timeoutSeconds: 3
  admissionReviewVersions: [v1]
---
# Registers the eviction bridge. Without an answer within 3 s an eviction goes on as without the bridge.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: drydock-eviction-bridge
  labels: {app.kubernetes.io/part-of: drydock}
  # Without admissions.enforcer/disabled, AKS rewrites the namespaceSelector, and the next server-side apply conflicts with it.
  annotations:
    admissions.enforcer/disabled: "true"
webhooks:
- name: eviction-bridge.drydock.local
  clientConfig:
    # No path: drydock-installer or deploy/bridge/secret.sh writes one that ends in a secret, and the controller answers at no other.
    service: {namespace: "drydock-system", name: drydock-controller, port: 443}
  rules:
  - {apiGroups: [""], apiVersions: ["*"], resources: [pods/eviction], operations: [CREATE], scope: Namespaced}
  # Pods in these namespaces get no surge and no hooks. Drydock's own must stay on the list.
  namespaceSelector:
    matchExpressions:
    - {key: kubernetes.io/metadata.name, operator: NotIn, values: ["drydock-system"]}
  # The evictions of the controller itself need no review, except for the dry run by which the leader tests the bridge.
  matchConditions:
  - name: by-others
    expression: >-
      request.userInfo.username != 'system:serviceaccount:drydock-system:drydock-controller'
      || (request.dryRun && request.name == 'drydock-doctor-probe')
  failurePolicy: Ignore
  matchPolicy: Equivalent
  sideEffects: NoneOnDryRun
  # Cluster API gives up on an eviction after 10 s.
  timeoutSeconds: 3
  admissionReviewVersions: [v1]
---
# Reports faulty interceptor annotations when a workload is applied.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: drydock-interceptor-annotations
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  failurePolicy: Ignore
  matchConstraints:
    # Defaults are spelled out because server-side apply treats this field as atomic.
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], scope: Namespaced, resources: [pods, replicationcontrollers]}
    - {apiGroups: [apps], apiVersions: [v1], operations: [CREATE, UPDATE], scope: Namespaced, resources: [deployments, statefulsets, daemonsets, replicasets]}
    - {apiGroups: [batch], apiVersions: [v1], operations: [CREATE, UPDATE], scope: Namespaced, resources: [jobs, cronjobs]}
  matchConditions:
  # A controller must be able to replace pods, whatever its template says.
  - name: not-from-a-template
    expression: >-
      (request.kind.kind == 'Pod' && request.operation == 'UPDATE') ||
      !object.metadata.?ownerReferences.orValue([]).exists(owner, owner.?controller.orValue(false))
  variables:
  # The pod's annotations after and before the write.
  - name: states
    expression: >-
      [dyn(object), dyn(oldObject)].map(o, o == null ? dyn({}) :
      (request.kind.kind == 'Pod' ? o : request.kind.kind == 'CronJob' ? o.spec.jobTemplate.spec.template : o.spec.template)
      .?metadata.?annotations.orValue({}))
  - name: pod
    expression: variables.states[0]
  # An existing fault never blocks another change.
  - name: changed
    expression: variables.pod.filter(k, !(k in variables.states[1]) || variables.states[1][k] != variables.pod[k])
  - name: listKey
    expression: "'evictionrequest.coordination.k8s.io/interceptors'"
  - name: priorityKey
    expression: "'^(interceptor[.]evictionrequest|evacuation)[.]coordination[.]k8s[.]io/priority_'"
  - name: misspelled
    expression: >-
      variables.changed.filter(k, k != variables.listKey && k.matches(
      '(?i)^[^/]*((evict|evacuat|intercept|coordination)[^/]*(k8s|kubernetes)[.]io|requests?[.]coordination[^/]*)[/.](eviction[-_]?)?(in[a-z]*[cp]|pr[io]{2})|^interceptors?[.]evictionrequest[.]coordination[.]k8s[.]io/'
      ) && !k.matches(variables.priorityKey))
  - name: prioritized
    expression: variables.changed.filter(k, k.contains('/priority_') && k.matches(variables.priorityKey))
  - name: names
    expression: >-
      (variables.listKey in variables.changed ? string(variables.pod[variables.listKey]) : '')
      .findAll(r'[^\s\v\pZ\x85\x22\x27\x{200b}\x{feff},;\[\]{}]+').filter(word, !(word in ['-', 'name', ':', 'name:'])) +
      variables.prioritized.map(k, k.split('/priority_')[1])
  # All names of the pod, changed or not, with repetitions. Like the controller, the count leaves out two built-in ones.
  - name: declared
    expression: >-
      size(variables.names) == 0 ? [] :
      ((variables.listKey in variables.pod ? string(variables.pod[variables.listKey]) : '')
      .findAll(r'[^\s\v\pZ\x85\x22\x27\x{200b}\x{feff},;\[\]{}]+') +
      variables.pod.filter(k, k.matches(variables.priorityKey)).map(k, k.split('/priority_')[1]))
      .filter(word, !(word in ['-', 'name', ':', 'name:', 'imperative-eviction.k8s.io', 'daemonset.apps.k8s.io']))
  - name: invalidNames
    expression: >-
      variables.names.filter(name, size(name) > 253 || name.matches('^([^/]+[.])?hook[.]drydock$') || !(name.contains('/') ?
      name.matches('^[a-z0-9]([-a-z0-9]*[a-z0-9])?([.][a-z0-9]([-a-z0-9]*[a-z0-9])?)*/[-A-Za-z0-9/._~%!$&()*+=:]+$') :
      name.matches('^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?([.][a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?)+$')) ||
      (name.matches('^([^/]*[.])?(k8s|kubernetes)[.]io(/|$)') && !(name in []) && !name.matches(
      '^((daemonset|deployment|replicaset|statefulset)[.]apps|horizontalpodautoscaler[.]autoscaling|descheduler([.]sigs)?|imperative-eviction|kubelet|nodemaintenance)[.]k8s[.]io$')))
  - name: padding
    expression: r'[\s\v\pZ\x85\x22\x27\x{200b}\x{feff}]*'
  # In the next two patterns, _ stands for padding.
  - name: controllers
    expression: >-
      variables.pod.filter(k, k.matches(variables.priorityKey) &&
      variables.pod[k].matches('(?i)^_[+]?0*10000_/_controller_$'.replace('_', variables.padding)))
  - name: invalidPriorities
    expression: >-
      variables.prioritized.filter(k, k in variables.controllers ?
      variables.controllers.exists(other, other.split('/')[1] != k.split('/')[1]) :
      !variables.pod[k].matches('^_[+]?0*([0-9]{1,5}|100000)_(/|$)'.replace('_', variables.padding)) ||
      variables.pod[k].matches('(?i)^_[+]?0*10000_(/|$)|^[^/]*/_(controller)?_$'.replace('_', variables.padding)))
  - name: misplaced
    expression: >-
      object.metadata.?annotations.orValue({}).filter(k, !(k in variables.pod) &&
      (k == variables.listKey || k.matches(variables.priorityKey)) &&
      (oldObject == null || !(k in oldObject.metadata.?annotations.orValue({}))))
  validations:
  - expression: size(variables.misspelled) == 0
    messageExpression: >-
      'unknown annotation ' + string(variables.misspelled[0]) + ': use ' + variables.listKey +
      ' or interceptor.evictionrequest.coordination.k8s.io/priority_NAME'
  - expression: size(variables.invalidNames) == 0
    message: an annotation has an invalid interceptor name
    messageExpression: >-
      strings.quote(variables.invalidNames[0]) + ' is not a valid interceptor name: use a lowercase name such as
      backup.example.com; k8s.io, kubernetes.io and hook.drydock are reserved'
  # Kubernetes 1.32 has no distinct(), so a name that occurs n times counts as 1/n each time.
  - expression: >-
      size(variables.declared) <= 15 || (size(variables.declared) <= 100 &&
      variables.declared.map(name, 1.0 / double(size(variables.declared.filter(other, other == name)))).sum() < 15.5)
    message: the annotations declare more than 15 interceptors, so every EvictionRequest of the pod would be canceled
  - expression: size(variables.invalidPriorities) == 0
    messageExpression: >-
      'annotation ' + string(variables.invalidPriorities[0]) + ' must be PRIORITY or PRIORITY/ROLE, with an integer from 0 to 100000;
      10000 and the role controller go together, for one interceptor only'
  - expression: size(variables.misplaced) == 0
    messageExpression: "'annotation ' + string(variables.misplaced[0]) + ' has no effect here: move it to the pod template'"
---
# Warns whoever uncordons a node that Drydock will cordon again.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: drydock-uncordon
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  failurePolicy: Ignore
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], scope: Cluster, resources: [nodes]}
  matchConditions:
  - name: uncordons
    expression: oldObject.spec.?unschedulable.orValue(false) && !object.spec.?unschedulable.orValue(false)
  variables:
  # Drydock removes this record in the write that uncordons, so its own writes pass.
  - name: record
    expression: object.metadata.?annotations[?'nodemaintenance.coordination.k8s.io/status'].orValue('')
  validations:
  - expression: variables.record == '' || variables.record.contains('"completeOnUncordon":true')
    messageExpression: >-
      'node ' + object.metadata.name + ' is under maintenance, and uncordoning does not end that. Run: kubectl drydock ' +
      (variables.record.contains('"vanished":') ? 'release ' : 'complete ') + object.metadata.name
---
# RBAC cannot limit what a write contains. Without this policy, the token of the controller or of the installer would be enough to
# take over the cluster. It matches no other user, and is independent of admissionPolicies.enabled.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: drydock-accounts
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], scope: Namespaced, resources: [pods]}
    - {apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], scope: Namespaced, resources: [secrets]}
    - {apiGroups: [apiregistration.k8s.io], apiVersions: [v1], operations: [CREATE, UPDATE], scope: Cluster, resources: [apiservices]}
    - apiGroups: [admissionregistration.k8s.io]
      apiVersions: [v1]
      operations: [UPDATE]
      scope: Cluster
      resources: [validatingwebhookconfigurations, mutatingwebhookconfigurations]
  matchConditions:
  - name: ours
    expression: request.userInfo.username in ['system:serviceaccount:drydock-system:drydock-controller', 'system:serviceaccount:drydock-system:drydock-installer']
  variables:
  - {name: resource, expression: request.resource.resource}
  # As maps, so that fields of later Kubernetes versions are compared too.
  - {name: new, expression: dyn(object)}
  - {name: old, expression: dyn(oldObject)}
  validations:
  - expression: >-
      variables.resource != 'pods' || [variables.old.spec, variables.new.spec].all(side, side.all(field,
        field in ['tolerations', 'schedulingGates'] || variables.old.spec[?field] == variables.new.spec[?field]))
    reason: Forbidden
    message: Drydock may change only a pod's tolerations and scheduling gates, so a mutating webhook has probably changed the spec; limit that webhook to CREATE
  - expression: variables.resource != 'secrets' || variables.new.type != 'kubernetes.io/service-account-token'
    reason: Forbidden
    message: Drydock may not ask for the token of a service account
  - expression: >-
      variables.resource != 'apiservices' || (variables.new.spec.service.namespace == 'drydock-system'
        && variables.new.spec.service.name in ['drydock-apiserver', 'drydock-stand-in'])
    reason: Forbidden
    message: Drydock may point its APIServices only at its own Services
  - expression: >-
      !variables.resource.endsWith('webhookconfigurations') || variables.new.?webhooks.orValue([]).all(hook,
        variables.old.webhooks.exists(was,
          [hook, was].all(side, side.all(field, field == 'clientConfig' || hook[?field] == was[?field]))
          && !has(hook.clientConfig.url)
          && ['namespace', 'name', 'port'].all(field, hook.clientConfig.service[?field] == was.clientConfig.service[?field])))
    reason: Forbidden
    message: Drydock may change only the caBundle and the path of its webhooks
---
# RBAC cannot limit a permission to a part of the status, such as leaving out the pod's IP. Independent of admissionPolicies.enabled.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: drydock-controller-unready
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  failurePolicy: Fail
  matchConstraints:
    matchPolicy: Equivalent
    namespaceSelector: {}
    objectSelector: {}
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], scope: Namespaced, resources: [pods/status]}
  matchConditions:
  - name: controller
    expression: request.userInfo.username == 'system:serviceaccount:drydock-system:drydock-controller'
  variables:
  # As maps, so that fields of later Kubernetes versions are compared too.
  - {name: metadata, expression: '[dyn(oldObject.metadata), dyn(object.metadata)]'}
  - {name: status, expression: '[dyn(oldObject.status), dyn(object.status)]'}
  validations:
  - expression: >-
      variables.metadata.all(side, side.all(field, field == 'managedFields' || variables.metadata[0][?field] == variables.metadata[1][?field])) &&
      variables.status.all(side, side.all(field, field == 'conditions' || variables.status[0][?field] == variables.status[1][?field])) &&
      (
        object.status.?conditions.orValue([]).filter(one, one.type != 'DisruptionTarget' || one.status != 'True') ==
          oldObject.status.?conditions.orValue([]).filter(one, one.type != 'DisruptionTarget') ||
      object.status.?conditions.orValue([]).filter(one, one.type != 'Ready' || one.status != 'False') ==
        oldObject.status.?conditions.orValue([]).filter(one, one.type != 'Ready')
      )
    reason: Forbidden
    message: drydock-controller may only set a pod's condition Ready to False, or DisruptionTarget to True
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: drydock-interceptor-annotations
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  policyName: drydock-interceptor-annotations
  validationActions: [Warn]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: drydock-uncordon
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  policyName: drydock-uncordon
  validationActions: [Warn]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: drydock-accounts
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  policyName: drydock-accounts
  validationActions: [Deny]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: drydock-controller-unready
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  policyName: drydock-controller-unready
  validationActions: [Deny]
