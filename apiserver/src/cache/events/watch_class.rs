//! Finds the watches that an event concerns.
//!
//! Watches with the same scope and selectors form a *class*: a thousand identical informers are one class. Indexes find the
//! classes that an event may concern. The event is matched once against each of those classes, and is recorded in the log of each
//! class that it matches.
//!
//! A log entry has 16 bytes: the event's *position* (its sequence number in the event history), and its watch event type for that
//! class. Each watch is a cursor into its class's log. A watch packs encoded events (*frames*) into a *packed buffer*, which
//! other watches of the class can reuse.
//!
//! A class log is complete from position `covered_from` on. A watch at an earlier position reads the event history instead. The
//! class log and the history use the same positions, so a watch that switches between them neither skips nor repeats an event.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use drydock_storage::Revision;
use tokio::sync::watch;
use tokio::time::Instant;

use super::encode_once::{EncoderId, WatchKind};
use super::history::{CacheEvent, FirstEventTimes};
use crate::cache::objects::object::IndexKey;
use crate::cache::objects::selection::{Scope, Selection};

/// How long a class without watches is kept, for informers that reconnect.
const IDLE_CLASS_TTL: Duration = Duration::from_secs(10);

/// The minimum time between two wake-ups of a class, per watch in the class: 1 ms for 50 watches. With many watches, waking them
/// costs more than handling an event, so events accumulate between wake-ups.
const WAKE_INTERVAL_PER_WATCH: Duration = Duration::from_micros(20);

/// The longest that a wake-up is delayed, however many watches the class has.
const MAX_WAKE_INTERVAL: Duration = Duration::from_millis(50);

/// How many packed buffers a class keeps for its watches to share.
const MAX_SHARED_BUFFERS: usize = 4;

/// The limit on the entries of one class log is never lower than this, however many classes share the memory budget.
const MIN_ENTRIES: usize = 32;

/// An event in a class log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ClassLogEntry {
    pub(crate) position: u64,
    pub(crate) kind: WatchKind,
}

/// A packed buffer, which other watches of the class can send if they have the same encoder and the same next event.
#[derive(Debug, Clone)]
pub(crate) struct SharedBuffer {
    pub(crate) encoder: EncoderId,
    /// The position of its first event.
    pub(crate) from: u64,
    /// The position of its last event.
    pub(crate) last: u64,
    pub(crate) last_revision: Revision,
    /// When its first event of each kind entered the cache.
    pub(crate) first_event_times: FirstEventTimes,
    pub(crate) bytes: Bytes,
}

impl SharedBuffer {
    fn weight(&self) -> u64 {
        u64::try_from(size_of::<Self>() + self.bytes.len()).unwrap_or(u64::MAX)
    }
}

/// The packed buffers of a class. The buffers of all classes count towards one memory budget.
#[derive(Debug)]
struct SharedBuffers {
    list: VecDeque<SharedBuffer>,
    total_bytes: Arc<AtomicU64>,
    /// The most that all classes together may hold, in bytes.
    budget: u64,
}

impl SharedBuffers {
    fn push(&mut self, buffer: SharedBuffer) {
        let is_same = |other: &SharedBuffer| other.encoder == buffer.encoder && other.from == buffer.from;
        self.remove(is_same);
        if self.list.len() >= MAX_SHARED_BUFFERS
            && let Some(oldest) = self.list.pop_front()
        {
            self.total_bytes.fetch_sub(oldest.weight(), Ordering::Relaxed);
        }
        // Do not keep the buffer if it would exceed the budget. Each watch then packs its own.
        let weight = buffer.weight();
        if self.total_bytes.fetch_add(weight, Ordering::Relaxed) + weight > self.budget {
            self.total_bytes.fetch_sub(weight, Ordering::Relaxed);
        } else {
            self.list.push_back(buffer);
        }
    }

    fn remove(&mut self, is_removed: impl Fn(&SharedBuffer) -> bool) {
        let total_bytes = &self.total_bytes;
        self.list.retain(|buffer| {
            let is_removed = is_removed(buffer);
            if is_removed {
                total_bytes.fetch_sub(buffer.weight(), Ordering::Relaxed);
            }
            !is_removed
        });
    }

    fn clear(&mut self) {
        self.remove(|_| true);
    }
}

impl Drop for SharedBuffers {
    fn drop(&mut self) {
        self.clear();
    }
}

