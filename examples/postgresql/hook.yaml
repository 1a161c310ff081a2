# Before the leader is evicted, a Job makes the other member the leader.
apiVersion: coordination.k8s.io/v1alpha3
kind: EvictionHook
metadata: {name: postgres}
spec:
  podSelector: {matchLabels: {app: postgres}}
  # The label is absent while a member starts.
  when: pod.metadata.labels.?role.orValue('') in ['primary', 'master']
  job: {fromCronJob: handover}
  timeoutSeconds: 600
  onFailure: Block
  group:
    maxUnavailable: 1
    last: {matchExpressions: [{key: role, operator: In, values: [primary, master]}]}
