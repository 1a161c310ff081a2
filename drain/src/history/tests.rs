use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};

use drydock_client::evictionrequest::{
    DEPLOYMENT_INTERCEPTOR as SURGE, EvictionRequest, IMPERATIVE_EVICTION,
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use super::limits::MAX_DRAINS;
use super::*;
use crate::node_drain::deadlines::GAVE_UP_ANNOTATION;

mod aftermath;
mod drains;

const HOOK: &str = "save.hook.drydock";
const OWN: &str = "operator.example.com";

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(1_800_000_000 + second).unwrap()
}

/// A pod named `WORKLOAD.SUFFIX`, of a workload of this kind. If its suffix begins with `task`, the tests treat it as a pod that
/// runs to completion.
fn pod(kind: &str, name: &str) -> ObjectMeta {
    let workload = name.split('.').next().unwrap();
    let (owner_kind, owner) = match kind {
        "Deployment" if !can_finish(name) => ("ReplicaSet", format!("{workload}-h")),
        _ => (kind, workload.to_owned()),
    };
    let owner =
        json!({"apiVersion": "apps/v1", "kind": owner_kind, "name": owner, "uid": "o", "controller": true});
    let owners = Vec::from_iter((kind != "Pod").then_some(owner));
    serde_json::from_value(json!({"namespace": "shop", "name": name, "uid": name, "ownerReferences": owners, "labels": {"pod-template-hash": "h"}}))
        .unwrap()
}

fn can_finish(name: &str) -> bool {
    name.contains(".task")
}

fn is_task(pod: &ObjectMeta) -> bool {
    !is_replica(pod, can_finish(pod.name.as_ref().unwrap()), false)
}

fn drained_node(node: &str, drainer: &str) -> DrainedNode {
    DrainedNode {
        node: node.to_owned(),
        drainer: drainer.to_owned(),
        ..DrainedNode::default()
    }
}

/// An availability tracker and a history, connected as in the controller.
#[derive(Default)]
struct World {
    availability: AvailabilityTracker,
    history: History,
    ready: BTreeMap<String, (ObjectMeta, bool)>,
}

impl World {
    fn with(kind: &str, names: &[&str]) -> Self {
        let mut world = Self::default();
        for name in names {
            world.change(&pod(kind, name), Some(true), false, 0);
        }
        world
    }

    /// Makes the pod ready or unready, or removes it if `is_ready` is `None`.
    fn change(
        &mut self,
        pod: &ObjectMeta,
        is_ready: Option<bool>,
        is_disrupted: bool,
        second: i64,
    ) -> Option<WorkloadImpact> {
        let name = pod.name.clone().unwrap();
        let old = self.ready.remove(&name);
        self.ready
            .extend(is_ready.map(|is_ready| (name, (pod.clone(), is_ready))));
        let member = |metadata, is_ready: bool| LivePod {
            metadata,
            is_replica: !is_task(metadata),
            ready_since: is_ready.then_some(at(second)),
        };
        let states = (
            old.as_ref().map(|(old, was)| member(old, *was)),
            is_ready.map(|is| member(pod, is)),
        );
        self.availability.observe(states, || is_disrupted, at(second))
    }

    fn leave(&mut self, name: &str, outcome: impl Into<PodOutcome>, second: i64) {
        let (pod, outcome) = (self.ready[name].0.clone(), outcome.into());
        let impact = self.change(&pod, None, false, second).unwrap();
        self.history.add_all([PodDeparture {
            pod: name.to_owned(),
            workload: WorkloadRef::of(&pod),
            regarding: WorkloadRef::reference(&pod),
            is_task: is_task(&pod),
            is_evicted: !matches!(outcome.outcome, Outcome::Deleted | Outcome::Preempted),
            impact,
            outcome,
            ..departure("a", second)
        }]);
    }

    /// When each confirmed outage began and ended.
    fn outages(&mut self) -> Vec<(Timestamp, Option<Timestamp>)> {
        self.history.end_recovered_outages(&self.availability);
        let down =
            harms(&self.history).filter(|harm| harm.effect == WorkloadEffect::Down && !harm.is_unconfirmed);
        down.map(|harm| (harm.since, harm.until)).collect()
    }

    fn effects(&self) -> Vec<WorkloadEffect> {
        let tallies = self
            .history
            .drains
            .iter()
            .flat_map(|drain| drain.all_tallies().map(|(effect, _)| effect));
        harms(&self.history)
            .map(|harm| harm.effect)
            .chain(tallies)
            .collect()
    }
}

