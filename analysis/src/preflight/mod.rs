//! Predicts what a drain will do, without changing the cluster.
//!
//! [`predict`] goes through the drain plan (the order in which pods are evicted) with the controller's rules, over a model of the
//! scheduler and the PDBs. [`check`] does that for each node in turn, with Drydock and without.
//!
//! A folder imports only from the folders that follow it in this table, and from [`finding`] and [`doubt`].
//!
//! | folder | contains |
//! | --- | --- |
//! | [`check`] | an upgrade: the drain of each node, and what its findings mean under each upgrader |
//! | [`simulation`] | one drain: its steps, the scheduler, and the findings about each evicted pod |
//! | [`cluster`] | the cluster before any drain: PDBs, hooks, interceptors, admission |
//! | [`capacity`] | the nodes, their free resources, and which of them a pod can tell apart |
//! | [`input`] | the objects and settings that the caller passes, in compact forms |

mod capacity;
pub mod check;
mod cluster;
mod doubt;
mod finding;
mod input;
mod simulation;

use std::collections::BTreeMap;

use drydock_drain::plan::DrainRules;
use drydock_drain::pods::pod_fields;
use jiff::Timestamp;

use self::check::resized;
use self::cluster::IndexedCluster;
pub use self::cluster::activity::{InterceptorActivity, interceptor_activity};
pub use self::cluster::admission::full_quota;
pub use self::cluster::interception::InterceptorIndex;
pub use self::doubt::Doubt;
use self::finding::FindingCollector;
pub use self::finding::{Finding, Severity, SurgeChange};
pub use self::input::facts::{ClusterFacts, UnreadKind, Webhook};
pub use self::input::index::SelectorIndex;
pub use self::input::parsed_pod::ParsedPod;
pub use self::input::pod_summary::{PackedPod, PodPacker, PodSummary};
use self::input::scope::{SchedulingOrder, SimulatedDrain};
pub use self::simulation::blocked::blocked_nodes;
pub use self::simulation::protected::{
    ProtectedPod, protected_daemon_set_pods, protected_pods, protected_replacements,
};
use self::simulation::{nodes, surge_advice, walk};
pub use crate::checks::Check;

/// What a prediction cannot know, or does not simulate in full. Shown to the user.
pub const UNKNOWN: &str = "admission webhooks; what interceptors, operators and autoscalers do; which of several nodes \
    the scheduler picks; whether replacements become ready; how long volumes take to detach";

/// Counts of a node's pods, without those that have finished.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DrainPodCounts {
    /// The pods that must leave before the node is `Drained`.
    pub leaving: usize,
    /// The pods that stay on the node.
    pub staying: usize,
}

/// What a drain will do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Prediction {
    /// The pod counts of each node, by node name.
    pub nodes: BTreeMap<String, DrainPodCounts>,
    /// Sorted by node. Within a node, the findings that block the drain come first.
    pub findings: Vec<Finding>,
}

/// Adds the advice to opt in to surges to `present`, the prediction for `facts`, for the workloads that a second prediction shows
/// to be unharmed afterwards. `facts` is unchanged afterwards.
pub fn advise_surges(facts: &mut ClusterFacts, now: Timestamp, present: &mut Prediction) {
    surge_advice::for_drain(facts, &mut present.findings, |facts| predict(facts, now).findings);
}

/// Predicts the drain.
pub fn predict(facts: &ClusterFacts, now: Timestamp) -> Prediction {
    let rules = DrainRules::of(&facts.spec).with_gate(facts.has_gate);
    let unpacked: Vec<_> = facts.pods.iter().map(PackedPod::unpack).collect();
    let (cluster, pods) = (
        IndexedCluster::for_one_drain(facts, now),
        Vec::from_iter(&unpacked),
    );
    let drain = SimulatedDrain {
        rules: &rules,
        nodes: facts.nodes.iter().map(String::as_str).collect(),
        pods: &pods,
        spares: &[],
        is_plain: false,
        order: SchedulingOrder::InTurn,
        template_sized: None,
        doubts_come_true: false,
    };
    let (mut report, node_states) = (FindingCollector::default(), nodes::NodeStates::new(facts));
    let mut nodes: BTreeMap<String, DrainPodCounts> = BTreeMap::new();
    for name in drain.nodes.iter().copied() {
        nodes.entry(name.to_owned()).or_default();
        let node = cluster.capacity.nodes.get(name).copied();
        let risk = node.and_then(|node| nodes::control_plane_risk(facts, node));
        for finding in node_states.findings(name, node).into_iter().chain(risk) {
            report.on_node(name, finding);
        }
    }
    for found in pods.iter().filter(|found| !pod_fields::is_terminal(&found.pod)) {
        nodes
            .entry(pod_fields::node(&found.pod).to_owned())
            .or_default()
            .staying += 1;
    }
    let walk = walk::walk(&cluster, &drain);
    for pod in walk.leaving {
        if let Some(counts) = nodes.get_mut(pod_fields::node(pod)) {
            counts.leaving += 1;
            counts.staying -= 1;
        }
    }
    let template_sized = resized::template_sized(&cluster, &pods);
    let other_size = SimulatedDrain {
        template_sized: template_sized.as_ref(),
        ..drain.clone()
    };
    let mut findings = walk.findings;
    if template_sized.is_some() {
        findings = resized::merge_findings(findings, walk::walk(&cluster, &other_size).findings);
    }
    let failing = SimulatedDrain {
        doubts_come_true: true,
        ..drain.clone()
    };
    if !walk.doubts.is_empty() {
        let failing = walk::walk(&cluster, &failing);
        failing.doubts.add_findings(&mut findings, failing.findings);
    }
    for (pod, finding) in findings {
        report.add(pod, finding);
    }
    Prediction {
        nodes,
        findings: report.into_findings(),
    }
}

#[cfg(test)]
mod tests;
