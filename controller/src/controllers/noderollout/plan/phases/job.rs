//! The phase Acting of a node whose action is a Job, and when the rollout *withdraws* that Job. The module `proof` says whether the
//! Job has succeeded.
//!
//! A Job acts later than it is created: its pod may wait for an image, or fail and be retried. The pod is bound to the node, so
//! no cordon keeps it away. The rollout therefore deletes a Job that could still start a pod on a node that is no longer drained,
//! or whose first container would put a quorum at risk. It leaves a working pod alone, which may be upgrading packages. A Job that
//! had not begun is created again when it may run.
//!
//! If a pod is evicted or deleted at its work, the node fails and the Job is deleted, since the Job would start the action again.
//! The Job's `podFailurePolicy` covers only evictions, and only pods that are never restarted.
//!
//! The node's *entry* is its item in `status.nodes`. Its `jobUID` is empty while the node has no Job, or one that is withdrawn
//! before it has begun.

use drydock_client::noderollout::{Cause, JobAction, JobResult, NodeReason, Phase};
use drydock_drain::rollout::{is_deleting, is_retried};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Node;

use super::job_run::{JobRun, has_ended, unfinished_pod_of};
use super::{begin, proof};
use crate::controllers::jobs;
use crate::controllers::noderollout::children::{name_of, uid_of};
use crate::controllers::noderollout::model::Explanation;
use crate::controllers::noderollout::plan::attempt::{NodeAttempt, Step};
use crate::controllers::noderollout::plan::pass::NeedsRead;

/// How often a running Job is read, in seconds. Jobs are not watched, because the controller may read them only in certain
/// namespaces.
pub(crate) const JOB_POLL: i32 = 2;

/// Whether the Job may start a container now. Its own retries are part of an action that has begun, which neither a cancellation
/// nor a quorum check stops. Only the interruption of a pod does.
fn may_start(attempt: &NodeAttempt<'_>, job: &Job) -> Result<bool, NeedsRead> {
    // In the phase Verifying, the node is about to be uncordoned.
    let is_drained = attempt.entry.phase != Phase::Verifying && attempt.is_drained();
    Ok(match attempt.node.filter(|_| is_drained) {
        None => false,
        Some(_) if attempt.has_begun() => {
            attempt.entry.reason != NodeReason::JobFailed.as_str() && !is_interrupted(attempt, job)?
        }
        Some(node) => {
            attempt.pass.poll(JOB_POLL);
            !is_deleting(attempt.rollout) && attempt.step_if_quorum_at_risk(node)?.is_none()
        }
    })
}

/// Whether the Job's pod was evicted or deleted at its work. The cache counts even for a live attempt, because the pod may be gone
/// by the time of the read.
fn is_interrupted(attempt: &NodeAttempt<'_>, job: &Job) -> Result<bool, NeedsRead> {
    // A Job that fails deletes its own pods.
    Ok(attempt.has_begun()
        && !has_ended(job)
        && (JobRun::cached(attempt).has_interrupted_pod()
            || JobRun::of_attempt(attempt)?.is_interrupted(job)))
}

/// Whether the Job has to be deleted before it starts a container. The caches may delay that, but only live reads cause it.
pub(crate) fn must_withdraw(attempt: &NodeAttempt<'_>, job: &Job) -> Result<bool, NeedsRead> {
    if has_ended(job) || may_start(attempt, job)? {
        return Ok(false);
    }
    attempt.pass.poll(JOB_POLL);
    let live = NodeAttempt::live(attempt.pass, attempt.pool, &attempt.entry);
    let run = JobRun::live(attempt)?;
    Ok(!may_start(&begin::observe(&live?)?, job)? && run.can_be_withdrawn(job))
}

