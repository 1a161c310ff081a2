# For Karpenter. Drydock takes the deadline from the terminationGracePeriod of each NodeClaim.
bridge:
  mode: drains
