//! Tests the predictions for a single replica whose volume would get a second writer if the replacement started first.

use drydock_drain::surge::{DEPLOYMENT_INTERCEPTOR, SURGE_ANNOTATION};
use drydock_machinery::interceptors::LIST_ANNOTATION;
use serde_json::json;

use super::Scene;
use super::check::upgraded;
use super::opt_in::proposal;
use crate::preflight::check::{UpgradeOutcome, UpgradeScenario};

pub(super) fn writer(pods: &str) -> Scene {
    upgraded(pods)
        .volume(&json!({}))
        .with("claims.0.spec.accessModes", json!(["ReadWriteMany"]))
        .with("deployment.spec.template.spec.volumes.0.name", "files")
        .with(
            "deployment.spec.template.spec.containers",
            json!([{"volumeMounts": [{"name": "files"}]}]),
        )
}

#[test]
fn only_the_workload_itself_consents_to_a_second_writer() {
    let [opt_in, always] = ["true", "always"].map(|value| json!({SURGE_ANNOTATION: value}));
    let hpa = |max: i32| {
        let target = json!({"kind": "Deployment", "name": "web"});
        json!({"metadata": {"namespace": "shop", "annotations": opt_in}, "spec": {"scaleTargetRef": target, "maxReplicas": max}})
    };
    let mut plain_hpa = hpa(2);
    plain_hpa["metadata"]["annotations"] = json!({});
    let mut of_keda = hpa(100);
    of_keda["metadata"] = json!({"namespace": "shop", "ownerReferences": [{"kind": "ScaledObject"}]});
    for (path, value, expected) in [
        ("surge", json!("all"), "Down Down"),
        ("surge", json!("annotated"), "Down Down"),
        ("namespace.metadata.annotations", always.clone(), "Down Down"),
        ("hpa", hpa(1), "Down Down"),
        ("hpa", of_keda, "Down Down"),
        ("hpa", plain_hpa, "Down Unharmed"),
        ("deployment.metadata.annotations", opt_in.clone(), "Down Down"),
        ("deployment.metadata.annotations", always.clone(), "Down Unharmed"),
        (
            "pods.0.metadata.annotations",
            json!({LIST_ANNOTATION: DEPLOYMENT_INTERCEPTOR}),
            "Down Down",
        ),
    ] {
        let is_named = writer("a")
            .with(path, value)
            .ends(expected)
            .mentions("volume named files");
        assert_eq!(is_named, expected == "Down Down", "{path}");
    }
    writer("aa").ends("Down Unharmed");
}

#[test]
fn the_pdb_of_an_only_writer_blocks_and_its_finding_names_the_volume() {
    writer("a").says("will be down");
    writer("a").pdb(1, 1).says("stays up while its PDB blocks");
    let upgrade = proposal(
        writer("a").pdb(1, 1).ends("Blocks Blocks"),
        &UpgradeScenario::default(),
    );
    let mut findings = upgrade.workloads[0].findings.iter();
    let ours = findings
        .rfind(|one| one.outcome == UpgradeOutcome::Blocks)
        .unwrap();
    assert_eq!(ours.pdbs, ["web"]);
    assert!(
        ours.cause.contains("volume named files") && ours.remedy.unwrap().contains("#lift-the-guards"),
        "{ours:?}"
    );
}

#[test]
fn the_opt_in_is_not_offered_where_it_would_not_help() {
    for (path, value) in [
        ("claims.0.spec.accessModes", json!(["ReadWriteOnce"])),
        ("deployment.spec.strategy.type", json!("Recreate")),
        ("deployment.spec.strategy.rollingUpdate.maxSurge", json!(0)),
    ] {
        assert!(
            !writer("a")
                .with(path, value)
                .ends("Down Down")
                .mentions("volume named files"),
            "{path}"
        );
    }
}

#[test]
fn a_rollout_consents_for_itself_also_with_the_template_of_a_deployment() {
    let spec = json!({"workloadRef": {"kind": "Deployment", "name": "web"}});
    let rollout = writer("a")
        .with("argo", true)
        .with(
            "pods.0.metadata.labels",
            json!({"rollouts-pod-template-hash": "h"}),
        )
        .with(
            "rollout",
            json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": spec}),
        );
    assert!(rollout.ends("Down Down").mentions("volume named files"));
    rollout
        .with(
            "rollout.metadata.annotations",
            json!({SURGE_ANNOTATION: "always"}),
        )
        .ends("Down Unharmed");
}

#[test]
fn only_the_workload_itself_consents_to_a_second_coordinator() {
    let [opt_in, always] = ["true", "always"].map(|value| json!({SURGE_ANNOTATION: value}));
    let owners = json!([{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "controller": true}]);
    let child = json!([{"metadata": {"name": "tasks", "namespace": "shop", "ownerReferences": owners}}]);
    let only_a = |pods| {
        upgraded(pods)
            .with("drain", json!(["a"]))
            .with("deployment.spec.replicas", 1)
    };
    let with_worker = only_a("ab")
        .with("pods.1.metadata.ownerReferences", owners)
        .with("pods.1.metadata.labels", json!({}));
    for coordinator in [
        &with_worker,
        &only_a("a").with("deployments", child.clone()),
        &only_a("a").with("sets", child),
    ] {
        assert!(coordinator.ends("Down Down").mentions("controls other pods"));
        assert!(
            coordinator
                .pdb(1, 1)
                .ends("Blocks Blocks")
                .mentions("controls other pods")
        );
        coordinator
            .with("namespace.metadata.annotations", always.clone())
            .ends("Down Down");
        coordinator
            .with("deployment.metadata.annotations", opt_in.clone())
            .ends("Down Down");
        coordinator
            .with("deployment.metadata.annotations", always.clone())
            .ends("Down Unharmed");
    }
    with_worker
        .with("pods.1.status.phase", "Succeeded")
        .ends("Down Unharmed");

    // The opt-in brings the worker no surge, so nothing opens its PDB.
    let worker = with_worker
        .with("deployment.metadata.annotations", always)
        .with("drain", json!(["b"]));
    worker
        .with("pods.1.metadata.labels.app", "web")
        .pdb(2, 2)
        .says("severity: Blocks, check: BudgetNever");
}
