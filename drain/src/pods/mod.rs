//! The classes of pods that a drain treats differently.
//!
//! The *drain taint* is the taint by which a NodeMaintenance keeps DaemonSet pods off a node. A *hook* is an EvictionHook.
//!
//! - [`pod_fields`]: a pod's fields, with their defaults.
//! - `owner`, [`operators`]: the kinds that own ReplicaSets, and operators that manage a pod.
//! - [`services`]: which Services are down without a ready endpoint.
//! - [`busy`], [`work`]: pods that ask to finish their work before they are evicted.
//! - [`empty_dirs`]: which emptyDir volumes a drain may destroy.
//! - [`local_data`]: guesses, for warnings, at data on the node that an eviction would lose.
//! - [`groups`]: pods of a `PodGroup` that must be evicted together.
//! - [`own_pods`]: whether a drain may evict one of Drydock's own pods.
//! - [`scheduling_gate`]: the scheduling gate that keeps DaemonSet pods off a drained node.
//! - [`returned_pods`]: evicted pods that a restore of etcd brings back.

pub mod busy;
pub mod empty_dirs;
pub mod groups;
pub mod local_data;
pub mod operators;
pub mod own_pods;
pub(super) mod owner;
pub mod pod_fields;
pub mod returned_pods;
pub mod scheduling_gate;
pub mod services;
pub mod start;
pub mod work;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use drydock_client::evictionrequest::{
    DAEMON_SET_INTERCEPTOR, DEPLOYMENT_INTERCEPTOR, HPA_INTERCEPTOR, IMPERATIVE_EVICTION,
    REPLICA_SET_INTERCEPTOR, STATEFUL_SET_INTERCEPTOR,
};
use drydock_client::nodemaintenance::{DRAIN_TAINT, DRAIN_TAINT_EFFECT, PodType};
use drydock_client::{evictionhook, noderollout};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerState, ContainerStatus, Pod, Taint, Toleration};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, OwnerReference};

use self::busy::{DoNotEvict, can_finish};
use self::empty_dirs::{EmptyDirs, is_safe_to_evict};
use self::owner::ReplicaSetOwner;
use self::scheduling_gate::has_opted_in;
use self::work::ContainerActivity;
use crate::placement::matches_taint;

/// The labels in which Kubernetes and Argo name the revision of a pod's template.
pub const REVISION_LABELS: [&str; 3] = [
    "controller-revision-hash",
    ReplicaSetOwner::Deployment.hash_label(),
    ReplicaSetOwner::Rollout.hash_label(),
];
/// The annotation of a mirror pod, which represents a static pod in the API.
pub const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";
/// The key of the label and the annotation of a pod that a surge has detached from its ReplicaSet.
pub const DETACHED_KEY: &str = "evictionrequest.coordination.k8s.io/surged";
/// The taint of nodes with `spec.unschedulable`.
pub const UNSCHEDULABLE_TAINT: &str = "node.kubernetes.io/unschedulable";
/// How long after the end of its grace period a pod counts as stuck terminating.
pub const STUCK_TERMINATING_AFTER: Duration = Duration::from_secs(30);
pub static EVERY_POD: LabelSelector = LabelSelector {
    match_expressions: None,
    match_labels: None,
};

pub static NO_LABELS: BTreeMap<String, String> = BTreeMap::new();

/// The properties of a pod that a NodeMaintenance's [drain rules](crate::plan::DrainRules) read.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct PodProfile<'a> {
    pub namespace: &'a str,
    /// The position of the pod's [`PodType`] in the order in which types are drained.
    pub pod_type: usize,
    pub priority: i32,
    pub labels: &'a BTreeMap<String, String>,
    /// Its `deletionTimestamp`.
    pub deleted: Option<Timestamp>,
    /// Whether its phase is Succeeded or Failed.
    pub is_terminal: bool,
    /// See [`is_tolerant_daemon_set_pod`].
    pub is_tolerant_daemon_set_pod: bool,
    /// Whether the pod has opted in to Drydock's scheduling gate for DaemonSet pods; see [`has_opted_in`].
    pub has_opted_in: bool,
    /// Whether a controller owns the pod, or did until a surge detached it.
    pub has_controller: bool,
    /// See [`is_safe_to_evict`].
    pub is_safe_to_evict: bool,
    /// Whether the pod has an emptyDir volume.
    pub has_empty_dir: bool,
    /// The names of those volumes that the pod does [not declare disposable](EmptyDirs::of).
    pub undeclared_empty_dirs: Cow<'a, [String]>,
    /// Whether the pod has an interceptor that [lifts its protection](crate::interceptors::ProtectionLift).
    pub is_protection_lifted: bool,
    /// Whether a Job controls the pod.
    pub is_of_job: bool,
    /// The pod's do-not-evict annotation or label, if the pod runs to completion, is not terminating, and its containers are [not
    /// stuck](ContainerActivity).
    ///
    /// Callers that decide how long a drain waits reset this to `None` if a hook with `spec.wait` applies to the pod. That hook
    /// then decides how long to wait, instead of the maintenance.
    pub busy: Option<DoNotEvict>,
}

