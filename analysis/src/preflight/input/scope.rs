//! The inputs of one simulated drain. Several drains may be simulated over the same cluster.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use drydock_client::nodemaintenance::Escalation;
use drydock_drain::interceptors::{DeclaredInterceptors, ProtectionLift};
use drydock_drain::plan::{DrainRules, depends_on_interceptor};
use drydock_drain::pods::PodProfile;
use k8s_openapi::api::core::v1::{Node, Pod};

use super::parsed_pod::ParsedPod;

/// By node, a resource that workloads compete for: it suffices for a replacement only if the scheduler places that replacement
/// before those of other workloads.
pub(crate) type ContendedResources = BTreeMap<String, String>;

/// For each pod that was resized in place, a copy with the size of its template.
pub(crate) type TemplateSized = HashMap<*const Pod, Pod>;

/// The order in which the scheduler places the replacements of workloads that compete for capacity.
#[derive(Debug, Clone, Copy)]
pub(crate) enum SchedulingOrder<'a> {
    /// The order of the evictions.
    InTurn,
    /// The best case for every workload: other workloads' replacements have taken no capacity yet.
    First,
    /// The worst case for every workload: other workloads' replacements have used up the given resource on each given node.
    Last(&'a ContendedResources),
}

#[derive(Debug, Clone)]
pub(crate) struct SimulatedDrain<'a> {
    pub(crate) rules: &'a DrainRules,
    pub(crate) nodes: BTreeSet<&'a str>,
    /// The pods to simulate: some or all of the pods on `nodes`.
    pub(crate) pods: &'a [&'a ParsedPod],
    /// The nodes that an upgrade adds for this drain. At first they run only the DaemonSets of the drained node.
    pub(crate) spares: &'a [Node],
    /// Whether the pods are evicted without Drydock, as by `kubectl drain`.
    pub(crate) is_plain: bool,
    pub(crate) order: SchedulingOrder<'a>,
    /// If set, the replacements of these pods have the size of their templates.
    pub(crate) template_sized: Option<&'a TemplateSized>,
    /// Whether no replacement starts about which there is a [doubt](crate::preflight::simulation::doubts).
    pub(crate) doubts_come_true: bool,
}

impl SimulatedDrain<'_> {
    /// A pod with the requests and limits of this pod's replacement.
    pub(crate) fn replacement_size<'p>(&'p self, pod: &'p Pod) -> &'p Pod {
        let resized = self
            .template_sized
            .and_then(|all| all.get(&std::ptr::from_ref(pod)));
        resized.unwrap_or(pod)
    }

    pub(crate) fn escalation(&self) -> Escalation {
        self.rules.spec.escalation.clone().unwrap_or_default()
    }

    /// After how many seconds the drain skips the interceptors of this pod. It never does if only one of them frees the pod.
    pub(crate) fn skips_after(&self, pod: &Pod, declared: &DeclaredInterceptors) -> Option<i32> {
        let seconds = self.escalation().skip_interceptors_after_seconds?;
        let profile = PodProfile {
            is_protection_lifted: declared.lift == ProtectionLift::Lifted,
            ..PodProfile::of(pod)
        };
        (!depends_on_interceptor(&profile, std::iter::once(self.rules))).then_some(seconds)
    }
}
