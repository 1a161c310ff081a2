//! Findings about what an eviction loses: a pod's running work, its local data, or the pod itself if it has no controller.
//!
//! A *task* is a pod that runs to completion. A *hook* is an EvictionHook. A *surge* starts the replacement before the eviction.

use std::collections::HashSet;

use drydock_client::nodemaintenance::PodType;
use drydock_drain::placement::claims;
use drydock_drain::plan::{self, CompletionWait, DrainRules};
use drydock_drain::pods::busy::NOT_WAITING;
use drydock_drain::pods::empty_dirs::{self, likely_content};
use drydock_drain::pods::local_data::{VolumeContent, written_claims, written_host_path};
use drydock_drain::pods::{self, PodProfile, operators, pod_fields};
use drydock_drain::text::names::{sanitized, truncated};
use drydock_drain::text::times;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;

use super::scheduler::is_tied_to_node;
use crate::checks::Check;
use crate::preflight::cluster::IndexedCluster;
use crate::preflight::cluster::hooks::HookWaitLimit;
use crate::preflight::finding::Finding;
use crate::preflight::finding::Severity::{Notes, Warns};
use crate::preflight::input::parsed_pod::ParsedPod;

/// The finding for a pod that the drain lets finish before evicting it. `None` if that wait would be over for a drain that starts
/// `now`.
fn waiting(wait: CompletionWait, now: Timestamp) -> Option<Finding> {
    let (check, message) = match wait {
        CompletionWait::Busy { key, until } => (
            Check::BusyPod,
            format!(
                "The pod is marked with {key}. The drain waits up to {} for it to finish, until {until:.0}, and then evicts it.",
                times::until(until, now)?
            ),
        ),
        CompletionWait::HookJob { until } => (
            Check::HookJob,
            until.is_none_or(|until| now < until).then(|| wait.describe())?,
        ),
    };
    Some(
        Warns
            .finding(check, message)
            .because("the drain waits for the pods to finish"),
    )
}

/// A pod that has run for this long is not expected to end, unless a Job owns it.
const LONG_RUN: SignedDuration = SignedDuration::from_hours(24);

/// Whether the pod is expected to run indefinitely, even if its restart policy lets it finish.
pub(crate) fn seems_endless(pod: &Pod, now: Timestamp) -> bool {
    let owner = pods::controller(&pod.metadata);
    let started = pod.status.as_ref().and_then(|status| status.start_time.as_ref());
    // The workloads of the API group `apps` run indefinitely. Assume the same of a pod that one of them controls directly, such
    // as a worker that a Deployment owns.
    let never_ends = owner.is_some_and(|owner| owner.api_version == "apps/v1")
        || started.is_some_and(|started| now.duration_since(started.0) >= LONG_RUN);
    never_ends && owner.is_none_or(|owner| owner.kind != "Job")
}

/// Advice on how to save a task's work from the eviction. Waiting helps only if the task ends by itself.
pub(crate) fn remedy(pod: &Pod, now: Timestamp) -> &'static str {
    if seems_endless(pod, now) {
        "The pod does not seem to end by itself. An EvictionHook with spec.http or spec.job can make the pod save its state first."
    } else {
        "An EvictionHook with spec.wait lets the pod finish first, whichever tool drains the node."
    }
}

/// What becomes of the work of a pod that runs to completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WorkOutcome {
    /// The pod is not a task that runs to completion.
    None,
    NotStarted,
    Killed,
    /// The drain waits for the pod to finish, or a hook lets the pod save its work.
    Awaited,
}

pub(crate) struct EvictedPod<'a> {
    pub(crate) found: &'a ParsedPod,
    pub(crate) profile: PodProfile<'a>,
    pub(crate) hook_wait: HookWaitLimit,
    /// Whether a hook calls the pod or runs a Job for it before the eviction.
    pub(crate) is_prepared: bool,
    /// Whether the pod is a task that runs to completion, such as a Job's pod.
    pub(crate) is_task: bool,
}

