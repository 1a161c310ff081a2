//! Tests the warning about a control-plane node on which the quorum may depend.

use serde_json::json;

use super::{Scene, scene};

/// Two control-plane nodes, with a static pod on the one that is not drained.
fn control_plane() -> Scene {
    scene("b")
        .with(
            "nodes.*.metadata.labels",
            json!({"node-role.kubernetes.io/control-plane": ""}),
        )
        .with(
            "pods.0.metadata.annotations",
            json!({"kubernetes.io/config.mirror": "x"}),
        )
}

#[test]
fn a_control_plane_node_gets_a_warning_unless_all_others_are_healthy() {
    let healthy = control_plane();
    healthy
        .finds("")
        .with("nodes.1.spec.unschedulable", true)
        .finds("");
    let down = healthy.with("nodes.1.status.conditions.0.status", "Unknown");
    down.finds("?ControlPlane").says("b is not ready");
    for worker in ["nodes.0", "nodes.1"] {
        down.with(&format!("{worker}.metadata.labels"), json!({}))
            .finds("");
    }
    let broken = healthy.with("pods.0.status.conditions", json!([]));
    broken.finds("?ControlPlane").says("static pod shop/web-0");
    broken.with("pods.0.status.phase", "Succeeded").finds("");
    let selector = drydock_machinery::rollout::selector_of("b");
    healthy
        .with(
            "maintenances",
            json!([{"spec": {"stage": "Drain", "nodeSelector": selector}}]),
        )
        .says("b is under maintenance");
    healthy
        .with("drain", json!(["a", "b"]))
        .says("b is drained at the same time");
}