/// The result of reading a class log from a watch's position (its cursor).
#[derive(Debug)]
pub(crate) enum ClassLogRead {
    /// Entries at and after the cursor; never empty.
    Entries(Vec<ClassLogEntry>),
    /// The frames of the next entries, already packed by another watch.
    Buffer(SharedBuffer),
    /// The log has no entries at or after the cursor.
    Nothing,
    /// The log begins after the cursor, at this position.
    CoveredFrom(u64),
}

/// All watches with the same scope and selectors, and the log that they share.
#[derive(Debug)]
pub(crate) struct WatchClass {
    pub(crate) selection: Selection,
    log: Mutex<ClassLog>,
    wake: watch::Sender<u64>,
    watchers: AtomicUsize,
}

#[derive(Debug)]
struct ClassLog {
    covered_from: u64,
    entries: VecDeque<ClassLogEntry>,
    buffers: SharedBuffers,
    /// Entries were added since the watches were last woken.
    has_new_entries: bool,
    woken_at: Option<Instant>,
    idle_since: Option<Instant>,
}

impl WatchClass {
    fn new(selection: Selection, covered_from: u64, buffers: SharedBuffers) -> Self {
        Self {
            selection,
            log: Mutex::new(ClassLog {
                covered_from,
                entries: VecDeque::new(),
                buffers,
                has_new_entries: false,
                woken_at: None,
                idle_since: None,
            }),
            wake: watch::Sender::new(0),
            watchers: AtomicUsize::new(0),
        }
    }

    fn log(&self) -> MutexGuard<'_, ClassLog> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Reads the log from position `next` on: at most `max` entries, or a buffer that another watch has packed for `encoder`.
    pub(crate) fn take(&self, next: u64, encoder: EncoderId, max: usize) -> ClassLogRead {
        let log = self.log();
        if next < log.covered_from {
            return ClassLogRead::CoveredFrom(log.covered_from);
        }
        let start = log.entries.partition_point(|entry| entry.position < next);
        let Some(first) = log.entries.get(start) else {
            return ClassLogRead::Nothing;
        };
        let mut chunks = log.buffers.list.iter();
        if let Some(buffer) = chunks.find(|buffer| buffer.encoder == encoder && buffer.from == first.position)
        {
            return ClassLogRead::Buffer(buffer.clone());
        }
        ClassLogRead::Entries(log.entries.range(start..).take(max).copied().collect())
    }

    /// Keeps a packed buffer for the other watches of the class, if there are any and the memory budget allows it.
    pub(crate) fn share(&self, buffer: SharedBuffer) {
        if self.watchers.load(Ordering::Relaxed) < 2 {
            return;
        }
        self.log().buffers.push(buffer);
    }

