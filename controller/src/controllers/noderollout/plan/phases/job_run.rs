//! What the pods of a node's Job have done: whether a container has started, in which boot of the node, and whether the Job could
//! start another.

use drydock_client::noderollout::{NodeRollout, Phase, RolloutNode};
use drydock_drain::placement::is_node_ready;
use drydock_drain::rollout::PodProgress;
use jiff::Timestamp;
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::Node;

use crate::cache::pod::Pod;
use crate::cache::pod::pod_condition::PodCondition;
use crate::controllers::jobs;
use crate::controllers::nodemaintenance::rollout_jobs;
use crate::controllers::noderollout::children::{name_of, rollout_of, uid_of};
use crate::controllers::noderollout::model::PodScope;
use crate::controllers::noderollout::plan::attempt::NodeAttempt;
use crate::controllers::noderollout::plan::pass::{NeedsRead, PlannerPass};
use crate::runtime::conditions::whole_seconds;

/// The conditions of a Job that starts no further pod.
const FINAL_CONDITIONS: [&str; 4] = ["Complete", "Failed", "SuccessCriteriaMet", "FailureTarget"];

/// A summary of the pods of one Job. They remain for a moment after the Job is deleted.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct JobRun {
    /// The progress of each pod.
    pods: Vec<PodProgress>,
    succeeded: i32,
    failed: i32,
    /// The first start of a container, by the node's clock.
    first: Option<Timestamp>,
    /// The last start or end of a container, by the node's clock.
    last: Option<Timestamp>,
    /// Whether a container has vanished without an exit, as in a reboot.
    has_lost_container: bool,
    /// Whether a pod that is not restarted has run its last container, whatever its phase still says.
    has_stopped: bool,
    /// Whether a pod that has started is evicted or deleted before its end.
    has_interrupted_pod: bool,
    /// Whether a pod works, and is not terminating.
    works_on: bool,
    /// How many pods have succeeded, and were neither deleted nor evicted. A script may exit with 0 on SIGTERM.
    proven: i32,
    /// Whether a signal, an eviction or a reboot ends or has ended a pod.
    has_killed_pod: bool,
}

