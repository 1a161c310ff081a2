//! Decides which pods are evicted after the others on their node. A *last replica* is a pod for which no replica on another node
//! can stand in. Its workload may be down from the pod's eviction until the node returns.
//!
//! Other pods may still need a *surge* (their replacement starts before the eviction) or a *hook* (an EvictionHook). Running
//! those after the last replica's eviction would lengthen its workload's outage. The surges and hooks may even need that workload
//! in order to finish.
//!
//! A last replica is *pinned* if it cannot run on another node ([`NodePin`]). It then waits for the surges and hooks of other
//! pods. The replacement of an unpinned last replica may still fail to start, for lack of capacity, quota or a node that it
//! tolerates. So an unpinned last replica without a surge or hook of its own waits too, but only for the surges of other pods.

use std::{fmt, slice};

use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::nodemaintenance;
use drydock_machinery::selector::NodeMatcher;
use k8s_openapi::api::core::v1::{Node, NodeSelector, PersistentVolume, PodAffinityTerm, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::autoscalers::karpenter::node_pool;
use crate::node_drain::deadlines::DrainDeadlines;
use crate::nodes::is_cordoned;
use crate::phrases;
use crate::placement::anti_affinity::AntiAffinity;
use crate::placement::is_node_ready;
use crate::placement::node_criteria::NodeCriteria;
use crate::surge::selects_one_node;
use crate::text::names::truncated;

/// Why a pod is not surged if its pod affinity ties it to a pinned pod, as a clause.
pub const TIED: &str = "pod affinity ties the replacement to a pod that cannot move to another node";

/// Why a pod's replacement cannot run on any other node. Displays as a clause.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NodePin {
    #[error("its template names its node")]
    Template,
    #[error("no other node can use its claim {}", truncated(.0))]
    Volume(String),
    #[error("no other schedulable node has the labels that it needs")]
    Labels,
    #[error("the volume of its claim {} cannot be read, and may be local", truncated(.0))]
    Unread(String),
}

impl NodePin {
    /// Why the pod is pinned to its node, if it is. `volumes` lists the pod's PVCs whose volume has a node affinity, each with
    /// that affinity. `others` are the nodes other than the pod's own, or a sample that represents them.
    pub fn of<'a>(
        template: &PodSpec,
        volumes: &[(&str, &NodeSelector)],
        mut others: impl Iterator<Item = &'a Node> + Clone,
    ) -> Option<Self> {
        if selects_one_node(template) {
            return Some(Self::Template);
        }
        let mut filters = Vec::new();
        for (claim, nodes) in volumes {
            let reaches = filter(nodes);
            if !others.clone().any(&reaches) {
                return Some(Self::Volume((*claim).to_owned()));
            }
            filters.push(reaches);
        }
        let affinity = template.affinity.iter().flat_map(|all| &all.node_affinity);
        let required = affinity.flat_map(|one| &one.required_during_scheduling_ignored_during_execution);
        filters.extend(required.map(filter));
        let labels = || template.node_selector.iter().flatten();
        // Rule out cordoned and unready nodes only if a volume limits where the pod can run. If they were always ruled out,
        // draining a whole node pool would make every last replica that selects the pool look pinned, and delay its eviction.
        let is_schedulable = |node: &Node| is_node_ready(node) && !is_cordoned(node);
        let fits = |node: &Node| {
            labels().all(|(key, value)| label(node, key) == Some(value))
                && filters.iter().all(|one| one(node))
                && (volumes.is_empty() || is_schedulable(node))
        };
        let is_limited = !filters.is_empty() || labels().next().is_some();
        (is_limited && !others.any(fits)).then_some(Self::Labels)
    }

    /// Whether the pin is certain, and not just assumed because a volume has not been read. An unpinned pod still waits for the
    /// surge of a pod whose pin is only assumed.
    pub const fn is_known(&self) -> bool {
        !matches!(self, Self::Unread(_))
    }

    /// Whether the pin can be expected to last for the whole drain of this node. A pin by labels does not last on Karpenter's
    /// nodes, since Karpenter adds a node with the labels that a pod needs.
    pub fn lasts_for_drain(&self, node: &Node) -> bool {
        match self {
            Self::Template | Self::Volume(_) => true,
            Self::Labels => node_pool(node).is_none(),
            Self::Unread(_) => false,
        }
    }

    /// Whether a pod with this pin waits for another pod, whose pin is `other`. This is never true in both directions, so two
    /// pinned pods cannot deadlock.
    ///
    /// Of two pods whose evictions are both delayed, one that is pinned by labels leaves before one with another kind of pin. The
    /// former may still get a surge, because an autoscaler may add a node with those labels.
    pub fn stays_for(&self, other: Option<&Self>) -> bool {
        other.is_none_or(|other| *other == Self::Labels && *self != Self::Labels)
    }
}

/// Why Drydock delays a pod's eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DelayReason {
    /// The pod waits for a replacement: its own or, as in a StatefulSet, that of another pod.
    Surge,
    /// The pod waits for a hook, for another interceptor of its application, or to finish its work.
    HookOrWork,
    /// The pod's interceptors cannot be read, or its cached readiness may be out of date.
    Unknown,
}