    /// The position of the first event that a watch at `next` has yet to read; `None` if the watch is up to date.
    pub(crate) fn pending(&self, next: u64) -> Option<u64> {
        let log = self.log();
        if next < log.covered_from {
            return Some(next);
        }
        let start = log.entries.partition_point(|entry| entry.position < next);
        log.entries.get(start).map(|entry| entry.position)
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<u64> {
        self.wake.subscribe()
    }

    /// Wakes all watches of the class, however recently they were last woken.
    fn wake_now(&self) {
        self.wake.send_modify(|count| *count = count.wrapping_add(1));
    }

    /// Wakes the watches if enough time has passed since the last wake-up. Otherwise returns the time at which they may be woken.
    pub(crate) fn wake(&self, now: Instant) -> Option<Instant> {
        let watchers = u32::try_from(self.watchers.load(Ordering::Relaxed)).unwrap_or(u32::MAX);
        let pace = WAKE_INTERVAL_PER_WATCH
            .saturating_mul(watchers)
            .min(MAX_WAKE_INTERVAL);
        {
            let mut log = self.log();
            if let Some(due) = log.woken_at.map(|at| at + pace).filter(|due| *due > now) {
                return Some(due);
            }
            log.woken_at = Some(now);
            log.has_new_entries = false;
        }
        self.wake_now();
        None
    }

    /// Appends an entry to the log. Returns whether it is the first one since the watches were last woken. When the log has `max`
    /// entries, the oldest are dropped; watches that still need them read the event history.
    fn append_entry(&self, entry: ClassLogEntry, max: usize) -> bool {
        let mut log = self.log();
        if log.entries.len() >= max {
            let dropped = log.entries.len() - max + max / 4 + 1;
            let dropped = dropped.min(log.entries.len());
            let last = log.entries.drain(..dropped).next_back();
            log.covered_from = last.map_or(log.covered_from, |last| last.position + 1);
        }
        log.entries.push_back(entry);
        !std::mem::replace(&mut log.has_new_entries, true)
    }

    /// Drops all packed buffers. Also drops the entries before `history_first`, the oldest position in the event history.
    fn trim(&self, history_first: u64) {
        let mut log = self.log();
        while let Some(entry) = log.entries.front()
            && entry.position < history_first
        {
            log.covered_from = entry.position + 1;
            log.entries.pop_front();
        }
        if log.entries.capacity() > 64 && log.entries.len() < log.entries.capacity() / 4 {
            let twice = log.entries.len() * 2;
            log.entries.shrink_to(twice);
        }
        log.buffers.clear();
    }

    fn bytes(&self) -> u64 {
        u64::try_from(self.log().entries.capacity() * size_of::<ClassLogEntry>()).unwrap_or(u64::MAX)
    }

    fn restart(&self, position: u64) {
        let mut log = self.log();
        log.entries.clear();
        log.buffers.clear();
        log.covered_from = position;
    }

    fn is_abandoned(&self, now: Instant) -> bool {
        let is_idle = self.watchers.load(Ordering::Relaxed) == 0;
        let mut log = self.log();
        if !is_idle {
            log.idle_since = None;
            return false;
        }
        let since = *log.idle_since.get_or_insert(now);
        now.duration_since(since) >= IDLE_CLASS_TTL
    }
}

/// A guard that counts one watch as a member of a class. Dropping the guard ends the membership.
#[derive(Debug)]
pub(crate) struct WatchClassMembership(Arc<WatchClass>);

impl WatchClassMembership {
    pub(crate) fn class(&self) -> &Arc<WatchClass> {
        &self.0
    }
}

impl std::ops::Deref for WatchClassMembership {
    type Target = WatchClass;

    fn deref(&self) -> &WatchClass {
        &self.0
    }
}

impl Drop for WatchClassMembership {
    fn drop(&mut self) {
        self.0.watchers.fetch_sub(1, Ordering::Relaxed);
    }
}

/// All classes of a resource, indexed by the key, name, label, field or namespace that they select.
#[derive(Debug)]
pub(crate) struct WatchClasses {
    /// The budget of entries for all class logs. A log that gets an entry is limited to an equal share, or to [`MIN_ENTRIES`] if
    /// that is more.
    max_entries: usize,
    buffer_budget: u64,
    buffer_bytes: Arc<AtomicU64>,
    /// The position of the next event to be matched.
    next_to_match: u64,
    by_identity: HashMap<String, Arc<WatchClass>>,
    by_key: HashMap<String, Vec<Arc<WatchClass>>>,
    /// Classes that select one object name across all namespaces.
    by_name: HashMap<String, Vec<Arc<WatchClass>>>,
    by_index_key: HashMap<IndexKey, Vec<Arc<WatchClass>>>,
    by_namespace: HashMap<String, Vec<Arc<WatchClass>>>,
    others: Vec<Arc<WatchClass>>,
}

impl WatchClasses {
    /// Starts without classes. The entries of all class logs share a budget of `budget` bytes, and all packed buffers share
    /// another of the same size.
    pub(crate) fn new(budget: u64) -> Self {
        let max = usize::try_from(budget).unwrap_or(usize::MAX);
        Self {
            max_entries: max / size_of::<ClassLogEntry>(),
            buffer_budget: budget,
            buffer_bytes: Arc::default(),
            next_to_match: 0,
            by_identity: HashMap::new(),
            by_key: HashMap::new(),
            by_name: HashMap::new(),
            by_index_key: HashMap::new(),
            by_namespace: HashMap::new(),
            others: Vec::new(),
        }
    }

    /// Adds a watch to the class for its selection, creating the class if needed. A new class's log begins at the next event.
    pub(crate) fn join(&mut self, selection: &Selection) -> WatchClassMembership {
        let class = match self.by_identity.get(selection.identity()) {
            Some(class) => Arc::clone(class),
            None => self.add(selection),
        };
        class.watchers.fetch_add(1, Ordering::Relaxed);
        WatchClassMembership(class)
    }

    fn add(&mut self, selection: &Selection) -> Arc<WatchClass> {
        let chunks = SharedBuffers {
            list: VecDeque::new(),
            total_bytes: Arc::clone(&self.buffer_bytes),
            budget: self.buffer_budget,
        };
        let class = Arc::new(WatchClass::new(selection.clone(), self.next_to_match, chunks));
        self.by_identity
            .insert(selection.identity().to_owned(), Arc::clone(&class));
        self.bucket_for(selection).push(Arc::clone(&class));
        class
    }

