//! Tests the behavior that depends on an EvictionRequest's requesters and on their options.

use drydock_client::evictionrequest::{
    DEPLOYMENT_INTERCEPTOR, INSTIGATORS_FINALIZER, NODE_MAINTENANCE_REQUESTER,
};

use super::*;

fn requested(pod: Pod, requesters: Value) -> Scenario {
    let mut object = request(&json!({}));
    object["spec"]["requesters"] = requesters;
    Scenario::new(&json!({}), vec![pod], Vec::new(), accepted()).with_request(&object)
}

#[tokio::test]
async fn evictions_and_deletions_carry_the_shortest_grace_period_and_the_uid() {
    for (after, call, options) in [
        ("2000-01-01T00:00:00Z", "POST eviction", "/deleteOptions"),
        ("1970-01-01T00:00:00Z", "DELETE web", ""),
    ] {
        // If no requester sets a grace period, none is sent, so that the pod's own applies. Sending 0 would force the deletion.
        for (first, second, shortest) in [
            (Some(60), Some(7), Some(7)),
            (Some(60), None, Some(60)),
            (None, None, None),
        ] {
            let scenario = requested(
                pod(),
                json!([
                        {"name": "a.example.com", "gracePeriodSeconds": first, "ignoreBudgetsAfter": after},
                        {"name": "b.example.com", "gracePeriodSeconds": second},
                ]),
            );
            scenario.reconcile().await;
            assert_eq!(scenario.calls(), ["PATCH status", call]);
            let body = scenario.received.lock().unwrap()[1].body.clone();
            let mut expected = json!({"preconditions": {"uid": "uid-1"}});
            merge(&mut expected, &json!({"gracePeriodSeconds": shortest}));
            assert_eq!(body.pointer(options), Some(&expected));
        }
    }
}

#[tokio::test]
async fn the_backoff_of_a_closed_pdb_ends_when_pdbs_are_to_be_ignored() {
    let scenario = Scenario::new(
        &evicting(),
        vec![pod()],
        vec![budget("db", 0)],
        blocked_by_budget(),
    );
    let after = |seconds| scenario.clock.now() + Duration::from_secs(seconds);
    let (deadline, much_later) = (after(60), after(3600));
    let mut object = request(&evicting());
    object["spec"]["requesters"][0]["ignoreBudgetsAfter"] = json!(deadline);
    let scenario = scenario.with_request(&object);
    scenario.reconcile().await;
    let named = |name: &str| ("shop".to_owned(), name.to_owned());
    let broker = &scenario.controller.broker;
    broker.admit(&named("db"), &named("neighbor"), 0, much_later);

    scenario.clock.advance(Duration::from_secs(10));
    assert_eq!(scenario.reconcile().await, Outcome::Wait(Some(deadline)));
}

#[tokio::test]
async fn only_a_maintenance_evicts_a_pod_whose_group_may_go_together() {
    for (name, evicts) in [(NODE_MAINTENANCE_REQUESTER, true), ("a.example.com", false)] {
        let member = fixtures::pod(&json!({"spec": {"schedulingGroup": {"podGroupName": "g"}}}));
        let scenario = requested(member, json!([{"name": name}]));
        scenario.reconcile().await;
        assert_eq!(scenario.calls().contains(&"POST eviction".to_owned()), evicts);
    }
}

#[tokio::test]
async fn a_built_in_interceptor_that_is_off_is_skipped_with_a_message() {
    let pod = fixtures::pod(&json!({"spec": {"evictionInterceptors": [{"name": DEPLOYMENT_INTERCEPTOR}]}}));
    let scenario = requested(pod, json!([{"name": "a.example.com"}]));
    scenario.reconcile().await;
    assert!(scenario.calls().contains(&"POST eviction".to_owned()));
    let message = &scenario.stored()["status"]["interceptors"][0]["message"];
    assert_eq!(message, "Skipped: this built-in interceptor is turned off.");
}

