//! The input and output of the decisions of the interceptors for Deployments, StatefulSets, HPAs and ReplicaSets.
//!
//! A *request* is a pod's EvictionRequest. A pod's *turn* is the time in which the interceptor is active for the pod's request. A
//! *surge* starts a pod's replacement before the pod is evicted. The Deployment interceptor *detaches* the pod from its
//! ReplicaSet, which then creates the replacement. The HPA interceptor raises the HPA's `minReplicas` instead. During its turn, a
//! pod that is not detached is *queued*. A *hook* is an EvictionHook. A *drainer* is a program that drains a node, such as
//! `kubectl drain`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use drydock_client::evictionrequest::{BLOCKED, EvictionRequest, IMPERATIVE_EVICTION};
use drydock_client::reason::Reason;
use drydock_drain::hooks::EvictionRank;
use drydock_drain::phrases::{self, InterceptorOutcome};
use drydock_drain::pods::controller;
use drydock_drain::surge::{
    self, BlockingPdb, CAPACITY_WAIT, Detachment, NoSurgeReason, StartupTimes, SurgeTimeout, TimeoutBasis,
};
use jiff::{SignedDuration, Timestamp};

use super::attempts::FailedSurgeAttempt;
use super::surge_result::SurgeResult;
use crate::cache::pod::Pod;

/// How long a wait for a replacement may last before the request gets the condition `Blocked`.
const BLOCKED_AFTER: SignedDuration = SignedDuration::from_secs(30);
/// How long a replacement may take before the request's message also says when the wait ends.
pub(super) const SLOW_AFTER: SignedDuration = SignedDuration::from_secs(2);

/// How far a pod's request has got, relative to one interceptor.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum WorkloadStage {
    /// The pod has no request, or its request has ended. The reconciler also gives this stage to some pods whose drainer has
    /// stopped retrying their eviction: see `Reconciler::count_abandoned_as_staying`.
    #[default]
    Unrequested,
    /// The interceptor's turn has not begun, or this process has not resumed it yet after a restart.
    Before,
    /// The interceptor has been active since this time.
    Active(Timestamp),
    /// The interceptor has completed or was skipped, and another interceptor must run before the eviction.
    Later,
    /// All interceptors have completed or were skipped, so the pod can be evicted at any moment.
    Evicting,
    /// All interceptors have completed or were skipped, but the eviction is blocked, usually by a PDB.
    Rejected,
}

impl WorkloadStage {
    /// The request's stage for the interceptor `name`, when that interceptor is not working on the request.
    ///
    /// Pass `has_completed` if the interceptor is known to have completed, since the cached request may not show that yet.
    pub(super) fn of(request: &EvictionRequest, name: &str, has_completed: bool) -> Self {
        let status = match &request.status {
            _ if request.is_finished() => return Self::Unrequested,
            None => return Self::Before,
            Some(status) => status,
        };
        if status
            .active_interceptors
            .iter()
            .any(|active| active == IMPERATIVE_EVICTION)
        {
            let mut conditions = status.conditions.iter();
            let is_blocked =
                conditions.any(|condition| condition.type_ == BLOCKED && condition.status == "True");
            return if is_blocked {
                Self::Rejected
            } else {
                Self::Evicting
            };
        }
        let is_done = |other: &str| {
            (has_completed && other == name)
                || status.processed_interceptors.iter().any(|done| done == other)
                || status
                    .interceptors
                    .iter()
                    .any(|entry| entry.name == other && entry.completion_time.is_some())
        };
        let mut order = status.target_interceptors.iter();
        if !is_done(name) {
            Self::Before
        } else if order.all(|other| other.name == IMPERATIVE_EVICTION || is_done(&other.name)) {
            Self::Evicting
        } else {
            Self::Later
        }
    }

    /// Whether the interceptor has completed or was skipped for this pod.
    pub(super) const fn is_past(self) -> bool {
        matches!(self, Self::Later | Self::Evicting | Self::Rejected)
    }
}

/// A Lease that a pod holds, and that the pod's replacement may need in order to become ready.
#[derive(Debug, Clone)]
pub(super) struct AwaitedLease {
    pub(super) name: String,
    /// Whether the replacement has been unready for so long that a slow start is ruled out as the cause.
    pub(super) is_certain: bool,
}

