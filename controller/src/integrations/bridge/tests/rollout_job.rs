//! Tests that the bridge spares the pod of a NodeRollout's Job.

use drydock_client::noderollout::{JOB_ANNOTATION, NAME_LABEL, UID_LABEL};
use drydock_machinery::rollout::selector_of;

use super::drains::{all, at, cordoned, on_node, replica};
use super::*;

/// A bridge for a pod of the Job `shop/Job`, which was created 30 s ago on the cordoned node `one`, and for the maintenance that
/// names the Job. Both are changed by a merge patch.
fn with_job(pod: &Value, maintenance: &Value) -> (Bridge, Received, Arc<ManualClock>) {
    let stores = stores(&all(&[&replica("Job", 1, "one"), pod]), None);
    let child = json!({
        "metadata": {"name": "m", "labels": {UID_LABEL: "r", NAME_LABEL: "kernel"}, "annotations": {JOB_ANNOTATION: "shop/Job"}},
        "spec": {"stage": "Drain", "nodeSelector": selector_of("one")},
    });
    stores.maintenances.put(typed(all(&[&child, maintenance])));
    on_node(stores, &cordoned())
}

async fn is_rejected(bridge: &Bridge) -> bool {
    let (_, answer) = bridge.ask(&review(&json!({}))).await.unwrap();
    matches!(answer, Answer::RetryLater { .. })
}

#[tokio::test(start_paused = true)]
async fn only_the_job_that_a_rollout_names_for_the_node_is_spared_and_it_gets_no_request() {
    let (none, labeled) = (json!({}), json!({"metadata": {"labels": {UID_LABEL: "r"}}}));
    let naming = |job: &str| json!({"metadata": {"annotations": {JOB_ANNOTATION: job}}});
    for (pod, maintenance, expected) in [
        (&none, json!({}), true),
        (&intercepted(), json!({}), true),
        (&none, json!({"spec": {"stage": "Complete"}}), true),
        (&json!({"status": {"phase": "Succeeded"}}), json!({}), false),
        (&labeled, naming("shop/other"), false),
        (&labeled, naming("ops/Job"), false),
        (
            &labeled,
            json!({"spec": {"nodeSelector": selector_of("two")}}),
            false,
        ),
        (
            &labeled,
            json!({"metadata": {"labels": {UID_LABEL: null}}}),
            false,
        ),
    ] {
        let (bridge, received, _) = with_job(pod, &maintenance);
        assert_eq!(is_rejected(&bridge).await, expected, "{pod} {maintenance}");
        assert!(calls(&received).iter().all(|call| call.starts_with("GET")));
    }
}

#[tokio::test(start_paused = true)]
async fn the_pod_is_spared_until_the_action_times_out() {
    let entry = |phase: &str, reason: &str| json!({"job": "Job", "phase": phase, "reason": reason, "phaseTime": at(-40)});
    for (entry, seconds) in [
        (Some(entry("Acting", "Action")), 60),
        (Some(entry("Failed", "ActionFailed")), 70),
        (Some(entry("Failed", "ActionTimeout")), 0),
        (None, 1770),
    ] {
        let (mut bridge, _, clock) = with_job(&json!({}), &json!({}));
        bridge.rollouts = entry.map(|entry| {
            Store::synced_with(vec![typed(json!({
                "metadata": {"name": "kernel"}, "spec": {"timeouts": {"actionSeconds": 100}}, "status": {"nodes": [entry]},
            }))])
        });
        if seconds > 0 {
            clock.advance(Duration::from_secs(seconds - 1));
            assert!(is_rejected(&bridge).await, "{seconds}");
            clock.advance(Duration::from_secs(1));
        }
        assert!(!is_rejected(&bridge).await, "{seconds}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_pod_is_spared_until_the_deadline_of_the_drainer() {
    let (mut bridge, _, clock) = with_job(&json!({}), &json!({}));
    bridge.options.deadline = Some("2m".parse().unwrap());
    for (advance, expected) in [(0, "refused"), (30, "refused"), (80, "deadline")] {
        clock.advance(Duration::from_secs(advance));
        assert_eq!(bridge.ask(&review(&json!({}))).await.unwrap().0, expected);
    }
}