fn harms(history: &History) -> impl Iterator<Item = &Harm> {
    history.drains.iter().flat_map(|drain| &drain.harms)
}

fn departure(node: &str, second: i64) -> PodDeparture {
    PodDeparture {
        at: at(second),
        drained_node: drained_node(node, "karpenter"),
        was_running: true,
        ..PodDeparture::default()
    }
}

/// The departure of the only pod of a workload.
fn outage(node: &str, namespace: &str, name: &str, second: i64) -> PodDeparture {
    let mut departure = departure(node, second);
    departure.workload = WorkloadRef {
        namespace: namespace.to_owned(),
        kind: "Deployment".to_owned(),
        name: name.to_owned(),
    };
    departure.impact.down_since = Some(at(second));
    departure
}

#[test]
fn a_workload_is_down_from_its_last_ready_pod_until_the_next() {
    let mut world = World::with("Deployment", &["web.1", "web.2"]);
    world.leave("web.1", Outcome::BridgeOff, 10);
    assert_eq!(world.effects(), [WorkloadEffect::Served]);
    world.leave("web.2", Outcome::BridgeOff, 12);
    world.change(&pod("Deployment", "web.3"), Some(false), false, 13);
    assert_eq!(world.outages(), [(at(12), None)]);
    // The replacement becomes ready and crashes again before the history next checks for recovered workloads.
    world.change(&pod("Deployment", "web.3"), Some(true), false, 38);
    world.change(&pod("Deployment", "web.3"), Some(false), false, 39);
    assert_eq!(world.outages(), [(at(12), Some(at(38)))]);
}

#[test]
fn two_outages_between_two_looks_stay_apart() {
    let mut world = World::with("StatefulSet", &["db.0"]);
    for start in [10, 20] {
        world.leave("db.0", Outcome::NoInterceptors, start);
        world.change(&pod("StatefulSet", "db.0"), Some(true), false, start + 4);
    }
    assert_eq!(world.outages(), [(at(10), Some(at(14))), (at(20), Some(at(24)))]);
}

#[test]
fn unreadiness_before_the_eviction_counts_only_if_the_drain_caused_it() {
    for (is_disrupted, expected) in [(true, vec![(at(5), None)]), (false, vec![])] {
        let mut world = World::with("StatefulSet", &["db.0"]);
        world.change(&pod("StatefulSet", "db.0"), Some(false), is_disrupted, 5);
        world.leave("db.0", Outcome::HandedOver, 10);
        world.change(&pod("StatefulSet", "db.0"), Some(false), false, 11);
        assert_eq!(world.outages(), expected);
        assert_eq!(world.history.drains[0].pods, 1);
    }
}

#[test]
fn a_workload_without_pods_is_down_only_if_it_is_still_wanted() {
    let open = vec![(at(10), None)];
    for (outcome, answers, expected) in [
        (Outcome::Deleted, vec![(WantsReplicas::No, 11)], vec![]),
        (Outcome::Surged, vec![(WantsReplicas::No, 11)], vec![]),
        // The next two cases are a workload that is deleted in the foreground, and one whose replacement pod a quota rejects.
        (
            Outcome::Deleted,
            vec![(WantsReplicas::Yes, 11), (WantsReplicas::No, 21)],
            vec![],
        ),
        (
            Outcome::Deleted,
            vec![(WantsReplicas::Yes, 11), (WantsReplicas::Yes, 80)],
            open.clone(),
        ),
        (
            Outcome::Preempted,
            vec![(WantsReplicas::Unknown, 11), (WantsReplicas::Unknown, 700)],
            open.clone(),
        ),
        (Outcome::BridgeOff, vec![(WantsReplicas::Unknown, 11)], open),
        (
            Outcome::Deleted,
            vec![(WantsReplicas::Unknown, 11), (WantsReplicas::Unknown, 700)],
            vec![],
        ),
        (
            Outcome::BridgeOff,
            vec![(WantsReplicas::Yes, 11), (WantsReplicas::No, 30)],
            vec![(at(10), Some(at(30)))],
        ),
    ] {
        let mut world = World::with("Deployment", &["web.1"]);
        world.leave("web.1", outcome, 10);
        for (wanted, second) in &answers {
            let (_, empty) = world.history.end_recovered_outages(&world.availability);
            world
                .history
                .record_wants_replicas(&empty[0], *wanted, at(*second));
        }
        assert_eq!(world.outages(), expected, "{outcome:?} {answers:?}");
        assert_eq!(
            world.history.take_due_events(9).len(),
            expected.len(),
            "{outcome:?} {answers:?}"
        );
        assert_eq!(
            harms(&world.history).count(),
            expected.len(),
            "{outcome:?} {answers:?}"
        );
    }
}

