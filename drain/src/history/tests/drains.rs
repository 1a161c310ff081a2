//! Tests of how the history records a drain's start and end, and a drainer that gives up while the *bridge*, our eviction
//! webhook, delays its evictions.

use drydock_client::evictionrequest::{EVICTION_BRIDGE_ANNOTATION, EVICTION_BRIDGE_REQUESTER};

use super::*;
use crate::nodes::{AUTOSCALER_TAINT, BRIDGED_DRAIN_ANNOTATION};

/// The node `a` with one pod, which a drainer begins to evict at second 0.
struct Scene {
    history: History,
    stop_detector: DrainerStopDetector,
    occupancy: NodeOccupancy,
    /// The node as JSON; `None` once it is uncordoned.
    node: Option<Value>,
    request: Option<EvictionRequest>,
    /// The second of the last eviction attempt that the bridge has recorded.
    recorded: Option<i64>,
    second: i64,
    messages: Vec<String>,
}

fn occupant(is_terminating: bool) -> PodOnNode<'static> {
    PodOnNode {
        node: "a",
        is_terminating,
    }
}

/// An EvictionRequest that the bridge has made. Its surge has completed with the message `surge`, or is running if that is
/// `None`.
fn bridged(surge: Option<&str>, deadline: Option<Timestamp>) -> EvictionRequest {
    let mut request = json!(request(&[(SURGE, surge)], "", None));
    let deadlines = json!({"drainer": "kubectl", "deadline": deadline});
    request["metadata"] = json!({"creationTimestamp": at(0), "annotations": {EVICTION_BRIDGE_ANNOTATION: deadlines.to_string()}});
    request["spec"]["requesters"] = json!([{"name": EVICTION_BRIDGE_REQUESTER}]);
    serde_json::from_value(request).unwrap()
}

impl Scene {
    fn cordoned_by(manager: &str) -> Self {
        let cordon =
            json!({"manager": manager, "time": at(0), "fieldsV1": {"f:spec": {"f:unschedulable": {}}}});
        let mut occupancy = NodeOccupancy::default();
        occupancy.observe(None, Some(occupant(false)), at(0));
        Self {
            history: History::default(),
            stop_detector: DrainerStopDetector::default(),
            occupancy,
            node: Some(
                json!({"metadata": {"name": "a", "managedFields": [cordon]}, "spec": {"unschedulable": true}}),
            ),
            request: Some(bridged(None, None)),
            recorded: None,
            second: 0,
            messages: Vec::new(),
        }
    }

    /// Advances the clock to the second `end`. The drainer attempts an eviction every `pause` seconds, or never if that is
    /// `None`. As in the bridge, an attempt is recorded only if the last record is at least 10 s old.
    fn run_until(&mut self, end: i64, pause: Option<i64>) -> &mut Self {
        for second in std::mem::replace(&mut self.second, end + 1)..=end {
            let now = at(second);
            if pause.is_some_and(|pause| second % pause == 0)
                && self.recorded.is_none_or(|last| second - last >= 10)
            {
                self.recorded = Some(second);
            }
            let progress = self.node.clone().map(|mut node| {
                let attempts = self
                    .recorded
                    .map(|last| json!({"user": {"since": at(0), "last": at(last), "until": at(last + 900)}}));
                node["metadata"]["annotations"] =
                    json!({BRIDGED_DRAIN_ANNOTATION: json!(attempts).to_string()});
                let node = serde_json::from_value(node).unwrap();
                let mut progress =
                    NodeDrainProgress::new(DrainedNode::of(&node, |_| None).unwrap(), &node, now);
                if let Some(request) = &self.request {
                    progress.add(request);
                }
                progress
            });
            self.history
                .update_drains(progress.as_slice(), &self.occupancy, now);
            for (site, stop) in self
                .stop_detector
                .observe(progress.as_slice(), &self.occupancy, now)
            {
                if self.history.add_stop(&site, &stop, now) {
                    self.messages.push(stop.message(&site.node, &site.drainer, false));
                }
            }
        }
        self
    }

    fn evict(&mut self) -> &mut Self {
        self.occupancy
            .observe(Some(occupant(false)), Some(occupant(true)), at(self.second));
        self.request = None;
        self
    }

    fn remove(&mut self) -> &mut Self {
        self.occupancy
            .observe(Some(occupant(true)), None, at(self.second));
        self
    }

    fn uncordon(&mut self) -> &mut Self {
        self.node = None;
        self
    }

    #[track_caller]
    fn assert_messages(&self, expected: &[&str]) {
        let is_expected = |(message, words): (&String, &&str)| {
            message.contains(words) && message.contains("bridge.deadline")
        };
        assert!(
            self.messages.len() == expected.len() && self.messages.iter().zip(expected).all(is_expected),
            "{:?}",
            self.messages
        );
    }
}

#[test]
fn a_drainer_that_falls_silent_while_its_pods_are_held_has_stopped() {
    for manager in ["kubectl", "upgrader"] {
        let mut scene = Scene::cordoned_by(manager);
        scene.run_until(300, Some(5)).assert_messages(&[]);
        scene
            .run_until(330, None)
            .assert_messages(&["stopped after about 5m,"]);
        // The stop is not reported again when another controller replica takes over, or when the node is uncordoned later.
        scene.stop_detector = DrainerStopDetector::default();
        scene.run_until(400, None).uncordon().run_until(410, None);
        scene.assert_messages(&["stopped after about 5m,"]);
        assert!(scene.history.drains[0].is_unfinished);
    }
}

