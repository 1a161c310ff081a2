# The template of the hook's Job. It never runs on its schedule.
apiVersion: batch/v1
kind: CronJob
metadata: {name: handover}
spec:
  schedule: "@yearly"
  suspend: true
  jobTemplate:
    spec:
      # If a pod dies while PgBouncer is paused, the next one resumes it.
      backoffLimit: 2
      template:
        metadata:
          # These must match neither the hook, nor the PDB, nor Patroni's labels.
          labels: {app: handover}
        spec:
          restartPolicy: Never
          # Enough to finish a switchover that has begun.
          terminationGracePeriodSeconds: 90
          automountServiceAccountToken: false
          securityContext: {runAsNonRoot: true}
          containers:
          - name: handover
            image: patroni:1
            command: [python3, /handover/handover.py]
            env: [{name: HANDOVER_PASSWORD, valueFrom: {secretKeyRef: {name: postgres, key: handover}}}]
            volumeMounts: [{name: handover, mountPath: /handover}]
          volumes: [{name: handover, configMap: {name: handover}}]
---
# Lets Drydock create Jobs in this namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: drydock-job-runner}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: drydock-job-runner}
subjects: [{kind: ServiceAccount, name: drydock-controller, namespace: drydock-system}]