/// A pod of the workload that is neither terminating nor finished.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct WorkloadPod {
    pub(super) name: String,
    pub(super) uid: String,
    /// The UID of the pod's controller. For a detached pod, that is its Deployment or Argo Rollout.
    pub(super) owner: String,
    pub(super) created: Timestamp,
    pub(super) bound_at: Option<Timestamp>,
    pub(super) ready_since: Option<Timestamp>,
    /// Whether the pod has been seen ready since the reconciler began to track its workload.
    pub(super) was_ready: bool,
    /// The scheduler's message, while the pod is unschedulable.
    pub(super) unschedulable: Option<String>,
    /// Whether the pod has no node yet.
    pub(super) is_unbound: bool,
    /// Whether the pod is nominated to a node, as in a preemption, or a node autoscaler is believed to be adding a node for it.
    pub(super) is_capacity_coming: bool,
    /// Whether a container has failed to start, or keeps crashing.
    pub(super) is_failing: bool,
    /// Why a container cannot start, such as `ImagePullBackOff`.
    pub(super) stuck_reason: Option<String>,
    /// Whether Drydock has set the pod's condition Ready to False ahead of its eviction, to take the pod out of its Services.
    pub(super) has_left_services: bool,
    /// Whether the pod keeps waiting after an aborted surge, because it is the last available replica.
    pub(super) is_deferred: bool,
    /// Whether a hook is the pod's active interceptor, or an earlier `wait` hook is waiting for the pod again. The hook may be
    /// waiting for the eviction of another pod of the workload.
    pub(super) is_at_hook: bool,
    /// Whether the pod was ready when its hook's call or Job began, and is not ready now.
    pub(super) is_unready_by_hook: bool,
    /// Whether a hook's call or Job had taken effect on the pod at a time when the pod was detached. The pod may still be ready.
    pub(super) has_hook_acted: bool,
    /// Whether the pod had no do-not-evict annotation or label in force when this process took up the pod's turn.
    pub(super) had_no_do_not_evict: bool,
    /// The PDB that would reject the pod's eviction, either now or once it has counted the pods that are unready or leaving. Set
    /// only during the turn of an interceptor that surges.
    ///
    /// It is left `None` if ending the turn could get the pod past the PDB. That is the case if a later interceptor may make the
    /// PDB allow the eviction, or if the request's `ignoreBudgetsAfter` has passed.
    pub(super) blocking_pdb: Option<BlockingPdb>,
    /// As `blocking_pdb`, but true even if a later interceptor may make the PDB allow the eviction.
    pub(super) is_behind_pdb: bool,
    /// When the pod's turn was last kept open only because of `blocking_pdb`.
    pub(super) pdb_blocked_at: Timestamp,
    pub(super) failed_attempt: Option<FailedSurgeAttempt>,
    /// The time, derived from the request's deadline, at which the pod's wait should end even if its timeout has not passed. Set
    /// only during the pod's turn.
    pub(super) deadline: Option<Timestamp>,
    /// Whether the interceptor is active for the pod, and somebody still waits for the eviction. False if the only requester is a
    /// drainer that has stopped retrying.
    pub(super) is_wanted: bool,
    /// Whether the only requester is Drydock's eviction webhook, and it acts for a program that may give up if the eviction takes
    /// long.
    pub(super) caller_may_time_out: bool,
    /// Whether this pod is a last replica that keeps a NodeRollout from returning its node to service, while another workload is
    /// down for lack of capacity.
    pub(super) prolongs_outage: bool,
    /// The pod's position in the eviction order that hooks set with `group.last`. Lower ranks are evicted first.
    pub(super) rank: EvictionRank,
    /// Until when other pods may wait for this pod to get past an earlier interceptor. Waiting longer could deadlock, because
    /// that interceptor may be waiting for one of those other pods.
    ///
    /// Set only at the stage `Before`, and only if a hook in the namespace has `group.last`.
    pub(super) progresses_until: Timestamp,
    /// When a pod of the workload last [paused the queue](Self::pauses_queue). While this pod is queued, its timeout normally
    /// counts from that time at the earliest.
    pub(super) paused_at: Timestamp,
    /// How long the pod took to start, and how long its startup probes allow. `None` until the reconciler has read the complete
    /// pod, which it does only if a replacement is still unready after `SLOW_AFTER`, or the wait gets long.
    pub(super) startup: Option<StartupTimes>,
    pub(super) lease: Option<AwaitedLease>,
    pub(super) detachment: Option<Detachment>,
    pub(super) stage: WorkloadStage,
    /// The UID of the pod's request. Empty if the pod has no request.
    pub(super) request_uid: String,
}

