//! The evictions that this replica has just let pass, its own and those of other programs.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};

use drydock_machinery::clock::Clock;
use jiff::{SignedDuration, Timestamp};

use crate::runtime::sync::lock;

/// How long after an eviction has passed its pod counts as gone, although the cache still shows it.
const WATCH_LAG: SignedDuration = SignedDuration::from_secs(4);

/// When the evictions that have just passed beside a hand-over did so, by the pod's UID.
/// One in flight has `Timestamp::MAX`, so that it does not expire.
#[derive(Debug, Default)]
pub(super) struct Admitted(Mutex<HashMap<String, Timestamp>>);

impl Admitted {
    /// Those that the cache may not show yet. No other eviction is admitted while the guard is held.
    pub(super) fn recent(&self, now: Timestamp) -> MutexGuard<'_, HashMap<String, Timestamp>> {
        let mut admitted = lock(&self.0);
        admitted.retain(|_, at| now.duration_since(*at) < WATCH_LAG);
        admitted
    }

    pub(super) fn in_flight<'a>(&'a self, uid: &'a str, clock: &'a dyn Clock) -> InFlight<'a> {
        self.renew(uid, Timestamp::MAX);
        InFlight {
            admitted: self,
            uid,
            clock,
        }
    }

    fn renew(&self, uid: &str, at: Timestamp) {
        if let Some(entry) = lock(&self.0).get_mut(uid) {
            *entry = at;
        }
    }
}

/// An admitted eviction without a response. Its pod counts as gone until shortly after this is dropped.
#[derive(Debug)]
#[must_use]
pub struct InFlight<'a> {
    admitted: &'a Admitted,
    uid: &'a str,
    clock: &'a dyn Clock,
}

impl Drop for InFlight<'_> {
    fn drop(&mut self) {
        self.admitted.renew(self.uid, self.clock.now());
    }
}
