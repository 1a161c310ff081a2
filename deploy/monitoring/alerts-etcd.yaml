# Prometheus rules for servers that store their objects in etcd, in addition to alerts.yaml. docs/operations/etcd.md says what to do.
groups:
- name: drydock-etcd
  rules:
  - alert: DrydockEtcdUnreachable
    expr: sum by (instance) (drydock_storage_etcd_member_up{job="drydock-apiserver"}) == 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: No member of etcd serves {{ $labels.instance }}
      description: It is not ready, and writes fail with 503. Its log has the reason for each member, and so has /readyz/etcd.
  - alert: DrydockEtcdMemberGone
    expr: max by (endpoint) (drydock_storage_etcd_member_up{job="drydock-apiserver"}) == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: The member of etcd at {{ $labels.endpoint }} serves no drydock-apiserver
      description: The others go on. The loss of one more member of three stops reads and writes.
  - alert: DrydockEtcdFull
    expr: max by (endpoint) (drydock_storage_etcd_no_space{job="drydock-apiserver"}) > 0
    labels: {severity: critical}
    annotations:
      summary: The member of etcd at {{ $labels.endpoint }} raised the NOSPACE alarm
      description: Creates and updates fail with 503, deletes go on. Compact, defragment, and disarm the alarm.
  - alert: DrydockEtcdSlow
    expr: >-
      histogram_quantile(0.99, sum by (operation, le)
      (rate(etcd_request_duration_seconds_bucket{job="drydock-apiserver", operation!="list"}[5m]))) > 1
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: 'One of a hundred requests {{ $labels.operation }} to etcd takes {{ $value | humanizeDuration }}'
      description: Its disks are slow, or somebody else loads it. The log names members that answer late.
  - alert: DrydockEtcdUnknownOutcomes
    expr: sum by (instance) (increase(drydock_storage_unknown_outcomes_total{job="drydock-apiserver"}[10m])) > 20
    labels: {severity: warning}
    annotations:
      summary: '{{ $labels.instance }} does not know the outcome of {{ $value }} writes in 10 minutes'
      description: Their clients got 504. etcd loses its leader, or does not answer within 10 s.
