//! Predicts which pods are [evicted after the others on their node](drydock_drain::leaves_last). A drain delays a workload's last replica
//! in this way to keep the workload's outage short.
//!
//! A pod is *pinned* if it cannot run on another node. A *surge* starts a pod's replacement before the eviction. A *hook* is an
//! EvictionHook.

use std::collections::HashMap;

use drydock_client::evictionhook::EvictionHookSpec;
use drydock_drain::history::is_replica;
use drydock_drain::leaves_last::{
    DelayReason, DelayedNeighbor, LeavesLast, NodePin, confining_terms, has_required_affinity, is_met_by,
    node_criteria, nodes_of, stays_for,
};
use drydock_drain::placement::claims;
use drydock_drain::placement::node_criteria::NodeCriteria;
use drydock_drain::pods::{pod_fields, workload};
use k8s_openapi::api::core::v1::{Node, Pod, PodAffinityTerm};

use crate::checks::Check;
use crate::preflight::capacity::neighbors::only_namespace;
use crate::preflight::cluster::IndexedCluster;
use crate::preflight::finding::Finding;
use crate::preflight::input::pod_summary::{PodSummary, can_finish, is_probed};
use crate::preflight::input::scope::SimulatedDrain;
use crate::preflight::input::serving::serving_workload;

/// One pod's eviction in the drain of its node, and what that eviction waits for.
pub(crate) struct EvictionStep<'a> {
    pub(crate) pod: &'a Pod,
    pub(crate) entry: usize,
    /// Whether the eviction may wait for a new pod, as in a surge.
    pub(crate) has_surge: bool,
    /// Whether the eviction waits for a hook, or for any other interceptor that is not built into Drydock's controller.
    pub(crate) has_hook: bool,
    pub(crate) hooks: Vec<&'a EvictionHookSpec>,
}

impl EvictionStep<'_> {
    /// What delays the pod's eviction; `None` if neither `has_surge` nor `has_hook` is set.
    fn delay_reason(&self) -> Option<DelayReason> {
        if self.has_hook {
            Some(DelayReason::HookOrWork)
        } else {
            self.has_surge.then_some(DelayReason::Surge)
        }
    }
}

/// The nodes that the pod might move to: a sample that represents all nodes but its own, plus the upgrade's spare nodes.
fn other_nodes<'a>(
    cluster: &'a IndexedCluster<'_>,
    drain: &'a SimulatedDrain<'_>,
    pod: &Pod,
    criteria: &NodeCriteria<'_>,
) -> Vec<&'a Node> {
    let equivalence = &cluster.capacity.equivalence;
    let own = equivalence.position(pod_fields::node(pod)).into_iter().collect();
    equivalence
        .sample(criteria, &own)
        .into_iter()
        .chain(drain.spares)
        .collect()
}

fn pin(cluster: &IndexedCluster<'_>, drain: &SimulatedDrain<'_>, pod: &Pod) -> Option<NodePin> {
    let claims: Vec<_> = claims(pod).collect();
    let volumes = claims
        .iter()
        .filter_map(|key| Some((key.1.as_str(), nodes_of(cluster.capacity.volumes.get(key)?)?)));
    let (spec, volumes) = (pod.spec.as_ref()?, volumes.collect::<Vec<_>>());
    let others = other_nodes(cluster, drain, pod, &node_criteria(spec, &volumes));
    NodePin::of(spec, &volumes, others.iter().copied())
}

/// Whether the pod's affinity lets a replacement run only beside pods that cannot leave its node. `beside` are the drain's pods
/// on that node.
pub(crate) fn is_tied(
    cluster: &IndexedCluster<'_>,
    drain: &SimulatedDrain<'_>,
    pod: &Pod,
    beside: &[&Pod],
) -> bool {
    let Some((spec, node)) = pod.spec.as_ref().zip(cluster.capacity.node_of(pod)) else {
        return false;
    };
    if !has_required_affinity(spec) {
        return false;
    }
    let others = other_nodes(cluster, drain, pod, &node_criteria(spec, &[]));
    confining_terms(spec, node, others.iter().copied())
        .into_iter()
        .any(|term| {
            let meets = |other: &&Pod| {
                !pod_fields::is_terminal(other) && is_met_by(term, &pod.metadata, &other.metadata, node)
            };
            let beside = beside.iter().copied().filter(meets);
            let mut needed = beside
                .filter(|other| workload(&other.metadata) != workload(&pod.metadata))
                .peekable();
            needed.peek().is_some()
                && needed.all(|other| pin(cluster, drain, other).is_some_and(|pin| pin.lasts_for_drain(node)))
                && may_meet(cluster, term, pod)
                    .filter(|other| is_met_by(term, &pod.metadata, &other.metadata, node))
                    .all(|other| *other.node == *pod_fields::node(pod))
        })
}

