//! Tests that the outcomes with and without Drydock reflect the program that drains the nodes, such as EKS, AKS or Karpenter.

use drydock_drain::autoscalers::karpenter::DO_NOT_DISRUPT;
use drydock_drain::node_drain::DeadlineSetting;
use drydock_drain::surge::SURGE_ANNOTATION;
use jiff::{SignedDuration, Timestamp};
use serde_json::json;

use super::check::upgraded;
use super::{PAST, Scene};
use crate::checks::Check;
use crate::preflight::check::{BridgeSettings, UpgradeScenario};

pub(super) const EKS: &str = "eks.amazonaws.com/nodegroup";
const AKS: &str = "kubernetes.azure.com/cluster";
const KARPENTER: &str = "karpenter.sh/nodepool";

fn bridged(left_out: &[&str], deadline: DeadlineSetting) -> UpgradeScenario {
    let bridge = BridgeSettings {
        excluded_namespaces: left_out.iter().map(ToString::to_string).collect(),
        deadline: Some(deadline),
        failure: None,
    };
    UpgradeScenario {
        bridge: Some(bridge),
        ..UpgradeScenario::default()
    }
}

pub(super) fn chart_defaults() -> UpgradeScenario {
    bridged(&[], DeadlineSetting::Auto)
}

impl Scene {
    pub(super) fn on(&self, provider_label: &str) -> Self {
        let mut changed = self.clone();
        for node in changed.0["nodes"].as_array_mut().unwrap() {
            node["metadata"]["labels"][provider_label] = json!("pool");
        }
        changed
    }

    fn started_in(&self, seconds: i64) -> Self {
        let ready = PAST.parse::<Timestamp>().unwrap() + SignedDuration::from_secs(seconds);
        self.with("pods.*.metadata.creationTimestamp", PAST)
            .with("pods.*.status.startTime", PAST)
            .with("pods.*.status.conditions.0.lastTransitionTime", ready.to_string())
    }

    fn with_do_not_disrupt(&self) -> Self {
        self.with("pods.*.metadata.annotations", json!({DO_NOT_DISRUPT: "true"}))
    }
}

#[test]
fn a_namespace_that_the_bridge_leaves_out_gets_no_surge() {
    let single = upgraded("a");
    single.ends_as(&bridged(&["bank"], DeadlineSetting::Auto), "Down Unharmed");
    single.ends_as(&bridged(&["shop"], DeadlineSetting::Auto), "Down Down");
}

#[test]
fn a_drainer_that_never_begins_is_not_helped_by_the_bridge() {
    let closed = upgraded("a").pdb(1, 1);
    for (label, expected) in [
        (EKS, "Blocks Unharmed"),
        (AKS, "Blocks MayBlock"),
        (KARPENTER, "Blocks Blocks"),
    ] {
        closed
            .on(label)
            .ends_as(&chart_defaults(), expected)
            .ends("Blocks Unharmed");
    }
}

#[test]
fn aks_is_known_to_refuse_only_a_max_unavailable_of_zero() {
    let closed = upgraded("a").pdb(1, 1).on(AKS).with(
        "deployment.metadata.annotations",
        json!({SURGE_ANNOTATION: "always"}),
    );
    assert!(
        !json!(closed.upgrade_as(&chart_defaults()))
            .to_string()
            .contains("maxUnavailable")
    );
    for (field, value, expected) in [
        ("maxUnavailable", json!(0), "Blocks Blocks"),
        ("maxUnavailable", json!("0%"), "Blocks Blocks"),
        ("minAvailable", json!("100%"), "Blocks MayBlock"),
    ] {
        closed
            .with("budgets.0.spec", json!({"selector": {}, field: value}))
            .ends_as(&chart_defaults(), expected);
    }
    closed
        .owned_by("StatefulSet")
        .ends_as(&chart_defaults(), "Blocks Blocks");
}

