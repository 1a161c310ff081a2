# EKS with an overlay network, such as Calico's or Cilium's: the control plane reaches only the nodes' own addresses.
apiserver:
  hostNetwork: true
controller:
  hostNetwork: true
  port: 9443
installer:
  hostNetwork: true
  port: 4443
  healthPort: 18081
