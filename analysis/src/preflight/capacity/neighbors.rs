//! Where other pods let a replacement run: beside those that its required affinity selects, and away from those whose required
//! anti-affinity selects it. The pod's own anti-affinity is one of its [`Constraints`](drydock_drain::surge::Constraints).
//!
//! See <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/scheduler/framework/plugins/interpodaffinity/filtering.go>.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;

use drydock_drain::leaves_last::affinity_terms;
use drydock_drain::placement::anti_affinity::AntiAffinity;
use drydock_drain::pods::{self, pod_fields};
use drydock_machinery::selector::Selector;
use k8s_openapi::api::core::v1::{Namespace, Node, Pod, PodAffinityTerm};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelectorRequirement, ObjectMeta};

use crate::preflight::input::index::{SelectorIndex, namespace};
use crate::preflight::input::pod_summary::{PodSummary, anti_affinity_terms};

pub(crate) type Namespaces = BTreeMap<String, Namespace>;

/// A compiled term of an affinity or an anti-affinity. Both select pods in the same way.
pub(crate) struct Term<'a> {
    key: &'a str,
    rules: AntiAffinity<'a>,
    /// A node that has the topology key, since `rules` only tell which domains are taken.
    probe: Node,
}

impl<'a> Term<'a> {
    pub(crate) fn new(term: &'a PodAffinityTerm, owner: &'a ObjectMeta) -> Self {
        let mut probe = Node::default();
        probe.metadata.labels = Some([(term.topology_key.clone(), String::new())].into());
        Self {
            key: &term.topology_key,
            rules: AntiAffinity::new(slice::from_ref(term), owner),
            probe,
        }
    }

    pub(crate) fn selects(&self, pod: &ObjectMeta, namespaces: &Namespaces) -> bool {
        let taken = self
            .rules
            .taken_domains([(pod, &self.probe)], |name| namespaces.get(name));
        taken.contains(&self.probe)
    }
}

/// The owner's namespace, unless the term can select pods of others.
pub(crate) fn only_namespace<'o>(term: &PodAffinityTerm, owner: &'o ObjectMeta) -> Option<&'o str> {
    let mut listed = term.namespaces.iter().flatten();
    Some(namespace(owner)).filter(|own| term.namespace_selector.is_none() && listed.all(|name| name == own))
}

/// A term that selects the same pods as this term of `owner`, whichever pod has it. It has no topology key.
pub(crate) fn ownerless(term: &PodAffinityTerm, owner: &ObjectMeta) -> PodAffinityTerm {
    let mut selector = term.label_selector.clone();
    for (keys, operator) in [
        (&term.match_label_keys, "In"),
        (&term.mismatch_label_keys, "NotIn"),
    ] {
        for key in keys.iter().flatten() {
            if let Some(selector) = &mut selector
                && let Some(value) = owner.labels.as_ref().and_then(|all| all.get(key))
            {
                let expressions = selector.match_expressions.get_or_insert_default();
                expressions.push(LabelSelectorRequirement {
                    key: key.clone(),
                    operator: operator.to_owned(),
                    values: Some(vec![value.clone()]),
                });
            }
        }
    }
    PodAffinityTerm {
        label_selector: selector,
        namespaces: only_namespace(term, owner)
            .map_or_else(|| term.namespaces.clone(), |own| Some(vec![own.to_owned()])),
        namespace_selector: term.namespace_selector.clone(),
        ..PodAffinityTerm::default()
    }
}

/// Whether `other` is a replica with the pod's own anti-affinity. Such replicas repel each other, which that anti-affinity covers.
fn is_twin(pod: &Pod, other: &PodSummary) -> bool {
    other.namespace() == pod_fields::namespace(pod)
        && pods::workload(&pod.metadata).is_some_and(|own| pods::workload(&other.metadata) == Some(own))
        && other.anti_affinity.as_deref() == anti_affinity_terms(pod)
}

/// A term of a required anti-affinity, and the running pods that have it.
pub(crate) struct RepellingTerm<'a> {
    term: Term<'a>,
    /// Their positions, in order.
    pub(crate) pods: Vec<usize>,
    /// One of the pods, if they are all replicas with the same terms.
    only: Option<&'a PodSummary>,
}

/// The running pods that have a required anti-affinity.
pub(crate) struct RepellingPods<'a> {
    terms: Vec<RepellingTerm<'a>>,
    index: SelectorIndex<'a>,
}

