//! Advances a pod that has a slot: the action of its EvictionHook (the *hook*) starts, ends, fails, is retried or is canceled.
//!
//! A *slot* is a pod's entry in the hook's status. The *action* is a wait, an HTTP call to the pod, or a Job. A *request* is a
//! pod's EvictionRequest. A pod is *active* while the hook is the active interceptor of its request.

use std::time::Duration;

use drydock_client::evictionhook::{MAX_SLOT_MESSAGE_BYTES, Phase, Slot, SlotCause};
use drydock_client::reason::Reason;
use drydock_drain::pods::start::PodStart;
use drydock_drain::{hooks, phrases};
use drydock_machinery::excerpt::cut;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::budgets::PdbReservations;
use super::{HookRound, NOT_APPLICABLE, NOT_SELECTED, after};
use crate::interceptors::hooks::job;
use crate::interceptors::hooks::model::{
    AttemptEvent, Effect, HookEvaluation, HookPod, HookStage, MemberHealth,
};
use crate::runtime::backoff::backoff;
use crate::runtime::conditions::whole_seconds;

const FIRST_RETRY: Duration = Duration::from_secs(5);
const LONGEST_RETRY: Duration = Duration::from_mins(5);
/// How long the HTTP DELETE that tells a pod of its canceled eviction is retried.
const CANCEL_TIMEOUT: SignedDuration = SignedDuration::from_mins(1);
/// How long a slot waits for its pod's replacement to be created, if the desired replicas of the pod's owner are unknown. After
/// that, the owner is assumed to have scaled down.
const REPLACEMENT_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);

/// The state of the eviction for which a slot was taken.
#[derive(Clone, Copy)]
pub(super) enum EvictionState<'a> {
    /// The hook is the active interceptor of the pod's request.
    Active(&'a HookPod),
    /// This process has not yet resumed its work on the request, as after a restart.
    Paused,
    /// The pod is terminating, or its request has moved past this hook.
    Leaving,
    /// The slot's request was canceled, deleted or replaced by a new request, and the pod is not terminating.
    Withdrawn,
    Gone,
}

impl EvictionState<'_> {
    /// Whether the eviction still waits for the hook.
    pub(super) const fn needs_hook(self) -> bool {
        matches!(self, Self::Active(_) | Self::Paused)
    }
}

/// Whether the slot's wait, HTTP call or Job may still be running.
pub(super) fn is_acting(slot: &Slot) -> bool {
    matches!(slot.phase, Phase::Running | Phase::Canceling)
}

/// Whether the slot has a running Job, during which the request must not be canceled. A Job that the controller may not read
/// counts only until its timeout, when the slot's deadline is cleared.
pub(super) fn runs_job(slot: &Slot) -> bool {
    slot.phase == Phase::Running && !slot.job.is_empty() && slot.deadline.is_some()
}

/// Whether the hook has allowed the pod's eviction to proceed.
fn allows_eviction(slot: &Slot) -> bool {
    matches!(slot.phase, Phase::Evicting | Phase::Replacing)
}

pub(super) fn since(slot: &Slot) -> Timestamp {
    slot.since.as_ref().map_or_default(|time| time.0)
}

impl<'a> HookRound<'a> {
    /// Advances one stored slot. Returns the updated slot, or `None` if the slot is freed.
    pub(super) fn advance(&mut self, slot: Slot) -> Option<Slot> {
        let state = self.eviction_state(&slot);
        if !state.needs_hook() {
            self.decide_for_stale_slot(&slot);
        }
        match slot.phase {
            Phase::Running if !slot.job.is_empty() => self.follow_job(slot, state),
            Phase::Running if slot.http.is_some() => self.follow_call(slot, state),
            Phase::Canceling if !slot.job.is_empty() => self.stop_job(slot, state),
            Phase::Canceling => self.cancel_call(slot, state),
            _ => self.settle(slot, state),
        }
    }

