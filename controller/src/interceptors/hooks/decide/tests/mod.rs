//! Tests the decision about an EvictionHook, one rule at a time. `simulation` tests the rules together, in random runs.

mod limits;
mod replica_sets;
mod rules;
mod simulation;
mod world;

use drydock_client::evictionhook::Phase;
use drydock_client::reason::Reason;
use drydock_drain::hooks::EvictionRank;
use serde_json::{Value, json};

use self::world::{Crash, World, budget, interceptor};
use crate::fixtures::{merge, typed};
use crate::interceptors::hooks::model::{ActionProgress, Effect, HookEvaluation, MemberHealth};

const LAST: EvictionRank = EvictionRank(1);
const NOBODY: [&str; 0] = [];

type Step = fn(&mut World);

fn job(patch: &Value) -> Value {
    let mut spec = json!({"job": {"fromCronJob": "handover"}, "when": "leads"});
    merge(&mut spec, patch);
    spec
}

fn failure() -> ActionProgress {
    ActionProgress::Failed("It failed.".to_owned())
}

/// A `World` with `pods` pods and one hook, in which the evictions of the pods in `names` have just been requested.
fn requested(pods: usize, spec: Value, names: &[&str]) -> World {
    let mut world = World::new(pods, &[spec]);
    for name in names {
        world.request(name);
    }
    world
}

fn replace(world: &mut World, name: &str) {
    let zone = world.pod(name).member.zone.clone().unwrap();
    world.remove(name);
    world.create(name, &zone).health = MemberHealth::Ready;
    world.settle();
}

#[test]
fn a_standby_takes_the_slot_although_when_is_false_and_keeps_it_until_it_is_replaced() {
    let mut world = requested(2, job(&json!({})), &["db-0", "db-1"]);
    world.pod("db-1").evaluation = HookEvaluation::NotApplicable;
    world.settle();
    assert_eq!((world.passed(), world.jobs.len()), (vec!["db-1"], 0));
    world.remove("db-1");
    world.settle();
    assert_eq!(world.slots(), [("db-1", Phase::Replacing)]);
    world.create("db-1", "a");
    world.settle();
    let (reason, message) = world.blocked("db-0");
    assert!(
        reason == Some(Reason::HookSlot) && message.contains("db-1 is not ready"),
        "{message}"
    );
    world.pod("db-1").member.health = MemberHealth::Ready;
    world.settle();
    assert_eq!(
        (world.slots(), world.jobs.len()),
        (vec![("db-0", Phase::Running)], 1)
    );
}

#[test]
fn when_is_judged_with_the_role_that_the_pod_has_once_it_has_its_slot() {
    let mut world = requested(2, job(&json!({})), &["db-0", "db-1"]);
    world.pod("db-0").evaluation = HookEvaluation::NotApplicable;
    world.settle();
    let first: Vec<_> = world.jobs.keys().cloned().collect();
    world.pod("db-0").evaluation = HookEvaluation::Applies;
    world.finish(ActionProgress::Succeeded);
    replace(&mut world, "db-1");
    assert_eq!(world.slots(), [("db-0", Phase::Running)]);
    assert!(world.jobs.len() == 1 && !world.jobs.contains_key(&first[0]));
}

#[test]
fn an_action_starts_only_while_the_budget_has_room_for_it() {
    let mut world = requested(
        3,
        job(&json!({"group": {"maxUnavailable": 3}})),
        &["db-0", "db-1", "db-2"],
    );
    world.allowed_disruptions = Some(0);
    world.settle();
    assert_eq!(
        (world.blocked("db-2").0, world.slots()),
        (Some(Reason::Budget), vec![])
    );
    world.allowed_disruptions = Some(1);
    world.settle();
    assert_eq!(world.slots(), [("db-2", Phase::Running)]);
    world.pod("db-1").member.request.will_surge = true;
    world.pod("db-0").member.request.is_escalated = true;
    world.settle();
    assert_eq!(world.jobs.len(), 3);
}

#[test]
fn an_error_in_when_is_a_failure() {
    let mut world = requested(2, job(&json!({})), &["db-0"]);
    world.pod("db-0").evaluation = HookEvaluation::Error("spec.when: no such key: role".to_owned());
    world.settle();
    let (reason, message) = world.blocked("db-0");
    assert!(
        reason == Some(Reason::HookFailed) && message.contains("no such key"),
        "{message}"
    );
    world.pod("db-0").evaluation = HookEvaluation::NotApplicable;
    world.pass(5);
    world.settle();
    assert_eq!((world.passed(), world.jobs.len()), (vec!["db-0"], 0));
}