#[test]
fn the_effect_follows_from_the_kind_the_outcome_and_the_hook() {
    for (kind, outcome, hook, effect, reason) in [
        (
            "Deployment",
            Outcome::Surged,
            HookResult::Completed,
            Some(WorkloadEffect::Replaced),
            None,
        ),
        (
            "Deployment",
            Outcome::SurgeTimedOut,
            HookResult::None,
            Some(WorkloadEffect::Degraded),
            Some("SurgeLostInDrain"),
        ),
        (
            "StatefulSet",
            Outcome::HandedOver,
            HookResult::Completed,
            Some(WorkloadEffect::HandedOver),
            None,
        ),
        (
            "StatefulSet",
            Outcome::BridgeOff,
            HookResult::NotRun,
            Some(WorkloadEffect::Interrupted),
            Some("HookLostInDrain"),
        ),
        (
            "Job",
            Outcome::HandedOver,
            HookResult::Completed,
            Some(WorkloadEffect::HandedOver),
            None,
        ),
        (
            "Job",
            Outcome::HookFailed,
            HookResult::Failed,
            Some(WorkloadEffect::Interrupted),
            Some("HookLostInDrain"),
        ),
        (
            "Pod",
            Outcome::NoInterceptors,
            HookResult::None,
            Some(WorkloadEffect::Interrupted),
            None,
        ),
        ("Pod", Outcome::Deleted, HookResult::None, None, None),
    ] {
        let mut world = World::with(kind, &["app.1", "app.2", "app.3"]);
        let pod_outcome = PodOutcome {
            hook,
            ..outcome.into()
        };
        world.leave("app.1", pod_outcome.clone(), 1);
        assert_eq!(world.effects(), Vec::from_iter(effect), "{kind} {outcome:?}");
        // A second pod with the same outcome causes no second Event for the workload.
        world.leave("app.2", pod_outcome, 2);
        let reasons: Vec<_> = world
            .history
            .take_due_events(9)
            .iter()
            .map(|notice| notice.reason)
            .collect();
        assert_eq!(reasons, Vec::from_iter(reason), "{kind} {outcome:?}");
        assert_eq!(world.history.take_due_events(9), []);
    }
}

#[test]
fn a_task_is_interrupted_whatever_owns_it_and_whether_or_not_it_has_a_sibling() {
    for kind in ["TaskRun", "Workflow", "Deployment"] {
        for pods in [&["ci.task1"][..], &["ci.task1", "ci.task2"]] {
            let mut world = World::with(kind, pods);
            world.leave("ci.task1", Outcome::NotEligible, 1);
            assert_eq!(world.effects(), [WorkloadEffect::Interrupted], "{kind}");
            assert_eq!(
                world.history.drains[0].harms[0].cause(),
                "the pod had not finished its work"
            );
        }
    }
}

#[test]
fn tasks_do_not_serve_in_place_of_a_replica_of_their_owner() {
    for kind in ["Deployment", "Database"] {
        let mut world = World::with(kind, &["app.1", "app.task1"]);
        world.leave("app.1", Outcome::BridgeOff, 1);
        assert_eq!(world.effects(), [WorkloadEffect::Down], "{kind}");
    }
}

#[test]
fn a_deployments_replicas_are_those_of_its_replica_sets_and_those_that_are_detached() {
    let mut own = pod("Deployment", "web.task1");
    assert!(!is_replica(&own, false, true));
    own.labels = Some([(crate::surge::DETACHED_KEY.to_owned(), "true".to_owned())].into());
    assert!(is_replica(&own, false, false));
    // A pod that can finish is still a replica if it serves, like an operator's server with `restartPolicy: Never`.
    assert!(is_replica(&pod("Machine", "vm.1"), true, true));
}

