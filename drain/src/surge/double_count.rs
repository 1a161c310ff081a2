//! How a surge inflates the number of pods that the PDB of an Argo Rollout expects.
//!
//! A *surge* starts a pod's replacement before the eviction, by *detaching* the pod: its owner becomes the Rollout instead of the
//! ReplicaSet.
//!
//! For `maxUnavailable` and for percentages, Kubernetes adds up the replicas of the controllers of a PDB's pods. It treats a
//! Deployment and its ReplicaSets as one controller, but not a Rollout and its ReplicaSets. So while a Rollout owns a pod
//! directly, the PDB counts the Rollout's replicas twice. See `getExpectedScale` in
//! <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/disruption/disruption.go>.

use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::deployment::scaled_up;

/// The pod counts of one PDB.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DoubleCount {
    /// How many pods the PDB expects while no pod is detached.
    pub expected: usize,
    /// How many more pods the PDB expects during the surge.
    pub extra: usize,
    /// How many of the PDB's pods are healthy now. Drydock's controller also counts those that an EvictionHook has made unready.
    pub healthy: usize,
}

impl DoubleCount {
    /// Whether the double count can affect this PDB: it has a `maxUnavailable`, or a percentage as `minAvailable`.
    pub fn affects(budget: &PodDisruptionBudget) -> bool {
        required(budget, 0).is_some()
    }

    /// Whether the PDB would reject the eviction of a detached pod, even once its replacement is healthy.
    pub fn would_block(self, budget: &PodDisruptionBudget) -> bool {
        required(budget, self.expected + self.extra).is_some_and(|required| required > self.healthy)
    }

    /// Whether the PDB rejects the eviction of a detached pod now, but would allow it without the surge. Without the surge, there
    /// would be neither a double count nor a replacement among the healthy pods.
    pub fn is_blocking(self, budget: &PodDisruptionBudget) -> bool {
        required(budget, self.expected + self.extra).is_some_and(|required| required >= self.healthy)
            && required(budget, self.expected).is_some_and(|required| required + 1 < self.healthy)
    }
}

/// How many of the `expected` pods must stay healthy. `None` if the PDB has a number as `minAvailable`, or has no limit.
fn required(budget: &PodDisruptionBudget, expected: usize) -> Option<usize> {
    let spec = budget.spec.as_ref()?;
    match (&spec.max_unavailable, &spec.min_available) {
        (Some(limit), _) => Some(expected.saturating_sub(scaled_up(limit, expected))),
        (None, Some(share @ IntOrString::String(_))) => Some(scaled_up(share, expected)),
        (None, _) => None,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn budget(spec: &Value) -> PodDisruptionBudget {
        from_value(json!({"spec": spec})).unwrap()
    }

    const fn count(replicas: usize, healthy: usize) -> DoubleCount {
        DoubleCount {
            expected: replicas,
            extra: replicas,
            healthy,
        }
    }

    #[test]
    fn a_pdb_closes_if_one_more_pod_does_not_make_up_for_the_doubled_replicas() {
        for (spec, replicas, healthy, closes) in [
            (json!({"minAvailable": 4}), 4, 4, false),
            (json!({"maxUnavailable": 1}), 1, 1, false),
            (json!({"maxUnavailable": 1}), 2, 2, true),
            (json!({"maxUnavailable": 1}), 4, 4, true),
            (json!({"maxUnavailable": "25%"}), 1, 1, false),
            (json!({"minAvailable": "75%"}), 4, 4, true),
            (json!({"minAvailable": "50%"}), 4, 4, false),
            (json!({"minAvailable": "50%"}), 4, 3, true),
            (json!({"minAvailable": "100%"}), 1, 1, true),
            (json!({}), 4, 4, false),
        ] {
            let found = count(replicas, healthy).would_block(&budget(&spec));
            assert_eq!(found, closes, "{spec}, {healthy} of {replicas}");
        }
    }

    #[test]
    fn a_rejection_is_put_down_to_the_surge_only_if_a_plain_eviction_would_pass() {
        let half = budget(&json!({"minAvailable": "50%"}));
        let found = [5, 4, 3].map(|healthy| count(4, healthy).is_blocking(&half));
        assert_eq!(found, [false, true, false]);
        assert!(!count(4, 4).is_blocking(&budget(&json!({"minAvailable": 4}))));
    }
}
