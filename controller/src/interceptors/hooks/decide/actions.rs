//! Advances the action of an EvictionHook (a *hook*) once the action has started. The action is a wait, a Job or an HTTP call.
//!
//! A *slot* is a pod's entry in the hook's status, which records the action's phase. Functions that take a slot return the
//! updated slot, or `None` to free it.

use drydock_client::evictionhook::{Phase, Slot, SlotCause};
use drydock_client::reason::Reason;
use drydock_drain::hooks::{WaitState, slots};
use drydock_drain::phrases::InterceptorOutcome;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::attempt::{EvictionState, since};
use super::{HookRound, NOT_APPLICABLE};
use crate::interceptors::hooks::model::{ActionProgress, AttemptEvent, Effect, HookEvaluation, HookPod};

impl<'a> HookRound<'a> {
    /// Advances the action `wait`, which began at `since`. Returns the final message once the eviction may proceed.
    pub(super) fn await_pod(&mut self, member: &HookPod, since: Timestamp) -> Option<String> {
        let spec = &self.view.hook.spec;
        if spec.wait.is_none() {
            return Some(InterceptorOutcome::Skipped.message("the hook has no action"));
        }
        let (deadline, evaluation) = (self.deadline(since), self.evaluation(member)?);
        let state = WaitState::of(
            spec,
            &evaluation,
            !self.is_future(deadline),
            member.request.is_escalated,
        );
        let mut wait = |reason, message, until| {
            self.wait(member, reason, message, until);
            None
        };
        let (event, message) = match state {
            WaitState::Waiting(message) => return wait(None, message, Some(deadline)),
            WaitState::Faulty(message) => return wait(Some(Reason::HookFailed), message, Some(deadline)),
            WaitState::Blocked(message) => return wait(Some(Reason::HookFailed), message, None),
            WaitState::NotApplicable => (AttemptEvent::Skipped, NOT_APPLICABLE.to_owned()),
            WaitState::Over => (
                AttemptEvent::Succeeded,
                InterceptorOutcome::WaitIsOver.message_prefix().to_owned(),
            ),
            WaitState::GivenUp(message) if evaluation == HookEvaluation::Applies => {
                (AttemptEvent::TimedOut, message)
            }
            WaitState::GivenUp(message) => (AttemptEvent::Failed, message),
        };
        self.record_event(&member.uid, event, &message);
        Some(message)
    }

    /// Sets and returns the time at which the slot's action times out.
    ///
    /// If that time has passed, but the call or Job may never have started, the timeout starts again. That can happen when
    /// Drydock was unavailable.
    fn set_deadline(&self, slot: &mut Slot, state: EvictionState<'a>) -> Timestamp {
        let is_untried = self.view.progress.get(&slot.uid) == Some(&ActionProgress::Absent);
        if is_untried && state.needs_hook() && !self.is_future(self.deadline(since(slot))) {
            let message = slot.message.clone();
            self.enter(slot, Phase::Running, &message);
        }
        let deadline = self.deadline(since(slot));
        slot.deadline = Some(Time(deadline));
        deadline
    }

