//! A rolling update deletes an old pod as soon as a new one is ready, and asks no PDB. That new pod also opens the PDB, until its
//! status shows the deletion. A drainer that polls rarely hits this moment, but whoever watches the PDB always does.

use std::collections::HashMap;
use std::sync::Mutex;

use drydock_drain::budgets::open_since;
use drydock_drain::pods::REVISION_LABELS;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use crate::cache::pod::Pod;
use crate::cache::stores::Stores;
use crate::runtime::informer::{ObjectKey, key_of};
use crate::runtime::sync::lock;

/// How long an update gets for its deletion. Its own timers, such as `minReadySeconds`, are whole seconds.
const HEAD_START: SignedDuration = SignedDuration::from_millis(3500);
/// How far from now a PDB may date an opening that has just happened. Clocks may differ by 10 s.
const RECENT: SignedDuration = SignedDuration::from_secs(15);

/// For each recent opening of a PDB, when it was first seen, if the pods were of several revisions then.
#[derive(Debug, Default)]
pub(super) struct RollingUpdates(Mutex<HashMap<(ObjectKey, Timestamp), Option<Timestamp>>>);

impl RollingUpdates {
    /// Whether an update may be about to take the disruption that the pod needs.
    pub(super) fn compete_with(&self, stores: &Stores, pod: &Pod, now: Timestamp) -> bool {
        let is_recent = |opened: &Timestamp| now.duration_since(*opened).abs() < RECENT;
        let is_contested = |budget: &PodDisruptionBudget| {
            let seen = open_since(budget).filter(is_recent).and_then(|opened| {
                let mut known = lock(&self.0);
                if known.len() == known.capacity() {
                    known.retain(|(_, opened), _| is_recent(opened));
                }
                *known
                    .entry((key_of(budget), opened))
                    .or_insert_with(|| has_several_revisions(stores, budget).then_some(now))
            });
            seen.is_some_and(|at| now.duration_since(at) < HEAD_START)
        };
        pod.is_ready() && stores.budgets_of(pod).iter().any(|budget| is_contested(budget))
    }
}

/// Terminating pods count, since the PDB may not show their deletion yet.
fn has_several_revisions(stores: &Stores, budget: &PodDisruptionBudget) -> bool {
    let pods = stores.pods_of_budget(budget);
    let mut revisions = pods
        .iter()
        .filter(|pod| !pod.is_terminal())
        .filter_map(|pod| REVISION_LABELS.iter().find_map(|key| pod.labels().get(*key)));
    revisions
        .next()
        .is_some_and(|first| revisions.any(|other| other != first))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{self, empty_stores, merge, typed};

    #[test]
    fn an_update_competes_for_a_few_seconds_after_the_pdb_has_opened() {
        let opened: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let competes = |key: &str, other: &Value, is_ready: &str, is_open: &str, seconds: i64| {
            let stores = empty_stores();
            let mut object = json!({
                "metadata": {"labels": {key: "old"}}, "status": {"conditions": [{"type": "Ready", "status": is_ready}]},
            });
            let pod = fixtures::pod(&object);
            merge(
                &mut object,
                &json!({"metadata": {"name": "b", "uid": "b", "labels": {key: "new"}}}),
            );
            merge(&mut object, other);
            stores.pods.put(pod.clone());
            stores.pods.put(fixtures::pod(&object));
            stores.budgets.put(typed(json!({
                "metadata": {"name": "web", "namespace": "shop"}, "spec": {"selector": {}},
                "status": {"conditions": [{
                    "type": "DisruptionAllowed", "status": is_open, "reason": "", "message": "", "lastTransitionTime": opened,
                }]},
            })));
            let updates = RollingUpdates::default();
            let [first, later, last] = [0, 3, 4].map(|more| {
                updates.compete_with(&stores, &pod, opened + SignedDuration::from_secs(seconds + more))
            });
            assert_eq!((later, last), (first, false));
            first
        };
        for key in [
            "controller-revision-hash",
            "pod-template-hash",
            "rollouts-pod-template-hash",
        ] {
            for (other, expected) in [
                (json!({"metadata": {"deletionTimestamp": opened}}), true),
                (json!({"metadata": {"labels": {key: "old"}}}), false),
                (json!({"metadata": {"labels": {key: null}}}), false),
                (json!({"status": {"phase": "Failed"}}), false),
            ] {
                assert_eq!(competes(key, &other, "True", "True", 0), expected, "{other}");
            }
            let by_time =
                [-60, -10, 0, 10, 60].map(|seconds| competes(key, &json!({}), "True", "True", seconds));
            assert_eq!(by_time, [false, true, true, true, false]);
            assert!(!competes(key, &json!({}), "False", "True", 0), "an unready pod");
            assert!(!competes(key, &json!({}), "True", "False", 0), "a closed PDB");
        }
    }
}
