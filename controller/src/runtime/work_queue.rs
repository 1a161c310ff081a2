//! A work queue as in client-go: keys wait until a worker takes them. A key is queued once however often it is added,
//! and no two workers process the same key at a time.
//!
//! ```text
//! change ──add──▶ ready ──next──▶ processing ──done──▶ removed, scheduled, or ready again if added meanwhile
//!                   ▲                                     │
//!                   └──────────── deadline ───────────────┘
//! ```
//!
//! A reconciler that visits many objects can [delay](Outcome::Batch) its key, so that one reconcile handles a burst of changes.
//!
//! The queue is bounded by the number of objects, as it contains only their keys. Until its workers start, as in a replica that
//! does not lead, the queue drops the keys of deleted objects from time to time. [`run`] starts the workers.

use std::collections::{HashMap, VecDeque};
use std::future::Future;
use std::hash::Hash;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_machinery::clock::Clock;
use jiff::{SignedDuration, Timestamp};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::runtime::backoff::retry_delay;
use crate::runtime::deadline_queue::DeadlineQueue;
use crate::runtime::metrics::QueueMetrics;
use crate::runtime::sync::lock;

/// The longest sleep of the timer. It limits how late a deadline is noticed after a jump of the clock.
const LONGEST_SLEEP: Duration = Duration::from_secs(30);
/// The longest delay of [`Outcome::Batch`].
const LONGEST_DELAY: Duration = Duration::from_secs(15);
/// Before the workers start, the queue looks for the keys of deleted objects only once at least this many keys are ready.
const FORGET_FROM: usize = 1024;

/// When a key is reconciled again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// At the next change of the key's object, or at this time if that is sooner.
    Wait(Option<Timestamp>),
    /// Like `Wait`, but no sooner than after this delay, which is capped at `LONGEST_DELAY`. The worker handles other keys
    /// meanwhile.
    Batch(Option<Timestamp>, Duration),
    /// At the next change, or after a backoff that grows with consecutive failures. A change during the failed reconcile does not
    /// end the backoff.
    Retry,
}

impl Outcome {
    /// [`Self::Batch`], with a delay in proportion to the number of objects that were visited.
    pub fn batch(next: Option<Timestamp>, per_object: Duration, objects: usize) -> Self {
        Self::Batch(
            next,
            per_object.saturating_mul(u32::try_from(objects).unwrap_or(u32::MAX)),
        )
    }
}

/// The queue of one controller.
pub(crate) struct WorkQueue<K> {
    state: Mutex<State<K>>,
    /// Whether the object of a key is gone.
    is_gone: IsGone<K>,
    ready: Notify,
    timer: Notify,
    clock: Arc<dyn Clock>,
    metrics: QueueMetrics,
}

/// Says of a key whether its object is gone.
type IsGone<K> = Box<dyn Fn(&K) -> bool + Send + Sync>;

impl<K: std::fmt::Debug> std::fmt::Debug for WorkQueue<K> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WorkQueue")
            .field("state", &self.state)
            .finish_non_exhaustive()
    }
}

#[derive(Debug)]
struct State<K> {
    /// Whether workers take keys.
    has_workers: bool,
    /// The number of ready keys at which the keys of deleted objects are next dropped.
    forget_at: usize,
    /// Keys for the next workers, in order.
    ready: VecDeque<K>,
    /// The state of each key that is ready, being processed, delayed, or backing off after a failure.
    keys: HashMap<K, KeyState>,
    deadlines: DeadlineQueue<K>,
    /// When the delay of each delayed key ends.
    delays: DeadlineQueue<K>,
}

impl<K: Ord + Hash + Clone> State<K> {
    fn next_wakeup(&self) -> Option<Timestamp> {
        self.deadlines.next().into_iter().chain(self.delays.next()).min()
    }
}

