//! Lookups that are built once, so that a prediction does not scan the cluster for each pod.

use std::collections::{BTreeMap, HashMap};

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};

use super::pod_summary::PodSummary;
use crate::{pod_fields, pods};

type Labels = BTreeMap<String, String>;
/// The key and the value of a label.
type Label<'a> = (&'a str, &'a str);
pub(super) type ByNamespace<'a, T> = BTreeMap<&'a str, Vec<&'a T>>;

pub(super) fn namespace(object: &ObjectMeta) -> &str {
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

pub(super) fn pairs(labels: Option<&Labels>) -> impl Iterator<Item = Label<'_>> {
    let all = labels.into_iter().flatten();
    all.map(|(key, value)| (key.as_str(), value.as_str()))
}

/// An index of objects that select pods, such as PDBs. Each object is filed under the rarest label that its selector requires.
#[derive(Debug)]
pub struct SelectorIndex<'a>(HashMap<(&'a str, Option<Label<'a>>), Vec<usize>>);

impl<'a> SelectorIndex<'a> {
    /// Builds the index from the namespace and the required labels of each object.
    #[must_use]
    pub fn new(objects: &[(&'a str, Option<&'a Labels>)]) -> Self {
        let mut counts: HashMap<Label<'a>, usize> = HashMap::new();
        for label in objects.iter().flat_map(|(_, labels)| pairs(*labels)) {
            *counts.entry(label).or_default() += 1;
        }
        let mut all: HashMap<_, Vec<_>> = HashMap::new();
        for (position, (namespace, labels)) in objects.iter().enumerate() {
            let rarest = pairs(*labels).min_by_key(|label| counts.get(label).copied());
            all.entry((*namespace, rarest)).or_default().push(position);
        }
        Self(all)
    }

    /// The positions, in the list given to [`Self::new`], of the objects that may select the pod, in ascending order.
    #[must_use]
    pub fn candidates(&self, pod: &ObjectMeta) -> Vec<usize> {
        self.candidates_in(namespace(pod), pod.labels.as_ref())
    }

    /// Like [`Self::candidates`], for a pod with this namespace and these labels.
    #[must_use]
    pub fn candidates_in(&self, namespace: &str, labels: Option<&Labels>) -> Vec<usize> {
        let labels = pairs(labels).map(Some).chain([None]);
        let found = labels.filter_map(|label| self.0.get(&(namespace, label)));
        let mut positions: Vec<usize> = found.flatten().copied().collect();
        positions.sort_unstable();
        positions
    }
}

/// The positions of pods in `all`, by their labels and their workloads.
#[derive(Default)]
pub(super) struct PodLabelIndex<'a> {
    pub(super) all: Vec<&'a PodSummary>,
    /// By label and namespace. Every pod is also listed under the label `None`.
    by_label: BTreeMap<(Option<Label<'a>>, &'a str), Vec<usize>>,
    /// By namespace, and the kind and name of the workload.
    by_workload: HashMap<(&'a str, &'a str, &'a str), Vec<usize>>,
}

impl<'a> PodLabelIndex<'a> {
    pub(super) fn add(&mut self, pod: &'a PodSummary) {
        let (namespace, position) = (pod.namespace(), self.all.len());
        self.all.push(pod);
        for label in pairs(pod.metadata.labels.as_ref()).map(Some).chain([None]) {
            self.by_label
                .entry((label, namespace))
                .or_default()
                .push(position);
        }
        if let Some((kind, name)) = pods::workload(&pod.metadata) {
            self.by_workload
                .entry((namespace, kind, name))
                .or_default()
                .push(position);
        }
    }

    /// The positions of the pods that belong to this pod's workload.
    pub(super) fn replicas(&'a self, pod: &'a Pod) -> &'a [usize] {
        let key = pods::workload(&pod.metadata).map(|(kind, name)| (pod_fields::namespace(pod), kind, name));
        let found = key.and_then(|key| self.by_workload.get(&key));
        found.map(Vec::as_slice).unwrap_or_default()
    }

    /// The positions of a superset of the pods that the selector matches, in one namespace or in all.
    pub(super) fn candidates<'s>(
        &'s self,
        selector: &'s LabelSelector,
        namespace: Option<&'s str>,
    ) -> Vec<usize> {
        let with = |label: Option<Label<'s>>| -> Vec<&'s Vec<usize>> {
            let from = self.by_label.range((label, namespace.unwrap_or_default())..);
            let found =
                from.take_while(|(key, _)| key.0 == label && namespace.is_none_or(|name| name == key.1));
            found.map(|(_, pods)| pods).collect()
        };
        let equal = pairs(selector.match_labels.as_ref()).map(|label| with(Some(label)));
        let expressions = selector.match_expressions.iter().flatten();
        let among = expressions.filter(|one| one.operator == "In").map(|one| {
            let values = one.values.iter().flatten();
            let lists = values.flat_map(|value| with(Some((one.key.as_str(), value.as_str()))));
            lists.collect::<Vec<_>>()
        });
        let fewest = equal
            .chain(among)
            .min_by_key(|lists| lists.iter().map(|pods| pods.len()).sum::<usize>());
        let lists = fewest.unwrap_or_else(|| with(None));
        lists.into_iter().flatten().copied().collect()
    }
}
