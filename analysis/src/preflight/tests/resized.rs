//! Tests the predictions for pods that were resized in place.

use super::check::upgraded;
use super::*;

fn sized(cpu: &str) -> Value {
    json!([{"name": "main", "resources": {"requests": {"cpu": cpu}}}])
}

/// One replica with these CPUs in its template and in its pod. The other node has two CPUs.
fn resized(template: &str, pod: &str) -> Scene {
    upgraded("a")
        .with("drain", json!(["a"]))
        .with("deployment.spec.template.spec.containers", sized(template))
        .with("pods.0.spec.containers", sized(pod))
        .with(
            "pods.0.metadata.managedFields",
            json!([{"manager": "vpa", "subresource": "resize"}]),
        )
        .with("nodes.1.status.allocatable.cpu", "2")
}

#[test]
fn the_outcome_is_uncertain_if_only_one_size_fits() {
    for scene in [resized("3", "1"), resized("1", "3")] {
        scene.ends("Down MayGoDown").says("was resized in place");
        scene.pdb(1, 1).ends("Blocks MayBlock");
        let findings = scene.pdb(1, 1).predict().findings;
        assert_eq!(findings[0].severity, Severity::Warns, "{findings:#?}");
        scene.ends_with_spares(1, "Down Unharmed");
    }
    resized("2", "1").ends("Down Unharmed").finds("Surged");
    assert!(!resized("3", "4").ends("Down Down").mentions("resized"));
}

#[test]
fn a_pdb_that_blocks_for_lack_of_room_gets_the_advice_to_make_room() {
    let findings = resized("3", "3").pdb(1, 1).predict().findings;
    let blocker = findings
        .iter()
        .find(|one| one.severity == Severity::Blocks)
        .unwrap();
    assert!(format!("{blocker:?}").contains("Make room"), "{blocker:?}");
}

#[test]
fn a_pod_that_a_webhook_has_sized_keeps_its_size() {
    for (scene, expected) in [
        (resized("3", "1"), "Down Unharmed"),
        (resized("1", "3"), "Down Down"),
    ] {
        let changed = scene
            .with("pods.0.metadata.managedFields", json!([{"manager": "kubelet"}]))
            .with("pods.0.metadata.generation", 2);
        changed.ends(expected);
        let without_managers = changed.with("pods.0.metadata.managedFields", Value::Null);
        without_managers.ends("Down MayGoDown");
        without_managers
            .with("pods.0.metadata.generation", 1)
            .ends(expected);
    }
}

#[test]
fn the_templates_size_includes_its_defaults_and_counts_against_a_quota() {
    let scene = resized("1", "1");
    let of_template =
        |resources: Value| scene.with("deployment.spec.template.spec.containers.0.resources", resources);
    of_template(json!({"limits": {"cpu": "3"}})).ends("Down MayGoDown");
    let range = json!({"limits": [{"type": "Container", "defaultRequest": {"cpu": "3"}}]});
    of_template(json!({}))
        .ends("Down Unharmed")
        .with(
            "ranges",
            json!([{"metadata": {"namespace": "shop"}, "spec": range}]),
        )
        .ends("Down MayGoDown");
    scene
        .with("pods.0.spec.resources.requests.cpu", "1")
        .with("deployment.spec.template.spec.resources.requests.cpu", "3")
        .ends("Down MayGoDown");
    let status = json!({"hard": {"requests.cpu": "2"}, "used": {"requests.cpu": "1"}});
    let quota = json!([{"metadata": {"name": "q", "namespace": "shop"}, "status": status}]);
    resized("2", "1").with("quotas", quota).ends("Down MayGoDown");
}
