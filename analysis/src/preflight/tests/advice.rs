//! Tests that advice holds: whoever follows it gets what the prediction has promised.

use drydock_drain::autoscalers::karpenter::DO_NOT_DISRUPT;
use drydock_drain::surge::{MAX_SURGE_ANNOTATION, SURGE_ANNOTATION};
use serde_json::{Value, json};

use super::dice::Dice;
use super::opt_in::{by_default, proposal};
use super::upgraders::chart_defaults;
use super::{Scene, anti_affinity, scene};
use crate::preflight::check::{DrainerKind, UpgradeOutcome, UpgradeScenario};

fn spread(app: &str) -> Value {
    json!([{
        "maxSkew": 1, "topologyKey": "host", "whenUnsatisfiable": "DoNotSchedule",
        "labelSelector": {"matchLabels": {"app": app}},
    }])
}

/// Adds a Deployment with its pods, and perhaps a PDB.
fn add_workload(all: &mut Scene, dice: &mut Dice, name: &str) {
    let replicas = dice.of(&[1, 1, 1, 2, 3]);
    let mut one = scene("a").with(
        "pods.0.spec.containers.0.resources.requests.cpu",
        dice.of(&["0", "0", "1", "2"]),
    );
    let apart = anti_affinity()
        .to_string()
        .replace("web", name)
        .parse::<Value>()
        .unwrap();
    let (path, value) = match dice.below(16) {
        0 | 1 => ("deployment.spec.strategy.type", json!("Recreate")),
        2 => ("deployment.spec.strategy.rollingUpdate.maxSurge", json!(0)),
        3 => (
            "deployment.spec.template.spec.containers",
            json!([{"ports": [{"containerPort": 6379}]}]),
        ),
        4 => ("pods.0.spec.tolerations", json!([{"operator": "Exists"}])),
        5 | 6 => ("pods.0.spec.topologySpreadConstraints", spread(name)),
        7 => ("pods.0.spec.affinity", apart),
        8 => ("pods.0.metadata.annotations", json!({DO_NOT_DISRUPT: "true"})),
        9 => (
            "pods.0.metadata.ownerReferences.0.kind",
            json!(dice.of(&["Job", "StatefulSet"])),
        ),
        _ => ("pods.0.spec.priorityClassName", json!("team")),
    };
    one = one
        .with(path, value)
        .with("deployment.metadata.name", name)
        .with("deployment.spec.replicas", replicas)
        .with("pods.0.metadata.labels.app", name)
        .with("pods.0.metadata.ownerReferences.0.name", format!("{name}-h"));
    let mut push = |list: &str, object: Value| all.0[list].as_array_mut().unwrap().push(object);
    for replica in 0..replicas {
        let pod = one
            .with("pods.0.metadata.name", format!("{name}-{replica}"))
            .with("pods.0.spec.nodeName", dice.of(&["a", "a", "b", "c"]));
        push("pods", pod.0["pods"][0].clone());
    }
    push("deployments", one.0["deployment"].clone());
    let (limit, wanted) = match dice.below(6) {
        0 => (json!({"minAvailable": replicas}), replicas),
        1 => (json!({"maxUnavailable": 1}), replicas - 1),
        _ => return,
    };
    let budget = one
        .pdb(replicas, wanted)
        .with("budgets.0.metadata.name", name)
        .with("budgets.0.spec", limit)
        .with("budgets.0.spec.selector.matchLabels.app", name)
        .with("budgets.0.status.expectedPods", replicas);
    push("budgets", budget.0["budgets"][0].clone());
}

/// Three nodes with six workloads, none of which has opted in.
fn cluster(dice: &mut Dice) -> Scene {
    let mut all = by_default("")
        .and_nodes("c")
        .with("drain", json!(["a", "b", "c"]));
    for name in ["p", "q", "r", "s", "t", "u"] {
        add_workload(&mut all, dice, name);
    }
    let pods = all.0["pods"].as_array().unwrap().len();
    let hard = pods + dice.of(&[0, 1, 2, 50, 50]);
    let quota = super::surges::quota(&pods.to_string(), &hard.to_string());
    let label = dice.of(&[
        "none",
        "none",
        "karpenter.sh/nodepool",
        "eks.amazonaws.com/nodegroup",
    ]);
    for node in all.0["nodes"].as_array_mut().unwrap() {
        node["metadata"]["labels"][label] = json!("pool");
    }
    all.with(
        "nodes.*.status.allocatable",
        json!({"cpu": dice.of(&["5", "20"]), "pods": "30"}),
    )
    .with("quotas", quota)
    .with("spec.busyPodTimeoutSeconds", 600)
}

