//! Finds the StatefulSets that may not bring an evicted pod back, because another of their pods is stuck or missing.
//!
//! See `processReplica` in
//! <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/statefulset/stateful_set_control.go>.

use std::collections::HashMap;

use drydock_drain::pods::{self, pod_fields};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::preflight::input::index::namespace;
use crate::preflight::input::pod_summary::PodSummary;
use crate::workloads::WorkloadSummary;

#[derive(Default)]
struct Members {
    /// Ascending.
    ordinals: Vec<i32>,
    /// The lowest ordinal of a pod that is not expected to become ready.
    first_stuck: Option<i32>,
}

/// By the namespace and the name of the StatefulSet.
pub(crate) struct StatefulSets<'a>(HashMap<(&'a str, &'a str), Members>);

fn set_of(pod: &ObjectMeta) -> Option<(&str, &str)> {
    let (_, name) = pods::workload(pod).filter(|(kind, _)| *kind == "StatefulSet")?;
    Some((namespace(pod), name))
}

fn ordinal(name: &str) -> i32 {
    let number = name.rsplit('-').next().and_then(|number| number.parse().ok());
    number.unwrap_or_default()
}

impl<'a> StatefulSets<'a> {
    pub(crate) fn new(all_pods: &[&'a PodSummary], now: Timestamp) -> Self {
        let mut sets = HashMap::<_, Members>::new();
        for &pod in all_pods {
            let Some(set) = set_of(&pod.metadata) else {
                continue;
            };
            let members = sets.entry(set).or_default();
            let stuck = (!pod.is_ready && pod.is_stuck(now)).then(|| ordinal(&pod.name));
            members.ordinals.push(ordinal(&pod.name));
            members.first_stuck = members.first_stuck.into_iter().chain(stuck).min();
        }
        for members in sets.values_mut() {
            members.ordinals.sort_unstable();
        }
        Self(sets)
    }

    /// Whether the pod's replacement may wait for a stuck or missing pod with a lower ordinal, or be made from the template of an update
    /// that does not progress.
    pub(crate) fn may_not_return(&self, pod: &Pod, workload: Option<&WorkloadSummary>) -> bool {
        let Some(members) = set_of(&pod.metadata).and_then(|set| self.0.get(&set)) else {
            return false;
        };
        let Some((workload, set)) = workload.and_then(|one| Some((one, one.stateful_set.as_ref()?))) else {
            return members.first_stuck.is_some();
        };
        let own = ordinal(pod_fields::name(pod));
        let is_short = members.ordinals.len() < set.replicas;
        let lower = members.ordinals.partition_point(|other| *other < own);
        let may_lack_lower = is_short && i32::try_from(lower).is_ok_and(|lower| lower < own);
        let waits = !workload.starts_pods_in_parallel
            && (may_lack_lower || members.first_stuck.is_some_and(|stuck| stuck < own));
        let is_updated = own >= set.first_updated
            && pod_fields::label(pod, "controller-revision-hash") != Some(set.update_revision.as_str());
        // An update also stops if admission rejects its pods.
        let lacks_pod = is_short && !set.update_revision.is_empty();
        waits || (is_updated && (members.first_stuck.is_some() || lacks_pod))
    }
}
