# Generated from deploy/chart by deploy/generate.sh.
# A drain, ours or kubectl's, takes one server at a time and never the last ready one.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: drydock-apiserver
  namespace: "drydock-system"
  labels: {app.kubernetes.io/name: drydock-apiserver, app.kubernetes.io/part-of: drydock, app.kubernetes.io/version: "0.14.0"}
  annotations: {downscaler/exclude: "true"}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app.kubernetes.io/name: drydock-apiserver}
---
# drydock-apiserver on etcd, instead of ../apiserver/statefulset.yaml: any number of servers, none of which has data.
# Points to the etcd of etcd.yaml; for another one change --etcd-servers and the Secret drydock-etcd-client.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: drydock-apiserver
  namespace: "drydock-system"
  labels: {app.kubernetes.io/name: drydock-apiserver, app.kubernetes.io/part-of: drydock, app.kubernetes.io/version: "0.14.0"}
  annotations: {evictionrequest.coordination.k8s.io/surge: "false", downscaler/exclude: "true"}
spec:
  replicas: 3
  strategy:
    # With one server on every node, an additional pod could not be scheduled.
    rollingUpdate: {maxUnavailable: 1, maxSurge: 0}
  selector:
    matchLabels: {app.kubernetes.io/name: drydock-apiserver}
  template:
    metadata:
      labels: {app.kubernetes.io/name: drydock-apiserver, app.kubernetes.io/part-of: drydock, app.kubernetes.io/version: "0.14.0"}
    spec:
      serviceAccountName: drydock-apiserver
      # After SIGTERM, writes end within 34 s; then watches end and the store is closed.
      terminationGracePeriodSeconds: 60
      priorityClassName: "system-cluster-critical"
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      nodeSelector:
        kubernetes.io/os: linux
      tolerations:
      - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
      - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - preference:
              matchExpressions:
              - key: evictionrequest.coordination.k8s.io/cordoned
                operator: DoesNotExist
            weight: 100
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - labelSelector:
              matchExpressions:
              - key: statefulset.kubernetes.io/pod-name
                operator: DoesNotExist
              matchLabels:
                app.kubernetes.io/name: drydock-apiserver
            topologyKey: kubernetes.io/hostname
      containers:
      - name: drydock-apiserver
        image: "drydock-apiserver:0.14.0"
        args:
        - serve
        - --bind-address=0.0.0.0
        - --secure-port=8443
        - --tls-cert-file=/etc/drydock/serving/tls.crt
        - --tls-private-key-file=/etc/drydock/serving/tls.key
        - --storage-backend=etcd
        - --etcd-servers=https://drydock-etcd-0.drydock-etcd.drydock-system.svc:2379,https://drydock-etcd-1.drydock-etcd.drydock-system.svc:2379,https://drydock-etcd-2.drydock-etcd.drydock-system.svc:2379
        - --etcd-cafile=/etc/drydock/etcd/ca.crt
        - --etcd-certfile=/etc/drydock/etcd/tls.crt
        - --etcd-keyfile=/etc/drydock/etcd/tls.key
        - --log-format=json
        env:
        # For the warning about a maintenance that selects the server's own node.
        - name: NODE_NAME
          valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
        ports:
        - {name: https, containerPort: 8443}
        # Opening a large store replays its log, so it may take minutes until the first successful probe. An outage of a key
        # service is no reason to restart: the server would read nothing then (docs/operations/storage.md#encryption-at-rest).
        startupProbe:
          httpGet: {path: "/livez?exclude=kms-providers", port: https, scheme: HTTPS}
          periodSeconds: 2
          timeoutSeconds: 5
          failureThreshold: 60
        livenessProbe:
          httpGet: {path: "/livez?exclude=kms-providers", port: https, scheme: HTTPS}
          periodSeconds: 10
          timeoutSeconds: 10
          failureThreshold: 6
        readinessProbe:
          httpGet: {path: "/readyz?exclude=kms-providers", port: https, scheme: HTTPS}
          periodSeconds: 2
          timeoutSeconds: 5
          failureThreshold: 3
        imagePullPolicy: IfNotPresent
        terminationMessagePolicy: FallbackToLogsOnError
        resources:
          limits:
            memory: 6Gi
          requests:
            cpu: 200m
            memory: 512Mi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: serving, mountPath: /etc/drydock/serving, readOnly: true}
        - {name: etcd, mountPath: /etc/drydock/etcd, readOnly: true}
      volumes:
      - name: serving
        secret:
          secretName: drydock-apiserver-serving
          # Only the group may read the key; the process is a member of it (fsGroup).
          defaultMode: 0440
      - name: etcd
        secret:
          secretName: drydock-etcd-client
          defaultMode: 0440
