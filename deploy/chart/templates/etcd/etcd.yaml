{{- if include "drydock.ownEtcd" . }}
# An etcd with certificates, for clusters that have none to offer. Each member has a volume of its own.
apiVersion: v1
kind: Service
metadata:
  name: drydock-etcd
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/name: drydock-etcd, app.kubernetes.io/part-of: drydock}
spec:
  clusterIP: None
  # Members find each other before they are ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: drydock-etcd}
  ports:
  - {name: client, port: 2379}
  - {name: peer, port: 2380}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: drydock-etcd
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/name: drydock-etcd, app.kubernetes.io/part-of: drydock}
  annotations: {downscaler/exclude: "true"}
spec:
  replicas: {{ .Values.etcd.members }}
  serviceName: drydock-etcd
  # All at once: the first member is ready only with a second one.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: drydock-etcd}
  template:
    metadata:
      {{- include "drydock.podMetadata" (list . .Values.etcd "{app.kubernetes.io/name: drydock-etcd, app.kubernetes.io/part-of: drydock}") | nindent 6 }}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 60
      {{- include "drydock.pod" (dict "root" . "component" .Values.etcd "onePerNode" "drydock-etcd") | nindent 6 }}
      containers:
      - name: etcd
        image: {{ .Values.etcd.image | default (printf "%s/etcd:3.7.3" .Values.image.registry | trimPrefix "/") | quote }}
        command: [etcd]
        args:
        - --name=$(POD_NAME)
        - --data-dir=/var/lib/etcd/data
        - --initial-cluster={{ range $i, $host := include "drydock.etcdHosts" . | fromJsonArray }}{{ if $i }},{{ end }}drydock-etcd-{{ $i }}=https://{{ $host }}:2380{{ end }}
        - --initial-cluster-token=drydock
        - --listen-client-urls=https://0.0.0.0:2379
        - --advertise-client-urls=https://$(POD_NAME).drydock-etcd.{{ .Release.Namespace }}.svc:2379
        - --listen-peer-urls=https://0.0.0.0:2380
        - --initial-advertise-peer-urls=https://$(POD_NAME).drydock-etcd.{{ .Release.Namespace }}.svc:2380
        - --listen-metrics-urls=http://0.0.0.0:2381
        - --client-cert-auth
        - --trusted-ca-file=/etc/etcd/ca.crt
        - --cert-file=/etc/etcd/tls.crt
        - --key-file=/etc/etcd/tls.key
        - --peer-client-cert-auth
        - --peer-trusted-ca-file=/etc/etcd/ca.crt
        - --peer-cert-file=/etc/etcd/tls.crt
        - --peer-key-file=/etc/etcd/tls.key
        - --quota-backend-bytes={{ mul .Values.etcd.quotaGiB 1073741824 }}
        # Members share their nodes with workloads, and during a drain both remaining ones are needed.
        - --heartbeat-interval=250
        - --election-timeout=2500
        env:
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        ports:
        - {name: client, containerPort: 2379}
        - {name: peer, containerPort: 2380}
        - {name: metrics, containerPort: 2381}
        startupProbe:
          httpGet: {path: /readyz, port: metrics}
          periodSeconds: 2
          timeoutSeconds: 5
          failureThreshold: 150
        livenessProbe:
          httpGet: {path: /livez, port: metrics}
          periodSeconds: 10
          timeoutSeconds: 10
          failureThreshold: 6
        readinessProbe:
          httpGet: {path: /readyz, port: metrics}
          periodSeconds: 5
          timeoutSeconds: 5
        {{- include "drydock.container" (list . .Values.etcd) | nindent 8 }}
        volumeMounts:
        - {name: data, mountPath: /var/lib/etcd}
        - {name: certificates, mountPath: /etc/etcd, readOnly: true}
      volumes:
      - name: certificates
        secret:
          secretName: drydock-etcd
          defaultMode: 0440
  {{- include "drydock.validateClaimTemplate" (list . "drydock-etcd" "etcd.size" .Values.etcd.size) }}
  {{- include "drydock.dataClaim" (list . .Values.etcd.size) | nindent 2 }}
{{- if gt (int .Values.etcd.members) 1 }}
---
# One member at a time, to keep the quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: drydock-etcd
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/name: drydock-etcd, app.kubernetes.io/part-of: drydock}
  annotations: {downscaler/exclude: "true"}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: drydock-etcd}
{{- end }}
{{- end }}
