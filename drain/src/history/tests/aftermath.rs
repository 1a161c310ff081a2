//! Tests of workloads that a drain has affected, and that then lose a pod in another way, such as by a crash or a preemption.

use super::*;

impl World {
    fn affected_workload(&self, name: &str, drained_node: Option<DrainedNode>) -> AffectedWorkload {
        let workload = WorkloadRef::of(&pod("Deployment", name));
        AffectedWorkload {
            unstable_since: self.availability.of(&workload).unstable_since,
            workload,
            drained_node,
        }
    }

    /// Makes the pod unready, or deletes it as preempted if there are `preemptors`, and reports that loss to the history.
    fn lose(
        &mut self,
        name: &str,
        drained_node: Option<DrainedNode>,
        preemptors: Vec<AffectedWorkload>,
        second: i64,
    ) {
        let (pod, stays) = (self.ready[name].0.clone(), preemptors.is_empty());
        let impact = self.change(&pod, stays.then_some(false), false, second).unwrap();
        self.history.add_all([PodObservation::Loss(IndirectLoss {
            at: at(second),
            pod: name.to_owned(),
            node: "b".to_owned(),
            victim: AffectedWorkload {
                workload: WorkloadRef::of(&pod),
                drained_node,
                unstable_since: impact.unstable_since,
            },
            is_task: is_task(&pod),
            impact,
            outcome: if stays {
                Outcome::Unready
            } else {
                Outcome::Preempted
            },
            preemptors,
            ..IndirectLoss::default()
        })]);
    }

    fn crash(&mut self, name: &str, second: i64) {
        self.lose(name, None, Vec::new(), second);
    }

    fn start(&mut self, name: &str, is_ready: bool, second: i64) {
        self.change(&pod("Deployment", name), Some(is_ready), false, second);
    }

    /// A world in which the only replica of `web` is evicted at second 100, after its replacement has become ready. `others`
    /// names further ready pods.
    fn after_surge(others: &[&str]) -> Self {
        let mut world = Self::with("Deployment", &[&["web.1"], others].concat());
        world.start("web.2", false, 90);
        world.start("web.2", true, 99);
        world.leave("web.1", Outcome::Surged, 100);
        world
    }
}

#[test]
fn a_replacement_that_is_ready_briefly_leaves_its_workload_down() {
    let mut world = World::with("Deployment", &["web.1"]);
    world.leave("web.1", Outcome::BridgeOff, 100);
    world.start("web.2", false, 100);
    // The replacement becomes ready only long after the drain.
    world.start("web.2", true, 900);
    assert_eq!(world.outages(), [(at(100), Some(at(900)))]);
    world.crash("web.2", 902);
    assert_eq!(world.outages(), [(at(100), Some(at(900))), (at(902), None)]);
    assert_eq!(world.history.take_due_events(9).len(), 1);
}

#[test]
fn a_workload_is_followed_until_the_drain_is_over_and_it_has_been_stable_for_a_minute() {
    for (under_way, second, is_noted) in [
        (100, 159, true),
        (100, 161, false),
        (500, 559, true),
        (500, 561, false),
    ] {
        let mut world = World::after_surge(&["other.1"]);
        world.history.drains[0].under_way = Some(at(under_way));
        world.crash("other.1", second);
        world.crash("web.2", second);
        let expected = Vec::from_iter(is_noted.then_some((at(second), None)));
        assert_eq!(world.outages(), expected, "{under_way} {second}");
    }
}

#[test]
fn a_workload_that_lacks_a_replica_since_the_drain_is_not_stable() {
    let mut world = World::with("Deployment", &["web.1", "web.2"]);
    world.leave("web.1", Outcome::BridgeOff, 100);
    world.start("web.3", false, 100);
    world.crash("web.2", 5000);
    assert_eq!(world.outages(), [(at(5000), None)]);
}

#[test]
fn a_crash_loop_takes_bounded_room_and_loses_neither_its_start_nor_its_end() {
    let mut world = World::after_surge(&[]);
    for round in 1..=50 {
        world.start("web.2", true, round * 100 + 8);
        world.crash("web.2", round * 100 + 10);
        world.outages();
    }
    let expected = [(110, Some(4908)), (4910, Some(5008)), (5010, None)];
    assert_eq!(
        world.outages(),
        expected.map(|(since, until)| (at(since), until.map(at)))
    );
}

