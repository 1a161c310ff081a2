use drydock_client::evictionhook::NAME_LABEL;
use drydock_drain::pods::busy::{DO_NOT_DISRUPT, DoNotEvict};
use serde_json::{Value, json};

use super::*;

/// A drain of the pod `ci`, which has a do-not-evict annotation, the ordinary pod `web`, and the DaemonSet pod `cni`.
fn with_busy_pod(options: Value, lasts: Option<i32>) -> Cluster {
    let mut cluster = Cluster::with_options(options);
    cluster.app("ci", &PodType::Default).busy = Some(DoNotEvict {
        key: DO_NOT_DISRUPT,
        until: after(now(), lasts),
    });
    cluster.app("web", &PodType::Default);
    cluster.app("cni", &PodType::DaemonSet);
    cluster
}

fn with_hook_job(options: Value, owner: &str) -> Cluster {
    let mut cluster = Cluster::with_options(options);
    let pod = cluster.app("handover", &PodType::Default);
    pod.labels.insert(NAME_LABEL.to_owned(), "db".to_owned());
    pod.controller.as_mut().unwrap().kind = owner.to_owned();
    cluster
}

#[test]
fn a_busy_pod_finishes_on_a_cordoned_node_that_keeps_its_daemon_set_pods() {
    let mut cluster = with_busy_pod(json!({"busyPodTimeoutSeconds": 600}), None);
    assert_eq!(cluster.settled(), "web BusyPod:ci");
    assert!(cluster.state.nodes[0].is_unschedulable);
    let message = &cluster.status(0).blockers[0].message;
    assert!(message.contains("until 1970-01-12T13:56:40Z"), "{message}");
    cluster.remove("web");
    assert_eq!(cluster.settled(), "BusyPod:ci");
    cluster.state.pods[0].is_terminal = true;
    assert_eq!(cluster.settled(), "cni tainted");
    assert!(!cluster.state.requests.contains_key("ci"));
}

#[test]
fn an_unset_timeout_waits_for_45_minutes() {
    let mut cluster = with_busy_pod(json!({}), None);
    assert_eq!(cluster.settled(), "web BusyPod:ci");
    cluster.wake_after(2700);
    assert_eq!(cluster.settled(), "ci web");
}

#[test]
fn the_wait_ends_at_the_first_of_timeout_mark_and_escalation() {
    for (escalation, lasts, seconds) in [
        (json!({}), None, 600),
        (json!({}), Some(900), 600),
        (json!({}), Some(30), 30),
        (json!({"skipInterceptorsAfterSeconds": 40}), None, 40),
        (json!({"ignoreBudgetsAfterSeconds": 50}), None, 50),
    ] {
        let mut cluster = with_busy_pod(
            json!({"busyPodTimeoutSeconds": 600, "escalation": escalation}),
            lasts,
        );
        cluster.wake_after(seconds);
        assert_eq!(cluster.settled(), "ci web");
    }
}

#[test]
fn the_wait_ends_with_the_mark_the_option_or_a_drain_that_does_not_wait() {
    let changes: [fn(&mut Cluster); 3] = [
        |cluster| cluster.state.pods[0].busy = None,
        |cluster| cluster.set_options(0, json!({"busyPodTimeoutSeconds": 0})),
        |cluster| cluster.join(json!({"busyPodTimeoutSeconds": 0})),
    ];
    for change in changes {
        let mut cluster = with_busy_pod(json!({"busyPodTimeoutSeconds": 600}), None);
        assert_eq!(cluster.settled(), "web BusyPod:ci");
        change(&mut cluster);
        assert_eq!(cluster.settled(), "ci web");
    }
}

#[test]
fn a_busy_member_on_another_node_keeps_its_group() {
    let mut cluster = with_busy_pod(json!({"busyPodTimeoutSeconds": 600}), None);
    cluster.state.atomic_groups.insert("shop/g".to_owned(), None);
    cluster.state.pods[0].node = 1;
    for pod in &mut cluster.state.pods[..2] {
        pod.group = Some("shop/g".to_owned());
    }
    assert_eq!(cluster.settled(), "PodGroup:web");
    cluster.wake_after(600);
    assert_eq!(cluster.settled(), "ci web");
}

#[test]
fn a_node_is_not_drained_while_the_job_of_a_hook_runs() {
    let mut cluster = with_hook_job(json!({"daemonSetPods": "Ignore"}), "Job");
    assert_eq!(cluster.settled(), "HookJob:handover");
    cluster.state.pods[0].is_terminal = true;
    assert_eq!(cluster.settled(), "drained");
    assert_eq!(with_hook_job(json!({}), "ReplicaSet").settled(), "handover");
}

#[test]
fn the_label_of_a_hook_blocks_no_more_than_a_pdb() {
    for step in ["skipInterceptorsAfterSeconds", "ignoreBudgetsAfterSeconds"] {
        let mut cluster = with_hook_job(json!({"escalation": {step: 60}}), "Job");
        cluster.wake_after(60);
        assert_eq!(cluster.settled(), "handover");
    }
    let mut cluster = with_hook_job(json!({"entryTimeoutSeconds": 30}), "Job");
    cluster.app("dns", &PodType::Default).priority = 2_000_000_000;
    cluster.wake_after(30);
    assert_eq!(cluster.settled(), "dns HookJob:handover");
}