#[test]
fn a_failed_job_blocks_can_be_canceled_and_is_retried_with_backoff_even_if_the_role_has_moved() {
    let mut world = requested(2, job(&json!({})), &["db-0"]);
    world.settle();
    world.pod("db-0").evaluation = HookEvaluation::NotApplicable;
    for delay in [5, 10, 20, 40] {
        assert!(world.pod("db-0").member.request.is_cancellation_forbidden);
        world.finish(failure());
        world.pass(delay - 1);
        world.settle();
        assert_eq!(world.blocked("db-0"), (Some(Reason::HookFailed), "It failed."));
        assert!(!world.pod("db-0").member.request.is_cancellation_forbidden);
        world.pass(1);
        world.settle();
        assert_eq!(
            (world.slots(), world.jobs.len()),
            (vec![("db-0", Phase::Running)], 2)
        );
    }
}

#[test]
fn a_block_ends_by_escalation_by_continue_or_with_the_selection_and_the_failed_job_stays() {
    let ends: [Step; 3] = [
        |world| world.pod("db-0").member.request.is_escalated = true,
        |world| world.change(&json!({"onFailure": "Continue"})),
        |world| world.pod("db-0").member.is_selected = false,
    ];
    for end in ends {
        let mut world = requested(2, job(&json!({})), &["db-0"]);
        world.settle();
        world.finish(failure());
        assert_eq!(world.passed(), NOBODY);
        end(&mut world);
        world.settle();
        assert_eq!(world.passed(), ["db-0"]);
        replace(&mut world, "db-0");
        assert_eq!((world.slots(), world.jobs.len()), (vec![], 1));
    }
}

#[test]
fn a_job_is_deleted_only_at_its_timeout_and_its_pod_gets_its_grace_period() {
    let mut world = requested(2, job(&json!({"onFailure": "Continue"})), &["db-0"]);
    world.settle();
    world.pod("db-0").member.is_selected = false;
    world.change(&json!({"job": null, "wait": {}}));
    world.pass(100);
    world.settle();
    assert_eq!((world.jobs.len(), world.passed()), (1, vec![]));
    world.pass(1);
    world.settle();
    assert_eq!(
        (world.jobs.len(), world.stopping.len(), world.passed()),
        (0, 1, vec![])
    );
    assert!(!world.pod("db-0").member.request.is_cancellation_forbidden);
    world.stopping.clear();
    world.settle();
    assert_eq!(world.passed(), ["db-0"]);
}

#[test]
fn a_job_outlives_its_pod_and_holds_the_slot() {
    let mut world = requested(2, job(&json!({})), &["db-0", "db-1"]);
    world.settle();
    replace(&mut world, "db-1");
    assert_eq!(
        (world.slots(), world.stopping.len()),
        (vec![("db-1", Phase::Running)], 0)
    );
    world.finish(ActionProgress::Succeeded);
    assert_eq!(world.slots(), [("db-0", Phase::Running)]);
}

#[test]
fn the_pod_of_a_job_waits_only_while_a_slot_names_the_job() {
    let mut world = requested(2, job(&json!({})), &["db-0"]);
    world.settle();
    let running = world.jobs.keys().next().unwrap().clone();
    for (name, job) in [("runner", running.as_str()), ("forged", "other")] {
        let member = world.create(name, "a");
        (member.job, member.is_selected, member.owner) = (Some(job.to_owned()), false, String::new());
        world.request(name);
    }
    world.settle();
    assert_eq!(world.passed(), ["forged"]);
    world.pod("runner").member.request.is_escalated = true;
    world.settle();
    assert_eq!(world.passed(), ["runner", "forged"]);
}

#[test]
fn a_job_without_a_node_is_a_blocker() {
    let mut world = requested(2, job(&json!({})), &["db-0"]);
    world.settle();
    world.finish(ActionProgress::Stuck("0/3 nodes are available.".to_owned()));
    let (reason, message) = world.blocked("db-0");
    assert!(reason == Some(Reason::HookJobPending) && message.ends_with("0/3 nodes are available."));
}

#[test]
fn the_wait_for_a_slot_does_not_count_against_the_timeout() {
    let mut world = requested(2, json!({"wait": {}, "group": {}}), &["db-0", "db-1"]);
    for name in ["db-1", "db-0"] {
        world.settle();
        world.pass(100);
        world.settle();
        assert_eq!(world.passed(), NOBODY);
        world.pass(1);
        world.settle();
        assert_eq!(world.passed(), [name]);
        world.pass(1000);
        replace(&mut world, name);
    }
}

