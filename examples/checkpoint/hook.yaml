# The pod is evicted only after it has saved a checkpoint. If that fails, it keeps running, and the call is retried.
apiVersion: coordination.k8s.io/v1alpha3
kind: EvictionHook
metadata: {name: train}
spec:
  podSelector: {matchLabels: {app: train}}
  http: {port: admin, path: /checkpoint}
  timeoutSeconds: 300
  # All work since the last checkpoint would be lost, so even a managed upgrade has to wait.
  onFailure: Block
---
# The call is unauthenticated, so only Drydock's controller may reach the port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: train-admin}
spec:
  podSelector: {matchLabels: {app: train}}
  policyTypes: [Ingress]
  ingress:
  - from:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: drydock-system}}
      podSelector: {matchLabels: {app.kubernetes.io/name: drydock-controller}}
    ports: [{port: admin}]