/// The state of one key in the queue.
#[derive(Debug, Clone, Copy, Default)]
struct KeyState {
    /// Since when the key has been ready.
    ready_since: Option<Timestamp>,
    /// Since when a worker has been processing the key.
    processed_since: Option<Timestamp>,
    is_delayed: bool,
    /// Whether the key was added while it was being processed or delayed.
    is_dirty: bool,
    /// Consecutive failures.
    failures: u32,
}

impl<K: Ord + Hash + Clone + Send + Sync + 'static> WorkQueue<K> {
    /// An empty queue.
    pub(crate) fn new(clock: Arc<dyn Clock>, metrics: QueueMetrics) -> Self {
        Self {
            is_gone: Box::new(|_| false),
            state: Mutex::new(State {
                has_workers: false,
                forget_at: FORGET_FROM,
                ready: VecDeque::new(),
                keys: HashMap::new(),
                deadlines: DeadlineQueue::default(),
                delays: DeadlineQueue::default(),
            }),
            ready: Notify::new(),
            timer: Notify::new(),
            clock,
            metrics,
        }
    }

    /// Sets the function that says whether a key's object is gone. Until the workers start, the queue drops such keys from time
    /// to time. `is_gone` must not use the queue.
    #[must_use]
    pub(crate) fn with_is_gone(mut self, is_gone: impl Fn(&K) -> bool + Send + Sync + 'static) -> Self {
        self.is_gone = Box::new(is_gone);
        self
    }

    /// Queues a key.
    pub(crate) fn add(&self, key: K) {
        let now = self.clock.now();
        let mut state = lock(&self.state);
        self.enqueue(&mut state, key, now);
    }

    /// Queues at once the keys that are backing off after a failure. Called when the cause, such as an outage, may be over.
    pub(crate) fn end_backoffs(&self) {
        let now = self.clock.now();
        let mut state = lock(&self.state);
        // Also reset the failure count of a key that is being processed. If that reconcile still fails because of the outage, it
        // is retried after the shortest delay.
        let failed = state
            .keys
            .iter_mut()
            .filter_map(|(key, known)| (std::mem::take(&mut known.failures) > 0).then(|| key.clone()));
        for key in failed.collect::<Vec<_>>() {
            self.enqueue(&mut state, key, now);
        }
    }

    fn enqueue(&self, state: &mut State<K>, key: K, now: Timestamp) {
        if let Some(known) = state.keys.get_mut(&key) {
            if known.processed_since.is_some() || known.is_delayed {
                known.is_dirty = true;
                return;
            }
            if known.ready_since.is_some() {
                return;
            }
            known.ready_since = Some(now);
        } else {
            let known = KeyState {
                ready_since: Some(now),
                ..KeyState::default()
            };
            state.keys.insert(key.clone(), known);
        }
        state.ready.push_back(key);
        if !state.has_workers && state.ready.len() >= state.forget_at {
            self.forget_gone(state);
        }
        self.metrics.added(state.ready.len());
        self.ready.notify_one();
    }

    /// Drops the ready keys whose objects are gone. The next pass waits until the number of ready keys has at least doubled.
    fn forget_gone(&self, state: &mut State<K>) {
        let State { ready, keys, .. } = state;
        ready.retain(|key| {
            let is_gone = (self.is_gone)(key);
            if is_gone {
                keys.remove(key);
            }
            !is_gone
        });
        state.forget_at = FORGET_FROM.max(2 * state.ready.len());
    }

    /// Records that workers take keys from now on, and drops the keys of deleted objects.
    fn begin(&self) {
        let now = self.clock.now();
        let mut state = lock(&self.state);
        state.has_workers = true;
        self.forget_gone(&mut state);
        // Restart the wait of each ready key. Time spent as a standby replica would otherwise count as queue latency in the
        // metrics at each change of leader.
        for known in state.keys.values_mut() {
            known.ready_since = known.ready_since.and(Some(now));
        }
    }

    /// The age of each running reconcile.
    pub(crate) fn processing(&self) -> Vec<SignedDuration> {
        let now = self.clock.now();
        let state = lock(&self.state);
        let since = state.keys.values().filter_map(|known| known.processed_since);
        since.map(|since| now.duration_since(since)).collect()
    }

    /// How many keys are ready.
    #[cfg(test)]
    fn len(&self) -> usize {
        lock(&self.state).ready.len()
    }

    /// Takes the next key, and first waits if none is ready. Cancel safe: a key is removed only when it is returned.
    pub(crate) async fn next(&self) -> K {
        loop {
            if let Some(key) = self.try_next() {
                return key;
            }
            self.ready.notified().await;
        }
    }

    /// Takes the next key, if one is ready.
    pub(crate) fn try_next(&self) -> Option<K> {
        let now = self.clock.now();
        let mut state = lock(&self.state);
        let key = state.ready.pop_front()?;
        let ready_since = state.keys.get_mut(&key).and_then(|known| {
            known.processed_since = Some(now);
            known.ready_since.take()
        });
        let remaining = state.ready.len();
        drop(state);
        let waited = ready_since.map(|since| now.duration_since(since));
        self.metrics.taken(remaining, waited);
        if remaining > 0 {
            self.ready.notify_one();
        }
        Some(key)
    }

    /// Ends the processing of a key.
    pub(crate) fn done(&self, key: &K, outcome: Outcome) {
        let now = self.clock.now();
        let mut state = lock(&self.state);
        let known = state.keys.remove(key).unwrap_or_default();
        let earliest = state.next_wakeup();
        let deadline = match outcome {
            Outcome::Wait(at) | Outcome::Batch(at, Duration::ZERO) => at,
            Outcome::Batch(at, delay) => {
                let delayed = KeyState {
                    is_delayed: true,
                    ..KeyState::default()
                };
                state.keys.insert(key.clone(), delayed);
                let end = now.checked_add(delay.min(LONGEST_DELAY)).unwrap_or(now);
                state.delays.set(key.clone(), end);
                at
            }
            Outcome::Retry => {
                let failures = known.failures.saturating_add(1);
                let failed = KeyState {
                    failures,
                    ..KeyState::default()
                };
                state.keys.insert(key.clone(), failed);
                self.metrics.retried();
                let delay = retry_delay(failures, fastrand::f64());
                now.checked_add(delay).ok()
            }
        };
        match deadline {
            Some(at) => state.deadlines.set(key.clone(), at),
            None => state.deadlines.clear(key),
        }
        // The timer is already sleeping until `earliest`, so notify it only if the next wakeup has moved to an earlier time.
        let is_earliest = state
            .next_wakeup()
            .is_some_and(|next| earliest.is_none_or(|earliest| next < earliest));
        // Requeue a key that changed during its reconcile, unless the reconcile failed. Such a change may have caused the failure
        // and may recur, so it must not shorten the backoff.
        if known.is_dirty && outcome != Outcome::Retry {
            self.enqueue(&mut state, key.clone(), now);
        }
        drop(state);
        if is_earliest {
            self.timer.notify_one();
        }
    }

    /// Queues keys at their deadlines until cancelled.
    async fn run_timer(&self, cancel: &CancellationToken) {
        loop {
            let sleep = self.enqueue_due();
            tokio::select! {
                () = cancel.cancelled() => return,
                () = self.timer.notified() => {}
                () = tokio::time::sleep(sleep) => {}
            }
        }
    }

    /// Queues the keys that are due. Returns the time until the next deadline or end of a delay, at most `LONGEST_SLEEP`.
    pub(crate) fn enqueue_due(&self) -> Duration {
        let now = self.clock.now();
        let mut state = lock(&self.state);
        // End all delays if even the earliest ends more than `LONGEST_DELAY` from now, which means that the clock was set back.
        // Otherwise each delay would grow by the size of the jump.
        let has_jumped = state.delays.next() > now.checked_add(LONGEST_DELAY).ok();
        while let Some(key) = state
            .delays
            .pop_due(if has_jumped { Timestamp::MAX } else { now })
        {
            if state.keys.remove(&key).is_some_and(|known| known.is_dirty) {
                self.enqueue(&mut state, key, now);
            }
        }
        while let Some(key) = state.deadlines.pop_due(now) {
            self.enqueue(&mut state, key, now);
        }
        state.next_wakeup().map_or(LONGEST_SLEEP, |at| {
            Duration::try_from(at.duration_since(now)).map_or(LONGEST_SLEEP, |wait| wait.min(LONGEST_SLEEP))
        })
    }
}

