//! Annotates restored objects that could drain or evict: what they asked for may have ended since the backup.

use std::sync::Arc;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::nodemaintenance::{NodeMaintenance, Stage};
use drydock_proto::kinds::evictionrequest;
use drydock_proto::kinds::{nodemaintenance, noderollout};
use drydock_storage::{Key, Value};
use jiff::Timestamp;
use serde::Deserialize as _;
use serde_json::json;

use crate::admission::restored_record;
use crate::error::ApiError;
use crate::registry::kinds;
use crate::registry::registration::UnusableSchema;
use crate::registry::resource::Resource;

/// The annotations of one restore.
pub(super) struct Marker {
    resources: Vec<Arc<Resource>>,
    time: String,
}

impl Marker {
    pub(super) fn new(now: Timestamp) -> Result<Self, UnusableSchema> {
        Ok(Self {
            resources: kinds::resources(&Arc::default())?,
            time: format!("{now:.0}"),
        })
    }

    /// The object with its annotation, or the record of a namespace without its cluster; `None` if nothing changes.
    pub(super) fn mark(&self, key: &Key, value: &Value) -> Result<Option<Value>, ApiError> {
        let prefix = (key.group(), key.resource());
        let Some(resource) = self.resources.iter().find(|one| one.key_prefix() == prefix) else {
            return Ok(restored_record(key, value));
        };
        let mut object = resource.decode(value)?;
        let Some(name) = annotation(resource.kind, &object) else {
            return Ok(None);
        };
        object
            .get_mut("metadata")
            .and_then(|metadata| {
                metadata
                    .as_object_mut()?
                    .entry("annotations")
                    .or_insert(json!({}))
                    .as_object_mut()
            })
            .ok_or_else(|| ApiError::storage_read("a stored object has invalid metadata"))?
            .insert(name.to_owned(), json!(self.time));
        resource.encode(&object).map(Some)
    }
}

/// The annotation of an object, unless it is known to be harmless.
fn annotation(kind: &str, object: &serde_json::Value) -> Option<&'static str> {
    if kind == nodemaintenance::KIND.kind {
        let is_complete =
            NodeMaintenance::deserialize(object).is_ok_and(|it| it.spec.stage == Stage::Complete);
        (!is_complete).then_some(nodemaintenance::RESTORED_ANNOTATION)
    } else if kind == noderollout::KIND.kind {
        let conditions = object
            .pointer("/status/conditions")
            .and_then(|all| all.as_array());
        let is_complete = conditions
            .into_iter()
            .flatten()
            .any(|it| it["type"] == noderollout::COMPLETE && it["status"] == "True");
        (!is_complete).then_some(nodemaintenance::RESTORED_ANNOTATION)
    } else if kind == evictionrequest::KIND.kind {
        let is_finished = EvictionRequest::deserialize(object).is_ok_and(|it| it.is_finished());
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
