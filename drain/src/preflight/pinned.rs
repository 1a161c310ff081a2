//! Which of the pods that go down [leave last](crate::leaves_last).

use std::collections::HashMap;

use drydock_machinery::placement::claims;
use k8s_openapi::api::core::v1::{Node, Pod};

use super::cluster::Cluster;
use super::report::Finding;
use super::scope::Drain;
use crate::checks::Check;
use crate::leaves_last::{Pin, confining_terms, is_met_by, nodes_of};
use crate::pod_fields::{self, name, namespace};
use crate::pods::workload;

/// A pod's part in the drain of its node.
pub(super) struct Step<'a> {
    pub(super) pod: &'a Pod,
    pub(super) entry: usize,
    /// Whether it waits for a replacement, a hook or another interceptor of its application.
    pub(super) is_held: bool,
}

fn other_nodes<'a>(cluster: &'a Cluster<'_>, pod: &'a Pod) -> impl Iterator<Item = &'a Node> + Clone {
    let nodes = cluster.capacity.nodes.iter();
    nodes
        .filter(|(name, _)| **name != pod_fields::node(pod))
        .map(|(_, node)| *node)
}

fn pin(cluster: &Cluster<'_>, pod: &Pod) -> Option<Pin> {
    let claims: Vec<_> = claims(pod).collect();
    let volumes = claims
        .iter()
        .filter_map(|key| Some((key.1.as_str(), nodes_of(cluster.capacity.volumes.get(key)?)?)));
    Pin::of(
        pod.spec.as_ref()?,
        &volumes.collect::<Vec<_>>(),
        other_nodes(cluster, pod),
    )
}

/// Whether the pod's affinity lets a replacement run only beside pods that cannot leave its node.
pub(super) fn is_tied(cluster: &Cluster<'_>, drain: &Drain<'_>, pod: &Pod) -> bool {
    let Some((spec, node)) = pod.spec.as_ref().zip(cluster.capacity.node_of(pod)) else {
        return false;
    };
    confining_terms(spec, node, other_nodes(cluster, pod))
        .into_iter()
        .any(|term| {
            let meets = |other: &&Pod| {
                !pod_fields::is_terminal(other) && is_met_by(term, &pod.metadata, &other.metadata, node)
            };
            let is_beside = |other: &&Pod| pod_fields::node(other) == pod_fields::node(pod);
            let beside = drain
                .pods
                .iter()
                .map(|found| &found.pod)
                .filter(is_beside)
                .filter(meets);
            let mut needed = beside
                .filter(|other| workload(&other.metadata) != workload(&pod.metadata))
                .peekable();
            needed.peek().is_some()
                && needed.all(|other| pin(cluster, other).is_some_and(|pin| pin.is_firm(node)))
                && cluster
                    .facts
                    .all_pods
                    .iter()
                    .filter(|other| {
                        !other.is_terminal && is_met_by(term, &pod.metadata, &other.metadata, node)
                    })
                    .all(|other| *other.node == *pod_fields::node(pod))
        })
}

/// Adds to the findings of the workloads that go down.
pub(super) fn annotate(cluster: &Cluster<'_>, steps: &[Step<'_>], findings: &mut [(&Pod, Finding)]) {
    let mut held: HashMap<_, Vec<_>> = HashMap::new();
    for step in steps.iter().filter(|step| step.is_held) {
        held.entry(pod_fields::node(step.pod)).or_default().push(step);
    }
    let is_down = |finding: &Finding| matches!(finding.check, Check::SingleReplica | Check::AllReplicas);
    let pins: HashMap<_, _> = findings
        .iter()
        .filter(|(pod, finding)| is_down(finding) && held.contains_key(pod_fields::node(pod)))
        .filter_map(|&(pod, _)| Some(((namespace(pod), name(pod)), pin(cluster, pod)?)))
        .collect();
    let staying: HashMap<_, _> = steps
        .iter()
        .filter_map(|step| {
            let key = (namespace(step.pod), name(step.pod));
            let pin = pins.get(&key)?;
            let holds = |other: &&Step<'_>| {
                other.entry <= step.entry && pin.stays_for(pins.get(&(namespace(other.pod), name(other.pod))))
            };
            held.get(pod_fields::node(step.pod))?
                .iter()
                .any(holds)
                .then_some((key, pin))
        })
        .collect();
    for (pod, finding) in findings {
        if let Some(pin) = staying
            .get(&(namespace(pod), name(pod)))
            .filter(|_| is_down(finding))
        {
            finding.cause = format!("{}; it cannot move, so it leaves last", finding.cause);
            finding.message = format!(
                "{} It leaves after the surges and hooks on its node, since {pin}.",
                finding.message
            );
        }
    }
}
