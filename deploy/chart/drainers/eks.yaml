# Updates of EKS managed node groups, which fail when a node is not drained within 15 minutes.
# The bridge applies that limit to them by default. This file applies it to kubectl drain too.
bridge:
  mode: drains
  deadline: 15m
