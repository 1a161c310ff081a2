//! The task that applies the store's events to the cache.
//!
//! Each resource has one such task, the *feeder*. It loads all objects of the resource, at the start and for each reload. Then it
//! applies events in batches: to the objects and their index, to the event history, and to the log of each *class* (the watches
//! with the same scope and selectors). After each batch it publishes the new *root* (an immutable snapshot of all objects), and
//! wakes the watches that the batch concerns.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use drydock_storage::{At, Event, EventKind, Events as _, Key, Revision, Signal, Store, StoreError, Unread};
use futures_util::FutureExt as _;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::consistency;
use super::events::history::CacheEvent;
use super::events::watch_class::WatchClass;
use super::parts::CacheParts;
use super::root::Root;

/// The most events that are applied before a new root is published.
const MAX_BATCH_EVENTS: usize = 512;

/// How often old events, old roots and idle classes are dropped.
const HOUSEKEEPING_PERIOD: Duration = Duration::from_secs(1);

/// The most undecryptable values that one check reads again, to see whether they can be decrypted by now. At most one check
/// starts per [`HOUSEKEEPING_PERIOD`].
const KEYS_PER_DECRYPTION_CHECK: usize = 4;

/// The initial and the maximum retry delay after a store error.
const BACK_OFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(5));

/// The task that fills a cache and keeps it up to date. The cache does not become ready until this task runs.
pub struct Feeder<S: Store> {
    cache: Arc<CacheParts<S>>,
    /// Classes with new events whose wake-up is postponed, because their watches were woken only recently.
    deferred_wakes: Vec<Arc<WatchClass>>,
    /// When to wake the watches of the classes in `deferred_wakes`.
    next_wake_at: Option<Instant>,
    /// Whether the next reload must expire the open watches, because the cache differs from the store or lacks objects that have
    /// become decryptable. That reload clears the flag.
    differs_from_store: bool,
    /// The task that checks whether undecryptable values can be decrypted by now. It is a separate task so that it cannot delay
    /// events: with etcd, a read may wait for a key management service.
    decryption_check: Option<AbortOnDropHandle<bool>>,
    random: fastrand::Rng,
}

/// What the feeder does after it stops reading a watch stream of the store.
enum StreamEnd {
    /// The stream ended: open another one, and continue after the last applied revision.
    Resume,
    /// Reload the whole cache: the store has compacted events that the cache needs, the cache differs from the store, or values
    /// have become decryptable.
    Reload,
}

/// The object's state before an event, as the store reports it, differs from the cached object.
struct EventContradictsCache;

impl<S: Store> Feeder<S> {
    pub(super) fn new(cache: Arc<CacheParts<S>>, random: fastrand::Rng) -> Self {
        Self {
            cache,
            deferred_wakes: Vec::new(),
            next_wake_at: None,
            differs_from_store: false,
            decryption_check: None,
            random,
        }
    }

    /// Keeps the cache up to date until `shutdown` fires; then ends all watches that are still open.
    pub async fn run(mut self, shutdown: CancellationToken) {
        let cache = Arc::clone(&self.cache);
        let random = self.random.fork();
        tokio::select! {
            () = shutdown.cancelled() => {}
            () = self.feed() => {}
            () = consistency::run_checks(&cache, random) => {}
        }
        cache.end_watches(Duration::ZERO);
    }

    async fn feed(&mut self) {
        let mut back_off = BACK_OFF.0;
        loop {
            match self.load().await {
                Ok(root) => {
                    back_off = BACK_OFF.0;
                    self.follow(root).await;
                    self.cache.metrics.rebuilds.inc();
                }
                Err(error) => {
                    tracing::warn!(
                        resource = self.cache.source.resource,
                        error = &error as &dyn std::error::Error,
                        "the cache cannot be loaded from the store"
                    );
                    tokio::time::sleep(back_off).await;
                    back_off = (back_off * 2).min(BACK_OFF.1);
                }
            }
        }
    }

    /// Loads all objects of the resource, and publishes them as a new root. The event history is emptied, because it lacks the
    /// events between the previous root and the new one.
    async fn load(&mut self) -> Result<Root, StoreError> {
        // A running decryption check is about the previously loaded values, so abort it.
        self.decryption_check = None;
        let cache = Arc::clone(&self.cache);
        let position = |revision| cache.logs.history().restart(revision);
        let root = cache.source.root(At::Latest, position).await?;
        self.log_unreadable(&root);
        let was_wrong = std::mem::take(&mut self.differs_from_store);
        self.publish_after_gap(&root, was_wrong);
        Ok(root)
    }

