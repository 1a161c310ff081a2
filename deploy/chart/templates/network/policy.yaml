{{- if .Values.networkPolicy.enabled }}
{{- $server := .Values.apiserver.port }}
{{- $controller := .Values.controller.port }}
# Optional: who may reach Drydock's pods, and what they may reach. Needs a network plugin that enforces policies.
#
# Any ipBlock below must be the addresses of your control plane as pods see them: see "NetworkPolicy" in docs/install/helm.md.
# Kubelets reach the probes of pods on their node under any policy.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: drydock-apiserver
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: drydock-apiserver}
  policyTypes: [Ingress, Egress]
  ingress:
  {{- include "drydock.fromControlPlane" (list . $server) }}
  # The controller.
  - from:
    - podSelector:
        matchLabels: {app.kubernetes.io/name: drydock-controller}
    ports:
    - {protocol: TCP, port: {{ $server }}}
  # Metrics.
  - from:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: {{ .Values.monitoring.namespace | quote }}}
    ports:
    - {protocol: TCP, port: {{ $server }}}
  egress:
  # The host's API, before or after the translation of the Service's address. Add the audit webhook, the collector of spans and
  # an etcd that is no pod, if you have them: their addresses and ports, such as 4317 and 2379.
  - ports:
    {{- range .Values.networkPolicy.controlPlane.ports }}
    - {protocol: TCP, port: {{ . }}}
    {{- end }}
  # Admission webhooks of the cluster: pods on any port, since a Service may forward to any.
  - to:
    - namespaceSelector: {}
  # DNS, which may be a cache on the node.
  - ports:
    - {protocol: UDP, port: 53}
    - {protocol: TCP, port: 53}
  {{- range .Values.etcd.endpoints }}
  - ports:
    - {protocol: TCP, port: {{ splitList ":" . | last }}}
  {{- end }}
  {{- with .Values.networkPolicy.extraEgress }}{{ toYaml . | nindent 2 }}{{ end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: drydock-controller
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/part-of: drydock}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: drydock-controller}
  policyTypes: [Ingress, Egress]
  ingress:
  {{- include "drydock.fromControlPlane" (list . $controller) }}
  # Metrics.
  - from:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: {{ .Values.monitoring.namespace | quote }}}
    ports:
    - {protocol: TCP, port: {{ $controller }}}
  egress:
  # The host's API, before or after the translation of the Service's address.
  - ports:
    {{- range .Values.networkPolicy.controlPlane.ports }}
    - {protocol: TCP, port: {{ . }}}
    {{- end }}
  # drydock-apiserver, whose name it resolves.
  - to:
    - podSelector:
        matchLabels: {app.kubernetes.io/name: drydock-apiserver}
    ports:
    - {protocol: TCP, port: {{ $server }}}
  - ports:
    - {protocol: UDP, port: 53}
    - {protocol: TCP, port: 53}
  {{- if ne (toString .Values.networkPolicy.httpHooks) "false" }}
  # The pods that EvictionHooks call, on any port. Nodes and addresses outside the cluster stay closed.
  - to:
    - namespaceSelector: {}
    ports:
    - {protocol: TCP}
  {{- end }}
{{- include "drydock.ciliumFromControlPlane" (list . "drydock-apiserver" $server) }}
{{- include "drydock.ciliumFromControlPlane" (list . "drydock-controller" $controller) }}
{{- end }}
