//! The texts of the Events that the maintenance planner emits, and of the Event about a node that is repeatedly uncordoned.

use drydock_drain::requests::request_labels::MANAGER;
use k8s_openapi::api::core::v1::Node;

use crate::controllers::nodemaintenance::model::MaintenanceEvent;
use crate::runtime::events::EventContent;

/// The names of the maintenances on which to publish the Event, and its content.
pub(super) fn content_of(event: &MaintenanceEvent) -> (Vec<&str>, EventContent) {
    match event {
        MaintenanceEvent::FastForwarded { maintenance, node } => {
            let note = format!(
                "The drain of node {node} is already further along than the drain plan of maintenance \
                 {maintenance}. The drain continues, and does not return to an earlier step."
            );
            let content = EventContent::warning("FastForwarded", "Drain", note);
            (vec![maintenance], content)
        }
        MaintenanceEvent::CordonConflict { node, maintenances } => {
            let note = format!(
                "Node {node} was made schedulable during maintenance {}; it is cordoned again.",
                maintenances.join(", ")
            );
            let content = EventContent::warning("CordonConflict", "Cordon", note);
            (maintenances.iter().map(String::as_str).collect(), content)
        }
        MaintenanceEvent::StaticPods { maintenance, count } => {
            let note = format!(
                "Static pods remain on the drained nodes ({count} in total), because only the kubelet can stop them."
            );
            let content = EventContent::warning("StaticPods", "Drain", note);
            (vec![maintenance], content)
        }
        MaintenanceEvent::TolerantDaemonSetPods {
            maintenance,
            description,
        } => {
            let note = format!("Left alone: {description}.");
            let content = EventContent::warning("DaemonSetPod", "Drain", note);
            (vec![maintenance], content)
        }
        MaintenanceEvent::ComesBack {
            maintenance,
            description,
        } => {
            let content = EventContent::warning("ComesBack", "Drain", format!("{description}."));
            (vec![maintenance], content)
        }
        MaintenanceEvent::Escalated {
            maintenance,
            reason,
            note,
        } => (vec![maintenance], EventContent::warning(reason, "Drain", note)),
        MaintenanceEvent::StageStarted { maintenance, stage } => {
            let note = format!("Stage {stage} has started.");
            (
                vec![maintenance],
                EventContent::normal("StageStarted", "Stage", note),
            )
        }
        MaintenanceEvent::Blocked {
            maintenance,
            description,
        } => {
            let content = EventContent::warning("Blocked", "Drain", description);
            (vec![maintenance], content)
        }
        MaintenanceEvent::NodesVanished { maintenance, names } => {
            let note = format!("Nodes are gone or no longer selected: {names}.");
            (
                vec![maintenance],
                EventContent::warning("NodesVanished", "Drain", note),
            )
        }
        MaintenanceEvent::Drained { maintenance } => {
            let note = "All targeted pods are gone from all selected nodes.";
            let content = EventContent::normal("Drained", "Drain", note);
            (vec![maintenance], content)
        }
        MaintenanceEvent::Completed { maintenance } => {
            let note = "The maintenance has released its nodes and withdrawn its eviction requests.";
            let content = EventContent::normal("Completed", "Complete", note);
            (vec![maintenance], content)
        }
    }
}

/// The Event about a node from which another client keeps removing Drydock's cordon, taint or annotation. `node` is the node as
/// returned by the patch that has just restored them.
pub(super) fn cordon_conflict_event(node: &Node, maintenances: &str) -> EventContent {
    let others = node.metadata.managed_fields.iter().flatten();
    let last = others
        .filter(|entry| entry.manager.as_deref() != Some(MANAGER))
        .filter(|entry| entry.subresource.as_deref().unwrap_or_default().is_empty())
        .max_by_key(|entry| entry.time.as_ref().map(|time| time.0))
        .and_then(|entry| entry.manager.as_deref());
    let by = last.map_or_default(|name| format!(" The last other client that changed the node is {name}."));
    let text = format!(
        "Another client keeps removing the cordon, taint or annotation that maintenance {maintenances} \
         puts on the node. Drydock restores them with a backoff of up to a minute, and requests no \
         evictions on the node meanwhile.{by}"
    );
    EventContent::warning("CordonFight", "Cordon", text)
}
