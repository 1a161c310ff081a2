//! Decides for the bridge (our eviction webhook) whether an eviction has to wait for the pod's interceptors. Pure functions,
//! which do not consider whether the pod's node is being drained.
//!
//! A *request* is an EvictionRequest. A *surge* starts a pod's replacement before its eviction. A *drainer* is a program that
//! drains a node. The *last checks* run just before a pod is evicted, after its interceptors.

use drydock_client::evictionhook::hook_name;
use drydock_client::evictionrequest::{DEPLOYMENT_INTERCEPTOR, EvictionRequest, HPA_INTERCEPTOR};
use drydock_client::reason::Reason;
use drydock_drain::node_drain::deadlines::delays_eviction;
use drydock_drain::phrases;
use drydock_drain::pods::is_application_interceptor;

use super::review::{Answer, retry_later};
use crate::cache::pod::Pod;
use crate::integrations::lookup::PredictedInterceptors;
use crate::interceptors::workloads::surge_result::SurgeResult;
use crate::last_checks::worth_waiting::blocked_reason;
use crate::last_checks::{self, EvictionBlocker, Evictor, LastCheckFacts};

/// The descheduler looks for these words in a 429. They tell it that the eviction is in progress and has not failed.
pub(super) const IN_PROGRESS: &str = "Eviction triggered evacuation";

/// Why the bridge admits an eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PassReason {
    /// The eviction comes from Drydock's controller itself.
    Own,
    /// The pod does not exist, or has another UID than the eviction names.
    Absent,
    /// The pod is being deleted, has ended, is static, or can be evicted only together with its pod group.
    NotApplicable,
    /// The pod has no interceptor that would delay its eviction.
    NoInterceptors,
    /// The only interceptors that could delay the eviction are those that surge pods, and they would not surge this pod. Holds
    /// the reason why not.
    NotSurged(SurgeResult),
    /// The interceptors that delay the eviction are done. Or drydock-apiserver is unavailable, and the pod waited only for a
    /// replacement that is ready.
    Done,
    /// The bridge runs with `--eviction-bridge-mode=drains`, and the pod's node is not being drained.
    NotDraining,
    /// The drain's deadline for this pod has passed, so the drainer has no time left to wait for interceptors.
    Deadline,
    /// The drainer would not retry a rejected eviction.
    Unprotected,
    /// drydock-apiserver is unreachable, and this pod is in `kube-system`. The server may be unable to start again until the pod
    /// has moved to another node.
    NeededByServer,
}

impl PassReason {
    /// The outcome in metrics.
    pub(super) const fn outcome(self) -> &'static str {
        match self {
            Self::Own => "own",
            Self::Absent => "absent",
            Self::NotApplicable => "not_applicable",
            Self::NoInterceptors | Self::NotSurged(_) => "no_interceptors",
            Self::Done => "done",
            Self::NotDraining => "not_draining",
            Self::Deadline => "deadline",
            Self::Unprotected => "unprotected",
            Self::NeededByServer => "failed",
        }
    }
}

/// Whether an eviction may proceed, must wait, or is rejected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum InterceptorVerdict {
    /// The eviction waits for no interceptor. Another check can still delay it.
    Pass(PassReason),
    /// The eviction waits for these interceptors.
    Wait(InterceptorWait),
    /// The eviction is rejected, and no EvictionRequest is written for it. Holds the reason, as a clause.
    Reject(String),
}

impl InterceptorVerdict {
    /// Whether the eviction would be rejected, although it is not known to wait for anything.
    pub(super) fn is_in_doubt(&self) -> bool {
        match self {
            Self::Pass(_) => false,
            Self::Wait(wait) => wait.pending.is_empty() && wait.blocker.is_none(),
            Self::Reject(_) => true,
        }
    }
}

/// What a delayed eviction waits for: interceptors that are not done yet, or one of the last checks.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct InterceptorWait {
    /// The names of the interceptors that still delay the eviction, in order. Empty if the pod's interceptors are unknown, or if
    /// `blocker` is set.
    pub(super) pending: Vec<String>,
    /// Why the active interceptor makes no progress, as a phrase.
    pub(super) stall_reason: Option<&'static str>,
    /// Which of the last checks blocks the eviction. Set only if no interceptor is pending.
    pub(super) blocker: Option<EvictionBlocker>,
}

/// Why the eviction passes regardless of the pod's interceptors, if it does. `precondition` is the pod UID that the eviction
/// names.
pub(super) fn passes_anyway(pod: &Pod, precondition: Option<&str>) -> Option<PassReason> {
    if precondition.is_some_and(|uid| uid != pod.uid()) {
        return Some(PassReason::Absent);
    }
    (pod.is_terminating() || pod.is_terminal() || pod.is_mirror()).then_some(PassReason::NotApplicable)
}

