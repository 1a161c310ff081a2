//! Tests that the simulated scheduler, which tries only a few nodes from each group of equivalent nodes, predicts the same as if
//! it tried every node.

use serde_json::{Value, json};

use super::dice::Dice;
use super::{NOW, Scene, scene};
use crate::preflight::check::{UpgradeScenario, simulate};

/// 18 nodes with about two replicas each. With more than 32 replicas, the simulation also groups the nodes by the pods that run
/// on them.
fn cluster(dice: &mut Dice) -> Scene {
    let (base, zones) = (scene("a"), dice.of(&[2, 3]));
    let rule = json!({
        "topologyKey": dice.of(&["zone", "zone", "host"]), "labelSelector": {"matchLabels": {"app": "web"}},
        "whenUnsatisfiable": dice.of(&["DoNotSchedule", "ScheduleAnyway"]), "maxSkew": 1, "minDomains": dice.of(&[1, 1, 3]),
    });
    let mut pod = base.0["pods"][0].clone();
    pod["spec"] = match dice.below(5) {
        0 => {
            json!({"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [rule]}}})
        }
        _ => json!({"topologySpreadConstraints": [rule]}),
    };
    pod["spec"]["containers"] = json!([{"resources": {"requests": {"cpu": "1"}}}]);
    let (mut nodes, mut pods, room) = (Vec::new(), Vec::<Value>::new(), dice.of(&["2", "3", "9"]));
    for number in 0..18 {
        let (mut node, name) = (base.0["nodes"][0].clone(), format!("n{number}"));
        let labels =
            json!({"host": name, "zone": format!("z{}", number % zones), "serial": number.to_string()});
        node["metadata"] = json!({"name": name, "labels": labels});
        node["status"]["allocatable"][dice.of(&["cpu", "cpu", "pods"])] = json!(dice.of(&["2", room]));
        nodes.push(node);
        for _ in 0..if dice.below(12) == 0 { dice.below(4) } else { 2 } {
            pod["metadata"]["name"] = json!(format!("web-{}", pods.len()));
            pod["spec"]["nodeName"] = json!(name);
            pods.push(pod.clone());
        }
    }
    base.with("surge", "all")
        .with("drain", json!(["n0", "n7"]))
        .with("deployment.spec.replicas", pods.len())
        .with("nodes", nodes)
        .with("pods", pods)
}

/// The same scene, in which every node forms its own group. The affinity rules out no node, but compares a label that differs on each.
fn ungrouped(scene: &Scene) -> Scene {
    let terms = json!([{"matchExpressions": [{"key": "serial", "operator": "Lt", "values": ["1000"]}]}]);
    let affinity = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}});
    scene.with("pods.*.spec.affinity.nodeAffinity", affinity)
}

#[test]
fn grouping_nodes_changes_no_verdict() {
    for seed in 0..20 {
        let grouped = cluster(&mut Dice(seed));
        let [single, grouped] = [ungrouped(&grouped), grouped]
            .map(|scene| simulate(&scene.facts(), &UpgradeScenario::default(), NOW.parse().unwrap()));
        assert_eq!(grouped, single, "seed {seed}");
    }
}

/// The scheduling rules of a workload, by its own label or by one that all workloads share.
fn rules(dice: &mut Dice, app: &str) -> Value {
    let rule = |dice: &mut Dice| {
        json!({
            "topologyKey": dice.of(&["zone", "rack", "rack", "host"]),
            "labelSelector": {"matchLabels": dice.of(&[json!({"app": app}), json!({"tier": "all"})])},
            "whenUnsatisfiable": dice.of(&["DoNotSchedule", "DoNotSchedule", "ScheduleAnyway"]),
            "maxSkew": dice.of(&[1, 1, 2]), "minDomains": dice.of(&[1, 1, 4]),
        })
    };
    let required = |rule| json!({"requiredDuringSchedulingIgnoredDuringExecution": [rule]});
    let mut spec = match dice.below(7) {
        0 => json!({"affinity": {"podAntiAffinity": required(rule(dice))}}),
        1 => json!({"affinity": {"podAffinity": required(rule(dice))}}),
        2 => json!({"nodeSelector": {"rack": format!("r{}", dice.below(16))}}),
        3 | 4 => json!({"topologySpreadConstraints": [rule(dice), rule(dice)]}),
        _ => json!({"topologySpreadConstraints": [rule(dice)]}),
    };
    spec["containers"] = json!([{"resources": {"requests": {"cpu": "1"}}}]);
    spec
}

/// 16 racks of three nodes in three zones, with a workload on most nodes, and three small ones.
fn racks(dice: &mut Dice) -> Scene {
    let (base, room) = (scene("a"), dice.of(&["1", "2", "9"]));
    let (mut nodes, mut pods, mut deployments) = (Vec::new(), Vec::<Value>::new(), Vec::new());
    for number in 0..48 {
        let (mut node, name, rack) = (base.0["nodes"][0].clone(), format!("n{number}"), number / 3);
        let (zone, rack) = (format!("z{}", rack % 3), format!("r{rack}"));
        let labels = json!({"host": name, "zone": zone, "rack": rack, "serial": number.to_string()});
        node["metadata"] = json!({"name": name, "labels": labels});
        node["status"]["allocatable"]["cpu"] = json!(if dice.below(9) == 0 { "3" } else { room });
        nodes.push(node);
    }
    for (app, replicas) in [("big", dice.of(&[3, 45, 48])), ("a", 2), ("b", 3), ("c", 4)] {
        let (mut pod, stride) = (base.0["pods"][0].clone(), dice.of(&[1, 7, 7, 13]));
        pod["spec"] = rules(dice, app);
        pod["metadata"]["labels"] = json!({"app": app, "tier": "all", "pod-template-hash": app});
        pod["metadata"]["ownerReferences"][0]["name"] = json!(format!("{app}-{app}"));
        for replica in 0..replicas {
            pod["metadata"]["name"] = json!(format!("{app}-{replica}"));
            pod["spec"]["nodeName"] = json!(format!("n{}", replica * stride % 48));
            pods.push(pod.clone());
        }
        deployments
            .push(json!({"metadata": {"name": app, "namespace": "shop"}, "spec": {"replicas": replicas}}));
    }
    base.with("surge", "all")
        .with("drain", json!(["n0", "n7"]))
        .with("deployments", deployments)
        .with("nodes", nodes)
        .with("pods", pods)
}

#[test]
fn merging_racks_and_sharing_counts_changes_no_verdict() {
    for seed in 0..30 {
        let grouped = racks(&mut Dice(seed));
        let [single, grouped] = [ungrouped(&grouped), grouped].map(|scene| {
            let (facts, now) = (scene.facts(), NOW.parse().unwrap());
            (
                simulate(&facts, &UpgradeScenario::default(), now),
                crate::preflight::predict(&facts, now),
            )
        });
        assert_eq!(grouped, single, "seed {seed}");
    }
}
