//! The words that Drydock reads back from its own messages, where the API has no field for what they say. Each phrase is here
//! with its writer and its reader, so any message outside this module can be reworded without changing a decision.
//!
//! Do not reword these. Objects store them across an upgrade, during which the programs of the previous release read them too.

mod interceptor_outcome;
#[cfg(test)]
mod tests;

use std::fmt::Display;

use drydock_machinery::clock::{IN_THE_FUTURE, NOT_NOW};
use jiff::Timestamp;

pub use self::interceptor_outcome::InterceptorOutcome;

/// The whole message of a drained node, and of a maintenance whose nodes are all drained. Node agents read it.
pub const DRAINED: &str = "Drained";

/// The whole message of the condition `Ready` on a pod that Drydock has marked unready.
pub const LEAVES_SERVICES: &str = "Drydock takes the pod out of its Services before evicting it.";

/// The whole message of the bridge's response to the [probe](crate::self_test).
///
/// The bridge also returns the message as an admission warning, which another webhook's denial cannot hide. If the probe comes
/// from Drydock's own user, the bridge returns only the warning, and allows the dry run.
pub const BRIDGE_PROBE_REPLY: &str = "the eviction bridge has received the probe";

const WAITING: &str = "Waiting";

/// The drain message of a node that waits for something other than its pods. `rest` completes the sentence.
pub fn node_wait(rest: impl Display) -> String {
    format!("{WAITING} {rest}.")
}

/// Whether a node's drain message is a [`node_wait`].
pub fn is_node_wait(message: &str) -> bool {
    message.starts_with(WAITING)
}

const SHORTFALL_START: &str = "PodDisruptionBudget ";
const SHORTFALL_END: &str = " required.";

/// The message for an EvictionRequest whose pod's PDB has no healthy pod to spare.
pub fn shortfall(budget: &str, healthy: i32, required: i32) -> String {
    format!("{SHORTFALL_START}{budget} allows no disruption: {healthy} healthy, {required}{SHORTFALL_END}")
}

/// Whether an EvictionRequest's message is a [`shortfall`], and so says nothing but the PDB's numbers.
pub fn is_shortfall(message: &str) -> bool {
    message.starts_with(SHORTFALL_START) && message.ends_with(SHORTFALL_END)
}

const REJECTION: &str = "Could not evict the pod: ";

/// The message of an interceptor whose call of the eviction API has failed.
pub fn rejection(cause: &str) -> String {
    format!("{REJECTION}{cause}")
}

/// Whether an interceptor's message is a [`rejection`].
pub fn is_rejection(message: &str) -> bool {
    message.starts_with(REJECTION)
}

const LEAVES_LAST: &str = "The pod leaves last";
/// The cause for [`leaves_last`] if the pod could run on another node.
pub(crate) const UNPINNED_CAUSE: &str = "it is a last replica, and other pods may need it in order to start";

/// The first sentence of the message for a pod that waits to [leave last](mod@crate::leaves_last).
pub fn leaves_last(cause: impl Display) -> String {
    format!("{LEAVES_LAST}, since {cause}.")
}

/// Whether an interceptor's message begins with [`leaves_last`].
pub fn is_leaves_last(message: &str) -> bool {
    message.starts_with(LEAVES_LAST)
}

pub(crate) fn has_unpinned_cause(message: &str) -> bool {
    message.contains(UNPINNED_CAUSE)
}

/// What a surge waits for: "the ROLE POD to GOAL". [`pod_names`] finds the pod in it.
pub fn awaited_pod(role: &str, pod: &str, goal: impl Display) -> String {
    format!("the {role} {pod} to {goal}")
}

/// The state for [`pod_state`] of an unready pod.
pub(crate) const NOT_READY: &str = "is not ready";

/// Why a pod keeps a hook's slot from being free, as a clause. [`pod_names`] finds the pod in it.
pub(crate) fn pod_state(pod: &str, state: &str) -> String {
    format!("{pod} {state}")
}

/// Whether a blocker's message says that this pod is [`NOT_READY`].
pub fn says_not_ready(message: &str, pod: &str) -> bool {
    message.contains(&pod_state(pod, NOT_READY))
}

