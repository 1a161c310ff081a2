//! Tests what a rollout records about each of its nodes.

use std::sync::Arc;

use drydock_client::noderollout::{COMPLETE, FinishedNode, NodeRollout, NodeRolloutStatus, Phase};
use drydock_drain::rollout::names::unpack;
use serde_json::{Value, json};

use super::world::World;

impl World {
    fn status(&self) -> &NodeRolloutStatus {
        self.rollouts["r"].status.as_ref().unwrap()
    }

    /// Each group of `status.outcomes`, as `OUTCOME=NAME,NAME`.
    fn outcomes(&self) -> Vec<String> {
        let groups = self.status().outcomes.iter();
        groups
            .map(|group| {
                format!(
                    "{}={}",
                    group.outcome,
                    unpack(&group.names).collect::<Vec<_>>().join(",")
                )
            })
            .collect()
    }

    /// Each item of `status.finishedNodes`, as `NAME=OUTCOME/REASON`.
    fn finished(&self) -> Vec<String> {
        let all = self.status().finished_nodes.iter();
        all.map(|one| format!("{}={}/{}", one.name, one.outcome, one.reason))
            .collect()
    }

    fn run(&mut self, node: &str, boot: &str, kubelet: &str, kernel: &str) {
        let info = json!({"bootID": boot, "kubeletVersion": kubelet, "kernelVersion": kernel});
        self.patch_node(node, &json!({"status": {"nodeInfo": info}}));
        self.set_ready(node, true);
    }
}

#[test]
fn a_done_node_has_its_times_its_result_and_its_versions_also_after_the_rollouts_end() {
    let mut world = World::new(
        1,
        &json!({"action": {"external": {"until": "Rebooted"}}, "minReadySeconds": 9}),
    );
    world.run("n1", "old", "v1.33.0", "6.1");
    world.stuck = vec!["n1".to_owned()];
    world.settle().stuck.clear();
    world.pass(19).now += 30;
    world.run("n1", "new", "v1.34.0", "6.12");
    assert_ne!(world.settle().pass(10).condition(COMPLETE), "");
    let at = |time: &str| format!("1970-01-01T00:{time}Z");
    assert_eq!(
        json!(world.pass(9999).status().finished_nodes),
        json!([{
            "name": "n1", "uid": "1", "outcome": "Done", "startTime": at("01:41"), "drainEndTime": at("02:00"),
            "actionStartTime": at("02:00"), "actionEndTime": at("02:30"), "actionResult": "Succeeded",
            "endTime": at("02:40"),
            "before": {"bootID": "old", "kubeletVersion": "v1.33.0", "kernelVersion": "6.1"},
            "after": {"bootID": "new", "kubeletVersion": "v1.34.0", "kernelVersion": "6.12"},
        }])
    );
    assert_eq!(world.outcomes(), ["Done=n1"]);
}

#[test]
fn every_member_is_named_also_one_that_left_before_it_started() {
    let mut world = World::new(7, &json!({"skippedNodes": ["n7"]}));
    assert_eq!(
        world.settle().outcomes(),
        ["Skipped=n7", "Pending=n2,n3,n4,n5,n6"]
    );
    world.nodes.remove("n4");
    world.label("n5", "pool", None);
    world.add_node("n6");
    world
        .complete("n1")
        .pass(1801)
        .set_spec(&json!({"skippedNodes": ["n2", "n7"]}));
    world.settle().nodes.remove("n3");
    assert_eq!(
        world.settle().condition(COMPLETE),
        "Complete: Nodes: 1 done, 2 skipped, 4 gone."
    );
    assert_eq!(world.outcomes(), ["Skipped=n2,n7", "Done=n1"]);
    assert_eq!(
        world.finished(),
        [
            "n4=Gone/NodeDeleted",
            "n5=Gone/NotSelected",
            "n6=Gone/NodeDeleted",
            "n1=Done/",
            "n2=Skipped/ActionTimeout",
            "n3=Gone/NodeDeleted",
        ]
    );
    let results = world
        .status()
        .finished_nodes
        .iter()
        .map(|one| json!(one.action_result));
    assert_eq!(
        results.collect::<Value>(),
        json!([null, null, null, "Succeeded", "TimedOut", "NodeDeleted"])
    );
}

#[test]
fn a_node_that_matches_again_is_no_longer_gone() {
    let mut world = World::new(2, &json!({"paused": true}));
    world.settle().label("n2", "pool", None);
    assert_eq!(world.settle().finished(), ["n2=Gone/NotSelected"]);
    world.label("n2", "pool", Some("old"));
    assert_eq!(world.settle().finished(), [""; 0]);
}

#[test]
fn a_continuous_rollout_keeps_the_latest_record_of_a_node() {
    let mut world = World::new(1, &json!({"continuous": true}));
    world.settle().complete("n1").label("n1", "pool", None);
    world.pass(100).label("n1", "pool", Some("old"));
    world.settle().complete("n1");
    assert_eq!(
        (world.outcomes(), world.finished()),
        (vec!["Done=n1".to_owned()], vec!["n1=Done/".to_owned()])
    );
    assert_eq!(world.status().finished_nodes[0].end_time, Some(world.time()));
}

/// The name of 63 bytes of a node that has nothing in common with the others.
fn unique_name(number: usize) -> String {
    crate::controllers::jobs::hex_digest(&number.to_string())[..63].to_owned()
}

#[test]
fn the_status_of_five_thousand_nodes_stays_within_a_mebibyte_and_names_them_all() {
    const NODES: usize = 5000;
    let long = "9".repeat(500);
    for failed in [0, 300] {
        let mut world = World::new(0, &json!({"paused": true}));
        world.now = 0;
        for number in 0..NODES {
            world.add_node(&unique_name(number));
        }
        world.now = 101;
        let mut one = World::new(1, &json!({}));
        one.run("n1", &"b".repeat(36), &long, &long);
        let mut entry = one.settle().pass(1801).entry("n1");
        entry.message = long.clone();
        let record = one.retry("n1").complete("n1").status().finished_nodes[0].clone();
        let mut status = NodeRolloutStatus::default();
        for number in 0..failed {
            entry.name = unique_name(number);
            entry.uid = world.nodes[&entry.name].metadata.uid.clone().unwrap();
            (entry.maintenance, entry.job) = (unique_name(number), unique_name(number));
            status.nodes.push(entry.clone());
        }
        status
            .finished_nodes
            .extend((NODES..NODES + 600).map(|number| FinishedNode {
                name: unique_name(number),
                uid: format!("{number:036}"),
                outcome: Phase::Gone,
                ..record.clone()
            }));
        let rollout = NodeRollout {
            status: Some(status),
            ..NodeRollout::clone(&world.rollouts["r"])
        };
        world.rollouts.insert("r".to_owned(), Arc::new(rollout));
        // The first round adds the finalizer.
        world.round();
        let status = world.plan().0.swap_remove(0);
        world.call(status);

        let status = world.status();
        let bytes = json!(status).to_string().len();
        assert!(bytes <= 1 << 20, "{bytes} bytes with {failed} failed nodes");
        assert_eq!(
            unpack(&status.outcomes[0].names).count() + status.nodes.len(),
            NODES
        );
        assert_eq!(status.finished_nodes.len() == 500, failed == 0);
        assert_eq!(
            status.finished_nodes.last().unwrap().name,
            unique_name(NODES + 599)
        );
    }
}