/// The finding about the work that an eviction costs a Job or a workflow. `None` if a hook waits for the pod without a limit,
/// because the hook's own finding reports that.
fn lost_work(pod: &Pod, awaited: HookWaitLimit, work: WorkOutcome, now: Timestamp) -> Option<Finding> {
    let workload = pod_fields::workload(pod)?;
    let message = match awaited {
        HookWaitLimit::No => {
            format!("{workload} loses the unsaved work of these pods, and may count them as failed.")
        }
        HookWaitLimit::UpToSeconds(limit) => format!(
            "The drain waits up to {} for these pods to finish. {workload} loses unsaved work only if they take longer.",
            times::seconds(limit)
        ),
        HookWaitLimit::WithoutLimit => return None,
    };
    let is_of_job = pods::controller(&pod.metadata).is_some_and(|owner| owner.kind == "Job");
    let finding = Warns.finding(if is_of_job { Check::Job } else { Check::RunningWork }, message);
    Some(if work == WorkOutcome::Killed {
        finding
            .because("the eviction kills running work")
            .with_remedy(remedy(pod, now))
    } else if awaited == HookWaitLimit::No {
        finding.because("the running pods may lose unsaved work")
    } else {
        finding.because("work is lost only if the pods run longer than the drain waits")
    })
}

/// Advice for a pod without an owner that does not seem to end by itself.
const AWAIT_OWNER: &str = "If the pod is deleted once it is idle, as a notebook server is, an EvictionHook with spec.wait and \
    onFailure: Block waits for that. Otherwise run it under a controller.";

fn unmanaged(pod: &Pod) -> Finding {
    match operators::of_pod(&pod.metadata) {
        Some(owner) => {
            let message = format!(
                "These pods have no controller. The operator of {} may create them again.",
                sanitized(&owner.kind)
            );
            Warns
                .finding(Check::Unmanaged, message)
                .because("the pod has no controller, so only its operator can recreate it")
        }
        None => Warns
            .finding(
                Check::Unmanaged,
                "Nothing creates these pods again: they have no controller.",
            )
            .because("the pod has no controller, so nothing recreates it"),
    }
}

fn lost_empty_dirs(pod: &Pod, undeclared: &[&str]) -> Option<Finding> {
    let (severity, check, cause) = match likely_content(pod)? {
        VolumeContent::Data => (Warns, Check::EmptyDir, "the data in an emptyDir volume is lost"),
        VolumeContent::Unknown => (Notes, Check::EmptyDir, "the emptyDir volumes are emptied"),
        VolumeContent::Cache => (
            Notes,
            Check::ScratchVolume,
            "the caches in emptyDir volumes are emptied",
        ),
    };
    let known: HashSet<&str> = undeclared.iter().copied().collect();
    let disposable = empty_dirs::names(pod).filter(|name| !known.contains(name));
    let mut names = Vec::from_iter(undeclared.iter().map(ToString::to_string));
    names.extend(disposable.map(|name| format!("{name} (disposable)")));
    let message = format!(
        "The emptyDir volumes of these pods are lost: {}.",
        names.join(", ")
    );
    Some(severity.finding(check, message).because(cause))
}

pub(crate) fn check(
    subject: &EvictedPod<'_>,
    rules: &DrainRules,
    now: Timestamp,
) -> (Vec<Finding>, WorkOutcome) {
    let (found, profile, awaited) = (subject.found, &subject.profile, subject.hook_wait);
    let pod = &found.pod;
    let wait = plan::wait(profile, [(rules, now)].into_iter()).and_then(|wait| waiting(wait, now));
    let waits = wait.is_some();
    let is_interrupted = !waits && awaited == HookWaitLimit::No;
    let work = if !subject.is_task {
        // A server does not finish, so a wait only postpones its eviction.
        WorkOutcome::None
    } else if !is_interrupted || subject.is_prepared {
        WorkOutcome::Awaited
    } else if pod_fields::phase(pod) == "Running" {
        WorkOutcome::Killed
    } else {
        WorkOutcome::NotStarted
    };
    let mut findings = Vec::from_iter(wait);
    if awaited == HookWaitLimit::No
        && profile.is_busy(now)
        && profile.is(&PodType::Default)
        && !rules.waits_for_busy_pods()
    {
        findings.push(Warns.finding(Check::BusyPod, NOT_WAITING));
    }
    if pods::workload(&pod.metadata).is_none() {
        let remedy = if work == WorkOutcome::Killed && !seems_endless(pod, now) {
            // A hook that may give up would leave the pod blocking Drydock's own drain.
            Some("An EvictionHook with spec.wait and onFailure: Block lets the pod finish first.")
        } else {
            (is_interrupted && !subject.is_prepared && operators::of_pod(&pod.metadata).is_none())
                .then_some(AWAIT_OWNER)
        };
        findings.push(unmanaged(pod).with_remedy(remedy));
    } else if subject.is_task && !waits {
        findings.extend(lost_work(pod, awaited, work, now));
    }
    let undeclared = Vec::from_iter(plan::undeclared_volumes(&rules.spec, profile));
    findings.extend(lost_empty_dirs(pod, &undeclared));
    if found.has_scheduling_group() {
        let message = "If the pod's group can only be disrupted together, its pods on other nodes are evicted too. Those pods are not checked.";
        findings.push(Warns.finding(Check::PodGroup, message));
    }
    for annotation in pod_fields::do_not_evict_annotations(pod)
        .into_iter()
        .filter(|_| is_interrupted)
    {
        findings.push(Notes.finding(Check::Annotated,
            format!("The pods have the annotation {annotation}, which node autoscalers respect. Drydock evicts them anyway."),
        ));
    }
    (findings, work)
}

