# Cases for `promtool test rules`: each alert with its cause, and without.
rule_files: [../../../deploy/monitoring/alerts.yaml]
evaluation_interval: 1m
tests:
- name: a server that is up raises nothing
  interval: 1m
  input_series:
  - {series: 'up{job="drydock-apiserver", instance="a"}', values: '1x30'}
  - {series: 'drydock_storage_health{job="drydock-apiserver", instance="a"}', values: '0x30'}
  - {series: 'drydock_storage_disk_free_bytes{job="drydock-apiserver", instance="a"}', values: '50000000000x30'}
  - {series: 'drydock_storage_window_seconds{job="drydock-apiserver", instance="a"}', values: '300x30'}
  - {series: 'leader_election_master_status{job="drydock-controller", instance="b"}', values: '0x30'}
  - {series: 'leader_election_master_status{job="drydock-controller", instance="c"}', values: '1x30'}
  - {series: 'nodemaintenance_controller_held_nodes{job="drydock-controller", cause="vanished"}', values: '0x30'}
  - {series: 'noderollout_controller_rollout_state{job="drydock-controller", rollout="a", state="Progressing"}', values: '1x60'}
  - {series: 'noderollout_controller_rollout_state{job="drydock-controller", rollout="b", state="Blocked", reason="Window"}', values: '1x60'}
  - {series: 'drydock_storage_object_bytes{job="drydock-apiserver", instance="a"}', values: '1000x30'}
  - {series: 'drydock_storage_object_bytes_limit{job="drydock-apiserver", instance="a"}', values: '0x30'}
  alert_rule_test:
  - {eval_time: 20m, alertname: DrydockObjectsNearLimit, exp_alerts: []}
  - {eval_time: 50m, alertname: DrydockRolloutFailed, exp_alerts: []}
  - {eval_time: 50m, alertname: DrydockRolloutBlocked, exp_alerts: []}
  - {eval_time: 20m, alertname: DrydockServerDown, exp_alerts: []}
  - {eval_time: 20m, alertname: DrydockStorageUnhealthy, exp_alerts: []}
  - {eval_time: 20m, alertname: DrydockDiskNearlyFull, exp_alerts: []}
  - {eval_time: 20m, alertname: DrydockHistoryTooShort, exp_alerts: []}
  - {eval_time: 20m, alertname: DrydockControllerHasNoLeader, exp_alerts: []}
  - {eval_time: 20m, alertname: DrydockNodesHeldByVanishedMaintenance, exp_alerts: []}
- name: the stand-in raises an alert although the server can be scraped, unless it soon hands back
  interval: 1m
  input_series:
  - {series: 'up{job="drydock-apiserver", instance="a"}', values: '1x30'}
  - {series: 'drydock_installer_stand_in_active{job="drydock-stand-in", instance="d"}', values: '0 1 1 0x10 1 1 0 1 1 1 0 1x10'}
  alert_rule_test:
  - {eval_time: 7m, alertname: DrydockStandInActive, exp_alerts: []}
  - eval_time: 20m
    alertname: DrydockStandInActive
    exp_alerts:
    - exp_labels: {severity: critical}
      exp_annotations:
        runbook_url: docs/operations/alerts.md#drydockstandinactive
        summary: Drydock's API is unavailable, and a stand-in responds in place of the server
        description: No drydock-apiserver is ready, or kube-apiserver cannot reach one. Requests to Drydock's API fail with 503. `kubectl drydock doctor` names the cause.
- name: a small volume is nearly full only when less than a third is free
  interval: 1m
  input_series:
  - {series: 'drydock_storage_disk_size_bytes{job="drydock-apiserver", instance="a"}', values: '1000000000x60'}
  - {series: 'drydock_storage_disk_free_bytes{job="drydock-apiserver", instance="a"}', values: '900000000x20 300000000x40'}
  alert_rule_test:
  - {eval_time: 20m, alertname: DrydockDiskNearlyFull, exp_alerts: []}
  promql_expr_test:
  - expr: count by (alertstate) (ALERTS{alertname="DrydockDiskNearlyFull"})
    eval_time: 40m
    exp_samples:
    - {labels: '{alertstate="firing"}', value: 1}