/// The verdict according to the interceptors in the request's status. `None` if the request was canceled, or does not list its
/// interceptors yet.
pub(super) fn by_request(request: &EvictionRequest) -> Option<InterceptorVerdict> {
    let status = request.status.as_ref()?;
    if request.is_evicted() {
        return Some(InterceptorVerdict::Pass(PassReason::Done));
    }
    if request.is_finished() || status.target_interceptors.is_empty() {
        return None;
    }
    let pending: Vec<String> = status
        .pending_interceptors()
        .filter(|name| delays_eviction(name))
        .map(str::to_owned)
        .collect();
    if pending.is_empty() {
        return Some(InterceptorVerdict::Pass(PassReason::Done));
    }
    let surge = status
        .interceptors
        .iter()
        .find(|one| pending.first() == Some(&one.name) && !is_application_interceptor(&one.name));
    let message = surge.map_or("", |one| &one.message);
    let stall_reason = match blocked_reason(request) {
        _ if phrases::blames_mutating_webhook(message) => {
            Some("not created, probably because a mutating webhook changes the pod on updates")
        }
        _ if phrases::has_failed_patch(message) => Some("not created, because Drydock's write has failed"),
        _ if message.contains(phrases::UNCREATED_REPLACEMENT) => Some("its creation has failed"),
        Some(reason) if reason == Reason::ReplacementUnschedulable.as_str() => Some("not scheduled yet"),
        Some(reason) if reason == Reason::HookFailed.as_str() => Some("it has failed"),
        Some(reason) if reason == Reason::HookSlot.as_str() => Some("another pod is evicted first"),
        Some(reason) if Reason::is_by_budget(reason) => Some("its PDB allows no disruption"),
        _ => None,
    };
    Some(InterceptorVerdict::Wait(InterceptorWait {
        pending,
        stall_reason,
        blocker: None,
    }))
}

/// The verdict from the predicted interceptors, for a pod whose request does not exist, was canceled, or does not list its
/// interceptors yet. `skip` returns why the named interceptor would complete at once, or `None` if that is not expected.
pub(super) fn by_prediction(
    declared: PredictedInterceptors,
    skip: impl Fn(&str) -> Option<SurgeResult>,
) -> InterceptorVerdict {
    let pending = match declared {
        PredictedInterceptors::Known(mut names) => {
            let mut skipped = None;
            names.retain(|name| {
                let end = skip(name);
                skipped = skipped.or(end);
                delays_eviction(name) && end.is_none()
            });
            if names.is_empty() {
                return InterceptorVerdict::Pass(
                    skipped.map_or(PassReason::NoInterceptors, PassReason::NotSurged),
                );
            }
            names
        }
        PredictedInterceptors::TooMany(excess) => return InterceptorVerdict::Reject(excess.to_string()),
        PredictedInterceptors::Grouped => return InterceptorVerdict::Pass(PassReason::NotApplicable),
        PredictedInterceptors::Unknown => Vec::new(),
    };
    InterceptorVerdict::Wait(InterceptorWait {
        pending,
        ..InterceptorWait::default()
    })
}

/// Turns a pass into a wait if one of the last checks blocks the pod.
pub(super) fn by_last_checks(verdict: InterceptorVerdict, facts: &LastCheckFacts) -> InterceptorVerdict {
    match (verdict, last_checks::decide(Evictor::Bridge, facts)) {
        (InterceptorVerdict::Pass(_), Err(stay)) => InterceptorVerdict::Wait(InterceptorWait {
            blocker: Some(stay.cause),
            ..InterceptorWait::default()
        }),
        (verdict, _) => verdict,
    }
}

/// Describes what a pod waits for at this interceptor, in words for a user who knows nothing of interceptors.
fn describe_awaited(interceptor: &str) -> String {
    match (interceptor, hook_name(interceptor)) {
        (_, Some(hook)) => format!("hook {hook}"),
        (DEPLOYMENT_INTERCEPTOR | HPA_INTERCEPTOR, _) => "its replacement".to_owned(),
        (name, _) if is_application_interceptor(name) => name.to_owned(),
        _ => "the other replicas".to_owned(),
    }
}

impl InterceptorWait {
    /// Whether the pod waits only for Drydock's built-in workload interceptors, and not for a hook or an interceptor of its
    /// application.
    pub(super) fn is_only_for_workload(&self) -> bool {
        !self.pending.is_empty() && !self.pending.iter().any(|name| is_application_interceptor(name))
    }

