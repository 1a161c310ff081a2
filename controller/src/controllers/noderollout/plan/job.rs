//! The phase Acting of a node whose action is a Job, and when the rollout *withdraws* that Job.
//!
//! A Job acts later than it is created: its pod may wait for an image, or fail and be retried. The pod is bound to the node, so
//! no cordon keeps it away. The rollout therefore deletes a Job that could still start a pod on a node that is no longer drained.
//! It leaves a working pod alone, which may be upgrading packages.
//!
//! The node's *entry* is its item in `status.nodes`. Its `jobUID` is empty while the node has no Job, or one that is withdrawn
//! before it has begun.

use drydock_client::noderollout::{Cause, JobAction, NodeReason, Phase};
use drydock_drain::rollout::legacy_messages::HAS_NO_POD;
use drydock_drain::rollout::{PodProgress, is_deleting};
use drydock_machinery::placement::is_node_ready;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Node;

use super::attempt::{NodeAttempt, SHUTDOWN_GRACE, Step};
use super::pass::NeedsRead;
use crate::cache::pod::Pod;
use crate::controllers::jobs;
use crate::controllers::noderollout::children::{name_of, rollout_of, uid_of};
use crate::controllers::noderollout::model::{Explanation, PodScope};

/// How often a running Job is read, in seconds. Jobs are not watched, because the controller may read them only in certain
/// namespaces.
const JOB_POLL: i32 = 2;
/// The conditions of a Job that starts no further pod.
const FINAL_CONDITIONS: [&str; 4] = ["Complete", "Failed", "SuccessCriteriaMet", "FailureTarget"];

/// Why a Job has to be deleted now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Withdrawal {
    /// No pod has started, so the node is untouched.
    BeforeStart,
    /// A pod has run, and the Job would start another.
    BeforeRetry,
}

/// The pods of the entry's Job, by a live read. They remain for a moment after the Job is deleted.
pub(super) fn pods<'a>(attempt: &NodeAttempt<'a>) -> Result<Vec<&'a Pod>, NeedsRead> {
    let is_own = |pod: &&Pod| {
        rollout_of(*pod) == Some(uid_of(attempt.rollout))
            && pod.controller_owner() == Some(("Job", &attempt.entry.job))
    };
    let on_node = attempt.pass.pods(&PodScope::OnNode(attempt.entry.name.clone()))?;
    Ok(on_node.iter().filter(is_own).collect())
}

/// Whether the Job has to be deleted before it starts a pod. The caches may delay that, but only live reads cause it.
pub(super) fn withdrawal(attempt: &NodeAttempt<'_>, job: &Job) -> Result<Option<Withdrawal>, NeedsRead> {
    // In the phase Verifying, the node is about to be uncordoned.
    let may_act = |attempt: &NodeAttempt<'_>| attempt.entry.phase != Phase::Verifying && attempt.is_drained();
    let is_canceled = is_deleting(attempt.rollout);
    let has_ended = FINAL_CONDITIONS
        .iter()
        .any(|one| jobs::condition(job, one).is_some());
    if has_ended || (may_act(attempt) && !is_canceled) {
        return Ok(None);
    }
    attempt.pass.poll(JOB_POLL);
    let (live, pods) = (
        NodeAttempt::live(attempt.pass, attempt.pool, &attempt.entry),
        pods(attempt),
    );
    let may_act = may_act(&live?);
    Ok(next_start(job, &pods?).filter(|next| {
        // A Job's own retries are part of an action that has begun, and a cancellation lets that action end.
        !may_act || (is_canceled && *next == Withdrawal::BeforeStart)
    }))
}

/// What deleting this unfinished Job would prevent. `None` while a pod is working, or if the Job will start no further pod and
/// only lacks its final condition.
fn next_start(job: &Job, pods: &[&Pod]) -> Option<Withdrawal> {
    let (spec, status) = (job.spec.as_ref()?, job.status.as_ref());
    let count = |phase: &str, reported: Option<i32>| {
        let listed = pods
            .iter()
            .filter(|pod| pod.status.phase.as_deref() == Some(phase));
        reported
            .max(i32::try_from(listed.count()).ok())
            .unwrap_or_default()
    };
    let succeeded = count("Succeeded", status.and_then(|status| status.succeeded));
    let failed = count("Failed", status.and_then(|status| status.failed));
    let is_retried = spec.backoff_limit != Some(0) || spec.pod_failure_policy.is_some();
    let has = |progress| pods.iter().any(|pod| pod.status.progress == progress);
    if has(PodProgress::Working) || succeeded >= spec.completions.unwrap_or(1) || (failed > 0 && !is_retried)
    {
        None
    } else if succeeded > 0 || failed > 0 || has(PodProgress::BackingOff) {
        Some(Withdrawal::BeforeRetry)
    } else {
        Some(Withdrawal::BeforeStart)
    }
}

