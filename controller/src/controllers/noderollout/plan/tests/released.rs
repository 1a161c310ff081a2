//! Tests that a rollout whose status an earlier release has stored finishes, and repeats no action.

use std::sync::Arc;

use drydock_client::noderollout::{COMPLETE, EXEC_ANNOTATION, FAILED_ANNOTATION, Phase, REBOOT_ANNOTATION};
use kube::ResourceExt;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::pods::job_pod_status;
use super::world::{Objects, World};
use crate::fixtures::typed;

/// The fields that 0.11.0 stored in the status, and in an item of `status.nodes`.
const STATUS_FIELDS: &str = "observedGeneration counts nodes nextWindow jobTemplateHash conditions breaker blockedCause \
    blockedGate stillTriggeredNodes";
const ENTRY_FIELDS: &str = "name uid phase startTime phaseTime maintenance job bootID readyTime reason message \
    maintenanceUID jobUID replacement workloads readyAtStart cause gate replacementNeedsAction";

impl World {
    /// Reduces the status to what 0.11.0 would have stored.
    fn store_as_0_11(&mut self) -> &mut Self {
        let keep = |object: &mut Value, fields: &str| {
            let fields: Vec<_> = fields.split_whitespace().collect();
            object
                .as_object_mut()
                .unwrap()
                .retain(|name, _| fields.contains(&name.as_str()));
        };
        let mut rollout = json!(*self.rollouts["r"]);
        keep(&mut rollout["status"], STATUS_FIELDS);
        for entry in rollout["status"]["nodes"].as_array_mut().unwrap() {
            keep(entry, ENTRY_FIELDS);
        }
        self.rollouts.insert("r".to_owned(), Arc::new(typed(rollout)));
        self
    }

    /// Reduces the status to what 0.13.0 would have stored.
    fn store_as_released(&mut self) -> &mut Self {
        let mut rollout = json!(*self.rollouts["r"]);
        for entry in rollout["status"]["nodes"].as_array_mut().unwrap() {
            let fields = entry.as_object_mut().unwrap();
            fields.retain(|name, _| !["jobResult", "falseGates"].contains(&name.as_str()));
        }
        self.rollouts.insert("r".to_owned(), Arc::new(typed(rollout)));
        self
    }
}

fn until(until: &str) -> Value {
    json!({"external": {"until": until}})
}

fn job(expects_reboot: bool) -> Value {
    json!({"job": {"namespace": "ops", "fromCronJob": "patch", "expectReboot": expects_reboot}})
}

type Change = fn(&mut World);

/// Each kind of action, with what begins it and what ends it.
fn actions() -> [(Value, Change, Change); 7] {
    let complete: Change = |world| {
        world.patch_maintenance(
            &world.entry("n1").maintenance,
            &json!({"spec": {"stage": "Complete"}}),
        );
    };
    let boot: Change = |world| world.boot("n1");
    [
        (until("Completed"), |_| {}, complete),
        (until("Rebooted"), |_| {}, boot),
        (until("Deleted"), |_| {}, |world| world.add_node("n1")),
        (json!({"reboot": {}}), |_| {}, boot),
        (
            until("Completed"),
            |world| {
                world.use_exec().report_exec(Some("started"));
            },
            |world| {
                let patch = json!({"metadata": {"annotations": {EXEC_ANNOTATION: "succeeded"}}});
                world.patch_maintenance(&world.entry("n1").maintenance, &patch);
            },
        ),
        (
            job(false),
            |world| {
                world.set_job_pod("running");
            },
            |world| {
                let job = Arc::clone(world.jobs.values().next().unwrap());
                world.put_job_pod("job", &job, &job_pod_status("succeeded"));
            },
        ),
        (
            job(true),
            |world| {
                world.set_job_pod("succeeded");
            },
            boot,
        ),
    ]
}

fn stored<K: DeserializeOwned + ResourceExt>(list: &Value) -> Objects<K> {
    let objects = typed::<Vec<K>>(list.clone()).into_iter();
    objects.map(|one| (one.name_any(), Arc::new(one))).collect()
}

#[test]
fn the_rollout_that_release_0_11_wrote_finishes_from_each_phase() {
    let fixture = include_str!(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../tests/fixtures/0.11.0/rollout.json"
    ));
    let (fixture, mut world) = (serde_json::from_str::<Value>(fixture).unwrap(), World::default());
    world.rollouts = stored(&fixture["rollouts"]);
    world.maintenances = stored(&fixture["maintenances"]);
    world.nodes = stored(&fixture["nodes"]);
    world.now = world.entry("n2").ready_time.unwrap().0.as_second();
    assert_eq!(
        (world.pass(9).state().as_str(), world.done_count()),
        ("n3=Failed/ActionFailed n4=Acting n5=Acting n6=Acting", 2)
    );
    world.complete("n4").complete("n5").complete("n6").pass(9);
    assert_eq!((world.done_count(), world.created.len()), (5, 0));
    world.retry("n3").complete("n3").pass(9);
    assert_eq!(
        (world.condition(COMPLETE).as_str(), world.created.len()),
        ("Complete: Nodes: 6 done, 0 skipped, 0 gone.", 1)
    );
}

