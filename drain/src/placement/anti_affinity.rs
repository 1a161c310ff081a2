//! Required pod anti-affinity, as the scheduler applies it to a pod that it places.

use std::collections::BTreeSet;

use drydock_machinery::selector::Selector;
use k8s_openapi::api::core::v1::{Namespace, Node, Pod, PodAffinityTerm};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta};

/// Every namespace has this label, with its name.
const NAME_LABEL: &str = "kubernetes.io/metadata.name";

/// The compiled terms of one pod.
#[derive(Debug)]
pub struct AntiAffinity<'a> {
    pod: &'a ObjectMeta,
    terms: Vec<Term<'a>>,
}

#[derive(Debug)]
struct Term<'a> {
    wire: &'a PodAffinityTerm,
    pods: Selector,
    namespaces: Option<Selector>,
}

/// The topology domains that a pod must avoid, as pairs of a node label's key and value.
#[derive(Debug, Default)]
pub struct TakenDomains<'a>(BTreeSet<(&'a str, &'a str)>);

impl<'a> AntiAffinity<'a> {
    /// The required terms of a pod.
    pub fn of(pod: &'a Pod) -> Self {
        let terms = pod.spec.as_ref().and_then(|spec| {
            let rules = spec.affinity.as_ref()?.pod_anti_affinity.as_ref()?;
            rules
                .required_during_scheduling_ignored_during_execution
                .as_deref()
        });
        Self::new(terms.unwrap_or_default(), &pod.metadata)
    }

    /// These terms, for a pod with this namespace and these labels.
    pub fn new(terms: &'a [PodAffinityTerm], pod: &'a ObjectMeta) -> Self {
        // What cannot be evaluated keeps the pod away.
        let compile = |selector: &LabelSelector| {
            Selector::try_from(selector).unwrap_or_else(|_| Selector::everything())
        };
        // A term without a label selector selects no pod.
        let terms = terms.iter().filter_map(|wire| {
            Some(Term {
                wire,
                pods: compile(wire.label_selector.as_ref()?),
                namespaces: wire.namespace_selector.as_ref().map(compile),
            })
        });
        Self {
            pod,
            terms: terms.collect(),
        }
    }

    /// The domains of the nodes of those `others` that a term selects. Of a namespace that `namespaces` does not know, only
    /// the label with its name is matched.
    pub fn taken_domains<'n>(
        &self,
        others: impl IntoIterator<Item = (&'a ObjectMeta, &'a Node)>,
        namespaces: impl Fn(&str) -> Option<&'n Namespace>,
    ) -> TakenDomains<'a> {
        let mut taken = TakenDomains::default();
        if self.terms.is_empty() {
            return taken;
        }
        for (other, node) in others {
            let name = namespace_of(other);
            for term in &self.terms {
                if term.selects(self.pod, other) && term.covers(self.pod, name, namespaces(name)) {
                    let key = term.wire.topology_key.as_str();
                    taken
                        .0
                        .extend(label(&node.metadata, key).map(|value| (key, value)));
                }
            }
        }
        taken
    }
}

impl Term<'_> {
    fn listed(&self) -> &[String] {
        self.wire.namespaces.as_deref().unwrap_or_default()
    }

    /// `namespaces` and `namespaceSelector` add up. Without either, the term is about the pod's own namespace.
    fn covers(&self, pod: &ObjectMeta, name: &str, namespace: Option<&Namespace>) -> bool {
        if self.listed().is_empty() && self.namespaces.is_none() {
            return name == namespace_of(pod);
        }
        let label_of_namespace = |key: &str| match key {
            NAME_LABEL => Some(name),
            _ => label(&namespace?.metadata, key),
        };
        self.listed().iter().any(|listed| listed == name)
            || self
                .namespaces
                .as_ref()
                .is_some_and(|selector| selector.matches(label_of_namespace))
    }

    /// Keys in `matchLabelKeys` and `mismatchLabelKeys` that the pod lacks are ignored.
    fn selects(&self, pod: &ObjectMeta, other: &ObjectMeta) -> bool {
        let is_shared = |key: &String| label(pod, key).map(|value| label(other, key) == Some(value));
        let mut same = self.wire.match_label_keys.iter().flatten();
        let mut different = self.wire.mismatch_label_keys.iter().flatten();
        self.pods.matches(|key| label(other, key))
            && same.all(|key| is_shared(key) != Some(false))
            && different.all(|key| is_shared(key) != Some(true))
    }
}

impl TakenDomains<'_> {
    /// Whether the node is in one of them.
    pub fn contains(&self, node: &Node) -> bool {
        let mut labels = node.metadata.labels.iter().flatten();
        !self.0.is_empty() && labels.any(|(key, value)| self.0.contains(&(key.as_str(), value.as_str())))
    }
}

fn namespace_of(pod: &ObjectMeta) -> &str {
    pod.namespace.as_deref().unwrap_or_default()
}

fn label<'a>(object: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    object.labels.as_ref()?.get(key).map(String::as_str)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_term_keeps_the_pod_from_the_pods_that_it_selects_in_the_namespaces_that_it_covers() {
        // Each namespace has one pod, on a node of its name. The labels of `unread` are not known.
        let others = [("shop", "1"), ("blog", "2"), ("unread", "1")].map(|(namespace, version)| {
            let pod = json!({"namespace": namespace, "labels": {"app": "web", "version": version}});
            let node = json!({"metadata": {"name": namespace, "labels": {"host": namespace}}});
            (
                from_value::<ObjectMeta>(pod).unwrap(),
                from_value::<Node>(node).unwrap(),
            )
        });
        let blog: Namespace = from_value(json!({"metadata": {"labels": {"team": "b"}}})).unwrap();
        for (changes, expected) in [
            (json!({}), "shop"),
            (json!({"namespaces": []}), "shop"),
            (json!({"namespaces": ["shop"]}), "shop"),
            (json!({"namespaces": ["blog"]}), "blog"),
            (json!({"namespaceSelector": {}}), "shop blog unread"),
            (
                json!({"namespaceSelector": {"matchLabels": {"team": "b"}}}),
                "blog",
            ),
            (
                json!({"namespaceSelector": {"matchLabels": {NAME_LABEL: "unread"}}}),
                "unread",
            ),
            (
                json!({"namespaces": ["shop"], "namespaceSelector": {"matchLabels": {"team": "b"}}}),
                "shop blog",
            ),
            (
                json!({"namespaceSelector": {}, "matchLabelKeys": ["version", "absent"]}),
                "shop unread",
            ),
            (
                json!({"namespaceSelector": {}, "mismatchLabelKeys": ["version", "absent"]}),
                "blog",
            ),
            (json!({"labelSelector": {"matchLabels": {"app": "db"}}}), ""),
            (json!({"labelSelector": null}), ""),
            (json!({"topologyKey": "zone"}), ""),
        ] {
            let mut term = json!({"topologyKey": "host", "labelSelector": {"matchLabels": {"app": "web"}}});
            term.as_object_mut()
                .unwrap()
                .extend(changes.as_object().unwrap().clone());
            let terms = [from_value(term).unwrap()];
            let rules = AntiAffinity::new(&terms, &others[0].0);
            let placed = others.iter().map(|(pod, node)| (pod, node));
            let taken = rules.taken_domains(placed, |name| (name == "blog").then_some(&blog));
            let nodes = others
                .iter()
                .map(|(_, node)| node)
                .filter(|node| taken.contains(node));
            let names: Vec<&str> = nodes.filter_map(|node| node.metadata.name.as_deref()).collect();
            assert_eq!(names.join(" "), expected, "{changes}");
        }
    }
}
