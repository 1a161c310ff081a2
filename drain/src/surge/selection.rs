//! Decides whether a workload has opted in to surges. The controller, its eviction webhook and the plugin all ask [`select`].

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::deployment::{NoSurgeReason, SurgeOptIn};
use super::settings::{SurgeMode, lifts_guards, opt_in};
use super::workload_list::WorkloadList;
use crate::pods::owner::ReplicaSetOwner;

/// What a pod says about its surge.
#[derive(Debug, Clone, Copy)]
pub struct PodChoice<'a> {
    /// The metadata of the pod, or of a pod template.
    pub metadata: &'a ObjectMeta,
    /// Whether the pod names the Deployment interceptor.
    pub names_interceptor: bool,
    /// Whether another interceptor of the pod has the role `controller`.
    pub has_other_controller: bool,
}

impl<'a> PodChoice<'a> {
    /// The choice of a pod whose other interceptors are considered later, when they are put in order.
    pub const fn new(metadata: &'a ObjectMeta, names_interceptor: bool) -> Self {
        Self {
            metadata,
            names_interceptor,
            has_other_controller: false,
        }
    }
}

/// Whether the object opts in or out. An invalid value, such as "no", opts out, since its author may have meant that.
fn stance(object: &ObjectMeta) -> Option<bool> {
    opt_in(object).unwrap_or(Some(false))
}

/// Whether a pod and its workload together opt in or out. If they disagree, they opt out.
pub fn joint_opt_in(pod: &ObjectMeta, workload: &ObjectMeta) -> Option<bool> {
    stance(pod).into_iter().chain(stance(workload)).min()
}

/// Decides whether the Deployment interceptor applies to a pod of this Deployment or Rollout.
///
/// # Errors
///
/// The reason why the interceptor does not apply.
pub fn select(
    (mode, listed): (SurgeMode, &WorkloadList),
    pod: PodChoice<'_>,
    (kind, owner): (ReplicaSetOwner, &ObjectMeta),
    namespace: Option<&ObjectMeta>,
) -> Result<SurgeOptIn, NoSurgeReason> {
    let unless_lifted = |guarded| {
        if lifts_guards(owner) {
            SurgeOptIn::Always
        } else {
            guarded
        }
    };
    match (stance(owner), stance(pod.metadata), namespace.and_then(stance)) {
        _ if mode == SurgeMode::Off => Err(NoSurgeReason::Off),
        _ if pod.names_interceptor => Ok(unless_lifted(SurgeOptIn::Named)),
        _ if pod.has_other_controller => Err(NoSurgeReason::OtherController),
        (Some(false), ..) => Err(NoSurgeReason::OptedOut(kind.kind())),
        (_, Some(false), _) => Err(NoSurgeReason::OptedOut("pod")),
        (Some(true), ..) => Ok(unless_lifted(SurgeOptIn::Ordinary)),
        (_, Some(true), _) => Ok(SurgeOptIn::Pod),
        (.., Some(true)) => Ok(SurgeOptIn::Namespace),
        (.., Some(false)) => Err(NoSurgeReason::OptedOut("Namespace")),
        _ if listed.matching(owner).next().is_some() => Ok(SurgeOptIn::Listed),
        _ if mode == SurgeMode::All => Ok(SurgeOptIn::Implied),
        _ => Err(NoSurgeReason::NotAnnotated(kind)),
    }
}