#[test]
fn a_drainer_that_uncordons_while_its_pods_are_held_has_stopped() {
    let mut scene = Scene::cordoned_by("upgrader");
    scene.run_until(7, Some(5)).uncordon().run_until(9, None);
    scene.assert_messages(&["The drain of a by upgrader stopped after about 8s,"]);
}

#[test]
fn a_drainer_that_pauses_for_minutes_has_not_stopped() {
    let mut scene = Scene::cordoned_by("upgrader");
    scene.run_until(600, Some(120)).assert_messages(&[]);
    scene
        .run_until(901, None)
        .assert_messages(&["stopped after about 10m,"]);
}

#[test]
fn nothing_is_told_of_an_autoscaler_of_a_pdb_or_of_a_drain_that_ends() {
    let mut autoscaled = Scene::cordoned_by("kubectl");
    autoscaled.node.as_mut().unwrap()["spec"]["taints"] =
        json!([{"key": AUTOSCALER_TAINT, "effect": "NoSchedule"}]);
    let mut blocked = Scene::cordoned_by("kubectl");
    blocked.request = Some(bridged(Some("Done."), None));
    let (mut blocked_surge, mut request) = (Scene::cordoned_by("kubectl"), json!(bridged(None, None)));
    request["status"]["conditions"] = json!([{"type": "Blocked", "status": "True", "reason": "Budget", "message": "", "lastTransitionTime": at(0)}]);
    blocked_surge.request = serde_json::from_value(request).unwrap();
    for mut scene in [autoscaled, blocked, blocked_surge] {
        scene
            .run_until(120, Some(5))
            .run_until(600, None)
            .uncordon()
            .run_until(610, None)
            .assert_messages(&[]);
    }
    let mut scene = Scene::cordoned_by("kubectl");
    scene
        .run_until(59, Some(5))
        .evict()
        .remove()
        .uncordon()
        .run_until(600, None)
        .assert_messages(&[]);
    assert!(!scene.history.drains[0].is_unfinished);
}

#[test]
fn pods_that_terminate_past_five_minutes_after_a_hold_suggest_a_failure() {
    let delayed = ["was not done after 5m, because the eviction bridge delayed its evictions for 3m25s"];
    for (held, gone, deadline, expected) in [
        (205, 325, None, &delayed[..]),
        (205, 290, None, &[]),
        (205, 325, Some(at(900)), &[]),
        // The drainer still retries after five minutes, so its timeout must be longer.
        (400, 520, None, &[]),
        (5, 600, None, &[]),
    ] {
        let mut scene = Scene::cordoned_by("kubectl");
        scene.request = Some(bridged(None, deadline));
        scene
            .run_until(held, Some(5))
            .evict()
            .run_until(gone, None)
            .remove()
            .run_until(700, None);
        scene.assert_messages(expected);
    }
}

#[test]
fn a_cordon_alone_is_no_drain() {
    let mut scene = Scene::cordoned_by("kubectl");
    scene.request = None;
    assert_eq!(scene.run_until(60, None).history.drains, []);
}

#[test]
fn a_drain_lasts_from_its_first_request_until_its_node_is_empty() {
    let mut scene = Scene::cordoned_by("kubectl");
    assert!(scene.run_until(41, Some(5)).history.drains[0].is_unfinished);
    scene.history.add_all([PodDeparture {
        drained_node: drained_node("a", "kubectl"),
        has_finished: true,
        ..departure("a", 42)
    }]);
    assert!(scene.evict().run_until(50, None).history.drains[0].is_unfinished);
    // A new pod arrives on the emptied node before the history is next updated.
    scene.remove().uncordon();
    scene.occupancy.observe(None, Some(occupant(false)), at(51));
    let [drain] = &scene.run_until(52, None).history.drains[..] else {
        panic!("not one drain");
    };
    assert_eq!(
        (drain.started, drain.ended, drain.is_unfinished),
        (at(0), at(42), false)
    );
    assert_eq!((drain.pods, drain.finished.ids.len()), (1, 1));
}

#[test]
fn a_drain_that_was_given_up_is_not_finished_by_a_later_one() {
    let mut scene = Scene::cordoned_by("kubectl");
    scene.run_until(10, Some(5)).uncordon().run_until(100, None);
    assert!(scene.evict().remove().run_until(101, None).history.drains[0].is_unfinished);
}

#[test]
fn a_drain_that_was_given_up_is_not_finished_by_an_immediate_retry() {
    let mut scene = Scene::cordoned_by("kubectl");
    scene.run_until(10, Some(5)).uncordon().run_until(14, None);
    scene.history.add_all([PodDeparture {
        drained_node: drained_node("a", "drydock"),
        ..departure("a", 15)
    }]);
    let drains = &scene.evict().remove().run_until(16, None).history.drains;
    assert!(drains.iter().map(|one| one.is_unfinished).eq([true, false]));
}

#[test]
fn an_eviction_that_only_a_pdb_rejects_is_a_drain() {
    let mut scene = Scene::cordoned_by("kubectl");
    scene.request = None;
    scene
        .run_until(20, Some(5))
        .uncordon()
        .run_until(400, None)
        .assert_messages(&[]);
    let drains = scene
        .history
        .drains
        .iter()
        .map(|one| (one.pods, one.is_unfinished));
    assert_eq!(drains.collect::<Vec<_>>(), [(0, true)]);
}
