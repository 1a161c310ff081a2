//! Describes an EvictionHook that keeps failing for a pod, across all the hook's attempts. The `Blocked` condition of the pod's
//! EvictionRequest is not enough for that, because a new attempt can clear the condition.

use drydock_client::evictionhook::{EvictionHook, FailurePolicy, hook_name};
use drydock_client::evictionrequest::{BLOCKED, EvictionRequest, EvictionRequestStatus, InterceptorStatus};
use drydock_client::reason::Reason;
use drydock_drain::node_drain::deadlines;
use drydock_drain::text::times::{ago, timestamp};
use drydock_drain::{blocking, hooks};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

/// A hook that has failed for a pod, and since when that pod has been waiting for the hook.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HookFailure {
    /// The namespace of the hook and the pod.
    pub namespace: String,
    /// The hook's name; `None` if no hook is the active interceptor. That happens if a `wait` hook has completed, but fails when
    /// the controller evaluates it again just before the eviction.
    pub hook: Option<String>,
    /// The pod's name.
    pub pod: String,
    /// When the pod began to wait for the hook.
    pub since: Timestamp,
    /// When a requester stops waiting for the hook.
    end: Option<Timestamp>,
    /// The hook's `onFailure`, if the hook is known.
    policy: Option<FailurePolicy>,
}

fn active_hook(status: &EvictionRequestStatus) -> Option<&InterceptorStatus> {
    let mut reports = status.interceptors.iter();
    reports.find(|one| status.active_interceptors.contains(&one.name) && hook_name(&one.name).is_some())
}

/// When the pod began to wait for the cause that the condition `blocked` names. Usually that is the condition's last transition.
/// If a hook fails or its Job is pending, it is the hook's activation, so that a retry does not restart the wait.
pub fn blocked_since(status: &EvictionRequestStatus, blocked: &Condition) -> Timestamp {
    let is_of_attempt = matches!(
        Reason::parse(&blocked.reason),
        Some(Reason::HookFailed | Reason::HookJobPending)
    );
    active_hook(status)
        .filter(|_| is_of_attempt)
        .and_then(|report| timestamp(report.activation_time.as_ref()))
        .unwrap_or(blocked.last_transition_time.0)
}

impl HookFailure {
    /// The failure of the request's hook. `None` unless the request is blocked with `HookFailed`, or the hook is being retried.
    pub fn of(request: &EvictionRequest, all: &[EvictionHook]) -> Option<Self> {
        let status = request.status.as_ref().filter(|status| !status.is_finished())?;
        let (namespace, pod) = (
            request.metadata.namespace.as_ref()?,
            request.spec.target.pod.as_ref()?,
        );
        let report = active_hook(status);
        let hook = report.and_then(|report| hooks::find(all, namespace, &report.name));
        let policy = hook.map(|hook| hook.spec.effective_failure_policy());
        let is_retried = hook.is_some_and(|hook| {
            let mut slots = hooks::slots(hook).iter();
            slots.any(|slot| slot.uid == pod.uid && hooks::is_retried(&hook.spec, slot))
        });
        let failed = status.conditions.iter().find(|one| {
            one.type_ == BLOCKED && one.status == "True" && one.reason == Reason::HookFailed.as_str()
        });
        let since = match failed {
            Some(failed) => blocked_since(status, failed),
            None if is_retried => timestamp(report?.activation_time.as_ref())?,
            None => return None,
        };
        let ends = if policy == Some(FailurePolicy::Block) {
            [blocking::deadline(request), None]
        } else {
            [deadlines::deadline(request), request.spec.ignore_budgets_after()]
        };
        Some(Self {
            namespace: namespace.clone(),
            hook: report
                .and_then(|report| hook_name(&report.name))
                .map(str::to_owned),
            pod: pod.name.clone(),
            since,
            end: ends.into_iter().flatten().min(),
            policy,
        })
    }

    /// Sentences that name the hook and say how long the pod has waited. If the hook retries, they also say whether and when
    /// the wait ends.
    ///
    /// Without `now`, they give the start time instead of a duration, so that the text does not change while the pod waits.
    pub fn describe(&self, now: Option<Timestamp>) -> String {
        let Self {
            namespace,
            pod,
            since,
            ..
        } = self;
        let hook = match &self.hook {
            Some(name) => format!("EvictionHook {namespace}/{name}"),
            None => format!("An EvictionHook of the namespace {namespace}"),
        };
        let wait = match now {
            Some(now) => format!("for {}", ago(Some(*since), now)),
            None => format!("since {since:.0}"),
        };
        let limit = match (&self.policy, self.end) {
            (None | Some(FailurePolicy::Continue), _) => String::new(),
            (_, Some(end)) => {
                format!(" The hook has no time limit, but a requester stops waiting at {end:.0}.")
            }
            (Some(policy), None) => {
                format!(" The wait has no time limit, because the hook has onFailure: {policy}.")
            }
        };
        format!("{hook} has failed for pod {pod}, which has been waiting {wait}.{limit}")
    }
}