    fn log_corrupt_value(&self, key: &Key) {
        tracing::error!(
            resource = self.cache.source.resource,
            %key,
            "a stored value cannot be read; the unsafe delete removes it"
        );
    }

    /// Logs one line for each corrupt value. Undecryptable values share one line, because a missing encryption key can affect
    /// very many.
    fn log_unreadable(&self, root: &Root) {
        let mut sealed = 0;
        let mut first = None;
        for (key, unread) in &*root.unreadable {
            match unread {
                Unread::Corrupted => self.log_corrupt_value(key),
                Unread::Sealed(reason) => {
                    sealed += 1;
                    first.get_or_insert((key, reason));
                }
            }
        }
        if let Some((key, reason)) = first {
            tracing::error!(
                resource = self.cache.source.resource,
                sealed,
                %key,
                %reason,
                "stored values cannot be decrypted: reads of them and lists fail meanwhile"
            );
        }
    }

    /// Publishes a root that follows a gap in the event history. Open watches try to read the missed events from the store, and
    /// expire if the store has compacted those events. If `was_wrong` is set, the watches expire without trying.
    fn publish_after_gap(&self, root: &Root, was_wrong: bool) {
        let cache = &self.cache;
        cache.published.clear_past();
        let is_first = cache.published.head().is_none();
        let reloaded = (!is_first).then(Instant::now);
        cache.termination.note_reload(reloaded);
        let start_generation = || {
            if was_wrong {
                cache.termination.start_generation();
            }
        };
        // If `was_wrong` is set, start a new generation of the cache, which expires all open watches. Do it twice. The first time
        // keeps watches of the old root from continuing with the new root. The second time, after publishing, expires the watches
        // that began with the old root in between.
        start_generation();
        // Restart the class logs before publishing. Otherwise a watch could find no new events in its class log, and advance to
        // the new root without noticing the gap.
        cache.logs.restart_classes(root.position);
        cache.published.publish(root);
        start_generation();
        cache.logs.wake_all();
    }

    /// Whether an event deletes an object of which the cache has no copy, because its stored value was unreadable.
    fn deletes_unreadable(event: &Event, root: &Root) -> bool {
        event.kind == EventKind::Deleted
            && root.unreadable.contains_key(&event.key)
            && root.objects.get(event.key.as_str()).is_none()
    }

    /// Applies the deletion of an object that the cache could not read. Watches cannot be sent the object's last state, so they
    /// all end and their clients list again.
    fn apply_delete_of_unreadable(&self, key: &Key, revision: Revision, root: &mut Root) {
        let resource = self.cache.source.resource.as_str();
        tracing::warn!(resource, %key, "a value that could not be read was removed");
        root.clear_unreadable(key);
        root.revision = revision;
        root.position = self.cache.logs.history().restart(revision);
        self.publish_after_gap(root, true);
    }

    /// Appends applied events to the logs, publishes the new root, and wakes the watches concerned.
    fn publish_batch(&mut self, batch: &[Arc<CacheEvent>], root: &Root) {
        let touched = self.cache.logs.append(batch);
        self.cache.published.publish(root);
        self.wake(touched);
    }

    /// Applies the store's events after `root`. Returns when the cache has to be reloaded.
    async fn follow(&mut self, mut root: Root) {
        let mut back_off = BACK_OFF.0;
        loop {
            let source = &self.cache.source;
            match source.store.watch(&source.range, root.revision.next()).await {
                Ok(events) => {
                    let before = root.revision;
                    if let StreamEnd::Reload = self.apply_stream(events, &mut root).await {
                        return;
                    }
                    if root.revision > before {
                        back_off = BACK_OFF.0;
                    }
                }
                Err(StoreError::Compacted { .. }) => return,
                Err(error) => tracing::warn!(
                    resource = self.cache.source.resource,
                    error = &error as &dyn std::error::Error,
                    "the store cannot be watched"
                ),
            }
            tokio::time::sleep(back_off).await;
            back_off = (back_off * 2).min(BACK_OFF.1);
        }
    }