#[test]
fn the_rollout_that_release_0_12_wrote_finishes_and_keeps_its_record() {
    let [objects, marks] = [
        include_str!(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../tests/fixtures/0.12.0/objects.json"
        )),
        include_str!(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../tests/fixtures/0.12.0/marks.json"
        )),
    ]
    .map(|text| serde_json::from_str::<Value>(text).unwrap());
    let mut world = World::default();
    // The world's helpers expect this name. The maintenances and nodes refer to the rollout by its UID.
    let mut rollouts = objects["noderollouts"].clone();
    rollouts[0]["metadata"]["name"] = json!("r");
    world.rollouts = stored(&rollouts);
    world.maintenances = stored(&objects["nodemaintenances"]);
    world.maintenances.retain(|name, _| name.starts_with("patch-"));
    world.nodes = stored(&marks["nodes"]);
    world.now = world.entry("node-3").phase_time.unwrap().0.as_second();
    let status = |world: &World| json!(world.rollouts["r"].status);
    let before = &objects["noderollouts"][0]["status"];
    assert_eq!(status(&world), *before);
    assert_eq!(world.pass(9).state(), "node-2=Failed/ActionFailed node-3=Acting");
    world.complete("node-3").pass(9).complete("node-4").pass(9);
    world.retry("node-2").complete("node-2").pass(9);
    assert_eq!(
        (world.condition(COMPLETE).as_str(), world.created.len()),
        ("Complete: Nodes: 4 done, 0 skipped, 0 gone.", 2)
    );
    assert_eq!(status(&world)["finishedNodes"][0], before["finishedNodes"][0]);
}

#[test]
fn a_node_finishes_with_one_action_in_whichever_phase_the_upgrade_finds_it() {
    for moment in ["draining", "waiting", "acting", "acted", "verifying"] {
        for (index, (action, begin, end)) in actions().into_iter().enumerate() {
            let mut world = World::new(1, &json!({"action": action, "minReadySeconds": 60}));
            let upgrade = |world: &mut World, now: &str| {
                if now == moment {
                    world.store_as_released();
                }
                world.pass(1);
            };
            world.add_agent("n1");
            world.stuck = vec!["n1".to_owned()];
            upgrade(world.settle(), "draining");
            world.stuck.clear();
            upgrade(world.settle(), "waiting");
            begin(&mut world);
            upgrade(&mut world, "acting");
            assert_eq!(world.state(), "n1=Acting", "{moment} {index}");
            let created = world.created.clone();
            end(&mut world);
            upgrade(&mut world, "acted");
            let mut children = world.maintenances.values();
            assert!(children.all(|one| !one.annotations().contains_key(REBOOT_ANNOTATION)));
            upgrade(&mut world, "verifying");
            assert_eq!(
                (
                    world.pass(61).pass(61).condition(COMPLETE).as_str(),
                    &world.created
                ),
                ("Complete: Nodes: 1 done, 0 skipped, 0 gone.", &created),
                "{moment} {index}"
            );
        }
    }
}

#[test]
fn a_stored_node_whose_pod_still_waits_is_not_done_by_somebody_elses_reboot() {
    let mut world = World::new(1, &json!({"action": job(true)}));
    world.settle().set_job_pod("pulling").store_as_0_11().boot("n1");
    assert_eq!(
        (world.pass(1).state().as_str(), world.jobs.len()),
        ("n1=Acting", 1)
    );
}

#[test]
fn a_stored_node_that_reached_verifying_without_the_success_of_its_command_fails() {
    for (annotations, expected) in [
        (json!({}), "n1=Failed/MaintenanceEnded"),
        (
            json!({EXEC_ANNOTATION: "started", FAILED_ANNOTATION: "exit 1"}),
            "n1=Failed/ActionFailed",
        ),
    ] {
        let mut world = World::new(1, &json!({}));
        let mut entry = world.use_exec().store_as_0_11().entry("n1");
        entry.phase = Phase::Verifying;
        world.patch_maintenance(
            &entry.maintenance,
            &json!({"metadata": {"annotations": annotations}}),
        );
        world.patch_rollout("r", &json!({"status": {"nodes": [entry]}}));
        assert_eq!(world.complete("n1").state(), expected);
    }
}

#[test]
fn a_stored_node_that_failed_for_lack_of_a_replacement_is_done_after_a_retry() {
    let mut world = World::new(1, &json!({"action": until("Deleted")}));
    world.settle().nodes.clear();
    world.settle().pass(901).store_as_0_11().add_node("late");
    assert_eq!(world.retry("n1").done_count(), 1);
}

#[test]
fn a_stored_node_that_names_no_ready_pods_waits_for_every_daemon_set_pod() {
    let mut world = World::new(1, &json!({}));
    world.put_pod("logs", "DaemonSet", "n1", true);
    let mut entry = world.settle().entry("n1");
    entry.ready_at_start = None;
    world.patch_rollout("r", &json!({"status": {"nodes": [entry]}}));
    world.put_pod("logs", "DaemonSet", "n1", false);
    assert_eq!(world.complete("n1").state(), "n1=Verifying/DaemonSetNotReady");
}
