# One worker at a time finishes its task, and leaves the queue to the others.
apiVersion: coordination.k8s.io/v1alpha3
kind: EvictionHook
metadata: {name: worker}
spec:
  podSelector: {matchLabels: {app: worker}}
  http: {port: admin, path: /handover}
  timeoutSeconds: 300
---
# The call is unauthenticated, so only Drydock's controller may reach the port.
# A policy denies all other ingress to its pods: allow your application's own ports too.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: worker-admin}
spec:
  podSelector: {matchLabels: {app: worker}}
  policyTypes: [Ingress]
  ingress:
  - from:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: drydock-system}}
      podSelector: {matchLabels: {app.kubernetes.io/name: drydock-controller}}
    ports: [{port: admin}]
