//! How many replicas remain if a pod is evicted, and whether they are enough.
//!
//! A *surge* starts the pod's replacement before the eviction, by *detaching* the pod from its ReplicaSet. The detached pod keeps
//! serving.

use jiff::Timestamp;

use super::{Deployment, FullTimeoutReason, SchedulingObstacle, SurgeMethod};

/// Whether a pod has been ready for `minReadySeconds`. Only an available replica counts as a replacement.
pub fn is_available(ready_since: Option<Timestamp>, min_ready_seconds: i32, now: Timestamp) -> bool {
    // Don't compare times if `minReadySeconds` is 0: `ready_since` comes from the kubelet's clock, which may be ahead of ours.
    ready_since.is_some_and(|since| {
        min_ready_seconds == 0 || now.duration_since(since).as_secs() >= i64::from(min_ready_seconds)
    })
}

/// The replicas of a Deployment, without those that are leaving already. The methods that judge a pod's eviction expect counts
/// that also leave out that pod.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ReplicaCounts {
    /// The desired replicas of the pod's ReplicaSet.
    pub wanted: usize,
    /// The available pods of the pod's ReplicaSet, detached ones included.
    pub available: usize,
    /// The available pods of all the workload's ReplicaSets. If the workload splits traffic between its ReplicaSets, only the
    /// pod's ReplicaSet counts.
    pub serving: usize,
}

impl ReplicaCounts {
    /// The counts of a workload that has one ReplicaSet.
    pub const fn of_one_set(wanted: usize, available: usize) -> Self {
        Self {
            wanted,
            available,
            serving: available,
        }
    }

    /// Whether the pod to evict is the last one that serves traffic.
    pub const fn is_last(self) -> bool {
        self.serving == 0
    }

    /// Whether enough replicas are available for the pod to count as replaced. Up to `excused` of the desired replicas may be
    /// missing, but at least one must be available.
    ///
    /// The surge, the bridge (our eviction webhook) during an outage of drydock-apiserver, and the drain prediction all use this
    /// rule. The controller does not check it again just before the eviction, so that a drain does not wait for every replica
    /// that fails after the surge. A separate check delays the eviction if the pod has become the last available replica.
    pub fn is_replaced(self, excused: usize) -> bool {
        self.available >= self.wanted.saturating_sub(excused).max(1)
    }

    /// Whether the pod may be evicted now, without a surge. As in a rolling update, replicas that are unavailable for other
    /// reasons count against `maxUnavailable`.
    pub fn may_evict_without_surge(self, method: SurgeMethod, deployment: &Deployment) -> bool {
        let is_within_limit = self.available + deployment.max_unavailable.max(1) >= self.wanted;
        match method {
            SurgeMethod::Surge => false,
            SurgeMethod::Paced => is_within_limit,
            SurgeMethod::EvictFirst(_) => is_within_limit && !self.is_last(),
        }
    }

    /// The method that applies with these counts. A `ScheduleAnyway` spread makes Drydock evict a pod before replacing it only if
    /// the PDB and `maxUnavailable` (taken as at least 1) allow that, and another replica serves. Otherwise the pod is surged.
    pub fn resolve(self, method: SurgeMethod, budget_allows: bool, deployment: &Deployment) -> SurgeMethod {
        let can_be_spared = budget_allows && self.may_evict_without_surge(method, deployment);
        match method {
            SurgeMethod::EvictFirst(SchedulingObstacle::SoftSpread) if !can_be_spared => SurgeMethod::Surge,
            method => method,
        }
    }

    /// Why the eviction normally waits for the whole surge timeout if the replacement cannot start; `None` if the surge may be
    /// aborted earlier. The controller can still shorten the last replica's wait if there is no capacity for its replacement.
    pub const fn full_wait(self, budget_allows: bool, deployment: &Deployment) -> Option<FullTimeoutReason> {
        FullTimeoutReason::of(self.serving, budget_allows, deployment.has_own_timeout)
    }
}