    fn eviction_state(&self, slot: &Slot) -> EvictionState<'a> {
        let Some(member) = self.member(slot) else {
            return EvictionState::Gone;
        };
        match member.request.stage {
            _ if member.health == MemberHealth::Terminating => EvictionState::Leaving,
            _ if member.request.uid != slot.request_uid => EvictionState::Withdrawn,
            HookStage::Active(_) => EvictionState::Active(member),
            HookStage::Before => EvictionState::Paused,
            HookStage::Past | HookStage::Unrequested => EvictionState::Leaving,
        }
    }

    /// Gives a verdict to an active pod whose slot is stale. A slot is stale if its pod is terminating, or if it was taken for an
    /// earlier request of the pod. If the same decision frees the slot, `admit` replaces this verdict.
    fn decide_for_stale_slot(&mut self, slot: &Slot) {
        let has_turn = |member: &&HookPod| matches!(member.request.stage, HookStage::Active(_));
        let Some(member) = self.member(slot).filter(has_turn) else {
            return;
        };
        if member.health == MemberHealth::Terminating {
            self.skip_terminating(member);
        } else {
            self.wait(
                member,
                None,
                "The hook began an action for an earlier eviction request. Waiting for that action to end."
                    .to_owned(),
                None,
            );
        }
    }

    /// Advances a slot that has no running Job or HTTP call.
    pub(super) fn settle(&mut self, mut slot: Slot, state: EvictionState<'a>) -> Option<Slot> {
        match state {
            EvictionState::Active(member) if allows_eviction(&slot) => {
                self.complete(member, slot.message.clone());
            }
            EvictionState::Active(member) => return Some(self.resume(slot, member)),
            EvictionState::Paused => {}
            EvictionState::Withdrawn if slot.http.is_some() => {
                self.enter(&mut slot, Phase::Canceling, "The eviction was canceled.");
                slot.deadline = Some(whole_seconds(after(self.view.now, CANCEL_TIMEOUT)));
                return self.cancel_call(slot, state);
            }
            EvictionState::Withdrawn => {
                self.discard_job(&slot);
                return None;
            }
            EvictionState::Leaving | EvictionState::Gone => {
                if !allows_eviction(&slot) {
                    self.give_up(
                        &mut slot,
                        "The pod is being removed before the hook has succeeded.",
                    );
                }
                if matches!(state, EvictionState::Gone) && slot.phase != Phase::Replacing {
                    self.await_replacement(&mut slot);
                }
                self.wake_at(slot.deadline.as_ref().map(|time| time.0));
            }
        }
        Some(slot)
    }

    /// Moves the slot to the phase Replacing. `slot.since` stays unchanged, because an unready pod normally counts as the
    /// replacement only if it was created at or after that time.
    fn await_replacement(&self, slot: &mut Slot) {
        slot.phase = Phase::Replacing;
        "Waiting for the pod's replacement to be ready.".clone_into(&mut slot.message);
        let are_replicas_unknown =
            slot.owner_pods.is_some() && !self.view.replicas.contains_key(&slot.owner_uid);
        slot.deadline =
            are_replicas_unknown.then(|| whole_seconds(after(self.view.now, REPLACEMENT_TIMEOUT)));
    }

    /// Advances the slot of an active pod that is in a `wait` action, or is waiting for a retry.
    fn resume(&mut self, mut slot: Slot, member: &'a HookPod) -> Slot {
        if !member.is_selected {
            return self.release(slot, member, NOT_SELECTED);
        }
        if slot.phase == Phase::Running && self.view.hook.spec.wait.is_some() {
            slot.deadline = Some(Time(self.deadline(since(&slot))));
            return match self.await_pod(member, since(&slot)) {
                Some(message) => self.release(slot, member, &message),
                None => slot,
            };
        }
        if slot.phase == Phase::Failed
            && let Some(message) = self.continues_after_failure(member, &slot.message)
        {
            return self.release(slot, member, &message);
        }
        self.retry(slot, member)
    }

    fn retry(&mut self, mut slot: Slot, member: &'a HookPod) -> Slot {
        let hook = self.view.hook;
        // A change of the hook's spec may have fixed the failure, so skip the backoff.
        let observed = hook.status.as_ref().and_then(|status| status.observed_generation);
        if observed != hook.metadata.generation {
            slot.next_attempt_time = None;
        }
        let due = slot.next_attempt_time.as_ref().map(|time| time.0);
        if due.is_some_and(|at| self.is_future(at)) {
            self.wait(member, Some(Reason::HookFailed), slot.message.clone(), due);
            return slot;
        }
        if let Some((reason, pdb_message)) = self.pdb_blocker(member, &PdbReservations::default()) {
            let reason = if slot.phase == Phase::Failed {
                Some(Reason::HookFailed)
            } else {
                reason
            };
            self.wait(member, reason, format!("{pdb_message} {}", slot.message), None);
            return slot;
        }
        self.start(slot.clone(), member).unwrap_or(slot)
    }

    /// Starts the next attempt, or completes the hook if no action applies to the pod. Returns `None` if the hook's CEL
    /// expressions have yet to be evaluated for the pod.
    pub(super) fn start(&mut self, mut slot: Slot, member: &'a HookPod) -> Option<Slot> {
        let hook = self.view.hook;
        let start = PodStart::new(member.health == MemberHealth::Pending, member.is_restarting);
        if let Some(message) = hooks::without_action(&hook.spec, start) {
            return Some(self.release(slot, member, &message));
        }
        // Do not evaluate `spec.when` again after an earlier call or Job. An attempt that failed halfway may itself have made
        // `when` false, and its work still has to be finished.
        let has_acted = !slot.job.is_empty() || slot.http.is_some();
        let evaluation = if has_acted && hooks::calls_or_runs_job(&hook.spec) {
            HookEvaluation::Applies
        } else {
            self.evaluation(member)?
        };
        if evaluation == HookEvaluation::NotApplicable {
            self.record_event(&slot.uid, AttemptEvent::Skipped, NOT_APPLICABLE);
            return Some(self.release(slot, member, NOT_APPLICABLE));
        }
        let attempt = slot.attempt.unwrap_or_default().saturating_add(1);
        // Keep the previous attempt's Job, so that its log can be read, but delete the Job of the attempt before that one.
        if !slot.job.is_empty() && attempt > 2 {
            self.decision
                .obsolete_jobs
                .push(job::name(hook, &slot, attempt - 2));
        }
        (slot.attempt, slot.job, slot.http) = (Some(attempt), String::new(), None);
        if !hooks::calls_or_runs_job(&hook.spec) {
            self.run(&mut slot, "Waiting for the pod.");
            return Some(self.resume(slot, member));
        }
        if let HookEvaluation::Error(cause) = evaluation {
            let message = format!("The hook cannot be evaluated: {cause}.");
            return self.fail(slot, EvictionState::Active(member), SlotCause::Error, &message);
        }
        self.act(&mut slot, member, attempt);
        Some(slot)
    }

    /// Starts the call or the Job.
    fn act(&mut self, slot: &mut Slot, member: &HookPod, attempt: i32) {
        let hook = self.view.hook;
        let (effect, message) = if let Some(http) = &hook.spec.http {
            slot.http = Some(http.clone());
            (
                Effect::Post,
                format!("Sending POST {} to port {}.", http.path, http.port),
            )
        } else {
            slot.job = job::name(hook, slot, attempt);
            (Effect::StartJob, format!("Running Job {}.", slot.job))
        };
        if member.health == MemberHealth::Ready && slot.hand_over_time.is_none() {
            slot.hand_over_time = Some(whole_seconds(self.view.now));
        }
        self.run(slot, &message);
        self.decision.effects.push((slot.uid.clone(), effect));
        self.wait(member, None, message, Some(self.deadline(since(slot))));
    }

    fn run(&mut self, slot: &mut Slot, message: &str) {
        self.enter(slot, Phase::Running, message);
        self.record_event(&slot.uid, AttemptEvent::Started, message);
        slot.deadline = Some(Time(self.deadline(since(slot))));
    }

    pub(super) fn succeed(&mut self, mut slot: Slot, state: EvictionState<'a>) -> Option<Slot> {
        let message = match &slot.http {
            Some(http) => phrases::call_success(&http.path),
            None => phrases::job_success(&slot.job),
        };
        self.enter(&mut slot, Phase::Evicting, &message);
        self.record_event(&slot.uid, AttemptEvent::Succeeded, &message);
        self.settle(slot, state)
    }

    pub(super) fn fail(
        &mut self,
        mut slot: Slot,
        state: EvictionState<'a>,
        cause: SlotCause,
        message: &str,
    ) -> Option<Slot> {
        let event = if cause == SlotCause::TimedOut {
            AttemptEvent::TimedOut
        } else {
            AttemptEvent::Failed
        };
        self.record_event(&slot.uid, event, message);
        self.enter(&mut slot, Phase::Failed, message);
        let failures = u32::try_from(slot.attempt.unwrap_or(1)).unwrap_or(1);
        let delay = backoff(failures, FIRST_RETRY, LONGEST_RETRY, 0.0);
        let retry = whole_seconds(self.view.now.checked_add(delay).unwrap_or(Timestamp::MAX));
        (slot.cause, slot.next_attempt_time) = (Some(cause), Some(retry.clone()));
        let EvictionState::Active(member) = state else {
            return self.settle(slot, state);
        };
        if let Some(message) = self.continues_after_failure(member, message) {
            return Some(self.release(slot, member, &message));
        }
        self.wait(
            member,
            Some(Reason::HookFailed),
            slot.message.clone(),
            Some(retry.0),
        );
        Some(slot)
    }

    /// The message with which the hook completes, if the eviction proceeds despite this failure. `None` if the hook must retry.
    pub(super) fn continues_after_failure(&self, member: &HookPod, failure: &str) -> Option<String> {
        hooks::message_if_continuing(&self.view.hook.spec, member.request.is_escalated, failure)
    }

    /// Completes the hook for this pod, so that the eviction proceeds. Used when no Job or call has succeeded, as after a wait, a
    /// skipped action or a tolerated failure.
    fn release(&mut self, mut slot: Slot, member: &HookPod, message: &str) -> Slot {
        self.give_up(&mut slot, message);
        self.complete(member, message);
        slot
    }

    /// Moves the slot to the phase Evicting, and clears `slot.job`. A failed Job is therefore not deleted with the slot, and its
    /// log can still be read.
    fn give_up(&self, slot: &mut Slot, message: &str) {
        self.enter(slot, Phase::Evicting, message);
        slot.job.clear();
    }

    /// Schedules the deletion of the slot's Job, if that Job has succeeded. Call this when the slot is freed.
    pub(super) fn discard_job(&mut self, slot: &Slot) {
        if !slot.job.is_empty() && allows_eviction(slot) {
            self.decision.obsolete_jobs.push(slot.job.clone());
        }
    }

    pub(super) fn enter(&self, slot: &mut Slot, phase: Phase, message: &str) {
        slot.phase = phase;
        slot.since = Some(whole_seconds(self.view.now));
        slot.message = cut(message, MAX_SLOT_MESSAGE_BYTES - "...".len()).into_owned();
        (slot.deadline, slot.next_attempt_time, slot.cause) = (None, None, None);
    }

    pub(super) fn record_event(&mut self, pod_uid: &str, event: AttemptEvent, message: &str) {
        self.decision
            .events
            .push((pod_uid.to_owned(), event, message.to_owned()));
    }

    /// The result of the hook's CEL expressions for the pod. If it is missing, returns `None` and asks the reconciler to evaluate
    /// them.
    pub(super) fn evaluation(&mut self, member: &HookPod) -> Option<HookEvaluation> {
        let spec = &self.view.hook.spec;
        if spec.when.is_empty() && spec.wait.as_ref().is_none_or(|wait| wait.until.is_empty()) {
            return Some(HookEvaluation::Applies);
        }
        let evaluation = self.view.evaluations.get(&member.uid).cloned();
        if evaluation.is_none() {
            self.decision.unevaluated.push(member.uid.clone());
        }
        evaluation
    }

    pub(super) fn timeout(&self) -> SignedDuration {
        hooks::timeout(&self.view.hook.spec)
    }

    /// When an attempt that began at `since` times out. Stored times are rounded down, so one second is added to give the attempt
    /// its full timeout.
    pub(super) fn deadline(&self, since: Timestamp) -> Timestamp {
        after(since, self.timeout() + SignedDuration::from_secs(1))
    }
}
