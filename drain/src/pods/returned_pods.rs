//! Detects pods that a restore of the cluster's etcd has brought back with their old UIDs, while their EvictionRequests still say
//! `Evicted`.

use drydock_client::evictionrequest::{EVICTED, EvictionRequest};
use jiff::{SignedDuration, Timestamp};

/// For this long after an eviction, a cache that still shows the pod is assumed to be stale.
const LONGEST_LAG: SignedDuration = SignedDuration::from_mins(1);

/// Whether the request ended as `Evicted` too long ago for a stale cache to explain a live pod. If the pod is alive, a restore
/// has brought it back.
pub fn was_evicted_long_ago(request: &EvictionRequest, now: Timestamp) -> bool {
    let mut conditions = request.status.iter().flat_map(|status| &status.conditions);
    conditions.any(|one| {
        one.type_ == EVICTED
            && one.status == "True"
            && now.duration_since(one.last_transition_time.0) > LONGEST_LAG
    })
}
