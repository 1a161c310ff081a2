# For Cluster Autoscaler. No deadline is needed, because the autoscaler keeps a node that it cannot drain in time.
bridge:
  mode: drains