- name: causes
  interval: 1m
  input_series:
  - {series: 'up{job="drydock-apiserver", instance="a"}', values: '0x60'}
  - {series: 'drydock_storage_health{job="drydock-apiserver", instance="a"}', values: '1x60'}
  - {series: 'drydock_storage_checksum_failures_total{job="drydock-apiserver", instance="a"}', values: '0x10 1x50'}
  - {series: 'drydock_storage_disk_free_bytes{job="drydock-apiserver", instance="a"}', values: '2147483648x60'}
  - {series: 'drydock_storage_object_bytes{job="drydock-apiserver", instance="a"}', values: '900x60'}
  - {series: 'drydock_storage_object_bytes_limit{job="drydock-apiserver", instance="a"}', values: '1000x60'}
  - {series: 'drydock_storage_window_seconds{job="drydock-apiserver", instance="a"}', values: '76x5 136x5 76x5 136x45'}
  - {series: 'apiserver_request_total{job="drydock-apiserver", instance="a", code="200"}', values: '0+60x60'}
  - {series: 'apiserver_request_total{job="drydock-apiserver", instance="a", code="500"}', values: '0+6x60'}
  - {series: 'apiserver_serving_certificate_expiration_timestamp_seconds{job="drydock-apiserver", instance="a"}', values: '100000x60'}
  - {series: 'leader_election_master_status{job="drydock-controller", instance="b"}', values: '0x60'}
  - {series: 'workqueue_longest_running_processor_seconds{job="drydock-controller", instance="b", name="nodes"}', values: '400x60'}
  - {series: 'workqueue_queue_duration_seconds_bucket{job="drydock-controller", instance="b", name="nodes", le="1"}', values: '0x60'}
  - {series: 'workqueue_queue_duration_seconds_bucket{job="drydock-controller", instance="b", name="nodes", le="10"}', values: '0+60x60'}
  - {series: 'workqueue_queue_duration_seconds_bucket{job="drydock-controller", instance="b", name="nodes", le="+Inf"}', values: '0+60x60'}
  - {series: 'nodemaintenance_controller_held_nodes{job="drydock-controller", cause="vanished"}', values: '2x60'}
  - {series: 'noderollout_controller_rollout_state{job="drydock-controller", rollout="a", state="Failed"}', values: '1x60'}
  - {series: 'noderollout_controller_rollout_state{job="drydock-controller", rollout="b", state="Blocked", reason="Limit"}', values: '1x60'}
  - {series: 'evictionrequest_controller_imperative_evictions{job="drydock-controller", result="failed"}', values: '0+2x60'}
  - {series: 'evictionrequest_controller_imperative_evictions{job="drydock-controller", result="budget"}', values: '0+9x60'}
  - {series: 'drydock_controller_clock_skew_seconds{job="drydock-controller", instance="b"}', values: '-30x60'}
  - {series: 'drydock_controller_watch_failing_seconds{job="drydock-controller", instance="b", resource="nodes"}', values: '0+60x60'}
  promql_expr_test:
  - expr: count by (alertname) (ALERTS{alertstate="firing"})
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="DrydockServerDown"}', value: 1}
    - {labels: '{alertname="DrydockStorageUnhealthy"}', value: 1}
    - {labels: '{alertname="DrydockStorageDamaged"}', value: 1}
    - {labels: '{alertname="DrydockDiskNearlyFull"}', value: 1}
    - {labels: '{alertname="DrydockObjectsNearLimit"}', value: 1}
    - {labels: '{alertname="DrydockHistoryTooShort"}', value: 1}
    - {labels: '{alertname="DrydockServerErrors"}', value: 1}
    - {labels: '{alertname="DrydockServingCertificateExpires"}', value: 1}
    - {labels: '{alertname="DrydockControllerHasNoLeader"}', value: 1}
    - {labels: '{alertname="DrydockControllerLags"}', value: 1}
    - {labels: '{alertname="DrydockControllerWatchFails"}', value: 1}
    - {labels: '{alertname="DrydockControllerStuck"}', value: 1}
    - {labels: '{alertname="DrydockNodesHeldByVanishedMaintenance"}', value: 1}
    - {labels: '{alertname="DrydockRolloutFailed"}', value: 1}
    - {labels: '{alertname="DrydockRolloutBlocked"}', value: 1}
    - {labels: '{alertname="DrydockEvictionsFail"}', value: 1}
    - {labels: '{alertname="DrydockClockSkew"}', value: 1}
