//! Predicts what a drain will do, without changing the cluster.
//!
//! [`predict`] goes through the drain plan (the order in which pods are evicted) with the controller's rules, over a model of the
//! scheduler and the PDBs. [`check`] does that for each node in turn, with Drydock and without.

mod accepted;
mod activity;
mod admission;
mod applications;
mod assumptions;
mod availability;
mod blocked;
mod budget_advice;
mod capacity;
pub mod check;
mod cluster;
mod counted;
mod defaults;
mod disruptions;
mod doubt;
mod doubts;
mod effects;
mod endpoints;
mod facts;
mod group_census;
mod groups;
mod hooks;
mod index;
mod interception;
mod late_surges;
mod losses;
mod lost_pods;
mod memo;
mod neighbors;
mod node_equivalence;
mod node_groups;
mod node_view;
mod nodes;
mod opt_in;
mod outcome;
mod parsed_pod;
mod pinned;
mod pod_security;
mod pod_summary;
mod pools;
mod protected;
mod report;
mod requests;
mod resized;
mod resources;
mod scheduler;
mod scope;
mod serving;
mod shared_claims;
mod simulation;
mod stateful_sets;
mod surge_advice;
mod surge_outcome;
mod termination;
mod upgrade;
mod upgrader;
mod walk;
mod webhooks;

use std::collections::BTreeMap;

use jiff::Timestamp;

pub use self::activity::{InterceptorActivity, interceptor_activity};
pub use self::admission::full_quota;
pub use self::blocked::blocked_nodes;
use self::cluster::IndexedCluster;
pub use self::doubt::Doubt;
pub use self::facts::{ClusterFacts, UnreadKind, Webhook};
pub use self::index::SelectorIndex;
pub use self::interception::InterceptorIndex;
pub use self::parsed_pod::ParsedPod;
pub use self::pod_summary::{PackedPod, PodPacker, PodSummary};
pub use self::protected::{ProtectedPod, protected_pods};
use self::report::FindingCollector;
pub use self::report::{Finding, Severity, SurgeChange};
use self::scope::{SchedulingOrder, SimulatedDrain};
pub use crate::checks::Check;
use crate::plan::DrainRules;
use crate::pod_fields;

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
#[must_use]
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
        for finding in node_states.findings(name, cluster.capacity.nodes.get(name).copied()) {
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