/// Runs workers that reconcile keys until `cancel` is cancelled. A reconciliation that is in progress then is dropped at its next
/// await. That is safe, because the next leader decides again from the stored objects.
///
/// # Panics
///
/// Resumes the panic of a worker: a bug must end the process, not one of its workers.
pub(crate) async fn run<K, F, R>(
    queue: Arc<WorkQueue<K>>,
    workers: usize,
    cancel: CancellationToken,
    reconcile: F,
) where
    K: Ord + Hash + Clone + Send + Sync + 'static,
    F: Fn(K) -> R + Clone + Send + Sync + 'static,
    R: Future<Output = Outcome> + Send + 'static,
{
    run_with_grace(queue, workers, cancel, Duration::ZERO, reconcile).await;
}

/// As [`run`], but a reconciliation in progress may continue for `grace` after the cancellation. No new one begins.
///
/// # Panics
///
/// As [`run`].
pub(crate) async fn run_with_grace<K, F, R>(
    queue: Arc<WorkQueue<K>>,
    workers: usize,
    cancel: CancellationToken,
    grace: Duration,
    reconcile: F,
) where
    K: Ord + Hash + Clone + Send + Sync + 'static,
    F: Fn(K) -> R + Clone + Send + Sync + 'static,
    R: Future<Output = Outcome> + Send + 'static,
{
    queue.begin();
    let mut tasks = JoinSet::new();
    for _ in 0..workers {
        let (queue, cancel, reconcile) = (Arc::clone(&queue), cancel.clone(), reconcile.clone());
        tasks.spawn(async move {
            let work = async {
                loop {
                    let key = tokio::select! {
                        biased;
                        () = cancel.cancelled() => return,
                        key = queue.next() => key,
                    };
                    let started = queue.clock.now();
                    let outcome = reconcile(key.clone()).await;
                    queue.metrics.worked(queue.clock.now().duration_since(started));
                    queue.done(&key, outcome);
                }
            };
            let deadline = async {
                cancel.cancelled().await;
                if !grace.is_zero() {
                    tokio::time::sleep(grace).await;
                    tracing::warn!("an operation did not finish within the shutdown grace period");
                }
            };
            tokio::select! {
                () = deadline => {}
                () = work => {}
            }
        });
    }
    tasks.spawn({
        let (queue, cancel) = (Arc::clone(&queue), cancel.clone());
        async move { queue.run_timer(&cancel).await }
    });
    join_all(tasks, &cancel).await;
}

