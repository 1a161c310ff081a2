# Private GKE clusters with VPC peering: their firewall lets the control plane reach only the ports 443 and 10250.
apiserver:
  port: 10250
controller:
  port: 10250
installer:
  port: 10250
bridge:
  # GKE reports a webhook that intercepts these namespaces as unsafe.
  excludedNamespaces: [kube-system, kube-node-lease]
# GKE restricts FlowSchemas. The chart detects GKE itself, but not under helm template.
flowSchema: false
