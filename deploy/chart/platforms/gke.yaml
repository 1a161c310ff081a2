# GKE Standard.
bridge:
  # GKE reports a webhook that intercepts these namespaces as unsafe.
  excludedNamespaces: [kube-system, kube-node-lease]
# GKE restricts FlowSchemas. The chart detects GKE itself, but not under helm template.
flowSchema: false
