# Stands for a store that keeps a copy of its data in each of three zones, and so survives the loss of one zone.
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: store}
spec:
  replicas: 6
  serviceName: store
  # Otherwise evicted pods are replaced one after another.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: store}}
  template:
    metadata:
      labels: {app: store}
    spec:
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: DoNotSchedule
        labelSelector: {matchLabels: {app: store}}
      containers:
      - name: store
        image: busybox:1
        command: [busybox, sh, -c, "trap exit TERM; busybox sleep 365d & wait"]
---
# A PDB can allow two evictions, but cannot require that they are in the same zone.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: store}
spec:
  maxUnavailable: 2
  selector: {matchLabels: {app: store}}
