//! Predicts a drain: [`predict`] walks the plan with the controller's rules, over a model of the scheduler and the PDBs.
//! [`check`] does that for each node in turn, with Drydock and without.

mod accepted;
mod activity;
mod admission;
mod alike;
mod applications;
mod assumptions;
mod availability;
mod blocked;
mod budget_advice;
mod capacity;
pub mod check;
mod cluster;
mod counted;
mod disruptions;
mod effects;
mod facts;
mod found_pod;
mod groups;
mod handover;
mod hooks;
mod index;
mod late_surges;
mod losses;
mod memo;
mod node_groups;
mod nodes;
mod outcome;
mod pinned;
mod pools;
mod replaced;
mod report;
mod requests;
mod resident;
mod resources;
mod room;
mod scope;
mod serving;
mod shared_claims;
mod simulation;
mod termination;
mod upgrade;
mod upgrader;
mod walk;
mod webhooks;

use std::collections::BTreeMap;

use jiff::Timestamp;

pub use self::activity::{Heard, heard};
pub use self::blocked::blocked_nodes;
use self::cluster::Cluster;
pub use self::facts::{Facts, Webhook};
pub use self::found_pod::FoundPod;
pub use self::index::Selecting;
pub(crate) use self::index::by_namespace;
use self::report::Report;
pub use self::report::{Finding, Severity};
pub use self::resident::{PackedPod, PodPacker, Resident};
use self::scope::{Drain, SchedulingOrder};
pub use crate::checks::Check;
use crate::plan::Rules;
use crate::pod_fields;

/// What no object shows before the drain.
pub const UNKNOWN: &str = "admission webhooks; what interceptors, operators and autoscalers do; pod affinity; which of several nodes \
    the scheduler picks; whether replacements become ready; how long volumes take to detach";

/// The unfinished pods of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// The pods that must leave before the node is `Drained`.
    pub leaving: usize,
    /// The others.
    pub staying: usize,
}

/// What a drain will do.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Prediction {
    /// By the name of the node.
    pub nodes: BTreeMap<String, Counts>,
    /// By node, those that block first.
    pub findings: Vec<Finding>,
}

/// Predicts the drain.
#[must_use]
pub fn predict(facts: &Facts, now: Timestamp) -> Prediction {
    let rules = Rules::of(&facts.spec).with_gate(facts.has_gate);
    let unpacked: Vec<_> = facts.pods.iter().map(PackedPod::unpack).collect();
    let (cluster, pods) = (Cluster::new(facts, now), Vec::from_iter(&unpacked));
    let drain = Drain {
        rules: &rules,
        nodes: facts.nodes.iter().map(String::as_str).collect(),
        pods: &pods,
        spares: &[],
        is_plain: false,
        order: SchedulingOrder::InTurn,
    };
    let mut report = Report::default();
    let mut nodes: BTreeMap<String, Counts> = BTreeMap::new();
    for name in drain.nodes.iter().copied() {
        nodes.entry(name.to_owned()).or_default();
        for finding in nodes::state(facts, name, cluster.capacity.nodes.get(name).copied()) {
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
    for (pod, finding) in walk.findings {
        report.add(pod, finding);
    }
    Prediction {
        nodes,
        findings: report.into_findings(),
    }
}

#[cfg(test)]
mod tests;
