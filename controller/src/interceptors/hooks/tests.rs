//! Tests `observe`, `act` and the reconciler of EvictionHooks against a fake API server.

mod facts;

use std::assert_matches;
use std::sync::{Arc, Mutex};

use drydock_client::evictionhook::{EvictionHook, Phase, Slot};
use drydock_client::evictionrequest::{DEPLOYMENT_INTERCEPTOR, IMPERATIVE_EVICTION, TAINT_REQUESTER};
use drydock_client::interceptor::{Feed, Turn};
use drydock_client::nodeagent::SHUTDOWN_ANNOTATION;
use drydock_client::nodemaintenance::{DRAIN_TAINT, STATUS_ANNOTATION};
use drydock_drain::hooks::slots;
use drydock_drain::pods::scheduling_gate::GATE;
use drydock_drain::surge::DETACHED_KEY;
use drydock_machinery::clock::ManualClock;
use drydock_machinery::interceptors::hook::Selection;
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::sync::{mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;

use super::model::{ActionProgress, HookPod, HookStage};
use super::observe::ObservedHookPods;
use super::reconciler::Reconciler;
use crate::cache::stores::Stores;
use crate::controllers::evictionrequest::budget::Budget;
use crate::fixtures::{
    Received, ReceivedRequest, api_double, clock_at, context, empty_stores, failure, merge, not_found, typed,
};
use crate::last_checks::hand_over::has_unstarted_job;
use crate::runtime::informer::ObjectKey;
use crate::runtime::lease_fence::LeaseFence;
use crate::runtime::work_queue::WorkQueue;

const NOW: i64 = 1000;
const DB: &str = "db.hook.drydock";

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn key(hook: &str) -> ObjectKey {
    ("shop".to_owned(), hook.to_owned())
}

fn patched(mut object: Value, patch: &Value) -> Value {
    merge(&mut object, patch);
    object
}

/// The fake API server's objects, by the part of their path after the namespace, such as `pods/db-0`. An object with a `code` is
/// an error response, which every call to that path gets.
type Objects = Arc<Mutex<serde_json::Map<String, Value>>>;

/// A special member of an object in [`Objects`]: the error response that each PATCH of the object gets.
const REJECTS_WRITES: &str = "rejectsWrites";
const PDB: &str = "poddisruptionbudgets/pdb";

fn respond(objects: &Objects, request: &ReceivedRequest) -> (u16, Value) {
    let path = request
        .path
        .split("/shop/")
        .nth(1)
        .unwrap_or_default()
        .trim_end_matches("/status");
    let mut objects = objects.lock().unwrap();
    if path == "poddisruptionbudgets" || path == "pods" {
        let items = objects
            .iter()
            .filter(|(key, _)| key.starts_with(&format!("{path}/")));
        let items: Vec<_> = items.map(|(_, object)| object).collect();
        return (200, json!({"metadata": {}, "items": items}));
    }
    match (request.method.as_str(), objects.get_mut(path)) {
        (_, Some(object)) if object["code"].is_number() => (typed(object["code"].clone()), object.clone()),
        ("PATCH", Some(object)) if object[REJECTS_WRITES].is_object() => (
            typed(object[REJECTS_WRITES]["code"].clone()),
            object[REJECTS_WRITES].clone(),
        ),
        ("POST", _) => (201, request.body.clone()),
        ("PATCH", Some(object)) => {
            let version: u64 = object["metadata"]["resourceVersion"]
                .as_str()
                .unwrap()
                .parse()
                .unwrap();
            merge(object, &request.body);
            object["metadata"]["resourceVersion"] = json!((version + 1).to_string());
            (200, object.clone())
        }
        (_, Some(object)) => (200, object.clone()),
        (_, None) => not_found(),
    }
}

struct Scene {
    reconciler: Reconciler,
    stores: Stores,
    clock: Arc<ManualClock>,
    objects: Objects,
    received: Received,
    turns: Vec<AbortOnDropHandle<()>>,
}

impl Scene {
    /// The Job hook `db` with its CronJob, and its ready pods `db-0` and `db-1`, whose names are their UIDs.
    fn new() -> Self {
        let (objects, stores) = (Objects::default(), empty_stores());
        let api = Arc::clone(&objects);
        let (clients, received) = api_double(move |request| respond(&api, request));
        let clock = clock_at(NOW);
        let context = context(stores.clone(), clients, &clock);
        let queue = WorkQueue::new(Arc::clone(&context.clock), context.metrics.queue("test"));
        let scene = Self {
            reconciler: Reconciler::new(
                context,
                Arc::new(LeaseFence::open()),
                Arc::new(queue),
                Arc::default(),
                Arc::default(),
                Arc::default(),
            ),
            stores,
            clock,
            objects,
            received,
            turns: Vec::new(),
        };
        let template = json!({"spec": {"template": {"spec": {"containers": [{"name": "main"}]}}}});
        let spec = json!({"schedule": "@yearly", "suspend": true, "jobTemplate": template});
        scene.serve(
            "cronjobs/handover",
            json!({"metadata": {"name": "handover"}, "spec": spec}),
        );
        scene.hook("db", &json!({}));
        scene.pod("db-0", &json!({}));
        scene.pod("db-1", &json!({}));
        scene
    }

    fn serve(&self, path: &str, object: Value) -> Value {
        self.objects
            .lock()
            .unwrap()
            .insert(path.to_owned(), object.clone());
        object
    }

    fn hook(&self, name: &str, patch: &Value) {
        let hook = json!({
            "metadata": {"name": name, "namespace": "shop", "uid": name, "resourceVersion": "1", "generation": 1},
            "spec": {"podSelector": {"matchLabels": {"app": "db"}}, "timeoutSeconds": 60, "job": {"fromCronJob": "handover"}},
        });
        self.stores.hooks.put(typed(
            self.serve(&format!("evictionhooks/{name}"), patched(hook, patch)),
        ));
    }

    fn pod(&self, name: &str, patch: &Value) {
        let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "db-a", "uid": "rs", "controller": true});
        let pod = json!({
            "metadata": {"name": name, "namespace": "shop", "uid": name, "labels": {"app": "db", "pod": name}, "ownerReferences": [owner]},
            "spec": {"nodeName": "one", "containers": []},
            "status": {"phase": "Running", "podIP": "10.1.0.7", "conditions": [{"type": "Ready", "status": "True"}]},
        });
        self.stores
            .pods
            .put(typed(self.serve(&format!("pods/{name}"), patched(pod, patch))));
    }

    fn budget(&self, name: &str, healthy: i32, desired: i32) {
        self.stores.budgets.put(typed(self.serve(&format!("poddisruptionbudgets/{name}"), json!({
            "metadata": {"name": name, "namespace": "shop", "resourceVersion": "1"},
            "spec": {"selector": {"matchLabels": {"app": "db"}}},
            "status": {"currentHealthy": healthy, "desiredHealthy": desired, "disruptionsAllowed": (healthy - desired).max(0), "expectedPods": 2},
        }))));
    }

    /// Changes an object in the API, but not in the cache.
    fn change(&self, path: &str, fields: &Value) {
        merge(self.objects.lock().unwrap().get_mut(path).unwrap(), fields);
    }

    /// The time of the entry of `db-0` in the PDB.
    fn entry(&self) -> Value {
        self.objects.lock().unwrap()[PDB]["status"]["disruptedPods"]["db-0"].clone()
    }

    /// Lets the cache show the PDB.
    fn watch_budget(&self) {
        self.stores
            .budgets
            .put(typed(self.objects.lock().unwrap()[PDB].clone()));
    }

    /// Creates the pod's EvictionRequest with these interceptors. The first hook among them is active, and the returned receiver
    /// gets that hook's final message.
    async fn request(&mut self, pod: &str, order: &[&str], patch: &Value) -> oneshot::Receiver<String> {
        let active = *order.iter().find(|name| name.ends_with(".hook.drydock")).unwrap();
        let names = || order.iter().chain(&[IMPERATIVE_EVICTION]);
        let entry =
            |name: &&str| json!({"name": name, "activationTime": (*name == active).then(|| at(NOW - 10))});
        let request = json!({
            "metadata": {"name": pod, "namespace": "shop", "uid": format!("of-{pod}"), "resourceVersion": "1", "creationTimestamp": at(0)},
            "spec": {"target": {"pod": {"name": pod, "uid": pod}}, "requesters": [{"name": "a.example.com"}]},
            "status": {
                "targetInterceptors": names().map(|name| json!({"name": name})).collect::<Value>(),
                "interceptors": names().map(entry).collect::<Value>(),
                "activeInterceptors": [active],
            },
        });
        let request = self.serve(&format!("evictionrequests/{pod}"), patched(request, patch));
        self.stores.requests.put(typed(request.clone()));
        let (feed, (sender, mut turns)) = (Feed::new(active), mpsc::channel::<Turn>(1));
        feed.observe(&Arc::new(typed(request)));
        // Give the interceptor SDK a client of its own, since its status writes are not tested here.
        let (client, _) = crate::fixtures::silent_api();
        self.turns.push(AbortOnDropHandle::new(tokio::spawn(async move {
            let intercept = move |turn| {
                sender.try_send(turn).unwrap();
                std::future::pending()
            };
            feed.run(client, Some(Arc::new(|| at(NOW))), intercept).await;
        })));
        let hook = key(active.trim_end_matches(".hook.drydock"));
        self.reconciler
            .pending_decisions
            .add(&hook, &turns.recv().await.unwrap())
    }

    /// Reconciles the hook once. Returns the writes, except dry runs, each as its method and resource.
    async fn reconcile(&self, hook: &str) -> Vec<String> {
        self.received.lock().unwrap().clear();
        self.reconciler.reconcile(key(hook)).await;
        let received = self.received.lock().unwrap();
        let writes = received
            .iter()
            .filter(|call| call.method != "GET" && !call.query.contains("dryRun"));
        let resource = |call: &ReceivedRequest| {
            call.path
                .split("/shop/")
                .nth(1)
                .unwrap()
                .split('/')
                .next()
                .unwrap()
                .to_owned()
        };
        writes
            .map(|call| format!("{} {}", call.method, resource(call)))
            .collect()
    }

    fn stored(&self, hook: &str) -> EvictionHook {
        typed(self.objects.lock().unwrap()[&format!("evictionhooks/{hook}")].clone())
    }

    fn members(&self) -> Vec<HookPod> {
        let (hook, turns) = (
            self.stores.hooks.get("shop", "db").unwrap(),
            self.reconciler.pending_decisions.open_turns(&key("db")),
        );
        let observed = ObservedHookPods::of(&self.stores, &hook, &Selection::of(&hook).unwrap(), &turns);
        observed.members((&self.stores, &self.reconciler.replicas), &hook, &turns, at(NOW))
    }
}

