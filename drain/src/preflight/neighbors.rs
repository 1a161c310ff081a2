//! Where other pods let a replacement run: beside those that its required affinity selects, and away from those whose required
//! anti-affinity selects it. The pod's own anti-affinity is one of its [`Constraints`](crate::surge::Constraints).
//!
//! See <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/scheduler/framework/plugins/interpodaffinity/filtering.go>.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use k8s_openapi::api::core::v1::{Namespace, Node, Pod, PodAffinityTerm};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::counted::RunningPods;
use super::index::SelectorIndex;
use super::pod_summary::{PodSummary, anti_affinity_terms};
use crate::anti_affinity::AntiAffinity;
use crate::leaves_last::affinity_terms;
use crate::{pod_fields, pods};

type Namespaces = BTreeMap<String, Namespace>;

/// A compiled term of an affinity or an anti-affinity. Both select pods in the same way.
struct Term<'a> {
    key: &'a str,
    rules: AntiAffinity<'a>,
    /// A node that has the topology key, since `rules` only tell which domains are taken.
    probe: Node,
}

impl<'a> Term<'a> {
    fn new(term: &'a PodAffinityTerm, owner: &'a ObjectMeta) -> Self {
        let mut probe = Node::default();
        probe.metadata.labels = Some([(term.topology_key.clone(), String::new())].into());
        Self {
            key: &term.topology_key,
            rules: AntiAffinity::new(slice::from_ref(term), owner),
            probe,
        }
    }

    fn selects(&self, pod: &ObjectMeta, namespaces: &Namespaces) -> bool {
        let taken = self
            .rules
            .taken_domains([(pod, &self.probe)], |name| namespaces.get(name));
        taken.contains(&self.probe)
    }
}

/// The running pods that have a required anti-affinity.
pub(super) struct RepellingPods<'a> {
    /// The replicas that share their terms.
    groups: Vec<Vec<&'a PodSummary>>,
    /// Each with the position of its group.
    terms: Vec<(Term<'a>, usize)>,
    index: SelectorIndex<'a>,
    /// The positions of the terms that can select pods of other namespaces.
    across_namespaces: Vec<usize>,
}

impl<'a> RepellingPods<'a> {
    pub(super) fn new(running: &[&'a PodSummary]) -> Self {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for &pod in running {
            if let Some(terms) = &pod.anti_affinity {
                let key = (
                    terms.as_ptr().addr(),
                    pod.namespace(),
                    pods::workload(&pod.metadata),
                );
                groups.entry(key).or_default().push(pod);
            }
        }
        let groups: Vec<Vec<&'a PodSummary>> = groups.into_values().collect();
        let (mut terms, mut required, mut across_namespaces) = (Vec::new(), Vec::new(), Vec::new());
        for (group, pod) in groups.iter().filter_map(|pods| pods.first().copied()).enumerate() {
            for wire in pod.anti_affinity.as_deref().unwrap_or_default() {
                let term = Term::new(wire, &pod.metadata);
                across_namespaces.extend((!term.rules.is_within_namespace()).then_some(terms.len()));
                let labels = wire
                    .label_selector
                    .as_ref()
                    .and_then(|all| all.match_labels.as_ref());
                required.push((pod.namespace(), labels));
                terms.push((term, group));
            }
        }
        Self {
            groups,
            terms,
            index: SelectorIndex::new(&required),
            across_namespaces,
        }
    }

    /// The pods that keep this pod out of their domains, each group with the topology key.
    fn of(&self, pod: &Pod, namespaces: &Namespaces) -> Vec<(&'a str, &[&'a PodSummary])> {
        // Replicas with the same terms repel each other, which the pod's own anti-affinity covers at less cost.
        let is_replica = |other: &&PodSummary| {
            other.namespace() == pod_fields::namespace(pod)
                && pods::workload(&pod.metadata)
                    .is_some_and(|own| pods::workload(&other.metadata) == Some(own))
                && other.anti_affinity.as_deref() == anti_affinity_terms(pod)
        };
        let mut positions = self.index.candidates(&pod.metadata);
        positions.extend(&self.across_namespaces);
        let terms = positions
            .into_iter()
            .filter_map(|position| self.terms.get(position));
        terms
            .filter(|(term, _)| term.selects(&pod.metadata, namespaces))
            .filter_map(|(term, group)| Some((term.key, self.groups.get(*group)?.as_slice())))
            .filter(|(_, pods)| !pods.first().is_some_and(is_replica))
            .collect()
    }
}

