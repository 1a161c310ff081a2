//! The rules of EvictionHooks that the controller and the plugin share, and the sentences that describe a hook in reports.
//!
//! A *hook* is an EvictionHook. Before a pod is evicted, a hook can wait, call the pod or run a Job. A hook can also limit how
//! many of its pods are disrupted at once. Each such pod then occupies a *slot*, an entry in the hook's status.
//! [`wait_hooks`] says how a hook that waits overrides a pod's do-not-evict annotation.

mod evaluation;
mod expression_budget;
pub mod group;
mod ranking;
pub mod target;
mod wait;
pub mod wait_hooks;

use drydock_client::evictionhook::{
    ACCEPTED, EvictionHook, EvictionHookSpec, Phase, Slot, SlotCause, hook_name,
};
pub use drydock_machinery::interceptors::hook::calls_or_runs_job;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

pub use self::evaluation::HookEvaluation;
pub use self::expression_budget::ExpressionBudget;
pub use self::ranking::{EvictionRank, EvictionRanking, REQUEST_ARRIVAL_WAIT};
pub use self::wait::{WaitState, message_if_continuing, timeout, waits_for_slot_without_limit};
use crate::phrases::InterceptorOutcome;
use crate::pods::start::PodStart;
use crate::text::{shell, times};

/// At most this many pods with a slot are named in a sentence.
const MAX_HOLDERS: usize = 5;

pub fn name(hook: &EvictionHook) -> &str {
    hook.metadata.name.as_deref().unwrap_or_default()
}

pub fn namespace(hook: &EvictionHook) -> &str {
    hook.metadata.namespace.as_deref().unwrap_or_default()
}

/// The hook behind this interceptor name, for a pod in `in_namespace`.
pub fn find<'a>(
    hooks: impl IntoIterator<Item = &'a EvictionHook>,
    in_namespace: &str,
    interceptor: &str,
) -> Option<&'a EvictionHook> {
    let wanted = hook_name(interceptor)?;
    hooks
        .into_iter()
        .find(|hook| name(hook) == wanted && namespace(hook) == in_namespace)
}

/// The slots that are taken.
pub fn slots(hook: &EvictionHook) -> &[Slot] {
    hook.status.as_ref().map_or(&[], |status| &status.slots)
}

/// Whether the hook is retrying its action for the slot's pod, normally because the action has failed.
/// The pod keeps its slot meanwhile.
pub fn is_retried(spec: &EvictionHookSpec, slot: &Slot) -> bool {
    spec.retries_on_failure()
        && (slot.phase == Phase::Failed || slot.attempt > Some(1))
        && !matches!(slot.phase, Phase::Evicting | Phase::Replacing)
}

/// The condition of this type, if it is False.
pub fn false_condition<'a>(hook: &'a EvictionHook, type_: &str) -> Option<&'a Condition> {
    let mut conditions = hook.status.as_ref()?.conditions.iter();
    conditions.find(|one| one.type_ == type_ && one.status == "False")
}

/// A sentence that says why the hook cannot work, if its condition `Accepted` is False.
pub fn fault(hook: &EvictionHook) -> Option<String> {
    let Condition { reason, message, .. } = false_condition(hook, ACCEPTED)?;
    Some(format!("{} is not accepted ({reason}): {message}", title(hook)))
}

fn title(hook: &EvictionHook) -> String {
    format!("EvictionHook {}/{}", namespace(hook), name(hook))
}