fn slot(patch: &Value) -> Value {
    let slot = json!({"pod": "db-0", "uid": "db-0", "requestUID": "of-db-0", "phase": "Running", "job": "j", "since": at(NOW)});
    patched(slot, patch)
}

#[tokio::test]
async fn the_slot_is_stored_and_cancellation_is_forbidden_before_the_job_is_created() {
    let mut scene = Scene::new();
    let _verdict = scene.request("db-0", &[DB], &json!({})).await;
    let writes = scene.reconcile("db").await;
    assert_eq!(
        writes,
        ["PATCH evictionhooks", "PATCH evictionrequests", "POST jobs"]
    );
    let created = scene.received.lock().unwrap().last().unwrap().body.clone();
    assert_eq!(created["metadata"]["name"], slots(&scene.stored("db"))[0].job);
    assert!(created.to_string().contains("10.1.0.7"));
}

#[tokio::test]
async fn no_job_is_created_if_the_slot_is_not_stored_or_the_caches_were_behind() {
    let conflict = failure(409, "Conflict", "modified", json!({})).1;
    let other_pod = json!({"metadata": {"name": "db-0", "uid": "other"}});
    let canceled = json!({"metadata": {"name": "db-0", "uid": "of-db-0"}});
    for (path, object) in [
        ("evictionhooks/db", conflict),
        ("pods/db-0", other_pod),
        ("evictionrequests/db-0", canceled),
    ] {
        let mut scene = Scene::new();
        let _verdict = scene.request("db-0", &[DB], &json!({})).await;
        scene.serve(path, object);
        assert_eq!(scene.reconcile("db").await, ["PATCH evictionhooks"], "{path}");
    }
}

