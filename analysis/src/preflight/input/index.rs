//! Lookups that are built once, so that a prediction does not scan the cluster for each pod.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use drydock_drain::pods::{self, pod_fields};
use k8s_openapi::api::core::v1::{Pod, Service};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};

use super::pod_summary::PodSummary;

type Labels = BTreeMap<String, String>;
/// The key and the value of a label.
type Label<'a> = (&'a str, &'a str);
pub(crate) type ByNamespace<'a, T> = BTreeMap<&'a str, Vec<&'a T>>;

pub(crate) fn namespace(object: &ObjectMeta) -> &str {
    object.namespace.as_deref().unwrap_or_default()
}

pub(crate) fn by_namespace<'a, T>(
    objects: impl IntoIterator<Item = &'a T>,
    metadata: fn(&T) -> &ObjectMeta,
) -> ByNamespace<'a, T> {
    let mut all = ByNamespace::new();
    for object in objects {
        all.entry(namespace(metadata(object))).or_default().push(object);
    }
    all
}

pub(crate) fn pairs(labels: Option<&Labels>) -> impl Iterator<Item = Label<'_>> {
    let all = labels.into_iter().flatten();
    all.map(|(key, value)| (key.as_str(), value.as_str()))
}

/// Something that a selector can require of a pod, and by which pods can be looked up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Mark<'a> {
    Label(Label<'a>),
    Key(&'a str),
    /// Every pod has this mark.
    Any,
}

fn marks(labels: Option<&Labels>) -> impl Iterator<Item = Mark<'_>> {
    let own = pairs(labels).flat_map(|label| [Mark::Label(label), Mark::Key(label.0)]);
    own.chain([Mark::Any])
}

/// The marks of which a selected pod has at least one.
type Demand<'a> = Vec<Mark<'a>>;

fn label_demands(labels: Option<&Labels>) -> Vec<Demand<'_>> {
    pairs(labels).map(|label| vec![Mark::Label(label)]).collect()
}

/// Never empty. `NotIn` and `DoesNotExist` demand nothing, since a pod without labels satisfies them.
fn demands(selector: &LabelSelector) -> Vec<Demand<'_>> {
    let mut all = label_demands(selector.match_labels.as_ref());
    for one in selector.match_expressions.iter().flatten() {
        let values = one.values.iter().flatten();
        match one.operator.as_str() {
            "In" => all.push(values.map(|value| Mark::Label((&one.key, value))).collect()),
            "Exists" => all.push(vec![Mark::Key(&one.key)]),
            _ => {}
        }
    }
    if all.is_empty() {
        all.push(vec![Mark::Any]);
    }
    all
}

/// An index of objects that select pods, such as PDBs. Each object is filed under what the fewest others of its namespace require.
#[derive(Debug)]
pub struct SelectorIndex<'a>(BTreeMap<&'a str, BTreeMap<Mark<'a>, Vec<usize>>>);

impl<'a> SelectorIndex<'a> {
    /// The namespace to give an object that can select pods of several. [`Self::candidates`] finds it for a pod of any.
    pub(crate) const ANY_NAMESPACE: &'static str = "*";

    /// Builds the index from the namespace and the selector of each object. An object without a selector selects no pod.
    pub fn of_selectors(objects: impl IntoIterator<Item = (&'a str, Option<&'a LabelSelector>)>) -> Self {
        let all = objects.into_iter();
        let all = all.map(|(namespace, selector)| (namespace, selector.map_or_default(demands)));
        Self::new(&all.collect::<Vec<_>>())
    }

    /// The index of these PDBs.
    pub fn of_budgets(budgets: &'a [PodDisruptionBudget]) -> Self {
        let selector = |one: &'a PodDisruptionBudget| one.spec.as_ref()?.selector.as_ref();
        Self::of_selectors(
            budgets
                .iter()
                .map(|one| (namespace(&one.metadata), selector(one))),
        )
    }

    /// A Service with an empty selector selects no pod.
    pub(crate) fn of_services(services: &'a [Service]) -> Self {
        let all = services.iter().map(|one| {
            let selector = one.spec.as_ref().and_then(|spec| spec.selector.as_ref());
            (namespace(&one.metadata), label_demands(selector))
        });
        Self::new(&all.collect::<Vec<_>>())
    }

    fn new(objects: &[(&'a str, Vec<Demand<'a>>)]) -> Self {
        let mut counts: HashMap<_, usize> = HashMap::new();
        for (namespace, demands) in objects {
            for mark in demands.iter().flatten() {
                *counts.entry((*namespace, *mark)).or_default() += 1;
            }
        }
        let mut all: BTreeMap<_, BTreeMap<_, Vec<_>>> = BTreeMap::new();
        for (position, (namespace, demands)) in objects.iter().enumerate() {
            let count = |mark: &Mark<'a>| counts.get(&(*namespace, *mark));
            let rarest = demands.iter().min_by_key(|demand| demand.iter().map(count).max());
            for mark in rarest.into_iter().flatten() {
                all.entry(*namespace)
                    .or_default()
                    .entry(*mark)
                    .or_default()
                    .push(position);
            }
        }
        Self(all)
    }

