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

/// How long an update gets for its deletion. It is no whole number of seconds, so that it does not end with `minReadySeconds`.
const HEAD_START: SignedDuration = SignedDuration::from_millis(3500);

/// Whether each PDB that has just opened had pods of several revisions, so that not every eviction reads all of its pods.
#[derive(Debug, Default)]
pub(super) struct RollingUpdates(Mutex<HashMap<(ObjectKey, Timestamp), bool>>);

impl RollingUpdates {
    /// Whether an update may be about to take the disruption that the pod needs.
    pub(super) fn compete_with(&self, stores: &Stores, pod: &Pod, now: Timestamp) -> bool {
        // The time is by another machine's clock.
        let is_recent = |opened: &Timestamp| now.duration_since(*opened).abs() < HEAD_START;
        let is_contested = |budget: &PodDisruptionBudget| {
            open_since(budget).filter(is_recent).is_some_and(|opened| {
                let mut known = lock(&self.0);
                known.retain(|(_, opened), _| is_recent(opened));
                *known
                    .entry((key_of(budget), opened))
                    .or_insert_with(|| has_several_revisions(stores, budget))
            })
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
        let competes = |key: &str, other: &Value, is_ready: &str, is_open: &str, seconds| {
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
            RollingUpdates::default().compete_with(&stores, &pod, opened + SignedDuration::from_secs(seconds))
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
                [-60, -1, 0, 3, 4].map(|seconds| competes(key, &json!({}), "True", "True", seconds));
            assert_eq!(by_time, [false, true, true, true, false]);
            assert!(!competes(key, &json!({}), "False", "True", 0), "an unready pod");
            assert!(!competes(key, &json!({}), "True", "False", 0), "a closed PDB");
        }
    }
}