#[tokio::test]
async fn a_pod_passes_a_hook_that_the_cache_lacks_only_if_the_api_lacks_it_too() {
    let mut scene = Scene::new();
    let mut verdict = scene.request("db-0", &[DB], &json!({})).await;
    scene.stores.hooks.delete("shop", "db");
    scene.reconcile("db").await;
    assert!(verdict.try_recv().is_err());
    scene.objects.lock().unwrap().remove("evictionhooks/db");
    scene.reconcile("db").await;
    assert!(verdict.try_recv().unwrap().contains("deleted"));
}

#[tokio::test]
async fn a_job_that_cannot_be_created_fails_the_attempt() {
    let mut scene = Scene::new();
    scene.serve("jobs", failure(403, "Forbidden", "no", json!({})).1);
    let mut verdict = scene.request("db-0", &[DB], &json!({})).await;
    scene.reconcile("db").await;
    scene.reconcile("db").await;
    let slot = slots(&scene.stored("db"))[0].clone();
    assert!(
        slot.phase == Phase::Failed && slot.message.contains("drydock-job-runner"),
        "{slot:?}"
    );
    assert!(verdict.try_recv().is_err());
}

#[tokio::test]
async fn a_hook_whose_jobs_cannot_be_read_is_not_accepted_and_creates_one_job() {
    let mut scene = Scene::new();
    let forbidden = failure(403, "Forbidden", r#"cannot get resource "jobs""#, json!({})).1;
    for (pod, request, attempt) in [("dry-run", "", 0), ("db-0", "of-db-0", 1)] {
        let slot = typed(slot(&json!({"pod": pod, "requestUID": request})));
        let name = super::job::name(&scene.stored("db"), &slot, attempt);
        scene.serve(&format!("jobs/{name}"), forbidden.clone());
    }
    let _verdict = scene.request("db-0", &[DB], &json!({})).await;
    let mut writes = Vec::new();
    for _ in 0..4 {
        writes.extend(scene.reconcile("db").await);
        scene.clock.advance(std::time::Duration::from_secs(40));
    }
    assert_eq!(writes.iter().filter(|write| *write == "POST jobs").count(), 1);
    let conditions = scene.stored("db").status.unwrap().conditions;
    let accepted = conditions.iter().find(|one| one.type_ == "Accepted").unwrap();
    assert_eq!((&*accepted.status, &*accepted.reason), ("False", "Forbidden"));
    assert!(accepted.message.contains("cannot get") && accepted.message.contains("drydock-job-runner"));
}

#[tokio::test]
async fn the_disruption_is_taken_first_renewed_each_minute_and_given_back_after_a_cancel() {
    let mut scene = Scene::new();
    scene.budget("pdb", 2, 1);
    let verdict = scene.request("db-0", &[DB], &json!({})).await;
    assert_eq!(
        scene.reconcile("db").await[..2],
        ["PATCH poddisruptionbudgets", "PATCH evictionhooks"]
    );
    scene.watch_budget();
    for (second, expected) in [(NOW + 59, NOW), (NOW + 60, NOW + 60)] {
        scene.clock.set(at(second));
        scene.reconcile("db").await;
        assert_eq!(scene.entry(), json!(at(expected)));
    }
    drop(verdict);
    scene.stores.requests.delete("shop", "db-0");
    scene.objects.lock().unwrap().remove("evictionrequests/db-0");
    scene.reconcile("db").await;
    assert_eq!(scene.entry(), Value::Null);
}

#[tokio::test]
async fn a_slot_that_appears_after_a_failed_write_needs_its_disruption_again() {
    let mut scene = Scene::new();
    scene.budget("pdb", 2, 1);
    scene.reconcile("db").await;
    let _verdict = scene.request("db-0", &[DB], &json!({})).await;
    scene.serve("evictionhooks/db", failure(504, "Timeout", "no", json!({})).1);
    scene.reconcile("db").await;
    assert_eq!(scene.entry(), Value::Null);
    scene.budget("pdb", 1, 1);
    scene.pod("db-1", &json!({"status": {"conditions": []}}));
    scene.hook(
        "db",
        &json!({"metadata": {"resourceVersion": "9"}, "status": {"slots": [slot(&json!({}))]}}),
    );
    for _ in 0..2 {
        assert!(!scene.reconcile("db").await.contains(&"POST jobs".to_owned()));
        assert_eq!(scene.entry(), Value::Null);
    }
    scene.pod("db-1", &json!({}));
    scene.budget("pdb", 2, 1);
    assert!(scene.reconcile("db").await.contains(&"POST jobs".to_owned()));
}

/// An earlier release stored such a slot for 3 s before the first attempt, and wrote no entry.
#[tokio::test]
async fn a_stored_slot_without_an_attempt_starts_once_it_has_its_disruption() {
    for (healthy, expected) in [(2, json!(at(NOW))), (1, Value::Null)] {
        let mut scene = Scene::new();
        scene.budget("pdb", healthy, 1);
        let pending = slot(&json!({"phase": "Pending", "attempt": null, "job": null, "deadline": null}));
        scene.hook(
            "db",
            &json!({"status": {"observedGeneration": 1, "slots": [pending]}}),
        );
        let _verdict = scene.request("db-0", &[DB], &json!({})).await;
        let has_job = scene.reconcile("db").await.contains(&"POST jobs".to_owned());
        assert_eq!((has_job, scene.entry()), (healthy == 2, expected));
    }
}

/// The retry waits for the other pod, which may recover only by its own eviction. The entry would make the PDB reject that.
#[tokio::test]
async fn between_attempts_a_ready_pod_gives_its_disruption_back_if_another_pod_fails() {
    for (is_other_ready, expected) in [("True", json!(at(NOW))), ("False", Value::Null)] {
        let mut scene = Scene::new();
        let ready = json!({"type": "Ready", "status": is_other_ready});
        scene.pod("db-1", &json!({"status": {"conditions": [ready]}}));
        scene.budget("pdb", 1, 1);
        scene.change(PDB, &json!({"status": {"disruptedPods": {"db-0": at(NOW - 30)}}}));
        scene.watch_budget();
        let failed = slot(&json!({"phase": "Failed", "attempt": 1, "nextAttemptTime": at(NOW + 60)}));
        scene.hook(
            "db",
            &json!({"status": {"observedGeneration": 1, "slots": [failed]}}),
        );
        let _verdict = scene.request("db-0", &[DB], &json!({})).await;
        scene.reconcile("db").await;
        assert_eq!(scene.entry(), expected);
    }
}

#[tokio::test]
async fn without_its_disruption_a_job_is_created_only_after_an_escalation() {
    let rejected = |code, reason| json!({REJECTS_WRITES: failure(code, reason, "no", json!({})).1});
    let closed = json!({"status": {"disruptionsAllowed": 0}});
    for change in [
        closed,
        rejected(409, "Conflict"),
        rejected(403, "Forbidden"),
        rejected(500, "InternalError"),
    ] {
        for escalation in [None, Some(at(NOW))] {
            let mut scene = Scene::new();
            scene.budget("pdb", 2, 1);
            scene.change(PDB, &change);
            let requesters = json!([{"name": "a.example.com", "ignoreBudgetsAfter": escalation}]);
            let _verdict = scene
                .request("db-0", &[DB], &json!({"spec": {"requesters": requesters}}))
                .await;
            let has_job = scene.reconcile("db").await.contains(&"POST jobs".to_owned());
            let has_slot = !slots(&scene.stored("db")).is_empty();
            assert_eq!([has_job, has_slot], [escalation.is_some(); 2], "{change}");
        }
    }
}

#[tokio::test]
async fn a_successor_with_the_same_name_gets_no_entry() {
    let mut scene = Scene::new();
    scene.budget("pdb", 2, 1);
    let _verdict = scene.request("db-0", &[DB], &json!({})).await;
    scene.change("pods/db-0", &json!({"metadata": {"uid": "successor"}}));
    assert_eq!(scene.reconcile("db").await, ["PATCH evictionhooks"]);
}

#[tokio::test]
async fn two_hooks_do_not_spend_the_same_disruption() {
    let mut scene = Scene::new();
    scene.budget("pdb", 2, 1);
    let mut verdicts = Vec::new();
    for (hook, pod) in [("db", "db-0"), ("other", "db-1")] {
        scene.hook(
            hook,
            &json!({"spec": {"podSelector": {"matchLabels": {"pod": pod}}}}),
        );
        verdicts.push(
            scene
                .request(pod, &[&format!("{hook}.hook.drydock")], &json!({}))
                .await,
        );
        scene.reconcile(hook).await;
    }
    assert_eq!(
        ["db", "other"].map(|hook| slots(&scene.stored(hook)).len()),
        [1, 0]
    );
}

#[tokio::test]
async fn every_hook_follows_the_order_of_the_others_and_reports_one_that_it_cannot_follow() {
    let mut scene = Scene::new();
    let last = |pod: &str| json!({"spec": {"group": {"last": {"matchLabels": {"pod": pod}}}}});
    scene.hook("postgres", &last("db-1"));
    let _first = scene
        .request("db-0", &[DB, "postgres.hook.drydock"], &json!({}))
        .await;
    let _second = scene
        .request("db-1", &[DB, "postgres.hook.drydock"], &json!({}))
        .await;
    scene.reconcile("db").await;
    assert_eq!(slots(&scene.stored("db"))[0].pod, "db-0");

    let is_conflicting = async || {
        scene.reconcile("postgres").await;
        drydock_drain::hooks::false_condition(&scene.stored("postgres"), "Ordered").is_some()
    };
    assert!(!is_conflicting().await);
    scene.hook("rival", &last("db-0"));
    assert!(is_conflicting().await);
    scene.stores.hooks.delete("shop", "rival");
    assert!(!is_conflicting().await);
}

#[tokio::test]
async fn a_gated_pod_is_no_member_and_a_detached_one_belongs_to_its_replica_set() {
    let scene = Scene::new();
    scene.pod(
        "db-1",
        &json!({"spec": {"nodeName": null, "schedulingGates": [{"name": GATE}]}}),
    );
    scene.pod("db-0", &detached(None));
    let members = scene.members();
    let seen: Vec<_> = members
        .iter()
        .map(|one| (one.name.as_str(), one.owner.as_str(), one.is_surged))
        .collect();
    assert_eq!(seen, [("db-0", "rs", true)]);
}

fn detached(lease: Option<&str>) -> Value {
    let record = json!({"replicaSet": "db-a", "replicaSetUid": "rs", "requestUid": "of-db-0", "time": at(0), "lease": lease});
    let owner =
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "db", "uid": "d", "controller": true});
    json!({"metadata": {"annotations": {DETACHED_KEY: record.to_string()}, "ownerReferences": [owner]}})
}

