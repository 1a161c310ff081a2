//! Tests that `explain` does not present an ordinary wait as a fault.

use drydock_drain::phrases;

use super::*;

#[test]
fn skipping_is_offered_only_for_a_fault_or_a_long_wait() {
    for (conditions, created, is_offered) in [
        (json!([]), "2026-01-01T00:09:53Z", false),
        (json!([]), "2026-01-01T00:05:00Z", true),
        (blocked("HookSlot", ""), "2026-01-01T00:09:53Z", false),
        (blocked("HookFailed", ""), "2026-01-01T00:09:53Z", true),
    ] {
        let mut request = request(0, &json!({"conditions": conditions}));
        request.metadata.creation_timestamp = typed(json!(created));
        let explanation = Scene::new(Some(pod(&json!({}))), Some(request)).explain();
        let text = render(&explanation, now(), 999, Colour::Off);
        assert_eq!(
            text.contains("skipInterceptorsAfterSeconds"),
            is_offered,
            "{text}"
        );
    }
}

#[test]
fn a_pod_that_leaves_last_in_a_maintenance_is_not_being_evicted() {
    let report = json!({"name": IMPERATIVE_EVICTION, "message": phrases::leaves_last("it is pinned")});
    let request = request(2, &json!({"interceptors": [report]}));
    Scene::new(Some(pod(&json!({}))), Some(request)).says(": leaves last\n", "being evicted");
}

#[test]
fn a_blocking_pdb_is_described_once() {
    let message = "PodDisruptionBudget db allows no disruption: 1 healthy, 1 required.";
    let mut scene = Scene::blocked_by("Budget", message);
    scene.says("The PDB db", message);
    scene.budgets.clear();
    scene.says(message, "The PDB db");
}

#[test]
fn a_surge_shows_the_earlier_of_its_timeout_and_a_deadline() {
    let name = "deployment.apps.k8s.io";
    let message = "Waiting for the replacement. It waits until 2026-01-01T00:20:00Z at most: a reason.";
    for conditions in [json!([]), blocked("ReplacementNotReady", message)] {
        for (minute, expected, unexpected) in [(28, "in 10m", "in 18m"), (14, "in 4m", "in 10m")] {
            let status = json!({
                "targetInterceptors": [{"name": name}], "activeInterceptors": [name], "conditions": conditions,
                "interceptors": [{"name": name, "activationTime": now(), "message": message}],
            });
            let mut request = request(0, &status);
            request.spec.requesters[0].deadline = typed(json!(format!("2026-01-01T00:{minute}:00Z")));
            Scene::new(Some(pod(&json!({}))), Some(request)).says(expected, unexpected);
        }
    }
}

#[test]
fn a_protected_pod_that_a_full_status_omits_has_its_cause_unless_an_interceptor_permits_its_eviction() {
    let others = |count| {
        let blocker =
            |index| json!({"node": "b", "namespace": "shop", "pod": format!("p{index}"), "reason": "Budget"});
        maintenance(&(0..count).map(blocker).collect())
    };
    let mut scene = Scene::new(Some(pod(&json!({"/metadata/ownerReferences": []}))), None);
    scene.maintenances = vec![others(19)];
    scene.says("eviction not requested", "UnmanagedPod");
    scene.maintenances = vec![others(20)];
    scene.says("UnmanagedPod", "eviction not requested");
    let name = "backup.example.com";
    let spec =
        json!({"interceptorName": name, "podSelector": {"matchLabels": {"app": "db"}}, "onFailure": "Block"});
    scene.related.rules = vec![typed(json!({"metadata": {"name": name}, "spec": spec}))];
    scene.says("eviction not requested", "UnmanagedPod");
}