/// A pod of another workload on the same node, whose eviction Drydock delays.
#[derive(Debug, Clone)]
pub struct DelayedNeighbor {
    /// Why its eviction is delayed.
    pub delay: DelayReason,
    /// The neighbor's pin, if the neighbor is a last replica too.
    pub pin: Option<NodePin>,
    /// Whether the neighbor has a surge that does not depend on where other pods run: it has no [required
    /// affinity](has_required_affinity). The caller may also set this to false if the last replica must not wait for surges.
    pub has_independent_surge: bool,
    /// Whether the neighbor's replacement can run only beside a pinned pod of this node.
    pub is_tied: bool,
}

/// Whether a last replica with this pin waits for the pod `other`. `is_delayed` says whether the last replica may have a surge or
/// a hook of its own.
///
/// Without a pin, `is_delayed` is ignored, so the caller itself must keep a pod with a surge or a hook from waiting.
pub fn stays_for(pin: Option<&NodePin>, is_delayed: bool, other: &DelayedNeighbor) -> bool {
    match pin {
        // Do not wait: the other pod's replacement needs a pinned pod of this node, possibly this one, so waiting could deadlock.
        Some(_) if other.delay == DelayReason::Surge && other.is_tied => false,
        // A pod whose eviction is not delayed can wait without a deadlock, because pods wait only for delayed neighbors. Between
        // two delayed pods the pins decide, so that they do not wait for each other.
        Some(pin) => !is_delayed || pin.stays_for(other.pin.as_ref()),
        // An unpinned pod waits only for surges. A hook can take hours. A pinned neighbor may wait for such a hook, so do not
        // wait for that neighbor either.
        None => {
            other.has_independent_surge
                && other.delay != DelayReason::HookOrWork
                && !other.pin.as_ref().is_some_and(NodePin::is_known)
        }
    }
}

fn label<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    Some(node.metadata.labels.as_ref()?.get(key)?)
}

fn filter(selector: &NodeSelector) -> impl Fn(&Node) -> bool + use<> {
    // Convert through JSON: the Kubernetes selector and Drydock's have the same fields.
    let selector =
        serde_json::to_value(selector).and_then(serde_json::from_value::<nodemaintenance::NodeSelector>);
    let matcher = selector.ok().and_then(|one| NodeMatcher::try_from(&one).ok());
    move |node| {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        matcher
            .as_ref()
            .is_some_and(|one| one.matches(name, |key| label(node, key)))
    }
}

/// The volume's required node affinity; `None` if every node can use the volume.
pub fn nodes_of(volume: &PersistentVolume) -> Option<&NodeSelector> {
    volume.spec.as_ref()?.node_affinity.as_ref()?.required.as_ref()
}

/// The node labels and names that [`NodePin::of`] and [`confining_terms`] read. `NodePin::of` may also check whether a node is
/// ready and schedulable, which these criteria do not cover.
pub fn node_criteria<'a>(template: &'a PodSpec, volumes: &[(&str, &'a NodeSelector)]) -> NodeCriteria<'a> {
    let affinity = template
        .affinity
        .as_ref()
        .and_then(|all| all.node_affinity.as_ref());
    let mut criteria = NodeCriteria::new(template.node_selector.as_ref(), affinity);
    for (_, nodes) in volumes {
        criteria.add_selector(nodes);
    }
    for term in affinity_terms(template) {
        criteria.add_topology_key(&term.topology_key);
    }
    criteria
}

pub fn affinity_terms(template: &PodSpec) -> impl Iterator<Item = &PodAffinityTerm> {
    let rules = template.affinity.iter().flat_map(|all| &all.pod_affinity);
    rules
        .flat_map(|one| &one.required_during_scheduling_ignored_during_execution)
        .flatten()
}

/// Whether the pod must run near other pods. Its replacement may then have to wait until those have moved.
pub fn has_required_affinity(template: &PodSpec) -> bool {
    affinity_terms(template).next().is_some()
}

/// The terms of the required pod affinity whose topology domain has only this node.
pub fn confining_terms<'a, 'n>(
    template: &'a PodSpec,
    node: &Node,
    others: impl Iterator<Item = &'n Node> + Clone,
) -> Vec<&'a PodAffinityTerm> {
    let is_alone = move |key: &str| others.clone().all(|other| label(other, key) != label(node, key));
    affinity_terms(template)
        .filter(|term| is_alone(&term.topology_key))
        .collect()
}

/// Whether `other`, running on `node`, satisfies this pod affinity term of `pod` on that node. The term's `namespaceSelector`
/// sees only the label with the namespace's name.
pub fn is_met_by(term: &PodAffinityTerm, pod: &ObjectMeta, other: &ObjectMeta, node: &Node) -> bool {
    // Reuse the anti-affinity matcher: an affinity term selects pods and domains in the same way.
    let term = AntiAffinity::new(slice::from_ref(term), pod);
    term.taken_domains([(other, node)], |_| None).contains(node)
}

/// Why a pod waits for other pods on its node. Displays as whole sentences.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeavesLast {
    /// Why the pod cannot move. Without a pin, it waits only for surges.
    pub pin: Option<NodePin>,
    /// The name of a pod that this pod waits for. `None` if that pod is in another namespace, because the message must not reveal
    /// names from other namespaces.
    pub after: Option<String>,
}

