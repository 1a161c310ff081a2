//! Writes the Events and log lines about an EvictionRequest ("request").

use std::hash::Hash;

use drydock_client::evictionrequest::EvictionRequest;
use drydock_client::reason::Reason;
use drydock_drain::node_drain::deadlines::has_given_up;
use drydock_drain::phrases;
use drydock_drain::pods::is_application_interceptor;
use drydock_drain::text::plain_names;

use super::blocked::{Blocked, BlockedUpdate};
use super::decide::{ActivationReason, FinishReason, RequestWarning, Step};
use crate::cache::context::Context;
use crate::cache::pod::Pod;
use crate::last_checks::worth_waiting::can_start;
use crate::runtime::events::{EventContent, EventType, object_reference};

pub(super) struct Announcer<'a> {
    pub(super) context: &'a Context,
    /// The request as it was before the step that is being announced.
    pub(super) request: &'a EvictionRequest,
    pub(super) pod: Option<&'a Pod>,
}

impl Announcer<'_> {
    pub(super) fn step(&self, step: &Step, cause: &str) {
        match step {
            Step::Finish { reason, message } => self.log_and_publish(&match reason {
                FinishReason::PodDeleted => EventContent::normal("PodDeleted", "Finish", message),
                FinishReason::PodTerminal => EventContent::normal("PodTerminal", "Finish", message),
                FinishReason::NoRequesters => EventContent::normal("NoRequesters", "Cancel", message),
                FinishReason::ValidationFailed => {
                    EventContent::warning("ValidationFailed", "Cancel", message)
                }
            }),
            Step::Initialize { names, .. } => {
                let first = names.first().map_or("", String::as_str);
                self.activated(first, &first_activation(first, cause));
            }
            Step::Activate { index, reason, .. } => {
                let content = activation(self.request, *index, reason.as_ref(), cause);
                self.activated(interceptor(self.request, *index), &content);
            }
            Step::RecordBlocked(BlockedUpdate::Set(blocked)) if self.deserves_warning(blocked) => {
                self.report_blocked(blocked.reason, &blocked.message);
            }
            Step::RecordBlocked(BlockedUpdate::Copy(own)) => self.report_blocked(&own.reason, &own.message),
            _ => {}
        }
    }

    pub(super) fn warning(&self, warning: &RequestWarning) {
        match warning {
            RequestWarning::Unresponsive(interceptor) => self.log_and_publish(&unresponsive(interceptor)),
            RequestWarning::DeadlinePassed => self.activated("", &deadline_passed()),
            RequestWarning::Missed(interceptor) => self.log_and_publish(&missed(interceptor)),
            RequestWarning::FaultyDeclarations(declarations) => {
                for declaration in declarations {
                    let note = format!("Faulty {declaration}.");
                    self.log_and_publish(&EventContent::warning("InvalidInterceptor", "Declare", note));
                }
            }
        }
    }

    /// Logs and publishes that the eviction is blocked. Repeats are detected by `reason`, not by `note`, because the note changes
    /// with each new Job of an EvictionHook, and with each pod ahead of this one in a queue.
    pub(super) fn report_blocked(&self, reason: impl AsRef<str>, note: &str) {
        let reason = reason.as_ref();
        let content = EventContent::warning("EvictionBlocked", "Evict", note);
        self.log((active_interceptor(self.request), reason), &content);
        self.publish(reason, &content);
    }

    /// Publishes the Event on the request. If the pod is known, also publishes it on the pod, and logs it.
    pub(super) fn log_and_publish(&self, content: &EventContent) {
        self.log(&content.note, content);
        self.publish(&content.note, content);
    }

    fn activated(&self, interceptor: &str, content: &EventContent) {
        // Log only warnings and the activation of an application's interceptor, such as a hook. The interceptors that surge or
        // evict a pod need no line, because surges and evictions are logged when they happen.
        if content.event_type == EventType::Warning || is_application_interceptor(interceptor) {
            self.log(interceptor, content);
        }
        self.context
            .events
            .publish(&object_reference(self.request), content.clone());
    }

    fn deserves_warning(&self, blocked: &Blocked) -> bool {
        match blocked.reason {
            // Do not warn here: `decide` reports a silent interceptor, other than a hook, with the Event `Unresponsive`.
            Reason::InterceptorSilent => false,
            // The eviction waits for another pod, usually the replacement. Warn if that pod cannot start, but not if it is merely
            // slow. The pod's name appears only in `blocked.message`, so try each word of the message as a pod name.
            Reason::ReplacementNotReady => {
                let namespace = self.request.metadata.namespace.as_deref().unwrap_or_default();
                phrases::pod_names(&blocked.message)
                    .filter_map(|word| self.context.stores.pods.get(namespace, word))
                    .any(|awaited| !can_start(&awaited) || awaited.status.stuck_reason.is_some())
            }
            _ => true,
        }
    }

    fn publish(&self, cause: impl Hash, content: &EventContent) {
        let pod = self.pod.map(object_reference);
        for regarding in pod.into_iter().chain([object_reference(self.request)]) {
            self.context
                .events
                .publish_per_cause(&regarding, &cause, content.clone());
        }
    }

    fn log(&self, key: impl Hash, content: &EventContent) {
        if let Some(pod) = self.pod {
            self.context.log_step(self.request, pod, key, content);
        }
    }
}

