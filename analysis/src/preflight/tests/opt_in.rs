//! Tests which workloads `check` proposes to opt in to surges.

use drydock_drain::surge::{SURGE_ANNOTATION, SurgeOptIn};
use serde_json::json;

use super::check::upgraded;
use super::{NOW, Scene, anti_affinity};
use crate::preflight::check::{BridgeSettings, UpgradeOutcome, UpgradePrediction, UpgradeScenario, predict};

const ANNOTATIONS: &str = "deployment.metadata.annotations";

pub(super) fn by_default(pods: &str) -> Scene {
    upgraded(pods).with("surge", "annotated")
}

pub(super) fn proposal(scene: &Scene, scenario: &UpgradeScenario) -> UpgradePrediction {
    predict(&scene.facts(), scenario, NOW.parse().unwrap())
}

#[test]
fn a_workload_is_proposed_if_it_then_stays_up_or_stops_blocking() {
    for (scene, harm) in [
        (by_default("a"), UpgradeOutcome::Down),
        (by_default("aa"), UpgradeOutcome::Down),
        (by_default("ab"), UpgradeOutcome::MayGoDown),
        (by_default("a").pdb(1, 1), UpgradeOutcome::Blocks),
    ] {
        let web = proposal(&scene, &UpgradeScenario::default()).workloads.remove(0);
        assert_eq!((web.drydock, web.after_opt_in), (harm, UpgradeOutcome::Unharmed));
        assert_eq!(
            web.proposal.unwrap().command.unwrap(),
            format!("kubectl annotate deployment/web -n shop {SURGE_ANNOTATION}=true")
        );
        let after = scene.with(ANNOTATIONS, json!({SURGE_ANNOTATION: "true"}));
        assert_eq!(after.upgrade(0).workloads[0].drydock, UpgradeOutcome::Unharmed);
    }
}

#[test]
fn no_workload_is_proposed_whose_surge_would_take_the_quota_of_another() {
    for (pods, is_proposed) in [("3", false), ("4", true)] {
        let api = json!({"name": "api", "namespace": "shop", "annotations": {SURGE_ANNOTATION: "true"}});
        let scene = by_default("aa")
            .with("deployment.spec.replicas", 1)
            .with("deployments", json!([{"metadata": api}]))
            .with("pods.1.metadata.ownerReferences.0.name", "api-h")
            .with("quotas", super::surges::quota("2", pods));
        let all = proposal(&scene, &UpgradeScenario::default()).workloads;
        assert_eq!(all[0].after_opt_in, UpgradeOutcome::Unharmed, "{all:#?}");
        assert_eq!(all[1].proposal.is_some(), is_proposed, "{all:#?}");
    }
}

#[test]
fn no_workload_is_proposed_that_a_guard_excludes_or_that_an_opt_in_would_not_help() {
    let (single, template) = (by_default("a"), "deployment.spec.template.spec");
    let mount = json!([{"volumeMounts": [{"name": "files"}]}]);
    let inline =
        json!({"volumes": [{"name": "files", "csi": {"driver": "files.example.com"}}], "containers": mount});
    let owned_by = |api_version: &str, kind: &str| json!([{"apiVersion": api_version, "kind": kind, "name": "web", "controller": true}]);
    let worker = json!([{"metadata": {"name": "tasks", "namespace": "shop", "ownerReferences": owned_by("apps/v1", "Deployment")}}]);
    let spread = json!([{
        "maxSkew": 1, "topologyKey": "host", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": "web"}},
    }]);
    let annotated = |path: &str, value: &str| single.with(path, json!({SURGE_ANNOTATION: value}));
    let injected_claim = single
        .volume(&json!({}))
        .with("claims.0.spec.accessModes", json!(["ReadWriteMany"]))
        .with("pods.0.spec.volumes.0.name", "files")
        .with("pods.0.spec.containers", mount.clone());
    let cases = [
        single.with(template, inline),
        injected_claim,
        single.volume(&json!({})),
        single.with("deployments", worker),
        single.pdb(1, 1).with("budgets.0.spec.minAvailable", "100%"),
        single.with("deployment.spec.strategy.type", "Recreate"),
        single.with("deployment.spec.strategy.rollingUpdate.maxSurge", 0),
        by_default("ab").with("pods.*.spec.topologySpreadConstraints", spread),
        by_default("ab").with("pods.*.spec.affinity", anti_affinity()),
        single.with("nodes.1.status.allocatable.pods", "0"),
        single.with(
            template,
            json!({"containers": [{"ports": [{"containerPort": 6379}]}]}),
        ),
        single
            .with(
                "deployment.metadata.ownerReferences",
                owned_by("example.com/v1", "Shop"),
            )
            .with("deployment.spec.strategy.type", "Recreate"),
        single.volume(&json!({})).with("listed", "*/*"),
        annotated(ANNOTATIONS, "false"),
        annotated(ANNOTATIONS, "no"),
        annotated("namespace.metadata.annotations", "false"),
        annotated("pods.0.metadata.annotations", "false"),
        single.with("surge", "off"),
        single.owned_by("StatefulSet"),
        by_default("ab").pdb(2, 1),
    ];
    for (index, scene) in cases.iter().enumerate() {
        let proposed = proposal(scene, &UpgradeScenario::default());
        for one in &proposed.workloads {
            assert_eq!((&one.proposal, one.after_opt_in), (&None, one.drydock), "{index}");
        }
        let text = json!(proposed).to_string();
        assert!(
            !text.contains("=always") && !text.contains("/surge=true."),
            "{index}: {text}"
        );
    }
}