impl WorkloadPod {
    pub(super) fn new(pod: &Pod, stage: WorkloadStage, request_uid: String) -> Self {
        Self {
            name: pod.name().to_owned(),
            uid: pod.uid().to_owned(),
            owner: controller(&pod.metadata).map_or_default(|owner| owner.uid.clone()),
            created: pod
                .metadata
                .creation_timestamp
                .as_ref()
                .map_or_default(|time| time.0),
            bound_at: pod.bound_at,
            ready_since: pod.ready_since(),
            unschedulable: pod.unschedulable().map(str::to_owned),
            is_unbound: pod.spec.node_name.is_none(),
            is_capacity_coming: pod.status.nominated_node.is_some(),
            is_failing: pod.status.has_failing_container || pod.status.has_failing_init_container,
            stuck_reason: pod.status.stuck_reason.as_deref().map(str::to_owned),
            has_left_services: pod.has_left_services(),
            detachment: Detachment::of(&pod.metadata),
            stage,
            request_uid,
            ..Self::default()
        }
    }

    /// Whether the pod has a node, and none of its containers has failed to start or keeps crashing.
    pub(super) const fn is_running(&self) -> bool {
        !self.is_unbound && self.unschedulable.is_none() && !self.is_failing
    }

    /// Whether the pod is unschedulable, and no node is being added or freed for it.
    pub(super) const fn lacks_capacity(&self) -> bool {
        self.unschedulable.is_some() && !self.is_capacity_coming
    }

    pub(super) const fn is_unready_on_node(&self) -> bool {
        self.ready_since.is_none() && !self.is_unbound && self.unschedulable.is_none()
    }

    /// When the pod was bound to its node, or its creation time if that is unknown.
    pub(super) fn started(&self) -> Timestamp {
        self.bound_at.unwrap_or(self.created)
    }

    /// The UID of the controller that created the pod. For a detached pod, that is its former ReplicaSet.
    pub(super) fn source(&self) -> &str {
        self.detachment
            .as_ref()
            .map_or(&self.owner, |detachment| &detachment.replica_set_uid)
    }

    /// Whether the pod was detached for a request that has since ended or been replaced.
    pub(super) fn is_canceled(&self) -> bool {
        let mut detachment = self.detachment.iter();
        detachment.any(|detachment| {
            self.stage == WorkloadStage::Unrequested || detachment.request_uid != self.request_uid
        })
    }

    /// Whether this pod is at a step that the workload's queued pods have to wait for, such as a later hook or its eviction.
    /// Their timeouts then start anew after that step.
    pub(super) const fn pauses_queue(&self) -> bool {
        match self.stage {
            WorkloadStage::Later | WorkloadStage::Rejected => self.is_at_hook,
            WorkloadStage::Evicting => true,
            // After a restart of the controller, a detached pod is at this stage until its turn is resumed.
            WorkloadStage::Before => self.detachment.is_some(),
            WorkloadStage::Unrequested | WorkloadStage::Active(_) => false,
        }
    }

    /// The time from which the timeout of a queued pod counts, unless the workload has made progress after that time. `since` is
    /// the start of the pod's turn.
    pub(super) fn queued_since(&self, since: Timestamp) -> Timestamp {
        since.max(self.paused_at).max(self.pdb_blocked_at)
    }

    /// Whether the pod is ready, or was ready when its hook's call or Job began.
    pub(super) const fn needs_replacement(&self) -> bool {
        self.ready_since.is_some() || self.is_unready_by_hook
    }

    pub(super) fn is_available(&self, min_ready_seconds: i32, now: Timestamp) -> bool {
        surge::is_available(self.ready_since, min_ready_seconds, now)
    }
}

/// The pods that wait for a verdict, each with the start of its turn. They are sorted by rank, and then by that start.
pub(super) fn active(members: &[WorkloadPod]) -> Vec<(&WorkloadPod, Timestamp)> {
    let turns = members.iter().filter_map(|member| match member.stage {
        WorkloadStage::Active(since) => Some((member, since)),
        _ => None,
    });
    let mut turns: Vec<_> = turns.collect();
    turns.sort_by_key(|&(member, since)| (member.rank, since, &member.name));
    turns
}