/// Where a pod runs at one point of a simulated drain.
pub(super) struct Whereabouts<'n> {
    /// Several for a DaemonSet's pod, whose copies run on the nodes that are added.
    pub(super) nodes: Vec<&'n Node>,
    /// Whether the drain moves the pod, so that its node is the scheduler's choice.
    pub(super) is_moving: bool,
}

/// The topology domains that other pods open or close to one replacement.
#[derive(Default)]
pub(super) struct Neighbors<'n> {
    /// The values of each topology key that the replacement must avoid.
    closed: BTreeMap<&'n str, BTreeSet<&'n str>>,
    /// The values of each topology key of which its node needs one. `None` allows any value.
    required: BTreeMap<&'n str, Option<BTreeSet<&'n str>>>,
    /// The nodes of the pods that open or close a domain.
    pub(super) hosts: Vec<&'n Node>,
    has_moving_target: bool,
}

fn label<'n>(node: &'n Node, key: &str) -> Option<&'n str> {
    Some(node.metadata.labels.as_ref()?.get(key)?)
}

impl<'n> Neighbors<'n> {
    pub(super) fn of(
        pod: &'n Pod,
        running: &'n RunningPods<'_>,
        repelling: &'n RepellingPods<'_>,
        namespaces: &Namespaces,
        locate: impl Fn(&PodSummary) -> Whereabouts<'n>,
    ) -> Self {
        let mut found = Self::default();
        for (key, pods) in repelling.of(pod, namespaces) {
            for node in pods.iter().flat_map(|other| locate(other).nodes) {
                found.closed.entry(key).or_default().extend(label(node, key));
                found.hosts.push(node);
            }
        }
        let wires: Vec<_> = pod.spec.iter().flat_map(affinity_terms).collect();
        let terms: Vec<_> = wires.iter().map(|wire| Term::new(wire, &pod.metadata)).collect();
        let Some((wire, first)) = wires.first().zip(terms.first()) else {
            return found;
        };
        // One pod has to satisfy all terms.
        let is_target = |other: &ObjectMeta| terms.iter().all(|term| term.selects(other, namespaces));
        let within = first
            .rules
            .is_within_namespace()
            .then(|| pod_fields::namespace(pod));
        let candidates = wire
            .label_selector
            .iter()
            .flat_map(|selector| running.selected_by(selector, within));
        let mut targets: Vec<&'n Node> = Vec::new();
        for place in candidates.filter(|other| is_target(&other.metadata)).map(&locate) {
            if place.is_moving {
                found.has_moving_target = true;
            } else {
                targets.extend(place.nodes);
            }
        }
        // The first pod of a workload that is attracted to itself may run anywhere.
        let is_first = targets.is_empty() && !found.has_moving_target && is_target(&pod.metadata);
        for term in &terms {
            let values = targets.iter().filter_map(|node| label(node, term.key));
            found
                .required
                .insert(term.key, (!is_first).then(|| values.collect()));
        }
        found.hosts.extend(targets);
        found
    }

    /// Drops the required affinity if the replacement might satisfy it beside a pod that moves too. Returns whether it might.
    pub(super) fn follow_moving_target(&mut self) -> bool {
        if self.has_moving_target {
            self.required.values_mut().for_each(|values| *values = None);
        }
        self.has_moving_target
    }

    pub(super) fn topology_keys(&self) -> impl Iterator<Item = &'n str> {
        self.closed.keys().chain(self.required.keys()).copied()
    }

    pub(super) fn attract_to(&self, node: &Node) -> bool {
        self.required.iter().all(|(key, values)| {
            label(node, key).is_some_and(|value| values.as_ref().is_none_or(|all| all.contains(value)))
        })
    }

    pub(super) fn repel_from(&self, node: &Node) -> bool {
        let mut closed = self.closed.iter();
        closed.any(|(key, values)| label(node, key).is_some_and(|value| values.contains(value)))
    }
}
