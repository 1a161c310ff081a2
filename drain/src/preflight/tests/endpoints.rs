//! Tests the prediction that a Service loses its last ready endpoint.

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
}