/// The step of a node in the phase Acting.
pub(crate) fn run(attempt: &NodeAttempt<'_>, node: &Node, action: &JobAction) -> Result<Step, NeedsRead> {
    let (pass, entry) = (attempt.pass, &attempt.entry);
    pass.poll(JOB_POLL);
    let name = format!("{}/{}", action.namespace, entry.job);
    let job = match pass.jobs(attempt.rollout)? {
        Ok(jobs) => jobs.iter().find(|job| name_of(*job) == entry.job),
        Err(message) => {
            let explanation = Explanation::of_cause(Cause::JobNotCreated, message);
            return Ok(attempt.wait(&NodeReason::JobTemplate, explanation));
        }
    };
    if job.is_none() && !attempt.has_begun() && (entry.job_uid.is_empty() || attempt.is_child_ended()) {
        return without_job(attempt, node, &name);
    }
    let mut attempt = attempt.with(entry.clone());
    if let Some(job) = job {
        attempt.entry.job_result = proof::job_result(&attempt, job)?;
        uid_of(job).clone_into(&mut attempt.entry.job_uid);
    }
    let (attempt, expects_reboot) = (&attempt, proof::expects_reboot(attempt.rollout));
    let (result, run) = (&attempt.entry.job_result, JobRun::of_attempt(attempt)?);
    Ok(match (job, job.and_then(|job| jobs::condition(job, "Failed"))) {
        _ if *result == Some(JobResult::Succeeded) => proof::after_success(attempt, node, &name)?,
        (None, _) if entry.job_uid.is_empty() => {
            let message = format!("Job {name} was deleted, but its pod had started.");
            attempt.fail(&NodeReason::JobFailed, &message)
        }
        (None, _) => attempt.fail(&NodeReason::JobFailed, &format!("Job {name} was deleted.")),
        (Some(job), _) if *result == Some(JobResult::Killed) => proof::after_kill(attempt, node, job, &name)?,
        (_, Some(_)) if expects_reboot && attempt.has_begun() && run.is_empty() => {
            proof::unproven(attempt, &format!("Job {name} failed, and its pod is gone"))
        }
        (_, Some(failure)) => {
            let message = match jobs::cause(failure) {
                // Kubernetes words this by the rule that the rollout has added, which the Job's author has never seen.
                cause if cause.contains("has condition DisruptionTarget") => {
                    format!("The pod of Job {name} was evicted or shut down, so the action may be half done.")
                }
                cause => format!("Job {name} failed: {cause}"),
            };
            attempt.fail(&NodeReason::JobFailed, &message)
        }
        (Some(job), None) if jobs::condition(job, "Complete").is_some() && !run.has_active_pod() => {
            proof::unproven(
                attempt,
                &format!("Job {name} is complete, but its pod was evicted or deleted"),
            )
        }
        // A Job that reboots has no retries, and its pod may be evicted while the node is already going down.
        (Some(job), None) if !expects_reboot && is_interrupted(attempt, job)? => {
            let message =
                format!("The pod of Job {name} was evicted or deleted, so the action may be half done.");
            attempt.fail(&NodeReason::JobFailed, &message)
        }
        (Some(job), None) if must_withdraw(attempt, job)? => {
            if !attempt.has_begun() {
                return Ok(await_removal(attempt, &name));
            }
            let message =
                format!("Job {name} was stopped before its retry, because the node was no longer drained.");
            attempt.fail(&NodeReason::JobFailed, &message)
        }
        (Some(job), None)
            if has_no_pod(job)
                && let Some(cause) = pass.pod_rejection(job)? =>
        {
            let message = format!("Job {name} has no pod. {cause}");
            attempt.wait(
                &NodeReason::JobTemplate,
                Explanation::of_cause(Cause::PodRejected, message),
            )
        }
        (Some(_), None) => attempt.await_action(),
    })
}

/// The step instead of `next`, which must neither drop the node's entry nor lead to a retry while the node's Job may be at work.
/// The node would free its slot, and the next one would start beside a script that may still reboot.
pub(super) fn hold(attempt: &NodeAttempt<'_>, next: Step) -> Result<Step, NeedsRead> {
    let (pass, rollout, entry) = (attempt.pass, attempt.rollout, &attempt.entry);
    if rollout.spec.action.job.is_none() || (next.is_listed() && !is_retried(rollout, &next.entry)) {
        return Ok(next);
    }
    let held = if next.is_listed() {
        next.clone()
    } else {
        attempt.stay()
    };
    if let Some(message) = unfinished_pod_of(attempt)? {
        pass.poll(JOB_POLL);
        return Ok(held.because(&entry.reason, message));
    }
    // Between two pods, the Job could start another until the module `effects` has deleted it.
    let mut jobs = pass.jobs(rollout)?.iter().flatten();
    let may_go_on = jobs
        .any(|job| name_of(job) == entry.job && !has_ended(job) && job.metadata.deletion_timestamp.is_none());
    if entry.phase == Phase::Failed && may_go_on {
        pass.poll(1);
        return Ok(held);
    }
    Ok(next)
}

fn has_no_pod(job: &Job) -> bool {
    let counts = job
        .status
        .iter()
        .flat_map(|status| [status.active, status.succeeded]);
    counts.flatten().all(|count| count == 0)
}

/// The node keeps its slot until the pod of a withdrawn Job is gone, because the kubelet may start that pod at the last moment.
fn await_removal(attempt: &NodeAttempt<'_>, name: &str) -> Step {
    let message = format!("Waiting for Job {name} and its pod, which has not started, to be deleted.");
    let mut step = attempt.wait(&NodeReason::Action, message);
    step.entry.job_uid.clear();
    step
}

/// The step of a node whose Job has not been created yet, or has been withdrawn.
fn without_job(attempt: &NodeAttempt<'_>, node: &Node, name: &str) -> Result<Step, NeedsRead> {
    let pass = attempt.pass;
    if JobRun::live(attempt)?.has_active_pod() {
        return Ok(await_removal(attempt, name));
    }
    if attempt.is_child_ended() {
        return Ok(attempt.ended_before_action());
    }
    if is_deleting(attempt.rollout) {
        return Ok(attempt.canceled_before_action());
    }
    let rejection = pass.live.rejections.get(&attempt.entry.job);
    let rejection = rejection.map(|cause| {
        Explanation::of_cause(
            Cause::JobNotCreated,
            format!("The Job cannot be created: {cause}"),
        )
    });
    if let Some(explanation) = pass.template(attempt.rollout)?.err().or(rejection) {
        return Ok(attempt.wait(&NodeReason::JobTemplate, explanation));
    }
    let blocked = attempt.step_if_not_ready_for_action()?;
    let mut step = blocked.unwrap_or_else(|| attempt.await_action());
    step.entry.false_gates = proof::false_gates(attempt, node)?;
    Ok(step)
}