impl<'a> PodProfile<'a> {
    /// The profile of a pod. The caller sets `is_protection_lifted`, which depends on other objects.
    pub fn of(pod: &'a Pod) -> Self {
        let (metadata, spec) = (&pod.metadata, pod.spec.as_ref());
        let tolerations = spec
            .and_then(|spec| spec.tolerations.as_deref())
            .unwrap_or_default();
        let empty_dirs = EmptyDirs::of(pod);
        Self {
            namespace: pod_fields::namespace(pod),
            pod_type: pod_type(metadata).rank().unwrap_or_default(),
            priority: spec.and_then(|spec| spec.priority).unwrap_or_default(),
            labels: metadata.labels.as_ref().unwrap_or(&NO_LABELS),
            deleted: metadata.deletion_timestamp.as_ref().map(|time| time.0),
            is_terminal: is_terminal(pod.status.as_ref().and_then(|status| status.phase.as_deref())),
            is_tolerant_daemon_set_pod: is_tolerant_daemon_set_pod(metadata, tolerations),
            has_opted_in: has_opted_in(metadata),
            has_controller: controller(metadata).is_some()
                || metadata
                    .annotations
                    .iter()
                    .any(|all| all.contains_key(DETACHED_KEY)),
            is_safe_to_evict: is_safe_to_evict(metadata),
            has_empty_dir: empty_dirs.has_any,
            undeclared_empty_dirs: empty_dirs.undeclared.into_vec().into(),
            is_protection_lifted: false,
            is_of_job: controller(metadata).is_some_and(|owner| owner.kind == "Job"),
            busy: busy(pod),
        }
    }

    /// Whether the pod's labels say that it belongs to a hook's Job. The hook is not looked up, since a cache of hooks could lag.
    pub fn is_hook_job(&self) -> bool {
        self.is_of_job && self.labels.contains_key(evictionhook::NAME_LABEL)
    }

    /// Whether the pod's labels say that it belongs to the Job of a hook or of a NodeRollout.
    pub fn is_job_of_drydock(&self) -> bool {
        self.is_hook_job() || (self.is_of_job && self.labels.contains_key(noderollout::UID_LABEL))
    }

    /// Whether the pod has not ended, and the do-not-evict annotation or label in `busy` is set and has not expired.
    pub fn is_busy(&self, now: Timestamp) -> bool {
        !self.is_terminal && self.busy.is_some_and(|busy| busy.lasts(now))
    }

    /// Whether the pod has this type.
    pub fn is(&self, pod_type: &PodType) -> bool {
        pod_type.rank() == Some(self.pod_type)
    }
}

fn busy(pod: &Pod) -> Option<DoNotEvict> {
    fn states(statuses: Option<&Vec<ContainerStatus>>) -> Vec<&ContainerState> {
        statuses
            .into_iter()
            .flatten()
            .filter_map(|status| status.state.as_ref())
            .collect()
    }
    if !can_finish(pod.spec.as_ref()?.restart_policy.as_deref()) {
        return None;
    }
    let status = pod.status.as_ref();
    let started = status.and_then(|status| Some(status.start_time.as_ref()?.0));
    let do_not_evict = DoNotEvict::of(&pod.metadata, started)?;
    let work = status.map_or(ContainerActivity::Running, |status| {
        let (init, main) = (
            status.init_container_statuses.as_ref(),
            status.container_statuses.as_ref(),
        );
        ContainerActivity::of(status.phase.as_deref(), &states(init), &states(main))
    });
    work.limit(
        do_not_evict,
        started.or(pod.metadata.creation_timestamp.as_ref().map(|time| time.0)),
    )
}

