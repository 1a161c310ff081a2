//! Tests the advice of `explain` while the status of a PDB or a pod lags behind an eviction.

use super::*;

#[test]
fn a_lowered_pdb_opens_although_its_status_counts_an_evicted_pod() {
    let mut scene = Scene::blocked_by("Budget", "");
    scene.budgets = vec![budget("db", &json!({}), &counts(2, 1, 2, 0))];
    let pending = pod(&json!({"/metadata/name": "db-1", "/status/conditions": []}));
    scene.related.neighbours = vec![pod(&json!({})), pending];
    scene.says(r#""minAvailable":0"#, "1 of 2 pods");
}

#[test]
fn a_pod_is_not_stuck_as_soon_as_its_grace_period_ends() {
    let ended_at = |time: &str| {
        let deleted = pod(&json!({"/metadata/deletionTimestamp": time}));
        Scene::new(Some(deleted), Some(request(2, &json!({}))))
    };
    ended_at("2026-01-01T00:10:05Z").says("grace period ends in 5s", "describe pod");
    ended_at("2026-01-01T00:09:55Z").says("has just ended", "describe pod");
    ended_at("2026-01-01T00:09:00Z").says("describe pod", "Wait:");
}

#[test]
fn a_terminating_pod_is_no_longer_blocked_by_the_pdb_that_rejected_its_eviction() {
    let rejection = "Could not evict the pod: blocked by PodDisruptionBudget db, number of retries: 3.";
    for conditions in [json!([]), blocked("Budget", rejection)] {
        let is_current = conditions == json!([]);
        let request = request(
            2,
            &json!({
                "conditions": conditions,
                "interceptors": [{"name": IMPERATIVE_EVICTION, "message": rejection}],
                "podEvictionStatus": {"failedAPIEvictionCounter": 3, "nextAttemptTime": "2026-01-01T00:10:09Z"},
            }),
        );
        assert_eq!(
            Standing::of_request(&request) == Standing::Terminating,
            is_current
        );
        let deleted = pod(&json!({"/metadata/deletionTimestamp": "2026-01-01T00:10:20Z"}));
        let mut scene = Scene::new(Some(deleted), Some(request));
        let blocker = json!({"node": "node-a", "namespace": "shop", "pod": "db-0", "reason": "Budget", "message": rejection});
        scene.maintenances = vec![maintenance(&json!([blocker]))];
        scene.says(": terminating\n", "Could not evict");
        scene.says("grace period ends in 20s", "rejected");
    }
}