/// A superset of the unfinished pods that this affinity term of `pod` selects.
fn may_meet<'a>(
    cluster: &'a IndexedCluster<'_>,
    term: &'a PodAffinityTerm,
    pod: &'a Pod,
) -> impl Iterator<Item = &'a PodSummary> {
    let (capacity, within) = (&cluster.capacity, only_namespace(term, &pod.metadata));
    term.label_selector.iter().flat_map(move |selector| {
        let running = capacity.pods.index.selected_by(selector, within);
        running.chain(capacity.terminating.selected_by(selector, within))
    })
}

/// The pods that are evicted after others on their node, each with the cause that pins it to the node, if any. `reaches(a, b)`
/// says whether the drain can evict `a` while `b` is still on the node.
pub(crate) fn leaving_last(
    cluster: &IndexedCluster<'_>,
    drain: &SimulatedDrain<'_>,
    steps: &[&EvictionStep<'_>],
    reaches: fn(&EvictionStep<'_>, &EvictionStep<'_>) -> bool,
) -> HashMap<*const Pod, Option<NodePin>> {
    let (mut delayed, mut evicted) = (HashMap::<_, Vec<_>>::new(), HashMap::<_, usize>::new());
    for &step in steps {
        if step.delay_reason().is_some() {
            delayed.entry(pod_fields::node(step.pod)).or_default().push(step);
        }
        if let Some(key) = serving_workload(step.pod) {
            *evicted.entry(key).or_default() += 1;
        }
    }
    let is_last = |pod: &Pod| {
        pod_fields::is_ready(pod)
            && is_replica(&pod.metadata, can_finish(pod), is_probed(pod))
            && serving_workload(pod).is_none_or(|key| evicted.get(&key) >= cluster.ready.get(&key))
    };
    let id = |step: &EvictionStep<'_>| std::ptr::from_ref(step.pod);
    let pins: HashMap<_, _> = steps
        .iter()
        .filter(|step| delayed.contains_key(pod_fields::node(step.pod)) && is_last(step.pod))
        .map(|step| (id(step), pin(cluster, drain, step.pod)))
        .collect();
    let neighbor = |step: &EvictionStep<'_>| {
        Some(DelayedNeighbor {
            delay: step.delay_reason()?,
            pin: pins.get(&id(step)).cloned().flatten(),
            has_independent_surge: step.has_surge
                && !step.pod.spec.as_ref().is_some_and(has_required_affinity),
            // Assume false: the simulation normally gives no surge to a pod whose affinity ties it to pinned pods on this node.
            is_tied: false,
        })
    };
    let staying = steps.iter().filter_map(|step| {
        let pin = pins
            .get(&id(step))
            .filter(|pin| pin.is_some() || step.delay_reason().is_none())?;
        let others = delayed.get(pod_fields::node(step.pod))?.iter();
        others
            .filter(|other| reaches(other, step) && serving_workload(other.pod) != serving_workload(step.pod))
            .filter_map(|other| neighbor(other))
            .any(|other| stays_for(pin.as_ref(), step.delay_reason().is_some(), &other))
            .then(|| (id(step), pin.clone()))
    });
    staying.collect()
}

/// Adds a sentence to the finding that a workload goes down, if the workload's pod is evicted last.
pub(crate) fn annotate(
    cluster: &IndexedCluster<'_>,
    drain: &SimulatedDrain<'_>,
    steps: &[EvictionStep<'_>],
    findings: &mut [(&Pod, Finding)],
) {
    let staying = leaving_last(cluster, drain, &Vec::from_iter(steps), |other, step| {
        other.entry <= step.entry
    });
    for (pod, finding) in findings {
        if matches!(finding.check, Check::SingleReplica | Check::AllReplicas)
            && let Some(pin) = staying.get(&std::ptr::from_ref(*pod))
        {
            let awaited = if pin.is_some() {
                finding.cause = format!("{}; the pod cannot move, so it is evicted last", finding.cause);
                "surges and hooks"
            } else {
                "surges"
            };
            let stay = LeavesLast {
                pin: pin.clone(),
                after: None,
            };
            finding.message = format!(
                "{} The pod is evicted after the {awaited} of the other pods on its node, since {}.",
                finding.message,
                stay.cause()
            );
        }
    }
}
