//! Tests the predictions for EvictionHooks, and for pods that a drain lets finish before it evicts them.

use drydock_client::evictionhook::NAME_LABEL;
use drydock_drain::pods::busy::DO_NOT_DISRUPT;
use drydock_drain::surge::MAX_SURGE_ANNOTATION;

use super::*;

fn hooked(pods: &str) -> Scene {
    let spec = json!({"podSelector": {"matchLabels": {"app": "web"}}, "timeoutSeconds": 600, "job": {"fromCronJob": "handover"}});
    scene(pods).with(
        "hooks",
        json!([{"metadata": {"name": "db", "namespace": "shop"}, "spec": spec}]),
    )
}

#[test]
fn a_busy_pod_is_waited_for_or_the_flag_is_named() {
    let busy = scene("a")
        .owned_by("Job")
        .with("pods.0.spec.restartPolicy", "Never")
        .with("pods.0.status.startTime", PAST)
        .with("pods.0.metadata.annotations", json!({DO_NOT_DISRUPT: "true"}));
    busy.with("spec.busyPodTimeoutSeconds", 0)
        .finds("?BusyPod ?Job Annotated")
        .says("--busy-pod-timeout");
    let waiting = busy.clone();
    waiting
        .finds("?BusyPod")
        .says("up to 45m for it to finish, until 2026-01-01T01:45:00Z");
    waiting
        .with("pods.0.spec.restartPolicy", "Always")
        .finds("?Job Annotated");
    let lasting = |text: &str| waiting.with("pods.0.metadata.annotations", json!({DO_NOT_DISRUPT: text}));
    lasting("70m")
        .finds("?BusyPod")
        .says("until 2026-01-01T01:10:00Z");
    lasting("1h").finds("?Job");
    busy.with(
        "pods.0.metadata",
        json!({"labels": {NAME_LABEL: "db"}, "ownerReferences": [{"kind": "Job", "controller": true}]}),
    )
    .finds("?HookJob");
}

#[test]
fn a_job_that_a_hook_waits_for_loses_work_only_past_the_limit() {
    let awaited = hooked("a")
        .owned_by("Job")
        .with("pods.0.spec.restartPolicy", "Never")
        .with("hooks.0.spec.job", Value::Null)
        .with("hooks.0.spec.wait", json!({}));
    awaited
        .finds("?Hook ?Job")
        .says("The drain waits up to 10m for these pods to finish");
    let blocking = awaited.with("hooks.0.spec.onFailure", "Block");
    blocking.finds("?Hook");
    blocking
        .with("pods.0.metadata.annotations", json!({DO_NOT_DISRUPT: "true"}))
        .finds("?Hook");
    for scene in [&awaited, &blocking] {
        scene
            .with("spec.escalation.skipInterceptorsAfterSeconds", 300)
            .says("The drain waits up to 5m for these pods to finish");
    }
    blocking
        .with("spec.escalation.ignoreBudgetsAfterSeconds", 300)
        .finds("?Hook");
    for scene in [&awaited, &awaited.with("hooks.0.spec.onFailure", "Retry")] {
        scene
            .with("spec.escalation.ignoreBudgetsAfterSeconds", 300)
            .says("The drain waits up to 10m for these pods to finish");
    }
    for (path, value) in [
        ("hooks.0.spec.when", json!("false")),
        ("hooks.0.spec.wait.until", json!("false")),
        ("hooks.0.spec.podSelector.matchLabels.app", json!("other")),
        ("spec.escalation.skipInterceptorsAfterSeconds", json!(0)),
    ] {
        blocking
            .with(path, value)
            .says("loses the unsaved work of these pods");
    }
}

#[test]
fn a_hook_is_described_with_its_slots_and_needs_a_pdb() {
    hooked("ab")
        .finds("?HookWithoutBudget FewerReplicas Hook")
        .says("CronJob handover, for up to 10m");
    let protected = hooked("ab").pdb(2, 1);
    let slot = json!({"pod": "web-1", "uid": "1", "phase": "Failed", "job": "j", "nextAttemptTime": PAST,
        "cause": "JobFailed"});
    let failed = protected.with("hooks.0.status.slots", json!([slot]));
    failed
        .finds("?HookGroupExhausted Hook Protected")
        .says("held by web-1 (Failed, retried at 2026-01-01T00:00:00Z)");
    failed.says("kubectl logs job/j -n shop");
    protected
        .with("hooks.0.metadata.namespace", "other")
        .finds("Protected");
    protected
        .with("spec.escalation.skipInterceptorsAfterSeconds", 0)
        .finds("Protected");
}

