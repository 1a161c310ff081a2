# Two pods at a time, and both from the same zone.
apiVersion: coordination.k8s.io/v1alpha3
kind: EvictionHook
metadata: {name: store}
spec:
  podSelector: {matchLabels: {app: store}}
  group:
    topologyKey: topology.kubernetes.io/zone
    maxUnavailable: 2
  timeoutSeconds: 600
