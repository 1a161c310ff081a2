# Generated from deploy/chart by deploy/generate.sh.
# Optional: who may reach Drydock's pods, and what they may reach. Needs a network plugin that enforces policies.
#
# Any ipBlock below must be the addresses of your control plane as pods see them: see "NetworkPolicy" in docs/install/helm.md.
# Kubelets reach the probes of pods on their node under any policy.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: drydock-apiserver
  namespace: "drydock-system"
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: drydock-apiserver}
  policyTypes: [Ingress, Egress]
  ingress:
  # kube-apiserver, directly or through konnectivity agents.
  - from:
    - ipBlock: {cidr: "192.0.2.0/24"}
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: kube-system}
      podSelector:
        matchLabels: {k8s-app: konnectivity-agent}
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: kube-system}
      podSelector:
        matchLabels: {app: konnectivity-agent}
    ports:
    - {protocol: TCP, port: 8443}
  # The controller.
  - from:
    - podSelector:
        matchLabels: {app.kubernetes.io/name: drydock-controller}
    ports:
    - {protocol: TCP, port: 8443}
  # Metrics.
  - from:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: "monitoring"}
    ports:
    - {protocol: TCP, port: 8443}
  egress:
  # The host's API, before or after the translation of the Service's address. Add the audit webhook, the collector of spans and
  # an etcd that is no pod, if you have them: their addresses and ports, such as 4317 and 2379.
  - ports:
    - {protocol: TCP, port: 443}
    - {protocol: TCP, port: 6443}
  # Admission webhooks of the cluster: pods on any port, since a Service may forward to any.
  - to:
    - namespaceSelector: {}
  # DNS, which may be a cache on the node.
  - ports:
    - {protocol: UDP, port: 53}
    - {protocol: TCP, port: 53}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: drydock-controller
  namespace: "drydock-system"
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: drydock-controller}
  policyTypes: [Ingress, Egress]
  ingress:
  # kube-apiserver, directly or through konnectivity agents.
  - from:
    - ipBlock: {cidr: "192.0.2.0/24"}
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: kube-system}
      podSelector:
        matchLabels: {k8s-app: konnectivity-agent}
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: kube-system}
      podSelector:
        matchLabels: {app: konnectivity-agent}
    ports:
    - {protocol: TCP, port: 10258}
  # Metrics.
  - from:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: "monitoring"}
    ports:
    - {protocol: TCP, port: 10258}
  egress:
  # The host's API, before or after the translation of the Service's address.
  - ports:
    - {protocol: TCP, port: 443}
    - {protocol: TCP, port: 6443}
  # drydock-apiserver, whose name it resolves.
  - to:
    - podSelector:
        matchLabels: {app.kubernetes.io/name: drydock-apiserver}
    ports:
    - {protocol: TCP, port: 8443}
  - ports:
    - {protocol: UDP, port: 53}
    - {protocol: TCP, port: 53}
  # The pods that EvictionHooks call, on any port. Nodes and addresses outside the cluster stay closed.
  - to:
    - namespaceSelector: {}
    ports:
    - {protocol: TCP}
