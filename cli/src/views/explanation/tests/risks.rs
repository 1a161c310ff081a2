//! Tests the advice that removes a protection, such as lowering a PDB: when it is offered, which risk it names, and how to undo
//! it.

use super::*;
use crate::connection::api::merged;

const JUST_NOW: &str = "2026-01-01T00:09:30Z";
const LONG_AGO: &str = "2025-12-31T23:50:00Z";

fn unready(since: &str) -> Value {
    json!([{"type": "Ready", "status": "False", "lastTransitionTime": since}])
}

/// The pod `db-2`. Unless `overlay` changes that, it was just created and is not ready.
fn third(overlay: &Value) -> Pod {
    let new = json!({
        "/metadata/name": "db-2", "/metadata/creationTimestamp": JUST_NOW, "/status/conditions": unready(JUST_NOW),
    });
    pod(&merged(&new, overlay).unwrap())
}

/// A scene with a PDB of `maxUnavailable: 1` that expects three pods, of which two are ready.
fn quorum(third: Option<Pod>) -> Scene {
    let mut scene = Scene::blocked_by("Budget", "");
    scene.budgets = vec![budget("db", &json!({}), &counts(2, 2, 3, 0))];
    scene.budgets[0].spec = typed(json!({"selector": {}, "maxUnavailable": 1}));
    scene.related.neighbours = vec![pod(&json!({})), pod(&json!({"/metadata/name": "db-1"}))];
    scene.related.neighbours.extend(third);
    scene
}

fn patches(scene: &Scene) -> Vec<Value> {
    let commands = scene.explain().advice.into_iter().filter_map(|one| one.command);
    commands
        .filter_map(|one| serde_json::from_str(one.split_once("--type=merge -p ")?.1.trim_matches('\'')).ok())
        .collect()
}

#[test]
fn a_pdb_is_not_lowered_while_a_member_is_on_its_way() {
    let waiting = |reason: &str| json!([{"state": {"waiting": {"reason": reason}}}]);
    let unscheduled = json!([{"type": "PodScheduled", "status": "False"}]);
    let slow = json!([{"startupProbe": {"periodSeconds": 60, "failureThreshold": 30}}]);
    let ended = |reason: &str| json!([{"restartCount": 3, "state": {"terminated": {"exitCode": 255, "reason": reason}}}]);
    for overlay in [
        json!({}),
        json!({"/status/conditions": []}),
        json!({"/status/containerStatuses": waiting("ContainerCreating")}),
        // The pod's node has rebooted.
        json!({"/metadata/creationTimestamp": LONG_AGO, "/status/containerStatuses": ended("Unknown")}),
        json!({"/status/conditions": unready(LONG_AGO), "/spec/containers": slow}),
        json!({"/status/conditions": unscheduled, "/status/nominatedNodeName": "node-b"}),
        json!({"/status/conditions": unscheduled}),
        json!({"/status/conditions": unscheduled, "/metadata/creationTimestamp": "2026-01-01T00:05:01Z"}),
        json!({"/metadata/deletionTimestamp": now()}),
    ] {
        quorum(Some(third(&overlay))).says("Wait, and do not lower the PDB: db-2", "kubectl patch");
    }
    for overlay in [
        json!({"/status/conditions": unready(LONG_AGO)}),
        json!({"/status/conditions": [], "/metadata/creationTimestamp": LONG_AGO}),
        json!({"/status/conditions": unscheduled, "/metadata/creationTimestamp": "2026-01-01T00:04:59Z"}),
        json!({"/status/containerStatuses": waiting("CrashLoopBackOff")}),
        json!({"/status/containerStatuses": ended("Error")}),
        json!({"/status/initContainerStatuses": waiting("ImagePullBackOff")}),
        json!({"/metadata/deletionTimestamp": LONG_AGO}),
    ] {
        let scene = quorum(Some(third(&overlay)));
        scene.says("1 of 3 pods ready, which is too few for a quorum", "Wait,");
        scene.says("kubectl describe pod db-2", "Wait,");
    }
}

