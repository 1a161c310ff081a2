//! Judges where the scheduler can place another pod of a workload, by the nodes and the workload's pods.

use std::collections::HashMap;

use drydock_drain::placement::{Pinned, Placement, Volumes, is_node_ready};
use drydock_drain::pods::{self, pod_fields};
use drydock_drain::surge::{ClusterLayout, Constraints, HONOR_TAINTS, Topology};
use k8s_openapi::api::core::v1::Pod;

use super::Facts;
use super::steps::{Advice, text_only};

/// Empty if the nodes could not be read.
pub(super) fn layout<'a>(facts: &Facts<'a>) -> ClusterLayout<'a> {
    let (mut layout, mut by_name) = (ClusterLayout::default(), HashMap::new());
    for node in &facts.related.nodes {
        let is_cordoned = node.spec.iter().any(|spec| spec.unschedulable == Some(true));
        layout.nodes.push((node, is_node_ready(node) && !is_cordoned));
        by_name.insert(node.metadata.name.as_deref().unwrap_or_default(), node);
    }
    let running = facts.related.neighbours.iter();
    let running =
        running.filter(|pod| !pod_fields::is_terminal(pod) && pod.metadata.deletion_timestamp.is_none());
    layout
        .pods
        .extend(running.filter_map(|pod| Some((&pod.metadata, *by_name.get(pod_fields::node(pod))?))));
    layout
}

/// Whether the nodes are known, and none but its own suits the pod.
pub(super) fn lacks_node(facts: &Facts<'_>, pod: &Pod) -> bool {
    let (nodes, volumes) = (Vec::from_iter(&facts.related.nodes), Volumes::new());
    !nodes.is_empty() && Placement::new(&nodes, &[], &[], &volumes).elsewhere(pod) == Err(Pinned::NoNode)
}

/// Another pod of this pod's workload for which the scheduler has found no node.
pub(super) fn pending_sibling<'a>(facts: &Facts<'a>) -> Option<&'a Pod> {
    let pod = &facts.pod?.metadata;
    let workload = pods::workload(pod)?;
    facts.related.neighbours.iter().find(|other| {
        other.metadata.namespace == pod.namespace
            && pods::workload(&other.metadata) == Some(workload)
            && pod_fields::unschedulable(other).is_some()
    })
}

/// The advice for a [`pending_sibling`] that its topology spread would let run if it left out the cordoned nodes.
pub(super) fn spread_advice(facts: &Facts<'_>) -> Option<Advice> {
    let pending = pending_sibling(facts)?;
    let constraints = Constraints::of(pending.spec.as_ref()?);
    let ((honoring, clause), layout) = (constraints.honoring_taints()?, layout(facts));
    let fits = |constraints: &Constraints| {
        let topology = Topology::new(constraints, &pending.metadata, &layout);
        let open = layout
            .nodes
            .iter()
            .filter(|(node, is_open)| *is_open && topology.spread_allows(node));
        constraints.allow_any(open.map(|(node, _)| *node), [])
    };
    let name = pod_fields::name(pending);
    (!fits(&constraints) && fits(&honoring))
        .then(|| text_only(format!("{name} cannot be scheduled: {clause}. {HONOR_TAINTS}")))
}
