//! Finds the *counted* pods, which affect where a pod with topology spread constraints, anti-affinity or host ports can run. They
//! are the pods of its workload, and those that its scheduling rules may select.
//!
//! Equivalent nodes are normally evaluated once, as a [group](super::node_groups). If there are few counted pods, each of their
//! nodes is evaluated individually instead, as a *special* node. If there are many, the groups are split by the counted pods on
//! each node. That split is cached for the workload, since otherwise each replica of a large workload would go through all the
//! others.

use std::collections::BTreeMap;
use std::rc::Rc;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

use super::index::PodLabelIndex;
use super::memo::LruMemo;
use super::node_equivalence::NodeEquivalence;
use super::node_groups::NodeGroups;
use super::pod_summary::PodSummary;
use crate::node_criteria::NodeCriteria;
use crate::pod_fields;
use crate::surge::{Constraints, ReplicaSetOwner};

/// Up to this many counted pods, it is cheaper to evaluate their nodes individually than to split the groups, which takes a pass
/// over all nodes.
const FEW_PODS: usize = 32;

/// The pods that one pod's scheduling constraints count, before any drain.
pub(super) struct CountedPods {
    /// The positions of the pods in the [`PodLabelIndex`], keyed by their node's position. The key is `None` for unknown nodes.
    by_node: BTreeMap<Option<usize>, Vec<usize>>,
    pub(super) groups: Rc<NodeGroups>,
    /// The nodes that are evaluated individually, because counted pods run on them. Empty if the groups were split instead.
    pub(super) special: Vec<usize>,
}

/// The cache key of a [`CountedPods`]: everything that it depends on.
#[derive(PartialEq)]
struct CountedPodsKey {
    workload: Option<String>,
    namespace: String,
    node_labels: Vec<String>,
    constraints: Constraints,
}

/// The pods that are neither finished nor terminating.
pub(super) struct RunningPods<'a> {
    index: PodLabelIndex<'a>,
    large: LruMemo<CountedPodsKey, CountedPods>,
}

impl<'a> RunningPods<'a> {
    pub(super) const fn new(index: PodLabelIndex<'a>) -> Self {
        Self {
            index,
            large: LruMemo::new(),
        }
    }

    pub(super) fn counted_for(
        &self,
        pod: &Pod,
        constraints: &Constraints,
        criteria: &NodeCriteria<'_>,
        equivalence: &NodeEquivalence<'_>,
    ) -> Rc<CountedPods> {
        let mut counted = CountedPods {
            by_node: BTreeMap::new(),
            groups: equivalence.groups(criteria),
            special: Vec::new(),
        };
        if !constraints.depend_on_pods() {
            return Rc::new(counted);
        }
        let key = CountedPodsKey {
            workload: pod_fields::workload(pod),
            namespace: pod_fields::namespace(pod).to_owned(),
            node_labels: criteria.keys(),
            constraints: constraints.clone(),
        };
        if let Some(known) = self.large.get(&key) {
            return known;
        }
        let pods = self.candidates(pod, constraints);
        for (position, other) in pods.iter().filter(|(_, other)| !other.node.is_empty()) {
            counted
                .by_node
                .entry(equivalence.position(&other.node))
                .or_default()
                .push(*position);
        }
        if pods.len() <= FEW_PODS {
            counted.special = counted.by_node.keys().flatten().copied().collect();
            return Rc::new(counted);
        }
        counted.groups = Rc::new(self.split(&counted, constraints));
        self.large.insert(key, counted)
    }

    /// A superset of the pods that the selector matches, in one namespace or in all.
    pub(super) fn selected_by(
        &self,
        selector: &LabelSelector,
        namespace: Option<&str>,
    ) -> Vec<&'a PodSummary> {
        let positions = self.index.candidates(selector, namespace).into_iter();
        positions
            .filter_map(|pod| self.index.all.get(pod).copied())
            .collect()
    }

    /// The pods of this pod's workload, including itself.
    pub(super) fn replicas(&self, pod: &Pod) -> Vec<&'a PodSummary> {
        let positions = self.index.replicas(pod).iter();
        positions
            .filter_map(|pod| self.index.all.get(*pod).copied())
            .collect()
    }

    /// The counted pods on a node.
    pub(super) fn on(&self, counted: &CountedPods, node: Option<usize>) -> Vec<&'a PodSummary> {
        let positions = counted.by_node.get(&node).into_iter().flatten();
        positions
            .filter_map(|pod| self.index.all.get(*pod).copied())
            .collect()
    }

    /// The pods of the same workload, and those that the pod's scheduling rules may select, by their position in the index.
    fn candidates(&self, pod: &Pod, constraints: &Constraints) -> BTreeMap<usize, &'a PodSummary> {
        let within = constraints
            .anti_affinity(&pod.metadata)
            .is_within_namespace()
            .then(|| pod_fields::namespace(pod));
        let selected = constraints
            .selectors()
            .flat_map(|selector| self.index.candidates(selector, within));
        let all = selected.chain(self.index.replicas(pod).iter().copied());
        all.filter_map(|position| Some((position, *self.index.all.get(position)?)))
            .collect()
    }

    /// Splits the node groups, so that the nodes of a group run counted pods with the same namespaces and relevant labels.
    fn split(&self, counted: &CountedPods, constraints: &Constraints) -> NodeGroups {
        let mut keys = constraints.pod_label_keys();
        for key in ReplicaSetOwner::hash_labels() {
            keys.insert(key);
        }
        let read = |pod: &'a PodSummary| {
            let values: Vec<_> = keys.iter().map(|key| pod.labels().get(*key)).collect();
            (pod.namespace(), values)
        };
        NodeGroups::by(counted.groups.of_node.iter().enumerate().map(|(node, group)| {
            let mut pods: Vec<_> = self.on(counted, Some(node)).into_iter().map(read).collect();
            pods.sort_unstable();
            (group, pods)
        }))
    }
}