    /// Advances a slot whose Job is running or about to be created.
    ///
    /// A Job with a running pod is deleted only at its timeout, because that pod may hold a lock that nothing else releases. A
    /// pod does not count as running while one of its containers fails to start or keeps crashing.
    ///
    /// A Job without a running pod is deleted earlier in two cases. One is that its pod could start on a drained node. The other
    /// is that the eviction no longer waits for the Job. A Job that started late could then act on a new pod that has taken the
    /// evicted pod's name or address.
    pub(super) fn follow_job(&mut self, mut slot: Slot, state: EvictionState<'a>) -> Option<Slot> {
        let (deadline, job) = (self.set_deadline(&mut slot, state), slot.job.clone());
        let progress = self.view.progress.get(&slot.uid);
        let is_absent = matches!(
            progress,
            Some(ActionProgress::Absent | ActionProgress::StillAbsent)
        );
        let (reason, message) = match progress {
            Some(ActionProgress::Succeeded) => return self.succeed(slot, state),
            Some(ActionProgress::JobFailed(message)) => {
                return self.fail(slot, state, SlotCause::JobFailed, message);
            }
            Some(ActionProgress::Failed(message)) => {
                return self.fail(slot, state, SlotCause::Error, message);
            }
            Some(ActionProgress::Unreadable(message)) => {
                return self.await_read_permission(slot, state, message);
            }
            _ if is_absent && !state.needs_hook() => {
                slot.job.clear();
                return self.settle(slot, state);
            }
            Some(progress) if progress.awaits_pod() && !state.needs_hook() => {
                let message = format!("Job {job} is deleted, since the eviction no longer waits for it.");
                return self.cancel_job(slot, state, SlotCause::Error, &message);
            }
            _ if !self.is_future(deadline) => {
                let cause = match progress {
                    Some(ActionProgress::Stuck(cause)) => format!(" It had no running pod: {cause}"),
                    _ => String::new(),
                };
                let message = format!("Job {job} timed out after {:#}.{cause}", self.timeout());
                return self.cancel_job(slot, state, SlotCause::TimedOut, &message);
            }
            Some(ActionProgress::Misplaced) => {
                let message = format!("Job {job} is replaced, since its pod could start on a drained node.");
                return self.cancel_job(slot, state, SlotCause::Error, &message);
            }
            Some(ActionProgress::Stuck(cause)) => (
                Some(Reason::HookJobPending),
                format!("Job {job} has no running pod: {cause}"),
            ),
            Some(
                ActionProgress::Absent
                | ActionProgress::StillAbsent
                | ActionProgress::Starting
                | ActionProgress::Running(_),
            )
            | None => (None, slot.message.clone()),
        };
        self.wake_at(Some(deadline));
        if let EvictionState::Active(member) = state {
            self.wait(member, reason, message, Some(deadline));
            if is_absent {
                self.act_unless_refused(member, Effect::StartJob);
            }
        }
        Some(slot)
    }

    /// Continues the call or creates the Job of a stored slot, unless the pod's PDB has refused it a disruption.
    ///
    /// A stored slot can be refused too: after a restart, the controller asks the PDB again before it repeats the action.
    fn act_unless_refused(&mut self, member: &HookPod, effect: Effect) {
        match member.request.refusal.clone() {
            Some((reason, message)) => self.wait(member, reason, message, None),
            None => self.decision.effects.push((member.uid.clone(), effect)),
        }
    }

    /// Keeps the slot waiting while the controller lacks the permission to read the Job.
    ///
    /// The Job may still be running, or may have succeeded, so no further attempt may start. The timeout therefore fails the
    /// attempt only if the hook would not retry after that failure.
    fn await_read_permission(
        &mut self,
        mut slot: Slot,
        state: EvictionState<'a>,
        message: &str,
    ) -> Option<Slot> {
        slot.deadline.take_if(|deadline| !self.is_future(deadline.0));
        let deadline = slot.deadline.as_ref().map(|time| time.0);
        let would_retry = match state {
            EvictionState::Active(member) => self.continues_after_failure(member, message).is_none(),
            _ => state.needs_hook(),
        };
        if deadline.is_none() && !would_retry {
            self.decision.obsolete_jobs.push(slot.job.clone());
            return self.fail(slot, state, SlotCause::Error, message);
        }
        self.wake_at(deadline);
        if let EvictionState::Active(member) = state {
            self.wait(member, Some(Reason::HookFailed), message.to_owned(), deadline);
        }
        Some(slot)
    }

    fn cancel_job(
        &mut self,
        mut slot: Slot,
        state: EvictionState<'a>,
        cause: SlotCause,
        message: &str,
    ) -> Option<Slot> {
        self.enter(&mut slot, Phase::Canceling, message);
        slot.cause = Some(cause);
        self.stop_job(slot, state)
    }

