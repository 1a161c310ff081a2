# Prometheus rules for Drydock. The jobs are named in scrape.yaml. Prefix each runbook_url with the address of your copy of the manual.
groups:
- name: drydock-server
  rules:
  - alert: DrydockServerDown
    expr: absent(up{job="drydock-apiserver"} == 1)
    for: 2m
    labels: {severity: critical}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockserverdown
      summary: Prometheus cannot reach any drydock-apiserver
      description: Requests to Drydock's API fail with 503, and drains pause. `kubectl drydock doctor` names the cause.
  - alert: DrydockStandInActive
    # The range bridges the attempts to hand back to a server that cannot be reached.
    expr: max(max_over_time(drydock_installer_stand_in_active{job="drydock-stand-in"}[2m])) == 1
    for: 5m
    labels: {severity: critical}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockstandinactive
      summary: Drydock's API is unavailable, and a stand-in responds in place of the server
      description: No drydock-apiserver is ready, or kube-apiserver cannot reach one. Requests to Drydock's API fail with 503. `kubectl drydock doctor` names the cause.
  - alert: DrydockStorageUnhealthy
    expr: max by (instance) (drydock_storage_health{job="drydock-apiserver"}) > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockstorageunhealthy
      summary: The store of {{ $labels.instance }} is read-only or has failed
      description: The metric drydock_storage_health is {{ $value }} (1 means read-only, 2 means failed). The server's log names the cause.
  - alert: DrydockStorageDamaged
    expr: >-
      increase(drydock_storage_checksum_failures_total{job="drydock-apiserver"}[1h]) > 0
      or increase(drydock_storage_value_check_failures_total{job="drydock-apiserver"}[1h]) > 0
      or drydock_storage_cache_damaged{job="drydock-apiserver"} > 0
    labels: {severity: critical}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockstoragedamaged
      summary: '{{ $labels.instance }} cannot read some of its data'
      description: The server's log names the affected keys. Restore a backup, write the objects again, or replace the disk.
  - alert: DrydockDiskNearlyFull
    # Three times the free space at which the server rejects writes: 3 GiB, or a third of a small volume.
    expr: >-
      min by (instance) (drydock_storage_disk_free_bytes{job="drydock-apiserver"}) < 3 * 1024 * 1024 * 1024
      unless on (instance)
      drydock_storage_disk_free_bytes{job="drydock-apiserver"} >= drydock_storage_disk_size_bytes{job="drydock-apiserver"} / 3
    for: 10m
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockdisknearlyfull
      summary: '{{ $labels.instance }} has {{ $value | humanize1024 }}B of free disk space left'
      description: The server rejects writes that create or grow objects when less than 1 GiB is free. On a volume smaller than 9 GiB, that limit is a ninth of the volume.
  - alert: DrydockObjectsNearLimit
    # A limit of 0 means none.
    expr: >-
      drydock_storage_object_bytes{job="drydock-apiserver"}
      > 0.8 * (drydock_storage_object_bytes_limit{job="drydock-apiserver"} > 0)
    for: 10m
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockobjectsnearlimit
      summary: 'The objects stored by {{ $labels.instance }} use {{ $value | humanize1024 }}B, over 80 % of the size limit'
      description: At the limit, creating an object fails with 503. Look for users or controllers that create eviction requests and never delete them.
  - alert: DrydockHistoryTooShort
    # Short of room, the server trims history to 75 s once a minute, so the value swings up to about 140 s. The default window is 300 s.
    expr: min by (instance) (drydock_storage_window_seconds{job="drydock-apiserver"}) < 180
    for: 15m
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockhistorytooshort
      summary: '{{ $labels.instance }} keeps only {{ $value | humanizeDuration }} of history for watches'
      description: Clients that are disconnected for longer must relist. The disk is nearly full, or the write rate is too high.
  - alert: DrydockServerErrors
    expr: >-
      sum by (instance) (rate(apiserver_request_total{job="drydock-apiserver", code=~"5.."}[5m]))
      > 0.05 * sum by (instance) (rate(apiserver_request_total{job="drydock-apiserver"}[5m]))
    for: 10m
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockservererrors
      summary: '{{ $labels.instance }} responds to more than 5 % of its requests with 5xx'
      description: Usually the server's authorization checks (SubjectAccessReviews) fail at kube-apiserver. The metric apiserver_delegated_authz_request_total has their status codes.
  - alert: DrydockServingCertificateExpires
    expr: >-
      min by (instance) (apiserver_serving_certificate_expiration_timestamp_seconds{job="drydock-apiserver"}) - time()
      < 7 * 24 * 3600
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockservingcertificateexpires
      summary: The serving certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}
      description: Renew the certificate. Once it has expired, kube-apiserver cannot reach drydock-apiserver.
