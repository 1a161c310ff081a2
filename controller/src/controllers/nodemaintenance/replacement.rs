//! The limits on replacing EvictionRequests ("requests"). A finished request blocks a drain that still has to evict its pod, so
//! the drain deletes the request and creates a new one, a bounded number of times.

use std::time::Duration;

pub(crate) use crate::cache::request::REPLACED_ANNOTATION;
use crate::runtime::backoff::backoff;

/// How many requests are replaced one after the other, for one pod during one drain. The count is stored on the request, so it
/// restarts if that request is deleted after its TTL.
///
/// Once the drain's deadline for skipping interceptors has passed, a canceled request that did not skip them is replaced despite
/// this limit.
pub(crate) const MAX_REPLACEMENTS: u32 = 5;
/// How long a request may be stuck before the maintenance reports it as a blocker.
///
/// A request is stuck if finalizers block its deletion, or if it has the condition `Evicted` although its pod is still running.
/// In the second case, the drain also waits this long before it replaces the request.
pub(crate) const STUCK_AFTER: Duration = Duration::from_mins(1);
/// The backoff before the second replacement of a request.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
/// The upper limit of the backoff between replacements.
const LONGEST_PAUSE: Duration = Duration::from_mins(5);

/// How long to wait after a request has ended before replacing it. `count` is the number of earlier replacements.
pub(crate) fn replacement_backoff(count: u32) -> Duration {
    if count == 0 {
        return Duration::ZERO;
    }
    backoff(count, FIRST_PAUSE, LONGEST_PAUSE, 0.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_replacement_is_immediate_and_pauses_grow() {
        let pauses: Vec<u64> = (0..MAX_REPLACEMENTS)
            .map(|count| replacement_backoff(count).as_secs())
            .collect();
        assert_eq!(pauses, [0, 5, 10, 20, 40]);
    }
}
