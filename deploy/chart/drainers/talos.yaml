# For talosctl upgrade. Keep bridge.deadline equal to that command's --drain-timeout.
bridge:
  mode: drains
  deadline: 5m