/// Whether an interceptor is assumed to belong to the pod's application, and so to be able to save the pod's data.
///
/// True for hooks, and for any other interceptor that is not built into Drydock's controller, including the node agent's.
pub fn is_application_interceptor(name: &str) -> bool {
    ![
        IMPERATIVE_EVICTION,
        DAEMON_SET_INTERCEPTOR,
        DEPLOYMENT_INTERCEPTOR,
        STATEFUL_SET_INTERCEPTOR,
        REPLICA_SET_INTERCEPTOR,
        HPA_INTERCEPTOR,
    ]
    .contains(&name)
}

/// Whether a pod in this phase has ended: the phase is Succeeded or Failed.
pub fn is_terminal(phase: Option<&str>) -> bool {
    matches!(phase, Some("Succeeded" | "Failed"))
}

/// The reference to the owner that controls a pod.
pub fn controller(pod: &ObjectMeta) -> Option<&OwnerReference> {
    let mut owners = pod.owner_references.iter().flatten();
    owners.find(|owner| owner.controller == Some(true))
}

/// The kind and name of the pod's workload, which is normally its controller. For the ReplicaSet `web-HASH`, where `HASH` is the
/// pod's template hash, it is the Deployment or Argo Rollout `web`.
pub fn workload(pod: &ObjectMeta) -> Option<(&str, &str)> {
    let owner = controller(pod).filter(|owner| owner.kind != "Node")?;
    let own = (owner.kind.as_str(), owner.name.as_str());
    if owner.kind != "ReplicaSet" {
        return Some(own);
    }
    let mut hashes = ReplicaSetOwner::by_hash(|key| Some(pod.labels.as_ref()?.get(key)?.as_str()));
    let set_owner =
        hashes.find_map(|(kind, hash)| Some((kind.kind(), own.1.strip_suffix(hash)?.strip_suffix('-')?)));
    Some(set_owner.unwrap_or(own))
}

/// Whether this is a mirror pod. Only the node's kubelet can end the static pod behind a mirror pod.
///
/// Only the mirror annotation is checked, not the owner, since whoever creates a pod chooses its owners. The annotation is safe
/// to trust. kube-apiserver accepts it only on a pod that is created with `spec.nodeName`, and never lets it change. That node's
/// kubelet deletes a mirror pod that has no static pod.
///
/// See <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/apis/core/validation/validation.go> and
/// <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/kubelet/kubelet_pods.go>.
pub fn is_static(pod: &ObjectMeta) -> bool {
    pod.annotations
        .iter()
        .any(|all| all.contains_key(MIRROR_ANNOTATION))
}

/// Whether a DaemonSet controls the pod.
pub fn is_daemon_set_pod(pod: &ObjectMeta) -> bool {
    controller(pod).is_some_and(|owner| owner.kind == "DaemonSet")
}

/// The pod's type in a drain plan.
pub fn pod_type(pod: &ObjectMeta) -> PodType {
    if is_static(pod) {
        PodType::Static
    } else if is_daemon_set_pod(pod) {
        PodType::DaemonSet
    } else {
        PodType::Default
    }
}

/// Whether a DaemonSet controls the pod and would recreate it despite the drain taint. NodeMaintenances do not evict such a pod,
/// unless the [scheduling gate](crate::pods::scheduling_gate) is enabled and the pod has opted in to it.
pub fn is_tolerant_daemon_set_pod(pod: &ObjectMeta, tolerations: &[Toleration]) -> bool {
    pod_type(pod) == PodType::DaemonSet && tolerations.iter().any(tolerates_drain_taint)
}

/// Why a cordon does not keep a workload's new pods off the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CordonBypass {
    /// The pods set `spec.nodeName`, and so bypass the scheduler.
    NamesNode,
    /// They have a toleration without a key.
    ToleratesEverything,
    /// They tolerate the cordon's taint by its key.
    ToleratesCordon,
}

impl fmt::Display for CordonBypass {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NamesNode => f.write_str("its pods set spec.nodeName"),
            Self::ToleratesEverything => {
                f.write_str("its pods have the toleration {operator: Exists} without a key")
            }
            Self::ToleratesCordon => write!(f, "its pods have a toleration of {UNSCHEDULABLE_TAINT}"),
        }
    }
}