    /// Deletes the slot's Job. The slot stays in the phase Canceling until the Job's pod has terminated or used up its grace
    /// period.
    pub(super) fn stop_job(&mut self, mut slot: Slot, state: EvictionState<'a>) -> Option<Slot> {
        let message = slot.message.clone();
        let has_timed_out = slot.cause != Some(SlotCause::Error);
        let progress = self.view.progress.get(&slot.uid);
        if let Some(ActionProgress::Unreadable(message)) = progress {
            return self.await_read_permission(slot, state, message);
        }
        let has_ended = matches!(
            progress,
            Some(ActionProgress::Absent | ActionProgress::Failed(_) | ActionProgress::JobFailed(_))
        );
        match state {
            _ if progress == Some(&ActionProgress::Succeeded) => return self.succeed(slot, state),
            _ if has_ended && has_timed_out => return self.fail(slot, state, SlotCause::TimedOut, &message),
            // The Job did not time out, but was deleted for another reason, such as a drained node. Skip the backoff, so that a
            // new Job can start at once.
            _ if has_ended => {
                self.enter(&mut slot, Phase::Pending, &message);
                return self.settle(slot, state);
            }
            EvictionState::Active(member)
                if member.request.is_escalated
                    && has_timed_out
                    && !self.view.hook.spec.blocks_on_failure() =>
            {
                let words = InterceptorOutcome::Continuing.message_prefix();
                self.complete(member, format!("{words} after an escalation. {message}"));
            }
            EvictionState::Active(member) => {
                self.wait(
                    member,
                    None,
                    format!("{message} Waiting for the Job's pod to terminate."),
                    None,
                );
            }
            _ => {}
        }
        slot.deadline = None;
        self.decision.effects.push((slot.uid.clone(), Effect::StopJob));
        Some(slot)
    }

    pub(super) fn follow_call(&mut self, mut slot: Slot, state: EvictionState<'a>) -> Option<Slot> {
        let deadline = self.set_deadline(&mut slot, state);
        let answer = match self.view.progress.get(&slot.uid) {
            _ if !state.needs_hook() => return self.settle(slot, state),
            Some(ActionProgress::Succeeded) => return self.succeed(slot, state),
            Some(ActionProgress::Failed(message)) => {
                return self.fail(slot, state, SlotCause::Error, message);
            }
            Some(ActionProgress::Running(answer)) => format!(" {answer}"),
            _ => String::new(),
        };
        if !self.is_future(deadline) {
            let awaited = format!("{:#} waiting for status 200", self.timeout());
            let message = InterceptorOutcome::TimedOut.message(awaited) + &answer;
            return self.fail(slot, state, SlotCause::TimedOut, &message);
        }
        self.wake_at(Some(deadline));
        if let EvictionState::Active(member) = state {
            self.wait(member, None, format!("{}{answer}", slot.message), Some(deadline));
            self.act_unless_refused(member, Effect::Post);
        }
        Some(slot)
    }

    /// Tells the pod by an HTTP DELETE that its eviction was canceled. The DELETE is tried at least once, and is repeated until
    /// there is a result or the slot's deadline has passed. It is abandoned if the pod is terminating or gone.
    pub(super) fn cancel_call(&mut self, mut slot: Slot, state: EvictionState<'a>) -> Option<Slot> {
        // Use the call's progress only if the stored slot is already Canceling. Until then, the progress describes the POST, not
        // the DELETE.
        let mut stored = slots(self.view.hook).iter();
        let was_sent = stored.any(|one| one.uid == slot.uid && one.phase == Phase::Canceling);
        let deadline = slot.deadline.as_ref().map(|time| time.0);
        let is_due = match self.view.progress.get(&slot.uid) {
            Some(ActionProgress::Succeeded | ActionProgress::Failed(_)) if was_sent => false,
            Some(_) if was_sent => deadline.is_some_and(|at| self.is_future(at)),
            _ => deadline.is_some(),
        };
        if is_due && matches!(state, EvictionState::Withdrawn) {
            self.wake_at(deadline);
            self.decision.effects.push((slot.uid.clone(), Effect::Delete));
            return Some(slot);
        }
        slot.http = None;
        self.settle(slot, state)
    }
}