#[test]
fn a_task_that_its_owner_deletes_under_a_wait_was_allowed_to_finish() {
    use WorkloadEffect::{Finished, Interrupted};
    for (kind, outcome, hook, has_wait, expected) in [
        ("Pod", Outcome::Deleted, HookResult::Unfinished, true, Finished),
        ("Runner", Outcome::Deleted, HookResult::Unfinished, true, Finished),
        (
            "Runner",
            Outcome::Deleted,
            HookResult::Unfinished,
            false,
            Interrupted,
        ),
        ("Runner", Outcome::Deleted, HookResult::NotRun, true, Interrupted),
        (
            "Runner",
            Outcome::Bypassed,
            HookResult::Unfinished,
            true,
            Interrupted,
        ),
        (
            "Runner",
            Outcome::NodeLost,
            HookResult::Unfinished,
            true,
            Interrupted,
        ),
        ("Job", Outcome::Deleted, HookResult::Unfinished, true, Interrupted),
    ] {
        let mut world = World::default();
        world.history.add_all([PodDeparture {
            drained_node: drained_node("a", "kubectl"),
            workload: WorkloadRef::of(&pod(kind, "ci.task")),
            is_task: true,
            has_wait,
            outcome: PodOutcome {
                hook,
                ..outcome.into()
            },
            ..departure("a", 1)
        }]);
        assert_eq!(world.effects(), [expected], "{kind} {outcome:?} {hook:?}");
        assert_eq!(world.history.take_due_events(9).is_empty(), expected == Finished);
        // `Finished` must stay out of `tallies`: release 0.4 treats a history with an unknown effect as corrupted.
        assert!(world.history.drains[0].tallies.is_empty());
    }
}

#[test]
fn a_deleted_task_is_interrupted_unless_its_runner_may_have_been_done_with_it() {
    for (kind, was_stopped, is_interrupted) in [
        ("Runner", false, false),
        ("Runner", true, true),
        ("Job", false, true),
    ] {
        let mut world = World::default();
        world.history.add_all([PodDeparture {
            drained_node: drained_node("a", "karpenter"),
            workload: WorkloadRef::of(&pod(kind, "ci.task")),
            is_task: true,
            was_stopped,
            outcome: Outcome::Deleted.into(),
            ..departure("a", 1)
        }]);
        let expected = is_interrupted.then_some(WorkloadEffect::Interrupted);
        assert_eq!(world.effects(), Vec::from_iter(expected), "{kind} {was_stopped}");
    }
}

#[test]
fn an_isolated_deletion_under_a_cordon_counts_only_with_a_known_harm_or_a_sign_of_a_drain() {
    let left = |node, second| PodDeparture {
        drained_node: DrainedNode {
            signaled_at: Some(at(0)),
            ..drained_node(node, "kubectl")
        },
        ..departure(node, second)
    };
    let counts = |earlier: Option<PodDeparture>, change: fn(&mut PodDeparture)| {
        let mut deletion = PodDeparture {
            is_task: true,
            is_isolated: true,
            outcome: Outcome::Deleted.into(),
            ..left("a", 60)
        };
        change(&mut deletion);
        let mut history = History::default();
        history.add_all(earlier);
        let is_added = history.add_all([deletion]);
        assert_eq!(harms(&history).count(), usize::from(is_added));
        is_added
    };
    assert!(!counts(None, |_| ()));
    assert!(!counts(None, |one| (one.is_task, one.impact.is_served) = (false, true)));
    assert!(!counts(Some(left("b", 30)), |_| ()));
    assert!(counts(Some(left("b", 1)), |_| ()));
    assert!(counts(Some(left("a", 30)), |_| ()));
    assert!(counts(None, |one| one.requested = Some(at(30))));
    assert!(counts(None, |one| one.drained_node.signaled_at = None));
    assert!(counts(None, |one| one.outcome = Outcome::BridgeOff.into()));
    assert!(counts(None, |one| one.was_stopped = true));
    assert!(counts(None, |one| one.workload.kind = "Job".to_owned()));
    assert!(counts(None, |one| (one.is_task, one.impact.down_since) =
        (false, Some(at(60)))));
}

#[test]
fn a_lost_hook_is_not_hidden_by_an_earlier_pod_of_its_job() {
    let mut world = World::with("Job", &["build.1", "build.2"]);
    world.leave("build.1", Outcome::NotEligible, 1);
    let failed = PodOutcome {
        hook: HookResult::Failed,
        ..Outcome::HookFailed.into()
    };
    world.leave("build.2", failed, 2);
    assert_eq!(world.effects(), [WorkloadEffect::Interrupted; 2]);
    assert_eq!(world.history.take_due_events(9).len(), 1);
}

