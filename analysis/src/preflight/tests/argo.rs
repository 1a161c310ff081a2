//! Tests the predictions for Argo Rollouts, and for HPAs whose `minReplicas` Drydock raises to get an extra pod.

use drydock_drain::surge::SURGE_ANNOTATION;
use serde_json::json;

use super::{Scene, scene};

/// The Rollout `web`, with the stable ReplicaSet `web-h`.
fn rollout(pods: &str) -> Scene {
    let spec = json!({"replicas": pods.len(), "strategy": {"canary": {}}});
    scene(pods)
        .with("surge", "all")
        .with("argo", true)
        .with(
            "pods.*.metadata.labels",
            json!({"app": "web", "rollouts-pod-template-hash": "h"}),
        )
        .with(
            "rollout",
            json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": spec}),
        )
}

fn with_canary(scene: &Scene) -> Scene {
    scene
        .with("pods.0.metadata.labels.rollouts-pod-template-hash", "c")
        .with("pods.0.metadata.ownerReferences.0.name", "web-c")
        .with("rollout.status", json!({"currentPodHash": "c", "stableRS": "h"}))
}

#[test]
fn a_rollout_is_one_workload_and_follows_the_mode_and_its_annotations() {
    rollout("a")
        .pdb(1, 1)
        .finds("Surged")
        .says("rollout/web gets replacements first");
    let canary = with_canary(&rollout("aaaa"));
    canary.finds("Surged");
    canary
        .with("surge", "annotated")
        .finds("?AllReplicas")
        .says("the Rollout has not opted in");
    rollout("a")
        .with("rollout.metadata.annotations", json!({SURGE_ANNOTATION: "false"}))
        .finds("?SingleReplica")
        .says("the Rollout opts out with the annotation");
}

#[test]
fn an_opt_in_is_reported_while_the_controller_leaves_rollouts_out() {
    let off = rollout("a").with("argo", false);
    off.finds("?SingleReplica").says("surge.argoRollouts");
    off.with("rollout.metadata.annotations", json!({SURGE_ANNOTATION: "true"}))
        .says("is ignored: the controller runs without --surge-argo-rollouts");
}

#[test]
fn a_doubled_pdb_and_a_routed_canary_are_given_as_reasons() {
    let limited = |scene: Scene| scene.with("budgets.0.spec.maxUnavailable", 1);
    limited(rollout("abbb").pdb(4, 3))
        .finds("Protected")
        .says("replicas twice, so the PDB web");
    limited(rollout("a").pdb(1, 0)).finds("Surged");
    let routed =
        |pods| with_canary(&rollout(pods)).with("rollout.spec.strategy.canary.trafficRouting", json!({}));
    routed("ab").finds("FewerReplicas").says("traffic router");
    routed("ba").finds("Surged");
}

#[test]
fn a_rollout_has_the_template_of_the_deployment_that_it_refers_to() {
    rollout("a")
        .with(
            "rollout.spec.workloadRef",
            json!({"kind": "Deployment", "name": "web"}),
        )
        .volume(&json!({}))
        .says("cannot share the claim data");
}

#[test]
fn an_hpa_that_has_opted_in_keeps_a_single_replica_up_if_its_extra_pod_can_start() {
    for (scene, kind) in [
        (rollout("a").with("argo", false), "Rollout"),
        (scene("a"), "Deployment"),
    ] {
        let hpa = json!({
            "metadata": {"name": "web", "namespace": "shop", "annotations": {SURGE_ANNOTATION: "true"}},
            "spec": {"scaleTargetRef": {"kind": kind, "name": "web"}, "maxReplicas": 2},
        });
        let raised = scene.with("hpa", hpa);
        raised.pdb(1, 1).finds("Surged").says("through its HPA");
        for down in [
            raised.with("hpa.spec.maxReplicas", 1),
            raised.with("hpa.metadata.annotations", json!({})),
            raised.with("surge", "off"),
            raised.with("nodes.1.spec.unschedulable", true),
        ] {
            down.says("will be down");
        }
    }
}

#[test]
fn an_hpa_that_its_owner_overwrites_is_not_raised_and_the_owner_is_named() {
    let owned = |kind: &str| json!([{"kind": kind, "name": "web"}]);
    for (name, owners, program) in [
        ("keda-hpa-web", json!([]), "KEDA"),
        ("web", owned("ScaledObject"), "KEDA"),
        ("web", owned("PodAutoscaler"), "Knative"),
    ] {
        let opt_in = json!({SURGE_ANNOTATION: "true"});
        let hpa = json!({
            "metadata": {"name": name, "namespace": "shop", "ownerReferences": owners, "annotations": opt_in},
            "spec": {"scaleTargetRef": {"kind": "Deployment", "name": "web"}, "maxReplicas": 5},
        });
        let scaled = scene("a").with("hpa", hpa);
        assert!(scaled.ends("Down Down").mentions(program));
        assert!(
            !scaled
                .with("hpa.metadata.annotations", json!({}))
                .mentions(program)
        );
        // If the Deployment is surged, the HPA's opt-in gets no warning: the workload stays up all the same.
        let surged = scaled.with("deployment.metadata.annotations", opt_in);
        assert!(!surged.ends("Down Unharmed").mentions(program));
    }
}

#[test]
fn the_host_port_of_a_sidecar_or_a_rollout_counts_like_that_of_a_deployments_container() {
    let ports = json!([{"hostPort": 80}]);
    let deployment = scene("ab").with("surge", "all");
    for workload in [&deployment, &rollout("ab")] {
        for (path, value) in [
            ("pods.*.spec.containers.0.ports", ports.clone()),
            (
                "pods.*.spec.initContainers",
                json!([{"restartPolicy": "Always", "ports": ports}]),
            ),
        ] {
            let occupied = workload.with(path, value);
            occupied
                .finds("?NoRoom Paced")
                .says("a host port rules out every node");
            occupied.pdb(2, 2).ends("Blocks Blocks");
        }
        let starting = workload.with("pods.*.spec.initContainers", json!([{"ports": ports}]));
        starting.pdb(2, 2).ends("Blocks Unharmed");
    }
}
