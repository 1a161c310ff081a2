//! The decision about one hook and all its pods: a pure function of stored objects and the time.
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
//! [`attempt`] advances the pods that have a slot, [`group`] counts what is unavailable, and this file hands out slots.
//!
//! Groups cannot deadlock: all requests meet their hooks in one order, since priorities are immutable, and a pod that may
//! hold the slot of an earlier interceptor never waits for a pod that has not reached this one.

mod attempt;
mod group;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};

use drydock_client::evictionhook::{MAX_SLOTS, Slot};
use drydock_client::reason::Reason;
use jiff::{SignedDuration, Timestamp};

use self::group::Group;
use super::model::{Decision, Effect, Health, Member, Stage, Verdict, View};

/// The requests of one drain arrive in any order. A pod that goes last waits this long for the others.
const GATHER: SignedDuration = SignedDuration::from_secs(2);

struct Round<'a> {
    view: View<'a>,
    by_uid: HashMap<&'a str, &'a Member>,
    decision: Decision,
}

pub(super) fn decide(view: View<'_>) -> Decision {
    let mut round = Round {
        view,
        by_uid: view.members.iter().map(|one| (one.uid.as_str(), one)).collect(),
        decision: Decision::default(),
    };
    let stored = view.hook.status.iter().flat_map(|status| &status.slots);
    let mut slots: Vec<Slot> = stored.filter_map(|slot| round.advance(slot.clone())).collect();
    let (group, replaced) = Group::count(&view, &slots);
    for slot in slots.extract_if(.., |slot| replaced.contains(&slot.uid)) {
        round.discard_job(&slot);
    }
    round.decision.slots = slots;
    round.admit(group);
    round.unlock();
    round.decision
}

impl<'a> Round<'a> {
    /// Decides about the active pods that have no slot.
    fn admit(&mut self, mut group: Group) {
        let holders: HashSet<_> = self.decision.slots.iter().map(|slot| slot.uid.clone()).collect();
        let mut queue = Vec::new();
        // A pod of the group that is to go before the last ones, by whether its turn has come.
        let (mut expected, mut may_be_requested) = (None, false);
        for member in self.view.members.iter().filter(|one| !holders.contains(&one.uid)) {
            let goes_first = member.is_selected && !member.is_last && member.health != Health::Terminating;
            match member.request.stage {
                Stage::Active(since) if self.needs_slot(member, since) => queue.push((member, since)),
                Stage::Before if goes_first => expected = Some(member),
                Stage::Unrequested if goes_first => may_be_requested = true,
                _ => {}
            }
        }
        // Names of a StatefulSet's pods differ only in their ordinal, and the highest goes first.
        queue.sort_by_key(|&(one, since)| {
            (
                one.is_last,
                &one.zone,
                since,
                Reverse((one.name.len(), &one.name)),
            )
        });
        let mut taken = self.taken_disruptions();
        let mut ahead: Option<&Member> = None;
        for (member, since) in queue {
            let is_exempt = member.health != Health::Ready || member.request.is_escalated;
            let yields = member.is_last && !is_exempt;
            let gathered = after(since, GATHER);
            let obstacle = if let Some(first) = ahead
                .or(expected.filter(|_| member.request.is_first))
                .filter(|_| yields)
            {
                Some((
                    Some(Reason::HookSlot),
                    format!("This pod goes last, after {}.", first.name),
                ))
            } else if yields && may_be_requested && self.is_ahead(gathered) {
                Some((None, "This pod goes last. Waiting for other requests.".to_owned()))
            } else if self.decision.slots.len() >= MAX_SLOTS {
                Some((
                    Some(Reason::HookSlot),
                    format!("Waiting for a slot: all {MAX_SLOTS} are taken."),
                ))
            } else if let Some(cause) = group.obstacle(&self.view, member).filter(|_| !is_exempt) {
                Some((Some(Reason::HookSlot), format!("Waiting for a slot: {cause}.")))
            } else {
                self.closed_budget(member, &taken)
                    .map(|message| (Some(Reason::Budget), message))
            };
            if let Some((reason, message)) = obstacle {
                self.decision.waiting += 1;
                self.wait(member, reason, message, None);
                ahead = ahead.or((!member.is_last).then_some(member));
                continue;
            }
            // The slot is counted even while the pod is unevaluated, so that no pod behind it is evaluated in vain.
            let slot = group.take(&self.view, member);
            for (name, _) in &member.budgets {
                *taken.entry(name.as_str()).or_default() += 1;
            }
            match self.start(slot, member) {
                Some(slot) => self.decision.slots.push(slot),
                None => ahead = ahead.or((!member.is_last).then_some(member)),
            }
        }
    }

