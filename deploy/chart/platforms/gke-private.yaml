# Private GKE clusters with VPC peering: their firewall lets the control plane reach only the ports 443 and 10250.
apiserver:
  port: 10250
controller:
  port: 10250
installer:
  port: 10250
