//! A semaphore that shares its permits fairly between client addresses. An address gets another permit as long as it holds fewer
//! permits than are still free.
//!
//! So one address never holds more than half of all permits (rounded up), two addresses about three quarters at most, and each
//! further address about half of what is left. Taking all of `n` permits needs about `log2(n)` addresses.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Mutex;

use tokio::sync::Notify;

use crate::runtime::sync::lock;

/// A pool of permits.
#[derive(Debug)]
pub(super) struct FairSemaphore {
    capacity: usize,
    taken: Mutex<PermitsInUse>,
    freed: Notify,
}

/// The permits in use. An address without permits is not listed, so the map never has more entries than there are permits.
#[derive(Debug, Default)]
struct PermitsInUse {
    by_address: HashMap<IpAddr, usize>,
    total: usize,
}

/// A permit, which is returned when it is dropped.
#[derive(Debug)]
pub(super) struct FairPermit<'a> {
    semaphore: &'a FairSemaphore,
    address: IpAddr,
}

impl FairSemaphore {
    /// Creates a pool of `capacity` permits.
    pub(super) fn new(capacity: usize) -> Self {
        Self {
            capacity,
            taken: Mutex::default(),
            freed: Notify::new(),
        }
    }

    /// Waits for a permit for a client of this address. Cancel safe.
    pub(super) async fn take(&self, address: IpAddr) -> FairPermit<'_> {
        loop {
            let freed = self.freed.notified();
            tokio::pin!(freed);
            // Register for the notification before trying, so that a permit that is freed in between is not missed.
            freed.as_mut().enable();
            if let Some(permit) = self.try_take(address) {
                return permit;
            }
            freed.await;
        }
    }

    fn try_take(&self, address: IpAddr) -> Option<FairPermit<'_>> {
        let mut taken = lock(&self.taken);
        let free = self.capacity.saturating_sub(taken.total);
        let own = taken.by_address.get(&address).copied().unwrap_or_default();
        if own >= free {
            return None;
        }
        taken.by_address.insert(address, own + 1);
        taken.total += 1;
        Some(FairPermit {
            semaphore: self,
            address,
        })
    }
}

impl Drop for FairPermit<'_> {
    fn drop(&mut self) {
        let mut taken = lock(&self.semaphore.taken);
        taken.total = taken.total.saturating_sub(1);
        let left = taken.by_address.get(&self.address).map_or(0, |own| own - 1);
        if left == 0 {
            taken.by_address.remove(&self.address);
        } else {
            taken.by_address.insert(self.address, left);
        }
        drop(taken);
        self.semaphore.freed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    #[test]
    fn an_address_has_no_more_places_than_are_left_for_others() {
        let shares = FairSemaphore::new(8);
        let of = |last| std::iter::from_fn(move || Some(address(last)));
        let greedy: Vec<_> = of(1).map_while(|one| shares.try_take(one)).collect();
        assert_eq!(greedy.len(), 4);
        let second: Vec<_> = of(2).map_while(|one| shares.try_take(one)).collect();
        let third: Vec<_> = of(3).map_while(|one| shares.try_take(one)).collect();
        assert_eq!((second.len(), third.len()), (2, 1));
        drop(greedy);
        assert!(shares.try_take(address(2)).is_some());
        drop((second, third));
        assert!(lock(&shares.taken).by_address.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn a_waiter_gets_the_next_freed_permit() {
        let shares = FairSemaphore::new(2);
        let first = shares.take(address(1)).await;
        let second = shares.take(address(1));
        tokio::pin!(second);
        let waited = tokio::time::timeout(std::time::Duration::from_secs(1), second.as_mut()).await;
        assert!(waited.is_err(), "half of the places are taken");
        drop(first);
        second.await;
    }
}
