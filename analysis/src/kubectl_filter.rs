//! Decides which pods `kubectl drain` would evict, ignore or reject. Scripts match kubectl's messages, so the messages here are
//! the same. See <https://github.com/kubernetes/kubectl/blob/v0.37.2/pkg/drain/filters.go>.

use std::collections::BTreeMap;

use drydock_client::nodemaintenance::{DaemonSetPods, NodeMaintenanceSpec, PodPolicy, PodType};
use drydock_drain::plan::Protection;
use drydock_drain::pods::{PodProfile, pod_fields};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;

/// The result of filtering the pods of one node.
#[derive(Debug, Default)]
pub struct FilteredPods<'a> {
    pub evicted: Vec<&'a Pod>,
    pub warnings: Vec<String>,
    /// kubectl evicts no pod of a node for which there is such an error.
    pub errors: Vec<String>,
}

enum KubectlVerdict {
    /// Evict the pod, with an optional warning.
    Evict(Option<&'static str>),
    /// Leave the pod on the node, with an optional warning.
    Keep(Option<&'static str>),
    Reject(&'static str),
}

/// Decides for each pod whether it is evicted, and collects kubectl's warnings and errors. The caller has already applied the pod
/// selector.
pub fn filter<'a>(
    found: impl Iterator<Item = &'a Pod>,
    spec: &NodeMaintenanceSpec,
    allows_daemon_sets: bool,
    now: Timestamp,
) -> FilteredPods<'a> {
    let mut evicted = Vec::new();
    let (mut warnings, mut errors) = (BTreeMap::new(), BTreeMap::new());
    for pod in found {
        let (messages, message) = match verdict(pod, spec, allows_daemon_sets, now) {
            KubectlVerdict::Evict(warning) => {
                evicted.push(pod);
                (&mut warnings, warning)
            }
            KubectlVerdict::Keep(warning) => (&mut warnings, warning),
            KubectlVerdict::Reject(error) => (&mut errors, Some(error)),
        };
        if let Some(message) = message {
            messages
                .entry(message)
                .or_insert_with(Vec::new)
                .push(pod_fields::full_name(pod));
        }
    }
    let line = |(message, names): (&str, Vec<String>)| format!("{message}: {}", names.join(", "));
    FilteredPods {
        evicted,
        warnings: warnings.into_iter().map(line).collect(),
        errors: errors.into_iter().map(line).collect(),
    }
}

/// Returns the NodeMaintenance's `ignoreTerminatingAfterSeconds` if the pod has exceeded that limit, counted from its
/// `deletionTimestamp`. The drain does not wait for such a pod.
pub fn exceeded_limit(pod: &Pod, spec: &NodeMaintenanceSpec, now: Timestamp) -> Option<i32> {
    let limit = spec.escalation.as_ref()?.ignore_terminating_after_seconds?;
    let deleted = pod.metadata.deletion_timestamp.as_ref()?;
    (now.duration_since(deleted.0).as_secs() > limit.into()).then_some(limit)
}

fn verdict(
    pod: &Pod,
    spec: &NodeMaintenanceSpec,
    allows_daemon_sets: bool,
    now: Timestamp,
) -> KubectlVerdict {
    let profile = PodProfile::of(pod);
    if exceeded_limit(pod, spec, now).is_some() || profile.is(&PodType::Static) {
        return KubectlVerdict::Keep(None);
    }
    if profile.is_terminal {
        return KubectlVerdict::Evict(None);
    }
    if profile.is(&PodType::DaemonSet) {
        if !allows_daemon_sets {
            return KubectlVerdict::Reject(
                "cannot delete DaemonSet-managed Pods (use --ignore-daemonsets to ignore)",
            );
        }
        if spec.daemon_set_pods == Some(DaemonSetPods::Ignore) {
            return KubectlVerdict::Keep(Some("ignoring DaemonSet-managed Pods"));
        }
    }
    if Protection::EmptyDir.covers(spec, &profile) {
        return KubectlVerdict::Reject(
            "cannot delete Pods with local storage (use --delete-emptydir-data to override)",
        );
    }
    match (profile.has_controller, &spec.unmanaged_pods) {
        (true, _) => KubectlVerdict::Evict(None),
        (false, Some(PodPolicy::Evict)) => {
            KubectlVerdict::Evict(Some("deleting Pods that declare no controller"))
        }
        (false, _) => {
            KubectlVerdict::Reject("cannot delete Pods that declare no controller (use --force to override)")
        }
    }
}
