//! Tests of the drain history. They deliver watch events to controller replicas that share one `ConfigMap`.

mod operators;
mod services;
mod skipped_surge;
mod store_loss;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_drain::history::{History, Outcome, Watermark, WorkloadEffect};
use drydock_machinery::clock::ManualClock;
use k8s_openapi::api::core::v1::{ConfigMap, Node};
use kube::runtime::watcher::Event;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::observer::Observer;
use super::recorder::Recorder;
use crate::cache::pod::Pod;
use crate::cache::stores::Informers;
use crate::fixtures::{api_double, clock_at, context, failure, merge, not_found, pod, registry, typed};
use crate::registry::Registry;
use crate::runtime::api::Clients;
use crate::runtime::lease_fence::LeaseFence;

const START: i64 = 1_800_000_000;

struct World {
    clock: Arc<ManualClock>,
    clients: Clients,
    stored: Arc<Mutex<Value>>,
    replicas: Vec<(Informers, Arc<Observer>)>,
    revision: u64,
}

impl World {
    fn new(data: &Value) -> Self {
        let stored = Arc::new(Mutex::new(
            json!({"metadata": {"resourceVersion": "1"}, "data": data}),
        ));
        let shared = Arc::clone(&stored);
        let (clients, _) = api_double(move |call| {
            let mut stored = shared.lock().unwrap();
            if call.last_segment() != "drydock-history" {
                return not_found();
            }
            if call.method == "PATCH" {
                let version = &stored["metadata"]["resourceVersion"];
                if call.body["metadata"]["resourceVersion"] != *version {
                    return failure(409, "Conflict", "modified", json!({}));
                }
                let next =
                    json!({"metadata": {"resourceVersion": format!("{}1", version.as_str().unwrap())}});
                merge(&mut stored, &call.body);
                merge(&mut stored, &next);
            }
            (200, stored.clone())
        });
        Self {
            clock: clock_at(START),
            clients,
            stored,
            replicas: Vec::new(),
            revision: 0,
        }
    }

    /// Starts a controller replica. Its initial lists have these pods, all ready, and the node `one`, which is in service.
    fn start(&mut self, pods: &[&str]) -> Arc<Observer> {
        self.start_with(pods, |_| ())
    }

    fn start_with(&mut self, pods: &[&str], prepare: impl FnOnce(&mut Registry)) -> Arc<Observer> {
        let mut registry = registry(&self.clients);
        registry.context = context(registry.context.stores.clone(), self.clients.clone(), &self.clock);
        prepare(&mut registry);
        let observer = Observer::register(&mut registry, "drydock-system".to_owned());
        let mut informers = registry.informers;
        informers
            .nodes
            .deliver(Event::InitApply(typed(json!({"metadata": {"name": "one"}}))));
        informers.nodes.deliver(Event::InitDone);
        informers.services.deliver(Event::InitDone);
        for name in pods {
            informers
                .pods
                .deliver(Event::InitApply(self.pod(name, &json!({}))));
        }
        informers.pods.deliver(Event::InitDone);
        observer.tick(false);
        self.replicas.push((informers, Arc::clone(&observer)));
        observer
    }

    /// A pod that has just become ready, and belongs to a StatefulSet of the same name. `patch` is merged into the pod.
    fn pod(&mut self, name: &str, patch: &Value) -> Pod {
        use drydock_machinery::clock::Clock as _;
        self.revision += 1;
        let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": name, "uid": "set", "controller": true});
        let mut whole = json!({
            "metadata": {"name": name, "uid": name, "resourceVersion": self.revision.to_string(), "ownerReferences": [owner]},
            "status": {"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": self.clock.now()}]},
        });
        merge(&mut whole, patch);
        pod(&whole)
    }

    fn deliver(&mut self, event: fn(Pod) -> Event<Pod>, name: &str, patch: &Value) {
        let pod = self.pod(name, patch);
        for (informers, _) in &mut self.replicas {
            informers.pods.deliver(event(pod.clone()));
        }
    }

    fn cordon(&mut self) {
        for (informers, _) in &mut self.replicas {
            let node = json!({"metadata": {"name": "one"}, "spec": {"unschedulable": true}});
            informers.nodes.deliver(Event::Apply(typed(node)));
        }
    }

    async fn pass(&self, seconds: usize, mut recorder: Option<&mut Recorder<'_>>) {
        for _ in 0..seconds {
            self.clock.advance(Duration::from_secs(1));
            self.replicas
                .iter()
                .for_each(|(_, observer)| observer.tick(false));
            if let Some(recorder) = &mut recorder {
                recorder.step(&LeaseFence::open()).await;
            }
        }
    }

    fn history(&self) -> History {
        let stored: ConfigMap = typed(self.stored.lock().unwrap().clone());
        History::from_data(stored.data.as_ref()).unwrap()
    }

    /// Each workload that a drain has harmed: its name, the length of its outage in seconds if that has ended, and how its pod
    /// left.
    fn outages(&self) -> Vec<(String, Option<i64>, Outcome)> {
        let harms = self.history().drains.into_iter().flat_map(|drain| drain.harms);
        let seconds =
            |harm: &drydock_drain::history::Harm| Some(harm.until?.duration_since(harm.since).as_secs());
        harms
            .map(|harm| {
                (
                    harm.workload.name.clone(),
                    seconds(&harm),
                    harm.pod_outcome.outcome,
                )
            })
            .collect()
    }
}