/// The findings about data that stays on the node while the pod's replacement starts elsewhere.
pub(crate) fn on_node(cluster: &IndexedCluster<'_>, pod: &Pod) -> Vec<Finding> {
    let mut findings = Vec::new();
    for claim in claims(pod) {
        let spec = cluster
            .capacity
            .volumes
            .get(&claim)
            .and_then(|volume| volume.spec.as_ref());
        // Skip a volume with node affinity: the scheduler respects the affinity, so no replacement starts without the data. A
        // replacement that stays Pending has its own finding.
        if spec.is_some_and(|spec| {
            spec.node_affinity.is_none() && (spec.host_path.is_some() || spec.local.is_some())
        }) {
            let message = format!(
                "The data of claim {} stays on this node: a replacement starts without it.",
                truncated(&claim.1)
            );
            findings.push(
                Warns
                    .finding(Check::PinnedVolume, message)
                    .because("a volume's data stays on the node, so a replacement starts without it"),
            );
        }
    }
    // Skip DaemonSet pods, operators' pods and pods that are tied to their node: their `hostPath` data is assumed to concern only
    // the node that they run on.
    let moves = || {
        !pods::is_daemon_set_pod(&pod.metadata)
            && operators::of_pod(&pod.metadata).is_none()
            && !is_tied_to_node(&cluster.capacity, pod)
    };
    if let Some(path) = written_host_path(pod).filter(|_| moves()) {
        let message = format!(
            "What these pods have written to {} stays on this node: a replacement starts without it.",
            truncated(path)
        );
        let finding = Warns
            .finding(Check::HostPathData, message)
            .because("the data in a hostPath stays on the node, so a replacement starts without it");
        findings.push(finding.with_remedy("Move the data to a PersistentVolumeClaim first."));
    }
    findings
}

/// Warns that the surge of a single replica adds a second writer to a `ReadWriteMany` claim, which the application may not
/// support.
///
/// The controller normally skips such a surge. But it reads only the pod template, and so misses a claim that a mutating webhook
/// has added. This function reads the claims of the pod itself.
pub(crate) fn shared_claim(cluster: &IndexedCluster<'_>, pod: &Pod) -> Option<Finding> {
    let claim = written_claims(pod).find(|claim| {
        cluster
            .shared_claims
            .contains(&(pod_fields::namespace(pod), *claim))
    })?;
    let workload = cluster
        .facts
        .workloads
        .of(pod)
        .filter(|workload| !workload.allows_second_writer())?;
    let message = format!(
        "While a replacement starts first (a surge), two instances of {} write to the claim {}.",
        workload.name,
        truncated(claim)
    );
    let remedy = "If the application does not support that, annotate the workload with evictionrequest.coordination.k8s.io/surge=false.";
    let finding = Warns.finding(Check::SharedVolume, message).with_remedy(remedy);
    Some(
        finding.harm_of_surge(
            "the old pod and its replacement write to a ReadWriteMany volume at the same time",
        ),
    )
}