    /// The positions of the objects that may select the pod, in ascending order.
    pub fn candidates(&self, pod: &ObjectMeta) -> Vec<usize> {
        self.candidates_in(namespace(pod), pod.labels.as_ref())
    }

    /// Like [`Self::candidates`], for a pod with this namespace and these labels.
    pub fn candidates_in(&self, namespace: &str, labels: Option<&Labels>) -> Vec<usize> {
        let namespaces = [namespace, Self::ANY_NAMESPACE].map(|name| self.0.get(name));
        let mut positions = Vec::new();
        for by_mark in namespaces.into_iter().flatten() {
            positions.extend(marks(labels).filter_map(|mark| by_mark.get(&mark)).flatten());
        }
        positions.sort_unstable();
        positions.dedup();
        positions
    }
}

/// The positions of pods in `all`, by their labels and their workloads.
pub(crate) struct PodLabelIndex<'a> {
    /// Sorted by namespace, so that the pods of a namespace are adjacent in every list of positions.
    pub(crate) all: Vec<&'a PodSummary>,
    by_mark: HashMap<Mark<'a>, Vec<usize>>,
    /// By namespace, and the kind and name of the workload.
    by_workload: HashMap<(&'a str, &'a str, &'a str), Vec<usize>>,
}

impl<'a> PodLabelIndex<'a> {
    pub(crate) fn new(mut all: Vec<&'a PodSummary>) -> Self {
        all.sort_by_key(|pod| pod.namespace());
        let (mut by_mark, mut by_workload) = (HashMap::<_, Vec<_>>::new(), HashMap::<_, Vec<_>>::new());
        let mut positions = 0..0;
        for alike in all.chunk_by(|a, b| Arc::ptr_eq(&a.metadata, &b.metadata)) {
            positions = positions.end..positions.end + alike.len();
            let Some(&pod) = alike.first() else { continue };
            for mark in marks(pod.metadata.labels.as_ref()) {
                by_mark.entry(mark).or_default().extend(positions.clone());
            }
            if let Some((kind, name)) = pods::workload(&pod.metadata) {
                let replicas = by_workload.entry((pod.namespace(), kind, name));
                replicas.or_default().extend(positions.clone());
            }
        }
        Self {
            all,
            by_mark,
            by_workload,
        }
    }

    pub(crate) fn at(&self, position: usize) -> Option<&'a PodSummary> {
        self.all.get(position).copied()
    }

    /// The positions of the pods that belong to this pod's workload.
    pub(crate) fn replicas(&'a self, pod: &'a Pod) -> &'a [usize] {
        let key = pods::workload(&pod.metadata).map(|(kind, name)| (pod_fields::namespace(pod), kind, name));
        let found = key.and_then(|key| self.by_workload.get(&key));
        found.map_or_default(Vec::as_slice)
    }

    /// The positions of the pods with this label, in one namespace.
    pub(crate) fn with_label(&'a self, label: Label<'a>, namespace: &str) -> &'a [usize] {
        self.marked(Mark::Label(label), Some(namespace))
    }

    fn marked(&'a self, mark: Mark<'a>, namespace: Option<&str>) -> &'a [usize] {
        let all = self.by_mark.get(&mark).map_or_default(Vec::as_slice);
        let Some(namespace) = namespace else { return all };
        let of = |pod: &usize| self.at(*pod).map(PodSummary::namespace);
        let start = all.partition_point(|pod| of(pod) < Some(namespace));
        let end = all.partition_point(|pod| of(pod) <= Some(namespace));
        all.get(start..end).unwrap_or_default()
    }

    /// The positions of a superset of the pods that the selector matches, in one namespace or in all.
    pub(crate) fn candidates(
        &'a self,
        selector: &'a LabelSelector,
        namespace: Option<&str>,
    ) -> Candidates<'a> {
        let each = demands(selector).into_iter();
        each.map(|demand| {
            Candidates(
                demand
                    .into_iter()
                    .map(|mark| self.marked(mark, namespace))
                    .collect(),
            )
        })
        .min_by_key(Candidates::count)
        .unwrap_or_default()
    }

    /// The pods at the positions of [`Self::candidates`].
    pub(crate) fn selected_by(
        &'a self,
        selector: &'a LabelSelector,
        namespace: Option<&str>,
    ) -> impl Iterator<Item = &'a PodSummary> + use<'a> {
        self.candidates(selector, namespace)
            .positions()
            .filter_map(|pod| self.at(pod))
    }
}

/// Positions in a [`PodLabelIndex`], which can be counted without going through them. A position may occur twice.
#[derive(Default)]
pub(crate) struct Candidates<'a>(Vec<&'a [usize]>);

impl<'a> Candidates<'a> {
    pub(crate) fn count(&self) -> usize {
        self.0.iter().map(|pods| pods.len()).sum()
    }

    pub(crate) fn positions(self) -> impl Iterator<Item = usize> + 'a {
        self.0.into_iter().flatten().copied()
    }
}
