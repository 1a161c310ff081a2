//! The planner's input with its list indexes resolved: each NodeMaintenance with its nodes, and each node with its pods and the
//! maintenances that drain it. The rest of the planner uses typed IDs instead of the indexes in [`ClusterState`].
//!
//! A node's *record* is the annotation that stores the progress of its drain. An *entry* is a step of a drain plan, and a pod is
//! *targeted* once its node has reached an entry that matches it. A *request* is an EvictionRequest.

use std::collections::HashMap;
use std::ops::Deref;

use drydock_client::nodemaintenance::Stage;
use drydock_drain::plan::{
    DrainRules, PlanEntry, PlanPosition, Protection, TargetedFrom, entries, protectors, targeted_from,
};
use jiff::Timestamp;

use super::ids::{ByMaintenance, ByNode, ByPod, MaintenanceId, NodeId, PodId, Table};
use crate::cache::node_state::{NodeRecord, RecordedMaintenance};
use crate::controllers::nodemaintenance::model::{
    self, ClusterState, NodeFacts, PodFacts, RecordSource, RequestFacts,
};

/// The maintenances, nodes and pods to plan for.
#[derive(Debug)]
pub(super) struct Cluster<'a> {
    pub(super) state: &'a ClusterState,
    /// Sorted by age, the oldest first.
    pub(super) maintenances: ByMaintenance<Maintenance<'a>>,
    pub(super) nodes: ByNode<Node<'a>>,
    pub(super) pods: ByPod<Pod<'a>>,
    /// By name: the maintenances in the records of all nodes.
    pub(super) recorded: HashMap<&'a str, Vec<&'a RecordedMaintenance>>,
    /// The nodes that are cordoned or tainted, but have no stored record.
    pub(super) unrecorded: Vec<&'a NodeFacts>,
}

/// A maintenance at any stage.
#[derive(Debug)]
pub(super) struct Maintenance<'a> {
    pub(super) id: MaintenanceId,
    /// Its index in `ClusterState::maintenances`.
    pub(super) position: usize,
    pub(super) facts: &'a model::Maintenance,
    /// The nodes that it selects, ascending.
    pub(super) nodes: Vec<NodeId>,
}

/// A maintenance that drains a node.
#[derive(Debug, Clone, Copy)]
pub(super) struct Drain<'a> {
    pub(super) id: MaintenanceId,
    pub(super) facts: &'a model::Maintenance,
}

#[derive(Debug)]
pub(super) struct Node<'a> {
    pub(super) id: NodeId,
    pub(super) facts: &'a NodeFacts,
    pub(super) pods: Vec<Pod<'a>>,
    /// The maintenances that drain the node, the oldest first.
    pub(super) drains: Vec<Drain<'a>>,
    /// When the earliest of `drains` began.
    pub(super) drain_start: Option<Timestamp>,
    /// The node's record, if this plan continues from the progress in it. `None` if the node has no record, or if its drain
    /// starts again from the first entry (see `resume`).
    pub(super) resumed: Option<&'a NodeRecord>,
    /// The entries that the node has already reached, according to `resumed`.
    pub(super) recorded_targets: Vec<PlanEntry>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Pod<'a> {
    pub(super) id: PodId,
    /// Its index in `ClusterState::pods`.
    pub(super) position: usize,
    pub(super) node: NodeId,
    pub(super) facts: &'a PodFacts,
    pub(super) request: Option<&'a RequestFacts>,
}

impl<'a> Cluster<'a> {
    pub(super) fn new(state: &'a ClusterState) -> Self {
        let mut nodes: ByNode<Node<'a>> = Table::build(state.nodes.iter(), |id, facts| Node {
            id,
            facts,
            pods: Vec::new(),
            drains: Vec::new(),
            drain_start: None,
            resumed: None,
            recorded_targets: Vec::new(),
        });
        let mut by_age: Vec<_> = state.maintenances.iter().enumerate().collect();
        by_age.sort_by(|(_, a), (_, b)| (a.created, &a.name).cmp(&(b.created, &b.name)));
        let maintenances = Table::build(by_age.into_iter(), |id, (position, facts)| Maintenance {
            id,
            position,
            facts,
            nodes: facts.nodes.iter().filter_map(|node| nodes.id_at(*node)).collect(),
        });
        let bound = state.pods.iter().enumerate();
        let bound = bound.filter_map(|(position, facts)| Some((position, facts, nodes.id_at(facts.node)?)));
        let pods = Table::build(bound, |id, (position, facts, node)| Pod {
            id,
            position,
            node,
            facts,
            request: state.requests.get(&facts.uid).map(|request| &**request),
        });
        for pod in pods.iter() {
            nodes[pod.node].pods.push(*pod);
        }
        for maintenance in maintenances.iter().filter(|one| one.is_draining()) {
            for node in &maintenance.nodes {
                nodes[*node].drains.push(maintenance.as_drain());
            }
        }
        for id in nodes.map(|node| node.id).iter() {
            nodes[*id].resume();
        }
        let mut recorded: HashMap<_, Vec<_>> = HashMap::new();
        for one in state
            .nodes
            .iter()
            .flat_map(|node| &node.record)
            .flat_map(|record| &record.maintenances)
        {
            recorded.entry(one.name.as_str()).or_default().push(one);
        }
        let held = state
            .nodes
            .iter()
            .filter(|node| node.is_tainted || node.is_unschedulable);
        let unrecorded =
            held.filter(|node| node.record.is_none() || node.record_source == RecordSource::Recovered);
        Self {
            recorded,
            unrecorded: unrecorded.collect(),
            state,
            maintenances,
            nodes,
            pods,
        }
    }
}

