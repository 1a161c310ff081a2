//! The planner: decides what to write for NodeMaintenances, as a pure function of the observed maintenances, nodes, pods and
//! EvictionRequests. Start at [`plan`].
//!
//! It plans for the maintenances together, because maintenances that share a node wait for each other. An *entry* is a step of a
//! maintenance's drain plan.
//!
//! The planner works in steps, each of which uses the results of earlier steps. The main steps are:
//!
//! | step | answers |
//! | --- | --- |
//! | `cluster` | Which maintenances drain each node, and which pods are on it? |
//! | `progress` | What is left on each node, which entry has it reached, and which pods are to be evicted now? |
//! | `cordon_owners`, `taint`, `load_balancers` | Who keeps each node cordoned? Is it tainted, or excluded from load balancers? |
//! | `nodes`, `requests`, `maintenances` | What is written to each node, EvictionRequest and maintenance? |
//! | `assumed_empty` | Which nodes' pods must a consistent read confirm before the plan is executed? |

mod assumed_empty;
mod blockers;
mod cluster;
mod cordon_owners;
mod entries;
mod escalation;
mod events;
mod groups;
mod ids;
mod load_balancers;
mod maintenances;
mod nodes;
mod own_pods;
mod progress;
mod rejections;
mod remaining;
mod report;
mod requests;
mod returning;
mod status;
mod taint;
mod targets;
mod timer;
mod volumes;
mod waits;

use std::collections::HashSet;

use jiff::Timestamp;

use super::model::{ClusterState, Plan};

use cluster::{Cluster, Node};
use ids::Id;
use progress::Progress;
use rejections::RejectedNodes;
pub(crate) use report::first_names;
use timer::Timer;

/// Plans the writes that are due now. One change can take several plans: a new maintenance, for example, gets its finalizer in
/// one plan, and cordons its nodes in a later one.
pub(crate) fn plan(state: &ClusterState, now: Timestamp) -> Plan {
    let (cluster, timer) = (Cluster::new(state), Timer::new(now));
    let progress = Progress::new(&cluster, &timer);
    let cordon_owners = cordon_owners::find(&cluster);
    let taints = cluster
        .nodes
        .map(|node| taint::decide(progress.node(node.id), &cordon_owners[node.id], &timer));
    let excluded = load_balancers::labels(&cluster, |node| progress.remaining[node.id].exclusion.is_some());

    let mut plan = Plan::default();
    let mut rejected = RejectedNodes::default();
    for node in cluster.nodes.iter() {
        let (action, events) = nodes::plan(
            &progress,
            node,
            &cordon_owners[node.id],
            &taints[node.id],
            excluded[node.id],
        );
        if let Some(action) = action {
            plan.nodes.push((node.id.position(), action));
            rejected.add_planned(&cluster, node.id);
        }
        plan.events.extend(events);
    }
    // A withdrawal cannot be undone, so leave the requests alone on nodes that are skipped only because of what the caches show.
    let in_doubt = state
        .maintenances
        .iter()
        .filter(|one| one.returned_node.is_some());
    let in_doubt: HashSet<_> = in_doubt.flat_map(|one| one.skipped_nodes.keys()).collect();
    let is_in_doubt = |node: &Node<'_>| node.drains.is_empty() && in_doubt.contains(&node.name);
    for pod in cluster
        .pods
        .iter()
        .filter(|pod| !is_in_doubt(&cluster.nodes[pod.node]))
    {
        if let Some((action, deadlines)) = requests::plan(&progress, &cordon_owners, &taints, *pod) {
            plan.requests.push((pod.position, action));
            plan.deadlines
                .extend(deadlines.map(|deadlines| (pod.position, deadlines)));
        }
    }
    let written = plan.requests.iter().map(|(pod, _)| *pod).collect();
    let blockers = blockers::find(&progress, &written);
    for maintenance in cluster.maintenances.iter() {
        let (action, events) =
            maintenances::plan(&progress, &cordon_owners, &blockers, &rejected, maintenance);
        plan.maintenances
            .extend(action.map(|action| (maintenance.position, action)));
        plan.events.extend(events);
    }
    let leaving = progress.groups.causing_nodes.iter();
    plan.causing_nodes = leaving
        .map(|(pod, node)| (cluster.pods[*pod].position, node.position()))
        .collect();
    plan.assumed_empty = assumed_empty::find(&progress);
    plan.next = timer.next();
    plan
}

#[cfg(test)]
mod tests;
