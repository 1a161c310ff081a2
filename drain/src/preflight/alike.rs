//! Nodes that the scheduler's filters cannot distinguish, so that a few can stand for all of them.
//!
//! They have the same taints and labels, apart from the values of labels that identify a node, such as its hostname. Only a pod
//! or a volume that names such a value treats a node differently from the rest of its group.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use drydock_machinery::placement::{Volumes, claims, is_node_ready};
use k8s_openapi::api::core::v1::{Node, Pod};

use super::index::pairs;

pub(super) fn name(node: &Node) -> &str {
    node.metadata.name.as_deref().unwrap_or_default()
}

/// Whether the node is ready and not cordoned.
pub(super) fn is_open(node: &Node) -> bool {
    is_node_ready(node) && node.spec.iter().all(|spec| spec.unschedulable != Some(true))
}

pub(super) struct Alike<'a> {
    pub(super) groups: Vec<Vec<&'a Node>>,
    /// The names of nodes, by the values that identify them.
    identified: HashMap<&'a str, Vec<&'a str>>,
}

impl<'a> Alike<'a> {
    pub(super) fn new(nodes: &'a [Node]) -> Self {
        let (mut seen, mut shared) = (HashSet::new(), HashSet::new());
        for (key, value) in nodes.iter().flat_map(|node| pairs(node.metadata.labels.as_ref())) {
            // The operators Gt and Lt select numbers without naming them.
            if !seen.insert((key, value)) || value.parse::<i64>().is_ok() {
                shared.insert(key);
            }
        }
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let mut identified: HashMap<_, Vec<_>> = HashMap::new();
        for node in nodes {
            identified.entry(name(node)).or_default().push(name(node));
            let mut labels = Vec::new();
            for (key, value) in pairs(node.metadata.labels.as_ref()) {
                if shared.contains(key) {
                    labels.push((key, Some(value)));
                } else {
                    labels.push((key, None));
                    identified.entry(value).or_default().push(name(node));
                }
            }
            let taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
            let taints: Vec<_> = taints.map(|one| (&one.key, &one.value, &one.effect)).collect();
            groups
                .entry((labels, taints, is_open(node)))
                .or_default()
                .push(node);
        }
        Self {
            groups: groups.into_values().collect(),
            identified,
        }
    }

    /// The nodes that the pod's node selector, its node affinity or one of its volumes names.
    pub(super) fn named(&self, pod: &Pod, volumes: &Volumes) -> BTreeSet<&'a str> {
        let spec = pod.spec.as_ref();
        let own = spec.and_then(|spec| {
            let rules = spec.affinity.as_ref()?.node_affinity.as_ref()?;
            rules.required_during_scheduling_ignored_during_execution.as_ref()
        });
        let of_volumes = claims(pod).filter_map(|claim| {
            let volume = volumes.get(&claim)?.spec.as_ref()?;
            volume.node_affinity.as_ref()?.required.as_ref()
        });
        let terms = of_volumes.chain(own).flat_map(|one| &one.node_selector_terms);
        let requirements = terms.flat_map(|term| term.match_expressions.iter().chain(&term.match_fields));
        let values = requirements.flatten().flat_map(|one| one.values.iter().flatten());
        let selected = pairs(spec.and_then(|spec| spec.node_selector.as_ref())).map(|(_, value)| value);
        let values = values.map(String::as_str).chain(selected);
        let found = values.filter_map(|value| self.identified.get(value));
        found.flatten().copied().collect()
    }

    /// Up to `count` nodes of each group, without the special ones.
    pub(super) fn sample(&self, special: &BTreeSet<&str>, count: usize) -> Vec<&'a Node> {
        let ordinary = self.groups.iter().flat_map(|group| {
            let nodes = group.iter().copied();
            nodes.filter(|node| !special.contains(name(node))).take(count)
        });
        ordinary.collect()
    }
}
