# Cases for `promtool test rules`: each alert over etcd with its cause, and without.
rule_files: [../../../deploy/monitoring/alerts-etcd.yaml]
evaluation_interval: 1m
tests:
- name: members that serve raise nothing
  interval: 1m
  input_series:
  - {series: 'drydock_storage_etcd_member_up{job="drydock-apiserver", instance="a", endpoint="x"}', values: '1x60'}
  # Only this server does not reach it.
  - {series: 'drydock_storage_etcd_member_up{job="drydock-apiserver", instance="a", endpoint="y"}', values: '0x60'}
  - {series: 'drydock_storage_etcd_member_up{job="drydock-apiserver", instance="b", endpoint="y"}', values: '1x60'}
  - {series: 'drydock_storage_etcd_no_space{job="drydock-apiserver", instance="a", endpoint="x"}', values: '0x60'}
  - {series: 'drydock_storage_etcd_corrupt{job="drydock-apiserver", instance="a", endpoint="x"}', values: '0x60'}
  - {series: 'drydock_storage_unknown_outcomes_total{job="drydock-apiserver", instance="a"}', values: '0x60'}
  - {series: 'etcd_request_duration_seconds_bucket{job="drydock-apiserver", instance="a", operation="get", le="0.1"}', values: '0+60x60'}
  - {series: 'etcd_request_duration_seconds_bucket{job="drydock-apiserver", instance="a", operation="get", le="+Inf"}', values: '0+60x60'}
  promql_expr_test:
  - expr: count by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 1h
    exp_samples: []
- name: causes
  interval: 1m
  input_series:
  - {series: 'drydock_storage_etcd_member_up{job="drydock-apiserver", instance="a", endpoint="x"}', values: '0x60'}
  - {series: 'drydock_storage_etcd_no_space{job="drydock-apiserver", instance="a", endpoint="x"}', values: '1x60'}
  - {series: 'drydock_storage_etcd_corrupt{job="drydock-apiserver", instance="a", endpoint="x"}', values: '1x60'}
  - {series: 'drydock_storage_unknown_outcomes_total{job="drydock-apiserver", instance="a"}', values: '0+5x60'}
  - {series: 'etcd_request_duration_seconds_bucket{job="drydock-apiserver", instance="a", operation="create", le="1.5"}', values: '0x60'}
  - {series: 'etcd_request_duration_seconds_bucket{job="drydock-apiserver", instance="a", operation="create", le="2"}', values: '0+60x60'}
  - {series: 'etcd_request_duration_seconds_bucket{job="drydock-apiserver", instance="a", operation="create", le="+Inf"}', values: '0+60x60'}
  promql_expr_test:
  - expr: count by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="DrydockEtcdUnreachable"}', value: 1}
    - {labels: '{alertname="DrydockEtcdMemberGone"}', value: 1}
    - {labels: '{alertname="DrydockEtcdFull"}', value: 1}
    - {labels: '{alertname="DrydockEtcdCorrupt"}', value: 1}
    - {labels: '{alertname="DrydockEtcdSlow"}', value: 1}
    - {labels: '{alertname="DrydockEtcdUnknownOutcomes"}', value: 1}