#[test]
fn a_wait_that_cannot_be_evaluated_keeps_the_pod_until_its_timeout() {
    let mut world = requested(1, json!({"wait": {"until": "typo"}}), &["db-0"]);
    world.pod("db-0").evaluation = HookEvaluation::Error("no such key".to_owned());
    world.settle();
    world.pass(100);
    world.settle();
    assert_eq!(world.blocked("db-0").0, Some(Reason::HookFailed));
    world.pass(1);
    world.settle();
    assert_eq!(world.passed(), ["db-0"]);
}

#[test]
fn a_wait_needs_no_slot_and_can_block_after_its_timeout() {
    let spec = json!({"wait": {"until": "idle"}, "onFailure": "Block"});
    let mut world = requested(2, spec, &["db-0", "db-1"]);
    world.pass(101);
    world.settle();
    assert_eq!(
        (world.blocked("db-0").0, world.slots()),
        (Some(Reason::HookFailed), vec![])
    );
    world.pod("db-0").evaluation = HookEvaluation::WaitIsOver;
    world.settle();
    assert_eq!(world.passed(), ["db-0"]);
}

#[test]
fn delete_follows_a_cancellation_across_a_crash_and_a_change_of_the_hook() {
    for result in [
        ActionProgress::Running(String::new()),
        ActionProgress::Succeeded,
        failure(),
    ] {
        let mut world = requested(2, json!({"http": {"port": "admin", "path": "/old"}}), &["db-0"]);
        world.settle();
        world.finish(result);
        world.change(&json!({"http": {"path": "/new"}}));
        world.cancel("db-0");
        world.reconcile(0, Crash::AfterStoring);
        world.pass(600);
        world.request("db-0");
        world.settle();
        let (slot, effect, _) = world.calls.values().next().unwrap();
        assert_eq!(
            (*effect, slot.http.as_ref().unwrap().path.as_str()),
            (Effect::Delete, "/old")
        );
        assert!(world.posted.is_empty());
        world.finish(ActionProgress::Succeeded);
        assert_eq!(world.calls.values().next().unwrap().1, Effect::Post);
    }
}

#[test]
fn the_leader_goes_last_although_it_was_requested_first() {
    let mut world = requested(2, json!({"group": {}}), &["db-1"]);
    world.pod("db-1").member.rank = LAST;
    world.settle();
    world.pass(1);
    world.request("db-0");
    world.pass(9);
    world.settle();
    assert_eq!(world.passed(), ["db-0"]);
    replace(&mut world, "db-0");
    assert_eq!(world.passed(), ["db-1"]);
}

#[test]
fn zones_go_one_at_a_time_and_a_percentage_is_of_the_zone() {
    let names = ["db-0", "db-1", "db-2", "db-3", "db-4", "db-5"];
    let mut world = requested(
        6,
        json!({"group": {"maxUnavailable": "50%", "topologyKey": "zone"}}),
        &names,
    );
    for name in ["db-4", "db-5"] {
        world.pod(name).member.zone = Some("b".to_owned());
    }
    for batch in [&["db-2", "db-3"][..], &["db-0", "db-1"], &["db-5"], &["db-4"]] {
        world.settle();
        assert_eq!(world.passed(), batch);
        for name in batch {
            world.remove(name);
            world
                .create(name, if batch.len() == 2 { "a" } else { "b" })
                .health = MemberHealth::Ready;
        }
    }
}

#[test]
fn missing_and_unready_members_count_and_an_unready_pod_needs_no_slot() {
    let mut world = requested(3, json!({"group": {"maxUnavailable": 2}}), &["db-0"]);
    world.remove("db-2");
    world.pod("db-1").member.health = MemberHealth::Unready;
    world.request("db-1");
    world.settle();
    assert_eq!(world.passed(), ["db-1"]);
    assert!(world.blocked("db-0").1.contains("a pod is missing"));
    world.replicas = Some(2);
    world.settle();
    assert_eq!(world.passed(), ["db-0", "db-1"]);
}

#[test]
fn a_slot_is_freed_when_no_replacement_is_due() {
    let cases: [(Step, Step); 3] = [
        (|world| world.pod("db-0").member.owner.clear(), |_| {}),
        (|_| {}, |world| world.replicas = Some(1)),
        (|world| world.replicas = None, |world| world.pass(300)),
    ];
    for (index, (before, after)) in cases.into_iter().enumerate() {
        let mut world = requested(2, json!({"group": {"maxUnavailable": 2}}), &["db-0"]);
        before(&mut world);
        world.settle();
        world.remove("db-0");
        world.settle();
        assert_eq!(world.slots().is_empty(), index == 0);
        after(&mut world);
        world.settle();
        assert_eq!(world.slots(), []);
    }
}