#[test]
fn a_hook_that_is_not_accepted_blocks_only_if_it_must_run() {
    let condition = json!({"type": "Accepted", "status": "False", "reason": "CronJobNotFound", "message": "m", "lastTransitionTime": PAST});
    let faulty = hooked("ab")
        .pdb(2, 1)
        .with("hooks.0.status.conditions", json!([condition]));
    faulty.finds("!HookNotAccepted Hook Protected");
    faulty
        .with("hooks.0.spec.when", "true")
        .finds("!HookNotAccepted Hook Protected");
    for (path, value) in [
        ("hooks.0.spec.onFailure", json!("Continue")),
        ("hooks.0.spec.when", json!("false")),
        ("spec.escalation.skipInterceptorsAfterSeconds", json!(60)),
    ] {
        faulty.with(path, value).finds("?HookNotAccepted Hook Protected");
    }
}

#[test]
fn a_hook_whose_expression_or_call_would_fail_for_the_pod_is_found() {
    let protected = hooked("ab").pdb(2, 1);
    let typo = protected.with("hooks.0.spec.when", "pod.metadata.labels.rolle == 'primary'");
    typo.finds("!HookWouldFail Hook Protected").says("rolle");
    typo.with("hooks.0.spec.onFailure", "Continue")
        .finds("?HookWouldFail Hook Protected");

    let without_job = typo.with("hooks.0.spec.job", Value::Null);
    without_job
        .with("hooks.0.spec.group", json!({}))
        .finds("Hook Protected");
    without_job
        .with("hooks.0.spec.wait", json!({}))
        .with("hooks.0.spec.onFailure", "Block")
        .finds("?Hook ?HookWouldFail Protected");

    let calling = protected
        .with("hooks.0.spec.job", Value::Null)
        .with("hooks.0.spec.http", json!({"port": "admin", "path": "/"}));
    calling
        .finds("!HookWouldFail Hook Protected")
        .says("no TCP container port named admin");
    calling.with("hooks.0.spec.when", "false").finds("Hook Protected");
    let ports = json!([{"name": "main", "ports": [{"name": "admin", "containerPort": 80}]}]);
    let listening = calling.with("pods.0.spec.containers", ports);
    listening.finds("Hook Protected");
    listening
        .with("pods.0.spec.hostNetwork", true)
        .says("the host's network");
}