impl LeavesLast {
    /// Why the pod leaves last, as a clause.
    pub fn cause(&self) -> String {
        self.pin
            .as_ref()
            .map_or(phrases::UNPINNED_CAUSE.to_owned(), NodePin::to_string)
    }
}

impl fmt::Display for LeavesLast {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let after = self.after.as_deref().unwrap_or("a pod of another namespace");
        write!(
            f,
            "{} Waiting for {after} to leave the node.",
            phrases::leaves_last(self.cause())
        )
    }
}

/// A sentence for the drain history, if the EvictionRequest shows that its pod waited to leave last.
pub(crate) fn describe_past_wait(request: &EvictionRequest) -> Option<&'static str> {
    let mut entries = request.status.iter().flat_map(|status| &status.interceptors);
    let is_unpinned = match entries.find(|entry| phrases::is_leaves_last(&entry.message)) {
        Some(entry) => phrases::has_unpinned_cause(&entry.message),
        None => {
            DrainDeadlines::of(request)
                .filter(|deadlines| deadlines.leaves_last_since.is_some())?
                .is_unpinned
        }
    };
    Some(if is_unpinned {
        "It waited for the replacements of other pods on its node."
    } else {
        "It could not move, so it waited for the replacements and hooks of other pods on its node."
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_pod_is_pinned_if_no_other_node_has_what_it_needs() {
        let ready = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        let node =
            |zone, disk| json!({"metadata": {"labels": {"zone": zone, "disk": disk}}, "status": ready});
        let down = json!({"metadata": {"labels": {"zone": "down"}}, "spec": {"unschedulable": true}});
        let others: Vec<Node> = from_value(json!([node("a", "hdd"), node("b", "ssd"), down])).unwrap();
        let nodes = |key, value| json!({"nodeSelectorTerms": [{"matchExpressions": [{"key": key, "operator": "In", "values": [value]}]}]});
        let selector = |key: &str, value| json!({"nodeSelector": {key: value}});
        let affinity = |key, value| json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": nodes(key, value)}}});
        let (host, local) = ("kubernetes.io/hostname", Some(NodePin::Volume("data".to_owned())));
        for (template, volume, expected) in [
            (json!({}), None, None),
            (selector(host, "own"), None, Some(NodePin::Template)),
            (affinity(host, "own"), None, Some(NodePin::Template)),
            (selector("disk", "ssd"), None, None),
            (selector("disk", "nvme"), None, Some(NodePin::Labels)),
            (affinity("disk", "nvme"), None, Some(NodePin::Labels)),
            (json!({}), Some(nodes(host, "own")), local.clone()),
            (
                json!({}),
                Some(nodes("topology.topolvm.io/node", "own")),
                local.clone(),
            ),
            (json!({}), Some(nodes("zone", "c")), local),
            (json!({}), Some(nodes("zone", "a")), None),
            (json!({}), Some(nodes("zone", "down")), Some(NodePin::Labels)),
            (selector("zone", "down"), None, None),
            (
                selector("disk", "ssd"),
                Some(nodes("zone", "a")),
                Some(NodePin::Labels),
            ),
        ] {
            let volume: Option<NodeSelector> = from_value(json!(volume)).unwrap();
            let volumes: Vec<_> = volume.iter().map(|nodes| ("data", nodes)).collect();
            let found = NodePin::of(&from_value(template.clone()).unwrap(), &volumes, others.iter());
            assert_eq!(found, expected, "{template} {volume:?}");
        }
    }

    #[test]
    fn a_lack_of_labels_lasts_except_under_karpenter() {
        let nodes = [json!({}), json!({"karpenter.sh/nodepool": "default"})];
        let nodes = nodes.map(|labels| from_value(json!({"metadata": {"labels": labels}})).unwrap());
        assert_eq!(
            nodes.map(|node| NodePin::Labels.lasts_for_drain(&node)),
            [true, false]
        );
    }

    #[test]
    fn a_pod_without_a_pin_stays_for_a_surge_whose_volume_cannot_be_read() {
        let surges =
            [None, Some(NodePin::Unread(String::new())), Some(NodePin::Labels)].map(|pin| DelayedNeighbor {
                delay: DelayReason::Surge,
                pin,
                has_independent_surge: true,
                is_tied: false,
            });
        assert_eq!(
            surges.map(|other| stays_for(None, false, &other)),
            [true, true, false]
        );
    }

    #[test]
    fn no_two_pods_stay_for_each_other() {
        let pins = [
            NodePin::Template,
            NodePin::Volume(String::new()),
            NodePin::Labels,
            NodePin::Unread(String::new()),
        ];
        for one in &pins {
            assert!(one.stays_for(None));
            assert!(
                !pins
                    .iter()
                    .any(|other| one.stays_for(Some(other)) && other.stays_for(Some(one)))
            );
        }
    }
}