/// What an interceptor decides for one pod, with the message for the pod's request. Every variant but `Wait` completes the turn,
/// unless the reconciler overrides the verdict.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum WorkloadVerdict {
    /// Keeps the turn open. With a reason, the request gets the condition `Blocked`.
    Wait(Option<Reason>, String),
    /// Completes the turn. This counts as a failure only with `SurgeResult::TimedOut` or `SurgeResult::Aborted`.
    Complete(SurgeResult, String),
    /// The surge had begun, but the turn ends with a result other than `SurgeResult::Surged`. This counts as a failure.
    Unreplaced(SurgeResult, String),
    /// The wait has timed out. Publishes a Warning Event.
    TimedOut(String),
    /// The interceptor cannot work, as when a write is denied. Publishes a Warning Event.
    Failed(String),
    /// No replacement can start. Publishes a Warning Event. If a node autoscaler turns out to be adding a node for a replacement,
    /// the reconciler discards this verdict and plans again.
    Aborted(String),
}

/// The verdicts, by the pod's UID.
pub(super) type Verdicts = BTreeMap<String, WorkloadVerdict>;

impl WorkloadVerdict {
    pub(super) fn skipped(clause: impl Display) -> Self {
        Self::Complete(SurgeResult::Other, InterceptorOutcome::Skipped.message(clause))
    }

    pub(super) fn not_surged(skip: &NoSurgeReason) -> Self {
        Self::Complete(skip.into(), InterceptorOutcome::Skipped.message(skip))
    }

    pub(super) fn failed(clause: impl Display) -> Self {
        Self::Failed(InterceptorOutcome::Skipped.message(clause))
    }

    pub(super) fn for_all(&self, members: &[WorkloadPod]) -> Verdicts {
        active(members)
            .into_iter()
            .map(|(member, _)| (member.uid.clone(), self.clone()))
            .collect()
    }

    /// Adjusts the verdict for a pod whose surge has begun, by a detach or by raising an HPA. From then on only a replacement is
    /// a success, so a `Complete` with any other result becomes `Unreplaced`.
    pub(super) fn once_begun(self) -> Self {
        match self {
            Self::Complete(end, message) if end != SurgeResult::Surged => Self::Unreplaced(end, message),
            other => other,
        }
    }

    /// Whether this final verdict is a failure, which the request then records. If the only requester is a drainer that retries,
    /// the eviction then normally waits for that retry.
    pub(super) const fn gives_up(&self) -> bool {
        match self {
            Self::Complete(end, _) => matches!(end, SurgeResult::TimedOut | SurgeResult::Aborted),
            _ => true,
        }
    }

    /// Whether the turn stays open only because a PDB would reject the eviction. The interceptor does not make pods that come
    /// later in the eviction order wait for such a pod.
    pub(super) fn is_blocked_by_pdb(&self) -> bool {
        matches!(self, Self::Wait(Some(reason), _) if Reason::is_by_budget(reason.as_str()))
    }

    pub(super) const fn is_final(&self) -> bool {
        !matches!(self, Self::Wait(..))
    }
}

/// What a turn waits for. The fields are the reason for the condition `Blocked`, used if the wait gets long, and the words that
/// follow "Waiting for" in the message.
#[derive(Debug, Clone)]
pub(super) struct WaitDescription(pub(super) Option<Reason>, pub(super) String);

