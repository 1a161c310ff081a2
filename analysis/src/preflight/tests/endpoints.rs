//! Tests the prediction that a Service loses its last ready endpoint.

use std::assert_matches;

use serde_json::{Value, json};

use super::check::upgraded;
use super::{Scene, scene};

const POD_NAME: &str = "statefulset.kubernetes.io/pod-name";

fn service(name: &str, selector: &Value) -> Value {
    json!({"metadata": {"name": name, "namespace": "shop"}, "spec": {"selector": selector}})
}

/// Makes the pods a database behind a PDB, whose first pod is the primary.
fn database(scene: &Scene) -> Scene {
    let mut scene = scene.owned_by("StatefulSet").pdb(2, 1);
    for (index, role) in ["primary", "replica"].into_iter().enumerate() {
        let labels = json!({"app": "web", "role": role, POD_NAME: format!("web-{index}")});
        scene = scene.with(&format!("pods.{index}.metadata.labels"), labels);
    }
    scene
}

fn own(index: usize) -> Value {
    service(
        &format!("web-{index}"),
        &json!({POD_NAME: format!("web-{index}")}),
    )
}

#[test]
fn a_service_that_selects_only_the_primary_goes_down() {
    let by_name = service("primary", &json!({POD_NAME: "web-0"}));
    let by_role = service("primary", &json!({"role": "primary"}));
    let all = service("all", &json!({"app": "web"}));
    for (services, expected) in [
        (json!([all]), "Unharmed Unharmed"),
        (json!([all, by_name]), "Down Down"),
        (json!([by_role]), "Down Down"),
        (json!([own(0), own(1)]), "Unharmed Unharmed"),
        (json!([own(0), own(1), by_name]), "Down Down"),
    ] {
        database(&upgraded("ab"))
            .with("services", services)
            .ends(expected);
    }
    let drained = database(&scene("ab")).with("services", json!([by_name]));
    drained
        .finds("?LastEndpoint Protected")
        .says("The Service primary will be down");
    drained
        .with("services.0.spec.clusterIP", "None")
        .finds("Protected");
    drained.with("drain", json!(["b"])).finds("Protected");
    // The PDB lets one endpoint go at a time.
    database(&scene("aa"))
        .with("services", json!([all]))
        .finds("Protected");

    let spec = json!({"podSelector": {}, "job": {"fromCronJob": "switch"}, "timeoutSeconds": 100});
    let hooked = database(&upgraded("ab")).with(
        "hooks",
        json!([{"metadata": {"name": "h", "namespace": "shop"}, "spec": spec}]),
    );
    hooked.with("services", json!([by_role])).ends("Down Unharmed");
    hooked.with("services", json!([by_name])).ends("Down MayGoDown");
}

#[test]
fn a_surge_saves_only_a_service_that_selects_the_replacement() {
    let single = upgraded("a")
        .with("deployment.spec.template.metadata.labels.app", "web")
        .with("pods.0.metadata.labels.leader", "true");
    let served = single.with("services", json!([service("front", &json!({"app": "web"}))]));
    assert!(
        served
            .ends("Down Unharmed")
            .mentions("The Service front then has no ready endpoint")
    );
    assert!(!served.mentions("LastEndpoint"));
    served
        .with("services.0.spec.selector.leader", "true")
        .ends("Down MayGoDown");
}

#[test]
fn a_drain_that_evicts_the_only_pod_of_a_daemon_set_takes_its_service_down() {
    let ingress = |pods| {
        let services = json!([service("ingress", &json!({"app": "web"}))]);
        scene(pods)
            .owned_by("DaemonSet")
            .with("services", services)
            .with("gate", true)
    };
    ingress("a")
        .finds("?LastEndpoint")
        .says("The Service ingress will be down");
    ingress("ab").finds("");
    ingress("a")
        .with("spec.daemonSetPods", "Ignore")
        .finds("DaemonSetPod");
    ingress("a").ends("Unharmed Down");
    let left_alone = |pods| ingress(pods).with("spec.daemonSetPods", "Ignore");
    let findings = left_alone("a")
        .ends("Unharmed Unharmed")
        .upgrade(0)
        .workloads
        .remove(0)
        .findings;
    assert_matches!(&findings[..], [one] if one.is_warning && one.cause.contains("Service ingress"));
    left_alone("ab").ends("");
}

#[test]
fn a_pod_without_a_named_target_port_is_no_endpoint_of_that_port() {
    let named = json!([{"name": "write", "containerPort": 80}]);
    let served = |ports: Value| {
        database(&upgraded("ab"))
            .with("services", json!([service("db", &json!({"app": "web"}))]))
            .with("services.0.spec.ports", ports)
            .with("pods.0.spec.containers.0.ports", named.clone())
    };
    let (fine, by_name) = ("Unharmed Unharmed", served(json!([{"targetPort": "write"}])));
    by_name.ends("Down Down");
    served(json!([{"targetPort": 80}])).ends(fine);
    served(json!([{"targetPort": 9090}, {"targetPort": "write"}])).ends("Down Down");
    served(json!([{"targetPort": "write", "protocol": "UDP"}])).ends(fine);
    by_name
        .with("pods.1.spec.containers.0.ports", named.clone())
        .ends(fine);
    by_name
        .with("pods.1.spec.initContainers", json!([{"ports": named}]))
        .ends("Down Down")
        .with("pods.1.spec.initContainers.0.restartPolicy", "Always")
        .ends(fine);
}

#[test]
fn a_surge_may_not_save_a_port_that_only_some_replicas_have() {
    let named = json!([{"name": "write", "containerPort": 80}]);
    let uneven = upgraded("ab")
        .pdb(2, 1)
        .with("deployment.spec.template.metadata.labels", json!({"app": "web"}))
        .with("services", json!([service("db", &json!({"app": "web"}))]))
        .with("services.0.spec.ports", json!([{"targetPort": "write"}]))
        .with("pods.0.spec.containers.0.ports", named.clone());
    uneven.ends("Down MayGoDown");
    uneven
        .with("pods.1.spec.containers.0.ports", named)
        .ends("Unharmed Unharmed");
}

#[test]
fn a_service_that_a_pod_owns_does_not_make_it_a_server() {
    let hook = json!({"podSelector": {}, "wait": {}, "timeoutSeconds": 100});
    let owned = |kind: &str, name: &str| {
        let mut one = service(kind, &json!({"app": "web"}));
        one["metadata"]["ownerReferences"] = json!([{"kind": kind, "name": name}]);
        one
    };
    let driver = upgraded("a")
        .owned_by("App")
        .with("pods.0.spec.restartPolicy", "Never")
        .with(
            "hooks",
            json!([{"metadata": {"name": "h", "namespace": "shop"}, "spec": hook}]),
        );
    for (services, expected) in [
        (json!([owned("Pod", "web-0")]), "Down Unharmed"),
        (
            json!([owned("App", "web-h"), owned("Pod", "web-0")]),
            "Down Unharmed",
        ),
        (
            json!([owned("Pod", "web-0"), owned("Gateway", "front")]),
            "Down Down",
        ),
        (json!([owned("App", "web-h")]), "Down Down"),
        (json!([owned("Pod", "other")]), "Down Down"),
    ] {
        driver.with("services", services).ends(expected);
    }
}
