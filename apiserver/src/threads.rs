//! Keeps the server responsive when every core is busy: sets thread priorities, and keeps CPU-heavy work from blocking other
//! tasks.
//!
//! After each wait for the disk, the storage's commit thread needs a core again. Among busy threads of equal priority, waiting
//! for a core can take a scheduler tick, which is many times as long as a write to a fast disk. So other threads get a lower
//! priority: tokio's workers by [`WORKER_NICENESS`], and the storage engine's background threads by even more.
//!
//! Priorities are set as niceness values, where a higher value means a lower priority. A thread inherits the priority of the
//! thread that starts it, and cannot raise that priority without privilege. So a worker must not start the commit thread: see
//! [`run_on_new_thread`].

use std::cell::Cell;
use std::ffi::OsStr;
use std::io;
use std::num::NonZero;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, ready};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rustix::process::{getpriority_process, setpriority_process};
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::task::block_in_place;

/// How much nicer the workers are than the thread that creates the runtime. A worker then gets about a third of that thread's CPU
/// share.
const WORKER_NICENESS: i32 = 5;
/// The thread name of tokio's workers, including those of its blocking pool.
const WORKER: &str = "drydock-worker";
/// The most workers that are started by default. With transparent huge pages, each thread can take several MiB, so a worker for
/// each core of a large node could exceed the pod's memory request.
const MAX_WORKERS: usize = 8;
/// The environment variable with which tokio lets a user choose the number of workers.
const WORKERS_VARIABLE: &str = "TOKIO_WORKER_THREADS";

/// How many workers to start on a machine with `cores` cores. `chosen` is the value of [`WORKERS_VARIABLE`].
fn workers(cores: usize, chosen: Option<&OsStr>) -> io::Result<usize> {
    let Some(chosen) = chosen else {
        return Ok(cores.min(MAX_WORKERS));
    };
    let count = chosen.to_str().and_then(|text| text.parse().ok());
    count.map(NonZero::<usize>::get).ok_or_else(|| {
        let message = format!(
            "{WORKERS_VARIABLE} must be a number above 0, but is \"{}\"",
            chosen.display()
        );
        io::Error::new(io::ErrorKind::InvalidInput, message)
    })
}

/// A runtime whose workers have a lower priority than the calling thread.
///
/// # Errors
/// The system cannot create threads or sockets, or `TOKIO_WORKER_THREADS` is invalid.
pub fn runtime() -> io::Result<Runtime> {
    // Compute the absolute niceness once, here. A worker may start another thread, which inherits the raised niceness, so adding
    // to it in each thread would raise it twice.
    let niceness = getpriority_process(None)? + WORKER_NICENESS;
    let cores = std::thread::available_parallelism().map_or(1, NonZero::get);
    Builder::new_multi_thread()
        .worker_threads(workers(cores, std::env::var_os(WORKERS_VARIABLE).as_deref())?)
        .enable_all()
        .thread_name(WORKER)
        .on_thread_start(move || {
            if let Err(error) = setpriority_process(None, niceness) {
                tracing::warn!(%error, "cannot lower the priority of a worker below that of commits");
            }
        })
        .build()
}

/// Runs blocking work on a new thread, and returns its result, or `None` if it panicked.
///
/// The new thread, and any thread that it starts, inherits the caller's priority. Call this from the main thread to avoid the
/// lower priority of the workers.
///
/// # Errors
/// The system cannot create a thread.
pub async fn run_on_new_thread<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> io::Result<Option<T>> {
    let (sender, receiver) = oneshot::channel();
    std::thread::Builder::new()
        .name("drydock-start".to_owned())
        .spawn(move || drop(sender.send(work())))?;
    Ok(receiver.await.ok())
}

/// Request bodies and objects of at least this size take milliseconds to process, so their writes run in a [`CpuHeavy`].
pub const HEAVY_BYTES: usize = 64 * 1024;
/// How many [`CpuHeavy`] futures may be polled at the same time, whatever the number of cores.
const HEAVY_AT_ONCE: usize = 4;
static HEAVY_PERMITS: LazyLock<Arc<Semaphore>> = LazyLock::new(|| Arc::new(Semaphore::new(HEAVY_AT_ONCE)));

