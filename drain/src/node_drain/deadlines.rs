//! The deadlines and retry behavior of another program's drain, as they apply to one EvictionRequest (a *request*).
//!
//! The *bridge*, our eviction webhook, rejects that program's evictions until the request's interceptors are done, or a deadline
//! passes. It stores the deadlines in its annotation on the request, and interceptors read them from there.
//!
//! The *caller* is the program whose eviction the bridge has rejected, such as `kubectl drain`. The *drainer* is the program that
//! drains the node, usually the same one. A *surge* starts a pod's replacement before the eviction, and meanwhile *detaches* the
//! pod from its ReplicaSet.

use drydock_client::evictionrequest::{
    DAEMON_SET_INTERCEPTOR, DEPLOYMENT_INTERCEPTOR, EVICTION_BRIDGE_ANNOTATION, EVICTION_BRIDGE_REQUESTER,
    EvictionRequest, IMPERATIVE_EVICTION, NODE_MAINTENANCE_REQUESTER,
};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::drainers::KARPENTER;
use crate::metadata::annotation;

/// The timeout that many drainers have for a node. A drainer that is known to wait longer is not expected to time out during a
/// surge.
pub const USUAL_DRAINER_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);

/// The annotation on a request that lists interceptors that ended without success, separated by commas. An interceptor that the
/// controller has skipped, as for a missing heartbeat, is not always listed.
pub const GAVE_UP_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/gave-up";

/// The deadlines and retry behavior of the program whose eviction the bridge has rejected. Every field has a default, because the
/// annotation that release 0.3 wrote has none of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct DrainDeadlines {
    /// The name of the node's drainer. `None` for a single eviction from a node that is not being drained.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drainer: Option<String>,
    /// From when the bridge allows the caller's evictions without waiting for interceptors.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Timestamp>,
    /// When a surge should end, if that is earlier than `deadline`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub surge_deadline: Option<Timestamp>,
    /// A soft deadline for a surge, shortly before Cluster Autoscaler would postpone the node's removal. The surge may take
    /// longer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hurry_until: Option<Timestamp>,
    /// When the notice period began, if the cloud provider has announced that it will shut down the machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notice: Option<Timestamp>,
    /// Whether the drainer is known to wait for more than [`USUAL_DRAINER_TIMEOUT`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_long_limit: bool,
    /// Whether the caller might not retry its eviction, so that the controller has to evict the pod itself.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub asks_once: bool,
    /// The value of [`GAVE_UP_ANNOTATION`] when the bridge last rejected the caller's eviction. If the annotation differs now, an
    /// interceptor has failed since.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub asked_after: Option<String>,
    /// Set if the pod has had to [leave its node last](crate::leaves_last) in this drain. Holds the time of the drain's first
    /// eviction attempt, or the end of the last outage of drydock-apiserver, whichever is later.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leaves_last_since: Option<Timestamp>,
    /// Whether the pod had to leave last although it is not known to be [pinned](crate::leaves_last::NodePin), that is, unable to
    /// run on another node. In release 0.6, only pinned pods left last.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unpinned: bool,
    /// Why the pod leaves last, as a clause, if it was still waiting for other pods at the caller's last attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stays_because: Option<String>,
    /// When a pinned pod on the same node stops waiting for this pod to leave. This pod's surge should end by that time, even if
    /// the pinned pod is already gone. Set only if this pod would otherwise have a later deadline.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub awaited_until: Option<Timestamp>,
}

impl DrainDeadlines {
    /// Parses the bridge's annotation, if the bridge is among the request's requesters.
    pub fn of(request: &EvictionRequest) -> Option<Self> {
        let text = annotation(&request.metadata, EVICTION_BRIDGE_ANNOTATION)?;
        has_requester(request, EVICTION_BRIDGE_REQUESTER).then(|| serde_json::from_str(text).ok())?
    }

    /// Like [`Self::of`], but empty if the caller's deadlines do not apply. They are ignored if a NodeMaintenance also requests
    /// the eviction, since the caller may have stopped long ago. They still apply if the machine has a shutdown notice.
    fn in_force(request: &EvictionRequest) -> Self {
        let deadlines = Self::of(request).unwrap_or_default();
        if deadlines.notice.is_none() && has_requester(request, NODE_MAINTENANCE_REQUESTER) {
            return Self::default();
        }
        deadlines
    }
}

fn has_requester(request: &EvictionRequest, name: &str) -> bool {
    let mut requesters = request.spec.requesters.iter();
    requesters.any(|requester| requester.name == name)
}

fn earliest(times: [Option<Timestamp>; 2]) -> Option<Timestamp> {
    times.into_iter().flatten().min()
}

/// From when the pod may be evicted although its interceptors are not done: the earliest of the deadlines in `spec.requesters`
/// and the field `deadline` of the bridge's annotation.
///
/// The annotation is ignored if a NodeMaintenance also requests the eviction, unless the machine has a shutdown notice.
pub fn deadline(request: &EvictionRequest) -> Option<Timestamp> {
    earliest([
        request.spec.deadline(),
        DrainDeadlines::in_force(request).deadline,
    ])
}

