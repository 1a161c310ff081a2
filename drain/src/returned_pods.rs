//! A restore of the cluster's etcd brings evicted pods back with their UIDs, while their requests still say `Evicted`.

use drydock_client::evictionrequest::{EVICTED, EvictionRequest};
use jiff::{SignedDuration, Timestamp};

/// For this long after an eviction, a cache that still shows the pod is assumed to be stale.
const LONGEST_LAG: SignedDuration = SignedDuration::from_mins(1);

/// Whether the request ended as `Evicted` so long ago that its pod, if it is alive, has returned.
#[must_use]
pub fn was_evicted_long_ago(request: &EvictionRequest, now: Timestamp) -> bool {
    let mut conditions = request.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|one| {
        one.type_ == EVICTED
            && one.status == "True"
            && now.duration_since(one.last_transition_time.0) > LONGEST_LAG
    })
}