#[test]
fn the_next_recorder_knows_a_departure_by_its_revision_although_clocks_differ() {
    let history = History {
        revision: 7,
        ..History::beginning(at(100))
    };
    // The last case is a cluster that was restored from a backup, so that its resource versions went back.
    for (revision, second, is_known) in [(7, 130, true), (8, 70, false), (3, 900, false)] {
        let one = PodDeparture {
            revision,
            ..departure("a", second)
        };
        assert_eq!(history.contains(&one.into()), is_known, "{revision}");
    }
}

#[test]
fn a_new_cordon_or_another_drainer_begins_another_entry() {
    let mut history = History::default();
    for (node, drainer, marked, second) in [
        ("a", "kubectl", 1, 5),
        ("b", "kubectl", 1, 6),
        ("a", "kubectl", 1, 900),
        ("a", "kubectl", 950, 951),
        ("a", "karpenter", 950, 952),
    ] {
        history.add_all([PodDeparture {
            drained_node: DrainedNode {
                signaled_at: Some(at(marked)),
                ..drained_node(node, drainer)
            },
            requested: Some(at(0)),
            ..departure(node, second)
        }]);
    }
    let drains: Vec<_> = history
        .drains
        .iter()
        .map(|one| (&*one.node, one.pods, one.started))
        .collect();
    assert_eq!(
        drains,
        [
            ("a", 2, at(1)),
            ("b", 1, at(1)),
            ("a", 1, at(950)),
            ("a", 1, at(950))
        ]
    );
}

#[test]
fn gaps_are_bounded_and_never_shrink() {
    let mut history = History::beginning(at(0));
    assert!(!history.observe(at(0), at(10)));
    for start in (1..=60).map(|round| round * 100) {
        assert!(history.observe(at(start), at(start + 90)));
    }
    assert_eq!(history.gaps.len(), 50);
    assert_eq!((history.gaps[0].from, history.gaps[49].until), (at(10), at(6000)));
}

/// An EvictionRequest with the interceptors in `steps`, each given by its name and, if it has completed, its last message. The
/// first interceptor that has not completed is active.
fn request(steps: &[(&str, Option<&str>)], gave_up: &str, deadline: Option<Timestamp>) -> EvictionRequest {
    let names: Vec<_> = steps
        .iter()
        .map(|step| step.0)
        .chain([IMPERATIVE_EVICTION])
        .collect();
    let active = steps.iter().take_while(|step| step.1.is_some()).count();
    let report = |(index, (name, message)): (usize, &(&str, Option<&str>))| {
        let begun = (index <= active).then_some(at(0));
        json!({"name": name, "activationTime": begun, "startTime": begun, "completionTime": message.map(|_| at(0)), "message": message.unwrap_or_default()})
    };
    serde_json::from_value(json!({
        "metadata": {"annotations": {GAVE_UP_ANNOTATION: gave_up}},
        "spec": {"requesters": [{"name": "a.example.com", "deadline": deadline}]},
        "status": {
            "targetInterceptors": names.iter().map(|name| json!({"name": name})).collect::<Value>(),
            "processedInterceptors": names[..active], "activeInterceptors": [names[active]],
            "interceptors": steps.iter().enumerate().map(report).collect::<Value>(),
        },
    }))
    .unwrap()
}