    async fn apply_stream(&mut self, mut events: S::Events, root: &mut Root) -> StreamEnd {
        let cache = Arc::clone(&self.cache);
        let mut housekeeping = tokio::time::interval(HOUSEKEEPING_PERIOD);
        housekeeping.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        loop {
            let wake_at = self.next_wake_at;
            tokio::select! {
                signal = events.next() => {
                    if let ControlFlow::Break(end) = self.apply_batch(signal, &mut events, root) {
                        return end;
                    }
                }
                () = tokio::time::sleep_until(wake_at.unwrap_or_else(Instant::now)), if wake_at.is_some() => {
                    self.next_wake_at = None;
                    let deferred = std::mem::take(&mut self.deferred_wakes);
                    self.wake(deferred);
                }
                _ = housekeeping.tick() => {
                    self.do_housekeeping();
                    self.start_decryption_check(root);
                }
                is_decryptable = Self::decryption_check_ended(&mut self.decryption_check) => {
                    if is_decryptable {
                        tracing::info!(
                            resource = self.cache.source.resource,
                            "values can be decrypted again: the cache is reloaded"
                        );
                        // Expire the open watches at the reload, because their clients may lack the objects that were
                        // undecryptable.
                        self.differs_from_store = true;
                        return StreamEnd::Reload;
                    }
                }
                () = cache.repairs.key_check_requested() => self.check_suspects(root).await,
                () = cache.repairs.reload_requested() => {
                    self.differs_from_store = true;
                    return StreamEnd::Reload;
                }
            }
        }
    }

    /// Applies `first` and further signals (events or progress notifications) that are ready, up to `MAX_BATCH_EVENTS` events.
    /// Then publishes them together.
    fn apply_batch(
        &mut self,
        first: Option<Signal>,
        stream: &mut S::Events,
        root: &mut Root,
    ) -> ControlFlow<StreamEnd> {
        let mut batch = Vec::new();
        let mut flow = ControlFlow::Continue(());
        let mut before = root.revision;
        let mut signal = Some(first);
        while let Some(next) = signal {
            match next {
                Some(Signal::Change(event)) if event.revision > root.revision => {
                    let revision = event.revision;
                    if Self::deletes_unreadable(&event, root) {
                        if root.revision > before {
                            self.publish_batch(&std::mem::take(&mut batch), root);
                        }
                        self.apply_delete_of_unreadable(&event.key, revision, root);
                        before = revision;
                        signal = stream.next().now_or_never();
                        continue;
                    }
                    root.revision = revision;
                    let Ok(event) = self.apply(event, root) else {
                        // Reload without publishing the earlier events of this batch, since they may build on a wrong state.
                        self.differs_from_store = true;
                        return ControlFlow::Break(StreamEnd::Reload);
                    };
                    batch.push(event);
                }
                // Skip an event whose revision has already been applied, in case the store repeats it.
                Some(Signal::Change(_)) => {}
                Some(Signal::Progress(revision)) => root.revision = root.revision.max(revision),
                Some(Signal::Compacted(_)) => flow = ControlFlow::Break(StreamEnd::Reload),
                None => flow = ControlFlow::Break(StreamEnd::Resume),
            }
            let is_full = batch.len() >= MAX_BATCH_EVENTS || flow.is_break();
            signal = if is_full {
                None
            } else {
                stream.next().now_or_never()
            };
        }
        if root.revision > before {
            self.publish_batch(&batch, root);
        }
        flow
    }

    fn apply(&mut self, event: Event, root: &mut Root) -> Result<Arc<CacheEvent>, EventContradictsCache> {
        self.check(&event, root)?;
        let Event { key, new, .. } = event;
        root.clear_unreadable(&key);
        let metrics = &self.cache.metrics;
        // Reuse the cached object's key, so that all versions of the object and its index entries share one allocation.
        let key = root
            .objects
            .get(key.as_str())
            .map_or(key, |before| before.key().clone());
        let new = new.map(|entry| Arc::new(self.cache.source.object(key.clone(), entry)));
        let old = root.set(&key, new.as_ref());
        match (&old, &new) {
            (None, _) => metrics.created.inc(),
            (Some(_), Some(_)) => metrics.updated.inc(),
            (Some(_), None) => metrics.deleted.inc(),
        };
        let history = self.cache.logs.history();
        let event = history.event(root.position, root.revision, old, new, Instant::now());
        root.position += 1;
        Ok(event)
    }

    /// Checks that the cached object is the state that the event replaces.
    fn check(&self, event: &Event, root: &Root) -> Result<(), EventContradictsCache> {
        let cached = root.objects.get(event.key.as_str());
        let cached = cached.map(|object| object.modified());
        // If the event has no old value, its kind still says whether the object existed.
        let continues = match (event.kind, &event.old) {
            (EventKind::Created, _) => cached.is_none(),
            (_, Some(old)) => cached == Some(old.modified),
            (_, None) => cached.is_some(),
        };
        if continues {
            return Ok(());
        }
        let resource = self.cache.source.resource.as_str();
        tracing::error!(
            resource,
            key = %event.key,
            kind = ?event.kind,
            ?cached,
            expected = ?event.old.as_ref().map(|old| old.modified),
            "an event contradicts the cache, which is reloaded"
        );
        self.cache.report_difference();
        Err(EventContradictsCache)
    }

