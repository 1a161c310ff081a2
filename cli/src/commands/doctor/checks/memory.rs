//! Checks that the controller's memory request is large enough for the number of pods in the cluster.

use drydock_analysis::installation::components::{component, main_container};
use drydock_analysis::installation::liveness::CONTROLLER;
use drydock_drain::pods::pod_fields;
use drydock_machinery::policy_expression::Quantity;
use k8s_openapi::api::core::v1::{Pod, ResourceRequirements};

use super::{Check, Facts, Finding, Fix};

/// The controller's memory use in a cluster without pods, from `docs/reference/sizes.md`.
const BASE_MIB: usize = 35;
const KIB_PER_POD: usize = 6;
/// The chart's default memory request. If the estimated use is no larger, there is no warning, even for a pod without a request.
const DEFAULT_MIB: usize = 128;

fn requested_mib(pod: &Pod) -> Option<usize> {
    let memory = |resources: &ResourceRequirements| {
        let amount = Quantity::parse(&resources.requests.as_ref()?.get("memory")?.0).ok()?;
        usize::try_from((amount.nanos() / 1_000_000_000) >> 20).ok()
    };
    let levels = [&pod.spec.as_ref()?.resources, &main_container(pod)?.resources];
    levels.into_iter().flatten().find_map(memory)
}

/// Warns if the controller requests less than half of its estimated memory use, and that estimate exceeds [`DEFAULT_MIB`]. The
/// memory request is read from the running pods, since a vertical autoscaler does not change the pod template.
pub(super) fn check(facts: &Facts) -> Option<Finding> {
    let pods = facts.pod_count?;
    let used = BASE_MIB + pods.saturating_mul(KIB_PER_POD) / 1024;
    let controllers = facts.pods.iter().flatten().filter(|pod| {
        component(pod) == Some(CONTROLLER)
            && !pod_fields::is_terminal(pod)
            && pod.metadata.deletion_timestamp.is_none()
    });
    let requested = controllers
        .map(|pod| requested_mib(pod).unwrap_or_default())
        .min()?;
    // Add headroom: during a relist, the controller holds both the old and the new objects.
    let advised = (used + used / 2).next_multiple_of(64);
    (used > DEFAULT_MIB && requested < used / 2).then(|| Check("Controller").warning(
format!("{CONTROLLER} requests {requested} MiB of memory, but needs about {used} MiB for {pods} pods. A node that \
    runs short of memory may evict the controller."),
Fix::advice(&format!("Request {advised}Mi (Helm: controller.resources.requests.memory): see docs/reference/sizes.md#cluster-size.")),
))
}