#[test]
fn a_request_gives_the_outcome_and_a_failed_hook_is_never_completed() {
    use Outcome::*;
    let (done, silent) = (Some("Done."), Some("Skipped: no heartbeat within 60 s."));
    let both_done = [(SURGE, done), (HOOK, done)];
    let failed_hook = (HookFailed, HookResult::Failed);
    for (steps, gave_up, surge, is_late, expected) in [
        (
            &[(SURGE, done)][..],
            "",
            Some(Surged),
            false,
            (Surged, HookResult::None),
        ),
        // The outcome is not `Deadline` if all interceptors were done in time, as when only a PDB blocked the eviction.
        (
            &[(SURGE, done)],
            "",
            Some(Strategy),
            true,
            (Strategy, HookResult::None),
        ),
        (&[(SURGE, done)], "", None, false, (Unknown, HookResult::None)),
        (
            &[(SURGE, done)],
            SURGE,
            None,
            false,
            (SurgeFailed, HookResult::None),
        ),
        (&both_done, HOOK, Some(Surged), false, failed_hook),
        (
            &both_done,
            HOOK,
            Some(SurgeTimedOut),
            false,
            (SurgeTimedOut, HookResult::Failed),
        ),
        (
            &[(SURGE, None), (HOOK, None)],
            "",
            None,
            true,
            (Deadline, HookResult::NotRun),
        ),
        (
            &[(HOOK, done)],
            "",
            None,
            false,
            (HandedOver, HookResult::Completed),
        ),
        (
            &[(HOOK, Some("Skipped: spec.when is false."))],
            "",
            None,
            false,
            (NotEligible, HookResult::None),
        ),
        (
            &[(HOOK, None)],
            "",
            None,
            false,
            (Bypassed, HookResult::Unfinished),
        ),
        (&[(OWN, None)], "", None, false, (Bypassed, HookResult::None)),
        (&[(OWN, silent)], "", None, false, failed_hook),
        (&[], "", None, false, (NoInterceptors, HookResult::None)),
        (&[], "", None, true, (Deadline, HookResult::None)),
    ] {
        let found = PodOutcome::of(
            &request(steps, gave_up, is_late.then_some(at(5))),
            surge,
            false,
            at(5),
        );
        assert_eq!((found.outcome, found.hook), expected, "{steps:?} {gave_up}");
    }
    let detached = PodOutcome::of(&request(&[(SURGE, done)], "", None), None, true, at(5));
    assert_eq!(detached, Surged.into());
}

#[test]
fn the_counter_keeps_the_series_of_release_0_3() {
    let labels: BTreeSet<_> = Outcome::ALL.iter().map(|outcome| outcome.labels()).collect();
    let outcomes = "surged surge_aborted surge_timed_out deadline failed bypassed unknown hook_failed";
    let causes = "no_interceptors not_draining not_eligible strategy volume placement not_ready budget other unprotected";
    let expected = outcomes.split(' ').map(|outcome| (outcome, ""));
    assert_eq!(
        labels,
        expected
            .chain(causes.split(' ').map(|cause| ("not_surged", cause)))
            .collect()
    );
}

fn size(data: &BTreeMap<String, String>) -> usize {
    data.iter().map(|(key, value)| key.len() + value.len()).sum()
}

#[test]
fn a_tenant_with_thousands_of_workloads_pushes_out_only_its_own() {
    let mut history = History::beginning(at(0));
    history
        .add_all((0..100).map(|node| outage(&format!("old-{node}"), "shop", &format!("web-{node}"), node)));
    history.add_all((0..3000).map(|index| {
        let name = format!("{index}-{}", "x".repeat(240));
        outage(&format!("new-{}", index / 100), "tenant", &name, 200)
    }));
    let data = history.compact(at(300));
    assert!(
        (MAX_BYTES * 9 / 10..=MAX_BYTES).contains(&size(&data)),
        "{}",
        size(&data)
    );
    assert_eq!(History::from_data(Some(&data)).as_ref(), Ok(&history));
    assert_eq!((history.drains.len(), history.cuts.drains_until), (130, None));
    assert_eq!(
        harms(&history)
            .filter(|harm| harm.workload.namespace == "shop")
            .count(),
        100
    );
    assert!(history.cuts.namespaces.keys().eq(["tenant"]));
    let unnamed = history
        .drains
        .iter()
        .flat_map(|drain| drain.tallies.values())
        .map(|tally| tally.others);
    assert_eq!(unnamed.sum::<usize>() + harms(&history).count(), 3100);
}

#[test]
fn a_tenant_with_thousands_of_namespaces_pushes_out_no_drain() {
    let mut history = History::beginning(at(0));
    history.add_all((0..900).map(|node| departure(&format!("old-{node}"), node)));
    history.add_all((0..3000).map(|index| outage("new", &format!("team-{index}"), "web", 900 + index)));
    assert!(size(&history.compact(at(4000))) <= MAX_BYTES);
    assert_eq!((history.drains.len(), history.cuts.drains_until), (901, None));
    // Among namespaces with equally many harms, the oldest harm is removed first.
    let kept: Vec<_> = harms(&history).map(|harm| harm.since).collect();
    let first = 3900 - i64::try_from(kept.len()).unwrap();
    assert!(kept.len() > 1000 && kept.into_iter().eq((first..3900).map(at)));
}

const DAY: i64 = 24 * 3600;