#[tokio::test]
async fn a_surge_in_the_order_does_not_by_itself_excuse_a_closed_budget() {
    let (before, after) = ([DEPLOYMENT_INTERCEPTOR, DB], [DB, DEPLOYMENT_INTERCEPTOR]);
    for (order, pod, expected) in [
        (after, json!({}), false),
        (before, detached(None), false),
        (before, detached(Some("lock")), true),
    ] {
        let mut scene = Scene::new();
        scene.pod("db-0", &pod);
        let _verdict = scene.request("db-0", &order, &json!({})).await;
        let request = scene.members().remove(0).request;
        assert_eq!(
            (request.stage, request.will_surge),
            (HookStage::Active(at(NOW - 10)), expected),
            "{pod}"
        );
    }
}

#[tokio::test]
async fn a_budget_is_judged_as_the_eviction_api_will_judge_it() {
    let mut scene = Scene::new();
    let _verdict = scene.request("db-0", &[DB], &json!({})).await;
    let allowed = || -> Vec<u32> {
        scene.members()[0]
            .budgets
            .iter()
            .map(Budget::allowed_disruptions)
            .collect()
    };
    let unready = json!({"status": {"conditions": []}});
    scene.budget("pdb", 2, 1);
    assert_eq!(allowed(), [1]);
    scene.pod("db-1", &unready);
    assert_eq!(allowed(), [0], "the status of the PDB is behind");
    scene.pod("db-0", &unready);
    assert_eq!(
        allowed(),
        [0],
        "the PDB is no longer met, so it protects the unready pod"
    );
    scene.budget("pdb", 0, 0);
    assert_eq!(allowed(), [0]);
    scene.hook(
        "earlier",
        &json!({"status": {"slots": [slot(&json!({"handOverTime": at(0)}))]}}),
    );
    assert!(allowed().is_empty(), "its own hook has made the pod unready");
    scene.budget("second", 0, 0);
    assert_eq!(allowed().len(), 2);
}

