//! Reports a node's maintenance state as node conditions, such as `Drained`. The state comes from Drydock's status annotation on
//! the node. These writes have their own work queue, so that no drain waits for them.

use std::sync::Arc;
use std::time::Duration;

use drydock_client::nodemaintenance::Stage;
use drydock_connect::objects::Api;
use drydock_drain::nodes::is_cordoned;
use drydock_drain::nodes::node_conditions::{
    DRAIN_IN_PROGRESS, DRAINED, MAINTENANCE_IN_PROGRESS, MAINTENANCE_PLANNED, REASON, find, is_ours, removal,
};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, NodeCondition};
use kube::ResourceExt;
use kube::api::{Patch, PatchParams};
use serde_json::{Value, json};

use super::nodes::is_unchanged;
use crate::cache::context::Context;
use crate::cache::node_state;
use crate::registry::Registry;
use crate::runtime::api;
use crate::runtime::conditions::whole_seconds;
use crate::runtime::events::{EventContent, node_reference};
use crate::runtime::informer::Change;
use crate::runtime::work_queue::Outcome;

/// How many nodes are written at a time.
const WORKERS: usize = 8;
/// After this many conflicts the patch is sent without a precondition. Otherwise a node that other clients write often could keep
/// an outdated `Drained` condition.
const MAX_CONFLICTS: usize = 3;
/// How long to wait after a conflict, for the watch to deliver the newer node.
const CONFLICT_DELAY: Duration = Duration::from_millis(100);

pub(super) fn register(registry: &mut Registry) {
    let context = Arc::clone(&registry.context);
    let nodes = context.stores.nodes.clone();
    let queue = registry.queue("nodeconditions", move |name: &String| {
        nodes.get("", name).is_none()
    });
    registry.informers.nodes.add_handler({
        let queue = Arc::clone(&queue);
        move |change: &Change<Node>| {
            if let Some(node) = &change.new
                && !is_unchanged(change)
                && patch(node, Timestamp::UNIX_EPOCH).is_some()
            {
                queue.add(node.name_any());
            }
        }
    });
    registry.workers(WORKERS, queue, context, |context, name| async move {
        reconcile(&context, &name).await
    });
}

async fn reconcile(context: &Context, name: &str) -> Outcome {
    let nodes: Api<Node> = Api::all(context.clients.host.clone());
    for conflicts in 0..=MAX_CONFLICTS {
        let node = context.stores.nodes.get("", name);
        let Some((Value::Object(mut patch), node)) =
            node.and_then(|node| Some((patch(&node, context.clock.now())?, node)))
        else {
            return Outcome::Wait(None);
        };
        if conflicts < MAX_CONFLICTS {
            patch.insert(
                "metadata".to_owned(),
                json!({"resourceVersion": node.metadata.resource_version}),
            );
        }
        match Box::pin(api::write(
            &nodes,
            nodes.patch_status(name, &PatchParams::default(), &Patch::Strategic(patch)),
        ))
        .await
        {
            Err(error) if error.is_conflict() => tokio::time::sleep(CONFLICT_DELAY).await,
            Err(error) if !error.is_not_found() => {
                tracing::warn!(node = name, %error, "cannot write the conditions of a node");
                let text = format!("Cannot write the node's conditions; the maintenance continues: {error}");
                context.events.publish(
                    &node_reference(name),
                    EventContent::warning("ConditionsNotWritten", "Report", text),
                );
                break;
            }
            _ => return Outcome::Wait(None),
        }
    }
    Outcome::Retry
}

