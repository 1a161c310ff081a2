//! One drain, of the several that may be simulated over the same cluster.

use std::collections::{BTreeMap, BTreeSet};

use drydock_client::nodemaintenance::Escalation;
use k8s_openapi::api::core::v1::Node;

use super::parsed_pod::ParsedPod;
use crate::plan::DrainRules;

/// By node, a resource that suffices for a replacement only if the scheduler places it before those of other workloads.
pub(super) type ContendedResources = BTreeMap<String, String>;

/// The order in which the scheduler places the replacements of workloads that compete for capacity.
#[derive(Debug, Clone, Copy)]
pub(super) enum SchedulingOrder<'a> {
    /// The order of the evictions.
    InTurn,
    /// Each workload comes first.
    First,
    /// Each workload comes last.
    Last(&'a ContendedResources),
}

#[derive(Debug, Clone)]
pub(super) struct SimulatedDrain<'a> {
    pub(super) rules: &'a DrainRules,
    pub(super) nodes: BTreeSet<&'a str>,
    /// The pods on these nodes.
    pub(super) pods: &'a [&'a ParsedPod],
    /// Nodes that are added for the drain. They run the same DaemonSets as the drained one.
    pub(super) spares: &'a [Node],
    /// Whether the pods are evicted without Drydock, as by `kubectl drain`.
    pub(super) is_plain: bool,
    pub(super) order: SchedulingOrder<'a>,
}

impl SimulatedDrain<'_> {
    pub(super) fn escalation(&self) -> Escalation {
        self.rules.spec.escalation.clone().unwrap_or_default()
    }

    /// Whether the drain skips interceptors or ignores PDBs at some time. Either ends a hook's block.
    pub(super) fn escalates(&self) -> bool {
        let steps = self.escalation();
        steps.skip_interceptors_after_seconds.is_some() || steps.ignore_budgets_after_seconds.is_some()
    }
}
