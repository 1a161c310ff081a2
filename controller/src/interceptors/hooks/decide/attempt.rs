//! What happens to a pod that has a slot: its action starts, ends, fails, is retried or is canceled.

use std::collections::HashMap;
use std::time::Duration;

use drydock_client::evictionhook::{MAX_SLOT_MESSAGE_BYTES, Phase, Slot};
use drydock_client::reason::Reason;
use drydock_drain::hooks;
use drydock_machinery::excerpt::cut;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{Round, after};
use crate::interceptors::hooks::job;
use crate::interceptors::hooks::model::{Effect, Evaluation, Happening, Health, Member, Progress, Stage};
use crate::runtime::backoff::backoff;
use crate::runtime::conditions::whole_seconds;

pub(super) const NOT_SELECTED: &str = "Skipped: the hook no longer selects the pod.";
const NOT_APPLICABLE: &str = "Skipped: spec.when is false.";

const FIRST_RETRY: Duration = Duration::from_secs(5);
const LONGEST_RETRY: Duration = Duration::from_mins(5);
/// How long DELETE is repeated after a cancellation.
const CANCEL_TIMEOUT: SignedDuration = SignedDuration::from_mins(1);
/// How long an owner whose desired replicas are unknown may take to create a replacement. After that it has scaled down.
const REPLACEMENT_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);

/// How the eviction stands for which a slot was taken.
#[derive(Clone, Copy)]
enum Course<'a> {
    /// It is the hook's turn.
    Active(&'a Member),
    /// The turn is still to be resumed, as after a restart.
    Paused,
    /// The pod is on its way out.
    Past,
    /// The request was canceled, and the pod stays.
    Withdrawn,
    Gone,
}

/// Whether a Job or a call may still be at work.
pub(super) fn is_acting(slot: &Slot) -> bool {
    matches!(slot.phase, Phase::Running | Phase::Canceling)
}

pub(super) fn runs_job(slot: &Slot) -> bool {
    slot.phase == Phase::Running && !slot.job.is_empty()
}

