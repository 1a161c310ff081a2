//! Tests the decision about an EvictionHook together with surges, PDBs, other hooks, and pods that will be killed anyway.

use drydock_client::evictionhook::{MAX_SLOTS, SlotCause};
use jiff::SignedDuration;

use super::*;

fn http() -> Value {
    json!({"http": {"port": "admin"}})
}

#[test]
fn a_refusal_stops_the_first_call_and_one_that_a_new_leader_would_repeat() {
    for has_begun in [false, true] {
        let mut world = requested(2, http(), &["db-0"]);
        if has_begun {
            world.reconcile(0, Crash::AfterStoring);
        }
        world.pod("db-0").member.request.refusal = Some((Some(Reason::Budget), String::new()));
        world.settle();
        assert_eq!(
            (world.blocked("db-0").0, world.calls.len()),
            (Some(Reason::Budget), 0)
        );
        world.pod("db-0").member.request.refusal = None;
        world.settle();
        assert_eq!(world.calls.len(), 1);
    }
}

#[test]
fn a_call_waits_for_a_rolling_update_only_while_it_waits_for_the_pdb() {
    for (allowed, is_escalated, calls) in [(Some(1), false, 0), (Some(1), true, 1), (None, false, 1)] {
        let mut world = requested(2, http(), &["db-0"]);
        world.allowed_disruptions = allowed;
        let member = &mut world.pod("db-0").member;
        (member.awaits_update, member.request.is_escalated) = (true, is_escalated);
        world.settle();
        assert_eq!((world.blocked("db-0").0, world.calls.len()), (None, calls));
    }
}

#[test]
fn no_action_starts_for_a_pod_that_the_eviction_api_would_not_evict() {
    let causes: [(Step, _); 3] = [
        (
            |world| world.pod("db-0").member.budgets = vec![budget("a", 1), budget("b", 1)],
            Reason::MultipleBudgets,
        ),
        (
            |world| {
                let mut failed = budget("a", 0);
                failed.sync_failure = Some("no scale".to_owned());
                world.pod("db-0").member.budgets.push(failed);
            },
            Reason::BudgetNotComputable,
        ),
        (
            |world| world.pod("db-0").member.request.awaits_drain = true,
            Reason::DaemonSetPod,
        ),
    ];
    for (cause, reason) in causes {
        let mut world = requested(2, http(), &["db-0"]);
        cause(&mut world);
        world.settle();
        assert_eq!((world.blocked("db-0").0, world.calls.len()), (Some(reason), 0));
    }
}

#[test]
fn only_an_action_on_a_ready_pod_is_a_hand_over() {
    for (spec, health, expected) in [
        (http(), MemberHealth::Ready, true),
        (http(), MemberHealth::Unready, false),
        (json!({"wait": {}, "group": {}}), MemberHealth::Ready, false),
    ] {
        let mut world = requested(1, spec, &["db-0"]);
        world.pod("db-0").member.health = health;
        world.settle();
        assert_eq!(world.slot().hand_over_time.is_some(), expected);
    }
}

#[test]
fn the_pods_that_a_surge_adds_cost_no_slot_and_a_running_replacement_frees_one() {
    let mut world = requested(3, http(), &["db-0", "db-1"]);
    for name in ["db-0", "db-1"] {
        world.pod(name).member.is_surged = true;
    }
    world.create("new-0", "a").health = MemberHealth::Ready;
    world.create("new-1", "a");
    world.settle();
    assert_eq!(world.slots(), [("db-1", Phase::Running)]);
    world.finish(ActionProgress::Succeeded);
    world.remove("db-1");
    world.settle();
    assert_eq!(world.slots(), [("db-0", Phase::Running)]);

    // Without a surge, an unready pod counts against the group's limit even if its owner has more pods than it wants, as during a
    // scale-down.
    let mut world = requested(3, http(), &["db-0"]);
    world.create("db-3", "a");
    world.settle();
    assert_eq!(world.blocked("db-0").0, Some(Reason::HookSlot));
}