/// Why the pod's controller may recreate it on the same node, although the node is cordoned. `names_node` says whether the pod's
/// creator set `spec.nodeName`.
///
/// `None` for static pods and pods without a controller. Also `None` for DaemonSet pods, which a drain keeps away with the drain
/// taint instead of the cordon.
pub fn cordon_bypass(pod: &ObjectMeta, tolerations: &[Toleration], names_node: bool) -> Option<CordonBypass> {
    if controller(pod).is_none() || pod_type(pod) != PodType::Default {
        return None;
    }
    if names_node {
        return Some(CordonBypass::NamesNode);
    }
    let toleration = tolerations.iter().find(|one| tolerates_cordon(one))?;
    Some(match toleration.key.as_deref() {
        None | Some("") => CordonBypass::ToleratesEverything,
        Some(_) => CordonBypass::ToleratesCordon,
    })
}

/// Whether the toleration tolerates the drain taint.
pub fn tolerates_drain_taint(toleration: &Toleration) -> bool {
    tolerates(toleration, DRAIN_TAINT, DRAIN_TAINT_EFFECT)
}

/// Whether the toleration tolerates the taint of unschedulable nodes.
pub fn tolerates_cordon(toleration: &Toleration) -> bool {
    tolerates(toleration, UNSCHEDULABLE_TAINT, "NoSchedule")
}

/// Whether the toleration tolerates a taint without a value, by the rules of the scheduler.
fn tolerates(toleration: &Toleration, key: &str, effect: &str) -> bool {
    let taint = Taint {
        key: key.to_owned(),
        effect: effect.to_owned(),
        ..Taint::default()
    };
    matches_taint(toleration, &taint)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    /// Until which minute a do-not-evict pod that started at minute 0 is busy. `init` and `main` have one word for the state of
    /// each init container and each regular container.
    fn busy_until(phase: &str, init: &str, main: &str) -> String {
        let statuses = |words: &str| {
            let state = |word| match word {
                "runs" => json!({"state": {"running": {}}}),
                "ended" => json!({"state": {"terminated": {"finishedAt": "1970-01-01T01:00:00Z"}}}),
                reason => json!({"state": {"waiting": {"reason": reason}}}),
            };
            words.split_whitespace().map(state).collect::<Vec<_>>()
        };
        let pod = from_value(json!({
            "metadata": {"annotations": {"karpenter.sh/do-not-disrupt": "true"}}, "spec": {"restartPolicy": "OnFailure"},
            "status": {"phase": phase, "startTime": "1970-01-01T00:00:00Z",
                "initContainerStatuses": statuses(init), "containerStatuses": statuses(main)},
        }));
        match PodProfile::of(&pod.unwrap()).busy.map(|busy| busy.until) {
            None => "never".to_owned(),
            Some(None) => "always".to_owned(),
            Some(Some(until)) => (until.as_second() / 60).to_string(),
        }
    }

    #[test]
    fn a_mark_counts_only_while_work_is_going_on_or_about_to() {
        for (phase, init, main, expected) in [
            ("Running", "", "runs", "always"),
            ("Running", "", "", "always"),
            ("Pending", "", "ImagePullBackOff", "never"),
            ("Pending", "", "ErrImagePull", "never"),
            ("Pending", "ended", "CreateContainerConfigError", "never"),
            ("Running", "", "CrashLoopBackOff", "never"),
            ("Pending", "ImagePullBackOff", "PodInitializing", "never"),
            ("Pending", "ended runs", "PodInitializing", "always"),
            // With sidecars.
            ("Pending", "runs", "ImagePullBackOff", "never"),
            ("Pending", "runs CrashLoopBackOff", "PodInitializing", "never"),
            ("Pending", "CrashLoopBackOff runs", "PodInitializing", "always"),
            ("Running", "CrashLoopBackOff", "runs", "always"),
            ("Pending", "", "runs ImagePullBackOff", "always"),
            // A restart in place, by a `RestartAllContainers` rule.
            ("Running", "", "RestartingAllContainers", "always"),
            (
                "Running",
                "RestartingAllContainers",
                "RestartingAllContainers",
                "always",
            ),
            // A slow pull, or a volume that never mounts.
            ("Pending", "", "ContainerCreating", "10"),
            ("Pending", "", "", "10"),
            ("Pending", "ended", "PodInitializing", "70"),
        ] {
            assert_eq!(
                busy_until(phase, init, main),
                expected,
                "{phase}: {init} / {main}"
            );
        }
    }
}