impl WaitDescription {
    /// Describes the wait for this unavailable replacement or, with `None`, for a replacement to be created.
    pub(super) fn replacement(pod: Option<&WorkloadPod>) -> Self {
        let what = match pod {
            None => "a replacement to be created".to_owned(),
            Some(WorkloadPod {
                name,
                unschedulable: Some(why),
                ..
            }) => {
                let what = phrases::awaited_pod("replacement", name, format!("be scheduled: {why}"));
                return Self(Some(Reason::ReplacementUnschedulable), what);
            }
            Some(WorkloadPod {
                name,
                stuck_reason: Some(why),
                ready_since: None,
                ..
            }) => phrases::awaited_pod("replacement", name, format!("become ready ({why})")),
            Some(WorkloadPod {
                name,
                ready_since: None,
                ..
            }) => phrases::awaited_pod("replacement", name, "become ready"),
            Some(WorkloadPod { name, .. }) => {
                phrases::awaited_pod("replacement", name, "stay ready for minReadySeconds")
            }
        };
        Self(Some(Reason::ReplacementNotReady), what)
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct SurgeTimer {
    pub(super) now: Timestamp,
    /// The timeout. It normally comes from an annotation on the workload or its HPA, or else from `--surge-timeout`.
    pub(super) timeout: Duration,
    pub(super) has_own_timeout: bool,
    /// The timeout for a replacement that is running but not yet available. Set by [`Self::for_starts`].
    pub(super) running: Option<StartupTimeout>,
    /// The [`WorkloadPod::deadline`] of the pod that waits.
    pub(super) deadline: Option<Timestamp>,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct StartupTimeout {
    timeout: SurgeTimeout,
    /// When the newest running replacement got its node.
    since: Option<Timestamp>,
}

fn signed(duration: Duration) -> SignedDuration {
    SignedDuration::try_from(duration).unwrap_or(SignedDuration::MAX)
}

impl SurgeTimer {
    /// Extends the timeout for a running replacement, based on the startup times of `members`.
    pub(super) fn for_starts(self, members: &[WorkloadPod]) -> Self {
        let startups = members.iter().filter_map(|member| member.startup);
        let timeouts = startups.map(|startup| self.timeout_after(Some(startup)));
        let timeout = timeouts.max_by_key(|timeout| timeout.length);
        let detachments = members.iter().filter_map(|member| member.detachment.as_ref());
        let detached_at = detachments.map(|detachment| detachment.time.as_second()).min();
        // A pod created since the first detach counts as a replacement even if it is ready, because it may still be within
        // `minReadySeconds`.
        let is_replacement = |pod: &WorkloadPod| {
            !(pod.needs_replacement() || pod.was_ready)
                || (pod.detachment.is_none()
                    && detached_at.is_some_and(|time| pod.created.as_second() >= time))
        };
        let running = members
            .iter()
            .filter(|pod| pod.is_running() && is_replacement(pod));
        Self {
            running: Some(StartupTimeout {
                timeout: timeout.unwrap_or_else(|| self.timeout_after(None)),
                since: running.map(WorkloadPod::started).max(),
            }),
            ..self
        }
    }

    pub(super) const fn for_pod(self, member: &WorkloadPod) -> Self {
        Self {
            deadline: member.deadline,
            ..self
        }
    }

    fn timeout_after(self, old: Option<StartupTimes>) -> SurgeTimeout {
        SurgeTimeout::of(self.has_own_timeout.then_some(self.timeout), self.timeout, old)
    }

    /// How long a pod may take to start.
    pub(super) fn longest_start(self) -> Duration {
        self.running
            .map_or(self.timeout, |running| running.timeout.length)
    }

    /// The time limit of a wait that began at `since`, and what that limit is based on.
    fn limit(self, since: Timestamp) -> (SignedDuration, SurgeTimeout) {
        let usual = signed(self.timeout);
        if let Some(StartupTimeout {
            timeout,
            since: Some(started),
        }) = self.running
        {
            // If the replacement is expected to start slowly, also give it the time that it spent waiting for a node. Cap that
            // extra time at the usual timeout, so that a series of new replacements cannot extend the wait forever.
            let delay = SignedDuration::from_secs(started.duration_since(since).as_secs()).min(usual);
            let extended = delay.saturating_add(signed(timeout.length));
            if timeout.is_extended() && extended > usual {
                return (extended, timeout);
            }
        }
        (usual, self.timeout_after(Some(StartupTimes::default())))
    }

    /// The verdict for a wait that began at `since`: `Wait`, or `TimedOut` once the timeout has passed.
    pub(super) fn wait(
        self,
        since: Timestamp,
        WaitDescription(reason, what): &WaitDescription,
    ) -> WorkloadVerdict {
        let (waited, what) = (self.now.duration_since(since), what.trim_end_matches('.'));
        let (limit, why) = self.limit(since);
        if waited >= limit {
            return WorkloadVerdict::TimedOut(
                InterceptorOutcome::TimedOut.message(format!("{limit:#} waiting for {what}")),
            );
        }
        let is_for_replacement = self.running.is_some() && reason.is_some();
        let end = match (since.checked_add(limit), self.deadline) {
            _ if !is_for_replacement || waited < SLOW_AFTER => String::new(),
            (Ok(end), Some(deadline)) if self.now < deadline && deadline < end => {
                format!(
                    " {}, because of the eviction's deadline.",
                    phrases::waits_until(deadline)
                )
            }
            (Ok(end), _) if why.basis != TimeoutBasis::Unknown => {
                format!(" {}: {why}.", phrases::waits_until(end))
            }
            _ => String::new(),
        };
        WorkloadVerdict::Wait(
            reason.filter(|_| waited >= BLOCKED_AFTER),
            format!("Waiting for {what}.{end}"),
        )
    }

    /// Shortens the `usual` wait, so that it ends [`CAPACITY_WAIT`] after `since`. Call this when no capacity for the replacement
    /// is coming. `cause` says why.
    ///
    /// The wait is shortened only if the drainer may give up, or if the wait [prolongs another workload's
    /// outage](WorkloadPod::prolongs_outage). Even then it stays unchanged if a PDB rejects the eviction or the workload sets its
    /// own timeout, since the workload's owner has chosen those settings.
    pub(super) fn for_lack_of_capacity(
        self,
        member: &WorkloadPod,
        since: Timestamp,
        awaited: &WaitDescription,
        cause: &str,
        usual: WorkloadVerdict,
    ) -> WorkloadVerdict {
        let applies = (member.caller_may_time_out || member.prolongs_outage)
            && member.blocking_pdb.is_none()
            && !self.has_own_timeout
            && signed(self.timeout) > CAPACITY_WAIT;
        let end = since
            .checked_add(CAPACITY_WAIT)
            .ok()
            .filter(|end| applies && member.deadline.is_none_or(|deadline| *end < deadline));
        match (usual, end) {
            (WorkloadVerdict::Wait(reason, _), Some(end)) if self.now < end => {
                let what = awaited.1.trim_end_matches('.');
                let message = format!(
                    "Waiting for {what}. {}, unless a node is about to have room for the replacement.",
                    phrases::waits_until(end)
                );
                WorkloadVerdict::Wait(reason, message)
            }
            (WorkloadVerdict::Wait(..), Some(_)) => {
                let haste = if member.prolongs_outage {
                    "another workload is down until the node returns"
                } else {
                    "the drainer may give up soon"
                };
                let why = format!(
                    "no node had room for the replacement within {CAPACITY_WAIT:#}, and {haste}; {cause}"
                );
                WorkloadVerdict::Aborted(InterceptorOutcome::Stopped.message(why))
            }
            (usual, _) => usual,
        }
    }

    /// When the workload last made progress: a pod was detached, or a new pod became ready. An old pod whose readiness flaps does
    /// not count.
    pub(super) fn last_progress(self, members: &[WorkloadPod]) -> Timestamp {
        let readied = members.iter().filter_map(|member| {
            member
                .ready_since
                .filter(|since| since.duration_since(member.started()).unsigned_abs() <= self.longest_start())
        });
        let detached = members
            .iter()
            .filter_map(|member| Some(member.detachment.as_ref()?.time));
        readied.chain(detached).max().unwrap_or_default()
    }
}

#[cfg(test)]
pub(super) mod fixtures {
    use super::*;

    pub(crate) fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    pub(in super::super) fn timer(second: i64) -> SurgeTimer {
        SurgeTimer {
            now: at(second),
            timeout: Duration::from_mins(10),
            has_own_timeout: false,
            running: None,
            deadline: None,
        }
    }

    pub(in super::super) fn blocking_pdb() -> BlockingPdb {
        BlockingPdb {
            reason: Reason::Budget,
            budget: "web".to_owned(),
        }
    }

    /// A ready pod whose name is its UID.
    pub(in super::super) fn member(name: &str, stage: WorkloadStage) -> WorkloadPod {
        WorkloadPod {
            name: name.to_owned(),
            uid: name.to_owned(),
            ready_since: Some(at(0)),
            stage,
            ..WorkloadPod::default()
        }
    }

    pub(in super::super) fn completed(verdicts: &Verdicts) -> Vec<&str> {
        let completed = verdicts
            .iter()
            .filter(|(_, verdict)| matches!(verdict, WorkloadVerdict::Complete(..)));
        completed.map(|(uid, _)| uid.as_str()).collect()
    }
}
