//! Reads rollouts, their maintenances and nodes, without the controller's code. An *entry* is an item of `status.nodes`.

use drydock_client::nodemaintenance::RESTORED_ANNOTATION;
use drydock_client::noderollout::{CLEANING_UP, COMPLETE, FINISHED_ANNOTATION_PREFIX, NAME_LABEL};
use drydock_tests::objects::find_condition;
use serde_json::Value;

use crate::fixture::{is_cordoned, is_terminating, is_true, name};
use crate::scenes::history::{State, uid};

/// Empty unless the value is a string.
pub(super) fn word(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn annotation<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object["metadata"]["annotations"][key].as_str()
}

pub(super) fn entries(rollout: &Value) -> &[Value] {
    items(&rollout["status"]["nodes"])
}

pub(super) fn is_restored(object: &Value) -> bool {
    annotation(object, RESTORED_ANNOTATION).is_some()
}

/// Whether the rollout may still start nodes.
pub(super) fn is_running(rollout: &Value) -> bool {
    let complete = find_condition(rollout, COMPLETE);
    !is_terminating(rollout)
        && complete.is_none_or(|it| it["status"] != "True" && it["reason"] != CLEANING_UP)
}

pub(super) fn skips(rollout: &Value, node: &str) -> bool {
    items(&rollout["spec"]["skippedNodes"])
        .iter()
        .any(|one| one == node)
}

/// Whether the node is out of service.
pub(super) fn is_out(node: &Value) -> bool {
    is_cordoned(node) || !is_true(node, "Ready")
}

pub(super) fn is_done(node: &Value, rollout: &Value) -> bool {
    annotation(node, &format!("{FINISHED_ANNOTATION_PREFIX}{}", uid(rollout))) == Some("Done")
}

/// The name of the rollout that has created a maintenance, a Job or a pod.
pub(super) fn rollout_of(child: &Value) -> Option<&str> {
    child["metadata"]["labels"][NAME_LABEL].as_str()
}

/// The name of a maintenance's only node.
pub(super) fn held_by(maintenance: &Value) -> &str {
    word(&maintenance["spec"]["nodeSelector"]["nodeSelectorTerms"][0]["matchFields"][0]["values"][0])
}

pub(super) fn is_ended(maintenance: &Value) -> bool {
    maintenance["spec"]["stage"] == "Complete" || is_terminating(maintenance)
}

impl State {
    pub(super) fn named(&self, kind: &str, named: &str) -> Option<&Value> {
        self.all(kind).into_iter().find(|one| name(one) == named)
    }

    /// The maintenances that rollouts have created, and that have not ended.
    pub(super) fn children(&self) -> Vec<&Value> {
        let mut all = self.all("NodeMaintenance");
        all.retain(|one| rollout_of(one).is_some() && !is_ended(one));
        all
    }

    pub(super) fn pods_on(&self, node: &str) -> Vec<&Value> {
        let mut all = self.all("Pod");
        all.retain(|pod| pod["spec"]["nodeName"] == node);
        all
    }
}