    /// The warning that tells the caller of a dry run what a real eviction would wait for.
    pub(super) fn warning(&self) -> String {
        if let Some(cause) = &self.blocker {
            return cause.to_string();
        }
        let mut all: Vec<_> = self.pending.iter().map(|name| describe_awaited(name)).collect();
        all.dedup();
        if all.is_empty() {
            return "it is not known yet what the pod would wait for".to_owned();
        }
        format!("the pod would wait for {}", all.join(", then for "))
    }

    /// The 429 that says that the eviction is in progress. The descheduler might not retry after this response, so send it only
    /// if the pod's request is stored, or is presumed to be.
    pub(super) fn answer(&self) -> Answer {
        retry_later(&format!("{IN_PROGRESS}: {}", self.clause()))
    }

    /// What the pod waits for now. The text is short, since a drainer prints it after the pod's name at every attempt.
    pub(super) fn clause(&self) -> String {
        match (self.pending.first(), &self.blocker) {
            (Some(name), _) => {
                let stall_reason = self.stall_reason.map(|why| format!(" ({why})"));
                format!(
                    "waiting for {}{}",
                    describe_awaited(name),
                    stall_reason.unwrap_or_default()
                )
            }
            (None, Some(EvictionBlocker::LeavesLast(stay))) => {
                let other = stay.after.as_deref().unwrap_or("other pods");
                format!("last replica, waiting for {other} to be evicted first")
            }
            (None, Some(cause)) => cause.to_string().trim_end_matches('.').to_owned(),
            (None, None) => "checking what the pod has to wait for".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use drydock_client::evictionhook::interceptor_name;
    use drydock_client::evictionrequest::{
        DAEMON_SET_INTERCEPTOR, IMPERATIVE_EVICTION, STATEFUL_SET_INTERCEPTOR,
    };
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{pod, typed};

    fn request(status: &Value) -> EvictionRequest {
        typed(json!({
            "metadata": {"name": "uid-1", "namespace": "shop", "creationTimestamp": "2026-01-01T00:00:00Z"},
            "status": status,
        }))
    }

    fn names(names: &[&str]) -> Vec<Value> {
        names.iter().map(|name| json!({ "name": name })).collect()
    }

    #[test]
    fn pods_that_leave_anyway_pass() {
        for (patch, precondition, expected) in [
            (json!({}), None, None),
            (json!({}), Some("uid-1"), None),
            (json!({}), Some("uid-2"), Some(PassReason::Absent)),
            (
                json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}),
                None,
                Some(PassReason::NotApplicable),
            ),
            (
                json!({"status": {"phase": "Failed"}}),
                None,
                Some(PassReason::NotApplicable),
            ),
            (
                json!({"metadata": {"annotations": {"kubernetes.io/config.mirror": ""}}}),
                None,
                Some(PassReason::NotApplicable),
            ),
        ] {
            assert_eq!(passes_anyway(&pod(&patch), precondition), expected, "{patch}");
        }
    }

    #[test]
    fn evictions_wait_while_declared_interceptors_are_not_processed() {
        let targets = names(&[
            "a.example.com",
            DAEMON_SET_INTERCEPTOR,
            "b.example.com",
            IMPERATIVE_EVICTION,
        ]);
        let status = |active: &str, processed: &[&str]| {
            json!({
                "targetInterceptors": targets, "activeInterceptors": [active], "processedInterceptors": processed,
                "interceptors": [{"name": active, "activationTime": "2026-01-01T00:01:00Z"}],
            })
        };
        let Some(InterceptorVerdict::Wait(first)) = by_request(&request(&status("a.example.com", &[])))
        else {
            panic!("it waits")
        };
        assert_eq!(first.pending, ["a.example.com", "b.example.com"]);
        let second = by_request(&request(&status(DAEMON_SET_INTERCEPTOR, &["a.example.com"])));
        assert_matches!(second, Some(InterceptorVerdict::Wait(wait)) if wait.pending == ["b.example.com"]);
        let done = ["a.example.com", DAEMON_SET_INTERCEPTOR, "b.example.com"];
        let done = by_request(&request(&status(IMPERATIVE_EVICTION, &done)));
        assert_eq!(done, Some(InterceptorVerdict::Pass(PassReason::Done)));
    }

