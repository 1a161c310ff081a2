//! Where the replacement of a pod could run: the scheduler's filters for cordons, readiness, taints, node affinity,
//! required anti-affinity and volumes. Free resources are not considered. What cannot be evaluated does not match.
//!
//! [`node_criteria`] says which nodes are equivalent for a pod's scheduling rules.

pub mod anti_affinity;
pub mod node_criteria;

use std::collections::{BTreeMap, BTreeSet};

use drydock_client::nodemaintenance::{self, DRAIN_TAINT};
use drydock_machinery::selector::NodeMatcher;
use k8s_openapi::api::core::v1::{Node, NodeSelector, PersistentVolume, Pod, Taint, Toleration};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use self::anti_affinity::AntiAffinity;
use crate::nodes::is_cordoned;

/// The taint that stands for a cordon.
pub const CORDON_TAINT: &str = "node.kubernetes.io/unschedulable";

/// Bound volumes, by the namespace and name of their claim.
pub type Volumes = BTreeMap<(String, String), PersistentVolume>;

/// Why a pod cannot run on another node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Pinned {
    /// No node is left, whatever its volumes.
    #[error("no other node can run it")]
    NoNode,
    /// The volume of this claim rules out the nodes that are left.
    #[error("the volume of claim {0} cannot be used on another available node")]
    Volume(String),
    /// The volume of this claim is not among the known ones.
    #[error("the volume of claim {0} could not be read")]
    UnknownVolume(String),
    /// It keeps data in a directory of its node.
    #[error("it writes to a hostPath directory")]
    HostPath,
    /// It has no owner.
    #[error("no controller would recreate it")]
    NoOwner,
}

/// What decides where pods can run.
#[derive(Debug, Clone)]
pub struct Placement<'a> {
    /// All nodes, by name. One without a status counts as ready.
    pub nodes: BTreeMap<&'a str, &'a Node>,
    /// The names of the nodes that are about to be cordoned.
    pub closing: BTreeSet<&'a str>,
    /// The pods that anti-affinity is checked against.
    pub pods: &'a [Pod],
    /// The volumes of their claims.
    pub volumes: &'a Volumes,
}

impl<'a> Placement<'a> {
    /// Indexes the nodes, which are looked up for each pair of replicas.
    pub fn new(nodes: &[&'a Node], closing: &[&'a str], pods: &'a [Pod], volumes: &'a Volumes) -> Self {
        let named = |node: &'a Node| (node.metadata.name.as_deref().unwrap_or_default(), node);
        Self {
            nodes: nodes.iter().copied().map(named).collect(),
            closing: closing.iter().copied().collect(),
            pods,
            volumes,
        }
    }

    /// Whether a replacement can run on another node that is in service, even if it tolerates cordons.
    ///
    /// # Errors
    /// Why it cannot.
    pub fn elsewhere(&self, pod: &Pod) -> Result<(), Pinned> {
        if pod.metadata.owner_references.as_ref().is_none_or(Vec::is_empty) {
            return Err(Pinned::NoOwner);
        }
        let mut mounted = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
        if mounted.any(|volume| volume.name == "data" && volume.host_path.is_some()) {
            return Err(Pinned::HostPath);
        }
        let mut cause = Pinned::NoNode;
        for (&name, node) in &self.nodes {
            let is_closed = is_cordoned(node)
                || taints(node).any(|taint| taint.key == DRAIN_TAINT)
                || node_name(pod) == Some(name)
                || self.closing.contains(name);
            if !is_closed {
                match self.fits(pod, node) {
                    Ok(()) => return Ok(()),
                    Err(Pinned::NoNode) => {}
                    Err(volume) => cause = volume,
                }
            }
        }
        Err(cause)
    }

