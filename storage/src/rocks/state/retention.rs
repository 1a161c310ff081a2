//! Retention of history: the compaction revisions, and how far they may rise.
//!
//! The *published* compaction revisions tell readers what they can still list and watch. They rise before history is dropped, so
//! that no reader starts below them. The *durable* compaction revision follows once they are on disk; only files below it are
//! removed, since a start after a crash may find the compaction revisions as they were.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use prometheus_client::metrics::gauge::Gauge;

use super::timeline::{Keep, Timeline};
use crate::clock::{Clock, Steady};
use crate::metrics::{Metrics, gauge_value};
use crate::sync::lock;
use crate::{CompactionRevisions, Options, Revision};

/// The compaction revisions of a store and the times of its revisions.
pub(crate) struct Retention {
    keep: Keep,
    /// Where history begins: no record belongs to this revision.
    origin: Revision,
    listable_from: AtomicU64,
    watchable_from: AtomicU64,
    durable_compaction_revision: AtomicU64,
    timeline: Mutex<Timeline>,
    clock: Arc<dyn Clock>,
    steady: Steady,
    gauges: Gauges,
}

struct Gauges {
    listable_from: Gauge,
    watchable_from: Gauge,
    window_seconds: Gauge,
}

impl Retention {
    /// Begins with the compaction revisions that a start found on disk.
    pub(crate) fn new(
        options: &Options,
        origin: Revision,
        compaction_revisions: CompactionRevisions,
        mut timeline: Timeline,
        metrics: &Metrics,
    ) -> Self {
        let steady = Steady::start(&*options.clock);
        timeline.begin(steady.now_ms(&*options.clock));
        let retention = Self {
            keep: Keep {
                window: options.window,
                minimum_window: options.minimum_window,
                watchable_revisions: options.watchable_revisions,
                history_bytes: options.history_bytes,
            },
            origin,
            listable_from: AtomicU64::new(compaction_revisions.listable_from.0),
            watchable_from: AtomicU64::new(compaction_revisions.watchable_from.0),
            durable_compaction_revision: AtomicU64::new(compaction_revisions.watchable_from.0),
            timeline: Mutex::new(timeline),
            clock: Arc::clone(&options.clock),
            steady,
            gauges: Gauges {
                listable_from: metrics.listable_from.clone(),
                watchable_from: metrics.watchable_from.clone(),
                window_seconds: metrics.window_seconds.clone(),
            },
        };
        retention.observe_compaction_revisions();
        retention.observe_window();
        retention
    }

    /// Milliseconds that never go back.
    pub(crate) fn now_ms(&self) -> u64 {
        self.steady.now_ms(&*self.clock)
    }

    /// Where history begins: no record belongs to this revision.
    pub(crate) fn origin(&self) -> Revision {
        self.origin
    }

    /// The published compaction revisions.
    pub(crate) fn compaction_revisions(&self) -> CompactionRevisions {
        CompactionRevisions {
            listable_from: Revision(self.listable_from.load(Ordering::Acquire)),
            watchable_from: Revision(self.watchable_from.load(Ordering::Acquire)),
        }
    }

    /// Raises the published compaction revisions, and returns them. Called by the commit thread.
    pub(crate) fn raise(&self, wanted: CompactionRevisions) -> CompactionRevisions {
        self.listable_from
            .fetch_max(wanted.listable_from.0, Ordering::AcqRel);
        self.watchable_from
            .fetch_max(wanted.watchable_from.0, Ordering::AcqRel);
        self.observe_compaction_revisions();
        self.compaction_revisions()
    }

    /// The watchable compaction revision that no crash reverts: history below it may be removed.
    pub(crate) fn durable_compaction_revision(&self) -> Revision {
        Revision(self.durable_compaction_revision.load(Ordering::Acquire))
    }

    /// Called by the commit thread when raised compaction revisions are on disk.
    pub(crate) fn set_durable_compaction_revision(&self, compaction_revision: Revision) {
        self.durable_compaction_revision
            .fetch_max(compaction_revision.0, Ordering::AcqRel);
    }

    /// Notes that history up to `revision` grew by `bytes` just now.
    pub(crate) fn note(&self, revision: Revision, bytes: u64) {
        let now_ms = self.now_ms();
        lock(&self.timeline).note(now_ms, revision, bytes);
    }

    /// The compaction revisions that history should have now; none if it has them. Where room is short only the minimum window is
    /// kept.
    pub(crate) fn due(&self, current: Revision, room_is_short: bool) -> Option<CompactionRevisions> {
        let mut keep = self.keep;
        if room_is_short {
            keep.window = keep.window.min(keep.minimum_window);
            keep.watchable_revisions = 0;
        }
        let compaction_revisions = self.compaction_revisions();
        let wanted =
            lock(&self.timeline).compaction_revisions(self.now_ms(), current, compaction_revisions, keep);
        if wanted == compaction_revisions {
            self.trim();
            return None;
        }
        Some(wanted)
    }

    /// Forgets the times of revisions below the compaction revisions.
    pub(crate) fn trim(&self) {
        lock(&self.timeline).trim(self.compaction_revisions());
    }

    /// Sets the metric of how far back exact lists reach.
    pub(crate) fn observe_window(&self) {
        let compaction_revisions = self.compaction_revisions();
        let mut window = lock(&self.timeline).window_seconds(self.now_ms(), compaction_revisions);
        // A new or restored store has all of its history, however young: that must not look like a shortened window.
        if compaction_revisions.listable_from <= self.origin {
            window = window.max(self.keep.window.as_secs());
        }
        self.gauges.window_seconds.set(gauge_value(window));
    }

    fn observe_compaction_revisions(&self) {
        let compaction_revisions = self.compaction_revisions();
        self.gauges
            .listable_from
            .set(gauge_value(compaction_revisions.listable_from.0));
        self.gauges
            .watchable_from
            .set(gauge_value(compaction_revisions.watchable_from.0));
    }
}
