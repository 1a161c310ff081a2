//! A sorted list of all nodes, each with the `NodeFacts` that the planner of NodeMaintenances reads. The list is kept between
//! reconciliations, so that facts are recomputed only for the nodes that have changed.

use std::collections::HashMap;
use std::sync::Arc;

use drydock_client::nodemaintenance::{EXCLUDE_FROM_LOAD_BALANCERS_LABEL, HELD_LABEL};
use drydock_drain::maintenance::node_release::released_from;
use drydock_drain::nodes::load_balancers::{exclusion_changes, is_excluded};
use drydock_drain::nodes::{AUTOSCALER_TAINT, is_cordoned};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;

use super::model::{LoadBalancing, NodeFacts, RecordSource};
use crate::cache::node_state::{self, OutdatedMetadata};
use crate::cache::stores::is_ready;
use crate::runtime::informer::Change;

/// The nodes, sorted by name.
#[derive(Debug, Default)]
pub(super) struct SortedNodes {
    pub(super) objects: Vec<Arc<Node>>,
    /// The facts of each node, with the same indexes as `objects`.
    pub(super) facts: Vec<NodeFacts>,
    /// The same nodes in the store's order. That order seldom changes, so comparing these pointers pairwise with the store's next
    /// list finds the few changed nodes.
    listed: Vec<Arc<Node>>,
}

/// The index of the named node in `nodes`, which is sorted by name.
pub(super) fn position(nodes: &[NodeFacts], name: &str) -> Option<usize> {
    nodes.binary_search_by(|node| node.name.as_str().cmp(name)).ok()
}

/// What an update of [`SortedNodes`] means for lists of selected nodes.
#[derive(Debug)]
pub(super) struct NodeChanges {
    /// By its former index: the index of each node that still exists and has the same labels.
    pub(super) kept: Vec<Option<usize>>,
    /// The ascending indexes of the other nodes, which are new or relabeled.
    pub(super) unmatched: Vec<usize>,
}

impl NodeChanges {
    /// Both lists must be sorted by name.
    fn between(before: &[Arc<Node>], after: &[Arc<Node>]) -> Self {
        let (mut kept, mut unmatched) = (vec![None; before.len()], Vec::new());
        let mut before = before.iter().zip(&mut kept).peekable();
        for (index, new) in after.iter().enumerate() {
            let name = &new.metadata.name;
            while before.next_if(|(old, _)| old.metadata.name < *name).is_some() {}
            match before.next_if(|(old, _)| old.metadata.name == *name) {
                Some((old, kept)) if Arc::ptr_eq(old, new) || old.labels() == new.labels() => {
                    *kept = Some(index);
                }
                _ => unmatched.push(index),
            }
        }
        Self { kept, unmatched }
    }
}

impl SortedNodes {
    /// Replaces the nodes with the store's current list.
    pub(super) fn update(&mut self, listed: Vec<Arc<Node>>) -> NodeChanges {
        let (sorted, before) = (self.objects.clone(), std::mem::replace(&mut self.listed, listed));
        if self.update_in_place(&before).is_none() {
            let pointers = self.objects.iter().map(Arc::as_ptr);
            let mut known: HashMap<_, _> = pointers.zip(std::mem::take(&mut self.facts)).collect();
            let mut objects = self.listed.clone();
            objects.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
            let facts = |node: &Arc<Node>| known.remove(&Arc::as_ptr(node)).unwrap_or_else(|| facts_of(node));
            self.facts = objects.iter().map(facts).collect();
            self.objects = objects;
        }
        NodeChanges::between(&sorted, &self.objects)
    }

    /// `None` if the list has to be rebuilt, because a node was added or removed.
    fn update_in_place(&mut self, before: &[Arc<Node>]) -> Option<()> {
        if before.len() != self.listed.len() {
            return None;
        }
        let pairs = self.listed.iter().zip(before);
        for (new, _) in pairs.filter(|(new, old)| !Arc::ptr_eq(new, old)) {
            let index = position(&self.facts, new.metadata.name.as_deref().unwrap_or_default())?;
            *self.objects.get_mut(index)? = Arc::clone(new);
            *self.facts.get_mut(index)? = facts_of(new);
        }
        Some(())
    }
}

/// Whether the node still has an annotation, taint or label that a maintenance has written.
pub(super) fn has_maintenance_leftovers(node: &NodeFacts) -> bool {
    node.record.is_some()
        || node.is_tainted
        || node.stale_metadata != OutdatedMetadata::default()
        || node.record_source == RecordSource::Corrupt
        || node.load_balancing == LoadBalancing::Excluded
}

/// Whether the node has such leftovers, or the annotation of a forced release.
pub(super) fn may_need_cleanup(node: &Node) -> bool {
    let facts = facts_of(node);
    has_maintenance_leftovers(&facts) || !facts.released_from.is_empty()
}

/// Whether the update leaves the cached node's spec, status, labels and annotations as they were, and neither deletes nor
/// replaces the node. True for a kubelet's heartbeat, because the cache drops the heartbeat times.
pub(super) fn is_unchanged(change: &Change<Node>) -> bool {
    matches!((&change.old, &change.new), (Some(old), Some(new))
        if old.spec == new.spec
            && old.status == new.status
            && old.metadata.uid == new.metadata.uid
            && old.metadata.deletion_timestamp == new.metadata.deletion_timestamp
            && old.metadata.labels == new.metadata.labels
            && old.metadata.annotations == new.metadata.annotations)
}

/// Whether load balancers may use the node.
///
/// The cloud providers' service controller ignores a cordon. It leaves out a node that is labeled for exclusion, is being
/// deleted, or has Cluster Autoscaler's taint. An unready node is ineligible here too, because it may not forward traffic.
/// <https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/cloud-provider/controllers/service/controller.go>
fn load_balancing(node: &Node) -> LoadBalancing {
    let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
    if is_excluded(node) {
        LoadBalancing::Excluded
    } else if node.labels().contains_key(EXCLUDE_FROM_LOAD_BALANCERS_LABEL) {
        LoadBalancing::LabeledByOthers
    } else if !is_ready(node)
        || node.metadata.deletion_timestamp.is_some()
        || taints.any(|taint| taint.key == AUTOSCALER_TAINT)
    {
        LoadBalancing::Ineligible
    } else {
        LoadBalancing::Target
    }
}

fn facts_of(object: &Node) -> NodeFacts {
    let record = node_state::record(object);
    let is_labeled = object
        .metadata
        .labels
        .iter()
        .any(|all| all.contains_key(HELD_LABEL));
    let is_outdated = !exclusion_changes(object, is_excluded(object)).is_empty()
        || !node_state::protection_changes(object, record.as_ref()).is_empty();
    NodeFacts {
        released_from: released_from(object).map(str::to_owned).collect(),
        stale_metadata: OutdatedMetadata {
            labels_or_protection: is_labeled != node_state::is_under_maintenance(object) || is_outdated,
            released_annotation: false,
        },
        record_source: if record.is_none() && node_state::is_under_maintenance(object) {
            RecordSource::Corrupt
        } else {
            RecordSource::Annotation
        },
        name: object.metadata.name.clone().unwrap_or_default(),
        uid: object.metadata.uid.clone().unwrap_or_default(),
        is_unschedulable: is_cordoned(object),
        is_tainted: node_state::is_tainted(object),
        is_unready: !is_ready(object),
        unused_volumes: Vec::new(),
        agent: None,
        unconfirmed: None,
        load_balancing: load_balancing(object),
        record,
    }
}
