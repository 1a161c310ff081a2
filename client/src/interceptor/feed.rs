//! Starts and ends turns as requests change.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use kube::{Client, ResourceExt};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tracing::Instrument;

use super::BoxError;
use super::driver::Driver;
use super::server::{Clock, Server};
use super::state::{End, State, is_turn_of};
use super::turn::Turn;
use crate::evictionrequest::EvictionRequest;

/// The namespace and name of a request.
pub(super) type Key = (Option<String>, String);

pub(super) fn key_of(request: &EvictionRequest) -> Key {
    (request.namespace(), request.name_any())
}

/// An interceptor in a program that watches requests already, and feeds it their changes. Other programs use
/// [`run`](super::run). Clones refer to the same interceptor.
#[derive(Debug, Clone)]
pub struct Feed {
    name: Arc<str>,
    is_suffix: bool,
    turns: Arc<Mutex<Turns>>,
    added: Arc<Notify>,
}

#[derive(Debug, Default)]
struct Turns {
    /// A turn that a response has ended stays until the feed catches up, so that older events do not start it again.
    all: HashMap<Key, watch::Sender<State>>,
    without_task: HashSet<Key>,
}

impl Turns {
    fn remove(&mut self, key: &Key) {
        self.without_task.remove(key);
        if let Some(state) = self.all.remove(key) {
            state.send_modify(|state| state.finish(End::Canceled));
        }
    }
}

impl Feed {
    /// The interceptor of this name. It can be fed before it runs.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self {
            name: name.into(),
            is_suffix: false,
            turns: Arc::default(),
            added: Arc::default(),
        }
    }

    /// All interceptors whose names end with `suffix`. [`Turn::interceptor`] tells them apart.
    #[must_use]
    pub fn with_suffix(suffix: &str) -> Self {
        Self {
            is_suffix: true,
            ..Self::new(suffix)
        }
    }

    /// The state of a turn that begins, if one of this feed's interceptors is to act on the request.
    fn begin(&self, request: &Arc<EvictionRequest>) -> Option<watch::Sender<State>> {
        let name = if self.is_suffix {
            let mut active = request.status.as_ref()?.active_interceptors.iter();
            active.find(|name| name.ends_with(&*self.name))?.as_str()
        } else {
            &self.name
        };
        is_turn_of(request, name).then(|| watch::Sender::new(State::new(name.into(), Arc::clone(request))))
    }

    /// Takes a request that was listed, created or changed. Does not block.
    pub fn observe(&self, request: &Arc<EvictionRequest>) {
        let key = key_of(request);
        let mut turns = self.turns();
        if let Some(state) = turns.all.get(&key) {
            let mut is_kept = true;
            state.send_modify(|state| {
                state.observe(request);
                is_kept = state.end.is_none() || state.is_ahead_of(request);
            });
            if is_kept {
                return;
            }
            turns.remove(&key);
        }
        if let Some(state) = self.begin(request) {
            turns.all.insert(key.clone(), state);
            turns.without_task.insert(key);
            self.added.notify_one();
        }
    }

    /// Takes a request that was deleted, or that a new list lacks. Does not block.
    pub fn forget(&self, request: &EvictionRequest) {
        self.turns().remove(&key_of(request));
    }

    pub(super) fn forget_all_but(&self, listed: &HashSet<Key>) {
        let mut turns = self.turns();
        let gone: Vec<_> = turns
            .all
            .keys()
            .filter(|key| !listed.contains(key))
            .cloned()
            .collect();
        for key in &gone {
            turns.remove(key);
        }
    }

    /// Calls `intercept` for each turn, until this future is dropped. A later call resumes the turns, as when
    /// leadership is won again. Without a `clock`, the server's time is learned from its responses.
    ///
    /// There is no fence before the call, so that a turn with nothing to do costs one write: the function calls
    /// [`Turn::fence`] before it changes anything.
    pub async fn run<F, Fut>(&self, client: Client, clock: Option<Clock>, intercept: F)
    where
        F: Fn(Turn) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<String, BoxError>> + Send + 'static,
    {
        let (server, intercept) = (Arc::new(Server::new(client, clock)), Arc::new(intercept));
        self.resume();
        let mut tasks = JoinSet::new();
        loop {
            for state in self.take_new() {
                let turn = Turn::new(&state, Arc::clone(&server));
                let (namespace, pod) = (turn.namespace(), turn.pod_name());
                let span = tracing::warn_span!("turn", interceptor = &*turn.interceptor(), namespace, pod);
                tasks.spawn(Driver(turn).run(Arc::clone(&intercept)).instrument(span));
            }
            tokio::select! {
                () = self.added.notified() => {}
                Some(_) = tasks.join_next() => {}
            }
        }
    }

    /// Begins all open turns anew, from what is stored: another process may have reported meanwhile.
    fn resume(&self) {
        let Turns { all, without_task } = &mut *self.turns();
        for (key, state) in all {
            state.send_modify(|state| state.finish(End::Stopped));
            let request = Arc::clone(&state.borrow().request);
            if let Some(begun) = self.begin(&request) {
                *state = begun;
                without_task.insert(key.clone());
            }
        }
    }

    fn take_new(&self) -> Vec<watch::Sender<State>> {
        let mut turns = self.turns();
        let keys = std::mem::take(&mut turns.without_task);
        keys.iter()
            .filter_map(|key| turns.all.get(key).cloned())
            .collect()
    }

    fn turns(&self) -> MutexGuard<'_, Turns> {
        self.turns.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
