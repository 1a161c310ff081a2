//! The pending decision about one pod. A *turn* is the time in which the interceptor is active for one request. A `Ticket` keeps
//! one turn in memory while the workload's reconciler decides about the pod.

use std::sync::Mutex;

use drydock_client::interceptor::{Turn, is_turn_of};
use jiff::Timestamp;
use tokio::sync::oneshot;

use super::attempts::{Failure, Setback};
use super::model::{Member, Verdict};
use crate::cache::stores::Stores;
use crate::interceptors::turns::Messages;
use crate::runtime::sync::lock;

#[derive(Debug)]
pub(super) struct Ticket {
    pub(super) turn: Turn,
    /// When the turn began, also across restarts.
    pub(super) since: Timestamp,
    interceptor: &'static str,
    /// Whether the pod had no do-not-evict annotation when this process took up the turn.
    was_unmarked: bool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// `None` after the final verdict.
    done: Option<oneshot::Sender<Verdict>>,
    messages: Messages,
    is_deferred: bool,
    kept_at: Timestamp,
    setback: Option<Setback>,
    denials: u32,
    timeouts: u32,
}

impl Ticket {
    /// Creates a pending decision, and the receiver of its final verdict.
    pub(super) fn new(
        turn: Turn,
        interceptor: &'static str,
        was_unmarked: bool,
    ) -> (Self, oneshot::Receiver<Verdict>) {
        let (done, verdict) = oneshot::channel();
        let ticket = Self {
            since: turn
                .activated_at()
                .filter(|_| turn.is_resumed())
                .unwrap_or_else(|| turn.now()),
            turn,
            interceptor,
            was_unmarked,
            state: Mutex::new(State {
                done: Some(done),
                ..State::default()
            }),
        };
        (ticket, verdict)
    }

    /// Whether the cached request still shows this turn. After the final verdict, the `Ticket` is kept as the record of the
    /// completion until the cache shows that completion.
    pub(super) fn is_valid(&self, stores: &Stores) -> bool {
        let cached = stores.requests.get(self.turn.namespace(), self.turn.pod_uid());
        cached.is_some_and(|cached| {
            cached.metadata.uid == self.turn.request().metadata.uid && is_turn_of(&cached, self.interceptor)
        })
    }

    /// Whether the final verdict is still to come.
    pub(super) fn is_open(&self) -> bool {
        lock(&self.state).done.is_some()
    }

    /// Copies the turn's in-memory state to `member`. A restart loses that state, which costs one more attempt at a surge.
    pub(super) fn annotate(&self, member: &mut Member) {
        let state = lock(&self.state);
        (member.is_deferred, member.kept_at) = (state.is_deferred, state.kept_at);
        member.setback.clone_from(&state.setback);
        member.was_unmarked = self.was_unmarked;
    }

    /// Records that an aborted surge has left the pod as the last available replica.
    pub(super) fn defer(&self) {
        lock(&self.state).is_deferred = true;
    }

    /// Records a failed attempt, and returns it.
    pub(super) fn set_back(&self, failure: Failure) -> Setback {
        let (mut guard, now) = (lock(&self.state), self.turn.now());
        let state = &mut *guard;
        let (count, since) = match (&failure, &state.setback) {
            (
                Failure::Denied(_),
                Some(Setback {
                    failure: Failure::Denied(_),
                    since,
                    ..
                }),
            ) => (&mut state.denials, *since),
            (Failure::Denied(_), _) => (&mut state.denials, now),
            (Failure::TimedOut(_), _) => (&mut state.timeouts, now),
        };
        let setback = Setback::new(failure, *count, since, now);
        *count = count.saturating_add(1);
        state.is_deferred = false;
        state.setback.insert(setback).clone()
    }

    /// Forgets the last failure, as when an attempt is under way.
    pub(super) fn resume(&self) {
        lock(&self.state).setback = None;
    }

    pub(super) fn report(&self, verdict: Verdict) {
        let mut state = lock(&self.state);
        if verdict.is_kept() {
            state.kept_at = self.turn.now();
        }
        let Verdict::Wait(reason, message) = verdict else {
            if let Some(done) = state.done.take() {
                done.send(verdict).ok();
            }
            return;
        };
        state.messages.report(&self.turn, reason, message);
    }
}