/// The step of a node in the phase Acting.
pub(super) fn run(attempt: &NodeAttempt<'_>, node: &Node, action: &JobAction) -> Result<Step, NeedsRead> {
    let (pass, entry) = (attempt.pass, &attempt.entry);
    pass.poll(JOB_POLL);
    let name = format!("{}/{}", action.namespace, entry.job);
    let expects_reboot = action.expect_reboot == Some(true);
    let job = match pass.jobs(attempt.rollout)? {
        Ok(jobs) => jobs.iter().find(|job| name_of(*job) == entry.job),
        Err(message) => {
            let explanation = Explanation::of_cause(Cause::JobNotCreated, message);
            return Ok(attempt.wait(&NodeReason::JobTemplate, explanation));
        }
    };
    if job.is_none() && entry.job_uid.is_empty() {
        return without_job(attempt, node, &name);
    }
    let failure = job.and_then(|job| jobs::condition(job, "Failed"));
    let has_succeeded = if expects_reboot {
        attempt.has_rebooted(node)?
    } else {
        job.is_some_and(|job| jobs::condition(job, "Complete").is_some())
    };
    let mut step = match (job, failure) {
        _ if has_succeeded => attempt.enter(Phase::Verifying),
        (None, _) => attempt.fail(&NodeReason::JobFailed, &format!("Job {name} was deleted.")),
        (_, Some(failure)) => {
            let message = format!("Job {name} failed: {}", jobs::cause(failure));
            let since = failure.last_transition_time.as_ref();
            // If the Job reboots the node, the shutdown may kill its pod and so fail the Job. Keep waiting for the reboot, unless
            // the node is still ready after `SHUTDOWN_GRACE`.
            if expects_reboot && !(is_node_ready(node) && pass.has_passed(since, SHUTDOWN_GRACE)) {
                attempt.wait(&NodeReason::Action, format!("Waiting for the reboot. {message}"))
            } else {
                attempt.fail(&NodeReason::JobFailed, &message)
            }
        }
        (Some(job), None) => match withdrawal(attempt, job)? {
            Some(Withdrawal::BeforeStart) if attempt.is_child_ended() || is_deleting(attempt.rollout) => {
                return Ok(await_removal(attempt, &name));
            }
            // Do not create the Job again once the node is drained: its pod may start at the last moment, unnoticed.
            Some(next) => {
                let next = if next == Withdrawal::BeforeStart {
                    "start"
                } else {
                    "retry"
                };
                let message = format!(
                    "Job {name} was stopped before its {next}, because the node was no longer drained."
                );
                attempt.fail(&NodeReason::JobFailed, &message)
            }
            None if has_no_pod(job)
                && let Some(cause) = pass.pod_rejection(job)? =>
            {
                attempt.wait(
                    &NodeReason::JobTemplate,
                    Explanation::of_cause(Cause::PodRejected, format!("Job {name} {HAS_NO_POD}. {cause}")),
                )
            }
            None => attempt.await_action(),
        },
    };
    if let Some(job) = job {
        uid_of(job).clone_into(&mut step.entry.job_uid);
    }
    Ok(step)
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
    let (pass, pods) = (attempt.pass, pods(attempt)?);
    let has_started = |pod: &&Pod| matches!(pod.status.progress, PodProgress::Working | PodProgress::Ended);
    if pods.iter().any(has_started) {
        let message = format!("Job {name} was deleted, but its pod had started.");
        return Ok(attempt.fail(&NodeReason::JobFailed, &message));
    }
    if pods.iter().any(|pod| !pod.is_terminal()) {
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
    let mut step = match pass.template(attempt.rollout)?.err().or(rejection) {
        Some(explanation) => attempt.wait(&NodeReason::JobTemplate, explanation),
        None => match attempt.step_if_action_blocked()? {
            Some(blocked) => blocked,
            None if attempt.is_drained() => attempt.await_action(),
            None => attempt.wait(&NodeReason::Action, "Waiting for the node to be drained again."),
        },
    };
    // Keep the boot ID current, because a reboot before the Job exists does not count as the Job's reboot.
    pass.boot_id(attempt.rollout, node)?
        .clone_into(&mut step.entry.boot_id);
    Ok(step)
}
