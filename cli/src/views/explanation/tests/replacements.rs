//! Tests of `explain` for a pod that a surge has detached from its ReplicaSet, and whose replacement does not become ready.

use drydock_drain::surge::{DETACHED_KEY, SURGE_ANNOTATION};

use super::*;

fn replica(name: &str, ready: &str) -> Pod {
    pod(&json!({
        "/metadata/name": name, "/metadata/uid": name, "/status/conditions": [{"type": "Ready", "status": ready}],
        "/metadata/ownerReferences": [{"kind": "ReplicaSet", "uid": "rs", "controller": true}],
    }))
}

fn explained(neighbours: Vec<Pod>, events: Value) -> Explanation {
    blocked_by("ReplacementNotReady", neighbours, events)
}

fn blocked_by(reason: &str, neighbours: Vec<Pod>, events: Value) -> Explanation {
    let record = json!({"replicaSet": "db-a", "replicaSetUid": "rs", "requestUid": "r", "time": now()});
    let old = pod(&json!({
        "/metadata/annotations": {DETACHED_KEY: record.to_string()},
        "/metadata/ownerReferences/0/kind": "Deployment",
    }));
    let conditions = blocked(reason, "Waiting for the replacement new to become ready.");
    explain(&Facts {
        pod: Some(&old),
        request: Some(&request(1, &json!({"conditions": conditions}))),
        node: None,
        budgets: &[],
        maintenances: &[],
        related: &RelatedObjects {
            neighbours,
            events: typed(events),
            ..RelatedObjects::default()
        },
        controller_down: None,
        now: now(),
    })
}

#[test]
fn the_latest_warning_of_the_replacement_is_quoted() {
    let events = [
        ("new", "Warning", "FailedCreatePodSandBox", 2),
        ("new", "Warning", "FailedMount", 1),
        ("new", "Normal", "SandboxChanged", 3),
        ("other", "Warning", "Unhealthy", 4),
    ];
    let events = events.map(|(uid, type_, reason, minute)| {
        json!({
            "metadata": {}, "involvedObject": {"uid": uid}, "type": type_, "reason": reason, "message": "no IP addresses",
            "lastTimestamp": format!("2026-01-01T00:0{minute}:00Z"),
        })
    });
    let pods = vec![replica("other", "False"), replica("new", "False")];
    let message = explained(pods, json!(events)).blocked.unwrap().message;
    assert!(
        message.ends_with("FailedCreatePodSandBox: no IP addresses"),
        "{message}"
    );
}

#[test]
fn only_a_last_replica_is_advised_to_opt_out_or_to_get_a_pdb() {
    for (other, is_advised) in [("False", true), ("True", false)] {
        let advice = explained(vec![replica("new", "False"), replica("other", other)], json!([])).advice;
        let names_both = advice
            .iter()
            .any(|one| one.text.contains(SURGE_ANNOTATION) && one.text.contains("minAvailable"));
        assert_eq!(names_both, is_advised);
    }
}

#[test]
fn a_replica_set_that_has_created_no_pod_can_be_made_to_try_again() {
    let mut pending = replica("new", "False");
    pending.metadata.creation_timestamp = typed(json!(now()));
    let annotate = "kubectl annotate replicaset db-a -n shop --overwrite retried-at=2026-01-01T00:10:00Z";
    for (other, is_advised) in [(replica("old", "True"), true), (pending, false)] {
        let advice = blocked_by("ReplacementUnschedulable", vec![other], json!([])).advice;
        assert_eq!(
            advice.iter().any(|one| one.command.as_deref() == Some(annotate)),
            is_advised,
            "{advice:?}"
        );
    }
}

#[test]
fn a_webhook_that_changes_the_pod_is_not_taken_for_a_lack_of_room() {
    let message =
        "Waiting for a replacement: cannot patch db-0: a mutating webhook has probably changed the spec.";
    Scene::blocked_by("ReplacementUnschedulable", message)
        .says("get mutatingwebhookconfigurations", "Make room");
}
