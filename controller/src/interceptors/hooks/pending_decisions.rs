//! Passes the verdicts of an EvictionHook's reconciler to the EvictionRequests (*requests*) that wait for them.
//!
//! A *turn* is the time in which a hook is a request's active interceptor. A *verdict* either keeps a request waiting, or
//! completes its turn. A `PendingHookDecision` keeps one turn in memory until the hook's reconciler has given its final verdict.

use std::collections::HashMap;
use std::sync::Mutex;

use drydock_client::interceptor::Turn;
use drydock_drain::node_drain::deadlines;
use jiff::{SignedDuration, Timestamp};
use tokio::sync::oneshot;

use super::model::HookVerdict;
use crate::interceptors::turns::MessageLimiter;
use crate::runtime::informer::ObjectKey;
use crate::runtime::sync::lock;

/// `scaled_interval` lengthens an interval only if more than this many hooks have turns.
const HOOKS_AT_FULL_RATE: i32 = 100;

#[derive(Debug)]
struct PendingHookDecision {
    turn: Turn,
    done: oneshot::Sender<String>,
    messages: MessageLimiter,
    until: Option<Timestamp>,
}

/// The pending decisions by hook, and then by the pod's UID.
#[derive(Debug, Default)]
pub(super) struct PendingHookDecisions(Mutex<HashMap<ObjectKey, HashMap<String, PendingHookDecision>>>);

impl PendingHookDecisions {
    /// Adds a turn. The returned receiver gets the turn's final message.
    pub(super) fn add(&self, hook: &ObjectKey, turn: &Turn) -> oneshot::Receiver<String> {
        let (done, message) = oneshot::channel();
        let pending = PendingHookDecision {
            turn: turn.clone(),
            done,
            messages: MessageLimiter::default(),
            until: None,
        };
        let mut all = lock(&self.0);
        all.entry(hook.clone())
            .or_default()
            .insert(turn.pod_uid().to_owned(), pending);
        message
    }

    pub(super) fn has_any(&self, hook: &ObjectKey) -> bool {
        lock(&self.0).contains_key(hook)
    }

    /// Lengthens the interval of periodic work, such as polling, if more than `HOOKS_AT_FULL_RATE` hooks have turns.
    ///
    /// The interval grows in proportion to the number of those hooks. A drain with ten times as many hooks may also last ten
    /// times as long, so with a fixed interval it would cause a hundred times as much periodic work.
    pub(super) fn scaled_interval(&self, interval: SignedDuration) -> SignedDuration {
        let hooks = i32::try_from(lock(&self.0).len()).unwrap_or(i32::MAX);
        interval.saturating_mul(hooks.max(HOOKS_AT_FULL_RATE)) / HOOKS_AT_FULL_RATE
    }

    /// The hook's turns that still wait for a final verdict, by the pod's UID. Also drops the turns that have ended.
    pub(super) fn open_turns(&self, hook: &ObjectKey) -> HashMap<String, Turn> {
        let mut all = lock(&self.0);
        let Some(pending_decisions) = all.get_mut(hook) else {
            return HashMap::new();
        };
        pending_decisions.retain(|_, pending| !pending.done.is_closed());
        let turns: HashMap<_, _> = pending_decisions
            .iter()
            .map(|(uid, one)| (uid.clone(), one.turn.clone()))
            .collect();
        if turns.is_empty() {
            all.remove(hook);
        }
        turns
    }

    /// Reports a verdict in a request's status. `pod` and `request` are UIDs. If the rate limit has held the message back,
    /// returns when to report it again.
    pub(super) fn report(
        &self,
        hook: &ObjectKey,
        pod: &str,
        request: &str,
        verdict: HookVerdict,
    ) -> Option<Timestamp> {
        let mut all = lock(&self.0);
        let pending_decisions = all.get_mut(hook)?;
        // Drop the verdict if the pod has got a new request since the decision.
        let pending = pending_decisions
            .get_mut(pod)
            .filter(|one| one.turn.request().metadata.uid.as_deref() == Some(request))?;
        match verdict {
            HookVerdict::Complete(message) => {
                if pending.until.is_some() {
                    pending.turn.expect_finish(Timestamp::UNIX_EPOCH);
                }
                pending_decisions.remove(pod)?.done.send(message).ok();
                None
            }
            HookVerdict::Wait {
                reason,
                message,
                until,
            } => {
                // An eviction normally stops waiting for the hook at the request's deadline, so report no later finish time.
                let deadline =
                    deadlines::of_interceptor(&pending.turn.request(), &pending.turn.interceptor());
                let until = until.map(|at| deadline.map_or(at, |deadline| at.min(deadline)));
                if std::mem::replace(&mut pending.until, until) != until {
                    // Setting a time in the past removes the expected finish time from the status.
                    pending.turn.expect_finish(until.unwrap_or_default());
                }
                pending.messages.report(&pending.turn, reason, message)
            }
        }
    }
}