/// A history with `count` outages that ended at the second `until`, each in its own namespace.
fn past_outages(count: i64, until: i64) -> History {
    let mut history = History::beginning(at(0));
    history.add_all((0..count).map(|index| outage("old", &format!("team-{index}"), "web", index)));
    for harm in history.drains.iter_mut().flat_map(|drain| &mut drain.harms) {
        harm.end(at(until));
    }
    history
}

#[test]
fn harms_that_ended_over_a_day_ago_are_cut_first() {
    for effect in [
        WorkloadEffect::Down,
        WorkloadEffect::Interrupted,
        WorkloadEffect::Degraded,
    ] {
        let mut history = past_outages(700, DAY);
        let old = &mut history.drains[0].harms;
        for harm in old.iter_mut().skip(2).filter(|_| effect != WorkloadEffect::Down) {
            (harm.effect, harm.until) = (effect, None);
        }
        // Of the two oldest outages, one is still ongoing, and the other ended a minute before the history is trimmed.
        (old[0].until, old[1].until) = (None, Some(at(3 * DAY - 60)));
        let limit = json!(history).to_string().len();
        history.add_all((0..5).map(|index| outage("new", "shop", &format!("db-{index}"), 3 * DAY)));
        assert!(history.trim_to_limits(limit, at(3 * DAY)).len() <= limit);
        let named = |namespace| {
            harms(&history)
                .filter(|harm| harm.workload.namespace == namespace)
                .count()
        };
        assert_eq!(
            ["shop", "team-0", "team-1", "team-2"].map(named),
            [5, 1, 1, 0],
            "{effect:?}"
        );
    }
}

#[test]
fn the_namespaces_of_old_cuts_make_room_for_that_of_a_new_cut() {
    let mut history = past_outages(50, DAY);
    history.add_all((0..100).map(|index| outage("new", "shop", &format!("db-{index}"), 3 * DAY)));
    history.trim_to_limits(2000, at(3 * DAY));
    history.add_all((0..100).map(|index| outage("newer", "bank", &format!("db-{index}"), 4 * DAY)));
    history.trim_to_limits(2000, at(4 * DAY));
    let named = &history.cuts.namespaces;
    assert_eq!((named.len(), named.get("bank")), (20, Some(&at(4 * DAY))));
}

#[test]
fn the_names_of_operated_workloads_push_out_no_harm() {
    let mut history = past_outages(1, 1);
    history.add_all((0..500).map(|index| PodDeparture {
        has_operator: true,
        impact: WorkloadImpact {
            is_served: true,
            ..WorkloadImpact::default()
        },
        ..outage("new", "tenant", &format!("db-{index}"), 2)
    }));
    assert!(history.trim_to_limits(2000, at(3)).len() <= 2000);
    assert_eq!(
        (harms(&history).count(), history.drains[1].has_more_operated),
        (1, true)
    );
}

#[test]
fn an_owner_that_cannot_exist_is_not_recorded() {
    for owner in ["x".repeat(254), "\u{1b}".to_owned()] {
        let mut pod = pod("App", &owner);
        pod.name = Some("web".to_owned());
        let WorkloadRef { kind, name, .. } = WorkloadRef::of(&pod);
        assert_eq!((&*kind, &*name), ("Pod", "web"));
    }
}

#[test]
fn the_oldest_drains_go_for_their_number_for_their_names_and_after_a_week() {
    let drained = |name: &str| {
        let mut history = History::beginning(at(0));
        history.add_all((0..1200).map(|index| departure(&format!("{name}-{index}"), index)));
        assert!(size(&history.compact(at(1200))) <= MAX_BYTES);
        let removed = 1200 - i64::try_from(history.drains.len()).unwrap();
        assert_eq!(history.cuts.drains_until, Some(at(removed - 1)));
        history
    };
    assert!(drained(&"x".repeat(600)).drains.len() < MAX_DRAINS);
    let mut history = drained("node");
    assert_eq!(history.drains.len(), MAX_DRAINS);
    history.compact(at(1198) + RETENTION);
    assert_eq!(
        (history.drains.len(), &history.cuts),
        (1, &SizeLimitCuts::default())
    );
}