fn deployment<'a>(scene: &'a mut Scene, workload: &str) -> &'a mut Value {
    let mut all = scene.0["deployments"].as_array_mut().unwrap().iter_mut();
    all.find(|one| workload.strip_prefix("deployment/") == one["metadata"]["name"].as_str())
        .unwrap()
}

/// Does what a remedy says about surges. Returns whether it says anything, and fails if that is the case already.
fn follow(scene: &mut Scene, workload: &str, remedy: &str) -> bool {
    let before = scene.0.clone();
    if remedy.contains("/surge=true") || remedy.contains("opt in") {
        let annotation = &mut deployment(scene, workload)["metadata"]["annotations"][SURGE_ANNOTATION];
        assert_eq!(annotation.take(), Value::Null, "{remedy}");
        *annotation = json!("true");
    }
    if remedy.contains("max-surge=1") {
        deployment(scene, workload)["metadata"]["annotations"][MAX_SURGE_ANNOTATION] = json!("1");
    }
    if remedy.contains("RollingUpdate") {
        deployment(scene, workload)["spec"]["strategy"] = json!({});
    }
    scene.0 != before
}

#[test]
fn after_the_advised_opt_ins_check_shows_what_it_has_promised() {
    let (mut commands, mut remedies) = (0, 0);
    for seed in 0..60 {
        let dice = &mut Dice(seed);
        let (mut present, scenario) = (
            cluster(dice),
            dice.of(&[chart_defaults(), UpgradeScenario::default()]),
        );
        if dice.below(3) == 0 {
            follow(&mut present, "deployment/p", "opt in");
        }
        let (before, mut opted_in) = (proposal(&present, &scenario).workloads, present.clone());
        for one in before.iter().filter(|one| one.proposal.is_some()) {
            commands += usize::from(follow(&mut opted_in, &one.name, "opt in"));
        }
        for (before, after) in before.iter().zip(opted_in.upgrade_as(&scenario).workloads) {
            let promised = (before.after_opt_in, before.outages.after_opt_in);
            assert_eq!(
                promised,
                (after.drydock, after.outages.drydock),
                "seed {seed}: {before:#?} {after:#?}"
            );
        }
        for (index, one) in before.iter().enumerate() {
            for remedy in one.findings.iter().filter_map(|one| one.remedy) {
                let mut changed = present.clone();
                if follow(&mut changed, &one.name, remedy) {
                    remedies += 1;
                    let after = changed.upgrade_as(&scenario).workloads.remove(index);
                    let mut ours = after
                        .findings
                        .iter()
                        .filter(|one| one.with == DrainerKind::Drydock);
                    let is_cured =
                        ours.all(|one| one.outcome == UpgradeOutcome::Unharmed || one.doubt.is_some());
                    assert!(is_cured, "seed {seed}: {remedy} {after:#?}");
                }
                let mut budgets = present.0["budgets"].as_array().unwrap().iter();
                let has_limit = budgets.any(|pdb| {
                    one.name
                        .ends_with(&format!("/{}", pdb["metadata"]["name"].as_str().unwrap()))
                        && pdb["spec"]["maxUnavailable"] == 1
                });
                assert!(
                    !(has_limit && remedy.contains("maxUnavailable: 1")),
                    "seed {seed}: {one:#?}"
                );
            }
        }
    }
    assert!(commands > 30 && remedies > commands / 2, "{commands} {remedies}");
}

#[test]
fn without_an_opt_in_the_bridge_changes_no_outcome() {
    for seed in 0..60 {
        for one in cluster(&mut Dice(seed)).upgrade_as(&chart_defaults()).workloads {
            let ours = (one.drydock, one.outages.drydock);
            assert_eq!(
                (one.kubectl_drain, one.outages.kubectl_drain),
                ours,
                "seed {seed}: {one:#?}"
            );
        }
    }
}

#[test]
fn a_surge_may_be_in_vain_if_the_replacement_tolerates_the_cordon() {
    let tolerant = by_default("a").with("pods.0.spec.tolerations", json!([{"operator": "Exists"}]));
    tolerant.ends_as(&chart_defaults(), "Down Down");
    tolerant
        .with("surge", "all")
        .ends_as(&chart_defaults(), "Down MayGoDown");
}

