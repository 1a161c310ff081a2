//! Decides when to write the order of interceptors into an EvictionRequest ("request"). The order cannot change afterwards, so
//! the request waits while an input to the order is unknown, such as the pod's owner. Most of these waits are cut short when a
//! requester's deadline passes, unless an interceptor with `onFailure: Block` outlasts that deadline.

use std::time::Duration;

use drydock_client::evictionrequest::{DAEMON_SET_INTERCEPTOR, IMPERATIVE_EVICTION};
use drydock_client::reason::Reason;
use drydock_drain::maintenance::agent;
use drydock_drain::node_drain::deadlines::delays_eviction;

use super::super::blocked::{self, Blocked, BlockedUpdate};
use super::super::interceptors::{InterceptorOrder, OrderError};
use super::super::snapshot::{Request, Snapshot, TargetPod};
use super::{Decision, DecisionWithBlocked, FinishReason, RequestWarning, Step, after, evictor, may_evict};
use crate::cache::pod_groups::PodGroupDisruption;

/// How often a blocked request rechecks whether an EvictionInterceptor can be evaluated, or whether the pod's `PodGroup` has been
/// read.
const RETRY: Duration = Duration::from_mins(1);
/// How long a new request waits for its pod's `PodGroup` to be read before it is `Blocked`.
const GROUP_LAG: Duration = Duration::from_secs(30);
/// How often a new request checks whether its pod's group has been read.
const GROUP_RETRY: Duration = Duration::from_secs(1);
/// How often a request checks whether a watch has delivered the pod's owner.
const OWNER_RETRY: Duration = Duration::from_secs(2);

pub(super) fn initialize(snapshot: &Snapshot<'_>, pod: &TargetPod) -> Decision {
    let (request, now) = (snapshot.request, snapshot.now);
    let is_new = after(request.created_at, GROUP_LAG).is_some_and(|until| until > now);
    let update = |update| DecisionWithBlocked::wait(update, after(now, RETRY)).decide(request);
    let invalid = |cause: &str| {
        Decision::now(Step::Finish {
            reason: FinishReason::ValidationFailed,
            message: format!("Target Pod {} cannot be evicted: {cause}.", pod.name),
        })
    };
    match &pod.disruption {
        PodGroupDisruption::Single => {}
        PodGroupDisruption::Together => {
            return invalid(
                "the pods of its PodGroup can only be disrupted together. Drain its node instead",
            );
        }
        PodGroupDisruption::Unknown(_) if is_new => return Decision::wait_until(after(now, GROUP_RETRY)),
        PodGroupDisruption::Unknown(cause) => {
            return update(BlockedUpdate::Set(Blocked {
                reason: Reason::EvictionFailed,
                message: format!("It is unknown whether the pod can be evicted on its own: {cause}."),
                since: now,
            }));
        }
    }
    if let Some(evictor) = evictor(pod).filter(|_| request.is_past_deadline(!pod.blocking.is_empty(), now)) {
        let mut names = vec![evictor.to_owned(), IMPERATIVE_EVICTION.to_owned()];
        names.dedup();
        let skips_none =
            matches!(snapshot.order, Some(Ok(order)) if order.names == names && order.unreadable.is_empty());
        return start(
            request,
            names,
            pod,
            (!skips_none).then_some(RequestWarning::DeadlinePassed),
        );
    }
    match snapshot.order {
        None => Decision::wait_until(None),
        Some(Ok(order)) => start_if_readable(snapshot, pod, order),
        Some(Err(OrderError::UnlistedOwner)) => Decision::wait_until(after(now, OWNER_RETRY)),
        Some(Err(OrderError::TooMany(error))) => invalid(&error.to_string()),
        Some(Err(OrderError::Unreadable(why))) => {
            update(blocked::by_rule(why, request.blocked.as_ref(), now))
        }
        Some(Err(OrderError::Unknown(rule))) => update(blocked::by_rule(rule, request.blocked.as_ref(), now)),
    }
}

/// Writes the order, or waits for a user to correct a declaration of an interceptor that cannot be parsed.
///
/// The user gets as much time as an unresponsive interceptor: the request's heartbeat deadline, counted from when the request
/// became `Blocked`. There is no wait if the pod is terminating.
fn start_if_readable(snapshot: &Snapshot<'_>, pod: &TargetPod, order: &InterceptorOrder) -> Decision {
    let (request, now) = (snapshot.request, snapshot.now);
    let since = request.blocked.as_ref().map_or(now, |stored| stored.since);
    if !order.unreadable.is_empty()
        && pod.deletion.is_none()
        && let Some(until) = after(since, request.heartbeat_deadline).filter(|until| *until > now)
    {
        let update = blocked::by_annotation(&order.unreadable, since, until);
        return DecisionWithBlocked::wait(update, Some(until)).decide(request);
    }
    let faults = [order.unreadable.as_slice(), &order.warnings].concat();
    let warning = (!faults.is_empty()).then_some(RequestWarning::FaultyDeclarations(faults));
    start(request, steps(snapshot, pod, order), pod, warning)
}

/// The order as it is stored. Interceptors with `onFailure: Block` come before a built-in one that removes the pod, whatever their
/// priority. Once a deadline has passed, they are the only ones that still delay the eviction.
fn steps(snapshot: &Snapshot<'_>, pod: &TargetPod, order: &InterceptorOrder) -> Vec<String> {
    let mut names = order.names.clone();
    if evictor(pod).is_some() && snapshot.request.is_past_deadline(false, snapshot.now) {
        names.retain(|name| pod.blocking.contains(name) || !delays_eviction(name));
    }
    let removes = |name: &String| [DAEMON_SET_INTERCEPTOR, agent::INTERCEPTOR.name].contains(&name.as_str());
    if let Some(rest) = names.iter().position(removes).and_then(|at| names.get_mut(at..)) {
        rest.sort_by_key(|name| !pod.blocking.contains(name));
    }
    names
}

fn start(
    request: &Request,
    names: Vec<String>,
    pod: &TargetPod,
    warning: Option<RequestWarning>,
) -> Decision {
    let evict = names == [IMPERATIVE_EVICTION] && may_evict(request, pod);
    Decision {
        warnings: warning.into_iter().collect(),
        ..Decision::now(Step::Initialize { names, evict })
    }
}