- name: drydock-controller
  rules:
  - alert: DrydockControllerHasNoLeader
    expr: (sum(leader_election_master_status{job="drydock-controller"}) or vector(0)) < 1
    for: 2m
    labels: {severity: critical}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockcontrollerhasnoleader
      summary: No drydock-controller is the leader
      description: Drains and eviction requests make no progress. Check the controller's pods and its leader election Lease.
  - alert: DrydockControllerLags
    expr: >-
      histogram_quantile(0.99, sum by (name, le)
      (rate(workqueue_queue_duration_seconds_bucket{job="drydock-controller"}[10m]))) > 5
    for: 15m
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockcontrollerlags
      summary: Items in the work queue {{ $labels.name }} wait {{ $value | humanizeDuration }} for a worker
      description: kube-apiserver or drydock-apiserver responds slowly to the controller.
  - alert: DrydockControllerWatchFails
    expr: max by (instance, resource) (drydock_controller_watch_failing_seconds{job="drydock-controller"}) > 60
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockcontrollerwatchfails
      summary: The controller has not been able to watch {{ $labels.resource }} for {{ $value | humanizeDuration }}
      description: >-
        The controller's log has the error; most often an RBAC permission is missing. If the watch of PDBs fails, evictions continue, and those that
        a PDB blocks are retried with backoff. If another watch fails, the controller releases its Lease.
  - alert: DrydockControllerStuck
    expr: max by (instance, name) (workqueue_longest_running_processor_seconds{job="drydock-controller"}) > 300
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockcontrollerstuck
      summary: A worker of the controller's queue {{ $labels.name }} has been busy with one item for {{ $value | humanizeDuration }}
      description: The worker is probably stuck, since each of its calls times out within seconds. Restart the controller, and report this as a bug.
  - alert: DrydockNodesHeldByVanishedMaintenance
    expr: max(nodemaintenance_controller_held_nodes{job="drydock-controller", cause="vanished"}) > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydocknodesheldbyvanishedmaintenance
      summary: '{{ $value }} nodes are still cordoned, although their NodeMaintenances no longer exist'
      description: Create the maintenance again, or release the node with `kubectl drydock release NODE`.
  - alert: DrydockDrainStuck
    # It is pending in every drain, so a gate on alerts must leave it out. The second term keeps the hour running while
    # the controllers restart.
    expr: >-
      max by (node) (evictionrequest_controller_unfinished_requests{job="drydock-controller"}
      or eviction_bridge_remaining_pods{job="drydock-controller"})
      or (max by (node) (last_over_time(evictionrequest_controller_unfinished_requests{job="drydock-controller"}[5m])
      or last_over_time(eviction_bridge_remaining_pods{job="drydock-controller"}[5m]))
      unless on () leader_election_master_status{job="drydock-controller"} == 1)
    for: 1h
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockdrainstuck
      summary: Pods on node {{ $labels.node }} have been waiting for their eviction for over an hour
      description: '`kubectl drydock explain node/{{ $labels.node }}` names the pods, what they wait for, and the remedy.'
  - alert: DrydockMaintenanceBlocked
    expr: time() - (max by (maintenance) (nodemaintenance_controller_blocked_since_seconds{job="drydock-controller"}) > 0) > 3600
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockmaintenanceblocked
      summary: Maintenance {{ $labels.maintenance }} has been blocked for {{ $value | humanizeDuration }}
      description: '`kubectl drydock status {{ $labels.maintenance }}` names the pods and what they wait for.'
  - alert: DrydockBridgeFails
    # Only kube-apiserver can count the calls that reach no controller. Its series begins with the first of them, which
    # increase() does not see.
    expr: >-
      sum(increase(eviction_bridge_reviews_total{job="drydock-controller", outcome="failed"}[15m])) > 0
      or sum(increase(apiserver_admission_webhook_fail_open_count{name="eviction-bridge.drydock.local"}[15m])) > 0
      or sum((apiserver_admission_webhook_fail_open_count{name="eviction-bridge.drydock.local"}
      unless last_over_time(apiserver_admission_webhook_fail_open_count{name="eviction-bridge.drydock.local"}[1h] offset 15m))
      and on (job, instance) up offset 15m == 1) > 0
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockbridgefails
      summary: The eviction bridge has failed, so pods were evicted without surge and hooks
      description: '`kubectl drydock doctor` and the log of the controller name the cause.'
  - alert: DrydockBridgeUnreachable
    # The leader has waited for three failures in a row.
    expr: max(eviction_bridge_unreachable{job="drydock-controller"}) == 1
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockbridgeunreachable
      summary: kube-apiserver does not reach the eviction bridge, so drains by other programs get no surge or hooks
      description: The self-test of the controller fails. Postpone upgrades, and run `kubectl drydock doctor`.
  - alert: DrydockSurgesTimeOut
    expr: sum(increase(eviction_bridge_evictions_total{job="drydock-controller", outcome="surge_timed_out"}[1h])) > 0
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydocksurgestimeout
      summary: The eviction bridge let pods be evicted before their replacements were ready, because the surge timed out
      description: The Events with the reason SurgeTimedOut name the pods.
  - alert: DrydockLastReplicaNotReplaced
    expr: sum(increase(drydock_controller_unreplaced_last_replicas_total{job="drydock-controller"}[1h])) > 0
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydocklastreplicanotreplaced
      summary: A workload went down, because its last ready replica was removed before a replacement was ready
      description: '`kubectl drydock report` names the workload and the cause, and says whether it is still down.'
  - alert: DrydockRolloutFailed
    expr: max by (rollout) (noderollout_controller_rollout_state{job="drydock-controller", state="Failed"})
    for: 5m
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockrolloutfailed
      summary: Rollout {{ $labels.rollout }} has stopped because nodes failed
      description: '`kubectl drydock rollout status {{ $labels.rollout }}` names the nodes and the cause. Repair them, then retry or skip them.'
  - alert: DrydockRolloutBlocked
    expr: max by (rollout, reason) (noderollout_controller_rollout_state{job="drydock-controller", reason!~"|Paused|Window|Breaker|BusyPod"})
    for: 30m
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockrolloutblocked
      summary: Rollout {{ $labels.rollout }} has been blocked for 30 minutes, with the reason {{ $labels.reason }}
      description: '`kubectl drydock rollout status {{ $labels.rollout }}` says what it waits for.'
  - alert: DrydockRolloutBreakerTripped
    expr: max by (rollout) (noderollout_controller_rollout_state{job="drydock-controller", reason="Breaker"})
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockrolloutbreakertripped
      summary: The circuit breaker of rollout {{ $labels.rollout }} has tripped
      description: The rollout's trigger has fired on too many nodes. The rollout starts no more nodes until you run `kubectl drydock rollout resume {{ $labels.rollout }}`.
  - alert: DrydockEvictionsFail
    expr: >-
      sum by (result) (increase(evictionrequest_controller_imperative_evictions{job="drydock-controller",
      result=~"failed|refused|throttled"}[30m])) > 20
    for: 30m
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockevictionsfail
      summary: '{{ $value }} eviction attempts had the result "{{ $labels.result }}" in the last 30 minutes'
      description: '`kubectl drydock status` and the `Blocked` condition of each EvictionRequest say why.'
  - alert: DrydockClockSkew
    expr: max by (instance) (abs(drydock_controller_clock_skew_seconds{job="drydock-controller"})) > 10
    for: 5m
    labels: {severity: warning}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockclockskew
      summary: The clocks of {{ $labels.instance }} and of drydock-apiserver differ by {{ $value | humanizeDuration }}
      description: Deadlines follow the server's clock. Synchronize the clocks with NTP.