    /// Rereads the keys that other tasks have reported as unreadable, and records in `root` those that the store confirms as
    /// unreadable. Publishes `root` if that adds a key.
    async fn check_suspects(&self, root: &mut Root) {
        let before = root.unreadable.len();
        for key in self.cache.repairs.take_suspects() {
            let read = self.cache.source.store.get(&key).await;
            let unread = read.err().as_ref().and_then(Unread::of);
            if let Some(unread) = unread
                && !root.unreadable.contains_key(&key)
            {
                match &unread {
                    Unread::Corrupted => self.log_corrupt_value(&key),
                    Unread::Sealed(reason) => tracing::error!(
                        resource = self.cache.source.resource,
                        %key,
                        %reason,
                        "a stored value can no longer be decrypted"
                    ),
                }
                Arc::make_mut(&mut root.unreadable).insert(key, unread);
            }
        }
        if root.unreadable.len() > before {
            self.cache.published.publish(root);
        }
    }

    /// Starts a task that reads a few undecryptable values again, to detect that the store has been given their encryption key.
    fn start_decryption_check(&mut self, root: &Root) {
        if self.decryption_check.is_some() {
            return;
        }
        let undecryptable: Vec<&Key> = root
            .unreadable
            .iter()
            .filter(|(_, unread)| matches!(unread, Unread::Sealed(_)))
            .map(|(key, _)| key)
            .collect();
        if undecryptable.is_empty() {
            return;
        }
        let from = self.random.usize(..undecryptable.len());
        let tried = undecryptable.iter().cycle().skip(from);
        let tried: Vec<Key> = tried
            .take(KEYS_PER_DECRYPTION_CHECK.min(undecryptable.len()))
            .map(|key| (*key).clone())
            .collect();
        let cache = Arc::clone(&self.cache);
        self.decryption_check = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            for key in &tried {
                if cache.source.store.get(key).await.is_ok() {
                    return true;
                }
            }
            false
        })));
    }

    /// Waits for the decryption check to end, or for ever if none is running. Returns whether a value could be decrypted. Cancel
    /// safe.
    async fn decryption_check_ended(check: &mut Option<AbortOnDropHandle<bool>>) -> bool {
        let Some(running) = check else {
            return std::future::pending().await;
        };
        let ended = running.await;
        *check = None;
        // If the check panicked, assume that no value could be decrypted. A later check tries again.
        ended.unwrap_or(false)
    }

    fn wake(&mut self, classes: Vec<Arc<WatchClass>>) {
        let now = Instant::now();
        for class in classes {
            if let Some(due) = class.wake(now) {
                self.next_wake_at = Some(self.next_wake_at.map_or(due, |wake_at| wake_at.min(due)));
                self.deferred_wakes.push(class);
            }
        }
    }

    /// Drops old events, old roots and idle classes, and updates the metrics.
    fn do_housekeeping(&self) {
        let cache = &self.cache;
        let metrics = &cache.metrics;
        let now = Instant::now();
        let history = cache.logs.history();
        let sizes = cache.logs.trim(now);
        metrics.classes.set(as_gauge(sizes.classes));
        metrics.history_bytes.set(as_gauge(sizes.bytes));
        metrics
            .history_seconds
            .set(as_gauge(history.window(now).as_secs()));
        let roots = cache.published.prune(now, history.compaction_revision());
        metrics.roots.set(as_gauge(roots));
        if let Some(root) = cache.published.newest() {
            metrics.objects.set(as_gauge(root.objects.count()));
            metrics.object_bytes.set(as_gauge(root.objects.bytes()));
            metrics.unreadable.set(as_gauge(root.unreadable.len()));
        }
        let applied = cache.published.applied();
        let lags = cache.watches.lags(history, applied, now);
        let lagging = lags.iter().filter(|lag| **lag > 0).count();
        metrics.watchers_lagging.set(as_gauge(lagging));
        for lag in lags {
            #[expect(clippy::cast_precision_loss, reason = "a measurement, far below 2^52")]
            metrics.watcher_lag_revisions.observe(lag as f64);
        }
    }
}

fn as_gauge(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}