impl<'a> RepellingPods<'a> {
    pub(crate) fn new(running: &[&'a PodSummary]) -> Self {
        let mut replicas = BTreeMap::new();
        for (position, &pod) in running.iter().enumerate() {
            if let Some(terms) = &pod.anti_affinity {
                let key = (
                    terms.as_ptr().addr(),
                    pod.namespace(),
                    pods::workload(&pod.metadata),
                );
                replicas.entry(key).or_insert((pod, Vec::new())).1.push(position);
            }
        }
        let (mut terms, mut selectors, mut known) =
            (Vec::<RepellingTerm<'a>>::new(), Vec::new(), BTreeMap::new());
        for (pod, positions) in replicas.into_values() {
            for wire in pod.anti_affinity.as_deref().unwrap_or_default() {
                // A term is neither ordered nor hashable, but its text is.
                let key = (
                    &wire.topology_key,
                    format!("{:?}", ownerless(wire, &pod.metadata)),
                );
                if let Some(same) = terms.get_mut(*known.entry(key).or_insert(selectors.len())) {
                    same.pods.extend(&positions);
                    same.only = None;
                    continue;
                }
                let within = only_namespace(wire, &pod.metadata).unwrap_or(SelectorIndex::ANY_NAMESPACE);
                // A term with an invalid selector counts as selecting every pod.
                let selector = wire.label_selector.as_ref();
                let selector = selector.map(|one| Selector::try_from(one).map_or(&pods::EVERY_POD, |_| one));
                selectors.push((within, selector));
                terms.push(RepellingTerm {
                    term: Term::new(wire, &pod.metadata),
                    pods: positions.clone(),
                    only: Some(pod),
                });
            }
        }
        for term in &mut terms {
            term.pods.sort_unstable();
            term.pods.dedup();
        }
        Self {
            terms,
            index: SelectorIndex::of_selectors(selectors),
        }
    }

    /// The rules that tie a replacement of the pod to other pods.
    pub(crate) fn rules(&'a self, pod: &'a Pod, namespaces: &Namespaces) -> NeighborRules<'a> {
        let positions = self.index.candidates(&pod.metadata).into_iter();
        let terms = positions.filter_map(|position| Some((position, self.terms.get(position)?)));
        let repelling = terms.filter(|(_, one)| {
            !one.only.is_some_and(|other| is_twin(pod, other)) && one.term.selects(&pod.metadata, namespaces)
        });
        NeighborRules {
            repelling: repelling.collect(),
            affinity: pod.spec.iter().flat_map(affinity_terms).collect(),
        }
    }
}

/// What draws one replacement to other pods, or keeps it from them.
#[derive(Default)]
pub(crate) struct NeighborRules<'n> {
    /// The terms of other pods that select the pod, each with a number that identifies it.
    pub(crate) repelling: Vec<(usize, &'n RepellingTerm<'n>)>,
    /// The pod's required affinity. One pod has to satisfy all terms.
    pub(crate) affinity: Vec<&'n PodAffinityTerm>,
}

impl<'n> NeighborRules<'n> {
    pub(crate) const fn is_empty(&self) -> bool {
        self.repelling.is_empty() && self.affinity.is_empty()
    }

    pub(crate) fn topology_keys(&self) -> impl Iterator<Item = &'n str> {
        let own = self.affinity.iter().map(|term| term.topology_key.as_str());
        own.chain(self.repelling.iter().map(|(_, one)| one.term.key))
    }
}

/// Where a pod runs at one point of a simulated drain.
pub(crate) struct Whereabouts<'n> {
    /// Several for a DaemonSet's pod, whose copies run on the nodes that are added.
    pub(crate) nodes: Vec<&'n Node>,
    /// Whether the drain moves the pod, so that its node is the scheduler's choice.
    pub(crate) is_moving: bool,
}

/// The topology domains that other pods open or close to one replacement.
#[derive(Default)]
pub(crate) struct Neighbors<'n> {
    /// The values of each topology key that the replacement must avoid.
    closed: BTreeMap<&'n str, BTreeSet<&'n str>>,
    /// The values of each topology key of which its node needs one. `None` allows any value.
    required: BTreeMap<&'n str, Option<BTreeSet<&'n str>>>,
    has_moving_target: bool,
}

fn label<'n>(node: &'n Node, key: &str) -> Option<&'n str> {
    Some(node.metadata.labels.as_ref()?.get(key)?)
}

impl<'n> Neighbors<'n> {
    /// `others` must include the pods that `rules` are about, each with its position. The result holds for the nodes of which
    /// all such pods are given, and for their domains if equivalent nodes stand for the rest.
    pub(crate) fn of(
        pod: &'n Pod,
        rules: &NeighborRules<'n>,
        others: &[(usize, &PodSummary)],
        namespaces: &Namespaces,
        locate: impl Fn(&PodSummary) -> Whereabouts<'n>,
    ) -> Self {
        let mut found = Self::default();
        for (_, RepellingTerm { term, pods, .. }) in &rules.repelling {
            let repelling = others
                .iter()
                .filter(|(position, other)| pods.binary_search(position).is_ok() && !is_twin(pod, other));
            let nodes = repelling.flat_map(|(_, other)| locate(other).nodes);
            let closed = found.closed.entry(term.key).or_default();
            closed.extend(nodes.filter_map(|node| label(node, term.key)));
        }
        if rules.affinity.is_empty() {
            return found;
        }
        let terms: Vec<_> = rules
            .affinity
            .iter()
            .map(|wire| Term::new(wire, &pod.metadata))
            .collect();
        let is_target = |other: &ObjectMeta| terms.iter().all(|term| term.selects(other, namespaces));
        let candidates = others.iter().map(|(_, other)| *other);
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
        found
    }

    /// Drops the required affinity if the replacement might satisfy it beside a pod that moves too. Returns whether it might.
    pub(crate) fn follow_moving_target(&mut self) -> bool {
        if self.has_moving_target {
            self.required.values_mut().for_each(|values| *values = None);
        }
        self.has_moving_target
    }

    pub(crate) fn attract_to(&self, node: &Node) -> bool {
        self.required.iter().all(|(key, values)| {
            label(node, key).is_some_and(|value| values.as_ref().is_none_or(|all| all.contains(value)))
        })
    }

    pub(crate) fn repel_from(&self, node: &Node) -> bool {
        let mut closed = self.closed.iter();
        closed.any(|(key, values)| label(node, key).is_some_and(|value| values.contains(value)))
    }
}
