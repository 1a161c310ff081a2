# GKE Autopilot.
bridge:
  # Autopilot manages kube-system, and GKE reports a webhook that intercepts these namespaces as unsafe.
  excludedNamespaces: [kube-system, kube-node-lease]
controller:
  # Autopilot restricts the labels that a pod may require of its node.
  avoidDrainedNodes: preferred
# With storage.backend=etcd these pods have a required anti-affinity, for which Autopilot wants 500m of CPU.
apiserver:
  resources:
    requests: {cpu: 500m}
etcd:
  resources:
    requests: {cpu: 500m}
# GKE restricts FlowSchemas. The chart detects GKE itself, but not under helm template.
flowSchema: false
