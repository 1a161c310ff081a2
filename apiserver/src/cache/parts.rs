//! The state of one watch cache, shared by its reads, its watches and its feeder (the task that applies the store's events).

use drydock_storage::{Revision, Store};

use super::config::{CacheConfig, CacheLimits};
use super::error::ReadError;
use super::events::event_logs::EventLogs;
use super::events::open_watches::OpenWatches;
use super::metrics::{CheckResult, ResourceMetrics};
use super::published::PublishedRoots;
use super::repairs::RepairRequests;
use super::replay_limiter::ReplayLimiter;
use super::source::StoreSource;
use super::termination::WatchTermination;

/// The shared state of one watch cache.
pub(super) struct CacheParts<S: Store> {
    /// The resource in the store, from which the cache is filled.
    pub(super) source: StoreSource<S>,
    /// The snapshots that gets and lists read.
    pub(super) published: PublishedRoots,
    /// The event logs that watches read.
    pub(super) logs: EventLogs,
    /// How far each open watch has read, for the metrics about lagging watches.
    pub(super) watches: OpenWatches,
    /// Decides when watches end before their timeout: at shutdown, or after a reload of the cache.
    pub(super) termination: WatchTermination,
    /// Limits how many watches read old events from the store at once.
    pub(super) replays: ReplayLimiter<S::Events>,
    /// Pending requests for the feeder to recheck keys or to reload the cache.
    pub(super) repairs: RepairRequests,
    pub(super) limits: CacheLimits,
    pub(super) metrics: ResourceMetrics,
}

impl<S: Store> CacheParts<S> {
    pub(super) fn new(store: S, config: CacheConfig, random: fastrand::Rng) -> Self {
        let limits = &config.limits;
        Self {
            source: StoreSource::new(store, &config),
            published: PublishedRoots::new(limits.window),
            logs: EventLogs::new(limits.history_bytes, limits.window),
            watches: OpenWatches::new(random),
            termination: WatchTermination::new(limits.stagger),
            replays: ReplayLimiter::new(limits.replays, limits.read_wait),
            repairs: RepairRequests::default(),
            metrics: config.metrics.of(&config.resource),
            limits: config.limits,
        }
    }

    /// Ends all watches, at times spread over `window`. Watches that begin later end too. Only the first call's `window` counts.
    pub(super) fn end_watches(&self, window: std::time::Duration) {
        self.termination.shut_down(window);
        self.logs.wake_all();
    }

    /// Returns the error for a read of a compacted revision, and counts that read in the metrics.
    pub(super) fn expired(&self, requested: Revision, oldest: Revision) -> ReadError {
        self.metrics.expired.inc();
        ReadError::Expired { requested, oldest }
    }

    /// Records in the metrics that the cache was found to differ from the store.
    ///
    /// # Aborts
    /// If [`CacheLimits::abort_on_difference`] is set.
    pub(super) fn report_difference(&self) {
        self.metrics.count_check(CheckResult::Different);
        if self.limits.abort_on_difference {
            tracing::error!(
                resource = self.source.resource,
                "the cache differs from the store: the process aborts"
            );
            std::process::abort();
        }
    }
}
