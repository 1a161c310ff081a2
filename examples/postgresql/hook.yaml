# Before a member is evicted, a Job makes sure that the other one leads.
apiVersion: coordination.k8s.io/v1alpha3
kind: EvictionHook
metadata: {name: postgres}
spec:
  podSelector: {matchLabels: {app: postgres}}
  job: {fromCronJob: handover}
  timeoutSeconds: 600
  # At the deadline of a managed upgrade, Patroni fails over to the synchronous standby by itself, and loses no commit.
  onFailure: Retry
  group:
    maxUnavailable: 1
    last: {matchExpressions: [{key: role, operator: In, values: [primary, master]}]}
