# For AKS node pool upgrades, which fail when a node is not drained in time. Keep bridge.deadline equal to the pool's --drain-timeout.
# Without this file, the bridge assumes the default of 30 minutes for AKS upgrades. This file applies the limit to kubectl drain too.
bridge:
  mode: drains
  deadline: 30m