thread_local! {
    /// Whether a [`CpuHeavy`] future is being polled on this thread.
    static IS_HEAVY: Cell<bool> = const { Cell::new(false) };
}

/// Sets `IS_HEAVY` for this thread, and clears it when dropped, even during a panic.
struct HeavyPollGuard;

impl HeavyPollGuard {
    fn enter() -> Self {
        IS_HEAVY.set(true);
        Self
    }
}

impl Drop for HeavyPollGuard {
    fn drop(&mut self) {
        IS_HEAVY.set(false);
    }
}

/// A future that computes for long between its awaits, such as a write of a large object.
///
/// It is polled in `block_in_place`, so tokio moves the worker's other tasks to another thread. Health checks and other cheap
/// requests then continue.
///
/// Each poll takes one of [`HEAVY_AT_ONCE`] permits, in order of arrival, and releases it when the poll returns. A nested
/// `CpuHeavy` uses the outer future's permit, because waiting for a second one could deadlock. On a single-threaded runtime, as
/// in tests, `block_in_place` is not used.
pub struct CpuHeavy<F> {
    inner: Pin<Box<F>>,
    permits: Arc<Semaphore>,
    waiting: Option<BoxFuture<'static, Result<OwnedSemaphorePermit, AcquireError>>>,
}

impl<F> CpuHeavy<F> {
    /// Wraps `inner`, so that polling it does not block the runtime's other tasks.
    pub fn new(inner: F) -> Self {
        Self::with_permits(inner, &HEAVY_PERMITS)
    }

    fn with_permits(inner: F, permits: &Arc<Semaphore>) -> Self {
        Self {
            inner: Box::pin(inner),
            permits: Arc::clone(permits),
            waiting: None,
        }
    }
}

