//! The pending decisions of hooks. A *turn* is the time in which a hook is a request's active interceptor. A `Ticket` keeps one
//! turn in memory until the hook's reconciler has given its final verdict.

use std::collections::HashMap;
use std::sync::Mutex;

use drydock_client::interceptor::Turn;
use drydock_drain::node_drain::deadlines;
use jiff::{SignedDuration, Timestamp};
use tokio::sync::oneshot;

use super::model::Verdict;
use crate::interceptors::turns::Messages;
use crate::runtime::informer::ObjectKey;
use crate::runtime::sync::lock;

/// Periodic work runs at its full rate while at most this many hooks have turns.
const HOOKS_AT_FULL_RATE: i32 = 100;

#[derive(Debug)]
struct Ticket {
    turn: Turn,
    done: oneshot::Sender<String>,
    messages: Messages,
    until: Option<Timestamp>,
}

/// The pending decisions by hook, and then by the pod's UID.
#[derive(Debug, Default)]
pub(super) struct Tickets(Mutex<HashMap<ObjectKey, HashMap<String, Ticket>>>);

impl Tickets {
    /// Adds a turn. The returned receiver gets the turn's final message.
    pub(super) fn add(&self, hook: &ObjectKey, turn: &Turn) -> oneshot::Receiver<String> {
        let (done, message) = oneshot::channel();
        let ticket = Ticket {
            turn: turn.clone(),
            done,
            messages: Messages::default(),
            until: None,
        };
        let mut all = lock(&self.0);
        all.entry(hook.clone())
            .or_default()
            .insert(turn.pod_uid().to_owned(), ticket);
        message
    }

    pub(super) fn has_any(&self, hook: &ObjectKey) -> bool {
        lock(&self.0).contains_key(hook)
    }

    /// Stretches the interval of periodic work in proportion to the number of hooks with turns. A drain with ten times the hooks
    /// also lasts ten times as long, so it would otherwise cost a hundred times as much.
    pub(super) fn stretched(&self, interval: SignedDuration) -> SignedDuration {
        let hooks = i32::try_from(lock(&self.0).len()).unwrap_or(i32::MAX);
        interval.saturating_mul(hooks.max(HOOKS_AT_FULL_RATE)) / HOOKS_AT_FULL_RATE
    }

    /// The turns of a hook that still wait. Forgets the others.
    pub(super) fn open(&self, hook: &ObjectKey) -> HashMap<String, Turn> {
        let mut all = lock(&self.0);
        let Some(tickets) = all.get_mut(hook) else {
            return HashMap::new();
        };
        tickets.retain(|_, ticket| !ticket.done.is_closed());
        let turns: HashMap<_, _> = tickets
            .iter()
            .map(|(uid, one)| (uid.clone(), one.turn.clone()))
            .collect();
        if turns.is_empty() {
            all.remove(hook);
        }
        turns
    }

    /// Reports a verdict about the request with this UID. Returns when to report again, if a message was held back.
    pub(super) fn report(
        &self,
        hook: &ObjectKey,
        pod: &str,
        request: &str,
        verdict: Verdict,
    ) -> Option<Timestamp> {
        let mut all = lock(&self.0);
        let tickets = all.get_mut(hook)?;
        // The pod may have got another request since the decision.
        let ticket = tickets
            .get_mut(pod)
            .filter(|one| one.turn.request().metadata.uid.as_deref() == Some(request))?;
        match verdict {
            Verdict::Complete(message) => {
                if ticket.until.is_some() {
                    ticket.turn.expect_finish(Timestamp::UNIX_EPOCH);
                }
                tickets.remove(pod)?.done.send(message).ok();
                None
            }
            Verdict::Wait {
                reason,
                message,
                until,
            } => {
                // The hook is skipped at the request's deadline, so report no later finish time.
                let deadline = deadlines::deadline(&ticket.turn.request());
                let until = until.map(|at| deadline.map_or(at, |deadline| at.min(deadline)));
                if std::mem::replace(&mut ticket.until, until) != until {
                    // Setting a time in the past removes the expected finish time from the status.
                    ticket.turn.expect_finish(until.unwrap_or_default());
                }
                ticket.messages.report(&ticket.turn, reason, message)
            }
        }
    }
}
