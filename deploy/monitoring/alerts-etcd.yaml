# Prometheus rules for servers that store their objects in etcd, in addition to alerts.yaml.
groups:
- name: drydock-etcd
  rules:
  - alert: DrydockEtcdUnreachable
    expr: sum by (instance) (drydock_storage_etcd_member_up{job="drydock-apiserver"}) == 0
    for: 1m
    labels: {severity: critical}
    annotations:
      runbook_url: docs/operations/alerts.md#drydocketcdunreachable
      summary: No etcd member is available to {{ $labels.instance }}
      description: The server is not ready, and writes fail with 503. The server's log and /readyz/etcd say why each member is unavailable.
  - alert: DrydockEtcdMemberGone
    expr: max by (endpoint) (drydock_storage_etcd_member_up{job="drydock-apiserver"}) == 0
    for: 5m
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydocketcdmembergone
      summary: The etcd member {{ $labels.endpoint }} is unavailable to every drydock-apiserver
      description: The other members still serve requests. If a cluster of three loses one more member, reads and writes stop.
  - alert: DrydockEtcdFull
    expr: max by (endpoint) (drydock_storage_etcd_no_space{job="drydock-apiserver"}) > 0
    labels: {severity: critical}
    annotations:
      runbook_url: docs/operations/alerts.md#drydocketcdfull
      summary: The etcd member {{ $labels.endpoint }} raised the NOSPACE alarm
      description: Creates and updates fail with 503, deletes still work. Compact, defragment, and disarm the alarm.
  - alert: DrydockEtcdCorrupt
    expr: max by (endpoint) (drydock_storage_etcd_corrupt{job="drydock-apiserver"}) > 0
    labels: {severity: critical}
    annotations:
      runbook_url: docs/operations/alerts.md#drydocketcdcorrupt
      summary: The etcd member {{ $labels.endpoint }} reports the CORRUPT alarm
      description: Every write fails with 503. Replace the member whose data differs, and disarm the alarm.
  - alert: DrydockEtcdSlow
    expr: >-
      histogram_quantile(0.99, sum by (operation, le)
      (rate(etcd_request_duration_seconds_bucket{job="drydock-apiserver", operation!="list"}[5m]))) > 1
    for: 10m
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydocketcdslow
      summary: 'The p99 latency of {{ $labels.operation }} requests to etcd is {{ $value | humanizeDuration }}'
      description: etcd has slow disks or load from other clients. The server's log names the slow members.
  - alert: DrydockEtcdUnknownOutcomes
    expr: sum by (instance) (increase(drydock_storage_unknown_outcomes_total{job="drydock-apiserver"}[10m])) > 20
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydocketcdunknownoutcomes
      summary: '{{ $labels.instance }} does not know the outcome of {{ $value }} writes in 10 minutes'
      description: The clients of these writes got 504, and the writes may or may not have been stored. etcd is losing its leader, or does not respond within 10 s.
