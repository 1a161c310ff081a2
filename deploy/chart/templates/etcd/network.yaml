{{- if and (include "drydock.ownEtcd" .) .Values.networkPolicy.enabled }}
# Optional, as ../network/policy.yaml: who may reach the members of the etcd of etcd.yaml, and what they may reach. Needs a network
# plugin that enforces policies. Kubelets reach the probes of pods on their node under any policy.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: drydock-etcd
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: drydock-etcd}
  policyTypes: [Ingress, Egress]
  ingress:
  # Servers, and etcdctl in a member.
  - from:
    - podSelector:
        matchLabels: {app.kubernetes.io/name: drydock-apiserver}
    - podSelector:
        matchLabels: {app.kubernetes.io/name: drydock-etcd}
    ports:
    - {protocol: TCP, port: 2379}
  # The other members.
  - from:
    - podSelector:
        matchLabels: {app.kubernetes.io/name: drydock-etcd}
    ports:
    - {protocol: TCP, port: 2380}
  # Metrics.
  - from:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: {{ .Values.monitoring.namespace | quote }}}
    ports:
    - {protocol: TCP, port: 2381}
  egress:
  # The other members, whose names they resolve.
  - to:
    - podSelector:
        matchLabels: {app.kubernetes.io/name: drydock-etcd}
    ports:
    - {protocol: TCP, port: 2379}
    - {protocol: TCP, port: 2380}
  - ports:
    - {protocol: UDP, port: 53}
    - {protocol: TCP, port: 53}
{{- end }}
