//! Maintains the history of drains and writes it to its `ConfigMap`, while this controller replica holds the recorder's Lease.
//!
//! The [`Observer`] runs in every replica, and turns changes of pods into *observations*, which the recorder adds to the history.

use std::collections::{HashMap, HashSet};

use drydock_drain::history::{
    DrainerStopDetector, HEARTBEAT, HarmEvent, History, PodObservation, UnreadableHistory,
    WATERMARK_ANNOTATION, Watermark, WorkloadRef,
};
use futures_util::future::join_all;
use jiff::{SignedDuration, Timestamp};
use kube::Client;
use serde_json::json;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::config_map::{Error, HistoryConfigMap};
use super::observer::{CAPACITY, Observer, TICK};
use super::{metrics, owners};
use crate::runtime::events::{EventContent, node_reference};
use crate::runtime::lease_fence::LeaseFence;

/// How long after a successful write the next periodic write may follow. One second is added for every [`BYTES_PER_SECOND`] bytes
/// that were written.
const WRITE_INTERVAL: SignedDuration = SignedDuration::from_secs(2);
const BYTES_PER_SECOND: usize = 64 * 1024;
/// The time until a failed write is repeated.
const RETRY_INTERVAL: SignedDuration = SignedDuration::from_secs(10);
/// How often the recorder checks whether another client has changed the `ConfigMap`.
const CHECK_INTERVAL: SignedDuration = SignedDuration::from_secs(10);
/// How often the scale of a workload without pods is read.
const SCALE_READ_INTERVAL: SignedDuration = SignedDuration::from_secs(10);
/// Limits two things in each tick: the checks of workloads without pods, and the Events about workloads.
const CALLS_PER_TICK: usize = 10;
const ACTION: &str = "Record";

type Annotations = Vec<(String, String)>;

/// The Lease's annotation with the watermark, which says up to when the stored history is complete.
pub(super) fn annotation(watermark: &Watermark) -> Annotations {
    vec![(WATERMARK_ANNOTATION.to_owned(), json!(watermark).to_string())]
}

pub(super) struct Recorder<'a> {
    observer: &'a Observer,
    host: &'a Client,
    config_map: HistoryConfigMap,
    history: History,
    /// Whether the stored history has been loaded into `history`. Until then `history` is used only to emit Events, and is not
    /// written.
    has_loaded_stored: bool,
    has_changed: bool,
    /// The observations that were taken from the observer and are not written yet. They go back to the observer when this replica
    /// gives up the Lease.
    unsaved: Vec<PodObservation>,
    /// The time since which `unsaved` is complete. An earlier change of the history may be neither written nor in `unsaved`,
    /// because `unsaved` is cleared when it is full, and cannot hold a drainer's stop.
    unsaved_since: Timestamp,
    /// When the last write was tried, and how long after that the next may follow.
    written: (Timestamp, SignedDuration),
    /// When the `ConfigMap` was last checked for changes by other clients.
    checked: Timestamp,
    scale_read_at: HashMap<WorkloadRef, Timestamp>,
    stop_detector: DrainerStopDetector,
    /// The Lease's annotations.
    annotations: watch::Sender<Annotations>,
    /// The error of the last write, kept so that a repeated error is logged only once.
    failure: Option<String>,
}

impl<'a> Recorder<'a> {
    pub(super) fn new(observer: &'a Observer, host: &'a Client) -> Self {
        observer.tick(false);
        let mut state = observer.state();
        state.have_hooks_changed = true;
        let since = state
            .complete_since
            .unwrap_or_else(|| observer.context.clock.now());
        Self {
            observer,
            host,
            config_map: HistoryConfigMap::new(host, &observer.namespace),
            history: History::beginning(since),
            has_loaded_stored: false,
            has_changed: true,
            unsaved: Vec::new(),
            unsaved_since: since,
            written: Default::default(),
            checked: Timestamp::default(),
            scale_read_at: HashMap::new(),
            stop_detector: DrainerStopDetector::default(),
            annotations: watch::Sender::default(),
            failure: None,
        }
    }

    /// Makes the recorder publish, in these annotations of its Lease, up to when the stored history is complete.
    pub(super) fn with_watermark(self, annotations: watch::Sender<Annotations>) -> Self {
        Self { annotations, ..self }
    }

    fn now(&self) -> Timestamp {
        self.observer.context.clock.now()
    }

    /// Records until cancelled, or until the watch of pods or nodes is unavailable. Writes only while `fence` shows that this
    /// replica still holds the Lease.
    pub(super) async fn run(mut self, fence: &LeaseFence, cancel: &CancellationToken) {
        let recording = async {
            self.take_over().await;
            while self.observer.why_cannot_record().is_none() {
                self.step(fence).await;
                tokio::time::sleep(TICK).await;
            }
        };
        cancel.run_until_cancelled(Box::pin(recording)).await;
        self.observer.tick(true);
        self.collect();
        if self.has_loaded_stored {
            self.write(fence).await;
        }
        self.return_unsaved();
    }