impl JobRun {
    /// Summarizes those of a node's pods that belong to the Job of this namespace and name.
    fn of<'p>(on_node: impl IntoIterator<Item = &'p Pod>, job: (&str, &str)) -> Self {
        let is_own = |pod: &&Pod| rollout_jobs::of_pod(pod) == Some(job);
        let mut run = Self::default();
        for pod in on_node.into_iter().filter(is_own) {
            let status = &pod.status;
            let is_under_way = matches!(status.progress, PodProgress::Working | PodProgress::BackingOff);
            run.has_interrupted_pod |= is_under_way && pod.is_terminating();
            run.works_on |= status.progress == PodProgress::Working && !pod.is_terminating();
            run.pods.push(status.progress);
            let has_succeeded = status.phase.as_deref() == Some("Succeeded");
            let is_disrupted = pod.is_evicted || status.conditions.iter().any(PodCondition::is_disruption);
            run.succeeded += i32::from(has_succeeded);
            run.proven += i32::from(has_succeeded && !is_disrupted && !pod.is_terminating());
            // Until the pod is deleted or has ended, its disruption may still be called off.
            run.has_killed_pod |= (is_disrupted && (pod.is_terminating() || pod.is_terminal()))
                || (status.was_killed && !has_succeeded && status.progress != PodProgress::Working);
            run.failed += i32::from(status.phase.as_deref() == Some("Failed"));
            run.has_lost_container |= status.has_lost_container;
            run.has_stopped |= status.progress == PodProgress::BackingOff;
            if let Some(times) = &status.run_times {
                run.has_stopped |= times.have_ended;
                run.first = run.first.into_iter().chain([times.first]).min();
                run.last = run.last.max(Some(times.last));
            }
        }
        run
    }

    /// The pods of the entry's Job: by a live read if the attempt is live, and otherwise from the cache.
    pub(crate) fn of_attempt(attempt: &NodeAttempt<'_>) -> Result<Self, NeedsRead> {
        if attempt.is_live {
            return Self::live(attempt);
        }
        Ok(Self::cached(attempt))
    }

    /// The pods of the entry's Job, from the cache.
    pub(crate) fn cached(attempt: &NodeAttempt<'_>) -> Self {
        let pods = attempt.pass.index.pods_on(&attempt.entry.name);
        let pods = pods.iter().map(|pod| &**pod);
        Self::of(pods, (job_namespace(attempt.rollout), &attempt.entry.job))
    }

    /// The pods of the entry's Job, by a live read.
    pub(crate) fn live(attempt: &NodeAttempt<'_>) -> Result<Self, NeedsRead> {
        let pods = attempt.pass.pods(&PodScope::OnNode(attempt.entry.name.clone()))?;
        Ok(Self::of(
            pods,
            (job_namespace(attempt.rollout), &attempt.entry.job),
        ))
    }

    /// The pods of any Job, by a live read.
    pub(crate) fn of_job(pass: &PlannerPass<'_>, job: &Job) -> Result<Self, NeedsRead> {
        let Some(node) = job_node(job) else {
            return Ok(Self::default());
        };
        let namespace = job.metadata.namespace.as_deref().unwrap_or_default();
        Ok(Self::of(
            pass.pods(&PodScope::OnNode(node.to_owned()))?,
            (namespace, name_of(job)),
        ))
    }

    /// Whether the Job's deletion would interrupt a pod.
    pub(crate) const fn works_on(&self) -> bool {
        self.works_on
    }

    pub(crate) const fn has_killed_pod(&self) -> bool {
        self.has_killed_pod
    }

    /// Whether all pods have ended, and as many have succeeded undisturbed as the Job needs.
    pub(crate) fn proves_success(&self, job: &Job) -> bool {
        let has = |condition| jobs::condition(job, condition).is_some();
        // A success policy can complete a Job with fewer pods.
        let needed = if has("Complete") {
            job.status.as_ref().and_then(|status| status.succeeded)
        } else {
            job.spec.as_ref().and_then(|spec| spec.completions)
        };
        self.proven >= needed.unwrap_or_default().max(1)
            && !self.has_active_pod()
            && !has("Failed")
            && !has("FailureTarget")
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pods.is_empty()
    }

    /// Whether a pod has not ended.
    pub(crate) fn has_active_pod(&self) -> bool {
        i32::try_from(self.pods.len()) != Ok(self.succeeded + self.failed)
    }

    pub(crate) fn is_working(&self) -> bool {
        self.pods.contains(&PodProgress::Working)
    }

    /// Whether a container has started. A Job that reports a success may have lost its pod since.
    pub(crate) fn has_started(&self, job: Option<&Job>) -> bool {
        let has_succeeded = |job: &Job| {
            jobs::condition(job, "Complete").is_some()
                || job.status.iter().any(|status| status.succeeded > Some(0))
        };
        self.pods.iter().any(|one| *one != PodProgress::Unstarted) || job.is_some_and(has_succeeded)
    }

    /// Whether a pod that has started is terminating. A cache can show that late, but never wrongly.
    pub(crate) const fn has_interrupted_pod(&self) -> bool {
        self.has_interrupted_pod
    }

    /// Whether the Job's next pod would repeat the work of one that was evicted or deleted.
    ///
    /// Such a pod may be gone before the controller has seen it terminate. The Job then counts more failures than it has failed
    /// pods, because a pod that fails by itself stays.
    pub(crate) fn is_interrupted(&self, job: &Job) -> bool {
        let has_lost_pod = job.status.iter().any(|status| status.failed > Some(self.failed));
        self.has_interrupted_pod || (has_lost_pod && self.can_be_withdrawn(job))
    }

    /// Whether the Job could start a container, and has no working pod that its deletion would interrupt.
    pub(crate) fn can_be_withdrawn(&self, job: &Job) -> bool {
        let (Some(spec), status) = (&job.spec, job.status.as_ref()) else {
            return false;
        };
        let succeeded = status
            .and_then(|status| status.succeeded)
            .max(Some(self.succeeded));
        let has_failed = self.failed > 0
            || self.has_interrupted_pod
            || status.is_some_and(|status| status.failed > Some(0));
        let is_retried = spec.backoff_limit != Some(0) || spec.pod_failure_policy.is_some();
        !self.works_on && succeeded < Some(spec.completions.unwrap_or(1)) && (is_retried || !has_failed)
    }
}

fn job_namespace(rollout: &NodeRollout) -> &str {
    rollout
        .spec
        .action
        .job
        .as_ref()
        .map_or("", |action| &action.namespace)
}

/// The node to which the Job's pods are bound.
pub(crate) fn job_node(job: &Job) -> Option<&str> {
    job.spec.as_ref()?.template.spec.as_ref()?.node_name.as_deref()
}

/// Describes a pod of any of the rollout's Jobs that has not ended, with the command that ends it. Even a pod that is terminating,
/// or seems not to have started, may be at work: only its kubelet knows.
pub(crate) fn unfinished_pod<'p>(
    rollout: &NodeRollout,
    on_node: impl IntoIterator<Item = &'p Pod>,
) -> Option<String> {
    let namespace = &rollout.spec.action.job.as_ref()?.namespace;
    // The owner is not checked, since a pod outlives a Job that is deleted with `--cascade=orphan`.
    let is_own = |pod: &&Pod| pod.namespace() == namespace && rollout_of(*pod) == Some(uid_of(rollout));
    let pod = on_node
        .into_iter()
        .filter(is_own)
        .find(|pod| !pod.is_terminal())?;
    let name = pod.name();
    let (advice, target) = match rollout_jobs::of_pod(pod) {
        _ if pod.is_terminating() => ("If its machine is off for good", format!("pod {name} --force")),
        Some((_, job)) => (
            "To stop it, which may leave its work half done",
            format!("job {job}"),
        ),
        None => (
            "To stop it, which may leave its work half done",
            format!("pod {name}"),
        ),
    };
    Some(format!(
        "Pod {namespace}/{name} has not ended. {advice}: kubectl delete -n {namespace} {target}"
    ))
}