#[test]
fn only_this_format_is_read() {
    let read = |data: Value| History::from_data(serde_json::from_value::<Option<_>>(data).unwrap().as_ref());
    assert_eq!(read(Value::Null), Err(UnreadableHistory::Empty));
    assert_eq!(
        read(json!({"version": "2", "other": ""})),
        Err(UnreadableHistory::NewerVersion(2))
    );
    for data in [
        json!({"version": "1"}),
        json!({"version": "one", "history.json": "{}"}),
        json!({"history.json": "{}"}),
        json!({"version": "1", "history.json": "{\"since\": \"\u{1b}[2J"}),
    ] {
        assert_matches!(read(data.clone()), Err(UnreadableHistory::Corrupted(why)) if !why.contains('\u{1b}'), "{data}");
    }
    // A later release may add fields and outcomes. A workload's ID must be the same in every release.
    let harm = json!({"namespace": "shop", "kind": "Deployment", "name": "web", "pod": "web-1", "effect": "down", "since": at(1), "outcome": "New", "new": 1});
    let drain =
        json!({"node": "a", "drainer": "eks", "started": at(0), "ended": at(1), "pods": 1, "harms": [harm]});
    let text = json!({"since": at(0), "observedUntil": at(2), "drains": [drain]}).to_string();
    let history = read(json!({"version": "1", "history.json": text})).unwrap();
    let harm = &history.drains[0].harms[0];
    assert_eq!(
        (harm.pod_outcome.outcome, harm.workload.id()),
        (Outcome::Unknown, 134_691_217)
    );
}

#[test]
fn hooks_are_lost_only_if_they_vanish_unseen_while_the_server_is_unavailable() {
    let names = |text: &str| {
        text.split_whitespace()
            .map(str::to_owned)
            .collect::<BTreeSet<_>>()
    };
    let mut inventory = HookInventory::default();
    let missing = |inventory: &HookInventory| inventory.loss.as_ref().map(|loss| loss.missing.clone());
    assert!(!inventory.compare(&names("shop/a shop/b shop/c shop/d rule"), None, |_| false, at(0)));
    assert!(!inventory.compare(&names("shop/a shop/b shop/c rule"), None, |_| false, at(1)));
    inventory.record_outage();
    assert!(!inventory.compare(&names("shop/a shop/b rule"), None, |name| name == "shop/c", at(2)));
    inventory.record_outage();
    assert!(inventory.compare(&names("shop/a"), None, |_| false, at(3)));
    assert_eq!(missing(&inventory), Some(names("shop/b rule")));
    assert!(!inventory.compare(&names("shop/a shop/b rule"), None, |_| false, at(4)));
    assert_eq!(missing(&inventory), Some(names("")));

    // One tenant's many hooks do not push another namespace's hooks out of the inventory.
    let many = (0..5000).map(|index| format!("a-tenant/{index}"));
    inventory.compare(&many.chain(names("shop/a")).collect(), None, |_| false, at(5));
    inventory.record_outage();
    inventory.compare(&names(""), None, |_| false, at(6));
    assert!(missing(&inventory).unwrap().contains("shop/a"));
}

#[test]
fn the_interceptor_of_a_program_is_not_called_a_hook() {
    let done = Some("Done.");
    for (name, other, noun) in [(OWN, HOOK, "interceptor"), (HOOK, OWN, "hook")] {
        for (request, words) in [
            (request(&[(name, done), (other, done)], name, None), " failed"),
            (request(&[(name, done)], "", None), "."),
            (request(&[(SURGE, None), (name, None)], "", None), " was not run"),
            (request(&[(name, None)], "", Some(at(0))), " did not finish"),
        ] {
            let stored = json!(PodOutcome::of(&request, None, false, at(1)));
            let sentence = serde_json::from_value::<PodOutcome>(stored).unwrap().sentence();
            assert!(sentence.contains(&format!("its {noun}{words}")), "{sentence}");
        }
    }
}

#[test]
fn the_cause_names_an_owner_that_is_no_controller() {
    for (owner, expected) in [
        (None, "the pod has no controller"),
        (
            Some("SparkApplication pi"),
            "only its owner, SparkApplication pi,",
        ),
    ] {
        let mut history = History::default();
        history.add_all([PodDeparture {
            workload: WorkloadRef::of(&ObjectMeta::default()),
            owner: owner.map(str::to_owned),
            is_task: true,
            is_evicted: true,
            was_running: true,
            ..departure("a", 0)
        }]);
        let cause = history.drains[0].harms[0].cause();
        assert!(cause.starts_with(expected), "{cause}");
    }
}
