//! Handles NodeMaintenances and NodeRollouts that were restored from a backup.
//!
//! Such an object has the annotation `RESTORED_ANNOTATION`, which the user removes to confirm the object. Until the controller
//! has processed the object, its status is the stale one from the backup, or is missing: Velero drops it.

use std::collections::BTreeSet;

use drydock_client::nodemaintenance::{Blocker, NodeMaintenance, RESTORED, RESTORED_ANNOTATION, Stage};
use drydock_drain::maintenance::maintenance_nodes::MaintenanceNodes;
use drydock_drain::maintenance::node_release::{Mark, release};
use drydock_drain::metadata::annotation;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// Whether a maintenance or a rollout comes from a backup, and nobody has confirmed it.
pub fn is_restored(object: &ObjectMeta) -> bool {
    annotation(object, RESTORED_ANNOTATION).is_some()
}

/// Corrects the stale status of a restored maintenance, as the controller will. If a selected node's annotation no longer lists
/// the maintenance, that node's old blockers are replaced with one `Restored` blocker.
pub fn add_restored_blockers<'a>(
    maintenance: &mut NodeMaintenance,
    nodes: impl IntoIterator<Item = &'a Node>,
) {
    if !is_restored(&maintenance.metadata) || !matches!(maintenance.spec.stage, Stage::Cordon | Stage::Drain)
    {
        return;
    }
    let name = maintenance.metadata.name.clone().unwrap_or_default();
    let selection = MaintenanceNodes::of(maintenance);
    let mut skipped: BTreeSet<String> = nodes
        .into_iter()
        .filter(|node| selection.contains(node))
        .filter(|node| release(node, Mark::Keep).is_none_or(|record| !record.maintenances.contains(&name)))
        .filter_map(|node| node.metadata.name.clone())
        .collect();
    let blockers = &mut maintenance.status.get_or_insert_default().blockers;
    // Change nothing if the status already has a `Restored` blocker, because the controller has then updated the status.
    if blockers.iter().any(|one| one.reason == RESTORED) {
        skipped.clear();
    }
    blockers.retain(|one| !skipped.contains(&one.node));
    let derived = skipped.into_iter().map(|node| Blocker {
        reason: RESTORED.to_owned(),
        message: format!(
            "The maintenance was restored from a backup, and skips node {node} until you confirm the maintenance."
        ),
        node,
        ..Blocker::default()
    });
    blockers.splice(0..0, derived);
}

#[cfg(test)]
mod tests {
    use drydock_client::nodemaintenance::STATUS_ANNOTATION;
    use serde_json::{from_value as typed, json};

    use super::*;

    #[test]
    fn only_nodes_that_are_back_in_service_lose_the_blockers_of_the_backup() {
        let nodes: Vec<Node> = typed(json!([
            {"metadata": {"name": "a", "annotations": {STATUS_ANNOTATION: r#"{"maintenances":[{"name":"m"}]}"#}}},
            {"metadata": {"name": "b"}},
            {"metadata": {"name": "c"}},
        ]))
        .unwrap();
        for (key, expected) in [
            (RESTORED_ANNOTATION, ["b Restored", "a Budget"]),
            ("other", ["a Budget", "b StuckTerminating"]),
        ] {
            let mut maintenance: NodeMaintenance = typed(json!({
                "metadata": {"name": "m", "annotations": {key: ""}},
                "spec": {"stage": "Drain", "nodeSelector": {"nodeSelectorTerms": [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["a"]}]}, {"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["b"]}]}]}},
                "status": {"blockers": [{"node": "a", "reason": "Budget"}, {"node": "b", "reason": "StuckTerminating"}]},
            }))
            .unwrap();
            add_restored_blockers(&mut maintenance, &nodes);
            let blockers = maintenance.status.unwrap().blockers;
            let found: Vec<_> = blockers
                .iter()
                .map(|one| format!("{} {}", one.node, one.reason))
                .collect();
            assert_eq!(found, expected);
        }
    }
}