#[test]
fn a_spread_that_counts_the_cordoned_node_is_named() {
    let skewed = by_default("aabb")
        .pdb(4, 3)
        .with("pods.*.spec.topologySpreadConstraints", spread("web"));
    assert!(skewed.ends("Blocks Blocks").advises("constraint on host"));
    assert!(skewed.advises("Set nodeTaintsPolicy: Honor") && !skewed.advises("surge=true"));
    skewed
        .with("drain", json!(["a"]))
        .says("Set nodeTaintsPolicy: Honor");
    skewed
        .with(
            "pods.*.spec.topologySpreadConstraints.0.nodeTaintsPolicy",
            "Honor",
        )
        .ends("Unharmed Unharmed");
    assert!(
        !skewed
            .with("nodes.*.status.allocatable.pods", "2")
            .advises("Honor")
    );
}

#[test]
fn preflight_and_rollouts_advise_an_opt_in_only_if_it_helps() {
    let rollout = UpgradeScenario {
        is_rollout: true,
        ..UpgradeScenario::default()
    };
    let single = scene("a");
    for (scene, helps) in [
        (single.clone(), true),
        (single.pdb(1, 1), true),
        (single.with("nodes.1.status.allocatable.pods", "0"), false),
        (
            single.pdb(1, 1).with("quotas", super::surges::quota("1", "1")),
            false,
        ),
    ] {
        let before_rollout = proposal(&scene, &rollout);
        assert_eq!(before_rollout.workloads[0].proposal, None);
        for text in [json!(scene.predict().findings), json!(before_rollout)].map(|all| all.to_string()) {
            assert_eq!(
                (text.contains("surge=true"), text.contains("No opt-in")),
                (helps, !helps),
                "{text}"
            );
        }
    }
}

/// All that `preflight` and `check` say.
fn words(scene: &Scene) -> [String; 2] {
    [
        json!(scene.with("drain", json!(["a"])).predict().findings),
        json!(proposal(scene, &chart_defaults())),
    ]
    .map(|all| all.to_string())
}

#[test]
fn a_refused_opt_in_says_what_its_trial_has_found() {
    let service = |port: Value| {
        let spec = json!({"selector": {"app": "web"}, "ports": [port]});
        by_default("a").with(
            "services",
            json!([{"metadata": {"name": "web", "namespace": "shop"}, "spec": spec}]),
        )
    };
    for (scene, why) in [
        (service(json!({"port": 6379})), "data store"),
        (service(json!({"port": 80, "targetPort": 5432})), "data store"),
        (
            by_default("a").with("quotas", super::surges::quota("1", "1")),
            "the ResourceQuota",
        ),
    ] {
        for text in words(&scene) {
            assert!(
                text.contains("No opt-in is proposed") && text.contains(why),
                "{text}"
            );
            assert!(!text.contains("surge=true"), "{text}");
        }
    }
    assert!(
        words(&service(json!({"port": 80})))
            .iter()
            .all(|text| text.contains("surge=true"))
    );
}

#[test]
fn lifting_the_guards_and_turning_surges_on_are_advised_only_if_they_help() {
    for (scene, advice) in [
        (super::second_writer::writer("a"), "#lift-the-guards"),
        (super::second_writer::writer("a").pdb(1, 1), "#lift-the-guards"),
        (by_default("a").with("surge", "off"), "surge.mode"),
    ] {
        let full = scene.with("quotas", super::surges::quota("1", "1"));
        for (helped, in_vain) in words(&scene).iter().zip(words(&full)) {
            assert!(
                helped.contains(advice) && !in_vain.contains(advice),
                "{helped} {in_vain}"
            );
        }
    }
}

#[test]
fn a_quota_is_full_only_for_its_own_namespace() {
    let with = |hard| scene("a").with("quotas", super::surges::quota("1", hard));
    let is_full = |scene: Scene| {
        let facts = scene.facts();
        crate::preflight::full_quota(&facts.quotas, &facts.pods[0].unpack().pod).is_some()
    };
    assert!(is_full(with("1")) && !is_full(with("2")));
    assert!(!is_full(with("1").with("quotas.0.metadata.namespace", "other")));
}
