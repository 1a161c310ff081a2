//! A turn of the SDK that waits for the verdict of its workload's reconciler.

use std::sync::Mutex;

use drydock_client::interceptor::{Turn, is_turn_of};
use jiff::Timestamp;
use tokio::sync::oneshot;

use super::model::Verdict;
use crate::cache::stores::Stores;
use crate::interceptors::turns::Messages;
use crate::runtime::sync::lock;

#[derive(Debug)]
pub(super) struct Ticket {
    pub(super) turn: Turn,
    /// When the turn began, also across restarts.
    pub(super) since: Timestamp,
    interceptor: &'static str,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// `None` after the final verdict.
    done: Option<oneshot::Sender<Verdict>>,
    messages: Messages,
    is_deferred: bool,
}

impl Ticket {
    /// A ticket, and where its final verdict arrives.
    pub(super) fn new(turn: Turn, interceptor: &'static str) -> (Self, oneshot::Receiver<Verdict>) {
        let (done, verdict) = oneshot::channel();
        let ticket = Self {
            since: turn
                .activated_at()
                .filter(|_| turn.is_resumed())
                .unwrap_or_else(|| turn.now()),
            turn,
            interceptor,
            state: Mutex::new(State {
                done: Some(done),
                ..State::default()
            }),
        };
        (ticket, verdict)
    }

    /// Whether the cache still shows the turn. Until it shows the completion, the ticket stands for it.
    pub(super) fn is_valid(&self, stores: &Stores) -> bool {
        let cached = stores.requests.get(self.turn.namespace(), self.turn.pod_uid());
        cached.is_some_and(|cached| {
            cached.metadata.uid == self.turn.request().metadata.uid && is_turn_of(&cached, self.interceptor)
        })
    }

    /// Whether it has no final verdict.
    pub(super) fn is_open(&self) -> bool {
        lock(&self.state).done.is_some()
    }

    /// Whether an aborted surge has left the pod as the last available replica. A restart forgets that, which costs
    /// one more attempt at a surge.
    pub(super) fn is_deferred(&self) -> bool {
        lock(&self.state).is_deferred
    }

    pub(super) fn defer(&self) {
        lock(&self.state).is_deferred = true;
    }

    pub(super) fn report(&self, verdict: Verdict) {
        let mut state = lock(&self.state);
        let Verdict::Wait(reason, message) = verdict else {
            if let Some(done) = state.done.take() {
                done.send(verdict).ok();
            }
            return;
        };
        state.messages.report(&self.turn, reason, message);
    }
}