#[tokio::test]
async fn only_a_notice_taint_and_a_shutdown_have_a_half_time() {
    for (requester, is_shutdown, expected) in [
        (TAINT_REQUESTER, false, Some(at(1055))),
        ("nodemaintenance.k8s.io", true, Some(at(1000))),
        ("nodemaintenance.k8s.io", false, None),
        ("preemption.drydock", false, None),
    ] {
        let mut scene = Scene::new();
        scene.pod(
            "db-0",
            &json!({"spec": {"tolerations": [{"operator": "Exists", "tolerationSeconds": 90}]}}),
        );
        let record = json!({"maintenances": [{"name": "m", "uid": "m", "stage": "Drain"}]});
        let node =
            json!({"metadata": {"name": "one", "annotations": {STATUS_ANNOTATION: record.to_string()}}});
        scene.stores.nodes.put(typed(node));
        let annotations = is_shutdown.then(|| json!({SHUTDOWN_ANNOTATION: "boot"}));
        let metadata =
            json!({"name": "m", "uid": "m", "creationTimestamp": at(900), "annotations": annotations});
        scene
            .stores
            .maintenances
            .put(typed(json!({"metadata": metadata})));
        let requesters = json!({"spec": {"requesters": [{"name": requester, "deadline": at(1100)}]}});
        let _verdict = scene.request("db-0", &[DB], &requesters).await;
        assert_eq!(
            scene.members()[0].request.halfway_to_kill,
            expected,
            "{requester}"
        );
    }
}