/// The strategic merge patch that updates the node's maintenance conditions; `None` if they are up to date.
fn patch(node: &Node, now: Timestamp) -> Option<Value> {
    let Some(record) = node_state::record(node) else {
        return removal(node);
    };
    let is_true = |type_| find(node, type_).is_some_and(|one| one.status == "True");
    let is_draining = record.draining().is_some();
    let is_cordoned = is_cordoned(node);
    let is_drained = is_draining && is_cordoned && record.is_drained();
    let has_stage = |stage: Stage| record.maintenances.iter().any(|one| one.stage == stage);
    let wanted = [
        (MAINTENANCE_PLANNED, has_stage(Stage::Cordon)),
        (DRAIN_IN_PROGRESS, is_draining && !is_drained),
        (DRAINED, is_drained),
        (
            MAINTENANCE_IN_PROGRESS,
            is_drained || (is_true(MAINTENANCE_IN_PROGRESS) && has_stage(Stage::Drain)),
        ),
    ];
    let now = whole_seconds(now);
    let changes: Vec<_> = wanted
        .into_iter()
        .filter(|(type_, is_wanted)| match find(node, type_) {
            // During a drain, overwrite a condition that kubectl wrote even if it is already correctly True. It then counts as
            // Drydock's, and is removed when the maintenance ends.
            Some(condition) if is_draining && is_kubectls(condition) => *is_wanted || is_true(type_),
            condition => condition.is_none_or(is_ours) && *is_wanted != is_true(type_),
        })
        .map(|(type_, is_wanted)| {
            json!({
                "type": type_, "status": if is_wanted { "True" } else { "False" }, "reason": REASON,
                "message": format!("NodeMaintenance {}", record.names()),
                "lastTransitionTime": now, "lastHeartbeatTime": now,
            })
        })
        .collect();
    (!changes.is_empty()).then(|| json!({"status": {"conditions": changes}}))
}

/// Whether kubectl wrote the condition. kubectl 1.38 can report its drains in the same condition types as Drydock, and never
/// removes those conditions.
fn is_kubectls(condition: &NodeCondition) -> bool {
    let reasons = [
        "KubectlDrainStarted",
        "KubectlDrainCompleted",
        "KubectlDrainFailed",
        "KubectlUncordoned",
    ];
    condition
        .reason
        .as_deref()
        .is_some_and(|reason| reasons.contains(&reason))
}

#[cfg(test)]
mod tests {
    use drydock_client::nodemaintenance::STATUS_ANNOTATION;

    use super::*;
    use crate::fixtures::typed;

    const KUBECTL: &str = "KubectlDrainCompleted";

    #[test]
    fn only_transitions_of_our_own_conditions_are_written() {
        let drained = &[DRAINED, MAINTENANCE_IN_PROGRESS][..];
        for (stage, message, present, reason, expected) in [
            ("Cordon", "", &[][..], REASON, "MaintenancePlanned=True"),
            (
                "Drain",
                "Draining",
                &[MAINTENANCE_PLANNED],
                REASON,
                "MaintenancePlanned=False DrainInProgress=True",
            ),
            (
                "Drain",
                "Drained",
                &[],
                REASON,
                "Drained=True MaintenanceInProgress=True",
            ),
            ("Drain", "Drained", drained, REASON, ""),
            (
                "Drain",
                "Draining",
                drained,
                REASON,
                "DrainInProgress=True Drained=False",
            ),
            ("Drain", "Draining", drained, "ByHand", "DrainInProgress=True"),
            (
                "",
                "",
                drained,
                REASON,
                "Drained=removed MaintenanceInProgress=removed",
            ),
            ("", "", drained, "ByHand", ""),
            (
                "Drain",
                "Draining",
                &[DRAINED],
                KUBECTL,
                "DrainInProgress=True Drained=False",
            ),
            (
                "Drain",
                "Drained",
                &[DRAINED],
                KUBECTL,
                "Drained=True MaintenanceInProgress=True",
            ),
            ("Cordon", "", &[DRAINED], KUBECTL, "MaintenancePlanned=True"),
            ("", "", &[DRAINED], KUBECTL, ""),
        ] {
            let record = json!({"maintenances": [{"name": "m", "stage": stage}], "message": message});
            let annotations = (!stage.is_empty()).then(|| json!({STATUS_ANNOTATION: record.to_string()}));
            let conditions: Vec<_> = present
                .iter()
                .map(|type_| json!({"type": type_, "status": "True", "reason": reason}))
                .collect();
            let node = typed(json!({
                "metadata": {"annotations": annotations}, "spec": {"unschedulable": true},
                "status": {"conditions": conditions},
            }));
            let patch = patch(&node, Timestamp::UNIX_EPOCH).unwrap_or_default();
            let written = patch["status"]["conditions"].as_array().into_iter().flatten();
            let written: Vec<_> = written
                .map(|one| {
                    format!(
                        "{}={}",
                        one["type"].as_str().unwrap(),
                        one["status"].as_str().unwrap_or("removed")
                    )
                })
                .collect();
            assert_eq!(
                written.join(" "),
                expected,
                "{stage} {message} {present:?} {reason}"
            );
        }
    }
}
