# Generated from deploy/chart by deploy/generate.sh.
# Unregisters Drydock before its pods are deleted, or refuses. It ends before Helm's default timeout of five minutes.
apiVersion: batch/v1
kind: Job
metadata:
  name: drydock-uninstall
  namespace: "drydock-system"
  labels: {app.kubernetes.io/name: drydock-uninstall, app.kubernetes.io/part-of: drydock, app.kubernetes.io/version: "0.14.0"}
  annotations:
    helm.sh/hook: pre-delete
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  activeDeadlineSeconds: 280
  ttlSecondsAfterFinished: 600
  # A refusal is final; an eviction by a running drain is not.
  backoffLimit: 0
  podFailurePolicy:
    rules:
    - action: Ignore
      onPodConditions: [{type: DisruptionTarget, status: "True"}]
  template:
    metadata:
      labels: {app.kubernetes.io/name: drydock-uninstall, app.kubernetes.io/part-of: drydock, app.kubernetes.io/version: "0.14.0"}
    spec:
      serviceAccountName: drydock-installer
      restartPolicy: Never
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
      containers:
      - name: drydock-installer
        image: "drydock-controller:0.14.0"
        command: [drydock-installer]
        args: ["uninstall","--namespace=drydock-system"]
        imagePullPolicy: IfNotPresent
        terminationMessagePolicy: FallbackToLogsOnError
        resources:
          limits:
            memory: 512Mi
          requests:
            cpu: 10m
            memory: 32Mi
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities: {drop: [ALL]}