#[tokio::test]
async fn a_request_that_drydock_called_off_is_deleted_after_a_minute() {
    for (manager, operation, age, ttl, is_deleted) in [
        ("drydock-controller", "Apply", 60, None, true),
        ("drydock-eviction-bridge", "Apply", 60, None, true),
        ("kubectl-drydock", "Apply", 60, None, true),
        ("kubectl.drydock", "Apply", 60, None, true),
        ("kubectl-drydock", "Apply", 59, None, false),
        ("kubectl-drydock", "Apply", 60, Some(600), false),
        ("drydock-controller", "Update", 60, None, false),
        ("other", "Apply", 60, None, false),
    ] {
        let since = jiff::Timestamp::from_second(1_000_000 - age).unwrap().to_string();
        let mut object = request(&json!({"conditions": [
            {"type": "Canceled", "status": "True", "reason": "NoRequesters", "message": "", "lastTransitionTime": since},
        ]}));
        object["spec"]["requesters"] = json!([]);
        object["spec"]["ttlSecondsAfterFinished"] = json!(ttl);
        object["metadata"]["managedFields"] = json!([{"manager": manager, "operation": operation}]);
        let scenario = Scenario::new(&json!({}), vec![pod()], Vec::new(), accepted()).with_request(&object);
        scenario.reconcile().await;
        assert_eq!(
            scenario.calls().contains(&"DELETE uid-1".to_owned()),
            is_deleted,
            "{object}"
        );
    }
}

#[tokio::test]
async fn a_deleted_request_continues_only_for_the_instigators_of_an_evacuation() {
    for (finalizer, evicts) in [(INSTIGATORS_FINALIZER, true), ("example.com/other", false)] {
        let mut object = request(&json!({}));
        object["metadata"]["deletionTimestamp"] = json!("1970-01-01T00:00:00Z");
        object["metadata"]["finalizers"] = json!([finalizer]);
        let scenario = Scenario::new(&json!({}), vec![pod()], Vec::new(), accepted()).with_request(&object);
        scenario.reconcile().await;
        assert_eq!(scenario.calls().contains(&"POST eviction".to_owned()), evicts);
        let metrics = scenario.controller.context.metrics.render();
        for kind in ["evictionrequest", "evacuation"] {
            let sample = format!("{kind}_controller_evictions{{result=\"accepted\"}} 1");
            assert_eq!(metrics.contains(&sample), evicts);
        }
    }
}

#[tokio::test]
async fn a_finished_request_that_a_foreign_finalizer_keeps_loses_its_instigators() {
    let mut object = request(&json!({}));
    object["metadata"]["deletionTimestamp"] = json!("1970-01-01T00:00:00Z");
    object["metadata"]["finalizers"] = json!(["example.com/other"]);
    object["status"] = json!({"conditions": [{"type": "Evicted", "status": "True", "reason": "PodDeleted",
        "message": "", "lastTransitionTime": "1970-01-01T00:00:00Z"}]});
    let scenario = Scenario::new(&json!({}), Vec::new(), Vec::new(), accepted()).with_request(&object);
    scenario.reconcile().await;
    assert_eq!(scenario.calls(), ["PATCH uid-1"]);
    assert!(scenario.stored()["spec"]["requesters"].is_null());
}

#[tokio::test]
async fn the_priorities_of_evacuators_are_recorded_before_their_order() {
    let pod = fixtures::pod(&json!({"metadata": {
        "labels": {"app": "web"}, "annotations": {"evacuation.coordination.k8s.io/priority_e.example.com": "7/last"},
    }}));
    let scenario = requested(pod, json!([{"name": "a.example.com"}]));
    scenario.reconcile().await;
    assert_eq!(scenario.calls(), ["PATCH uid-1", "PATCH status"]);
    let text = &scenario.stored()["metadata"]["annotations"]["evacuation.coordination.k8s.io/evacuators"];
    let recorded: Value = serde_json::from_str(text.as_str().unwrap()).unwrap();
    assert_eq!(
        recorded[0],
        json!({"evacuatorClass": "e.example.com", "priority": 7, "role": "last"})
    );
}

#[tokio::test]
async fn the_reason_of_a_maintenance_reaches_its_requests() {
    for (name, is_named) in [(NODE_MAINTENANCE_REQUESTER, true), ("a.example.com", false)] {
        let pod = fixtures::pod(&json!({"spec": {"nodeName": "one"}}));
        let scenario = requested(pod, json!([{"name": name}]));
        let stores = &scenario.controller.context.stores;
        let record = json!({"maintenances": [{"name": "m", "stage": "Drain"}]}).to_string();
        let key = drydock_client::nodemaintenance::STATUS_ANNOTATION;
        stores.nodes.put(typed(
            json!({"metadata": {"name": "one", "annotations": {key: record}}}),
        ));
        stores.maintenances.put(typed(
            json!({"metadata": {"name": "m"}, "spec": {"reason": "new disk"}}),
        ));
        scenario.reconcile().await;
        let conditions = scenario.stored()["status"]["conditions"].to_string();
        assert_eq!(
            conditions.contains("maintenance m (new disk)."),
            is_named,
            "{conditions}"
        );
    }
}