/// Waits for all tasks.
///
/// # Panics
///
/// If a task panics, this fires `cancel` and resumes that panic.
pub(crate) async fn join_all(mut tasks: JoinSet<()>, cancel: &CancellationToken) {
    while let Some(ended) = tasks.join_next().await {
        if let Err(error) = ended
            && let Ok(panic) = error.try_into_panic()
        {
            cancel.cancel();
            std::panic::resume_unwind(panic);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::metrics::Metrics;
    use std::collections::HashSet;
    use tokio::sync::mpsc;
    use tokio::time::Instant;

    /// A clock that shows tokio's time, which tests pause.
    #[derive(Debug)]
    struct TokioClock(Instant);

    impl Clock for TokioClock {
        fn now(&self) -> Timestamp {
            Timestamp::UNIX_EPOCH.checked_add(self.0.elapsed()).unwrap()
        }
    }

    fn queue() -> Arc<WorkQueue<u32>> {
        Arc::new(WorkQueue::new(
            Arc::new(TokioClock(Instant::now())),
            Metrics::default().queue("test"),
        ))
    }

    #[tokio::test(start_paused = true)]
    async fn key_is_queued_once_and_again_when_added_while_processed() {
        let queue = queue();
        queue.add(1);
        let added = queue.clock.now();
        tokio::time::advance(Duration::from_secs(3)).await;
        queue.add(1);
        assert_eq!(queue.len(), 1);
        assert_eq!(lock(&queue.state).keys[&1].ready_since, Some(added));
        let key = queue.next().await;
        queue.add(1);
        assert_eq!(queue.len(), 0, "no second worker gets a key that is processed");
        tokio::time::advance(Duration::from_secs(7)).await;
        assert_eq!(queue.processing(), [SignedDuration::from_secs(7)]);
        queue.done(&key, Outcome::Wait(None));
        assert_eq!(queue.next().await, 1);
        queue.done(&1, Outcome::Wait(None));
        assert_eq!(queue.len(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn the_wait_for_a_worker_excludes_the_time_as_a_standby() {
        let metrics = Metrics::default();
        let queue = WorkQueue::new(Arc::new(TokioClock(Instant::now())), metrics.queue("test"));
        queue.add(1);
        tokio::time::advance(Duration::from_hours(1)).await;
        queue.begin();
        tokio::time::advance(Duration::from_secs(2)).await;
        assert_eq!(queue.next().await, 1);
        let text = metrics.render();
        let waited = "workqueue_queue_duration_seconds_sum{name=\"test\"} 2.0";
        assert!(text.contains(waited), "{text}");
    }

    #[tokio::test(start_paused = true)]
    async fn ending_the_backoffs_queues_only_the_keys_that_have_failed() {
        let queue = queue();
        for (key, outcome) in [(1, Outcome::Retry), (2, Outcome::Wait(Some(Timestamp::MAX)))] {
            queue.add(key);
            queue.done(&queue.next().await, outcome);
        }
        queue.end_backoffs();
        assert_eq!([queue.try_next(), queue.try_next()], [Some(1), None]);
    }

    #[tokio::test(start_paused = true)]
    async fn work_in_progress_may_finish_within_the_grace_period_and_no_more_begins() {
        // A key is the number of seconds that its work takes.
        for (keys, grace, expected, seconds) in [
            ([5, 7, 2], 15, &[5, 7][..], 7),
            ([5, 100, 2], 15, &[5], 16),
            ([5, 7, 2], 0, &[], 1),
        ] {
            let (queue, cancel, begun) = (queue(), CancellationToken::new(), Instant::now());
            for key in keys {
                queue.add(key);
            }
            let finished: Arc<Mutex<Vec<u32>>> = Arc::default();
            let noted = Arc::clone(&finished);
            let running = run_with_grace(queue, 2, cancel.clone(), Duration::from_secs(grace), move |key| {
                let noted = Arc::clone(&noted);
                async move {
                    tokio::time::sleep(Duration::from_secs(key.into())).await;
                    lock(&noted).push(key);
                    Outcome::Wait(None)
                }
            });
            tokio::join!(running, async {
                tokio::time::sleep(Duration::from_secs(1)).await;
                cancel.cancel();
            });
            assert_eq!(
                (lock(&finished).as_slice(), begun.elapsed().as_secs()),
                (expected, seconds)
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn keys_of_objects_that_are_gone_are_forgotten_while_nobody_works() {
        let present: Arc<Mutex<HashSet<u32>>> = Arc::default();
        let clock = Arc::new(TokioClock(Instant::now()));
        let queue = WorkQueue::new(clock, Metrics::default().queue("test")).with_is_gone({
            let present = Arc::clone(&present);
            move |key| !lock(&present).contains(key)
        });
        for key in 0..100_000 {
            lock(&present).insert(key);
            queue.add(key);
            // Only the last ten objects exist.
            lock(&present).remove(&key.saturating_sub(10));
        }
        let waiting = queue.len();
        assert!(waiting <= FORGET_FROM, "{waiting}");
        assert_eq!(lock(&queue.state).keys.len(), waiting);
        queue.begin();
        assert_eq!(queue.len(), 10);
    }

    #[tokio::test(start_paused = true)]
    async fn keys_are_queued_at_their_deadlines() {
        let queue = queue();
        let cancel = CancellationToken::new();
        let (seen, mut order) = mpsc::channel(16);
        let start = Instant::now();
        for key in 1..=3 {
            queue.add(key);
        }
        let running = tokio::spawn(run(Arc::clone(&queue), 2, cancel.clone(), {
            let clock = Arc::clone(&queue.clock);
            move |key: u32| {
                let (seen, clock) = (seen.clone(), Arc::clone(&clock));
                async move {
                    let first = clock.now().as_second() < 60;
                    seen.send((key, start.elapsed().as_secs())).await.unwrap();
                    Outcome::Wait(first.then(|| Timestamp::from_second(i64::from(400 - 100 * key)).unwrap()))
                }
            }
        }));
        let mut got = Vec::new();
        for _ in 0..6 {
            got.push(order.recv().await.unwrap());
        }
        assert_eq!(got[3..], [(3, 100), (2, 200), (1, 300)]);
        cancel.cancel();
        running.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_delayed_key_collects_its_changes_and_occupies_no_worker() {
        let (queue, cancel, start) = (queue(), CancellationToken::new(), Instant::now());
        let seen: Arc<Mutex<Vec<(u32, u64)>>> = Arc::default();
        let noted = Arc::clone(&seen);
        let running = run(Arc::clone(&queue), 1, cancel.clone(), move |key| {
            lock(&noted).push((key, start.elapsed().as_secs()));
            std::future::ready(Outcome::batch(None, Duration::from_secs(1), 10))
        });
        tokio::join!(running, async {
            for (key, seconds) in [(1, 1), (1, 1), (2, 1), (1, 27), (1, 60)] {
                queue.add(key);
                tokio::time::sleep(Duration::from_secs(seconds)).await;
            }
            cancel.cancel();
        });
        assert_eq!(*lock(&seen), [(1, 0), (2, 2), (1, 10), (1, 30)]);
        assert!(lock(&queue.state).keys.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_delay_ends_when_the_clock_is_set_back() {
        let queue = queue();
        queue.add(1);
        queue.done(&queue.next().await, Outcome::Batch(None, Duration::from_secs(1)));
        queue.add(1);
        queue.enqueue_due();
        assert_eq!(queue.len(), 0);
        lock(&queue.state)
            .delays
            .set(1, Timestamp::from_second(3600).unwrap());
        queue.enqueue_due();
        assert_eq!(queue.len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn failures_are_retried_with_growing_delays() {
        let queue = queue();
        let cancel = CancellationToken::new();
        let (seen, mut order) = mpsc::channel(16);
        let start = Instant::now();
        queue.add(1);
        let running = tokio::spawn(run(Arc::clone(&queue), 1, cancel.clone(), move |_| {
            let seen = seen.clone();
            async move {
                seen.send(start.elapsed()).await.unwrap();
                Outcome::Retry
            }
        }));
        let mut last = Duration::ZERO;
        let mut gaps = Vec::new();
        for _ in 0..5 {
            let at = order.recv().await.unwrap();
            gaps.push(at.checked_sub(last).unwrap());
            last = at;
        }
        assert!(
            gaps[1] <= Duration::from_millis(510) && gaps[4] >= Duration::from_secs(2),
            "{gaps:?}"
        );
        cancel.cancel();
        running.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_key_is_retried_within_half_a_minute_for_ten_minutes_and_seldom_later() {
        let (queue, start) = (queue(), Instant::now());
        let mut delay = Duration::ZERO;
        for _ in 0..50 {
            queue.done(&1, Outcome::Retry);
            let next = lock(&queue.state).next_wakeup().unwrap();
            delay = next.duration_since(queue.clock.now()).unsigned_abs();
            assert!(delay.as_secs() < 30 || start.elapsed() > Duration::from_mins(10));
            tokio::time::advance(delay).await;
        }
        assert!(delay > Duration::from_mins(1));
    }
}