#[test]
fn a_start_that_outlasts_the_deadline_is_not_waited_for() {
    let slow = upgraded("a").started_in(1200);
    slow.ends_as(&chart_defaults(), "Down Unharmed");
    slow.on(AKS).ends_as(&chart_defaults(), "Down Unharmed");
    slow.on(EKS).ends_as(&chart_defaults(), "Down MayGoDown");
    slow.on(EKS)
        .pdb(1, 1)
        .ends_as(&chart_defaults(), "Blocks MayBlock");
    slow.ends_as(
        &bridged(&[], DeadlineSetting::Fixed(SignedDuration::from_mins(5))),
        "Down MayGoDown",
    );
}

#[test]
fn a_surge_gets_the_time_that_the_bridge_gives_it() {
    let (single, grace) = (upgraded("a"), "pods.0.spec.terminationGracePeriodSeconds");
    let spec = json!({"podSelector": {}, "job": {"fromCronJob": "flush"}, "timeoutSeconds": 100});
    let hook = json!([{"metadata": {"name": "h", "namespace": "shop"}, "spec": spec}]);
    for (scene, longest_start) in [
        (single.clone(), 810),
        (single.with(grace, 300), 540),
        (single.with(grace, 3600), 60),
        (single.with("deployment.spec.minReadySeconds", 10), 800),
        (single.with("hooks", hook), 705),
        (upgraded("aaa").pdb(3, 2), 270),
    ] {
        let is_late = [longest_start, longest_start + 1].map(|start| {
            let upgrade = scene.on(EKS).started_in(start).upgrade_as(&chart_defaults());
            upgrade.workloads[0]
                .findings
                .iter()
                .any(|one| one.check == Check::Deadline)
        });
        assert_eq!(is_late, [false, true], "{longest_start}");
    }
}

#[test]
fn the_deadline_of_a_pinned_pod_ends_the_surges_on_its_node() {
    let five_minutes = DeadlineSetting::Fixed(SignedDuration::from_mins(5));
    let limited = bridged(&[], five_minutes);
    let unmeasured = upgraded("aa")
        .with("deployment.spec.replicas", 1)
        .with("pods.1.metadata.namespace", "stats")
        .with("pods.1.metadata.ownerReferences.0.kind", "StatefulSet")
        .with("pods.1.spec.nodeSelector.host", "a")
        .with("pods.1.spec.terminationGracePeriodSeconds", 300);
    let slow = unmeasured.started_in(31);
    for (scene, web) in [
        (slow.clone(), "Down"),
        (slow.with("pods.0.spec.priority", 2_000_000_000), "Down"),
        (unmeasured.started_in(30), "Unharmed"),
        (unmeasured, "MayGoDown"),
        (
            slow.with("pods.1.spec.terminationGracePeriodSeconds", 30),
            "Unharmed",
        ),
        (slow.with("pods.1.spec.nodeSelector", json!({})), "Unharmed"),
    ] {
        scene.ends_as(&limited, &format!("Down {web}, Down Down"));
    }
    slow.ends_as(&bridged(&["stats"], five_minutes), "Down Unharmed, Down Down");
    let web = &slow.upgrade_as(&limited).workloads[0];
    assert!(web.findings.iter().any(|one| one.cause.contains("stats/web-1")));
}

#[test]
fn karpenter_never_replaces_the_node_of_a_server_that_asks_not_to_be_disrupted() {
    let marked = upgraded("ab").pdb(2, 1).with_do_not_disrupt();
    marked.ends_as(&chart_defaults(), "Unharmed Unharmed");
    let kept = marked.on(KARPENTER);
    assert!(
        kept.ends_as(&chart_defaults(), "Blocks Blocks")
            .mentions("Karpenter never replaces")
    );
    kept.ends("Blocks Unharmed");
    kept.ends_as(
        &UpgradeScenario {
            is_rollout: true,
            ..UpgradeScenario::default()
        },
        "Unharmed Unharmed",
    );
    kept.with("pods.*.metadata.annotations", json!({DO_NOT_DISRUPT: "1h"}))
        .ends_as(&chart_defaults(), "Unharmed Unharmed");
}

