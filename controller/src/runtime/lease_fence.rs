//! Blocks the leader's API writes once its last renewal of the leader Lease is older than the renew deadline.
//!
//! The fence is *open* while writes are allowed. Clients for writes that need no leadership, such as Events, bypass the fence.
//!
//! The fence uses a monotonic clock, which keeps running while the process is stopped. So the fence closes on time even if the
//! process gets SIGSTOP or its renewals hang. Writes then stop although the leader election has not noticed any problem yet.

use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::runtime::sync::lock;

/// Until when this process may write.
#[derive(Debug)]
pub struct LeaseFence {
    /// When the fence closes, or has closed. `None` without an election.
    until: watch::Sender<Option<Instant>>,
    /// When [`Self::saw_leader`] was last called.
    other_leader: Mutex<Option<Instant>>,
}

impl LeaseFence {
    /// A fence that is always open, for a process without an election.
    pub fn open() -> Self {
        Self {
            until: watch::Sender::new(None),
            other_leader: Mutex::default(),
        }
    }

    /// A fence that is closed until the Lease is acquired.
    pub fn closed() -> Self {
        let fence = Self::open();
        fence.close();
        fence
    }

    /// Allows writes until this instant.
    pub fn open_until(&self, until: Instant) {
        self.until.send_replace(Some(until));
    }

    /// Forbids writes from now on.
    pub fn close(&self) {
        if self.is_open() {
            self.open_until(Instant::now());
        }
    }

    /// Whether writes may be sent now.
    pub fn is_open(&self) -> bool {
        self.until.borrow().is_none_or(|until| Instant::now() < until)
    }

    /// Waits until writes are allowed.
    pub async fn until_open(&self) {
        let mut changes = self.until.subscribe();
        while !self.is_open() && changes.changed().await.is_ok() {}
    }

    /// Waits until writes are forbidden.
    pub async fn until_closed(&self) {
        let mut changes = self.until.subscribe();
        while self.is_open() {
            let until = *changes.borrow_and_update();
            match until {
                Some(until) => drop(timeout_at(until, changes.changed()).await),
                None => drop(changes.changed().await),
            }
        }
    }

    /// Records that this process has just seen a new version of the Lease with another replica as its holder, as after a renewal.
    pub fn saw_leader(&self) {
        *lock(&self.other_leader) = Some(Instant::now());
    }

    /// The time since any replica was last known to be the leader, or else since this process started; zero without an election.
    ///
    /// A follower reads the Lease about once per retry period, so the result can be about that long even while the leader is
    /// healthy.
    pub fn leaderless_for(&self) -> Duration {
        let (own, other) = (*self.until.borrow(), *lock(&self.other_leader));
        own.map_or(Duration::ZERO, |own| own.max(other.unwrap_or(own)).elapsed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn fence_closes_by_itself_when_time_passes() {
        let fence = LeaseFence::closed();
        assert!(!fence.is_open());
        fence.open_until(Instant::now() + Duration::from_secs(10));
        tokio::time::advance(Duration::from_secs(9)).await;
        assert!(fence.is_open());
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(!fence.is_open(), "no code ran in between, as after SIGSTOP");
        assert!(LeaseFence::open().is_open());
    }
}