#[test]
fn a_pod_that_ends_anyway_waits_for_no_budget_and_for_other_members_only_half_of_its_time() {
    let mut world = requested(2, job(&json!({})), &["db-0", "db-1"]);
    world.allowed_disruptions = Some(0);
    let half_time = world.now + SignedDuration::from_secs(45);
    for name in ["db-0", "db-1"] {
        world.pod(name).member.request.halfway_to_kill = Some(half_time);
    }
    world.pod("db-1").member.rank = LAST;
    world.settle();
    world.pass(44);
    world.settle();
    assert_eq!(
        (world.slots(), world.next),
        (vec![("db-0", Phase::Running)], Some(half_time))
    );
    world.pass(1);
    world.settle();
    assert_eq!(world.jobs.len(), 2);
}

#[test]
fn a_job_without_a_running_pod_is_deleted_when_its_pod_leaves() {
    let leaves: [Step; 3] = [
        |world| world.pod("db-0").turn.as_mut().unwrap().0 = 1,
        |world| world.pod("db-0").member.health = MemberHealth::Terminating,
        |world| world.remove("db-0"),
    ];
    let stuck = ActionProgress::Stuck("0/1 nodes are available.".to_owned());
    for (leave, progress) in leaves
        .into_iter()
        .flat_map(|one| [(one, ActionProgress::Starting), (one, stuck.clone())])
    {
        let mut world = requested(2, job(&json!({})), &["db-0"]);
        world.settle();
        world.finish(progress);
        leave(&mut world);
        world.settle();
        assert_eq!((world.jobs.len(), world.stopping.len()), (0, 1));
        world.stopping.clear();
        world.remove("db-0");
        world.create("db-0", "a").health = MemberHealth::Ready;
        world.settle();
        assert_eq!((world.jobs.len(), world.slots()), (0, vec![]));
    }
}

#[test]
fn a_job_that_could_start_on_a_drained_node_is_replaced_without_counting_as_a_failure() {
    let mut world = requested(2, job(&json!({"onFailure": "Continue"})), &["db-0"]);
    world.settle();
    world.finish(ActionProgress::Misplaced);
    assert_eq!((world.jobs.len(), world.stopping.len()), (0, 1));
    world.stopping.clear();
    world.settle();
    assert_eq!(
        (world.jobs.len(), world.passed(), world.slot().attempt),
        (1, vec![], Some(2))
    );
}

#[test]
fn the_slot_of_a_failed_attempt_has_its_cause() {
    let ends: [(Step, _); 3] = [
        (
            |world| world.finish(ActionProgress::JobFailed("No.".to_owned())),
            SlotCause::JobFailed,
        ),
        (|world| world.finish(failure()), SlotCause::Error),
        (|world| world.pass(101), SlotCause::TimedOut),
    ];
    for (end, cause) in ends {
        let mut world = requested(2, job(&json!({})), &["db-0"]);
        world.settle();
        end(&mut world);
        world.settle();
        world.stopping.clear();
        world.settle();
        assert_eq!(
            (&world.slot().phase, &world.slot().cause),
            (&Phase::Failed, &Some(cause))
        );
        world.pass(5);
        world.settle();
        assert_eq!(
            (&world.slot().phase, &world.slot().cause),
            (&Phase::Running, &None)
        );
    }
}

#[test]
fn ignoring_budgets_ends_the_wait_for_a_slot_even_in_a_full_status_but_no_running_wait() {
    let mut world = requested(2, json!({"wait": {}, "group": {}}), &["db-0"]);
    let owed = |index| {
        typed(
            json!({"pod": "old", "uid": format!("{index}"), "ownerUID": "other", "phase": "Replacing", "ownerPods": MAX_SLOTS, "deadline": "2100-01-01T00:00:00Z"}),
        )
    };
    for index in 0..MAX_SLOTS {
        world.hooks[0]
            .status
            .get_or_insert_default()
            .slots
            .push(owed(index));
    }
    world.settle();
    assert_eq!(world.blocked("db-0").0, Some(Reason::HookSlot));
    world.pod("db-0").member.request.is_escalated = true;
    world.settle();
    assert_eq!(world.blocked("db-0"), (None, "Waiting for the pod to end."));
}