- name: the bridge and drains raise alerts from their first fault on, and for a time
  interval: 1m
  input_series:
  - {series: 'eviction_bridge_reviews_total{job="drydock-controller", outcome="failed"}', values: '0x10 1x110'}
  - {series: 'eviction_bridge_evictions_total{job="drydock-controller", outcome="surge_timed_out"}', values: '0x10 1x110'}
  - {series: 'eviction_bridge_evictions_total{job="drydock-controller", outcome="surged"}', values: '0+1x120'}
  - {series: 'apiserver_admission_webhook_fail_open_count{name="eviction-bridge.drydock.local"}', values: '0x80 1x40'}
  - {series: 'nodemaintenance_controller_blocked_since_seconds{job="drydock-controller", maintenance="free"}', values: '0x120'}
  - {series: 'nodemaintenance_controller_blocked_since_seconds{job="drydock-controller", maintenance="held"}', values: '60x120'}
  promql_expr_test:
  - expr: &drains count by (alertname, maintenance) (ALERTS{alertname=~"Drydock(Bridge|Surges|Maintenance).*"})
    eval_time: 10m
    exp_samples: []
  - expr: *drains
    eval_time: 12m
    exp_samples:
    - {labels: '{alertname="DrydockBridgeFails"}', value: 1}
    - {labels: '{alertname="DrydockSurgesTimeOut"}', value: 1}
  - expr: *drains
    eval_time: 60m
    exp_samples:
    - {labels: '{alertname="DrydockSurgesTimeOut"}', value: 1}
  - expr: *drains
    eval_time: 85m
    exp_samples:
    - {labels: '{alertname="DrydockBridgeFails"}', value: 1}
    - {labels: '{alertname="DrydockMaintenanceBlocked", maintenance="held"}', value: 1}
- name: the first last replica without a replacement raises an alert for an hour, and other aborts do not
  interval: 1m
  input_series:
  - {series: 'drydock_controller_unreplaced_last_replicas_total{job="drydock-controller"}', values: '0x10 1x20 0x60'}
  - {series: 'eviction_bridge_evictions_total{job="drydock-controller", outcome="surge_aborted"}', values: '0+1x90'}
  promql_expr_test:
  - expr: &unreplaced count(ALERTS{alertname="DrydockLastReplicaNotReplaced", alertstate="firing"})
    eval_time: 10m
    exp_samples: []
  - {expr: *unreplaced, eval_time: 12m, exp_samples: [{labels: '{}', value: 1}]}
  - {expr: *unreplaced, eval_time: 60m, exp_samples: [{labels: '{}', value: 1}]}
  - {expr: *unreplaced, eval_time: 75m, exp_samples: []}
- name: the first calls that reach no controller raise an alert, and those from before the first scrape do not
  interval: 1m
  input_series:
  - {series: 'up{job="apiserver", instance="a"}', values: '1x60'}
  - {series: 'apiserver_admission_webhook_fail_open_count{job="apiserver", instance="a", name="eviction-bridge.drydock.local"}', values: '_x30 8x30'}
  - {series: 'up{job="apiserver", instance="b"}', values: '_x20 1x40'}
  - {series: 'apiserver_admission_webhook_fail_open_count{job="apiserver", instance="b", name="eviction-bridge.drydock.local"}', values: '_x20 3x40'}
  promql_expr_test:
  - expr: &bridge count(ALERTS{alertname="DrydockBridgeFails"})
    eval_time: 25m
    exp_samples: []
  - expr: *bridge
    eval_time: 32m
    exp_samples:
    - {labels: '{}', value: 1}
  - expr: *bridge
    eval_time: 50m
    exp_samples: []