#[tokio::test]
async fn a_pod_that_cannot_be_called_fails_the_call_and_one_that_is_gone_is_not_called() {
    let scene = Scene::new();
    let slot: Slot = typed(slot(
        &json!({"job": null, "http": {"port": "admin", "path": "/"}}),
    ));
    let call = async || {
        let (progress, changed) = (Arc::default(), tokio::sync::Notify::new());
        tokio::select! {
            () = Box::pin(scene.reconciler.runner.call_pod(("shop", "db"), &slot, None, &progress, || changed.notify_one())) => {}
            () = changed.notified() => {}
        }
        format!("{:?}", progress.lock().unwrap())
    };
    assert!(call().await.contains("not called"));
    scene.serve(
        "pods/db-0",
        json!({"metadata": {"name": "db-0", "uid": "successor"}}),
    );
    assert!(call().await.contains("cannot be read"));
}

#[tokio::test]
async fn an_eviction_waits_for_the_deletion_of_a_job_that_has_not_begun_but_not_for_one_that_runs() {
    let scene = Scene::new();
    let is_held = || has_unstarted_job(&scene.stores, &scene.stores.pods.get("shop", "db-0").unwrap());
    assert!(!is_held());
    scene.hook("db", &json!({"status": {"slots": [slot(&json!({}))]}}));
    let owner = json!({"apiVersion": "batch/v1", "kind": "Job", "name": "j", "uid": "j", "controller": true});
    let metadata =
        json!({"labels": {drydock_client::evictionhook::NAME_LABEL: "db"}, "ownerReferences": [owner]});
    for (phase, expected) in [("Pending", true), ("Running", false), ("Failed", true)] {
        scene.pod(
            "runner",
            &json!({"metadata": metadata, "status": {"phase": phase}}),
        );
        assert_eq!(is_held(), expected, "{phase}");
    }
    let timed_out = slot(&json!({"phase": "Canceling", "cause": "TimedOut"}));
    scene.hook("db", &json!({"status": {"slots": [timed_out]}}));
    for (node, expected) in [(None, true), (Some("one"), false)] {
        let runner =
            json!({"metadata": metadata, "spec": {"nodeName": node}, "status": {"phase": "Pending"}});
        scene.pod("runner", &runner);
        assert_eq!(is_held(), expected, "{node:?}");
    }
}