/// When this interceptor stops delaying the eviction: at [`deadline`], unless the request lists the interceptor as blocking.
pub fn of_interceptor(request: &EvictionRequest, interceptor: &str) -> Option<Timestamp> {
    if request.is_blocking(interceptor) {
        request.spec.deadline_without_bridge()
    } else {
        deadline(request)
    }
}

/// The time by which the pod's surge should end; never later than [`deadline`]. The controller may end the surge earlier, to
/// leave time for the pod's hooks. The surge can also last longer, for example while a PDB rejects the eviction.
pub fn surge_deadline(request: &EvictionRequest) -> Option<Timestamp> {
    earliest([deadline(request), early_surge_deadline(request)])
}

/// The [`surge_deadline`], if the bridge has set one apart from the pod's [`deadline`]. Nothing skips the surge at that time, so
/// the surge has to end by itself.
pub fn early_surge_deadline(request: &EvictionRequest) -> Option<Timestamp> {
    DrainDeadlines::in_force(request).surge_deadline
}

/// The soft deadline by which a surge should be done. The surge is not ended at that time.
pub fn hurry_until(request: &EvictionRequest) -> Option<Timestamp> {
    DrainDeadlines::in_force(request).hurry_until
}

/// Whether the bridge is the only requester, and its caller may time out if the eviction takes long. That caller did not ask for
/// a surge, so a surge that is unlikely to succeed must not use up the caller's time.
pub fn caller_may_time_out(request: &EvictionRequest) -> bool {
    let waits_long = |deadlines: &DrainDeadlines| {
        deadlines.has_long_limit || deadlines.drainer.as_deref() == Some(KARPENTER.name)
    };
    request.spec.requesters.len() == 1
        && DrainDeadlines::of(request).is_some_and(|deadlines| !waits_long(&deadlines))
}

/// Whether the request is part of a drain of its pod's node, by a maintenance or by another program.
pub fn is_for_drain(request: &EvictionRequest) -> bool {
    has_requester(request, NODE_MAINTENANCE_REQUESTER)
        || DrainDeadlines::of(request).is_some_and(|deadlines| deadlines.drainer.is_some())
}

/// The bridge's annotation, if the bridge is the only requester and its caller retries evictions. When such a caller stops
/// retrying, it may no longer want the pod evicted.
fn of_retrying_caller(request: &EvictionRequest) -> Option<DrainDeadlines> {
    DrainDeadlines::of(request).filter(|deadlines| !deadlines.asks_once && request.spec.requesters.len() == 1)
}

/// Whether the bridge is the only requester and its caller retries evictions. After an interceptor fails, such a request normally
/// waits for the caller's next attempt.
pub fn has_retrying_caller(request: &EvictionRequest) -> bool {
    of_retrying_caller(request).is_some()
}

/// Whether the request waits for the caller's next attempt, because an interceptor has failed since the last attempt. False
/// unless [`has_retrying_caller`] is true.
pub fn awaits_caller(request: &EvictionRequest) -> bool {
    of_retrying_caller(request).is_some_and(|deadlines| deadlines.asked_after.as_deref() != gave_up(request))
}

/// Whether the controller leaves the pod's eviction to the caller's next attempt. Even then, the controller may evict a pod that
/// a hook has taken out of service.
///
/// This is true for a retrying caller in each of these cases:
///
/// - An interceptor has failed since the caller's last attempt.
/// - The bridge's entry in `spec.requesters` has a deadline, at which the controller skips the remaining interceptors.
/// - The request has no interceptor that prepares the pod for its eviction. The Deployment interceptor counts only while the pod
///   is detached.
pub fn is_left_to_caller(request: &EvictionRequest, is_detached: bool) -> bool {
    let mut order = request
        .status
        .iter()
        .flat_map(|status| &status.target_interceptors);
    let is_prepared =
        is_detached || order.any(|step| delays_eviction(&step.name) && step.name != DEPLOYMENT_INTERCEPTOR);
    has_retrying_caller(request)
        && (!is_prepared || awaits_caller(request) || request.spec.deadline().is_some())
}

/// Whether the bridge delays another program's eviction for this interceptor. It does not for the interceptors that only evict
/// the pod, since the other program is doing that already.
pub fn delays_eviction(name: &str) -> bool {
    ![IMPERATIVE_EVICTION, DAEMON_SET_INTERCEPTOR].contains(&name)
}

/// The value of [`GAVE_UP_ANNOTATION`].
pub fn gave_up(request: &EvictionRequest) -> Option<&str> {
    annotation(&request.metadata, GAVE_UP_ANNOTATION)
}

/// Whether the request's `GAVE_UP_ANNOTATION` lists this interceptor as having ended without success.
pub fn has_given_up(request: &EvictionRequest, interceptor: &str) -> bool {
    gave_up(request).is_some_and(|names| names.split(',').any(|name| name == interceptor))
}

/// The value of [`GAVE_UP_ANNOTATION`] after this interceptor has ended without success.
pub fn with_give_up(before: Option<&str>, interceptor: &str) -> String {
    let earlier = before.into_iter().flat_map(|names| names.split(','));
    let names: Vec<_> = earlier
        .filter(|name| *name != interceptor)
        .chain([interceptor])
        .collect();
    names.join(",")
}