#[test]
fn a_member_that_is_missing_or_cannot_be_listed_gets_some_minutes() {
    for (since, is_offered) in [(JUST_NOW, false), (LONG_AGO, true)] {
        let mut scene = quorum(None);
        scene.budgets[0].status.as_mut().unwrap().conditions =
            typed(json!([{"type": "DisruptionAllowed", "status": "False", "lastTransitionTime": since}]));
        assert_eq!(!patches(&scene).is_empty(), is_offered);
        scene.related.neighbours.clear();
        assert_eq!(!patches(&scene).is_empty(), is_offered);
    }
}

#[test]
fn a_starting_pod_is_no_reason_for_any_other_patch() {
    for (since, is_offered) in [(JUST_NOW, false), (LONG_AGO, true)] {
        let member = third(&json!({"/status/conditions": unready(since)}));
        let mut itself = quorum(None);
        itself.pod = Some(member.clone());
        let mut planned = quorum(Some(member.clone()));
        planned.related.on_nodes = vec![pod(&json!({"/spec/priority": 2_000_000_000}))];
        planned.maintenances = vec![maintenance(&json!([{"pod": "other", "reason": "Budget"}]))];
        let awaiting = ["ReplacementNotReady", "HookSlot"].map(|reason| {
            let mut scene = Scene::blocked_by(reason, "db-2 is not ready");
            scene.related.neighbours = vec![member.clone()];
            scene
        });
        for scene in [itself, planned].iter().chain(&awaiting) {
            assert_eq!(!patches(scene).is_empty(), is_offered, "{:?}", scene.explain());
        }
    }
}

#[test]
fn a_surge_or_a_hook_is_not_skipped_while_a_new_pod_waits_for_a_node() {
    let unscheduled = json!([{"type": "PodScheduled", "status": "False"}]);
    for (created, is_offered) in [(JUST_NOW, false), (LONG_AGO, true)] {
        let member =
            third(&json!({"/status/conditions": unscheduled, "/metadata/creationTimestamp": created}));
        for reason in ["ReplacementUnschedulable", "HookSlot"] {
            let mut scene = Scene::blocked_by(reason, "db-2 is not ready");
            scene.related.neighbours = vec![member.clone()];
            assert_eq!(!patches(&scene).is_empty(), is_offered, "{:?}", scene.explain());
        }
    }
}

#[test]
fn a_step_is_not_skipped_in_its_last_minute() {
    for (deadline, is_offered) in [("2026-01-01T00:10:30Z", false), ("2026-01-01T00:15:00Z", true)] {
        let mut scene = Scene::blocked_by("InterceptorSilent", "");
        scene.request.as_mut().unwrap().spec.requesters[0].deadline = typed(json!(deadline));
        assert_eq!(!patches(&scene).is_empty(), is_offered);
    }
}

#[test]
fn a_patch_comes_last_and_its_undo_restores_the_spec() {
    let mut undone = 0;
    for reason in Reason::ALL.iter().map(|reason| reason.as_str()) {
        let mut scene = Scene::blocked_by(reason, "");
        scene.budgets[0].spec = typed(json!({"selector": {}, "maxUnavailable": "0%"}));
        scene.maintenances[0].spec.escalation = typed(json!({"skipInterceptorsAfterSeconds": 3600}));
        for pair in patches(&scene).chunks(2) {
            let object = if Reason::is_by_budget(reason) {
                json!(scene.budgets[0])
            } else {
                json!(scene.maintenances[0])
            };
            let changed = merged(&object, &pair[0]).unwrap();
            assert_ne!(changed, object, "{reason}");
            assert_eq!(merged(&changed, &pair[1]).unwrap(), object, "{reason}");
            assert!(
                scene.explain().advice.pop().unwrap().text.contains("undo"),
                "{reason}"
            );
            undone += 1;
        }
    }
    assert!(undone > 10, "{undone}");
}
