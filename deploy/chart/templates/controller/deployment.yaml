# drydock-controller. The leader acts, another replica acquires the Lease when the leader fails.
#
# It reaches drydock-apiserver by its Service and not through the aggregator, which would cost kube-apiserver as much again
# as the evictions. To go through the aggregator, leave out --apiserver-kubeconfig.
{{- $prometheus := .Values.rollouts.prometheus }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: drydock-controller
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "drydock.labels" (list . "drydock-controller") }}
data:
  apiserver.kubeconfig: |
    apiVersion: v1
    kind: Config
    clusters:
    - name: drydock-apiserver
      cluster:
        server: https://drydock-apiserver.{{ .Release.Namespace }}.svc
        certificate-authority: /etc/drydock/authority/ca.crt
    users:
    - name: drydock-controller
      user: {tokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token}
    contexts:
    - name: drydock-apiserver
      context: {cluster: drydock-apiserver, user: drydock-controller}
    current-context: drydock-apiserver
  {{- range $name, $source := $prometheus.sources }}
  {{- if $source.url }}
  {{- $directory := printf "/etc/drydock/prometheus/%s" $name }}
  prometheus-{{ $name }}.kubeconfig: |
    apiVersion: v1
    kind: Config
    clusters:
    - name: prometheus
      cluster:
        server: {{ $source.url | quote }}
        {{- if $source.caSecret }}
        certificate-authority: {{ $directory }}/ca.crt
        {{- end }}
    users:
    - name: prometheus
      user:
        {{- if $source.tokenSecret }}
        tokenFile: {{ $directory }}/token
        {{- end }}
        {{- if $source.clientCertificateSecret }}
        client-certificate: {{ $directory }}/tls.crt
        client-key: {{ $directory }}/tls.key
        {{- end }}
    contexts:
    - name: prometheus
      context: {cluster: prometheus, user: prometheus}
    current-context: prometheus
  {{- end }}
  {{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: drydock-controller
  namespace: {{ .Release.Namespace | quote }}
  labels: {{ include "drydock.labels" (list . "drydock-controller") }}
  annotations: {evictionrequest.coordination.k8s.io/surge: "false", downscaler/exclude: "true"}
spec:
  replicas: {{ .Values.controller.replicas }}
  {{- if .Values.controller.hostNetwork }}
  strategy:
    # An additional pod would need a further node on which the port is free.
    rollingUpdate: {maxUnavailable: 1, maxSurge: 0}
  {{- end }}
  selector:
    matchLabels: {app.kubernetes.io/name: drydock-controller}
  template:
    metadata:
      {{- include "drydock.podMetadata" (list . .Values.controller (include "drydock.labels" (list . "drydock-controller"))) | nindent 6 }}
    spec:
      serviceAccountName: drydock-controller
      terminationGracePeriodSeconds: 30
      {{- include "drydock.pod" (dict "root" . "component" .Values.controller "stateless" true "onDrainedNodes" true "avoidDrainedNodes" .Values.controller.avoidDrainedNodes) | nindent 6 }}
      # Replicas on the same node would fail together. With a smaller maxSkew, spreading would outweigh the node affinity.
      topologySpreadConstraints:
      - maxSkew: 3
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        matchLabelKeys: [pod-template-hash]
        labelSelector:
          matchLabels: {app.kubernetes.io/name: drydock-controller}
      containers:
      - name: drydock-controller
        image: {{ include "drydock.image" (list . "drydock-controller") }}
        args:
        - --leader-elect
        - --leader-elect-resource-namespace={{ .Release.Namespace }}
        - --apiserver-kubeconfig=/etc/drydock/config/apiserver.kubeconfig
        - --bind-address=0.0.0.0
        - --secure-port={{ .Values.controller.port }}
        {{- $surge := .Values.surge.mode | default "off" }}
        {{- if ne $surge "annotated" }}
        - --surge={{ $surge }}
        {{- end }}
        {{- with .Values.surge.workloads }}
        - {{ join "," . | print "--surge-workloads=" | quote }}
        {{- end }}
        {{- with .Values.surge.unreadyDelaySeconds }}
        - --surge-unready-delay={{ . }}s
        {{- end }}
        {{- if .Values.surge.argoRollouts }}
        - --surge-argo-rollouts
        {{- end }}
        {{- with .Values.surge.maxSurge }}
        - --max-surge={{ . }}
        {{- end }}
        {{- if .Values.balance.enabled }}
        - --balance
        {{- end }}
        {{- with .Values.noticeTaints }}
        - --notice-taints={{ join "," . }}
        {{- end }}
        {{- if include "drydock.bridge" . }}
        - --eviction-bridge
        {{- end }}
        {{- if eq (include "drydock.bridge" .) "drains" }}
        - --eviction-bridge-mode=drains
        {{- end }}
        {{- if include "drydock.bridge" . }}
        {{- with include "drydock.selfTestNamespace" . }}
        - --eviction-bridge-self-test-namespace={{ . }}
        {{- end }}
        {{- with .Values.bridge.deadline }}
        - --eviction-bridge-deadline={{ . }}
        {{- end }}
        {{- with .Values.bridge.unprotectedManagers }}
        - {{ join "," . | print "--eviction-bridge-unprotected-managers=" | quote }}
        {{- end }}
        {{- end }}
        {{- if .Values.daemonSetGate.enabled }}
        - --daemonset-gate
        {{- end }}
        {{- if .Values.preemption.enabled }}
        - --preemption-bridge
        {{- end }}
        {{- if include "drydock.webhooks" . }}
        - --tls-cert-file=/etc/drydock/serving/tls.crt
        - --tls-private-key-file=/etc/drydock/serving/tls.key
        {{- end }}
        {{- range $name, $source := $prometheus.sources }}
        - --prometheus-source={{ $name }}=/etc/drydock/{{ if $source.url }}config/prometheus-{{ $name }}.kubeconfig{{ else }}prometheus/{{ $name }}/kubeconfig{{ end }}
        {{- range $header, $value := $source.headers }}
        - {{ printf "--prometheus-header=%s=%s:%s" $name $header $value | quote }}
        {{- end }}
        {{- with $source.freshnessSelector }}
        - {{ printf "--prometheus-freshness=%s=%s" $name . | quote }}
        {{- end }}
        {{- end }}
        {{- if $prometheus.sources }}
        - --prometheus-warm-up={{ int $prometheus.warmUpSeconds }}s
        {{- end }}
        {{- with .Values.controller.extraArgs }}{{ toYaml . | nindent 8 }}{{ end }}
        env:
        # On the host's network, the hostname is the node's.
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        ports:
        - {name: https, containerPort: {{ .Values.controller.port }}}
        {{- if include "drydock.webhooks" . }}
        # The webhooks fail open, so a pod serves until it is out of its Service. Not 5 s, which is when drainers retry.
        lifecycle:
          preStop:
            sleep: {seconds: 7}
        {{- end }}
        livenessProbe:
          httpGet: {path: /livez, port: https, scheme: HTTPS}
          periodSeconds: 10
          timeoutSeconds: 10
          failureThreshold: 6
        readinessProbe:
          httpGet: {path: /readyz, port: https, scheme: HTTPS}
          periodSeconds: 5
          timeoutSeconds: 5
        {{- include "drydock.container" (list . .Values.controller) | nindent 8 }}
        volumeMounts:
        - {name: config, mountPath: /etc/drydock/config, readOnly: true}
        - {name: authority, mountPath: /etc/drydock/authority, readOnly: true}
        {{- if include "drydock.webhooks" . }}
        - {name: serving, mountPath: /etc/drydock/serving, readOnly: true}
        {{- end }}
        {{- if $prometheus.sources }}
        - {name: prometheus, mountPath: /etc/drydock/prometheus, readOnly: true}
        {{- end }}
        {{- with .Values.controller.extraVolumeMounts }}{{ toYaml . | nindent 8 }}{{ end }}
      volumes:
      - name: config
        configMap: {name: drydock-controller}
      # The certificate authority alone: the key is for drydock-apiserver.
      - name: authority
        secret:
          secretName: drydock-apiserver-serving
          items:
          - {key: ca.crt, path: ca.crt}
      {{- if include "drydock.webhooks" . }}
      - name: serving
        secret: {secretName: drydock-controller-serving}
      {{- end }}
      {{- if $prometheus.sources }}
      {{- $secrets := list }}
      {{- $keys := dict "caSecret" (list "ca.crt") "tokenSecret" (list "token") "clientCertificateSecret" (list "tls.crt" "tls.key") "kubeconfigSecret" (list "kubeconfig") }}
      {{- range $name, $source := $prometheus.sources }}
      {{- range $field, $secret := omit $source "url" "headers" "freshnessSelector" }}
      {{- range get $keys $field }}
      {{- $secrets = append $secrets (dict "secret" (dict "name" $secret "optional" true "items" (list (dict "key" . "path" (printf "%s/%s" $name .))))) }}
      {{- end }}
      {{- end }}
      {{- end }}
      # Optional: a missing Secret closes the gates that need it, and does not keep the controller from starting.
      - name: prometheus
        projected:
          sources: {{ toJson $secrets }}
      {{- end }}
      {{- with .Values.controller.extraVolumes }}{{ toYaml . | nindent 6 }}{{ end }}