    /// Returns the unwritten observations to the observer.
    fn return_unsaved(&mut self) {
        let mut state = self.observer.state();
        for observation in self.unsaved.drain(..).rev() {
            state.observations.push_front(observation);
        }
        state.record_gap(self.unsaved_since);
    }

    /// Loads the history that the previous recorder has stored. If that fails, the first write tries again.
    pub(super) async fn take_over(&mut self) {
        self.read().await.ok();
    }

    async fn read(&mut self) -> Result<(), Error> {
        let read = self.config_map.read().await?;
        // Only the first read loads the stored history. Afterwards the copy in memory wins, so the next write repairs what other
        // clients have removed or corrupted.
        if !std::mem::replace(&mut self.has_loaded_stored, true) {
            match read {
                Ok(stored) => {
                    self.history = stored;
                    self.return_unsaved();
                    self.observer
                        .state()
                        .observations
                        .retain(|one| !self.history.contains(one));
                }
                Err(UnreadableHistory::Empty) => {}
                Err(error) => {
                    tracing::warn!(%error, "the history begins anew");
                    self.history.replaces_corrupted = true;
                }
            }
        }
        Ok(())
    }

    pub(super) async fn step(&mut self, fence: &LeaseFence) {
        let empty = self.collect();
        self.check_vanished_hooks();
        self.check_empty_workloads(empty).await;
        self.publish_harm_events().await;
        let now = self.now();
        for increment in self.history.take_outage_increments(now) {
            metrics::count(&self.observer.context.metrics, increment);
        }
        if !self.has_changed && now.duration_since(self.checked).abs() >= CHECK_INTERVAL {
            (self.checked, self.has_changed) = (now, self.config_map.is_modified().await);
        }
        let (at, interval) = self.written;
        let age = self.now().duration_since(at).abs();
        if age >= HEARTBEAT || (self.has_changed && age >= interval) {
            self.write(fence).await;
        }
        if let Some(version) = self.config_map.version().filter(|_| !self.has_changed) {
            self.annotations.send_replace(annotation(&Watermark {
                resource_version: version.to_owned(),
                until: self.history.observed_until,
            }));
        }
    }

    /// Records what the observer has seen. Returns the workloads that are down and have no pod.
    fn collect(&mut self) -> Vec<WorkloadRef> {
        let now = self.now();
        let nodes = self.observer.progress(now);
        let mut state = self.observer.state();
        if let Some(since) = state.complete_since {
            // If a gap in the observations was noticed late, move `observed_until` back to the gap's start. Skip that if a
            // recorder has written since the gap was noticed, because that recorder had its own chance to notice it.
            if let Some((missed, shown)) = state.late_gap.take_if(|_| self.has_loaded_stored)
                && self.history.observed_until <= shown
            {
                self.history.observed_until = self.history.observed_until.min(missed);
            }
            self.has_changed |= self.history.observe(since, state.complete_until);
        }
        self.unsaved.extend(state.observations.iter().cloned());
        if self.unsaved.len() > CAPACITY {
            (self.unsaved, self.unsaved_since) = (Vec::new(), now);
        }
        self.has_changed |= self.history.add_all(state.observations.drain(..));
        // Advance the history's resource version to that of the last relist of pods. Another replica's watch may have lasted
        // longer, and shown the same pods leaving. That replica would otherwise record them again when it takes over.
        self.history.revision = self
            .history
            .revision
            .max(state.take_listed_revision().unwrap_or_default());
        self.has_changed |= self.history.update_drains(&nodes, &state.occupancy, now);
        for (drain, stop) in self.stop_detector.observe(&nodes, &state.occupancy, now) {
            if self.history.add_stop(&drain, &stop, now) {
                let warning = EventContent::warning(
                    stop.reason(),
                    ACTION,
                    stop.message(&drain.node, &drain.drainer, false),
                );
                self.observer
                    .context
                    .events
                    .publish(&node_reference(&drain.node), warning);
                (self.has_changed, self.unsaved_since) = (true, now);
            }
        }
        let (has_changed, mut empty) = self.history.end_recovered_outages(&state.availability);
        self.has_changed |= has_changed;
        let services = &self.observer.context.stores.services;
        let (is_watched, is_forbidden) = (services.unavailable().is_none(), services.is_forbidden());
        self.has_changed |= self.history.observe_services(is_watched, is_forbidden, now);
        // Until the Services are listed, each would count as deleted.
        if services.is_synced() {
            let trackers = (&state.endpoints, &state.availability, &state.hooks);
            let (has_changed, more) = self.history.settle_service_gaps(trackers, now);
            self.has_changed |= has_changed;
            empty.extend(more);
        }
        empty
    }

