//! Tests how a *hand-over*, an EvictionHook's HTTP call or Job, affects evictions.
//!
//! A hand-over takes one of the disruptions that the pod's PDB allows. If the PDB then rejects the eviction, the pod may be
//! deleted directly, provided that the PDB would have allowed the eviction without the hand-over.

use super::*;
use crate::fixtures::obstacles::Obstacle;

#[tokio::test]
async fn a_pod_that_has_handed_over_is_deleted_only_if_its_budget_requires_no_pod() {
    for (hand_over, desired_healthy, is_deleted) in [(true, 0, true), (true, 1, false), (false, 0, false)] {
        let mut budget = budget("web", 0);
        merge(
            &mut budget,
            &json!({"status": {"currentHealthy": 0, "desiredHealthy": desired_healthy}}),
        );
        let time = hand_over.then_some("1970-01-01T00:00:00Z");
        let slot = json!({"pod": "web", "uid": "uid-1", "phase": "Evicting", "handOverTime": time});
        let hook = json!({"metadata": {"name": "web", "namespace": "shop"}, "status": {"slots": [slot]}});
        let stores = Stores {
            hooks: Store::synced_with(vec![typed(hook)]),
            ..empty_stores()
        };
        let (clients, received) = api_double(move |call| match call.last_segment() {
            "eviction" => blocked_by_budget(),
            "poddisruptionbudgets" => (200, json!({"metadata": {}, "items": [budget]})),
            _ => accepted(),
        });
        let writer = RequestWriter::new(context(stores, clients, &clock_at(0)));
        let unready = fixtures::pod(&json!({"metadata": {"labels": {"app": "web"}}}));
        let known = crate::controllers::evictionrequest::budget::KnownBudgets::default();
        let outcome = writer
            .evict(&cached(&request(&evicting())), &unready, known)
            .await;
        assert_eq!(outcome == EvictionOutcome::Accepted, is_deleted);
        let options = json!({"preconditions": {"uid": "uid-1"}});
        assert_eq!(
            fixtures::deletions(&received),
            Vec::from_iter(is_deleted.then_some(options))
        );
    }
}

#[tokio::test]
async fn a_retry_does_not_evict_a_pod_that_has_finished_meanwhile() {
    for (phase, expected) in [
        ("Succeeded", EvictionOutcome::PodGone),
        ("Running", EvictionOutcome::Accepted),
    ] {
        let (clients, _) = api_double(move |call| match call.last_segment() {
            "eviction" => accepted(),
            _ => (
                200,
                json!({"metadata": {"uid": "uid-1"}, "status": {"phase": phase}}),
            ),
        });
        let writer = RequestWriter::new(context(empty_stores(), clients, &clock_at(0)));
        let mut retried = cached(&request(&evicting()));
        let attempts = retried
            .status
            .get_or_insert_default()
            .pod_eviction_status
            .get_or_insert_default();
        attempts.failed_api_eviction_counter = 1;
        let job = fixtures::pod(&json!({"spec": {"restartPolicy": "Never"}}));
        let known = crate::controllers::evictionrequest::budget::KnownBudgets::default();
        assert_eq!(writer.evict(&retried, &job, known).await, expected);
    }
}

#[tokio::test]
async fn a_ready_pod_that_its_pdb_lists_is_deleted_only_if_enough_others_are_healthy() {
    let time = "1970-01-01T00:00:00Z";
    let denial = fixtures::failure(403, "Forbidden", "a webhook denied the request", json!({}));
    // The PDB requires one pod. Each row has its entries, a patch for the pod `peer`, and the response to the eviction.
    for (entries, peer, response, is_deleted) in [
        (json!({"web": time}), json!({}), blocked_by_budget(), true),
        (json!({"web": time}), json!({}), denial, false),
        (json!({}), json!({}), blocked_by_budget(), false),
        (
            json!({"web": time, "peer": time}),
            json!({}),
            blocked_by_budget(),
            false,
        ),
        (
            json!({"web": time}),
            json!({"status": {"conditions": []}}),
            blocked_by_budget(),
            false,
        ),
        (
            json!({"web": time}),
            json!({"metadata": {"deletionTimestamp": time}}),
            blocked_by_budget(),
            false,
        ),
    ] {
        let case = format!("{entries} {peer} {}", response.0);
        let mut budget = budget("web", 0);
        let status =
            json!({"currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 2, "disruptedPods": entries});
        merge(&mut budget, &json!({"status": status}));
        let mut other = json!({"metadata": {"name": "peer"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
        merge(&mut other, &peer);
        let slot = json!({"pod": "web", "uid": "uid-1", "phase": "Evicting", "handOverTime": time});
        let stores = empty_stores();
        stores.hooks.put(typed(
            json!({"metadata": {"name": "web", "namespace": "shop"}, "status": {"slots": [slot]}}),
        ));
        let (clients, received) = api_double(move |call| match call.last_segment() {
            "eviction" => response.clone(),
            "poddisruptionbudgets" => (200, json!({"metadata": {}, "items": [budget]})),
            "pods" => (200, json!({"metadata": {}, "items": [other]})),
            _ => accepted(),
        });
        let writer = RequestWriter::new(context(stores, clients, &clock_at(0)));
        let known = crate::controllers::evictionrequest::budget::KnownBudgets::default();
        let outcome = writer.evict(&cached(&request(&evicting())), &pod(), known).await;
        assert_eq!(outcome == EvictionOutcome::Accepted, is_deleted, "{case}");
        let options = json!({"preconditions": {"uid": "uid-1"}});
        assert_eq!(
            fixtures::deletions(&received),
            Vec::from_iter(is_deleted.then_some(options)),
            "{case}"
        );
        let is_marked = |call: &fixtures::ReceivedRequest| call.body.to_string().contains("DisruptionTarget");
        assert_eq!(
            received.lock().unwrap().iter().any(is_marked),
            is_deleted,
            "{case}"
        );
    }
}

#[tokio::test]
async fn every_last_check_can_keep_a_pod() {
    for (obstacle, expected) in Obstacle::ALL.into_iter().zip([true, false, false]) {
        let in_api = json!({"metadata": {"uid": "uid-1"}});
        let scenario = Scenario::with_pod_in_api(&json!({}), vec![pod()], Vec::new(), in_api, |_| accepted());
        let stores = &scenario.controller.context.stores;
        let own = request(&obstacle.arrange(stores, IMPERATIVE_EVICTION, scenario.clock.now()));
        stores.requests.put(cached(&own));
        *scenario.stored.lock().unwrap() = own;
        scenario.reconcile().await;
        let is_evicted = scenario.calls().contains(&"POST eviction".to_owned());
        assert_eq!(is_evicted, expected, "{obstacle:?}");
    }
}