#[test]
fn no_workload_is_proposed_in_a_namespace_that_the_bridge_excludes() {
    let bridge = BridgeSettings {
        excluded_namespaces: ["shop".to_owned()].into(),
        ..BridgeSettings::default()
    };
    let scenario = UpgradeScenario {
        bridge: Some(bridge),
        ..UpgradeScenario::default()
    };
    let web = proposal(&by_default("a"), &scenario).workloads.remove(0);
    assert_eq!((web.after_opt_in, web.proposal), (UpgradeOutcome::Down, None));
}

#[test]
fn a_proposal_comes_with_the_warning_that_its_surge_will_get() {
    let service =
        json!([{"metadata": {"name": "front", "namespace": "shop"}, "spec": {"selector": {"app": "web"}}}]);
    let served = by_default("a").with("services", service);
    assert!(!served.mentions("NoReadinessProbe"));
    let proposed = json!(proposal(&served, &UpgradeScenario::default())).to_string();
    assert!(proposed.contains("NoReadinessProbe") && proposed.contains("only a leader"));
}

#[test]
fn a_managed_workload_is_proposed_by_its_entry_and_an_operators_has_no_command() {
    let operator =
        json!([{"apiVersion": "example.com/v1", "kind": "Shop", "name": "web", "controller": true}]);
    for (field, value, is_managed, has_command) in [
        ("labels", json!({"app": "web"}), false, true),
        (
            "annotations",
            json!({"meta.helm.sh/release-name": "web"}),
            true,
            true,
        ),
        (
            "labels",
            json!({"app.kubernetes.io/managed-by": "Helm"}),
            true,
            true,
        ),
        (
            "labels",
            json!({"kustomize.toolkit.fluxcd.io/name": "web"}),
            true,
            true,
        ),
        ("ownerReferences", operator, true, false),
    ] {
        let scene = by_default("a")
            .pdb(1, 1)
            .with(&format!("deployment.metadata.{field}"), value);
        let web = proposal(&scene, &UpgradeScenario::default()).workloads.remove(0);
        assert_eq!((web.drydock, web.opted_in_by), (UpgradeOutcome::Blocks, None));
        let proposed = web.proposal.unwrap();
        assert_eq!(
            (proposed.is_managed, proposed.command.is_some()),
            (is_managed, has_command)
        );
        scene.with("drain", json!(["a"])).says(if is_managed {
            "to surge.workloads"
        } else {
            "surge=true"
        });
        let after = scene
            .with("listed", proposed.entry.unwrap())
            .upgrade(0)
            .workloads
            .remove(0);
        assert_eq!(
            (after.drydock, after.opted_in_by),
            (UpgradeOutcome::Unharmed, Some(SurgeOptIn::Listed))
        );
    }
}

#[test]
fn the_pods_annotation_opts_in_and_out() {
    for (value, listed, outcome, source) in [
        ("true", "", UpgradeOutcome::Unharmed, Some(SurgeOptIn::Pod)),
        ("false", "shop/web", UpgradeOutcome::Down, None),
        ("no", "shop/web", UpgradeOutcome::Down, None),
    ] {
        let scene = by_default("a")
            .with("listed", listed)
            .with("pods.0.metadata.annotations", json!({SURGE_ANNOTATION: value}));
        let web = scene.upgrade(0).workloads.remove(0);
        assert_eq!((web.drydock, web.opted_in_by), (outcome, source));
        assert_eq!(scene.mentions("InvalidAnnotation"), value == "no");
    }
}

#[test]
fn no_opt_in_is_advised_for_a_pod_with_data_in_an_empty_dir() {
    let scene = by_default("a")
        .with("spec.emptyDirPods", "Evict")
        .with("pods.0.spec.volumes", json!([{"name": "data", "emptyDir": {}}]))
        .with(
            "pods.0.spec.containers.0.volumeMounts",
            json!([{"name": "data", "mountPath": "/var/lib/data"}]),
        );
    assert_eq!(
        proposal(&scene, &UpgradeScenario::default()).workloads[0].proposal,
        None
    );
    scene
        .with("drain", json!(["a"]))
        .says("No opt-in is proposed, since a replacement would start without the data");
}
