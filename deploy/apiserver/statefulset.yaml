# Generated from deploy/chart by deploy/generate.sh.
# drydock-apiserver with its data. One replica: the store is embedded and can be opened by one process only.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: drydock-apiserver
  namespace: "drydock-system"
  labels: {app.kubernetes.io/name: drydock-apiserver, app.kubernetes.io/part-of: drydock, app.kubernetes.io/version: "0.14.0"}
  annotations: {downscaler/exclude: "true"}
spec:
  replicas: 1
  serviceName: drydock-apiserver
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
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - preference:
              matchExpressions:
              - key: evictionrequest.coordination.k8s.io/cordoned
                operator: DoesNotExist
            weight: 100
      containers:
      - name: drydock-apiserver
        image: "drydock-apiserver:0.14.0"
        args:
        - serve
        - --bind-address=0.0.0.0
        - --secure-port=8443
        - --tls-cert-file=/etc/drydock/serving/tls.crt
        - --tls-private-key-file=/etc/drydock/serving/tls.key
        # A directory below the volume, which the server creates for itself alone (mode 0700).
        - --data-dir=/var/lib/drydock/data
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
          failureThreshold: 300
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
        - {name: data, mountPath: /var/lib/drydock}
      volumes:
      - name: serving
        secret:
          secretName: drydock-apiserver-serving
          # Only the group may read the key; the process is a member of it (fsGroup).
          defaultMode: 0440
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Retain, whenScaled: Retain}
  volumeClaimTemplates:
  - metadata:
      name: data
    spec:
      accessModes: [ReadWriteOncePod]
      resources:
        requests: {storage: 10Gi}