    /// Checks whether workloads without pods should still have any, beginning with those that were checked least recently.
    async fn check_empty_workloads(&mut self, mut empty: Vec<WorkloadRef>) {
        let (now, stores, host) = (self.now(), &self.observer.context.stores, self.host);
        let current: HashSet<_> = empty.iter().collect();
        self.scale_read_at
            .retain(|workload, _| current.contains(workload));
        empty.retain(|one| {
            self.scale_read_at
                .get(one)
                .is_none_or(|at| now.duration_since(*at) >= SCALE_READ_INTERVAL)
        });
        empty.sort_by_cached_key(|workload| self.scale_read_at.get(workload).copied());
        empty.truncate(CALLS_PER_TICK);
        let answers = join_all(
            empty
                .iter()
                .map(|workload| owners::wants_replicas(host, stores, workload)),
        )
        .await;
        for (workload, wanted) in empty.into_iter().zip(answers) {
            self.has_changed |= self.history.record_wants_replicas(&workload, wanted, now);
            self.scale_read_at.insert(workload, now);
        }
    }

    async fn publish_harm_events(&mut self) {
        let harm_events = self.history.take_due_events(CALLS_PER_TICK);
        self.has_changed |= !harm_events.is_empty();
        let (host, events) = (self.host, &self.observer.context.events);
        let publish = |mut notice: HarmEvent| async move {
            if notice.regarding.uid.is_none() {
                notice.regarding.uid = owners::uid(host, &notice.workload).await;
            }
            events.publish(
                &notice.regarding,
                EventContent::warning(notice.reason, ACTION, notice.note),
            );
        };
        join_all(harm_events.into_iter().map(publish)).await;
    }

    /// Reports the EvictionHooks and EvictionInterceptors that have vanished while drydock-apiserver was unavailable, or
    /// together with its store.
    fn check_vanished_hooks(&mut self) {
        let (now, context) = (self.now(), &self.observer.context);
        let (stores, inventory) = (&context.stores, &mut self.history.inventory);
        if stores.hooks.failure().is_some() || stores.interceptors.failure().is_some() {
            self.has_changed |= inventory.record_outage();
            return;
        }
        // Until the namespaces are listed, each lost hook would count as deleted with its namespace.
        if !stores.namespaces.is_synced() {
            return;
        }
        let (mut state, store) = (self.observer.state(), self.observer.store_id.get());
        let is_due = inventory.is_comparison_due(store.as_deref()) || state.have_hooks_changed;
        let Some(present) = is_due.then(|| self.observer.hook_names()).flatten() else {
            return;
        };
        state.have_hooks_changed = false;
        let deleted = std::mem::take(&mut state.deleted_hooks);
        let is_deleted = |name: &str| {
            let is_gone = |(namespace, _)| stores.namespaces.get("", namespace).is_none();
            deleted.contains(name) || name.split_once('/').is_some_and(is_gone)
        };
        let before = inventory.clone();
        let is_lost = inventory.compare(&present, store, is_deleted, now);
        self.has_changed |= inventory.must_replace(&before);
        if let Some(loss) = inventory.loss.as_ref().filter(|_| is_lost) {
            tracing::error!("{}", loss.message());
            if let Some(regarding) = &self.config_map.reference {
                context.events.publish(
                    regarding,
                    EventContent::warning("StoreLost", ACTION, loss.message()),
                );
            }
        }
    }

    async fn write(&mut self, fence: &LeaseFence) {
        let now = self.now();
        self.written = (now, RETRY_INTERVAL);
        let mut written = self.try_write(fence, now).await;
        // Another client has edited or replaced the `ConfigMap`. Retry at once: this may be the last write before this replica
        // gives up the Lease, and this replica may have the only complete copy of the history.
        if matches!(&written, Err(Error::Api(error)) if error.is_conflict() || error.is_not_found()) {
            written = self.try_write(fence, now).await;
        }
        self.has_changed |= written.is_err();
        let failure = written.err().map(|error| error.to_string());
        if let Some(error) = failure.as_ref().filter(|_| failure != self.failure) {
            tracing::warn!(
                error,
                "the history of drains cannot be written; drains are not affected"
            );
        }
        self.failure = failure;
    }

    async fn try_write(&mut self, fence: &LeaseFence, now: Timestamp) -> Result<(), Error> {
        let read = if self.config_map.is_current() {
            Ok(())
        } else {
            self.read().await
        };
        // Compact even if the read has failed, because compaction also bounds the history's memory.
        let data = self.history.compact(now);
        read?;
        if fence.is_open() {
            self.config_map.write(&data).await?;
            (self.unsaved, self.unsaved_since) = (Vec::new(), self.history.observed_until);
            let size: usize = data.values().map(String::len).sum();
            let longer = SignedDuration::from_secs((size / BYTES_PER_SECOND).try_into().unwrap_or_default());
            (self.written, self.has_changed) = ((now, WRITE_INTERVAL + longer), false);
        }
        Ok(())
    }
}