#[test]
fn what_a_replacement_preempts_is_harmed_by_the_drain() {
    for (victim, expected) in [
        ("low.1", WorkloadEffect::Down),
        ("pair.1", WorkloadEffect::Degraded),
        ("batch.task1", WorkloadEffect::Interrupted),
    ] {
        for (preemptor, is_noted) in [("web.2", true), ("other.1", false)] {
            let mut world = World::after_surge(&["low.1", "pair.1", "pair.2", "batch.task1", "other.1"]);
            world.lose(victim, None, vec![world.affected_workload(preemptor, None)], 105);
            let found: Vec<_> = harms(&world.history)
                .map(|harm| (harm.effect, harm.cause(), &*harm.pod_outcome.message))
                .collect();
            let harm = (
                expected,
                "its pod was preempted".to_owned(),
                "The pod ran on b, where a pod of shop/web needed room.",
            );
            assert_eq!(
                found,
                Vec::from_iter(is_noted.then_some(harm)),
                "{victim} {preemptor}"
            );
        }
    }
}

#[test]
fn an_event_names_a_preemptor_only_within_its_namespace() {
    for (namespace, expected) in [("shop", "shop/web"), ("sho", "another namespace")] {
        let mut world = World::after_surge(&["low.1"]);
        world.lose("low.1", None, vec![world.affected_workload("web.2", None)], 105);
        for harm in world.history.drains.iter_mut().flat_map(|drain| &mut drain.harms) {
            (harm.workload.namespace, harm.is_unconfirmed) = (namespace.to_owned(), false);
        }
        let note = world.history.take_due_events(1).remove(0).note;
        assert!(
            note.ends_with(&format!("a pod of {expected} needed room.")),
            "{note}"
        );
    }
}

#[test]
fn a_replacement_that_is_preempted_leaves_its_workload_down() {
    let mut world = World::after_surge(&[]);
    world.lose(
        "web.2",
        None,
        vec![world.affected_workload("server.1", None)],
        110,
    );
    world.start("web.3", false, 110);
    assert_eq!(world.outages(), [(at(110), None)]);
    assert!(
        world.history.take_due_events(9)[0]
            .note
            .contains("during or after a drain of a")
    );
}

#[test]
fn a_pod_that_fails_on_a_drained_node_counts_although_it_never_leaves() {
    let mut world = World::with("Deployment", &["web.1"]);
    world.lose("web.1", Some(drained_node("a", "kured")), Vec::new(), 100);
    world.start("web.1", true, 190);
    assert_eq!(world.outages(), [(at(100), Some(at(190)))]);
    assert_eq!(world.history.drains[0].pods, 0);
}

#[test]
fn a_hand_over_and_the_eviction_after_it_are_one_outage() {
    let (mut world, db) = (World::with("StatefulSet", &["db.0"]), pod("StatefulSet", "db.0"));
    let impact = world.change(&db, Some(false), true, 5).unwrap();
    world.history.add_all([PodObservation::Loss(IndirectLoss {
        at: at(5),
        pod: "db.0".to_owned(),
        victim: AffectedWorkload {
            workload: WorkloadRef::of(&db),
            drained_node: Some(drained_node("a", "karpenter")),
            ..AffectedWorkload::default()
        },
        impact,
        outcome: Outcome::HandingOver,
        ..IndirectLoss::default()
    })]);
    assert_eq!(world.outages(), [(at(5), None)]);
    world.leave("db.0", Outcome::HandedOver, 10);
    assert_eq!(world.outages(), [(at(5), None)]);
    assert_eq!(
        world.history.drains[0].harms[0].pod_outcome.outcome,
        Outcome::HandedOver
    );
}

#[test]
fn an_outage_does_not_end_because_the_next_recorder_saw_it_begin_later() {
    let time = |millis| Timestamp::from_millisecond(millis).unwrap();
    let mut history = History::beginning(time(0));
    for (pod, since) in [("web-1", 5000), ("web-2", 5010)] {
        let mut loss = IndirectLoss {
            at: time(since),
            pod: pod.to_owned(),
            ..IndirectLoss::default()
        };
        loss.victim.drained_node = Some(DrainedNode {
            node: pod.to_owned(),
            ..DrainedNode::default()
        });
        (loss.impact.up_since, loss.impact.down_since) = (time(1000), Some(time(since)));
        assert!(history.add_all([PodObservation::Loss(loss)]));
    }
    assert_eq!(history.drains[0].harms[0].until, None);
}

#[test]
fn an_outage_belongs_to_the_pod_that_handed_over_although_another_leaves_first() {
    let mut world = World::with("Deployment", &["web.1"]);
    world.start("web.2", false, 90);
    world.change(&pod("Deployment", "web.1"), Some(false), true, 100);
    world.leave("web.2", Outcome::Deleted, 103);
    world.leave("web.1", Outcome::NotEligible, 105);
    let blamed = harms(&world.history).map(|harm| (&*harm.pod, harm.since));
    assert_eq!(blamed.collect::<Vec<_>>(), [("web.1", at(100))]);
}