#[test]
fn the_last_pod_waits_at_a_later_hook_for_a_pod_that_is_on_its_way_and_for_no_other() {
    for (is_on_its_way, passed) in [(true, vec![]), (false, vec!["db-1"])] {
        let mut world = World::new(2, &[json!({"wait": {"until": "idle"}}), json!({"group": {}})]);
        world.request("db-0");
        world.request("db-1");
        (world.pod("db-1").member.rank, world.pod("db-1").evaluation) = (LAST, HookEvaluation::WaitIsOver);
        if is_on_its_way {
            world.pod("db-0").member.request.progresses_until = jiff::Timestamp::MAX;
        }
        world.settle();
        world.pass(10);
        world.settle();
        assert_eq!(world.passed(), passed);
    }
}

#[test]
fn of_two_pods_that_meet_two_hooks_in_opposite_orders_one_goes_on() {
    for (holder, waiter, slots) in [("db-1", "db-0", 2), ("db-0", "db-1", 1)] {
        let mut world = World::new(2, &[json!({"group": {}}), json!({"group": {}})]);
        world.request(holder);
        world.reconcile(0, Crash::Never);
        world.request(waiter);
        world.pod(waiter).member.request.passed = vec![interceptor(1)];
        world.reconcile(0, Crash::Never);
        assert_eq!(world.slots().len(), slots);
    }
}

#[test]
fn a_call_that_was_never_sent_gets_its_timeout_again() {
    let spec = json!({"http": {"port": "admin"}, "onFailure": "Continue"});
    let mut world = requested(2, spec, &["db-0"]);
    world.settle();
    for (progress, passed) in [(Some(ActionProgress::Absent), vec![]), (None, vec!["db-0"])] {
        world.calls.values_mut().next().unwrap().2 = progress;
        world.pass(101);
        world.settle();
        assert_eq!(world.passed(), passed);
    }
}

#[test]
fn a_job_gets_its_timeout_again_unless_this_leader_has_tried_to_create_it() {
    for (progress, phase) in [
        (ActionProgress::Absent, Phase::Running),
        (ActionProgress::StillAbsent, Phase::Canceling),
    ] {
        let mut world = requested(2, job(&json!({"onFailure": "Continue"})), &["db-0"]);
        world.settle();
        *world.jobs.values_mut().next().unwrap() = progress;
        world.pass(101);
        world.settle();
        assert_eq!(world.slots(), [("db-0", phase)]);
    }
}

/// The Job of `db-0` has started, and the controller can no longer read it.
fn with_unreadable_job(on_failure: &str) -> World {
    let mut world = requested(2, job(&json!({"onFailure": on_failure})), &["db-0"]);
    world.settle();
    world.finish(ActionProgress::Unreadable("It cannot be read.".to_owned()));
    assert_eq!(
        world.blocked("db-0"),
        (Some(Reason::HookFailed), "It cannot be read.")
    );
    assert!(world.pod("db-0").member.request.is_cancellation_forbidden);
    world
}

#[test]
fn a_job_that_cannot_be_read_is_not_started_again_and_its_result_counts_later() {
    let mut world = with_unreadable_job("Block");
    for _ in 0..3 {
        world.pass(600);
        world.settle();
        assert_eq!((world.slot().attempt, world.jobs.len()), (Some(1), 1));
    }
    world.finish(ActionProgress::Succeeded);
    assert_eq!(world.passed(), ["db-0"]);
}

#[test]
fn after_its_timeout_a_job_that_cannot_be_read_yields_to_continue_an_escalation_and_a_cancellation() {
    let escalate: Step = |world| world.pod("db-0").member.request.is_escalated = true;
    let mut blocking = with_unreadable_job("Block");
    escalate(&mut blocking);
    blocking.pass(101);
    blocking.settle();
    assert!(blocking.passed().is_empty());
    let ends: [(&str, Step, &[&str]); 3] = [
        ("Continue", |_| (), &["db-0"]),
        ("Retry", escalate, &["db-0"]),
        ("Block", |world| world.cancel("db-0"), &[]),
    ];
    for (on_failure, end, passed) in ends {
        let mut world = with_unreadable_job(on_failure);
        world.pass(101);
        world.settle();
        end(&mut world);
        world.settle();
        assert_eq!(world.passed(), passed);
        assert_eq!((world.slots().len(), world.jobs.len()), (passed.len(), 0));
    }
}
