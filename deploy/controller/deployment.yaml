# Generated from deploy/chart by deploy/generate.sh.
# drydock-controller. The leader acts, another replica acquires the Lease when the leader fails.
#
# It reaches drydock-apiserver by its Service and not through the aggregator, which would cost kube-apiserver as much again
# as the evictions. To go through the aggregator, leave out --apiserver-kubeconfig.
apiVersion: v1
kind: ConfigMap
metadata:
  name: drydock-controller
  namespace: "drydock-system"
  labels: {app.kubernetes.io/name: drydock-controller, app.kubernetes.io/part-of: drydock, app.kubernetes.io/version: "0.14.0"}
data:
  apiserver.kubeconfig: |
    apiVersion: v1
    kind: Config
    clusters:
    - name: drydock-apiserver
      cluster:
        server: https://drydock-apiserver.drydock-system.svc
        certificate-authority: /etc/drydock/authority/ca.crt
    users:
    - name: drydock-controller
      user: {tokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token}
    contexts:
    - name: drydock-apiserver
      context: {cluster: drydock-apiserver, user: drydock-controller}
    current-context: drydock-apiserver
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: drydock-controller
  namespace: "drydock-system"
  labels: {app.kubernetes.io/name: drydock-controller, app.kubernetes.io/part-of: drydock, app.kubernetes.io/version: "0.14.0"}
  annotations: {evictionrequest.coordination.k8s.io/surge: "false", downscaler/exclude: "true"}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: drydock-controller}
  template:
    metadata:
      labels: {app.kubernetes.io/name: drydock-controller, app.kubernetes.io/part-of: drydock, app.kubernetes.io/version: "0.14.0"}
    spec:
      serviceAccountName: drydock-controller
      terminationGracePeriodSeconds: 30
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
      - {key: node.kubernetes.io/unschedulable, operator: Exists, effect: NoSchedule}
      - {key: nodemaintenance.coordination.k8s.io/drain, operator: Exists, effect: NoSchedule}
      # The taint of a rollout's pending nodes would outweigh the affinity, and send the pod back to the node that is drained.
      - {key: noderollout.coordination.k8s.io/pending, operator: Exists, effect: PreferNoSchedule}
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - preference:
              matchExpressions:
              - key: nodemaintenance.coordination.k8s.io/held
                operator: DoesNotExist
              - key: evictionrequest.coordination.k8s.io/cordoned
                operator: DoesNotExist
            weight: 100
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
        image: "drydock-controller:0.14.0"
        args:
        - --leader-elect
        - --leader-elect-resource-namespace=drydock-system
        - --apiserver-kubeconfig=/etc/drydock/config/apiserver.kubeconfig
        - --bind-address=0.0.0.0
        - --secure-port=10258
        - --surge-argo-rollouts
        env:
        # On the host's network, the hostname is the node's.
        - name: POD_NAME
          valueFrom: {fieldRef: {fieldPath: metadata.name}}
        ports:
        - {name: https, containerPort: 10258}
        livenessProbe:
          httpGet: {path: /livez, port: https, scheme: HTTPS}
          periodSeconds: 10
          timeoutSeconds: 10
          failureThreshold: 6
        readinessProbe:
          httpGet: {path: /readyz, port: https, scheme: HTTPS}
          periodSeconds: 5
          timeoutSeconds: 5
        imagePullPolicy: IfNotPresent
        terminationMessagePolicy: FallbackToLogsOnError
        resources:
          limits:
            memory: 6Gi
          requests:
            cpu: 100m
            memory: 128Mi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: config, mountPath: /etc/drydock/config, readOnly: true}
        - {name: authority, mountPath: /etc/drydock/authority, readOnly: true}
      volumes:
      - name: config
        configMap: {name: drydock-controller}
      # The certificate authority alone: the key is for drydock-apiserver.
      - name: authority
        secret:
          secretName: drydock-apiserver-serving
          items:
          - {key: ca.crt, path: ca.crt}