impl<'a> Round<'a> {
    fn course(&self, slot: &Slot) -> Course<'a> {
        let Some(member) = self.member(slot) else {
            return Course::Gone;
        };
        match member.request.stage {
            _ if member.health == Health::Terminating => Course::Past,
            _ if member.request.uid != slot.request_uid => Course::Withdrawn,
            Stage::Active(_) => Course::Active(member),
            Stage::Before => Course::Paused,
            Stage::Past | Stage::Unrequested => Course::Past,
        }
    }

    /// The slot after this round; `None` if it is freed.
    pub(super) fn advance(&mut self, slot: Slot) -> Option<Slot> {
        let course = self.course(&slot);
        if let Course::Withdrawn | Course::Past = course
            && let Some(member) = self.member(&slot)
            && let Stage::Active(_) = member.request.stage
        {
            // The turn is that of a terminating pod or of a new request. Without a slot, it is decided once more.
            if member.health == Health::Terminating {
                self.complete(member, "Skipped: the pod is terminating.");
            } else {
                self.wait(
                    member,
                    None,
                    "Ending the action of an earlier request.".to_owned(),
                    None,
                );
            }
        }
        match slot.phase {
            Phase::Running if !slot.job.is_empty() => self.follow_job(slot, course),
            Phase::Running if slot.http.is_some() => self.follow_call(slot, course),
            Phase::Canceling if !slot.job.is_empty() => self.stop_job(slot, course),
            Phase::Canceling => self.cancel_call(slot, course),
            _ => self.settle(slot, course),
        }
    }

    /// Advances a slot for which no Job and no call is at work.
    fn settle(&mut self, mut slot: Slot, course: Course<'a>) -> Option<Slot> {
        let has_passed = matches!(slot.phase, Phase::Evicting | Phase::Replacing);
        match course {
            Course::Active(member) if has_passed => self.complete(member, slot.message.clone()),
            Course::Active(member) => return Some(self.resume(slot, member)),
            Course::Paused => {}
            Course::Withdrawn if slot.http.is_some() => {
                self.enter(&mut slot, Phase::Canceling, "The eviction was canceled.");
                slot.deadline = Some(whole_seconds(after(self.view.now, CANCEL_TIMEOUT)));
                return self.cancel_call(slot, course);
            }
            Course::Withdrawn => {
                self.discard_job(&slot);
                return None;
            }
            Course::Past | Course::Gone => {
                if !has_passed {
                    self.give_up(&mut slot, "The pod leaves without the hook.");
                }
                if matches!(course, Course::Gone) && slot.phase != Phase::Replacing {
                    // The time stays, since it tells the replacement from pods that were unready before.
                    slot.phase = Phase::Replacing;
                    "Waiting for the pod's replacement to be ready.".clone_into(&mut slot.message);
                    let deadline = whole_seconds(after(self.view.now, REPLACEMENT_TIMEOUT));
                    slot.deadline = slot.owner_pods.map(|_| deadline);
                }
                if let Some(deadline) = &slot.deadline {
                    self.is_ahead(deadline.0);
                }
            }
        }
        Some(slot)
    }

    /// Advances an active pod that waits for itself or for a retry.
    fn resume(&mut self, mut slot: Slot, member: &'a Member) -> Slot {
        let hook = self.view.hook;
        let has_failed = slot.phase == Phase::Failed;
        let end = if !member.is_selected {
            Some(NOT_SELECTED.to_owned())
        } else if has_failed {
            self.despite(member, &slot.message)
        } else if slot.phase == Phase::Running && hook.spec.wait.is_some() {
            slot.deadline = Some(Time(self.deadline(since(&slot))));
            let Some(message) = self.await_pod(member, since(&slot)) else {
                return slot;
            };
            Some(message)
        } else {
            None
        };
        if let Some(message) = end {
            self.give_up(&mut slot, &message);
            self.complete(member, message);
            return slot;
        }
        // Whoever has corrected the hook does not wait for the backoff.
        let observed = hook.status.as_ref().and_then(|status| status.observed_generation);
        if observed != hook.metadata.generation {
            slot.next_attempt_time = None;
        }
        let retry = slot.next_attempt_time.as_ref().map(|time| time.0);
        if retry.is_some_and(|at| self.is_ahead(at)) {
            self.wait(member, Some(Reason::HookFailed), slot.message.clone(), retry);
        } else if let Some(closed) = self.closed_budget(member, &HashMap::new()) {
            let reason = if has_failed {
                Reason::HookFailed
            } else {
                Reason::Budget
            };
            self.wait(member, Some(reason), format!("{closed} {}", slot.message), None);
        } else if let Some(started) = self.start(slot.clone(), member) {
            return started;
        }
        slot
    }

    /// Starts the next attempt. `None` while the pod's evaluation is missing.
    pub(super) fn start(&mut self, mut slot: Slot, member: &'a Member) -> Option<Slot> {
        let hook = self.view.hook;
        let spec = &hook.spec;
        let skip = |round: &mut Self, mut slot: Slot, message: &str| {
            round.give_up(&mut slot, message);
            round.complete(member, message);
            Some(slot)
        };
        if let Some(message) = hooks::without_action(spec, member.health == Health::Pending) {
            return skip(self, slot, message);
        }
        // An attempt that failed halfway may itself have made `when` false, and still has to be finished.
        let has_acted = !slot.job.is_empty() || slot.http.is_some();
        let evaluation = if has_acted && spec.wait.is_none() {
            Evaluation::Applies
        } else {
            self.evaluation(member)?
        };
        if evaluation == Evaluation::NotApplicable {
            self.note(&slot, Happening::Skipped, NOT_APPLICABLE);
            return skip(self, slot, NOT_APPLICABLE);
        }
        let attempt = slot.attempt.unwrap_or_default().saturating_add(1);
        // The Job of the last attempt stays for its log.
        if !slot.job.is_empty() && attempt > 2 {
            self.decision
                .obsolete_jobs
                .push(job::name(hook, &slot, attempt - 2));
        }
        (slot.attempt, slot.job, slot.http) = (Some(attempt), String::new(), None);
        if let Evaluation::Error(cause) = evaluation
            && spec.wait.is_none()
        {
            let message = format!("The hook cannot be evaluated: {cause}.");
            return self.fail(slot, Course::Active(member), Happening::Failed, &message);
        }
        let message = if spec.job.is_some() {
            slot.job = job::name(hook, &slot, attempt);
            format!("Running Job {}.", slot.job)
        } else if let Some(http) = &spec.http {
            slot.http = Some(http.clone());
            format!("Sending POST {} to port {}.", http.path, http.port)
        } else {
            "Waiting for the pod.".to_owned()
        };
        self.enter(&mut slot, Phase::Running, &message);
        self.note(&slot, Happening::Started, &message);
        let deadline = self.deadline(since(&slot));
        slot.deadline = Some(Time(deadline));
        if spec.wait.is_some() {
            return Some(self.resume(slot, member));
        }
        let effect = if spec.job.is_some() {
            Effect::StartJob
        } else {
            Effect::Post
        };
        self.decision.effects.push((slot.uid.clone(), effect));
        self.is_ahead(deadline);
        self.wait(member, None, message, Some(deadline));
        Some(slot)
    }

    /// The action `wait`, from `since` on. Returns the final message once the pod may go.
    pub(super) fn await_pod(&mut self, member: &Member, since: Timestamp) -> Option<String> {
        let Some(wait) = &self.view.hook.spec.wait else {
            return Some("Skipped: the hook has no action.".to_owned());
        };
        let awaited = if wait.until.is_empty() {
            "the pod to end".to_owned()
        } else {
            format!("`{}`", cut(&wait.until, 200))
        };
        let deadline = self.deadline(since);
        let (happening, message) = match self.evaluation(member)? {
            Evaluation::NotApplicable => (Happening::Skipped, NOT_APPLICABLE.to_owned()),
            Evaluation::Over => (
                Happening::Succeeded,
                "The wait is over: spec.wait.until is true.".to_owned(),
            ),
            // A typo or a label that is not set yet must not end the wait, since the eviction cannot be undone.
            Evaluation::Error(cause) if !member.request.is_escalated && self.is_ahead(deadline) => {
                let message = format!("The hook cannot be evaluated: {cause}.");
                self.wait(member, Some(Reason::HookFailed), message, Some(deadline));
                return None;
            }
            Evaluation::Error(cause) => (
                Happening::Failed,
                format!("The hook cannot be evaluated: {cause}."),
            ),
            Evaluation::Applies if self.is_ahead(deadline) => {
                self.wait(member, None, format!("Waiting for {awaited}."), Some(deadline));
                return None;
            }
            Evaluation::Applies => {
                let message = format!("Timed out after {:#} waiting for {awaited}.", self.timeout());
                (Happening::TimedOut, message)
            }
        };
        let end = match happening {
            Happening::Failed | Happening::TimedOut => self.despite(member, &message),
            _ => Some(message.clone()),
        };
        match &end {
            Some(end) => self
                .decision
                .happenings
                .push((member.uid.clone(), happening, end.clone())),
            None => self.wait(member, Some(Reason::HookFailed), message, None),
        }
        end
    }

    /// A Job runs to its end or its timeout whatever happens to the pod: it may hold a lock that nothing else releases.
    fn follow_job(&mut self, mut slot: Slot, course: Course<'a>) -> Option<Slot> {
        let deadline = self.deadline(since(&slot));
        slot.deadline = Some(Time(deadline));
        let (reason, message) = match (self.view.progress.get(&slot.uid), course) {
            (Some(Progress::Succeeded), _) => return self.succeed(slot, course),
            (Some(Progress::Failed(cause)), _) => return self.fail(slot, course, Happening::Failed, cause),
            (Some(Progress::Absent), Course::Past | Course::Withdrawn | Course::Gone) => {
                slot.job.clear();
                return self.settle(slot, course);
            }
            (progress, _) if !self.is_ahead(deadline) => {
                let cause = match progress {
                    Some(Progress::Stuck(cause)) => format!(" It had no running pod: {cause}"),
                    _ => String::new(),
                };
                let message = format!("Job {} timed out after {:#}.{cause}", slot.job, self.timeout());
                self.enter(&mut slot, Phase::Canceling, &message);
                return self.stop_job(slot, course);
            }
            (Some(Progress::Stuck(cause)), _) => {
                let message = format!("Job {} has no running pod: {cause}", slot.job);
                (Some(Reason::HookJobPending), message)
            }
            (progress, _) => {
                if let (Some(Progress::Absent), Course::Active(_)) = (progress, course) {
                    self.decision.effects.push((slot.uid.clone(), Effect::StartJob));
                }
                (None, slot.message.clone())
            }
        };
        if let Course::Active(member) = course {
            self.wait(member, reason, message, Some(deadline));
        }
        Some(slot)
    }

    /// Nothing follows a Job that timed out until its pod has used its grace period.
    fn stop_job(&mut self, mut slot: Slot, course: Course<'a>) -> Option<Slot> {
        let message = slot.message.clone();
        match (self.view.progress.get(&slot.uid), course) {
            (Some(Progress::Succeeded), _) => return self.succeed(slot, course),
            (Some(Progress::Absent | Progress::Failed(_)), _) => {
                return self.fail(slot, course, Happening::TimedOut, &message);
            }
            (_, Course::Active(member)) if member.request.is_escalated => {
                self.complete(member, format!("Continuing after an escalation. {message}"));
            }
            (_, Course::Active(member)) => {
                self.wait(
                    member,
                    None,
                    format!("{message} Waiting for its pod to terminate."),
                    None,
                );
            }
            _ => {}
        }
        slot.deadline = None;
        self.decision.effects.push((slot.uid.clone(), Effect::StopJob));
        Some(slot)
    }

    fn follow_call(&mut self, mut slot: Slot, course: Course<'a>) -> Option<Slot> {
        let deadline = self.deadline(since(&slot));
        slot.deadline = Some(Time(deadline));
        let answer = match (self.view.progress.get(&slot.uid), course) {
            (_, Course::Past | Course::Withdrawn | Course::Gone) => return self.settle(slot, course),
            (Some(Progress::Succeeded), _) => return self.succeed(slot, course),
            (Some(Progress::Failed(cause)), _) => return self.fail(slot, course, Happening::Failed, cause),
            (Some(Progress::Running(answer)), _) => format!(" {answer}"),
            _ => String::new(),
        };
        if !self.is_ahead(deadline) {
            let message = format!(
                "Timed out after {:#} waiting for status 200.{answer}",
                self.timeout()
            );
            return self.fail(slot, course, Happening::TimedOut, &message);
        }
        if let Course::Active(member) = course {
            self.decision.effects.push((slot.uid.clone(), Effect::Post));
            self.wait(member, None, format!("{}{answer}", slot.message), Some(deadline));
        }
        Some(slot)
    }

    fn cancel_call(&mut self, mut slot: Slot, course: Course<'a>) -> Option<Slot> {
        // The progress is that of the stored slot, which may still be about POST.
        let stored = self.view.hook.status.iter().flat_map(|status| &status.slots);
        let was_sent = stored
            .into_iter()
            .any(|one| one.uid == slot.uid && one.phase == Phase::Canceling);
        let progress = self.view.progress.get(&slot.uid).filter(|_| was_sent);
        let deadline = slot.deadline.as_ref().map(|time| time.0);
        if matches!(course, Course::Withdrawn)
            && !matches!(progress, Some(Progress::Succeeded | Progress::Failed(_)))
            && deadline.is_some_and(|at| self.is_ahead(at) || progress.is_none())
        {
            self.decision.effects.push((slot.uid.clone(), Effect::Delete));
            return Some(slot);
        }
        slot.http = None;
        self.settle(slot, course)
    }

    fn succeed(&mut self, mut slot: Slot, course: Course<'a>) -> Option<Slot> {
        let message = match &slot.http {
            Some(http) => format!("POST {} succeeded.", http.path),
            None => format!("Job {} succeeded.", slot.job),
        };
        self.enter(&mut slot, Phase::Evicting, &message);
        self.note(&slot, Happening::Succeeded, &message);
        self.settle(slot, course)
    }

    fn fail(
        &mut self,
        mut slot: Slot,
        course: Course<'a>,
        happening: Happening,
        message: &str,
    ) -> Option<Slot> {
        self.enter(&mut slot, Phase::Failed, message);
        self.note(&slot, happening, message);
        let failures = u32::try_from(slot.attempt.unwrap_or(1)).unwrap_or(1);
        let delay = backoff(failures, FIRST_RETRY, LONGEST_RETRY, 0.0);
        let retry = whole_seconds(self.view.now.checked_add(delay).unwrap_or(Timestamp::MAX));
        let Course::Active(member) = course else {
            slot.next_attempt_time = Some(retry);
            return self.settle(slot, course);
        };
        if let Some(message) = self.despite(member, message) {
            self.give_up(&mut slot, &message);
            self.complete(member, message);
        } else {
            self.is_ahead(retry.0);
            self.wait(
                member,
                Some(Reason::HookFailed),
                slot.message.clone(),
                Some(retry.0),
            );
            slot.next_attempt_time = Some(retry);
        }
        Some(slot)
    }

    /// The final message, if the pod goes despite this failure.
    fn despite(&self, member: &Member, failure: &str) -> Option<String> {
        if !self.view.hook.spec.blocks_on_failure() {
            return Some(format!("Continuing, since onFailure is Continue. {failure}"));
        }
        (member.request.is_escalated).then(|| format!("Continuing after an escalation. {failure}"))
    }

    /// Lets the pod go without a successful action. The slot forgets a failed Job, which therefore keeps its log.
    fn give_up(&self, slot: &mut Slot, message: &str) {
        self.enter(slot, Phase::Evicting, message);
        slot.job.clear();
    }

    /// Deletes the successful Job of a slot that is freed.
    pub(super) fn discard_job(&mut self, slot: &Slot) {
        if !slot.job.is_empty() && matches!(slot.phase, Phase::Evicting | Phase::Replacing) {
            self.decision.obsolete_jobs.push(slot.job.clone());
        }
    }

    fn enter(&self, slot: &mut Slot, phase: Phase, message: &str) {
        slot.phase = phase;
        slot.since = Some(whole_seconds(self.view.now));
        slot.message = cut(message, MAX_SLOT_MESSAGE_BYTES - "...".len()).into_owned();
        (slot.deadline, slot.next_attempt_time) = (None, None);
    }

    fn note(&mut self, slot: &Slot, happening: Happening, message: &str) {
        self.decision
            .happenings
            .push((slot.uid.clone(), happening, message.to_owned()));
    }

    fn evaluation(&mut self, member: &Member) -> Option<Evaluation> {
        let spec = &self.view.hook.spec;
        if spec.when.is_empty() && spec.wait.as_ref().is_none_or(|wait| wait.until.is_empty()) {
            return Some(Evaluation::Applies);
        }
        let evaluation = self.view.evaluations.get(&member.uid).cloned();
        if evaluation.is_none() {
            self.decision.unevaluated.push(member.uid.clone());
        }
        evaluation
    }

    fn timeout(&self) -> SignedDuration {
        SignedDuration::from_secs(self.view.hook.spec.timeout_seconds.unwrap_or_default().into())
    }

    /// Stored times are rounded down, so a second is added: no attempt gets less than its timeout.
    fn deadline(&self, since: Timestamp) -> Timestamp {
        after(since, self.timeout() + SignedDuration::from_secs(1))
    }
}

fn since(slot: &Slot) -> Timestamp {
    slot.since.as_ref().map(|time| time.0).unwrap_or_default()
}
