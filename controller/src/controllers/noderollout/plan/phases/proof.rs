//! Decides whether a node's Job has done its work. The Job's condition `Complete` does not prove that, since an evicted script may
//! exit with 0. Neither does a reboot, which may be a power cut, or may follow a failure.
//!
//! The proof is a pod that has succeeded undisturbed. A script that reboots at once cannot exit, so for a pod that a reboot has
//! killed, the `After` gates on the node stand in, if they were false when the Job was created.

use drydock_client::noderollout::{JobResult, NodeReason, NodeRollout};
use drydock_drain::placement::is_node_ready;
use drydock_drain::rollout::proving_gates;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Node;

use super::job_run::JobRun;
use crate::controllers::jobs;
use crate::controllers::noderollout::children::uid_of;
use crate::controllers::noderollout::model::gate_digest;
use crate::controllers::noderollout::plan::attempt::{NodeAttempt, SHUTDOWN_GRACE, Step};
use crate::controllers::noderollout::plan::pass::NeedsRead;

/// What to do about a script that the reboot kills.
const REMEDY: &str = "If the script reboots the node, delay the reboot, as with shutdown -r +1, or add an After gate that only a \
                      patched node passes.";

pub(super) fn expects_reboot(rollout: &NodeRollout) -> bool {
    let mut action = rollout.spec.action.job.iter();
    action.any(|action| action.expect_reboot == Some(true))
}

/// The entry's `falseGates` for a Job that is created now.
pub(crate) fn false_gates(attempt: &NodeAttempt<'_>, node: &Node) -> Result<Vec<String>, NeedsRead> {
    if !expects_reboot(attempt.rollout) {
        return Ok(Vec::new());
    }
    let found = attempt
        .pass
        .details(node)?
        .false_gates
        .get(uid_of(attempt.rollout));
    Ok(found.cloned().unwrap_or_default())
}

/// The entry's `jobResult`, by what the Job's pods show now or have shown earlier.
pub(super) fn job_result(attempt: &NodeAttempt<'_>, job: &Job) -> Result<Option<JobResult>, NeedsRead> {
    let (run, stored) = (JobRun::of_attempt(attempt)?, attempt.entry.job_result.clone());
    if stored == Some(JobResult::Succeeded) || run.proves_success(job) {
        return Ok(Some(JobResult::Succeeded));
    }
    // The cache counts even for a live attempt, because an evicted pod may be gone by the time of the read.
    let is_killed = run.has_killed_pod() || (run.is_empty() && JobRun::cached(attempt).has_killed_pod());
    let is_killed = is_killed && expects_reboot(attempt.rollout) && attempt.has_begun();
    Ok(is_killed.then_some(JobResult::Killed).or(stored))
}

/// Fails the node for lack of proof. `cause` is the first part of a sentence.
pub(super) fn unproven(attempt: &NodeAttempt<'_>, cause: &str) -> Step {
    let remedy = if expects_reboot(attempt.rollout) {
        REMEDY
    } else {
        ""
    };
    let message = format!("{cause}, so there is no proof that its script has succeeded. {remedy}");
    attempt.fail(&NodeReason::JobFailed, message.trim_end())
}

/// The step of a node whose Job `name` has succeeded.
pub(super) fn after_success(attempt: &NodeAttempt<'_>, node: &Node, name: &str) -> Result<Step, NeedsRead> {
    if !expects_reboot(attempt.rollout) || attempt.has_rebooted(node)? {
        return Ok(attempt.succeed());
    }
    Ok(attempt.wait(
        &NodeReason::Action,
        format!("Job {name} has succeeded. Waiting for the reboot."),
    ))
}

/// The step of a node on which the pod of the rebooting Job `name` was killed.
pub(super) fn after_kill(
    attempt: &NodeAttempt<'_>,
    node: &Node,
    job: &Job,
    name: &str,
) -> Result<Step, NeedsRead> {
    let (pass, rollout) = (attempt.pass, attempt.rollout);
    let cause = format!("The pod of Job {name} was killed or evicted");
    let gates = proving_gates(rollout).map(|gate| (&gate.name, gate_digest(&gate.expression)));
    let gates: Vec<_> = gates
        .filter(|(_, digest)| attempt.entry.false_gates.contains(digest))
        .collect();
    if gates.is_empty() {
        return Ok(unproven(attempt, &cause));
    }
    if !attempt.has_rebooted(node)? || JobRun::of_attempt(attempt)?.has_active_pod() {
        let end = jobs::condition(job, "Failed").or(jobs::condition(job, "Complete"));
        let is_late =
            end.is_some_and(|end| pass.has_passed(end.last_transition_time.as_ref(), SHUTDOWN_GRACE));
        if is_late && is_node_ready(node) {
            return Ok(attempt.fail(
                &NodeReason::JobFailed,
                &format!("{cause}, and no reboot has followed."),
            ));
        }
        return Ok(attempt.wait(&NodeReason::Action, format!("{cause}. Waiting for the reboot.")));
    }
    let false_now = pass.details(node)?.false_gates.get(uid_of(rollout));
    let closed = gates
        .iter()
        .find(|(_, digest)| false_now.is_none_or(|all| all.contains(digest)));
    Ok(closed.map_or_else(
        || attempt.succeed(),
        |(gate, _)| {
            let message =
                format!("{cause}, so only gate {gate:?} can prove its success. That gate is still false.");
            attempt.wait(&NodeReason::Action, message)
        },
    ))
}