# These announce progress. Route the severity info to a chat, not to a pager.
- name: drydock-notifications
  rules:
  - alert: DrydockRolloutStarted
    expr: >-
      max by (rollout) (max_over_time(noderollout_controller_rollout_node{job="drydock-controller", phase!="Failed"}[10m]))
      unless on (rollout) noderollout_controller_rollout_state{job="drydock-controller", state="Complete"}
    labels: {severity: info}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockrolloutstarted
      summary: Rollout {{ $labels.rollout }} has started to take nodes out of service
      description: '`kubectl drydock rollout status {{ $labels.rollout }}` shows its progress.'
  - alert: DrydockRolloutNodeActive
    expr: max by (rollout, node) (max_over_time(noderollout_controller_rollout_node{job="drydock-controller", phase!="Failed"}[2m]))
    labels: {severity: info}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockrolloutnodeactive
      summary: Rollout {{ $labels.rollout }} has taken node {{ $labels.node }} out of service
      description: This alert resolves when the node is done or has failed.
  - alert: DrydockRolloutComplete
    expr: >-
      max by (rollout) (noderollout_controller_rollout_state{job="drydock-controller", state="Complete"})
      and on (rollout) max_over_time(noderollout_controller_rollout_state{job="drydock-controller", state!="Complete"}[10m])
    labels: {severity: info}
    annotations:
      runbook_url: docs/operations/alerts.md#drydockrolloutcomplete
      summary: Rollout {{ $labels.rollout }} is complete
      description: Every node is done, was skipped, or no longer exists.
