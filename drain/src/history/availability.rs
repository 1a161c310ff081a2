//! Tracks how many pods of each workload are ready, so that the drain history can tell when a workload was *down*: without a
//! ready pod. Each pod change takes constant time, and only hashes of names are kept.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use super::workload::{WorkloadRef, names};

/// A workload is *stable* once all its pods have been ready for this long, and no pod was added or removed meanwhile.
pub(super) const STABLE_AFTER: SignedDuration = SignedDuration::from_mins(1);

/// A pod that is neither terminating nor finished.
#[derive(Debug, Clone, Copy)]
pub struct LivePod<'a> {
    /// The pod's metadata.
    pub metadata: &'a ObjectMeta,
    /// Whether the pod counts towards its workload's availability; see [`is_replica`](super::is_replica).
    pub is_replica: bool,
    /// Since when the pod has been ready; `None` if it is not ready.
    pub ready_since: Option<Timestamp>,
}

/// The pod counts of one workload, and when they changed.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WorkloadAvailability {
    /// How many of the workload's replicas are neither terminating nor finished.
    pub pods: u32,
    /// How many of the workload's replicas are ready.
    pub ready: u32,
    /// When the workload last went from no ready pod to one.
    pub up_since: Timestamp,
    /// When the workload's last ready pod went out of service, and the hash of that pod's UID. Cleared when that pod leaves, or
    /// when any pod becomes ready.
    lost: Option<(Timestamp, u64)>,
    /// Whether the cause of `lost` was known at that time: the pod left while it was ready, or a drain made it unready.
    was_disrupted: bool,
    /// When a pod was last added or removed, or changed its readiness.
    changed: Timestamp,
    /// When the workload last stopped being [stable](STABLE_AFTER).
    pub unstable_since: Timestamp,
}

impl WorkloadAvailability {
    fn begin_change(&mut self, now: Timestamp) {
        if self.ready == self.pods && now.duration_since(self.changed) >= STABLE_AFTER {
            self.unstable_since = now;
        }
        self.changed = now;
    }
}

/// What the loss of a pod means for its workload.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WorkloadImpact {
    /// Since when the workload has been down because of this pod. `None` if the workload is up, or was already down.
    pub down_since: Option<Timestamp>,
    /// When the workload last came up.
    pub up_since: Timestamp,
    /// Whether another pod of the workload is ready.
    pub is_served: bool,
    /// When the workload last stopped being stable.
    pub unstable_since: Timestamp,
}

impl WorkloadImpact {
    /// Sorts the Services that went down with this loss into a harm's `services` and `awaited_services`.
    pub(super) fn split(self, services: BTreeSet<String>) -> (BTreeSet<String>, BTreeSet<String>) {
        match self.down_since {
            Some(_) => (BTreeSet::new(), services),
            None => (services, BTreeSet::new()),
        }
    }
}

/// The availability of all workloads.
#[derive(Debug, Default)]
pub struct AvailabilityTracker {
    /// Keyed by a hash of the workload's namespace, kind and name. The hasher has a random seed, so that nobody can craft a
    /// collision.
    workloads: HashMap<u64, WorkloadAvailability>,
    hasher: RandomState,
}

impl AvailabilityTracker {
    /// The current availability of a workload; all zero if it has no pods.
    pub fn of(&self, workload: &WorkloadRef) -> WorkloadAvailability {
        let names = (&*workload.namespace, &*workload.kind, &*workload.name);
        let found = self.workloads.get(&self.hasher.hash_one(names));
        found.copied().unwrap_or_default()
    }

    /// The impact of a loss that leaves the workload up, or whose pod is not tracked here.
    pub fn without_outage(&self, workload: &WorkloadRef, now: Timestamp) -> WorkloadImpact {
        let mut own = self.of(workload);
        own.begin_change(now);
        WorkloadImpact {
            down_since: None,
            up_since: own.up_since,
            is_served: own.ready > 0,
            unstable_since: own.unstable_since,
        }
    }

    fn key(&self, pod: LivePod<'_>) -> Option<u64> {
        pod.is_replica.then(|| self.hasher.hash_one(names(pod.metadata)))
    }

    /// Updates the counts after a pod has changed from `old` to `new`. Both have the same name, but their UIDs may differ.
    ///
    /// Returns the impact on the workload if `old` has left, or if `old` was the last ready pod and has become unready.
    ///
    /// `is_disrupted` says whether a drain has made the pod unready, as an EvictionHook's HTTP call or Job can. It is called
    /// again when the pod leaves, since the caller may learn of the hook only after it has seen the pod become unready.
    pub fn observe(
        &mut self,
        (old, new): (Option<LivePod<'_>>, Option<LivePod<'_>>),
        is_disrupted: impl Fn() -> bool,
        now: Timestamp,
    ) -> Option<WorkloadImpact> {
        let stays = old
            .zip(new)
            .is_some_and(|(old, new)| old.metadata.uid == new.metadata.uid);
        let state = |pod: LivePod<'_>| Some((self.key(pod)?, pod.ready_since.is_some()));
        let (before, after) = (old.and_then(state), new.and_then(state));
        if stays && before == after {
            return None;
        }
        let mut impact = WorkloadImpact::default();
        if let Some((key, was_ready)) = before {
            let own = self.workloads.entry(key).or_default();
            own.begin_change(now);
            own.pods = own.pods.saturating_sub(1);
            own.ready = own.ready.saturating_sub(was_ready.into());
            let was_last = was_ready && own.ready == 0;
            let pod = self.hasher.hash_one(old.map(|pod| &pod.metadata.uid));
            if was_last {
                (own.lost, own.was_disrupted) = (Some((now, pod)), !stays || is_disrupted());
            }
            let lost = own.lost.take_if(|(_, lost)| !stays && *lost == pod);
            let lost = lost.filter(|_| own.was_disrupted || is_disrupted());
            let has_failed = was_last && stays && after == Some((key, false));
            impact = WorkloadImpact {
                down_since: lost.map(|(since, _)| since).or(has_failed.then_some(now)),
                up_since: own.up_since,
                is_served: own.ready > 0,
                unstable_since: own.unstable_since,
            };
        }
        if let Some((key, is_ready)) = after {
            let own = self.workloads.entry(key).or_default();
            own.begin_change(now);
            own.pods += 1;
            if is_ready {
                // A pod that is seen for the first time may have been ready for long, so use its own timestamp. Otherwise use
                // `now`, so that the same clock times both ends of an outage.
                let listed = new.and_then(|pod| pod.ready_since).filter(|_| !stays);
                let since = listed.map_or(now, |since| since.min(now));
                own.up_since = if own.ready == 0 {
                    since
                } else {
                    own.up_since.min(since)
                };
                (own.ready, own.lost) = (own.ready + 1, None);
            }
        }
        if let Some((key, _)) = before
            && self.workloads.get(&key).is_some_and(|own| own.pods == 0)
        {
            self.workloads.remove(&key);
        }
        ((old.is_some() && !stays) || impact.down_since.is_some()).then_some(impact)
    }
}