/// [`unfinished_pod`] on the attempt's node: by a live read if the attempt is live, and otherwise from the cache.
pub(crate) fn unfinished_pod_of(attempt: &NodeAttempt<'_>) -> Result<Option<String>, NeedsRead> {
    let (pass, rollout, node) = (attempt.pass, attempt.rollout, &attempt.entry.name);
    Ok(if attempt.is_live && rollout.spec.action.job.is_some() {
        unfinished_pod(rollout, pass.pods(&PodScope::OnNode(node.clone()))?)
    } else {
        unfinished_pod(rollout, pass.index.pods_on(node).iter().map(|pod| &**pod))
    })
}

/// Whether the Job has reported that it starts no further pod.
pub(crate) fn has_ended(job: &Job) -> bool {
    FINAL_CONDITIONS
        .iter()
        .any(|one| jobs::condition(job, one).is_some())
}

/// The attempt, with the start of its Job's first container, and with the boot in which that happened.
pub(crate) fn observe<'a>(attempt: &NodeAttempt<'a>) -> Result<NodeAttempt<'a>, NeedsRead> {
    let (pass, action) = (attempt.pass, attempt.rollout.spec.action.job.as_ref());
    let (run, jobs) = (JobRun::of_attempt(attempt), pass.jobs(attempt.rollout));
    let (run, mut jobs) = (run?, jobs?.iter().flatten());
    let job = jobs.find(|job| name_of(*job) == attempt.entry.job);
    let mut entry = attempt.entry.clone();
    if let Some(node) = attempt.node.filter(|_| entry.phase != Phase::Failed) {
        let may_have_run = job.is_some() || !entry.job_uid.is_empty() || !run.is_empty();
        if may_have_run && action.is_some_and(|action| action.expect_reboot == Some(true)) {
            entry = with_boot_of_start(attempt, node, &run, job)?;
        } else if entry.phase == Phase::Acting && !attempt.has_begun() && !run.has_started(job) {
            entry = attempt.with_current_boot(node)?;
        }
    }
    if !attempt.has_begun() && run.has_started(job) {
        // The node's clock may be wrong.
        let earliest = entry.drain_end_time.as_ref().map(|time| time.0);
        let first = run
            .first
            .filter(|first| Some(*first) >= earliest && *first <= pass.now);
        entry.action_start_time = Some(whole_seconds(first.unwrap_or(pass.now)));
    }
    Ok(attempt.with(entry))
}

/// The entry, with the ID of the boot that a rebooting Job has to end.
///
/// A new boot ID may be somebody else's work, before the pod started. But a pod whose first command reboots also looks unstarted
/// until the kubelet is back, and the kubelet may report the new boot ID first. So `bootID` follows the node while the pod waits,
/// and `before` keeps the earlier boot until the containers' times show which came first.
fn with_boot_of_start(
    attempt: &NodeAttempt<'_>,
    node: &Node,
    run: &JobRun,
    job: Option<&Job>,
) -> Result<RolloutNode, NeedsRead> {
    let (details, mut entry) = (attempt.pass.details(node)?, attempt.entry.clone());
    let current = details.boot_id(attempt.rollout);
    let earlier = entry
        .before
        .as_ref()
        .map_or_default(|before| before.boot_id.clone());
    let has_ended = run.has_started(job) && (run.has_stopped || !run.has_active_pod());
    // When the node came back. The condition Ready does not always show a quick reboot.
    let since = entry.phase_time.as_ref().map(|time| time.0);
    let back = details
        .ready_since
        .filter(|at| is_node_ready(node) && Some(*at) >= since);
    if !attempt.has_begun() && (!has_ended || back.is_some()) {
        current.clone_into(&mut entry.boot_id);
    }
    if current == earlier || !run.has_started(None) {
        return Ok(entry);
    }
    let last = run.last.unwrap_or(attempt.pass.now);
    if has_ended && (run.has_lost_container || back.is_some_and(|back| last < back)) {
        entry.boot_id = earlier;
        return Ok(entry);
    }
    let has_run_in_this_boot = if entry.boot_id == current {
        let has_waited_here = !attempt.has_begun() && attempt.entry.boot_id == current;
        (has_waited_here && run.is_working()) || (is_node_ready(node) && back.is_none_or(|back| back <= last))
    } else {
        let start = entry.action_start_time.as_ref().map(|time| time.0);
        back.is_some_and(|back| start < Some(back) && back < last)
    };
    if has_run_in_this_boot {
        return attempt.with_current_boot(node);
    }
    Ok(entry)
}
