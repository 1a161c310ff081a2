//! Decides what one EvictionHook (a *hook*) does next for each of its pods. A pure function of the observed state and the time.
//!
//! The usual transitions between the phases of a pod's slot:
//!
//! ```text
//!                 ┌──────── retry ────────┐
//!                 ▼                       │
//! no slot ─▶ Running ─▶ (Canceling) ─▶ Failed
//!    │            │ success               │ Continue, escalation
//!    └─ skipped ─▶└─────▶ Evicting ◀──────┘
//!                            └─▶ Replacing ─▶ no slot
//! ```
//!
//! A *request* is a pod's EvictionRequest. A *slot* is a pod's entry in the hook's status. The slots limit how many pods of the
//! hook's group are out of service at once. A *turn* is the time in which the hook is the active interceptor of a request. In the
//! diagram, `Continue` is the hook's `onFailure` policy, and *escalation* means that the request's `ignoreBudgetsAfter` has
//! passed, and the hook's policy is not `Block`.
//!
//! [`attempt`] advances the pods that have a slot, with [`actions`] for what differs between a wait, an HTTP call and a Job.
//! [`admit`] assigns slots, and [`budgets`] delays an action until the pod's PDB allows a disruption.

mod actions;
mod admit;
mod attempt;
mod budgets;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};

use drydock_client::evictionhook::{Phase, Slot};
use drydock_client::reason::Reason;
use drydock_drain::hooks::slots;
use drydock_drain::phrases::InterceptorOutcome;
use jiff::{SignedDuration, Timestamp};

use super::model::{Decision, Effect, HookPod, HookVerdict, MemberHealth, View};

const NOT_APPLICABLE: &str = InterceptorOutcome::NotApplicable.message_prefix();
const NOT_SELECTED: &str = InterceptorOutcome::NotSelected.message_prefix();

struct HookRound<'a> {
    view: View<'a>,
    by_uid: HashMap<&'a str, &'a HookPod>,
    decision: Decision,
}

pub(super) fn decide(view: View<'_>) -> Decision {
    let mut round = HookRound {
        view,
        by_uid: view.members.iter().map(|one| (one.uid.as_str(), one)).collect(),
        decision: Decision::default(),
    };
    let stored = slots(view.hook).iter();
    round.decision.slots = stored.filter_map(|slot| round.advance(slot.clone())).collect();
    round.admit();
    round.allow_cancellations();
    round.decision
}

impl<'a> HookRound<'a> {
    /// Allows requests to be canceled again once their Jobs no longer run. The hook forbids the cancellation when it starts a
    /// Job. See `would_leave_unready` for an exception.
    ///
    /// This concerns only pods that still wait for the hook. When a turn ends, the activation of the next interceptor allows the
    /// cancellation again.
    fn allow_cancellations(&mut self) {
        let running = self
            .decision
            .slots
            .iter()
            .filter(|slot| attempt::runs_job(slot) || self.would_leave_unready(slot));
        let running: HashSet<_> = running.map(|slot| &slot.uid).collect();
        for member in self
            .view
            .members
            .iter()
            .filter(|one| one.request.is_cancellation_forbidden)
        {
            let waits = matches!(
                self.decision.verdicts.get(&member.uid),
                Some(HookVerdict::Wait { .. })
            );
            if waits && !running.contains(&member.uid) {
                self.decision
                    .effects
                    .push((member.uid.clone(), Effect::AllowCancellation));
            }
        }
    }

    /// Whether the pod has become unready since the slot's Job started, that Job is being deleted, and the pod's eviction will
    /// follow. The request's cancellation must then stay forbidden: nothing undoes the Job's work, so the pod would stay unready.
    fn would_leave_unready(&self, slot: &Slot) -> bool {
        slot.phase == Phase::Canceling
            && slot.hand_over_time.is_some()
            && self.member(slot).is_some_and(|pod| {
                pod.health == MemberHealth::Unready
                    && self.continues_after_failure(pod, &slot.message).is_some()
            })
    }

    fn member(&self, slot: &Slot) -> Option<&'a HookPod> {
        self.by_uid.get(slot.uid.as_str()).copied()
    }

    /// Records the verdict that the pod must wait, with the message for its request. Schedules another decision about the hook at
    /// `until`.
    fn wait(&mut self, member: &HookPod, reason: Option<Reason>, message: String, until: Option<Timestamp>) {
        self.wake_at(until);
        let verdict = HookVerdict::Wait {
            reason,
            message,
            until,
        };
        self.decision.verdicts.insert(member.uid.clone(), verdict);
    }

    fn complete(&mut self, member: &HookPod, message: impl Into<String>) {
        let verdict = HookVerdict::Complete(message.into());
        self.decision.verdicts.insert(member.uid.clone(), verdict);
    }

    fn skip_terminating(&mut self, member: &HookPod) {
        self.complete(
            member,
            InterceptorOutcome::Skipped.message("the pod is terminating"),
        );
    }

    fn is_future(&self, at: Timestamp) -> bool {
        at > self.view.now
    }

    /// Schedules another decision about the hook at this time, if the time is in the future.
    fn wake_at(&mut self, at: Option<Timestamp>) {
        let at = at.filter(|at| self.is_future(*at));
        self.decision.next = self.decision.next.into_iter().chain(at).min();
    }
}

fn after(at: Timestamp, delay: SignedDuration) -> Timestamp {
    at.checked_add(delay).unwrap_or(Timestamp::MAX)
}