- name: a failed self-test of the bridge raises one alert until it passes, and probes that pass raise none
  interval: 1m
  input_series:
  - {series: 'eviction_bridge_unreachable{job="drydock-controller", instance="leader"}', values: '0x19 1x9 0x10'}
  - {series: 'eviction_bridge_unreachable{job="drydock-controller", instance="standby"}', values: '0x40'}
  - {series: 'eviction_bridge_reviews_total{job="drydock-controller", outcome="own"}', values: '0+1x40'}
  promql_expr_test:
  - expr: &selftest count by (alertname) (ALERTS{alertname=~"DrydockBridge.*", alertstate="firing"})
    eval_time: 19m
    exp_samples: []
  - {expr: *selftest, eval_time: 20m, exp_samples: [{labels: '{alertname="DrydockBridgeUnreachable"}', value: 1}]}
  - {expr: *selftest, eval_time: 30m, exp_samples: []}
- name: a rollout is announced once, although two controllers report it, and an old one is not
  interval: 1m
  input_series:
  - {series: 'noderollout_controller_rollout_state{job="drydock-controller", instance="b", rollout="old", state="Complete"}', values: '1x60'}
  - {series: 'noderollout_controller_rollout_state{job="drydock-controller", instance="b", rollout="kernel", state="Progressing"}', values: '1x19 stale'}
  - {series: 'noderollout_controller_rollout_state{job="drydock-controller", instance="b", rollout="kernel", state="Complete"}', values: '_x20 1x40'}
  - {series: 'noderollout_controller_rollout_node{job="drydock-controller", instance="b", rollout="kernel", node="n1", phase="Draining"}', values: '_x2 1x3 stale'}
  - {series: 'noderollout_controller_rollout_node{job="drydock-controller", instance="c", rollout="kernel", node="n1", phase="Draining"}', values: '_x2 1x3 stale'}
  - {series: 'noderollout_controller_rollout_node{job="drydock-controller", instance="b", rollout="kernel", node="n1", phase="Acting"}', values: '_x6 1x3 stale'}
  - {series: 'noderollout_controller_rollout_node{job="drydock-controller", instance="b", rollout="kernel", node="n2", phase="Acting"}', values: '_x15 1x4 stale'}
  - {series: 'noderollout_controller_rollout_state{job="drydock-controller", instance="b", rollout="repairs", state="Blocked", reason="Breaker"}', values: '_x25 1x40'}
  - {series: 'noderollout_controller_rollout_node{job="drydock-controller", instance="b", rollout="repairs", node="n3", phase="Failed"}', values: '1x60'}
  promql_expr_test:
  - expr: sum without (alertstate, severity) (ALERTS{alertname=~"DrydockRollout.*", alertstate="firing"})
    eval_time: 1m
    exp_samples: []
  - expr: sum without (alertstate, severity) (ALERTS{alertname=~"DrydockRollout.*", alertstate="firing"})
    eval_time: 4m
    exp_samples:
    - {labels: '{alertname="DrydockRolloutStarted", rollout="kernel"}', value: 1}
    - {labels: '{alertname="DrydockRolloutNodeActive", rollout="kernel", node="n1"}', value: 1}
  - expr: sum without (alertstate, severity) (ALERTS{alertname=~"DrydockRollout.*", alertstate="firing"})
    eval_time: 13m
    exp_samples:
    - {labels: '{alertname="DrydockRolloutStarted", rollout="kernel"}', value: 1}
  - expr: sum without (alertstate, severity) (ALERTS{alertname=~"DrydockRollout.*", alertstate="firing"})
    eval_time: 17m
    exp_samples:
    - {labels: '{alertname="DrydockRolloutStarted", rollout="kernel"}', value: 1}
    - {labels: '{alertname="DrydockRolloutNodeActive", rollout="kernel", node="n2"}', value: 1}
  - expr: sum without (alertstate, severity) (ALERTS{alertname=~"DrydockRollout.*", alertstate="firing"})
    eval_time: 23m
    exp_samples:
    - {labels: '{alertname="DrydockRolloutComplete", rollout="kernel"}', value: 1}
  - expr: sum without (alertstate, severity) (ALERTS{alertname=~"DrydockRollout.*", alertstate="firing"})
    eval_time: 1h
    exp_samples:
    - {labels: '{alertname="DrydockRolloutBreakerTripped", rollout="repairs"}', value: 1}