impl<'a> Maintenance<'a> {
    pub(super) fn selects(&self, node: NodeId) -> bool {
        self.nodes.binary_search(&node).is_ok()
    }

    pub(super) fn as_drain(&self) -> Drain<'a> {
        Drain {
            id: self.id,
            facts: self.facts,
        }
    }
}

impl<'a> Node<'a> {
    /// Continues from the progress in the node's record.
    ///
    /// If all earlier drains of the node had a `podSelector`, a new drain starts from its first entry instead. Continuing could
    /// evict at once the pods that the earlier drains left out, including storage and network agents.
    fn resume(&mut self) {
        self.drain_start = self
            .drains
            .iter()
            .filter_map(|drain| drain.facts.drain_start())
            .min();
        let record = self.facts.record.as_ref();
        self.resumed = record.filter(|record| !record.is_selective || !self.has_new_drain());
        self.recorded_targets = self.resumed.map_or_default(|record| entries(&record.targets));
    }

    /// Whether a maintenance drains the node, but the node's record does not list that maintenance in the stage Drain yet.
    pub(super) fn has_new_drain(&self) -> bool {
        self.drains.iter().any(|drain| {
            let mut named = self.facts.record.iter().flat_map(|record| &record.maintenances);
            !named.any(|one| one.is(&drain.facts.name, &drain.facts.uid) && one.stage == Stage::Drain)
        })
    }

    /// The entry of the drain plan that the node had reached before this plan.
    pub(super) fn resumed_entry(&self) -> Option<&'a PlanPosition> {
        self.resumed?.reached.as_ref()
    }

    /// Since when the node's drain has been stalled, according to its record. A drain is stalled while every targeted pod that is
    /// left is blocked by a PDB, waits for a backoff after being recreated, or belongs to an EvictionHook's Job.
    pub(super) fn stalled_since(&self) -> Option<Timestamp> {
        Some(self.resumed?.stalled_since.as_ref()?.0)
    }

    /// The node's record, if any maintenance drains the node.
    pub(super) fn drain_record(&self) -> Option<&'a NodeRecord> {
        self.facts.record.as_ref().filter(|_| !self.drains.is_empty())
    }

    /// The drain plans and options of the maintenances that drain the node.
    pub(super) fn rules(&self) -> impl Iterator<Item = &'a DrainRules> + Clone {
        self.drains.iter().map(|drain| &*drain.facts.rules)
    }

    /// The maintenances that drain the node, and either evict the pod or are blocked by it.
    pub(super) fn drains_covering(&self, pod: Pod<'a>) -> impl Iterator<Item = &'a model::Maintenance> {
        let drains = self.drains.iter().map(|drain| drain.facts);
        drains.filter(move |one| one.rules.must_remove(&pod.profile()))
    }

    /// The oldest of the node's maintenances that forbids the pod's eviction, and why.
    pub(super) fn protector(&self, pod: Pod<'_>) -> Option<(&'a model::Maintenance, Protection)> {
        let drains = self.drains.iter().map(|drain| (&*drain.facts.rules, drain.facts));
        protectors(&pod.profile(), drains).next()
    }

    /// The entry that the node must reach for the pod to be targeted; `None` if the node's drains leave the pod alone.
    pub(super) fn targeted_from(&self, pod: Pod<'_>) -> Option<TargetedFrom> {
        targeted_from(&pod.profile(), &self.recorded_targets, self.rules())
    }

    /// Whether the pod was created after the drain of the node began.
    pub(super) fn is_successor(&self, pod: Pod<'_>) -> bool {
        pod.created
            .zip(self.drain_start)
            .is_some_and(|(created, start)| created > start)
    }
}

impl Pod<'_> {
    /// Whether the pod has an unfinished request from a maintenance.
    pub(super) fn is_requested(&self) -> bool {
        self.request.is_some_and(RequestFacts::is_active_for_maintenance)
    }

    /// The reason why the pod's request is blocked, if it is an unfinished request from a maintenance.
    pub(super) fn blocked_reason(&self) -> Option<&str> {
        let request = self.request.filter(|one| one.is_active_for_maintenance())?;
        Some(&request.obstacle.as_ref()?.reason)
    }
}

impl Deref for Maintenance<'_> {
    type Target = model::Maintenance;

    fn deref(&self) -> &Self::Target {
        self.facts
    }
}

impl Deref for Node<'_> {
    type Target = NodeFacts;

    fn deref(&self) -> &NodeFacts {
        self.facts
    }
}

impl Deref for Pod<'_> {
    type Target = PodFacts;

    fn deref(&self) -> &PodFacts {
        self.facts
    }
}