/// The words of a blocker's message that may be the name of the pod that it waits for.
pub fn pod_names(message: &str) -> impl Iterator<Item = &str> {
    message.split(' ')
}

const WAITS_UNTIL: &str = "It waits until";

/// How the sentence begins that says when the wait for a replacement ends.
pub fn waits_until(end: Timestamp) -> String {
    format!("{WAITS_UNTIL} {end:.0} at most")
}

/// The time of [`waits_until`] in an interceptor's message. Only the controller has all the facts to compute that time.
pub fn announced_end(message: &str) -> Option<Timestamp> {
    let (_, rest) = message.rsplit_once(WAITS_UNTIL)?;
    rest.split_whitespace().next()?.parse().ok()
}

/// The message of a pod whose hook's wait had completed, and has begun again just before the eviction.
pub fn resumed_wait(hook: &str, state: &str) -> String {
    format!("The wait of EvictionHook {hook} has begun again. {state}")
}

/// Whether an interceptor's message is a [`resumed_wait`] of this hook.
pub fn is_resumed_wait(message: &str, hook: &str) -> bool {
    message.starts_with(&resumed_wait(hook, ""))
}

const CALL: &str = "POST ";
const JOB: &str = "Job ";

/// The last message of a hook whose call to this path has succeeded.
pub fn call_success(path: &str) -> String {
    format!("{CALL}{path} succeeded.")
}

/// The last message of a hook whose Job has succeeded.
pub fn job_success(job: &str) -> String {
    format!("{JOB}{job} succeeded.")
}

/// Whether a hook that has completed with this message has succeeded. Only the first words count, since a long path is cut off.
/// After a failure, a hook completes only with [`InterceptorOutcome::Continuing`].
pub(crate) fn is_hook_success(message: &str) -> bool {
    [CALL, JOB, InterceptorOutcome::WaitIsOver.message_prefix()]
        .iter()
        .any(|start| message.starts_with(start))
}

const PREEMPTOR: &str = ", where a pod of ";

/// Adds to a sentence about a node that a pod of the workload `preemptor`, which is `NAMESPACE/NAME`, needed room there.
pub(crate) fn with_preemptor(start: &str, preemptor: impl Display) -> String {
    format!("{start}{PREEMPTOR}{preemptor} needed room.")
}

/// The message without the name that [`with_preemptor`] has added, unless the preemptor is in this namespace.
pub(crate) fn without_foreign_preemptor(message: &str, namespace: &str) -> String {
    match message.split_once(PREEMPTOR) {
        Some((start, preemptor)) if !preemptor.starts_with(&format!("{namespace}/")) => {
            with_preemptor(start, "another namespace")
        }
        _ => message.to_owned(),
    }
}

/// What a surge waits for while its ReplicaSet cannot create a pod. The cause follows.
pub const UNCREATED_REPLACEMENT: &str = "a replacement to be created: ";

const FAILED_PATCH: &str = "cannot patch ";

/// Why a write of a surge has failed, as a clause.
pub fn failed_patch(object: &str, cause: &str) -> String {
    format!("{FAILED_PATCH}{object}: {cause}")
}

/// Whether a surge's message has a [`failed_patch`].
pub fn has_failed_patch(message: &str) -> bool {
    message.contains(FAILED_PATCH)
}

/// Whether a message quotes the denial of a changed pod spec. The words are in the chart's policy `drydock-accounts`.
pub fn blames_mutating_webhook(message: &str) -> bool {
    message.contains("a mutating webhook has probably changed the spec")
}

const TOO_SLOW: &str = "Admission is too slow: ";

/// The cause of a denial, if a dry run has timed out, or has taken so long that the real write would.
pub fn slow_admission(detail: impl Display) -> String {
    format!("{TOO_SLOW}{detail}.")
}

/// Whether the cause of a denial is [`slow_admission`].
pub fn is_slow_admission(cause: &str) -> bool {
    cause.starts_with(TOO_SLOW)
}

/// Whether the cause of a validation error says that a timestamp disagrees with the clock of drydock-apiserver. The words are in
/// `machinery`, because the server, which writes them, does not depend on this crate.
pub fn is_clock_skew(cause: &str) -> bool {
    cause.contains(NOT_NOW) || cause.contains(IN_THE_FUTURE)
}
