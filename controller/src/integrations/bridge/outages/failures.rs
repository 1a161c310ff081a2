//! Tracks, for each pod, since when a read or a write of the bridge (our eviction webhook) has been failing.
//!
//! Once a failure has lasted too long, it no longer makes the bridge reject the pod's eviction. Each pod has its own timer, so
//! that a policy which denies EvictionRequests in one namespace does not make the bridge fail open for other pods.

use std::collections::HashMap;
use std::sync::Mutex;

use jiff::{SignedDuration, Timestamp};

use crate::integrations::bridge::FAIL_OPEN_TIMEOUT;
use crate::runtime::sync::lock;

/// How many pods are tracked at most. If there is no room for a pod, `record` returns the time of the earliest failure among the
/// tracked pods, and `get` finds nothing.
const MAX_PODS: usize = 4096;
/// How long a failure is remembered after it last occurred. Some programs retry an eviction only after many minutes.
const RETENTION: SignedDuration = SignedDuration::from_hours(1);

#[derive(Debug, Clone)]
pub(crate) struct PodFailure {
    pub(crate) since: Timestamp,
    last: Timestamp,
    pub(crate) cause: String,
}

#[derive(Debug, Default)]
pub(crate) struct PodFailures(Mutex<HashMap<String, PodFailure>>);

impl PodFailures {
    /// Forgets the pod's failure. Call it when the read or write has succeeded.
    pub(crate) fn clear(&self, key: &str) {
        lock(&self.0).remove(key);
    }

    pub(crate) fn clear_all(&self) {
        lock(&self.0).clear();
    }

    pub(crate) fn get(&self, key: &str, now: Timestamp) -> Option<PodFailure> {
        let pods = lock(&self.0);
        let failing = pods
            .get(key)
            .filter(|failing| now.duration_since(failing.last) < RETENTION);
        failing.cloned()
    }

    /// Records a failure, and returns the time of the pod's first failure. If the map is full, pods without a recent failure are
    /// dropped.
    pub(crate) fn record(&self, key: &str, cause: &str, now: Timestamp) -> Timestamp {
        let since = self.get(key, now).map_or(now, |failing| failing.since);
        let mut pods = lock(&self.0);
        if !pods.contains_key(key) && pods.len() >= MAX_PODS {
            pods.retain(|_, failing| now.duration_since(failing.last) < FAIL_OPEN_TIMEOUT);
            if pods.len() >= MAX_PODS {
                return pods.values().map(|failing| failing.since).min().unwrap_or(now);
            }
        }
        let (last, cause) = (now, cause.to_owned());
        pods.insert(key.to_owned(), PodFailure { since, last, cause });
        since
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(failures: &PodFailures, key: &str, second: i64) -> i64 {
        let now = Timestamp::from_second(second).unwrap();
        failures.record(key, "denied", now).as_second()
    }

    #[test]
    fn every_pod_has_its_own_time_until_it_succeeds_or_nobody_asks_for_an_hour() {
        let failures = PodFailures::default();
        let attempts = [("a", 0), ("b", 50), ("a", 3599), ("b", 60), ("a", 7199)];
        let firsts = attempts.map(|(key, second)| record(&failures, key, second));
        assert_eq!(firsts, [0, 50, 0, 50, 7199]);
        failures.clear("b");
        assert_eq!(record(&failures, "b", 70), 70);
    }

    #[test]
    fn a_flood_of_pods_is_bounded_and_holds_none_for_ever() {
        let failures = PodFailures::default();
        for number in 0..=MAX_PODS {
            record(&failures, &number.to_string(), 0);
        }
        assert_eq!(lock(&failures.0).len(), MAX_PODS);
        assert_eq!(record(&failures, "another", 59), 0);
        assert_eq!(record(&failures, "another", 60), 60);
        assert_eq!(lock(&failures.0).len(), 1);
    }
}