#[test]
fn work_that_is_killed_counts_and_work_that_is_waited_for_does_not() {
    let task = upgraded("a")
        .with("pods.0.spec.restartPolicy", "Never")
        .with("spec.unmanagedPods", "Evict");
    let workflow =
        json!([{"apiVersion": "argoproj.io/v1alpha1", "kind": "Workflow", "name": "w", "controller": true}]);
    let hook = json!([{"metadata": {"name": "h", "namespace": "shop"}, "spec": {"podSelector": {}, "wait": {}, "timeoutSeconds": 60}}]);
    for task in [
        task.owned_by("Job"),
        task.with("pods.0.metadata.ownerReferences", workflow),
        task.with("pods.0.metadata.ownerReferences", json!([])),
    ] {
        task.ends("Down Down")
            .with("pods.0.status.conditions", json!([]))
            .ends("Down Down");
        task.with("pods.0.status", json!({"phase": "Pending"}))
            .ends("Unharmed Unharmed");
        task.with_do_not_disrupt()
            .ends("Down Unharmed")
            .ends_as(&chart_defaults(), "Down Down")
            .on(KARPENTER)
            .ends_as(&chart_defaults(), "Unharmed Unharmed");
        let marked = task.with(
            "pods.*.metadata.annotations",
            json!({drydock_drain::pods::busy::SAFE_TO_EVICT: "false"}),
        );
        marked
            .ends("Down Unharmed")
            .ends_as(&chart_defaults(), "Down Down");
        marked.on(KARPENTER).ends_as(&chart_defaults(), "Down Down");
        assert!(
            json!(marked.upgrade_as(&chart_defaults()))
                .to_string()
                .contains("kubectl drydock drain")
        );
        task.with_do_not_disrupt()
            .on(EKS)
            .ends_as(&chart_defaults(), "Down Down");
        task.with("hooks", hook.clone())
            .on(EKS)
            .ends_as(&chart_defaults(), "Down Unharmed");
    }
}

#[test]
fn a_pod_that_tolerates_the_cordon_also_fails_an_upgrade_that_waits_for_an_empty_node() {
    let operator = upgraded("a").with("pods.0.spec.tolerations", json!([{"operator": "Exists"}]));
    assert!(
        operator
            .ends("Down MayBlock")
            .mentions("tolerate only the taints that the pod needs")
    );
    operator.on(EKS).ends("MayBlock MayBlock");
}

#[test]
fn an_operator_never_reacts_on_a_node_that_karpenter_never_cordons() {
    let owners =
        json!([{"apiVersion": "postgresql.cnpg.io/v1", "kind": "Cluster", "name": "pg", "controller": true}]);
    let primary = upgraded("a")
        .with("pods.0.metadata.ownerReferences", owners)
        .pdb(1, 1);
    primary.on(EKS).ends_as(&chart_defaults(), "MayBlock MayBlock");
    let kept = primary.on(KARPENTER);
    assert!(
        kept.ends_as(&chart_defaults(), "Blocks Blocks")
            .mentions("Do not edit the PDB")
    );
    kept.ends("Blocks MayBlock");
    kept.with("pods.0.spec.restartPolicy", "Never")
        .ends_as(&chart_defaults(), "MayBlock MayBlock");
}

#[test]
fn karpenter_waits_in_vain_for_a_pod_that_could_end_and_does_not() {
    let task = upgraded("a")
        .on(KARPENTER)
        .with("pods.0.spec.restartPolicy", "Never");
    let owned = |api_version: &str, kind: &str| {
        let owners = json!([{"apiVersion": api_version, "kind": kind, "name": "web", "controller": true}]);
        task.with("pods.0.metadata.ownerReferences", owners)
    };
    owned("example.com/v1", "Machine")
        .with("pods.0.status.startTime", "2025-12-01T00:00:00Z")
        .pdb(1, 1)
        .ends_as(&chart_defaults(), "Blocks Blocks");
    owned("apps/v1", "Deployment")
        .with_do_not_disrupt()
        .ends_as(&chart_defaults(), "Blocks Blocks");
}
