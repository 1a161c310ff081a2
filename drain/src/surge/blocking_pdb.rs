//! Decides when the interceptor that does a *surge* (starting a pod's replacement before the eviction) stays active on an
//! EvictionRequest, although it cannot surge the pod now.
//!
//! The interceptor stays active while the pod's PDB rejects the eviction and the reason against the surge may be temporary. An
//! interceptor that has completed cannot become active again, so completing would give up the surge. And the surge may be the
//! only way to make the PDB allow a disruption.
//!
//! The interceptor completes anyway if a later interceptor may make the PDB allow the eviction, or if the request already
//! bypasses PDBs.

use drydock_client::reason::Reason;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use super::NoSurgeReason;
use crate::budgets::{self, EvictionHealth};

impl NoSurgeReason {
    /// Whether the reason is treated as temporary, so that the interceptor waits for it to go away while a PDB blocks the pod.
    pub const fn may_be_temporary(&self) -> bool {
        matches!(
            self,
            Self::NotReady
                | Self::NodeUnreachable
                | Self::NoNode
                | Self::SecondWriter(..)
                | Self::BudgetNeverAllows(_)
                | Self::DoubleCount(_)
                | Self::RoutedCanary
        )
    }
}

/// Counts of the pods in the same workload as the pod to evict. They can be more current than a PDB's status.
///
/// With the default, in which all counts are 0, that status alone decides.
#[derive(Debug, Clone, Copy, Default)]
pub struct Peers {
    /// How many are neither terminating nor finished, the pod itself included.
    pub all: usize,
    /// How many of `all` are ready.
    pub ready: usize,
    /// How many other ready pods were detached from their ReplicaSet by a surge, or are past this interceptor, even if something
    /// else still delays their eviction. Each will use one of the PDB's allowed disruptions.
    pub leaving: usize,
}

/// A PDB that would reject the eviction of a pod, either now or once the PDB's status has caught up with the pod's `Peers`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BlockingPdb {
    /// The reason for the EvictionRequest's `Blocked` condition.
    pub reason: Reason,
    /// The name of the PDB.
    pub budget: String,
}

impl BlockingPdb {
    /// The PDB that blocks the pod, among the PDBs `selecting` it. `None` if the eviction API would allow the eviction, both now
    /// and once the PDB's status has caught up with `peers`.
    pub fn of(health: EvictionHealth, selecting: &[&PodDisruptionBudget], peers: Peers) -> Option<Self> {
        let first = selecting.iter().min_by_key(|budget| budgets::name(budget))?;
        let reason = budgets::rejection(health, selecting)
            .or_else(|| will_reject(first, health, peers).then_some(Reason::Budget))?;
        Some(Self {
            reason,
            budget: budgets::name(first).to_owned(),
        })
    }

    /// The EvictionRequest's message while the PDB blocks the pod. `why` is a sentence that explains why there is no surge.
    pub fn message(&self, why: &str) -> String {
        let budget = &self.budget;
        format!("PodDisruptionBudget {budget} rejects the eviction, so the pod stays. {why}")
    }
}

/// Whether the PDB rejects the eviction once its status has caught up with the peers.
fn will_reject(budget: &PodDisruptionBudget, health: EvictionHealth, peers: Peers) -> bool {
    let Some(status) = &budget.status else {
        return false;
    };
    let [expected, healthy, desired] = [
        status.expected_pods,
        status.current_healthy,
        status.desired_healthy,
    ]
    .map(|count| usize::try_from(count.unwrap_or_default()).unwrap_or_default());
    let of_other_workloads = expected.saturating_sub(peers.all);
    let healthy = healthy.min(peers.ready + of_other_workloads);
    match health {
        EvictionHealth::NotRunning => false,
        EvictionHealth::Unready => {
            let policy = budget
                .spec
                .as_ref()
                .and_then(|spec| spec.unhealthy_pod_eviction_policy.as_deref());
            policy != Some("AlwaysAllow") && healthy < desired
        }
        EvictionHealth::Ready => healthy <= desired + peers.leaving,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::budgets::tests::{budget, counts};

    #[test]
    fn a_pdb_holds_a_pod_whose_eviction_it_rejects_now_or_once_its_status_is_current() {
        let peers = |all, ready, leaving| Peers { all, ready, leaving };
        for (case, health, status, peers, expected) in [
            (
                "the only replica",
                EvictionHealth::Ready,
                counts(1, 1, 1, 0),
                peers(1, 1, 0),
                true,
            ),
            (
                "it is unready",
                EvictionHealth::Unready,
                counts(0, 1, 1, 0),
                peers(1, 0, 0),
                true,
            ),
            (
                "the status lags",
                EvictionHealth::Unready,
                counts(1, 1, 1, 0),
                peers(1, 0, 0),
                true,
            ),
            (
                "the others suffice",
                EvictionHealth::Unready,
                counts(2, 2, 3, 0),
                peers(3, 2, 1),
                false,
            ),
            (
                "another workload's suffice",
                EvictionHealth::Unready,
                counts(2, 2, 3, 0),
                peers(1, 0, 0),
                false,
            ),
            (
                "it has not started",
                EvictionHealth::NotRunning,
                counts(0, 1, 1, 0),
                peers(1, 0, 0),
                false,
            ),
            (
                "one can go",
                EvictionHealth::Ready,
                counts(3, 2, 3, 1),
                peers(3, 3, 0),
                false,
            ),
            (
                "a peer takes that",
                EvictionHealth::Ready,
                counts(3, 2, 3, 1),
                peers(3, 3, 1),
                true,
            ),
            (
                "peers are unknown",
                EvictionHealth::Ready,
                counts(3, 2, 3, 1),
                Peers::default(),
                false,
            ),
        ] {
            let budget = budget("web", &json!({}), &status);
            assert_eq!(
                BlockingPdb::of(health, &[&budget], peers).is_some(),
                expected,
                "{case}"
            );
        }
        assert_eq!(BlockingPdb::of(EvictionHealth::Ready, &[], peers(1, 1, 0)), None);
    }
}
