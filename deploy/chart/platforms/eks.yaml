# EKS with the VPC CNI. The node security group of terraform-aws-eks lets the control plane reach 8443 and 9443, but not 10258.
controller:
  port: 9443
