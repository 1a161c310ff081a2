//! A control plane that runs only while tests need it.

use std::cell::RefCell;
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::sync::Mutex;

/// A start takes about as much CPU time as idling for this long.
const IDLE_LIMIT: Duration = Duration::from_mins(2);

thread_local! {
    /// Channels that close when the test on this thread ends.
    static USES: RefCell<Vec<SyncSender<()>>> = const { RefCell::new(Vec::new()) };
}

/// A value that tests share. It is dropped when none has used it for a while, and the next test starts a new one.
pub struct OnDemand<T> {
    running: Mutex<Weak<T>>,
    idle_limit: Duration,
}

impl<T: Send + Sync + 'static> OnDemand<T> {
    /// One that does not run yet.
    pub const fn stopped() -> Self {
        Self {
            running: Mutex::const_new(Weak::new()),
            idle_limit: IDLE_LIMIT,
        }
    }

    /// The running value, or a new one. It is in use until this test ends, which may keep no more than a client of it.
    ///
    /// # Errors
    /// It did not start.
    pub async fn get(&self, start: impl AsyncFnOnce() -> Result<T>) -> Result<Arc<T>> {
        let mut running = self.running.lock().await;
        let value = match running.upgrade() {
            Some(value) => value,
            None => Arc::new(start().await?),
        };
        *running = Arc::downgrade(&value);
        let (in_use, test_ended) = sync_channel(0);
        USES.with_borrow_mut(|uses| uses.push(in_use));
        let (held, idle_limit) = (Arc::clone(&value), self.idle_limit);
        // Not a task: the test's runtime ends with the test.
        let outlast_test = move || {
            test_ended.recv().ok();
            std::thread::sleep(idle_limit);
            drop(held);
        };
        std::thread::Builder::new()
            .spawn(outlast_test)
            .context("start a thread")?;
        Ok(value)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;
    use crate::clients::eventually;

    fn get(shared: &OnDemand<u8>, if_new: u8) -> u8 {
        *shared.get(async || Ok(if_new)).now_or_never().unwrap().unwrap()
    }

    fn in_another_test<T: Send>(test: impl FnOnce() -> T + Send) -> T {
        std::thread::scope(|scope| scope.spawn(test).join().unwrap())
    }

    async fn has_users(shared: &OnDemand<u8>, count: usize) {
        let has = async || Ok((shared.running.lock().await.strong_count() == count).then_some(()));
        eventually("tests to end", Duration::from_secs(20), has)
            .await
            .unwrap();
    }

    #[test]
    fn consecutive_tests_share_one_start() {
        let shared = OnDemand::stopped();
        assert_eq!([1, 2, 3].map(|new| in_another_test(|| get(&shared, new))), [1; 3]);
    }

    #[tokio::test]
    async fn it_stops_when_idle_and_never_during_a_test_that_has_used_it() {
        let shared = OnDemand {
            idle_limit: Duration::ZERO,
            ..OnDemand::stopped()
        };
        assert_eq!(in_another_test(|| get(&shared, 1)), 1);
        has_users(&shared, 0).await;
        assert_eq!(get(&shared, 2), 2);
        assert_eq!(in_another_test(|| get(&shared, 3)), 2);
        has_users(&shared, 1).await;
        assert_eq!(get(&shared, 4), 2);
    }
}