/// What the hook does, for how long, and to how many pods at a time.
pub fn describe(hook: &EvictionHook) -> String {
    let spec = &hook.spec;
    let action = match (&spec.wait, &spec.http, &spec.job) {
        (Some(wait), ..) if wait.until.is_empty() => Some("waits for the pod to finish".to_owned()),
        (Some(_), ..) => Some("waits until the expression in spec.wait.until is true".to_owned()),
        (_, Some(http), _) => Some(format!("calls the pod's port {}", http.port)),
        (.., Some(job)) => Some(format!("runs a Job from the CronJob {}", job.from_cron_job)),
        _ => None,
    };
    let action = action.map(|action| {
        let condition = if spec.when.is_empty() {
            ""
        } else {
            " if spec.when is true"
        };
        let timeout = times::seconds(
            spec.timeout_seconds
                .unwrap_or_default()
                .try_into()
                .unwrap_or_default(),
        );
        let failure = if spec.blocks_on_failure() {
            "blocks the eviction, even beyond a drainer's deadline"
        } else if spec.retries_on_failure() {
            "delays the eviction until a retry succeeds or a deadline passes"
        } else {
            "lets the eviction continue"
        };
        format!("{action}{condition}, for up to {timeout}; a failure or the timeout {failure}")
    });
    let group = spec.effective_group().map(|group| {
        let limit = match &group.max_unavailable {
            None | Some(IntOrString::Int(1)) => "one pod".to_owned(),
            Some(IntOrString::Int(count)) => format!("{count} pods"),
            Some(IntOrString::String(percent)) => format!("{percent} of its pods"),
        };
        match group.topology_key.as_str() {
            "" => format!("allows the eviction of {limit} at a time"),
            key => format!("allows the eviction of {limit} at a time, in one {key} domain at a time"),
        }
    });
    let parts: Vec<String> = action.into_iter().chain(group).collect();
    format!("{} {}.", title(hook), parts.join(". It "))
}

/// A sentence that names the first few pods that hold the hook's slots, each with its phase. It includes the deadline of a
/// running action, and the next retry of a failed one.
pub fn describe_slot_holders(hook: &EvictionHook) -> Option<String> {
    let holder = |slot: &Slot| {
        let time = match (&slot.phase, &slot.deadline, &slot.next_attempt_time) {
            (Phase::Running, Some(deadline), _) => format!(" until {} at the latest", deadline.0),
            (Phase::Failed, _, Some(next)) => format!(", retried at {}", next.0),
            _ => String::new(),
        };
        format!("{} ({}{time})", slot.pod, slot.phase)
    };
    let all = slots(hook);
    let mut names: Vec<String> = all.iter().take(MAX_HOLDERS).map(holder).collect();
    names.extend((all.len() > MAX_HOLDERS).then(|| format!("{} more", all.len() - MAX_HOLDERS)));
    (!names.is_empty()).then(|| format!("Slots of {} are held by {}.", title(hook), names.join(", ")))
}

/// The hook's status message if the hook has nothing to run for the pod; otherwise `None`.
///
/// That is so if the hook has no action, or if its action is an HTTP call or a Job and the pod is Pending. Under `onFailure: Block`
/// the pod must never have run, since it may have data to save otherwise. This function does not evaluate `spec.when`.
pub fn without_action(spec: &EvictionHookSpec, start: PodStart) -> Option<String> {
    if spec.action_name().is_none() {
        return Some("The pod has a slot of the group.".to_owned());
    }
    let is_unstarted = start == PodStart::Never || (start == PodStart::Again && !spec.blocks_on_failure());
    (spec.wait.is_none() && is_unstarted)
        .then(|| InterceptorOutcome::Skipped.message("the pod has not started"))
}

/// The message of a slot whose Job has run and failed.
pub fn job_failure(namespace: &str, job: &str, cause: &str) -> String {
    format!(
        "Job {job} failed: {cause} See: {}",
        shell::job_log(namespace, job)
    )
}

/// The command that prints the log of the slot's last Job. `None` if the slot names no Job. Also `None` if the slot has failed
/// for a reason other than its Job's failure, as when the Job could not be created, or was deleted at its timeout.
pub fn log_command(hook: &EvictionHook, slot: &Slot) -> Option<String> {
    let exists = match slot.phase {
        Phase::Failed => slot.cause == Some(SlotCause::JobFailed),
        _ => !slot.job.is_empty(),
    };
    exists.then(|| shell::job_log(namespace(hook), &slot.job))
}

/// For each slot that is in the phase `Failed` because its Job failed: a sentence, and the command that prints the Job's log.
pub fn failed_jobs(hook: &EvictionHook) -> impl Iterator<Item = (String, String)> {
    let failed = slots(hook).iter().filter(|slot| slot.phase == Phase::Failed);
    failed.filter_map(move |slot| {
        let text = format!(
            "The Job of {} has failed for pod {}. See its log:",
            title(hook),
            slot.pod
        );
        Some((text, log_command(hook, slot)?))
    })
}

/// The command that shows the status and the events of a hook.
pub fn describe_command(namespace: &str, name: &str) -> String {
    format!(
        "kubectl describe {}",
        shell::object("evictionhook", name, namespace)
    )
}
