//! Finds the *counted* pods, which affect where a pod can run: those that its topology spread constraints, affinity and
//! anti-affinity may select, those whose anti-affinity selects it, and its own replicas.
//!
//! Equivalent nodes are normally evaluated once, as a [group](super::node_groups). If a rule counts few pods, each of their nodes
//! is evaluated individually instead, as a *special* node. If it counts many, they are a *crowd*, and the groups are split by how
//! many of the crowd each node runs. That split is shared by all pods that count the same crowds, since otherwise each would go
//! through all the others.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use drydock_drain::placement::node_criteria::NodeCriteria;
use drydock_drain::pods::pod_fields;
use drydock_drain::surge::{Constraints, ReplicaSetOwner};
use k8s_openapi::api::core::v1::{Pod, PodAffinityTerm};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::neighbors::{Namespaces, NeighborRules, Term, only_namespace, ownerless};
use super::node_equivalence::NodeEquivalence;
use super::node_groups::NodeGroups;
use crate::preflight::input::index::PodLabelIndex;
use crate::preflight::input::memo::LruMemo;
use crate::preflight::input::pod_summary::{PodSummary, anti_affinity_terms};

/// Up to this many counted pods, it is cheaper to evaluate their nodes individually than to split the groups, which takes a pass
/// over all nodes.
const FEW_PODS: usize = 32;
/// How many splits are cached. A crowd has more than the cluster's pods divided by this number, so every workload's split fits.
const MAX_SPLITS: usize = 1024;

/// The pods that one pod's scheduling rules count, before any drain.
pub(crate) struct CountedPods {
    pub(crate) groups: Rc<NodeGroups>,
    /// The positions of the pods of the rules that count few. Their nodes must be treated as special.
    pub(crate) few: BTreeSet<usize>,
    /// Whether a rule counts a crowd, so that any node may run counted pods.
    pub(crate) has_crowd: bool,
}

/// Many counted pods. Each variant has everything that decides which pods they are, and what rules read of them.
#[derive(PartialEq)]
enum Crowd {
    Replicas {
        workload: Option<String>,
        namespace: String,
        template: Option<(&'static str, String)>,
        anti_affinity: Option<Vec<PodAffinityTerm>>,
    },
    /// The pods that have the repelling term with this number.
    Repelling(usize),
    /// The pods that all of these [`ownerless`] terms select.
    Selected(Vec<PodAffinityTerm>),
}

/// The crowds, and the [keys](NodeCriteria::keys) of the groups that they split.
type SplitKey = (Rc<[Crowd]>, Vec<(String, bool)>);

/// The pods that are neither finished nor terminating.
pub(crate) struct RunningPods<'a> {
    pub(crate) index: PodLabelIndex<'a>,
    /// The positions of the scheduled pods, by their node's position. The key is `None` for unknown nodes.
    by_node: BTreeMap<Option<usize>, Vec<usize>>,
    namespaces: &'a Namespaces,
    splits: LruMemo<SplitKey, NodeGroups, MAX_SPLITS>,
}

impl<'a> RunningPods<'a> {
    pub(crate) fn new(
        index: PodLabelIndex<'a>,
        equivalence: &NodeEquivalence<'_>,
        namespaces: &'a Namespaces,
    ) -> Self {
        let mut by_node = BTreeMap::<_, Vec<_>>::new();
        for (position, pod) in index
            .all
            .iter()
            .enumerate()
            .filter(|(_, pod)| !pod.node.is_empty())
        {
            by_node
                .entry(equivalence.position(&pod.node))
                .or_default()
                .push(position);
        }
        Self {
            index,
            by_node,
            namespaces,
            splits: LruMemo::new(),
        }
    }

    fn are_few(&self, pods: usize) -> bool {
        pods <= FEW_PODS.max(self.index.all.len() / MAX_SPLITS)
    }

    pub(crate) fn counted_for(
        &self,
        pod: &Pod,
        constraints: &Constraints,
        rules: &NeighborRules<'_>,
        criteria: &NodeCriteria<'_>,
        equivalence: &NodeEquivalence<'_>,
    ) -> CountedPods {
        let (mut few, mut crowds, owner) = (BTreeSet::new(), Vec::new(), &pod.metadata);
        let replicas = constraints.depend_on_pods().then(|| self.index.replicas(pod));
        match replicas.unwrap_or_default() {
            all if self.are_few(all.len()) => few.extend(all),
            _ => crowds.push(Crowd::Replicas {
                workload: pod_fields::workload(pod),
                namespace: pod_fields::namespace(pod).to_owned(),
                template: ReplicaSetOwner::template_label(owner).map(|(key, hash)| (key, hash.to_owned())),
                anti_affinity: anti_affinity_terms(pod).map(<[_]>::to_vec),
            }),
        }
        for (number, term) in &rules.repelling {
            if self.are_few(term.pods.len()) {
                few.extend(&term.pods);
            } else {
                crowds.push(Crowd::Repelling(*number));
            }
        }
        for spread in constraints.all_spreads() {
            let term = PodAffinityTerm {
                label_selector: spread.label_selector.clone(),
                match_label_keys: spread.match_label_keys.clone(),
                ..PodAffinityTerm::default()
            };
            crowds.extend(self.select(&[&term], owner, &mut few));
        }
        for term in constraints.anti_affinity_terms() {
            crowds.extend(self.select(&[term], owner, &mut few));
        }
        crowds.extend(self.select(&rules.affinity, owner, &mut few));
        let (mut groups, has_crowd) = (equivalence.groups(criteria), !crowds.is_empty());
        if has_crowd {
            let crowds: Rc<[Crowd]> = crowds.into();
            let key = (Rc::clone(&crowds), criteria.keys());
            groups = self
                .splits
                .get_or_insert_with(key, || self.split(&groups, &crowds, pod, rules));
        }
        CountedPods {
            groups,
            few,
            has_crowd,
        }
    }