impl<F: Future> Future for CpuHeavy<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = &mut *self;
        if IS_HEAVY.get() {
            return this.inner.as_mut().poll(context);
        }
        let permits = &this.permits;
        let waiting = this
            .waiting
            .get_or_insert_with(|| Arc::clone(permits).acquire_owned().boxed());
        // The semaphore is never closed. If it were, the future would run without a permit.
        let _permit = ready!(waiting.poll_unpin(context)).ok();
        this.waiting = None;
        let inner = this.inner.as_mut();
        let _inside = HeavyPollGuard::enter();
        match Handle::current().runtime_flavor() {
            RuntimeFlavor::MultiThread => block_in_place(|| inner.poll(context)),
            _ => inner.poll(context),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::mpsc;
    use std::time::Duration;

    use drydock_storage::{Key, Store, Transaction, Value};

    use super::*;
    use crate::backend;
    use crate::config::{Durability, StorageConfig};
    use crate::encryption::Encryption;

    /// The niceness of the threads of this process, by name.
    fn niceness_by_name() -> BTreeMap<String, Vec<i32>> {
        let mut ranks = BTreeMap::<String, Vec<i32>>::new();
        for task in std::fs::read_dir("/proc/self/task").unwrap() {
            // A thread may have ended meanwhile.
            let Ok(stat) = std::fs::read_to_string(task.unwrap().path().join("stat")) else {
                continue;
            };
            let (head, tail) = stat.rsplit_once(") ").unwrap();
            let name = head.split_once('(').unwrap().1.to_owned();
            let nice = tail.split(' ').nth(16).unwrap().parse().unwrap();
            ranks.entry(name).or_default().push(nice);
        }
        ranks
    }

    #[test]
    fn a_large_host_gets_eight_workers_unless_the_user_chooses() {
        for (cores, chosen, expected) in [
            (2, None, Some(2)),
            (192, None, Some(8)),
            (2, Some("32"), Some(32)),
            (2, Some("0"), None),
            (2, Some("many"), None),
        ] {
            assert_eq!(
                workers(cores, chosen.map(OsStr::new)).ok(),
                expected,
                "{cores} {chosen:?}"
            );
        }
    }

    /// While `CpuHeavy` futures block, the runtime's only worker still runs other tasks. No more of these futures run at once
    /// than there are permits.
    #[test]
    fn heavy_futures_leave_the_workers_to_others() {
        let runtime = Builder::new_multi_thread().worker_threads(1).build().unwrap();
        let permits = Arc::new(Semaphore::new(2));
        let (started, starts) = mpsc::sync_channel(3);
        let mut ends = BTreeMap::new();
        let mut tasks = Vec::new();
        for index in 0..3 {
            let (end, told) = mpsc::sync_channel::<()>(1);
            ends.insert(index, end);
            let started = started.clone();
            let work = async move {
                started.send(index).unwrap();
                told.recv().unwrap();
                index
            };
            tasks.push(runtime.spawn(CpuHeavy::with_permits(work, &permits)));
        }
        let computing = [starts.recv().unwrap(), starts.recv().unwrap()];
        // Another task still runs, although two futures are blocking. The third future waits for a permit.
        assert_eq!(runtime.block_on(runtime.spawn(async { 7 })).unwrap(), 7);
        assert!(starts.try_recv().is_err());
        ends[&computing[0]].send(()).unwrap();
        let third = starts.recv().unwrap();
        assert!(!computing.contains(&third));
        for index in [computing[1], third] {
            ends[&index].send(()).unwrap();
        }
        let all = runtime.block_on(futures_util::future::join_all(tasks));
        assert_eq!(all.into_iter().map(Result::unwrap).sum::<i32>(), 3);
    }

    /// A nested `CpuHeavy` takes no second permit, so these futures finish although there is only one permit.
    #[tokio::test]
    async fn heavy_futures_inside_others_need_no_place() {
        let permits = Arc::new(Semaphore::new(1));
        let nested = || {
            let inner = CpuHeavy::with_permits(tokio::task::yield_now(), &permits);
            CpuHeavy::with_permits(inner, &permits)
        };
        let all = futures_util::future::join_all((0..8).map(|_| nested()));
        tokio::time::timeout(Duration::from_mins(1), all).await.unwrap();
    }

    #[tokio::test]
    async fn heavy_futures_hold_a_place_only_while_they_compute() {
        let permits = Arc::new(Semaphore::new(1));
        let (teller, told) = oneshot::channel();
        let waits = CpuHeavy::with_permits(told, &permits);
        let tells = CpuHeavy::with_permits(async { teller.send(7) }, &permits);
        assert_eq!(tokio::join!(waits, tells), (Ok(7), Ok(())));
    }

    #[test]
    fn commits_have_priority_over_workers_and_workers_over_the_engine() {
        let root = tempfile::tempdir().unwrap();
        let own = getpriority_process(None).unwrap();
        let runtime = runtime().unwrap();
        let config = StorageConfig {
            etcd: None,
            encryption: None,
            data_dir: root.path().to_owned(),
            durability: Durability::Strict,
            history_window: Duration::from_mins(5),
            object_bytes_limit: 0,
            any_file_system: true,
            incremental_backup_dir: None,
            backup_schedule: None,
            check_interval: Duration::ZERO,
        };
        let encryption = runtime.block_on(Encryption::load(None)).unwrap();
        let store = runtime.block_on(backend::open(&config, &encryption)).unwrap();
        let write = async {
            let key = Key::new("g", "r", "", "n").unwrap();
            let value = Value {
                bytes: "x".into(),
                form: "g/v1".into(),
                splice_offset: 0,
            };
            store.transact(Transaction::create(key, value)).await.unwrap();
            // Make a worker start a thread of the blocking pool, to check that the new thread's niceness is not raised twice.
            let work = tokio::spawn(async { tokio::task::spawn_blocking(|| ()).await });
            work.await.unwrap().unwrap();
        };
        runtime.block_on(write);
        let ranks = niceness_by_name();
        for (name, expected) in [
            ("storage-commit", own),
            ("drydock-worker", own + WORKER_NICENESS),
            ("rocksdb:high", own + 10),
            ("rocksdb:low", own + 10),
        ] {
            let found = ranks.get(name).map_or_default(Vec::as_slice);
            assert!(!found.is_empty(), "{name} is not among {ranks:?}");
            // Linux caps niceness at 19. The cap matters if this test itself runs under `nice`.
            let expected = expected.min(19);
            assert!(found.iter().all(|rank| *rank == expected), "{name}: {ranks:?}");
        }
    }
}