async fn recorder<'a>(observer: &'a Observer, clients: &'a Clients) -> Recorder<'a> {
    let mut recorder = Recorder::new(observer, &clients.host);
    recorder.take_over().await;
    recorder
}

fn pending() -> Value {
    json!({"status": {"conditions": []}})
}

#[tokio::test]
async fn a_deletion_counts_if_the_cordon_is_seen_just_after_it() {
    let mut world = World::new(&Value::Null);
    let (observer, clients) = (world.start(&["early", "db", "agent"]), world.clients.clone());
    let mut recorder = recorder(&observer, &clients).await;
    world.deliver(Event::Delete, "early", &json!({}));
    let agent = json!({"metadata": {"ownerReferences": [{"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "agent", "uid": "d", "controller": true}]}});
    world.deliver(Event::Apply, "agent", &agent);
    world.pass(2, Some(&mut recorder)).await;
    let evicted = json!({"type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI"});
    let evicted = json!({"metadata": {"deletionTimestamp": "2030-01-01T00:00:00Z"}, "status": {"conditions": [evicted]}});
    world.deliver(Event::Apply, "db", &evicted);
    world.deliver(Event::Delete, "db", &evicted);
    world.deliver(Event::Apply, "db", &pending());
    world.deliver(Event::Delete, "agent", &agent);
    world.cordon();
    world.pass(7, Some(&mut recorder)).await;
    assert_eq!(world.outages(), [("db".to_owned(), None, Outcome::BridgeOff)]);
    world.deliver(Event::Apply, "db", &json!({}));
    world.pass(3, Some(&mut recorder)).await;
    assert_eq!(world.outages(), [("db".to_owned(), Some(7), Outcome::BridgeOff)]);
    assert_eq!(
        (world.history().drains[0].pods, world.history().gaps.len()),
        (1, 0)
    );
}

#[tokio::test]
async fn an_outage_is_blamed_on_the_drain_even_if_the_hand_over_is_seen_after_the_unready_pod() {
    for hand_over in [Some("2027-01-15T08:00:00Z"), None] {
        let mut world = World::new(&Value::Null);
        let (observer, clients) = (world.start(&["db"]), world.clients.clone());
        let mut recorder = recorder(&observer, &clients).await;
        world.cordon();
        world.deliver(Event::Apply, "db", &pending());
        world.pass(10, Some(&mut recorder)).await;
        let slot = json!({"pod": "db", "uid": "db", "phase": "Evicting", "handOverTime": hand_over});
        let hook = json!({"metadata": {"name": "db", "namespace": "shop"}, "status": {"slots": [slot]}});
        world.replicas[0].0.hooks.deliver(Event::Apply(typed(hook)));
        let evicted =
            json!({"type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI"});
        world.deliver(Event::Delete, "db", &json!({"status": {"conditions": [evicted]}}));
        world.deliver(Event::Apply, "db", &pending());
        world.pass(7, Some(&mut recorder)).await;
        let by_itself: Vec<_> = world
            .outages()
            .iter()
            .map(|one| one.2 == Outcome::Unready)
            .collect();
        assert_eq!(by_itself, [hand_over.is_none()]);
    }
}

#[tokio::test]
async fn a_single_deletion_under_an_old_cordon_is_a_drain_if_the_node_goes_too() {
    for is_removed in [true, false] {
        let mut world = World::new(&Value::Null);
        let (observer, clients) = (world.start(&[]), world.clients.clone());
        let mut recorder = recorder(&observer, &clients).await;
        let taint = json!({"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule", "timeAdded": "2027-01-01T00:00:00Z"});
        let node = json!({
            "metadata": {"name": "one"},
            "spec": {"unschedulable": true, "taints": [taint]},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]},
        });
        world.replicas[0]
            .0
            .nodes
            .deliver(Event::Apply(typed(node.clone())));
        world.deliver(Event::Apply, "db", &json!({}));
        world.deliver(
            Event::Apply,
            "db",
            &json!({"metadata": {"name": "peer", "uid": "peer"}}),
        );
        world.deliver(Event::Delete, "db", &json!({}));
        if is_removed {
            world.replicas[0].0.nodes.deliver(Event::Delete(typed(node)));
        }
        world.pass(7, Some(&mut recorder)).await;
        assert_eq!(world.history().drains.len(), usize::from(is_removed));
    }
}

#[tokio::test]
async fn a_pod_that_serves_only_its_node_has_no_outage() {
    for (field, outages) in [("f:nodeName", 0), ("f:containers", 1)] {
        let mut world = World::new(&Value::Null);
        let (observer, clients) = (world.start(&[]), world.clients.clone());
        let mut recorder = recorder(&observer, &clients).await;
        let owner = json!({"apiVersion": "longhorn.io/v1beta2", "kind": "InstanceManager", "name": "im", "uid": "i", "controller": true});
        let fields = json!({"manager": "m", "operation": "Update", "fieldsV1": {"f:spec": {field: {}}}});
        let manager = json!({"metadata": {"ownerReferences": [owner], "managedFields": [fields]}});
        world.deliver(Event::Apply, "im", &manager);
        world.cordon();
        world.deliver(Event::Delete, "im", &manager);
        world.pass(7, Some(&mut recorder)).await;
        assert_eq!(world.outages().len(), outages, "{field}");
    }
}

#[tokio::test]
async fn a_deletion_counts_if_a_brief_cordon_is_seen_just_before_or_after_it() {
    for (is_before, pause, outages) in [(false, 0, 1), (true, 0, 1), (true, 1, 0)] {
        let mut world = World::new(&Value::Null);
        let (observer, clients) = (world.start(&["db"]), world.clients.clone());
        let mut recorder = recorder(&observer, &clients).await;
        for is_cordon in [is_before, !is_before] {
            if is_cordon {
                world.cordon();
                let in_service = typed(json!({"metadata": {"name": "one"}}));
                world.replicas[0].0.nodes.deliver(Event::Apply(in_service));
                world.pass(pause, Some(&mut recorder)).await;
            } else {
                world.deliver(Event::Delete, "db", &json!({}));
                world.deliver(Event::Apply, "db", &pending());
            }
        }
        world.pass(3, Some(&mut recorder)).await;
        assert_eq!(world.outages().len(), outages, "{is_before} {pause}");
    }
}

impl World {
    /// Builds a node's watch event with the next resource version. The test delivers the event later.
    fn node(&mut self, name: &str, is_cordoned: bool) -> Event<Node> {
        self.revision += 1;
        let metadata = json!({"name": name, "resourceVersion": self.revision.to_string()});
        Event::Apply(typed(
            json!({"metadata": metadata, "spec": {"unschedulable": is_cordoned}}),
        ))
    }
}

#[tokio::test]
async fn a_late_watch_of_pods_still_shows_what_happened_between_cordon_and_uncordon() {
    let mut world = World::new(&Value::Null);
    let (observer, clients) = (
        world.start(&["before", "left", "failed", "after"]),
        world.clients.clone(),
    );
    let mut recorder = recorder(&observer, &clients).await;
    let mut late = vec![Event::Apply(world.pod("before", &pending()))];
    let cordon = world.node("one", true);
    late.push(Event::Delete(world.pod("left", &json!({}))));
    late.extend(["left", "failed"].map(|name| Event::Apply(world.pod(name, &pending()))));
    let uncordon = world.node("one", false);
    late.push(Event::Apply(world.pod("after", &pending())));
    for event in [cordon, uncordon] {
        world.replicas[0].0.nodes.deliver(event);
        world.pass(20, Some(&mut recorder)).await;
    }
    for event in late {
        world.replicas[0].0.pods.deliver(event);
    }
    world.pass(3, Some(&mut recorder)).await;
    let down: Vec<_> = world.outages().into_iter().map(|(name, ..)| name).collect();
    assert_eq!(down, ["left", "failed"]);
}

#[tokio::test]
async fn a_cordon_that_is_seen_after_its_pods_have_left_is_a_gap() {
    for (node, is_cordon_first, expected) in [
        ("one", true, Some((5, 25))),
        ("one", false, None),
        ("two", true, None),
    ] {
        let mut world = World::new(&Value::Null);
        let (observer, clients) = (world.start(&["db"]), world.clients.clone());
        let mut recorder = recorder(&observer, &clients).await;
        world.pass(5, Some(&mut recorder)).await;
        let cordon = is_cordon_first.then(|| world.node(node, true));
        world.deliver(Event::Delete, "db", &json!({}));
        world.pass(20, Some(&mut recorder)).await;
        let cordon = cordon.unwrap_or_else(|| world.node(node, true));
        world.replicas[0].0.nodes.deliver(cordon);
        world.pass(3, Some(&mut recorder)).await;
        let gaps = world.history().gaps.into_iter();
        let gaps = gaps.map(|gap| (gap.from.as_second() - START, gap.until.as_second() - START));
        assert_eq!(
            gaps.collect::<Vec<_>>(),
            Vec::from_iter(expected),
            "{node} {is_cordon_first}"
        );
    }
}

#[tokio::test]
async fn a_standby_names_what_it_has_missed_unless_the_recorder_has_written_since() {
    for (seconds, has_gap) in [(0, true), (70, false)] {
        let mut world = World::new(&Value::Null);
        let (first, standby, clients) = (world.start(&["db"]), world.start(&["db"]), world.clients.clone());
        let mut killed = recorder(&first, &clients).await;
        let (cordon, left) = (world.node("one", true), first.context.clock.now());
        world.deliver(Event::Delete, "db", &json!({}));
        world.pass(70, Some(&mut killed)).await;
        world.replicas[1].0.nodes.deliver(cordon);
        world.pass(seconds, Some(&mut killed)).await;
        world.pass(3, Some(&mut recorder(&standby, &clients).await)).await;
        let from = world.history().gaps.first().map(|gap| gap.from);
        assert_eq!(from, has_gap.then_some(left), "{seconds}");
    }
}

#[tokio::test]
async fn nodes_in_an_etcd_of_their_own_do_not_seem_to_be_late() {
    let mut world = World::new(&Value::Null);
    let cordon = world.node("one", true);
    world.revision = 1_000_000;
    let (observer, clients) = (world.start(&["old", "recent"]), world.clients.clone());
    let mut recorder = recorder(&observer, &clients).await;
    for (name, seconds) in [("old", 300), ("recent", 5)] {
        world.deliver(Event::Delete, name, &json!({}));
        world.pass(seconds, Some(&mut recorder)).await;
    }
    world.replicas[0].0.nodes.deliver(cordon);
    world.pass(3, Some(&mut recorder)).await;
    assert_eq!(world.history().gaps, []);
}

#[tokio::test]
async fn a_standby_continues_without_a_gap_and_counts_nothing_twice() {
    let mut world = World::new(&Value::Null);
    let (first, standby, clients) = (
        world.start(&["a", "b"]),
        world.start(&["a", "b"]),
        world.clients.clone(),
    );
    let mut killed = recorder(&first, &clients).await;
    world.cordon();
    for (name, recorder) in [("a", Some(&mut killed)), ("b", None)] {
        world.deliver(Event::Delete, name, &json!({}));
        world.deliver(Event::Apply, name, &pending());
        world.pass(4, recorder).await;
    }
    for name in ["a", "b"] {
        world.deliver(Event::Apply, name, &json!({}));
    }
    world.pass(11, None).await;
    world.pass(1, Some(&mut recorder(&standby, &clients).await)).await;
    let expected =
        [("a", 8), ("b", 4)].map(|(name, seconds)| (name.to_owned(), Some(seconds), Outcome::Deleted));
    assert_eq!(world.outages(), expected);
    assert_eq!(
        (world.history().drains[0].pods, world.history().gaps.len()),
        (2, 0)
    );
}

#[tokio::test]
async fn a_new_process_names_the_time_that_nobody_saw() {
    let mut world = World::new(&Value::Null);
    let (first, clients) = (world.start(&["db"]), world.clients.clone());
    world.cordon();
    world.deliver(Event::Delete, "db", &json!({}));
    world.deliver(Event::Apply, "db", &pending());
    world.pass(1, Some(&mut recorder(&first, &clients).await)).await;
    world.replicas.clear();
    world.pass(29, None).await;
    let second = world.start(&["db"]);
    world.pass(1, Some(&mut recorder(&second, &clients).await)).await;
    // The outage's end is known from the pod's `Ready` condition, although no replica saw the change.
    assert_eq!(world.outages(), [("db".to_owned(), Some(30), Outcome::Deleted)]);
    let gaps = world.history().gaps.into_iter();
    assert!(
        gaps.map(|gap| (gap.from.as_second(), gap.until.as_second()))
            .eq([(START, START + 30)])
    );
}

#[tokio::test]
async fn a_pod_that_a_new_list_lacks_has_left_within_the_gap_for_no_known_cause() {
    let mut world = World::new(&Value::Null);
    let (observer, standby, clients) = (
        world.start(&["db", "down"]),
        world.start(&["db", "down"]),
        world.clients.clone(),
    );
    let mut first = recorder(&observer, &clients).await;
    world.deliver(Event::Apply, "task", &json!({"spec": {"restartPolicy": "Never"}}));
    world.cordon();
    world.pass(2, Some(&mut first)).await;
    // Before both replicas relist, only the standby's watch delivers one more change of `db`.
    let last = world.pod("db", &json!({}));
    world.replicas[1].0.pods.deliver(Event::Apply(last));
    world.deliver(|_| Event::Init, "", &json!({}));
    world.deliver(Event::InitApply, "db", &json!({"metadata": {"uid": "successor"}}));
    world.deliver(
        Event::InitApply,
        "down",
        &json!({"metadata": {"uid": "unready"}, "status": {"conditions": []}}),
    );
    world.pass(8, Some(&mut first)).await;
    world.deliver(|_| Event::InitDone, "", &json!({}));
    world.pass(3, Some(&mut first)).await;
    world.pass(3, Some(&mut recorder(&standby, &clients).await)).await;
    assert_eq!(world.outages(), [("down".to_owned(), None, Outcome::Unknown)]);
    let History { drains, gaps, .. } = world.history();
    let gaps: Vec<_> = gaps
        .iter()
        .map(|gap| (gap.from.as_second(), gap.until.as_second()))
        .collect();
    assert_eq!(gaps, [(START + 1, START + 10)]);
    assert_eq!((drains[0].pods, drains[0].tallies.len()), (3, 0));
}

#[tokio::test(start_paused = true)]
async fn what_a_term_could_not_write_is_kept_for_the_next() {
    for (is_blind, seconds) in [(false, 60), (true, 300)] {
        let mut world = World::new(&Value::Null);
        let (observer, clients) = (world.start(&["db"]), world.clients.clone());
        let mut first = recorder(&observer, &clients).await;
        world.cordon();
        world.pass(3, Some(&mut first)).await;
        world.deliver(Event::Delete, "db", &json!({}));
        world.deliver(Event::Apply, "db", &pending());
        let (lost, pods) = (CancellationToken::new(), observer.context.stores.pods.health());
        lost.cancel();
        first.run(&LeaseFence::closed(), &lost).await;
        if is_blind {
            pods.failed("connection refused".to_owned());
            tokio::time::advance(Duration::from_secs(10)).await;
        }
        world.pass(seconds, None).await;
        pods.delivered();
        world
            .pass(1, Some(&mut recorder(&observer, &clients).await))
            .await;
        assert_eq!(world.outages(), [("db".to_owned(), None, Outcome::Deleted)]);
        assert_eq!(world.history().gaps.len(), usize::from(is_blind));
    }
}

#[tokio::test(start_paused = true)]
async fn the_server_is_not_blamed_for_an_outage_of_kube_apiserver_or_for_a_relist() {
    let stores = crate::fixtures::empty_stores();
    let is_blamed = || super::leaving::is_server_unavailable(&stores);
    stores.requests.health().failed_with(Some(410), String::new());
    assert!(!is_blamed());
    stores.requests.health().failed_with(Some(503), String::new());
    assert!(is_blamed());
    stores.pods.health().failed_with(None, String::new());
    assert!(!is_blamed());
    stores.pods.health().opened();
    assert!(!is_blamed());
    tokio::time::advance(Duration::from_secs(30)).await;
    assert!(is_blamed());
}

#[tokio::test]
async fn the_drain_of_a_deleted_node_ends_when_its_name_returns() {
    let mut world = World::new(&Value::Null);
    let (observer, clients) = (world.start(&["orphan", "later"]), world.clients.clone());
    let mut recorder = recorder(&observer, &clients).await;
    let node = || typed(json!({"metadata": {"name": "one"}}));
    world.cordon();
    for (event, name) in [(Event::Delete(node()), "orphan"), (Event::Apply(node()), "later")] {
        world.replicas[0].0.nodes.deliver(event);
        world.deliver(Event::Delete, name, &json!({}));
        world.deliver(Event::Apply, name, &pending());
        world.pass(3, Some(&mut recorder)).await;
    }
    assert_eq!(world.outages(), [("orphan".to_owned(), None, Outcome::NodeLost)]);
}

#[tokio::test]
async fn a_corrupted_history_is_replaced_and_a_later_format_never() {
    let mut world = World::new(&json!({"version": "1", "history.json": "{"}));
    let (observer, clients) = (world.start(&["db"]), world.clients.clone());
    let mut recorder = recorder(&observer, &clients).await;
    world.pass(1, Some(&mut recorder)).await;
    assert!(world.history().replaces_corrupted);
    let later =
        json!({"metadata": {"resourceVersion": "2"}, "data": {"version": "2", "history.json": "new"}});
    world.stored.lock().unwrap().clone_from(&later);
    world.cordon();
    world.deliver(Event::Delete, "db", &json!({}));
    world.pass(130, Some(&mut recorder)).await;
    assert_eq!(*world.stored.lock().unwrap(), later);
}

impl World {
    /// Delivers a pod on the node `two`, which is in service.
    fn elsewhere(&mut self, name: &str, owner: &str, patch: &Value) {
        let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": owner, "uid": "set", "controller": true});
        let mut whole = json!({"metadata": {"ownerReferences": [owner]}, "spec": {"nodeName": "two"}});
        merge(&mut whole, patch);
        self.deliver(Event::Apply, name, &whole);
    }

    /// Delivers an unscheduled pod with a high priority.
    fn preemptor(&mut self, owner: &str, nominated: Option<&str>, patch: &Value) {
        let mut pod = self.pod(owner, patch);
        pod.metadata.name = Some("successor".to_owned());
        (pod.spec.node_name, pod.spec.priority) = (None, Some(9));
        (pod.status.conditions, pod.status.nominated_node) = (Vec::new(), nominated.map(Box::from));
        self.replicas[0].0.pods.deliver(Event::Apply(pod));
    }

    fn replace_history(&self) {
        *self.stored.lock().unwrap() = json!({"metadata": {"resourceVersion": "9"}});
    }
}

fn preempted() -> Value {
    let condition = json!({"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"});
    json!({"metadata": {"deletionTimestamp": "2030-01-01T00:00:00Z"}, "status": {"conditions": [condition]}})
}

#[tokio::test]
async fn a_victim_counts_if_its_preemptor_replaces_a_pod_of_a_drained_node() {
    for (owner, nominated, is_noted) in [
        ("web", Some("two"), true),
        ("web", None, true),
        ("web", Some("three"), false),
        ("other", Some("two"), false),
    ] {
        let mut world = World::new(&Value::Null);
        let (observer, clients) = (world.start(&["web"]), world.clients.clone());
        let mut recorder = recorder(&observer, &clients).await;
        world.elsewhere("low", "low", &json!({}));
        world.cordon();
        world.preemptor(owner, nominated, &json!({}));
        world.elsewhere("low", "low", &preempted());
        world.elsewhere("low-2", "low", &pending());
        world.pass(3, Some(&mut recorder)).await;
        let expected = is_noted.then(|| ("low".to_owned(), None, Outcome::Preempted));
        assert_eq!(world.outages(), Vec::from_iter(expected), "{owner} {nominated:?}");
    }
}

#[tokio::test]
async fn what_drydocks_own_server_preempts_after_a_drain_is_down() {
    let mut world = World::new(&Value::Null);
    let (observer, clients) = (world.start(&["web"]), world.clients.clone());
    let mut recorder = recorder(&observer, &clients).await;
    let own = json!({"metadata": {"namespace": "drydock-system", "labels": {"app.kubernetes.io/name": "drydock-apiserver"}}});
    world.deliver(Event::Apply, "server", &own);
    world.cordon();
    world.elsewhere("web-2", "web", &json!({}));
    world.deliver(Event::Delete, "web", &json!({}));
    // Wait until the workload `web` counts as recovered from the drain, for which its pods must stay ready for a minute.
    world.pass(90, Some(&mut recorder)).await;
    world.deliver(Event::Delete, "server", &own);
    world.preemptor("server", Some("two"), &own);
    world.elsewhere("web-2", "web", &preempted());
    world.elsewhere("web-3", "web", &pending());
    world.pass(3, Some(&mut recorder)).await;
    assert_eq!(world.outages(), [("web".to_owned(), None, Outcome::Preempted)]);
    assert_eq!(world.history().drains.len(), 1);
}

#[tokio::test]
async fn a_pod_that_fails_counts_only_while_its_node_is_drained() {
    let mut world = World::new(&Value::Null);
    let (observer, clients) = (world.start(&["before", "db"]), world.clients.clone());
    let mut recorder = recorder(&observer, &clients).await;
    world.deliver(Event::Apply, "before", &pending());
    world.pass(2, Some(&mut recorder)).await;
    world.cordon();
    world.deliver(Event::Apply, "db", &pending());
    world.pass(7, Some(&mut recorder)).await;
    world.deliver(Event::Apply, "db", &json!({}));
    world.pass(3, Some(&mut recorder)).await;
    assert_eq!(world.outages(), [("db".to_owned(), Some(7), Outcome::Unready)]);
    assert!(world.history().drains[0].is_unfinished);
}

#[tokio::test]
async fn a_pod_that_can_finish_is_a_task_unless_it_is_probed() {
    for (containers, expected) in [
        (json!([{}, {"readinessProbe": {}}]), WorkloadEffect::Interrupted),
        (json!([{"readinessProbe": {}}]), WorkloadEffect::Down),
    ] {
        let mut world = World::new(&Value::Null);
        let (observer, clients) = (world.start(&[]), world.clients.clone());
        let mut recorder = recorder(&observer, &clients).await;
        let owner = json!({"apiVersion": "example.com/v1", "kind": "Run", "name": "ci", "uid": "r", "controller": true});
        let evicted =
            json!({"type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI"});
        let run = json!({
            "metadata": {"ownerReferences": [owner]}, "spec": {"restartPolicy": "Never", "containers": containers},
            "status": {"conditions": [{"type": "Ready", "status": "True"}, evicted]},
        });
        world.deliver(Event::Apply, "ci", &run);
        world.cordon();
        world.deliver(Event::Delete, "ci", &run);
        world.pass(3, Some(&mut recorder)).await;
        assert_eq!(world.history().drains[0].harms[0].effect, expected);
    }
}

#[tokio::test]
async fn a_job_that_ends_while_the_drain_waits_for_it_is_counted() {
    use drydock_client::evictionrequest::NODE_MAINTENANCE_REQUESTER;
    use drydock_machinery::clock::Clock as _;
    let mut world = World::new(&Value::Null);
    let (observer, clients) = (world.start(&[]), world.clients.clone());
    let mut recorder = recorder(&observer, &clients).await;
    let job = |phase: &str| json!({"spec": {"restartPolicy": "Never"}, "status": {"phase": phase}});
    for name in ["awaited", "unrequested"] {
        world.deliver(Event::Apply, name, &job("Running"));
    }
    world.cordon();
    let namespace = world.pod("awaited", &json!({})).metadata.namespace;
    let request = json!({
        "metadata": {"name": "awaited", "namespace": namespace, "creationTimestamp": world.clock.now()},
        "spec": {"target": {"pod": {"name": "awaited", "uid": "awaited"}}, "requesters": [{"name": NODE_MAINTENANCE_REQUESTER}]},
    });
    world.replicas[0].0.requests.deliver(Event::Apply(typed(request)));
    world.pass(42, Some(&mut recorder)).await;
    assert!(world.history().drains[0].is_unfinished);
    for name in ["awaited", "unrequested"] {
        world.deliver(Event::Apply, name, &job("Succeeded"));
    }
    world.pass(3, Some(&mut recorder)).await;
    let drain = world.history().drains.remove(0);
    let took = drain.ended.duration_since(drain.started).as_secs();
    assert_eq!((took, drain.pods, drain.finished.ids.len()), (42, 1, 1));
    assert!(!drain.is_unfinished && drain.harms.is_empty());
}

#[tokio::test]
async fn a_runner_that_deletes_its_pod_under_a_wait_hook_has_finished() {
    for (action, finished) in [("wait", 1), ("http", 0)] {
        let mut world = World::new(&Value::Null);
        let (observer, clients) = (world.start(&[]), world.clients.clone());
        let mut recorder = recorder(&observer, &clients).await;
        let owner = json!({"apiVersion": "example.com/v1", "kind": "Runner", "name": "ci", "uid": "r", "controller": true});
        let task = json!({"metadata": {"ownerReferences": [owner]}, "spec": {"restartPolicy": "Never"}});
        world.deliver(Event::Apply, "task", &task);
        world.cordon();
        let namespace = world.pod("task", &json!({})).metadata.namespace;
        let name = drydock_client::evictionhook::interceptor_name("ci");
        let hook = json!({"metadata": {"name": "ci", "namespace": namespace}, "spec": {"podSelector": {}, action: {}}});
        let request = json!({
            "metadata": {"name": "task", "namespace": namespace},
            "spec": {"target": {"pod": {"name": "task", "uid": "task"}}},
            "status": {
                "targetInterceptors": [{"name": name}], "activeInterceptors": [name],
                "interceptors": [{"name": name, "activationTime": "2027-01-01T00:00:00Z", "startTime": "2027-01-01T00:00:00Z"}],
            },
        });
        let informers = &mut world.replicas[0].0;
        informers.hooks.deliver(Event::Apply(typed(hook)));
        informers.requests.deliver(Event::Apply(typed(request)));
        world.deliver(Event::Delete, "task", &task);
        world.pass(5, Some(&mut recorder)).await;
        let drain = world.history().drains.remove(0);
        assert_eq!((drain.finished.ids.len(), drain.harms.len()), (finished, 0));
    }
}

#[tokio::test]
async fn a_task_that_its_kubelet_stops_has_not_finished() {
    let stopped = json!([{"type": "DisruptionTarget", "status": "True", "reason": "TerminationByKubelet"}]);
    for (conditions, finished) in [(json!([]), 1), (stopped, 0)] {
        let mut world = World::new(&Value::Null);
        let (observer, clients) = (world.start(&[]), world.clients.clone());
        let mut recorder = recorder(&observer, &clients).await;
        let task = |status: Value| json!({"spec": {"restartPolicy": "Never"}, "status": status});
        world.deliver(Event::Apply, "task", &task(json!({"phase": "Running"})));
        world.cordon();
        let namespace = world.pod("task", &json!({})).metadata.namespace;
        let requester = drydock_client::evictionrequest::NODE_MAINTENANCE_REQUESTER;
        let request = json!({
            "metadata": {"name": "task", "namespace": namespace},
            "spec": {"target": {"pod": {"name": "task", "uid": "task"}}, "requesters": [{"name": requester}]},
        });
        world.replicas[0].0.requests.deliver(Event::Apply(typed(request)));
        world.pass(3, Some(&mut recorder)).await;
        world.deliver(
            Event::Apply,
            "task",
            &task(json!({"phase": "Failed", "conditions": conditions})),
        );
        world.pass(3, Some(&mut recorder)).await;
        assert_eq!(
            world.history().drains[0].finished.ids.len(),
            finished,
            "{conditions}"
        );
    }
}

#[tokio::test]
async fn a_task_that_is_found_dead_after_a_reboot_was_interrupted() {
    for (reason, is_interrupted) in [
        ("Error", false),
        ("Unknown", true),
        ("ContainerStatusUnknown", true),
    ] {
        let mut world = World::new(&Value::Null);
        let (observer, clients) = (world.start(&[]), world.clients.clone());
        let mut recorder = recorder(&observer, &clients).await;
        let task = |status: Value| json!({"spec": {"restartPolicy": "Never"}, "status": status});
        world.deliver(Event::Apply, "task", &task(json!({"phase": "Running"})));
        world.cordon();
        let container = json!({"state": {"terminated": {"exitCode": 255, "reason": reason}}});
        let failed = json!({"phase": "Failed", "containerStatuses": [container]});
        world.deliver(Event::Apply, "task", &task(failed));
        world.pass(3, Some(&mut recorder)).await;
        let expected = is_interrupted.then(|| ("task".to_owned(), None, Outcome::NodeLost));
        assert_eq!(world.outages(), Vec::from_iter(expected), "{reason}");
    }
}

#[tokio::test]
async fn a_deleted_task_is_interrupted_only_if_more_than_a_cordon_shows_a_drain() {
    // Columns: the cordon's field manager, the deletions (a pause in seconds, then the pod), and how many interrupted pods the
    // history records. `None` means that it records no drain.
    for (manager, deletions, expected) in [
        ("kubectl", &[(30, "a"), (3, "b")][..], None),
        ("k9s", &[(30, "a")], None),
        ("kubectl", &[(1, "a")], Some(1)),
        ("kubectl", &[(30, "a"), (0, "b"), (3, "c")], Some(3)),
    ] {
        let mut world = World::new(&Value::Null);
        let (observer, clients) = (world.start(&[]), world.clients.clone());
        let mut recorder = recorder(&observer, &clients).await;
        let task = json!({"metadata": {"ownerReferences": null}, "spec": {"restartPolicy": "Never"}});
        for name in ["a", "b", "c"] {
            world.deliver(Event::Apply, name, &task);
        }
        let time = jiff::Timestamp::from_second(START).unwrap();
        let cordon =
            json!({"manager": manager, "time": time, "fieldsV1": {"f:spec": {"f:unschedulable": {}}}});
        world.replicas[0].0.nodes.deliver(Event::Apply(typed(json!({
            "metadata": {"name": "one", "managedFields": [cordon]}, "spec": {"unschedulable": true},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]},
        }))));
        for (pause, name) in deletions {
            world.pass(*pause, Some(&mut recorder)).await;
            world.deliver(Event::Delete, name, &task);
        }
        world.pass(5, Some(&mut recorder)).await;
        let harms = world.history().drains.first().map(|drain| drain.harms.len());
        assert_eq!(harms, expected, "{manager} {deletions:?}");
    }
}

#[tokio::test]
async fn a_history_that_is_replaced_is_restored_soon_and_by_the_last_write_of_a_term() {
    let mut world = World::new(&Value::Null);
    let (observer, clients) = (world.start(&["db"]), world.clients.clone());
    let mut recorder = recorder(&observer, &clients).await;
    world.cordon();
    world.deliver(Event::Delete, "db", &json!({}));
    world.deliver(Event::Apply, "db", &pending());
    world.pass(3, Some(&mut recorder)).await;
    world.replace_history();
    world.pass(11, Some(&mut recorder)).await;
    assert_eq!(world.outages().len(), 1);
    world.replace_history();
    let shutdown = CancellationToken::new();
    shutdown.cancel();
    recorder.run(&LeaseFence::open(), &shutdown).await;
    assert_eq!(world.outages().len(), 1);
}

#[tokio::test]
async fn the_watermark_never_passes_what_is_not_written() {
    let mut world = World::new(&Value::Null);
    let (observer, clients) = (world.start(&["db"]), world.clients.clone());
    let (annotations, latest) = tokio::sync::watch::channel(Vec::new());
    let mut recorder = recorder(&observer, &clients).await.with_watermark(annotations);
    let until = || {
        let watermark: Watermark = serde_json::from_str(&latest.borrow()[0].1).unwrap();
        watermark.until.as_second() - START
    };
    world.pass(5, Some(&mut recorder)).await;
    assert_eq!((until(), world.history().observed_until.as_second()), (4, START));
    world.cordon();
    world.deliver(Event::Delete, "db", &json!({}));
    world.pass(1, None).await;
    recorder.step(&LeaseFence::closed()).await;
    assert_eq!(until(), 4);
    world.pass(10, Some(&mut recorder)).await;
    assert_eq!((until(), world.history().drains.len()), (15, 1));
}
