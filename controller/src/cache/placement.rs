//! Tells from the caches where a pod's replacement could be scheduled. To save time, the scheduling rules are given only the pods
//! that they may select, and a [sample](super::node_groups) of the nodes.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use drydock_drain::placement::node_criteria::NodeCriteria;
use drydock_drain::surge::{ClusterLayout, Constraints, ReplicaSetOwner, Topology};
use drydock_machinery::selector::Selector;
use k8s_openapi::api::core::v1::{Node, PodAffinityTerm};

use super::node_groups::{NodeGroups, is_schedulable, name};
use super::pod::Pod;
use super::stores::Stores;
use crate::runtime::informer::store_index::Term;

impl Stores {
    fn sample_nodes(&self, criteria: &NodeCriteria<'_>) -> Vec<Arc<Node>> {
        self.nodes
            .view("", |groups: &mut NodeGroups, all| groups.sample(criteria, all))
    }

    /// A sample that represents all nodes except `node`, as far as the criteria can tell nodes apart.
    pub fn other_nodes<'a>(&self, mut criteria: NodeCriteria<'a>, node: &'a str) -> Vec<Arc<Node>> {
        criteria.names.insert(node);
        let mut nodes = self.sample_nodes(&criteria);
        nodes.retain(|other| name(other) != node);
        nodes
    }

    /// Whether any ready, uncordoned node suits the node selector, node affinity and tolerations of `constraints`. The taints of
    /// the nodes on which `replicas` run count as tolerated.
    pub fn has_schedulable_node<'a>(
        &self,
        constraints: &Constraints,
        replicas: impl IntoIterator<Item = &'a Arc<Pod>>,
    ) -> bool {
        let hosts: Vec<_> = replicas.into_iter().filter_map(|pod| self.node_of(pod)).collect();
        let mut nodes = self.sample_nodes(&constraints.node_criteria());
        nodes.retain(|node| is_schedulable(node));
        constraints.allow_any(nodes.iter().map(Arc::as_ref), hosts.iter().map(Arc::as_ref))
    }

    /// How other pods constrain the placement of the pod's replacement, by topology spread, anti-affinity and host ports. The
    /// result is computed from a sample of nodes, and is valid only for questions about the nodes on which `replicas` run.
    ///
    /// A host port counts as taken only by the pods that have this pod's template hash.
    pub fn topology<'a>(
        &self,
        constraints: &Constraints,
        pod: &Pod,
        replicas: impl IntoIterator<Item = &'a Arc<Pod>>,
    ) -> Topology {
        if !constraints.depend_on_pods() {
            return Topology::default();
        }
        let pods = self.counted_pods(constraints, pod);
        let mut criteria = constraints.node_criteria();
        criteria
            .names
            .extend(pods.iter().filter_map(|pod| pod.spec.node_name.as_deref()));
        for replica in replicas {
            criteria.names.extend(replica.spec.node_name.as_deref());
        }
        self.topology_among(constraints, pod, &self.sample_nodes(&criteria), &pods)
    }

    fn topology_among(
        &self,
        constraints: &Constraints,
        pod: &Pod,
        nodes: &[Arc<Node>],
        pods: &[Arc<Pod>],
    ) -> Topology {
        let by_name: HashMap<_, _> = nodes.iter().map(|node| (&node.metadata.name, &**node)).collect();
        let names: BTreeSet<_> = pods.iter().map(|pod| pod.namespace()).collect();
        let namespaces: Vec<_> = names
            .into_iter()
            .filter_map(|name| Some((name, self.namespaces.get("", name)?)))
            .collect();
        let running = pods
            .iter()
            .filter(|pod| !pod.is_terminating() && !pod.is_terminal());
        let layout = ClusterLayout {
            nodes: nodes.iter().map(|node| (&**node, is_schedulable(node))).collect(),
            pods: running
                .filter_map(|pod| Some((&pod.metadata, *by_name.get(&pod.spec.node_name)?)))
                .collect(),
            namespaces: namespaces.iter().map(|(name, one)| (*name, &**one)).collect(),
            ..ClusterLayout::default()
        };
        Topology::new(constraints, &pod.metadata, &layout)
    }

    /// The pods that matter for the replacement's placement, each once: those that a topology spread or an anti-affinity term may
    /// select, and those with the pod's template hash.
    fn counted_pods(&self, constraints: &Constraints, pod: &Pod) -> Vec<Arc<Pod>> {
        let template =
            ReplicaSetOwner::template_label(&pod.metadata).map(|(key, hash)| Term::Label(key, hash));
        let mut pods = self.pods.find(pod.namespace(), template.as_slice());
        for selector in constraints.spread_selectors() {
            pods.extend(self.candidates(pod.namespace(), Some(selector)));
        }
        for term in constraints.anti_affinity_terms() {
            pods.extend(self.candidates_of_term(term, pod));
        }
        // Remove duplicates by name rather than by pointer, since the cache can replace a pod between two lookups.
        pods.sort_unstable_by(|a, b| (a.name(), a.namespace()).cmp(&(b.name(), b.namespace())));
        pods.dedup_by(|a, b| a.name() == b.name() && a.namespace() == b.namespace());
        pods
    }

    /// The pods that a term of the pod's affinity or anti-affinity may select.
    pub fn candidates_of_term(&self, term: &PodAffinityTerm, pod: &Pod) -> Vec<Arc<Pod>> {
        let Some(selector) = &term.label_selector else {
            return Vec::new();
        };
        // An invalid selector is taken to select every pod.
        let selector = Selector::try_from(selector).is_ok().then_some(selector);
        let namespaces = match &term.namespaces {
            _ if term.namespace_selector.is_some() => self.pods.namespaces(),
            Some(listed) if !listed.is_empty() => listed.clone(),
            _ => vec![pod.namespace().to_owned()],
        };
        namespaces
            .iter()
            .flat_map(|namespace| self.candidates(namespace, selector))
            .collect()
    }
}

#[cfg(test)]
mod tests;
