# Node upgrades of GKE, which removes a node that is not drained within an hour.
# The bridge applies that limit to them by default. This file applies it to kubectl drain too.
bridge:
  mode: drains
  deadline: 1h
