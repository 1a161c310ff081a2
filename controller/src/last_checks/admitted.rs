//! Remembers the evictions that this replica of the controller has just *admitted*, that is, allowed in its pre-eviction checks.
//! Those are its own evictions, and those of other programs that pass its webhook. An eviction is recorded only if it may compete
//! with an EvictionHook for a PDB's allowed disruption.

use std::collections::HashMap;
use std::sync::{Mutex, MutexGuard};

use drydock_machinery::clock::Clock;
use jiff::{SignedDuration, Timestamp};

use crate::runtime::sync::lock;

/// How long a pod counts as gone after its eviction was admitted, although the cache may still show it.
const WATCH_LAG: SignedDuration = SignedDuration::from_secs(4);

/// When each recent eviction was admitted, by the pod's UID.
///
/// While one of the controller's own evictions is in flight, its entry has `Timestamp::MAX`, so that the entry does not expire.
#[derive(Debug, Default)]
pub(super) struct AdmittedEvictions(Mutex<HashMap<String, Timestamp>>);

impl AdmittedEvictions {
    /// The admitted evictions that the cache may not show yet. No other eviction is admitted while the returned lock is held.
    pub(super) fn recent(&self, now: Timestamp) -> MutexGuard<'_, HashMap<String, Timestamp>> {
        let mut admitted = lock(&self.0);
        admitted.retain(|_, at| now.duration_since(*at) < WATCH_LAG);
        admitted
    }

    pub(super) fn in_flight<'a>(&'a self, uid: &'a str, clock: &'a dyn Clock) -> InFlightEviction<'a> {
        self.renew(uid, Timestamp::MAX);
        InFlightEviction {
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

/// Guards an admitted eviction whose API call has not returned yet. If the eviction was recorded, its pod counts as gone until
/// shortly after the guard is dropped.
#[derive(Debug)]
#[must_use]
pub struct InFlightEviction<'a> {
    admitted: &'a AdmittedEvictions,
    uid: &'a str,
    clock: &'a dyn Clock,
}

impl Drop for InFlightEviction<'_> {
    fn drop(&mut self) {
        self.admitted.renew(self.uid, self.clock.now());
    }
}
