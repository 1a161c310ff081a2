//! State shared by all watches of one API server: whether the server is back after an outage, and whether the caches have caught
//! up with it.
//!
//! Each watch and each failed reconcile has its own backoff. Without this shared state they would resume one by one after an
//! outage, as their backoffs end. After the server is restored from a backup, controllers would then compare relisted kinds with
//! kinds that are still cached from before the restore.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::runtime::informer::watch_health::{READY_GRACE, RESUME_TIME, WatchHealth};
use crate::runtime::sync::lock;

const CATCH_UP_POLL: Duration = Duration::from_millis(50);

/// Whether the process can act without knowing the objects of a kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WatchImportance {
    /// The process cannot act without this kind.
    Essential,
    /// The process can act without this kind.
    Optional,
}

type Handler = Box<dyn Fn() + Send + Sync>;

/// The state of one server, as its watches see it.
#[derive(Default)]
pub struct ServerRecovery {
    state: Mutex<State>,
    returns: watch::Sender<()>,
    handlers: Mutex<Vec<Handler>>,
}

impl std::fmt::Debug for ServerRecovery {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Recovery").field(&self.state).finish()
    }
}

#[derive(Debug, Default)]
struct State {
    is_unavailable: bool,
    returned_at: Option<Instant>,
    /// When a watch first got `410 Gone`. Cleared when `catching_up` finds that the caches have caught up.
    expired_at: Option<Instant>,
    watches: Vec<(Arc<WatchHealth>, WatchImportance)>,
}

impl ServerRecovery {
    pub(crate) fn add_watch(&self, health: Arc<WatchHealth>, importance: WatchImportance) {
        lock(&self.state).watches.push((health, importance));
    }

    /// Calls `handler` whenever the server is back after an outage. The handler must not block.
    pub fn on_return(&self, handler: impl Fn() + Send + Sync + 'static) {
        lock(&self.handlers).push(Box::new(handler));
    }

    /// Waits until the server is next found to be back.
    pub(crate) async fn returned(&self) {
        // This cannot fail, since the sender lives as long as `self`.
        self.returns.subscribe().changed().await.ok();
    }

    /// Records that a watch has found the server unavailable.
    pub(crate) fn unavailable(&self) {
        lock(&self.state).is_unavailable = true;
    }

    /// Records that the server has accepted a watch. The first such call after an outage wakes the watches that wait in
    /// `returned`, and calls the `on_return` handlers.
    pub(crate) fn succeeded(&self) {
        if std::mem::take(&mut lock(&self.state).is_unavailable) {
            lock(&self.state).returned_at = Some(Instant::now());
            self.returns.send_replace(());
            lock(&self.handlers).iter().for_each(|handler| handler());
        }
    }

    /// Records that a watch got `410 Gone`. The server may have been restored from a backup, which would make every cache wrong.
    pub(crate) fn expired(&self) {
        lock(&self.state).expired_at.get_or_insert_with(Instant::now);
    }

    /// For how long the caches have been catching up with the server after a 410. `None` once no watch is listing or failing. A
    /// failing watch of an optional kind counts only until `READY_GRACE` has passed since the 410.
    pub fn catching_up(&self) -> Option<Duration> {
        let mut state = lock(&self.state);
        let lasting = state.expired_at?.elapsed();
        let is_awaited = |(health, importance): &(Arc<WatchHealth>, WatchImportance)| {
            let may_return = *importance == WatchImportance::Essential || lasting < READY_GRACE;
            health.is_listing() || (may_return && health.failure().is_some())
        };
        if !state.watches.iter().any(is_awaited) {
            state.expired_at = None;
        }
        state.expired_at.map(|_| lasting)
    }

    /// How long the most stalled of the running lists has made no progress; `None` if no watch is listing. A pause shorter than
    /// `READY_GRACE` counts as zero, unless the watch is also failing.
    pub fn list_stall(&self) -> Option<Duration> {
        let state = lock(&self.state);
        let lists = state.watches.iter().filter(|(health, _)| health.is_listing());
        lists
            .map(|(health, _)| health.stall().map_or(Duration::ZERO, |stall| stall.lasting))
            .max()
    }

    /// Waits until the caches are no longer [catching up](Self::catching_up). Just after an outage, first gives every watch time
    /// to resume, because one of them may still get `410 Gone`.
    pub async fn until_current(&self) {
        let resumed = lock(&self.state).returned_at.map(|at| at + RESUME_TIME);
        if let Some(resumed) = resumed.filter(|at| Instant::now() < *at) {
            tokio::time::sleep_until(resumed).await;
        }
        while self.catching_up().is_some() {
            tokio::time::sleep(CATCH_UP_POLL).await;
        }
    }
}

#[cfg(test)]
mod tests;