/// Logs a pod's deletion, if the pod has a request that was not canceled. The log line cannot wait until the request finishes,
/// because the pod's node is no longer known by then.
pub(super) fn log_deletion(context: &Context, pod: &Pod) {
    let request = context.stores.request_of(pod);
    if let Some(request) = request.filter(|request| !request.is_finished() || request.is_evicted()) {
        let deleted = EventContent::normal("PodDeleted", "Finish", "The pod is gone.");
        context.log_step(&request, pod, "", &deleted);
    }
}

fn interceptor(request: &EvictionRequest, index: usize) -> &str {
    let status = request.status.as_ref();
    status
        .and_then(|status| status.target_interceptors.get(index))
        .map_or("", |one| &one.name)
}

fn active_interceptor(request: &EvictionRequest) -> &str {
    let status = request.status.as_ref();
    status
        .and_then(|status| status.active_interceptors.first())
        .map_or("", String::as_str)
}

fn unresponsive(interceptor: &str) -> EventContent {
    let note = format!("Interceptor {interceptor} sends no heartbeat.");
    EventContent::warning("Unresponsive", "Intercept", note)
}

fn deadline_passed() -> EventContent {
    let note = "A requester's deadline has passed, so the eviction skips the pod's remaining interceptors, such as \
     surges and hooks. A drainer's deadline does not skip those with onFailure: Block.";
    EventContent::warning("InterceptorsSkipped", "Activate", note)
}

fn missed(name: &str) -> EventContent {
    let note = format!(
        "The eviction starts again, since {} has onFailure: Block and has not succeeded for the pod.",
        plain_names::interceptor(name)
    );
    EventContent::warning("Restarted", "Delete", note)
}

fn first_activation(name: &str, cause: &str) -> EventContent {
    let note = format!("First step: {}.{cause}", plain_names::interceptor(name));
    EventContent::normal("InterceptorActivated", "Activate", note)
}

/// The Event about the activation of an interceptor.
fn activation(
    request: &EvictionRequest,
    index: usize,
    reason: Option<&ActivationReason>,
    cause: &str,
) -> EventContent {
    let (previous, next) = (active_interceptor(request), interceptor(request, index));
    let (ended, begun) = (plain_names::interceptor(previous), plain_names::interceptor(next));
    match reason {
        None => first_activation(next, cause),
        Some(ActivationReason::DeadlinePassed) => deadline_passed(),
        Some(ActivationReason::PreviousCompleted) if has_given_up(request, previous) => {
            let note = format!("Step failed or timed out: {ended}. Next step: {begun}.");
            EventContent::normal("InterceptorActivated", "Activate", note)
        }
        Some(ActivationReason::PreviousCompleted) => {
            let note = format!("Step done: {ended}. Next step: {begun}.");
            EventContent::normal("InterceptorActivated", "Activate", note)
        }
        Some(ActivationReason::PreviousSkipped { message, .. }) => {
            let note = format!("Step skipped: {ended}. {message} Next step: {begun}.");
            EventContent::warning("InterceptorPassedOver", "Activate", note)
        }
    }
}

#[cfg(test)]
mod tests {
    use drydock_client::evictionrequest::{DEPLOYMENT_INTERCEPTOR, IMPERATIVE_EVICTION};
    use serde_json::json;

    use super::*;

    #[test]
    fn events_name_built_in_interceptors_in_plain_words() {
        let request = json!({"status": {
            "targetInterceptors": [{"name": DEPLOYMENT_INTERCEPTOR}, {"name": IMPERATIVE_EVICTION}],
            "activeInterceptors": [DEPLOYMENT_INTERCEPTOR],
        }});
        let request: EvictionRequest = serde_json::from_value(request).unwrap();
        for (index, reason) in [(0, None), (1, Some(ActivationReason::PreviousCompleted))] {
            let note = activation(&request, index, reason.as_ref(), "").note;
            assert!(note.contains("replacement") && !note.contains("k8s.io"), "{note}");
        }
    }
}