#[tokio::test]
async fn a_job_that_may_not_be_read_is_unreadable_and_a_missing_one_is_absent() {
    let (scene, slot) = (Scene::new(), typed(slot(&json!({}))));
    let progress = async || {
        scene
            .reconciler
            .runner
            .job_progress("shop", &slot, &[], &super::job::JobNodes::default())
            .await
            .unwrap()
    };
    assert_eq!(progress().await, ActionProgress::Absent);
    scene.serve("jobs/j", failure(403, "Forbidden", "no", json!({})).1);
    assert_matches!(progress().await, ActionProgress::Unreadable(_));
}

#[tokio::test]
async fn only_daemon_set_pods_make_a_job_tolerate_the_drain_taint() {
    for (kind, expected) in [("StatefulSet", false), ("DaemonSet", true)] {
        let mut scene = Scene::new();
        let owner =
            json!({"apiVersion": "apps/v1", "kind": kind, "name": "db", "uid": "o", "controller": true});
        scene.pod("db-1", &json!({"metadata": {"ownerReferences": [owner]}}));
        let _verdict = scene.request("db-0", &[DB], &json!({})).await;
        assert_eq!(scene.reconcile("db").await.last().unwrap(), "POST jobs");
        let created = scene.received.lock().unwrap().last().unwrap().body.to_string();
        assert_eq!(created.contains(DRAIN_TAINT), expected, "{kind}");
    }
}