- name: a rollout that protected pods block raises an alert with their reason
  interval: 1m
  input_series:
  - {series: 'noderollout_controller_rollout_state{job="drydock-controller", rollout="a", state="Blocked", reason="UnmanagedPod"}', values: '1x40'}
  - {series: 'noderollout_controller_rollout_state{job="drydock-controller", rollout="b", state="Blocked", reason="EmptyDirPod"}', values: '1x40'}
  promql_expr_test:
  - expr: sum by (rollout, reason) (ALERTS{alertname="DrydockRolloutBlocked", alertstate="firing"})
    eval_time: 31m
    exp_samples:
    - {labels: '{rollout="a", reason="UnmanagedPod"}', value: 1}
    - {labels: '{rollout="b", reason="EmptyDirPod"}', value: 1}
- name: a drain is stuck after an hour, although both controllers restart
  interval: 1m
  input_series:
  - {series: 'evictionrequest_controller_unfinished_requests{job="drydock-controller", instance="b", node="n1"}', values: '5x29 stale'}
  - {series: 'evictionrequest_controller_unfinished_requests{job="drydock-controller", instance="c", node="n1"}', values: '5x29 stale'}
  - {series: 'evictionrequest_controller_unfinished_requests{job="drydock-controller", instance="d", node="n1"}', values: '_x33 1x36 stale'}
  - {series: 'leader_election_master_status{job="drydock-controller", instance="b"}', values: '1x29 stale'}
  - {series: 'leader_election_master_status{job="drydock-controller", instance="d"}', values: '_x32 0 1x60'}
  alert_rule_test:
  - {eval_time: 59m, alertname: DrydockDrainStuck, exp_alerts: []}
  - eval_time: 61m
    alertname: DrydockDrainStuck
    exp_alerts:
    - exp_labels: {severity: warning, node: n1}
      exp_annotations:
        runbook_url: docs/operations/alerts.md#drydockdrainstuck
        summary: Pods on node n1 have been waiting for their eviction for over an hour
        description: '`kubectl drydock explain node/n1` names the pods, what they wait for, and the remedy.'
  - {eval_time: 71m, alertname: DrydockDrainStuck, exp_alerts: []}
- name: a drain of pods without requests is stuck after an hour, although both controllers restart
  interval: 1m
  input_series:
  - {series: 'evictionrequest_controller_unfinished_requests{job="drydock-controller", instance="b", node="n1"}', values: '1x10 stale'}
  - {series: 'eviction_bridge_remaining_pods{job="drydock-controller", instance="b", node="n1"}', values: '_x5 1x24 stale'}
  - {series: 'eviction_bridge_remaining_pods{job="drydock-controller", instance="d", node="n1"}', values: '_x33 1x36 stale'}
  - {series: 'leader_election_master_status{job="drydock-controller", instance="b"}', values: '1x29 stale'}
  - {series: 'leader_election_master_status{job="drydock-controller", instance="d"}', values: '_x32 0 1x60'}
  promql_expr_test:
  - expr: count by (node) (ALERTS{alertname="DrydockDrainStuck", alertstate="firing"})
    eval_time: 61m
    exp_samples:
    - {labels: '{node="n1"}', value: 1}
  alert_rule_test:
  - {eval_time: 59m, alertname: DrydockDrainStuck, exp_alerts: []}
  - {eval_time: 71m, alertname: DrydockDrainStuck, exp_alerts: []}
- name: drains of 58 minutes that overlap or follow each other are not stuck
  interval: 1m
  input_series:
  - {series: 'evictionrequest_controller_unfinished_requests{job="drydock-controller", instance="b", node="n1"}', values: '5x58 stale 5x58 stale'}
  - {series: 'evictionrequest_controller_unfinished_requests{job="drydock-controller", instance="b", node="n2"}', values: '_x30 5x58 stale'}
  - {series: 'evictionrequest_controller_unfinished_requests{job="drydock-controller", instance="b", node="n3"}', values: '_x80 5x58 stale'}
  - {series: 'leader_election_master_status{job="drydock-controller", instance="b"}', values: '1x150'}
  promql_expr_test:
  - expr: count by (alertstate) (count_over_time(ALERTS{alertname="DrydockDrainStuck"}[3h]))
    eval_time: 150m
    exp_samples:
    - {labels: '{alertstate="pending"}', value: 3}