    /// Decides at once about an active pod that needs none.
    fn needs_slot(&mut self, member: &Member, since: Timestamp) -> bool {
        if let Some(job) = &member.job {
            let mut slots = self.decision.slots.iter();
            let running = slots.find(|slot| slot.job == *job && attempt::is_acting(slot));
            match running.filter(|_| !member.request.is_escalated) {
                Some(slot) => {
                    let message = format!(
                        "Waiting for Job {job}, which prepares the eviction of {}.",
                        slot.pod
                    );
                    let until = slot.deadline.as_ref().map(|time| time.0);
                    self.wait(member, None, message, until);
                }
                None => self.complete(member, "Skipped: the hook does not wait for the pod's Job."),
            }
        } else if member.health == Health::Terminating {
            self.complete(member, "Skipped: the pod is terminating.");
        } else if !member.is_selected {
            self.complete(member, attempt::NOT_SELECTED);
        } else if self.view.selection.max_unavailable(1).is_some() {
            return true;
        } else if let Some(message) = self.await_pod(member, since) {
            self.complete(member, message);
        }
        false
    }

    /// How many disruptions of each PDB belong to pods that have a slot and that the PDB still counts as healthy.
    fn taken_disruptions(&self) -> HashMap<&'a str, usize> {
        let mut taken = HashMap::new();
        let holders = self.decision.slots.iter().filter_map(|slot| self.member(slot));
        for member in holders.filter(|one| one.health == Health::Ready) {
            for (name, _) in &member.budgets {
                *taken.entry(name.as_str()).or_default() += 1;
            }
        }
        taken
    }

    /// Why the action must not start yet. A pod that waited at its PDB after the action could get a new role meanwhile.
    fn closed_budget(&self, member: &Member, taken: &HashMap<&str, usize>) -> Option<String> {
        let request = &member.request;
        if self.view.hook.spec.action_name().is_none() || request.will_surge || request.is_escalated {
            return None;
        }
        let mut budgets = member.budgets.iter();
        let (name, _) =
            budgets.find(|(name, allowed)| *allowed <= taken.get(name.as_str()).copied().unwrap_or(0))?;
        Some(format!(
            "The hook starts when PodDisruptionBudget {name} allows a disruption."
        ))
    }

    /// Allows cancellation again where no Job runs. The end of a turn does so by itself.
    fn unlock(&mut self) {
        let running = self.decision.slots.iter().filter(|slot| attempt::runs_job(slot));
        let running: HashSet<_> = running.map(|slot| &slot.uid).collect();
        for member in self.view.members.iter().filter(|one| one.request.is_locked) {
            let waits = matches!(
                self.decision.verdicts.get(&member.uid),
                Some(Verdict::Wait { .. })
            );
            if waits && !running.contains(&member.uid) {
                self.decision.effects.push((member.uid.clone(), Effect::Unlock));
            }
        }
    }

    fn member(&self, slot: &Slot) -> Option<&'a Member> {
        self.by_uid.get(slot.uid.as_str()).copied()
    }

    fn wait(&mut self, member: &Member, reason: Option<Reason>, message: String, until: Option<Timestamp>) {
        let verdict = Verdict::Wait {
            reason,
            message,
            until,
        };
        self.decision.verdicts.insert(member.uid.clone(), verdict);
    }

    fn complete(&mut self, member: &Member, message: impl Into<String>) {
        let verdict = Verdict::Complete(message.into());
        self.decision.verdicts.insert(member.uid.clone(), verdict);
    }

    /// Whether the time is still to come. If so, the hook is decided again then.
    fn is_ahead(&mut self, at: Timestamp) -> bool {
        let is_ahead = at > self.view.now;
        if is_ahead {
            self.decision.next = Some(self.decision.next.map_or(at, |next| next.min(at)));
        }
        is_ahead
    }
}

fn after(at: Timestamp, delay: SignedDuration) -> Timestamp {
    at.checked_add(delay).unwrap_or(Timestamp::MAX)
}
