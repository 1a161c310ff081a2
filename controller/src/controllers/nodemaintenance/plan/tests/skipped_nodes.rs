//! The nodes that a maintenance skips, because the maintenance was restored from a backup, or the node was released by force.

use super::*;
use crate::controllers::nodemaintenance::observe::skipped_nodes::skip_nodes;

/// A maintenance that drains two nodes with a pod each. The second node has lost its cordon and its status annotation, as if it
/// had returned to service.
fn second_node_in_service() -> Cluster {
    let mut cluster = Cluster::default();
    let nodes = [cluster.node("one"), cluster.node("two")];
    for node in nodes {
        cluster.pods(node, 1, 0);
    }
    cluster.maintenance("m", &nodes, &full_plan());
    cluster.settle();
    cluster.state.nodes.pop();
    cluster.node("two");
    cluster
}

fn observe(cluster: &mut Cluster) {
    for maintenance in &mut cluster.state.maintenances {
        maintenance.nodes = vec![0, 1];
        maintenance.skipped_nodes.clear();
    }
    skip_nodes(&mut cluster.state.maintenances, &mut cluster.state.nodes);
    cluster.settle();
}

#[test]
fn a_restored_maintenance_goes_on_only_where_its_record_is_until_it_is_confirmed() {
    let mut cluster = second_node_in_service();
    cluster.state.maintenances[0].is_restored = true;
    observe(&mut cluster);
    assert_eq!(cluster.requested_uids(), ["uid-1"]);
    assert!(!cluster.state.nodes[1].is_unschedulable);
    cluster.leave(0, 1);
    cluster.settle();
    assert_eq!(cluster.outcome(), ("False", vec!["Restored"]));
    cluster.state.maintenances[0].is_restored = false;
    observe(&mut cluster);
    assert_eq!(cluster.requested_uids(), ["uid-2"]);
    assert_eq!(cluster.outcome(), ("False", vec![]));
}

#[test]
fn completing_a_restored_maintenance_leaves_the_cordon_of_somebody_else() {
    let mut cluster = second_node_in_service();
    cluster.state.nodes[1].is_unschedulable = true;
    cluster.state.maintenances[0].is_restored = true;
    cluster.state.maintenances[0].stage = Stage::Complete;
    observe(&mut cluster);
    assert!(!cluster.state.nodes[0].is_unschedulable && cluster.state.nodes[1].is_unschedulable);
    assert!(!cluster.state.maintenances[0].has_finalizer);
}

#[test]
fn a_released_node_is_left_alone_by_that_maintenance_only() {
    let mut cluster = second_node_in_service();
    cluster.state.nodes[1].released_from = vec!["m-uid".to_owned()];
    observe(&mut cluster);
    assert_eq!(cluster.requested_uids(), ["uid-1"]);
    assert_eq!(cluster.outcome(), ("False", vec!["Released"]));
    assert!(!cluster.state.nodes[1].is_unschedulable);
    cluster.maintenance("next", &[], &full_plan());
    observe(&mut cluster);
    assert_eq!(cluster.requested_uids(), ["uid-1", "uid-2"]);
}

/// A listed node without a record is taken for a restore, and the other maintenance may remove its record at any time.
#[test]
fn a_node_is_not_listed_while_it_has_only_the_record_of_another_maintenance() {
    let mut cluster = Cluster::default();
    let node = cluster.node("one");
    cluster.pods(node, 1, 0);
    cluster.maintenance("failed", &[node], &full_plan());
    cluster.settle();
    let next = cluster.maintenance("next", &[node], &full_plan());
    let record = cluster.state.nodes[node].record.clone();
    for _ in 0..3 {
        cluster.execute();
        // The write to the node has failed.
        cluster.state.nodes[node].record.clone_from(&record);
    }
    assert!(cluster.status(next).drain_status.is_some());
    assert_eq!(cluster.status(next).node_statuses, []);
    cluster.settle();
    assert_eq!(cluster.status(next).node_statuses.len(), 1);
}
