//! Pauses unfinished EvictionRequests, NodeMaintenances and NodeRollouts that are restored from a backup. They could otherwise
//! repeat a drain or an eviction that has ended since the backup.
//!
//! The `restored` annotation pauses an object. A person *confirms* the object by removing the annotation.
//! The controller ignores the annotation of an EvictionRequest while a NodeMaintenance among its requesters still drains the
//! pod's node.

use drydock_client::evictionrequest::{self, EvictionRequest};
use drydock_client::nodemaintenance::{self, NodeMaintenance, Stage};
use drydock_client::noderollout;
use drydock_connect::objects::decode_value;
use drydock_proto::kinds;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::metadata::{metadata_mut, time_text};

/// The JSON pointer to the label in which Velero names the restore that wrote an object.
const VELERO_LABEL: &str = "/metadata/labels/velero.io~1restore-name";

/// Adds the `restored` annotation, unless the object has finished or its kind starts no drain or eviction. Returns whether it was
/// added.
pub fn annotate_restored(kind: &str, object: &mut Value, now: Timestamp) -> bool {
    let Some(name) = annotation(kind, object) else {
        return false;
    };
    let annotations = metadata_mut(object).entry("annotations").or_insert(Value::Null);
    if !annotations.is_object() {
        *annotations = json!({});
    }
    // Without the second annotation, the controller could notice the same restore, and undo the user's confirmation.
    let lasting =
        (name == nodemaintenance::RESTORED_ANNOTATION).then_some(nodemaintenance::WAS_RESTORED_ANNOTATION);
    if let Some(all) = annotations.as_object_mut() {
        let names = [name].into_iter().chain(lasting);
        all.extend(names.map(|name| (name.to_owned(), json!(time_text(now)))));
    }
    true
}

/// Calls [`annotate_restored`] if the object has the label of a Velero restore. Velero drops the status, so finished work would
/// otherwise look like new work.
///
/// Not used for EvictionRequests. Velero labels restored pods too, and a requester may copy a pod's labels to a new
/// EvictionRequest, which would then be paused by mistake.
pub(super) fn annotate_if_from_velero(kind: &str, object: &mut Value, now: Timestamp) {
    if object.pointer(VELERO_LABEL).is_some() {
        annotate_restored(kind, object, now);
    }
}

/// Adds the `restored` annotation when Velero patches an existing object to match its backup (the restore policy `update`).
///
/// Such a patch is recognized by a new value of Velero's label. It must neither confirm the object by removing the annotation,
/// nor put an earlier spec into effect. So, unless `new` has finished, it is annotated if `old` had the annotation or if the spec
/// changes.
pub(super) fn annotate_if_updated_by_velero(kind: &str, new: &mut Value, old: &Value, now: Timestamp) {
    let annotations = old.pointer("/metadata/annotations");
    let was_annotated =
        annotations.is_some_and(|all| all.get(nodemaintenance::RESTORED_ANNOTATION).is_some());
    if new.pointer(VELERO_LABEL) != old.pointer(VELERO_LABEL)
        && (was_annotated || new.get("spec") != old.get("spec"))
    {
        annotate_if_from_velero(kind, new, now);
    }
}

/// The name of the annotation to set on a restored object; `None` if the object has finished or its kind starts no drain or
/// eviction.
fn annotation(kind: &str, object: &Value) -> Option<&'static str> {
    if kind == kinds::nodemaintenance::KIND.kind {
        let is_complete =
            decode_value::<NodeMaintenance>(object).is_ok_and(|it| it.spec.stage == Stage::Complete);
        (!is_complete).then_some(nodemaintenance::RESTORED_ANNOTATION)
    } else if kind == kinds::noderollout::KIND.kind {
        let conditions = object
            .pointer("/status/conditions")
            .and_then(|all| all.as_array());
        let is_complete = conditions
            .into_iter()
            .flatten()
            .any(|it| it["type"] == noderollout::COMPLETE && it["status"] == "True");
        (!is_complete).then_some(nodemaintenance::RESTORED_ANNOTATION)
    } else if kind == kinds::evictionrequest::KIND.kind {
        let is_finished = decode_value::<EvictionRequest>(object).is_ok_and(|it| it.is_finished());
        (!is_finished).then_some(evictionrequest::RESTORED_ANNOTATION)
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_complete_rollout_is_not_annotated() {
        let rollout = |status| json!({"status": {"conditions": [{"type": "Complete", "status": status}]}});
        assert_eq!(annotation("NodeRollout", &rollout("True")), None);
        assert!(annotation("NodeRollout", &rollout("False")).is_some());
    }

    #[test]
    fn a_second_restore_neither_confirms_a_rollout_nor_resumes_it() {
        let rollout = |restore: &str, is_paused: bool| json!({"metadata": {"labels": {"velero.io/restore-name": restore}}, "spec": {"paused": is_paused}});
        let is_annotated = |mut new: Value, old: &Value| {
            annotate_if_updated_by_velero("NodeRollout", &mut new, old, Timestamp::UNIX_EPOCH);
            new["metadata"]["annotations"][nodemaintenance::RESTORED_ANNOTATION].is_string()
        };
        let mut unconfirmed = rollout("first", false);
        annotate_restored("NodeRollout", &mut unconfirmed, Timestamp::UNIX_EPOCH);
        assert!(is_annotated(rollout("second", false), &unconfirmed));
        assert!(is_annotated(rollout("second", false), &rollout("first", true)));
        assert!(
            !is_annotated(rollout("first", false), &unconfirmed),
            "a person confirms it"
        );
        assert!(!is_annotated(rollout("second", false), &rollout("first", false)));
    }

    #[test]
    fn only_unfinished_requests_are_annotated() {
        for (condition, expected) in [("Blocked", true), ("Evicted", false), ("Canceled", false)] {
            let request = json!({
                "apiVersion": "coordination.k8s.io/v1alpha3", "kind": "EvictionRequest", "metadata": {},
                "spec": {"target": {"pod": {"name": "a", "uid": "b"}}},
                "status": {"conditions": [{
                    "type": condition, "status": "True", "reason": "R", "message": "",
                    "lastTransitionTime": "2026-01-01T00:00:00Z",
                }]},
            });
            assert_eq!(
                annotation("EvictionRequest", &request).is_some(),
                expected,
                "{condition}"
            );
        }
    }
}