#[test]
fn two_members_with_local_volumes_cannot_share_a_maintenance() {
    let term = json!({"matchExpressions": [{"key": "host", "operator": "In", "values": ["a"]}]});
    let local = hooked("aa")
        .volume(&json!({"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}))
        .owned_by("StatefulSet");
    let blocked = |scene: &Scene| {
        let findings = scene.predict().findings.into_iter();
        findings
            .filter(|one| one.severity == crate::preflight::Severity::Blocks)
            .map(|one| (one.check.as_str(), one.pods.join(" ")))
            .collect::<Vec<_>>()
    };
    assert_eq!(blocked(&local), [("HookGroupUsedUp", "shop/web-1".to_owned())]);
    for scene in [
        hooked("aa"),
        local.with("hooks.0.spec.group.maxUnavailable", 2),
        local.owned_by("Job"),
    ] {
        assert_eq!(blocked(&scene), []);
    }
}

#[test]
fn an_unready_or_missing_replica_of_a_deployment_counts_only_in_a_written_group() {
    let unready = hooked("ab").with("pods.1.status.conditions", json!([]));
    let missing = hooked("ab")
        .with("pods.*.metadata.ownerReferences.0.uid", "rs")
        .with("deployment.spec.replicas", 3);
    for scene in [&unready, &missing] {
        assert!(checks(scene).is_empty());
        assert_eq!(
            checks(&scene.with("hooks.0.spec.group", json!({}))),
            ["HookGroupExhausted"]
        );
    }
    assert_eq!(checks(&unready.owned_by("StatefulSet")), ["HookGroupExhausted"]);

    let full = hooked("aa").with("nodes.1.status.allocatable.pods", "0");
    assert_eq!(checks(&full), ["HookGroupUsedUp"]);
    assert!(checks(&full.with("pods.0.status.conditions", json!([]))).is_empty());
}

fn checks(scene: &Scene) -> Vec<&'static str> {
    let findings = scene.predict().findings.into_iter().map(|one| one.check.as_str());
    findings
        .filter(|check| check.starts_with("HookGroup") || check.starts_with("HookOrder"))
        .collect()
}

#[test]
fn a_group_is_counted_by_zone_as_the_controller_counts_it() {
    let zoned = |pods, limit: Value| {
        hooked(pods).with(
            "hooks.0.spec.group",
            json!({"topologyKey": "host", "maxUnavailable": limit}),
        )
    };
    let unready = zoned("aab", json!(2)).with("pods.2.status.conditions", json!([]));
    assert_eq!(checks(&unready), ["HookGroupExhausted"]);
    let long_unready = json!([{"type": "Ready", "status": "False", "lastTransitionTime": PAST}]);
    assert_eq!(
        checks(&unready.with("pods.2.status.conditions", long_unready)),
        ["HookGroupUsedUp"]
    );

    // 50% of the two pods in zone a is one pod, whereas 50% of all six pods would be three.
    let full = |limit| zoned("aabbbb", limit).with("nodes.1.status.allocatable.pods", "4");
    assert_eq!(checks(&full(json!("50%"))), ["HookGroupUsedUp"]);
    assert!(checks(&full(json!("100%"))).is_empty());
}

#[test]
fn unready_members_add_to_lost_ones_and_a_surge_or_the_gate_makes_up_for_one() {
    let unready = |pods| {
        hooked(pods)
            .with("hooks.0.spec.group", json!({}))
            .with("pods.2.status.conditions", json!([]))
    };
    let full = unready("aab").with("nodes.1.status.allocatable.pods", "1");
    assert_eq!(
        checks(&full.with("hooks.0.spec.group.maxUnavailable", 2)),
        ["HookGroupExhausted"]
    );
    assert!(checks(&unready("abb").with("surge", "all")).is_empty());
    let gates = json!([{"name": drydock_drain::pods::scheduling_gate::GATE}]);
    assert!(checks(&unready("abb").with("pods.2.spec.schedulingGates", gates)).is_empty());
}

#[test]
fn the_last_pod_is_predicted_last_and_a_conflicting_order_is_named() {
    let last = |role: &str| json!({"last": {"matchLabels": {"role": role}}});
    let pinned = hooked("aa")
        .with("pods.0.spec.nodeSelector", json!({"host": "a"}))
        .with("pods.0.metadata.labels.role", "primary")
        .with("pods.1.metadata.labels.role", "replica");
    assert_eq!(checks(&pinned), ["HookGroupUsedUp"]);
    let ordered = pinned.with("hooks.0.spec.group", last("primary"));
    assert!(checks(&ordered).is_empty());
    let mut rival = ordered.0["hooks"][0].clone();
    (rival["metadata"]["name"], rival["spec"]["group"]) = (json!("rival"), last("replica"));
    let both = ordered.with("hooks", json!([ordered.0["hooks"][0], rival]));
    assert_eq!(checks(&both), ["HookOrderConflict"]);
}

#[test]
fn ignoring_budgets_ends_the_wait_for_a_slot_but_not_a_wait_hook() {
    let ignoring = hooked("ab")
        .pdb(1, 0)
        .with("pods.1.status.conditions", json!([]))
        .with("spec.escalation.ignoreBudgetsAfterSeconds", 0);
    assert!(checks(&ignoring).is_empty());
    ignoring
        .with("hooks.0.spec.job", Value::Null)
        .with("hooks.0.spec.wait", json!({}))
        .says("waits for the pod to finish, for up to 10m");
}

#[test]
fn an_invalid_annotation_about_surge_is_named() {
    for object in ["deployment", "namespace"] {
        scene("abb")
            .with(
                &format!("{object}.metadata.annotations"),
                json!({MAX_SURGE_ANNOTATION: "lots"}),
            )
            .finds("?InvalidAnnotation FewerReplicas")
            .says("lots");
    }
}

#[test]
fn a_slot_that_is_taken_holds_back_every_pod_but_its_own() {
    let taken = |pod: &str, phase: &str| {
        let slot = json!({"pod": format!("web-{pod}"), "uid": pod, "ownerUID": "rs", "phase": phase});
        hooked("ab")
            .with("pods.*.metadata.ownerReferences.0.uid", "rs")
            .with("hooks.0.status.slots", json!([slot]))
    };
    let other = taken("1", "Running");
    assert_eq!(checks(&other), ["HookGroupExhausted"]);
    other.says("web-1 has a slot");
    assert!(checks(&other.with("hooks.0.spec.group.maxUnavailable", 2)).is_empty());
    assert!(checks(&taken("0", "Running")).is_empty());
    let gone = taken("9", "Replacing");
    assert!(checks(&gone).is_empty());
    gone.with("deployment.spec.replicas", 3)
        .says("web-9 has no replacement yet");
}

#[test]
fn a_missing_replica_counts_where_the_controller_counts_it() {
    let whole = hooked("abb")
        .with("hooks.0.spec.group", json!({}))
        .with("pods.*.metadata.ownerReferences.0.uid", "rs");
    assert!(checks(&whole).is_empty());
    assert!(checks(&whole.with("pods.2.metadata.labels.app", "unselected")).is_empty());
    let short = whole.with("deployment.spec.replicas", 4);
    assert_eq!(checks(&short), ["HookGroupExhausted"]);
    short.says("a pod is missing");
    assert!(checks(&short.with("surge", "off")).is_empty());
    assert!(checks(&short.with("pods.2.metadata.ownerReferences.0.uid", "next")).is_empty());

    // The command `check` leaves the pods that it evicts out of `all_pods`. Those pods must not count as missing replicas.
    let mut split = whole.facts();
    split.all_pods = split.all_pods[1..].into();
    let findings = predict(&split, NOW.parse().unwrap()).findings;
    assert!(
        findings
            .iter()
            .all(|one| one.check != crate::checks::Check::HookGroupExhausted)
    );
}

#[test]
fn a_group_may_block_at_replicas_that_share_a_read_write_once_claim() {
    let mounts = json!([{"persistentVolumeClaim": {"claimName": "data"}}]);
    let sharing = hooked("aa")
        .volume(&json!({}))
        .with("pods.*.spec.volumes", mounts);
    sharing.says("severity: Warns, check: HookGroupExhausted");
}

#[test]
fn a_workload_is_not_down_while_a_group_keeps_one_of_its_pods() {
    let grouped = hooked("aa");
    grouped
        .finds("?HookWithoutBudget Hook Paced")
        .says("EvictionHook db lets the pods of deployment/web be evicted 1 at a time");
    for (path, value) in [
        ("hooks.0.spec.group.maxUnavailable", json!(2)),
        ("hooks.0.spec.group.maxUnavailable", json!("100%")),
        ("pods.0.metadata.labels.app", json!("unselected")),
        ("spec.escalation.ignoreBudgetsAfterSeconds", json!(0)),
        ("spec.escalation.skipInterceptorsAfterSeconds", json!(60)),
    ] {
        grouped.with(path, value).says("will be down");
    }
}

#[test]
fn a_hook_that_waits_for_a_pdb_is_not_said_to_open_it() {
    let closed = hooked("ab").pdb(2, 2);
    closed.finds("!BudgetNever Hook Protected");
    assert!(!format!("{:?}", closed.predict()).contains("may still let the eviction succeed"));
    closed
        .with("hooks.0.spec.job", Value::Null)
        .with("hooks.0.spec.wait", json!({}))
        .says("db.hook.drydock may still let the eviction succeed");
}

#[test]
fn a_percentage_of_a_zone_paces_the_pods_of_all_zones() {
    let zoned = hooked("aabb").with("drain", json!(["a", "b"])).with("nodes", {
        let mut nodes = scene("").0["nodes"].clone();
        let mut spare = nodes[1].clone();
        spare["metadata"] = json!({"name": "c", "labels": {"host": "c"}});
        nodes.as_array_mut().unwrap().push(spare);
        nodes
    });
    let group = |key| json!({"topologyKey": key, "maxUnavailable": "100%"});
    zoned
        .with("hooks.0.spec.group", group("host"))
        .says("be evicted 2 at a time");
    zoned.with("hooks.0.spec.group", group("")).says("will be down");
}

#[test]
fn a_wait_that_must_succeed_may_block_while_its_expression_fails() {
    let wait = json!({"until": "pod.metadata.labels.rolle == 'replica'"});
    let waiting = hooked("ab")
        .pdb(2, 1)
        .with("hooks.0.spec.job", Value::Null)
        .with("hooks.0.spec.wait", wait);
    waiting.ends("Unharmed Unharmed");
    for (policy, once_escalated) in [("Retry", "Unharmed Unharmed"), ("Block", "Unharmed MayBlock")] {
        waiting
            .with("hooks.0.spec.onFailure", policy)
            .ends("Unharmed MayBlock")
            .with("spec.escalation.ignoreBudgetsAfterSeconds", 600)
            .ends(once_escalated);
    }
}

#[test]
fn a_group_that_nobody_has_asked_for_keeps_no_pod_for_good() {
    let full = hooked("aab").with("nodes.1.status.allocatable.pods", "1");
    assert_eq!(checks(&full), ["HookGroupUsedUp"]);
    let continuing = full.with("hooks.0.spec.onFailure", "Continue");
    assert!(checks(&continuing).is_empty());
    continuing.says("allows the eviction anyway");
    assert_eq!(
        checks(&continuing.with("hooks.0.spec.group", json!({}))),
        ["HookGroupUsedUp"]
    );
}

/// Two replicas with an HTTP hook. The replica at the index `pod` is unready, and has `container` as its container status.
pub(super) fn with_broken(pod: usize, container: &Value) -> Scene {
    let containers = json!([{"name": "main", "ports": [{"name": "admin", "containerPort": 80}]}]);
    hooked("ab")
        .with("hooks.0.spec.job", Value::Null)
        .with("hooks.0.spec.http", json!({"port": "admin", "path": "/"}))
        .with("pods.*.spec.containers", containers)
        .with(&format!("pods.{pod}.status.conditions"), json!([]))
        .with(
            &format!("pods.{pod}.status.containerStatuses"),
            json!([container]),
        )
}

pub(super) fn crashing(container: &str) -> Value {
    json!({"name": container, "state": {"waiting": {"reason": "CrashLoopBackOff"}}})
}

#[test]
fn a_call_to_a_crashing_container_blocks_and_other_hooks_of_a_broken_pod_may() {
    use crate::preflight::Severity::{Blocks, Warns};
    let (down, exit) = (
        with_broken(0, &crashing("main")),
        json!({"terminated": {"exitCode": 1}}),
    );
    let in_state = |state: &Value| {
        with_broken(
            0,
            &json!({"name": "main", "restartCount": 4, "state": state, "lastState": exit}),
        )
    };
    let starting = with_broken(0, &json!({"name": "main", "state": {"running": {}}}));
    let long_unready = json!([{"type": "Ready", "status": "False", "lastTransitionTime": PAST}]);
    let job = down
        .with("hooks.0.spec.http", Value::Null)
        .with("hooks.0.spec.job.fromCronJob", "handover");
    down.says("the container main keeps crashing");
    down.says("kubectl logs web-0");
    let cases = [
        (down.clone(), Some(Blocks)),
        (in_state(&exit), Some(Blocks)),
        (in_state(&json!({"running": {}})), Some(Warns)),
        (with_broken(0, &crashing("sidecar")), Some(Warns)),
        (job, Some(Warns)),
        (
            starting.with("pods.0.status.conditions", long_unready),
            Some(Warns),
        ),
        (starting, None),
        (down.with("pods.0.status.phase", "Pending"), None),
        (down.with("hooks.0.spec.when", "false"), None),
        (down.with("hooks.0.spec.onFailure", "Continue"), None),
    ];
    for (index, (scene, expected)) in cases.into_iter().enumerate() {
        let mut findings = scene.predict().findings.into_iter();
        let found = findings.find(|one| one.check.as_str() == "HookWouldFail");
        assert_eq!(found.map(|one| one.severity), expected, "{index}");
        let outcome = scene
            .upgrade(0)
            .workloads
            .first()
            .map(|one| format!("{:?}", one.drydock));
        let expected = expected.map(|severity| if severity == Blocks { "Blocks" } else { "MayBlock" });
        assert_eq!(
            outcome.as_deref().filter(|one| one.contains("Block")),
            expected,
            "{index}"
        );
    }
}

#[test]
fn a_crashing_pod_whose_hook_has_failed_keeps_the_slot_from_other_nodes() {
    let held = with_broken(1, &crashing("main")).with(
        "hooks.0.status.slots",
        json!([{"pod": "web-1", "uid": "1", "phase": "Failed"}]),
    );
    assert_eq!(checks(&held), ["HookGroupUsedUp"]);
    assert_eq!(checks(&held.with("surge", "all")), ["HookGroupUsedUp"]);
    assert_eq!(
        checks(&held.with("hooks.0.status.slots.0.phase", "Running")),
        ["HookGroupExhausted"]
    );
}

#[test]
fn a_slot_that_waits_for_an_older_unready_replica_names_it() {
    let slot = json!({"pod": "web-9", "uid": "9", "ownerUID": "rs", "ownerPods": 4, "phase": "Replacing", "since": NOW});
    let replaced = hooked("abbb")
        .with("pods.*.metadata.ownerReferences.0.uid", "rs")
        .with("pods.2.status.conditions", json!([]))
        .with("hooks.0.status.slots", json!([slot]));
    replaced.says("web-2 is not ready, so the slot of web-9");
    replaced
        .with("deployment.spec.replicas", 5)
        .says("web-9 has no replacement yet");
}

#[test]
fn a_replacement_with_the_name_of_the_slots_pod_is_said_to_be_recreated() {
    let slot = json!({"pod": "web-2", "uid": "9", "ownerUID": "rs", "ownerPods": 3, "phase": "Replacing", "since": PAST});
    let replaced = hooked("abb")
        .with("pods.*.metadata.ownerReferences.0.uid", "rs")
        .with("pods.2.metadata.creationTimestamp", NOW)
        .with("pods.2.status.conditions", json!([]))
        .with("hooks.0.status.slots", json!([slot]));
    replaced.says("web-2 is not ready yet after it was recreated");
    replaced
        .with("hooks.0.status.slots.0.pod", "web-9")
        .says("web-2 is not ready, and replaces web-9");
}

/// One pod that can finish, on a node that an upgrade drains with a wait for busy pods.
fn finishing(kind: &str) -> Scene {
    super::check::upgraded("a")
        .owned_by(kind)
        .with("pods.0.spec.restartPolicy", "Never")
        .with("spec.busyPodTimeoutSeconds", 600)
        .with("spec.unmanagedPods", "Evict")
}

#[test]
fn a_wait_does_not_save_a_server_that_could_finish() {
    let service =
        json!([{"metadata": {"name": "web", "namespace": "shop"}, "spec": {"selector": {"app": "web"}}}]);
    let waiting = hooked("a")
        .with("hooks.0.spec.job", Value::Null)
        .with("hooks.0.spec.wait", json!({}));
    let owned = finishing("Server");
    for task in [owned.with("pods.0.metadata.ownerReferences", json!([])), owned] {
        for awaited in [
            task.with(
                "pods.0.metadata.annotations",
                json!({drydock_drain::pods::busy::SAFE_TO_EVICT: "false"}),
            ),
            task.with("hooks", waiting.0["hooks"].clone()),
        ] {
            awaited.ends("Down Unharmed");
            awaited.with("services", service.clone()).ends("Down Down");
            awaited.pdb(1, 0).ends("Down Down");
        }
    }
}

#[test]
fn a_hook_that_must_fail_saves_no_work() {
    let saved = finishing("Job").with("hooks", hooked("a").0["hooks"].clone());
    let not_accepted = |reason: &str| {
        let condition = json!({"type": "Accepted", "status": "False", "reason": reason, "message": "m", "lastTransitionTime": PAST});
        saved.with("hooks.0.status.conditions", json!([condition]))
    };
    let call = |scene: &Scene| {
        let ports = json!([{"name": "main", "ports": [{"name": "admin", "containerPort": 80}]}]);
        scene
            .with("hooks.0.spec.job", Value::Null)
            .with("hooks.0.spec.http", json!({"port": "admin", "path": "/"}))
            .with("pods.0.spec.containers", ports)
    };
    // The missing port is that of another pod.
    for working in [saved.clone(), call(&saved), call(&not_accepted("PortNotFound"))] {
        working
            .with("hooks.0.spec.onFailure", "Continue")
            .ends("Down Unharmed");
    }
    for failing in [
        not_accepted("CronJobNotFound"),
        not_accepted("Forbidden"),
        saved.with("hooks.0.spec.when", "pod.metadata.labels.rolle == 'a'"),
        call(&saved).with("hooks.0.spec.http.port", "typo"),
        call(&saved).with("pods.0.spec.hostNetwork", true),
        call(&saved).with("pods.0.status.containerStatuses", json!([crashing("main")])),
    ] {
        failing
            .with("hooks.0.spec.onFailure", "Continue")
            .ends("Down Down");
        failing
            .with("spec.escalation.skipInterceptorsAfterSeconds", 60)
            .ends("Down Down");
        failing.ends("Down Blocks");
    }
}
