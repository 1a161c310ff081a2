# For kops rolling-update, which fails when a node is not drained in time. Keep bridge.deadline equal to that command's --drain-timeout.
bridge:
  mode: drains
  deadline: 15m