    /// Adds the pods that all `terms` may select to `few`, or returns them as a crowd.
    fn select(
        &self,
        terms: &[&PodAffinityTerm],
        owner: &ObjectMeta,
        few: &mut BTreeSet<usize>,
    ) -> Option<Crowd> {
        let first = terms.first()?;
        let narrowed = ownerless(first, owner).label_selector?;
        let candidates = self.index.candidates(&narrowed, only_namespace(first, owner));
        if self.are_few(candidates.count()) {
            few.extend(candidates.positions());
            return None;
        }
        Some(Crowd::Selected(
            terms.iter().map(|term| ownerless(term, owner)).collect(),
        ))
    }

    /// The positions of the pods on a node.
    pub(crate) fn on(&self, node: Option<usize>) -> &[usize] {
        self.by_node.get(&node).map_or(&[], Vec::as_slice)
    }

    /// Splits the node groups, so that the nodes of a group run as many pods of each combination of `crowds`.
    fn split(
        &self,
        groups: &NodeGroups,
        crowds: &[Crowd],
        pod: &Pod,
        rules: &NeighborRules<'_>,
    ) -> NodeGroups {
        let mut memberships = BTreeMap::<usize, BTreeSet<_>>::new();
        for (index, crowd) in crowds.iter().enumerate() {
            for (position, traits) in self.members(crowd, pod, rules) {
                memberships.entry(position).or_default().insert((index, traits));
            }
        }
        let mut by_node = BTreeMap::<&str, Vec<_>>::new();
        for (position, crowds) in memberships {
            if let Some(other) = self.index.at(position) {
                by_node.entry(&other.node).or_default().push(crowds);
            }
        }
        groups.split(|node| {
            let first = self.on(Some(node)).first().and_then(|pod| self.index.at(*pod));
            let mut pods = first
                .and_then(|pod| by_node.remove(&*pod.node))
                .unwrap_or_default();
            pods.sort_unstable();
            pods
        })
    }

    /// The positions of a crowd's pods. With a replica come whether it has the template of `pod`, and whether its anti-affinity.
    fn members(&self, crowd: &Crowd, pod: &Pod, rules: &NeighborRules<'_>) -> Vec<(usize, [bool; 2])> {
        let plain = |position| (position, [false; 2]);
        match crowd {
            Crowd::Replicas {
                template,
                anti_affinity,
                ..
            } => {
                let traits = |other: &PodSummary| {
                    [
                        template
                            .iter()
                            .any(|(key, hash)| other.labels().get(*key) == Some(hash)),
                        other.anti_affinity.as_deref() == anti_affinity.as_deref(),
                    ]
                };
                let replicas = self.index.replicas(pod).iter();
                replicas
                    .filter_map(|&one| Some((one, traits(self.index.at(one)?))))
                    .collect()
            }
            Crowd::Repelling(number) => {
                let terms = rules.repelling.iter().filter(|(own, _)| own == number);
                terms
                    .flat_map(|(_, term)| term.pods.iter().copied())
                    .map(plain)
                    .collect()
            }
            Crowd::Selected(wires) => {
                let nobody = ObjectMeta::default();
                let terms: Vec<_> = wires.iter().map(|wire| Term::new(wire, &nobody)).collect();
                let is_selected = |one: &usize| {
                    let selects = |other: &PodSummary| {
                        terms
                            .iter()
                            .all(|term| term.selects(&other.metadata, self.namespaces))
                    };
                    self.index.at(*one).is_some_and(selects)
                };
                let candidates = wires.first().and_then(|first| {
                    let within = match first.namespaces.as_deref() {
                        Some([only]) if first.namespace_selector.is_none() => Some(only.as_str()),
                        _ => None,
                    };
                    Some(self.index.candidates(first.label_selector.as_ref()?, within))
                });
                candidates
                    .unwrap_or_default()
                    .positions()
                    .filter(is_selected)
                    .map(plain)
                    .collect()
            }
        }
    }
}