    #[test]
    fn requests_that_ended_or_have_no_order_decide_nothing() {
        let ended = |type_: &str| {
            request(&json!({
                "targetInterceptors": names(&["a.example.com", IMPERATIVE_EVICTION]),
                "conditions": [{"type": type_, "status": "True", "reason": "X", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"}],
            }))
        };
        assert_eq!(by_request(&ended("Canceled")), None);
        assert_eq!(
            by_request(&ended("Evicted")),
            Some(InterceptorVerdict::Pass(PassReason::Done))
        );
        assert_eq!(by_request(&request(&json!({}))), None);
        assert_eq!(by_request(&request(&Value::Null)), None);
    }

    #[test]
    fn only_declared_interceptors_delay_a_pod() {
        let known = |names: &[&str]| {
            PredictedInterceptors::Known(names.iter().map(|name| (*name).to_owned()).collect())
        };
        let by_prediction = |declared| {
            by_prediction(declared, |name| {
                (name == DEPLOYMENT_INTERCEPTOR).then_some(SurgeResult::Strategy)
            })
        };
        assert_eq!(
            by_prediction(known(&[DEPLOYMENT_INTERCEPTOR, IMPERATIVE_EVICTION])),
            InterceptorVerdict::Pass(PassReason::NotSurged(SurgeResult::Strategy))
        );
        let none = InterceptorVerdict::Pass(PassReason::NoInterceptors);
        assert_eq!(by_prediction(known(&[IMPERATIVE_EVICTION])), none);
        assert_eq!(
            by_prediction(known(&[DAEMON_SET_INTERCEPTOR, IMPERATIVE_EVICTION])),
            none
        );
        let InterceptorVerdict::Wait(wait) = by_prediction(known(&[
            DEPLOYMENT_INTERCEPTOR,
            "a.example.com",
            IMPERATIVE_EVICTION,
        ])) else {
            panic!("it waits")
        };
        assert_eq!(wait.pending, ["a.example.com"]);
        assert_eq!(
            by_prediction(PredictedInterceptors::Grouped),
            InterceptorVerdict::Pass(PassReason::NotApplicable)
        );
        let InterceptorVerdict::Wait(unknown) = by_prediction(PredictedInterceptors::Unknown) else {
            panic!("it waits")
        };
        assert!(unknown.pending.is_empty());
    }

    #[test]
    fn a_surge_without_a_replacement_is_not_said_to_wait_for_the_scheduler() {
        let policy = include_str!("../../../../deploy/rbac/accounts.yaml");
        let denial = policy.lines().find(|line| line.contains("message: ")).unwrap();
        for (message, expected) in [
            (phrases::failed_patch("web-1", denial), "a mutating webhook"),
            (
                phrases::failed_patch("web-1", "no permission"),
                "write has failed",
            ),
            (
                format!("{}exceeded quota", phrases::UNCREATED_REPLACEMENT),
                "creation has failed",
            ),
        ] {
            for reason in ["ReplacementUnschedulable", "Budget"] {
                let blocked = json!({"type": "Blocked", "status": "True", "reason": reason, "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
                let status = json!({
                    "targetInterceptors": names(&[DEPLOYMENT_INTERCEPTOR, IMPERATIVE_EVICTION]), "conditions": [blocked],
                    "interceptors": [{"name": DEPLOYMENT_INTERCEPTOR, "message": message}],
                });
                let Some(InterceptorVerdict::Wait(wait)) = by_request(&request(&status)) else {
                    panic!("it waits")
                };
                assert!(wait.clause().contains(expected), "{}", wait.clause());
            }
        }
    }

    #[test]
    fn a_rejection_says_what_the_pod_waits_for_between_the_phrases_that_drainers_match() {
        let hook = interceptor_name("flush");
        for (interceptor, reason, expected) in [
            (DEPLOYMENT_INTERCEPTOR, "ReplacementNotReady", "its replacement"),
            (
                HPA_INTERCEPTOR,
                "ReplacementUnschedulable",
                "its replacement (not scheduled yet)",
            ),
            (STATEFUL_SET_INTERCEPTOR, "", "the other replicas"),
            (&hook, "", "hook flush"),
            (&hook, "HookFailed", "hook flush (it has failed)"),
            ("a.example.com", "", "a.example.com"),
        ] {
            let blocked = json!({"type": "Blocked", "status": "True", "reason": reason, "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"});
            let status = json!({"targetInterceptors": names(&[interceptor, IMPERATIVE_EVICTION]), "conditions": [blocked]});
            let Some(InterceptorVerdict::Wait(wait)) = by_request(&request(&status)) else {
                panic!("it waits")
            };
            let message = format!(
                "Eviction triggered evacuation: waiting for {expected}; retry as for a disruption budget"
            );
            assert_eq!(wait.answer(), Answer::RetryLater { message });
        }
    }
}
