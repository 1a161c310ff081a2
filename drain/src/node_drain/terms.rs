//! What the drain of another program means for one eviction request. The eviction bridge stores it in its annotation, and
//! interceptors read their time from here.

use drydock_client::evictionrequest::{
    DAEMON_SET_INTERCEPTOR, DEPLOYMENT_INTERCEPTOR, EVICTION_BRIDGE_ANNOTATION, EVICTION_BRIDGE_REQUESTER,
    EvictionRequest, IMPERATIVE_EVICTION, NODE_MAINTENANCE_REQUESTER,
};
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::drainers::KARPENTER;

/// How long many drainers give a node. One that Drydock does not know is taken for such a one.
pub const USUAL_PATIENCE: SignedDuration = SignedDuration::from_mins(5);

/// The annotation of a request with the names of the interceptors that ended without success, separated by commas.
pub const GAVE_UP_ANNOTATION: &str = "evictionrequest.coordination.k8s.io/gave-up";

/// The terms of the bridge's caller. Release 0.3 stored none of them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Terms {
    /// The name of the node's drainer. Without one, the request is for a single eviction from a node in service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub drainer: Option<String>,
    /// From when the caller's evictions pass.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Timestamp>,
    /// When a surge must end, if that is earlier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub surge_deadline: Option<Timestamp>,
    /// When a surge should end, although it may take longer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hurry_until: Option<Timestamp>,
    /// When it was announced that the machine will be shut down.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notice: Option<Timestamp>,
    /// Whether the drainer is known to wait for more than [`USUAL_PATIENCE`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_long_limit: bool,
    /// Whether the caller may never ask again, so that the controller has to evict in any case.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub asks_once: bool,
    /// The value of [`GAVE_UP_ANNOTATION`] when the caller last asked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub asked_after: Option<String>,
    /// When the drain began or the last outage of the server ended, whichever is later, if the pod has had to
    /// [leave last](crate::leaves_last) in it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub leaves_last_since: Option<Timestamp>,
    /// Whether it has had to without a [pin](crate::leaves_last::Pin). In release 0.6, every such pod had one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unpinned: bool,
    /// Why, as a clause, if it still had to at the caller's last attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stays_because: Option<String>,
    /// When a pinned pod on its node stops waiting. That ends the surge, also once that pod is gone.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub awaited_until: Option<Timestamp>,
}

impl Terms {
    /// The terms of a request that has the bridge among its requesters.
    #[must_use]
    pub fn of(request: &EvictionRequest) -> Option<Self> {
        let text = annotation(request, EVICTION_BRIDGE_ANNOTATION)?;
        has_requester(request, EVICTION_BRIDGE_REQUESTER).then(|| serde_json::from_str(text).ok())?
    }

    /// As [`Self::of`], unless a maintenance has taken the pod over. The drainer may have stopped long ago.
    fn binding(request: &EvictionRequest) -> Self {
        let terms = Self::of(request).unwrap_or_default();
        if terms.notice.is_none() && has_requester(request, NODE_MAINTENANCE_REQUESTER) {
            return Self::default();
        }
        terms
    }
}

fn has_requester(request: &EvictionRequest, name: &str) -> bool {
    let mut requesters = request.spec.requesters.iter();
    requesters.any(|requester| requester.name == name)
}

fn annotation<'a>(request: &'a EvictionRequest, key: &str) -> Option<&'a str> {
    Some(request.metadata.annotations.as_ref()?.get(key)?)
}

fn earliest(times: [Option<Timestamp>; 2]) -> Option<Timestamp> {
    times.into_iter().flatten().min()
}

/// From when the pod may be evicted although its interceptors are not done: by a requester's deadline, or by its drainer's.
#[must_use]
pub fn deadline(request: &EvictionRequest) -> Option<Timestamp> {
    earliest([request.spec.deadline(), Terms::binding(request).deadline])
}

/// The deadline from which a surge takes its share. It is never later than [`deadline`].
#[must_use]
pub fn surge_deadline(request: &EvictionRequest) -> Option<Timestamp> {
    earliest([deadline(request), Terms::binding(request).surge_deadline])
}

/// When a surge should be done, although nothing ends it then.
#[must_use]
pub fn hurry_until(request: &EvictionRequest) -> Option<Timestamp> {
    Terms::binding(request).hurry_until
}

/// Whether only a caller of the bridge wants the pod gone, and may fail if that takes long. Nobody has asked for a surge, so it
/// must not use up that caller's time in vain.
#[must_use]
pub fn has_impatient_caller(request: &EvictionRequest) -> bool {
    let is_patient = |terms: &Terms| terms.has_long_limit || terms.drainer.as_deref() == Some(KARPENTER.name);
    request.spec.requesters.len() == 1 && Terms::of(request).is_some_and(|terms| !is_patient(&terms))
}

/// Whether the request is part of a drain of its pod's node, by a maintenance or by another program.
#[must_use]
pub fn is_for_drain(request: &EvictionRequest) -> bool {
    has_requester(request, NODE_MAINTENANCE_REQUESTER)
        || Terms::of(request).is_some_and(|terms| terms.drainer.is_some())
}

/// The terms, if the bridge is the only requester and its caller repeats the eviction. What that caller no longer asks for, it
/// may no longer want.
fn of_retrying_caller(request: &EvictionRequest) -> Option<Terms> {
    Terms::of(request).filter(|terms| !terms.asks_once && request.spec.requesters.len() == 1)
}

/// Whether an interceptor's failure makes the request wait for the caller's next attempt.
#[must_use]
pub fn has_retrying_caller(request: &EvictionRequest) -> bool {
    of_retrying_caller(request).is_some()
}

/// Whether an interceptor has failed, and the request goes on only when the bridge's caller has asked again.
#[must_use]
pub fn awaits_caller(request: &EvictionRequest) -> bool {
    of_retrying_caller(request).is_some_and(|terms| terms.asked_after.as_deref() != gave_up(request))
}

/// Whether the controller must not evict the pod, so that only the caller's next attempt does. That is so after a failure, after
/// a deadline has skipped its interceptors, and if nothing has prepared the pod: a surge has done that only if it is still detached.
#[must_use]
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

/// Whether another program's eviction waits for this interceptor. Those that only evict do what it is doing already.
#[must_use]
pub fn delays_eviction(name: &str) -> bool {
    ![IMPERATIVE_EVICTION, DAEMON_SET_INTERCEPTOR].contains(&name)
}

/// The value of [`GAVE_UP_ANNOTATION`].
#[must_use]
pub fn gave_up(request: &EvictionRequest) -> Option<&str> {
    annotation(request, GAVE_UP_ANNOTATION)
}

/// Whether this interceptor has ended without success.
#[must_use]
pub fn has_given_up(request: &EvictionRequest, interceptor: &str) -> bool {
    gave_up(request).is_some_and(|names| names.split(',').any(|name| name == interceptor))
}

/// The value of [`GAVE_UP_ANNOTATION`] after this interceptor has ended without success.
#[must_use]
pub fn with_give_up(before: Option<&str>, interceptor: &str) -> String {
    let earlier = before.into_iter().flat_map(|names| names.split(','));
    let names: Vec<_> = earlier
        .filter(|name| *name != interceptor)
        .chain([interceptor])
        .collect();
    names.join(",")
}