    /// Whether the pod can run on the node, apart from a cordon and the drain taint.
    ///
    /// # Errors
    /// Why it cannot.
    pub fn fits(&self, pod: &Pod, node: &Node) -> Result<(), Pinned> {
        let spec = pod.spec.as_ref().ok_or(Pinned::NoNode)?;
        let affinity = spec.affinity.as_ref();
        let required = affinity.and_then(|all| {
            all.node_affinity
                .as_ref()?
                .required_during_scheduling_ignored_during_execution
                .as_ref()
        });
        let mut labels = spec.node_selector.iter().flatten();
        let is_allowed = is_node_ready(node)
            && taints(node)
                .filter(|taint| taint.key != CORDON_TAINT && taint.key != DRAIN_TAINT)
                .all(|taint| taint.effect == "PreferNoSchedule" || tolerates(pod, taint))
            && labels.all(|(key, value)| label(&node.metadata, key) == Some(value.as_str()))
            && required.is_none_or(|selector| selects(selector, node))
            && !self.is_repelled(pod, node);
        if !is_allowed {
            return Err(Pinned::NoNode);
        }
        for claim in claims(pod) {
            let Some(volume) = self.volumes.get(&claim).and_then(|volume| volume.spec.as_ref()) else {
                return Err(Pinned::UnknownVolume(claim.1));
            };
            let required = volume
                .node_affinity
                .as_ref()
                .and_then(|one| one.required.as_ref());
            // The scheduler would move a pod away from a hostPath volume, and the server would start with an empty store.
            let is_left_behind = volume.host_path.is_some() && node_name(pod).is_some();
            if required.map_or(is_left_behind, |selector| !selects(selector, node)) {
                return Err(Pinned::Volume(claim.1));
            }
        }
        Ok(())
    }

    /// The node that the pod is bound to.
    pub fn node_of(&self, pod: &Pod) -> Option<&Node> {
        self.nodes.get(node_name(pod)?).copied()
    }

    /// Whether the pod's anti-affinity to one of the other pods rules out the node.
    fn is_repelled(&self, pod: &Pod, node: &Node) -> bool {
        let is_other = |other: &&Pod| {
            other.metadata.namespace != pod.metadata.namespace || other.metadata.name != pod.metadata.name
        };
        let others = self.pods.iter().filter(is_other);
        let placed = others.filter_map(|other| Some((&other.metadata, self.node_of(other)?)));
        AntiAffinity::of(pod)
            .taken_domains(placed, |_| None)
            .contains(node)
    }
}

/// The claims of a pod, as keys of [`Volumes`].
pub fn claims(pod: &Pod) -> impl Iterator<Item = (String, String)> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(|volume| {
        let claim = volume.persistent_volume_claim.as_ref()?;
        Some((
            pod.metadata.namespace.clone().unwrap_or_default(),
            claim.claim_name.clone(),
        ))
    })
}

/// The name of the node that the pod is bound to.
pub fn node_name(pod: &Pod) -> Option<&str> {
    pod.spec
        .as_ref()?
        .node_name
        .as_deref()
        .filter(|name| !name.is_empty())
}

/// Whether the node is ready. One without a status is: caches drop the status of ready nodes.
pub fn is_node_ready(node: &Node) -> bool {
    node.status.as_ref().is_none_or(|status| {
        let mut conditions = status.conditions.iter().flatten();
        conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True")
    })
}

/// Whether the pod tolerates the taint.
pub fn tolerates(pod: &Pod, taint: &Taint) -> bool {
    let mut tolerations = pod.spec.iter().flat_map(|spec| spec.tolerations.iter().flatten());
    tolerations.any(|one| matches_taint(one, taint))
}

/// Whether one toleration matches the taint.
pub fn matches_taint(one: &Toleration, taint: &Taint) -> bool {
    let [key, effect, operator, value, wanted] =
        [&one.key, &one.effect, &one.operator, &one.value, &taint.value]
            .map(|text| text.as_deref().unwrap_or_default());
    ((key.is_empty() && operator == "Exists") || key == taint.key)
        && (effect.is_empty() || effect == taint.effect)
        && (operator == "Exists" || (matches!(operator, "" | "Equal") && value == wanted))
}

pub(crate) fn label<'a>(metadata: &'a ObjectMeta, key: &str) -> Option<&'a str> {
    metadata.labels.as_ref()?.get(key).map(String::as_str)
}

fn taints(node: &Node) -> impl Iterator<Item = &Taint> {
    node.spec.iter().flat_map(|spec| spec.taints.iter().flatten())
}

fn selects(selector: &NodeSelector, node: &Node) -> bool {
    // Both types have the same JSON.
    let selector =
        serde_json::to_value(selector).and_then(serde_json::from_value::<nodemaintenance::NodeSelector>);
    let matcher = selector
        .ok()
        .and_then(|selector| NodeMatcher::try_from(&selector).ok());
    let name = node.metadata.name.as_deref().unwrap_or_default();
    matcher.is_some_and(|matcher| matcher.matches(name, |key| label(&node.metadata, key)))
}
