//! Tests that a rollout deletes no working Job, and keeps the node's slot until the Job's pod has ended.

use std::sync::Arc;

use drydock_client::nodemaintenance::RESTORED_ANNOTATION;
use serde_json::json;

use super::interventions::with_job;
use super::world::{World, is_cordoned};

fn skip(world: &mut World) {
    world.set_spec(&json!({"skippedNodes": ["n1"]}));
}

fn restore(world: &mut World) {
    world.patch_rollout(
        "r",
        &json!({"metadata": {"annotations": {RESTORED_ANNOTATION: ""}}}),
    );
}

/// The ways in which an operator gives up a node's attempt.
const WAYS: [fn(&mut World); 4] = [
    skip,
    |world| world.delete_rollout("r"),
    |world| {
        world.retry("n1");
    },
    |world| {
        restore(world);
        world.delete_rollout("r");
    },
];

#[test]
fn a_job_that_outlasts_its_timeout_runs_on_and_keeps_its_slot_whatever_the_operator_does() {
    for (index, give_up) in WAYS.into_iter().enumerate() {
        for state in ["running", "between containers"] {
            let mut world = with_job(state, false);
            let entry = world.pass(1801).entry("n1");
            let command = format!("kubectl delete -n ops job {}", entry.job);
            assert!(entry.message.ends_with(&command), "{}", entry.message);
            give_up(&mut world);
            world.add_rollout("s", &json!({}));
            world.pass(1).pass(9000);
            assert_eq!(
                (world.state(), world.state_of("s")),
                ("n1=Failed/ActionTimeout".to_owned(), String::new()),
                "{index}"
            );
            assert!(world.entry("n1").message.ends_with(&command));
            assert_eq!(
                (world.jobs.len(), world.nodes_where(is_cordoned).as_str()),
                (1, "n1")
            );
            assert!(
                !world.set_job_pod("failed").pass(1).jobs.contains_key(&entry.job),
                "{index}"
            );
        }
    }
}

#[test]
fn a_terminating_pod_keeps_the_slot_too() {
    for (index, give_up) in WAYS.into_iter().enumerate() {
        let mut world = with_job("running", false);
        world.pass(1801).evict_job_pod("running");
        give_up(&mut world);
        assert_eq!(world.pass(600).state(), "n1=Failed/ActionTimeout", "{index}");
        assert!(world.entry("n1").message.ends_with("pod job --force"));
        world.collect_job_pod();
        assert!(
            world.rollouts.is_empty() || world.state().ends_with("=Acting"),
            "{index}"
        );
    }
}

#[test]
fn a_lagging_watch_hides_no_working_pod() {
    for give_up in WAYS {
        let mut world = with_job("failed", false);
        world.pass(1801).hold_pod_watch(true).set_job_pod("running");
        give_up(&mut world);
        assert_eq!(
            (world.pass(60).state().as_str(), world.jobs.len()),
            ("n1=Failed/ActionTimeout", 1)
        );
    }
}

#[test]
fn a_job_outlives_its_node_and_the_cancellation_of_a_restored_rollout() {
    let losses: [fn(&mut World); 2] = [|world| world.add_node("n1"), WAYS[3]];
    for lose in losses {
        let mut world = with_job("running", false);
        let job = world.entry("n1").job;
        lose(&mut world);
        assert!(world.pass(60).state().starts_with("n1=") && world.jobs.keys().eq([&job]));
        assert!(!world.set_job_pod("failed").pass(1).jobs.contains_key(&job));
    }
}

#[test]
fn a_job_that_is_newer_than_the_restored_status_runs_on_and_only_once() {
    for knows_start in [true, false] {
        let action = json!({"job": {"namespace": "ops", "fromCronJob": "patch"}});
        let mut world = World::new(1, &json!({"action": action, "paused": !knows_start}));
        world.stuck = vec!["n1".to_owned()];
        let backup = Arc::clone(&world.settle().rollouts["r"]);
        world.set_spec(&json!({"paused": false}));
        world.stuck.clear();
        let created = world.settle().set_job_pod("running").created.clone();
        world.rollouts.insert("r".to_owned(), backup);
        world.set_spec(&json!({"paused": false}));
        assert_eq!((world.pass(60).jobs.len(), &world.created), (1, &created));
        assert_eq!(
            world.set_job_pod("succeeded").done_count(),
            i32::from(knows_start)
        );
    }
}