    /// The index bucket for the class of a selection. It is chosen by the first of these that the selection requires: an object
    /// name, a label or field value, a namespace.
    fn bucket_for(&mut self, selection: &Selection) -> &mut Vec<Arc<WatchClass>> {
        if let Some(name) = selection.name() {
            return self.by_name.entry(name.to_owned()).or_default();
        }
        match (selection.scope(), selection.equalities().first()) {
            (Scope::Name { .. }, _) => {
                let key = selection.range().start.clone();
                self.by_key.entry(key).or_default()
            }
            (_, Some(index_key)) => self.by_index_key.entry(*index_key).or_default(),
            (Scope::Namespace(namespace), None) => self.by_namespace.entry(namespace.clone()).or_default(),
            (Scope::All, None) => &mut self.others,
        }
    }

    /// Records events, in order, in the logs of all classes they concern. Returns the classes to be woken.
    pub(crate) fn dispatch(&mut self, events: &[Arc<CacheEvent>]) -> Vec<Arc<WatchClass>> {
        let mut touched = Vec::new();
        for event in events {
            self.dispatch_one(event, &mut touched);
            self.next_to_match = event.position + 1;
        }
        touched
    }

    fn dispatch_one(&self, event: &CacheEvent, touched: &mut Vec<Arc<WatchClass>>) {
        let Some(object) = event.object() else {
            return;
        };
        let max = (self.max_entries / self.count().max(1)).max(MIN_ENTRIES);
        let mut note = |classes: &[Arc<WatchClass>]| {
            for class in classes {
                if let Some(kind) = event.kind_for(&class.selection) {
                    let position = event.position;
                    if class.append_entry(ClassLogEntry { position, kind }, max) {
                        touched.push(Arc::clone(class));
                    }
                }
            }
        };
        note(&self.others);
        if let Some(classes) = self.by_namespace.get(object.key().namespace()) {
            note(classes);
        }
        if let Some(classes) = self.by_key.get(object.key().as_str()) {
            note(classes);
        }
        if let Some(classes) = self.by_name.get(object.key().name()) {
            note(classes);
        }
        if self.by_index_key.is_empty() {
            return;
        }
        // A class is indexed under at most one index key, so deduplicating the keys records the event only once per class.
        let index_keys = event
            .new
            .iter()
            .chain(&event.old)
            .flat_map(|object| object.index_keys());
        let concerned: BTreeMap<_, _> = index_keys
            .filter_map(|index_key| self.by_index_key.get_key_value(&index_key))
            .collect();
        for classes in concerned.into_values() {
            note(classes);
        }
    }

    /// Drops log entries whose events have left the history, all packed buffers, and classes that have had no watches for a
    /// while.
    pub(crate) fn sweep(&mut self, history_first: u64, now: Instant) {
        let mut abandoned = Vec::new();
        for class in self.by_identity.values() {
            class.trim(history_first);
            if class.is_abandoned(now) {
                abandoned.push(Arc::clone(class));
            }
        }
        for class in abandoned {
            self.by_identity.remove(class.selection.identity());
            self.bucket_for(&class.selection)
                .retain(|other| !Arc::ptr_eq(other, &class));
        }
        self.by_key.retain(|_, classes| !classes.is_empty());
        self.by_name.retain(|_, classes| !classes.is_empty());
        self.by_index_key.retain(|_, classes| !classes.is_empty());
        self.by_namespace.retain(|_, classes| !classes.is_empty());
    }

    /// Empties all class logs, and restarts them at `position`. Call it when the cache has missed events: a watch at an earlier
    /// position then detects the gap. Wakes no watch.
    pub(crate) fn restart(&mut self, position: u64) {
        self.next_to_match = position;
        for class in self.by_identity.values() {
            class.restart(position);
        }
    }

    /// Wakes every watch.
    pub(crate) fn wake_all(&self) {
        self.by_identity.values().for_each(|class| class.wake_now());
    }

    pub(crate) fn count(&self) -> usize {
        self.by_identity.len()
    }

    /// The size of logs and packed buffers, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        let logs = self.by_identity.values().map(|class| class.bytes());
        logs.sum::<u64>() + self.buffer_bytes.load(Ordering::Relaxed)
    }
}
