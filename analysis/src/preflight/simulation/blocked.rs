//! Predicts which nodes a NodeRollout postpones because PDBs block them. The rollout's controller uses `BlockedNodes` too.

use std::collections::{BTreeSet, HashMap};

use drydock_drain::plan::DrainRules;
use drydock_drain::pods::pod_fields;
use drydock_drain::rollout::{BlockedNodes, PdbPod};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::Simulation;
use crate::preflight::cluster::IndexedCluster;
use crate::preflight::input::facts::ClusterFacts;
use crate::preflight::input::pod_summary::{PackedPod, PodSummary};
use crate::preflight::input::scope::{SchedulingOrder, SimulatedDrain};

/// The nodes that run a pod whose eviction is blocked, either by a PDB that allows no disruption, or because several PDBs select
/// the pod.
///
/// A PDB does not count if Drydock would start the pod's replacement first (a surge), and the PDB would then allow the eviction.
/// DaemonSet pods, static pods and pods that are not running are ignored.
pub fn blocked_nodes(facts: &ClusterFacts, now: Timestamp) -> BTreeSet<String> {
    let (cluster, rules) = (IndexedCluster::new(facts, now), DrainRules::of(&facts.spec));
    let would_surge = |pod: &&PackedPod| {
        let found = &pod.unpack();
        let drain = SimulatedDrain {
            rules: &rules,
            nodes: BTreeSet::from([pod_fields::node(&found.pod)]),
            pods: &[found],
            spares: &[],
            is_plain: false,
            order: SchedulingOrder::InTurn,
            template_sized: None,
            doubts_come_true: false,
        };
        let simulation = Simulation::new(&cluster, &drain);
        simulation
            .surge_context(found)
            .would_surge(found, &cluster.interceptors.of(found))
    };
    let mut by_budget: HashMap<_, Vec<_>> = HashMap::new();
    for pod in facts.pods.iter() {
        for budget in cluster.budgets.of_metadata(&pod.summary.metadata) {
            by_budget.entry(std::ptr::from_ref(budget)).or_default().push(pod);
        }
    }
    let mut blocked = BlockedNodes::default();
    for budget in &facts.budgets {
        let selected = by_budget.remove(&std::ptr::from_ref(budget)).unwrap_or_default();
        let named: Vec<_> = selected.iter().map(|pod| with_name(&pod.summary)).collect();
        let guarded = selected.iter().zip(&named).map(|(pod, metadata)| PdbPod {
            metadata,
            node: Some(&pod.summary.node),
            health: pod.summary.health,
        });
        let guarded: Vec<_> = guarded.collect();
        blocked.add(budget, &guarded, false, |index| {
            selected.get(index).is_some_and(would_surge)
        });
    }
    blocked.names
}

fn with_name(pod: &PodSummary) -> ObjectMeta {
    ObjectMeta {
        name: Some(pod.name.to_string()),
        ..ObjectMeta::clone(&pod.metadata)
    }
}
