//! When a *blocking interceptor* lets its pod go. That is an EvictionHook (a *hook*) with an action, or an EvictionInterceptor, that
//! has `onFailure: Block`.
//!
//! Such an interceptor may be saving the pod's data, so having been active for the pod's EvictionRequest (its *request*) is not
//! enough. It must have [succeeded](has_succeeded), be [excused](is_excused), or have reached its [`deadline`].

use drydock_client::evictionhook::{EvictionHookSpec, hook_name};
use drydock_client::evictionrequest::EvictionRequest;
use jiff::Timestamp;

use crate::hooks::without_action;
use crate::node_drain::deadlines::{self, DrainDeadlines};
use crate::phrases::{self, InterceptorOutcome};
use crate::pods::start::PodStart;

/// Whether the cloud provider has announced the end of the pod's machine. An assumed notice does not count.
pub fn is_under_notice(request: &EvictionRequest) -> bool {
    DrainDeadlines::of(request).is_some_and(|deadlines| deadlines.notice.is_some())
}

/// When blocking interceptors are skipped. A requester's deadline is a person's decision, or the time at which the pod is lost
/// anyway. The deadline of another program's drain is neither, except under a spot notice.
pub fn deadline(request: &EvictionRequest) -> Option<Timestamp> {
    if is_under_notice(request) {
        deadlines::deadline(request)
    } else {
        request.spec.deadline_without_bridge()
    }
}

/// The last message of an interceptor that has completed.
fn last_message<'a>(request: &'a EvictionRequest, interceptor: &str) -> Option<&'a str> {
    let mut entries = request.status.as_ref()?.interceptors.iter();
    let entry = entries.find(|entry| entry.name == interceptor)?;
    entry.completion_time.as_ref().map(|_| entry.message.as_str())
}

/// Whether the interceptor has succeeded for the request's pod.
///
/// A hook also completes when it is skipped or gives up, so only its message of success counts. Another program's completion is
/// its success, whatever its message says, unless the controller has written that completion.
pub fn has_succeeded(request: &EvictionRequest, interceptor: &str) -> bool {
    last_message(request, interceptor).is_some_and(|message| match hook_name(interceptor) {
        Some(_) => phrases::is_hook_success(message),
        None => InterceptorOutcome::of_message(message) != Some(InterceptorOutcome::NoHeartbeat),
    })
}

/// Whether a hook that has ended without success would only be skipped again.
pub fn is_excused(
    request: &EvictionRequest,
    interceptor: &str,
    hook: &EvictionHookSpec,
    start: PodStart,
) -> bool {
    let outcome = last_message(request, interceptor).and_then(InterceptorOutcome::of_message);
    without_action(hook, start).is_some()
        || (outcome == Some(InterceptorOutcome::NotApplicable) && !hook.when.is_empty())
}

/// Whether the interceptor is at work, or will be before the eviction. True until the request lists its interceptors.
pub fn is_pending(request: &EvictionRequest, interceptor: &str) -> bool {
    let status = request.status.as_ref();
    let status = status.filter(|status| !status.target_interceptors.is_empty());
    status.is_none_or(|status| {
        let pending = status.pending_interceptors();
        let mut before_eviction = pending.take_while(|name| deadlines::delays_eviction(name));
        before_eviction.any(|name| name == interceptor) && last_message(request, interceptor).is_none()
    })
}
