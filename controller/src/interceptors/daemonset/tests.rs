use drydock_client::evictionhook::interceptor_name;
use drydock_client::evictionrequest::{DAEMON_SET_INTERCEPTOR, TAINT_REQUESTER};
use drydock_client::nodemaintenance::{PodType, STATUS_ANNOTATION};
use drydock_drain::phrases::InterceptorOutcome;
use drydock_machinery::clock::ManualClock;
use kube::runtime::watcher::Event;
use serde_json::{Value, json};

use super::*;
use crate::fixtures::obstacles::Obstacle;
use crate::fixtures::{Received, api_double, clock_at, context, failure, merge, pod, typed};
use crate::interceptors::turns::Turns;

const NONE: [&str; 0] = [];
const FENCED_EVICTION: [&str; 2] = ["PATCH status", "POST eviction"];

fn pdb(status: &Value) -> Value {
    let mut budget = json!({
        "metadata": {"name": "agents", "namespace": "shop", "generation": 1},
        "spec": {"selector": {}, "minAvailable": 2},
        "status": {"observedGeneration": 1, "disruptionsAllowed": 0, "currentHealthy": 2, "desiredHealthy": 2, "expectedPods": 3},
    });
    merge(&mut budget["status"], status);
    budget
}

/// A DaemonSet pod with priority 2000, and its EvictionRequest. The clock starts at second 1000, when the DaemonSet interceptor
/// was activated for that request.
struct Scene {
    interceptor: DaemonSetInterceptor,
    informers: Informers,
    clock: Arc<ManualClock>,
    received: Received,
    request: Arc<Mutex<Value>>,
    /// The response of the eviction API.
    eviction: Arc<Mutex<(u16, Value)>>,
}

impl Scene {
    fn new(pod_patch: &Value) -> Self {
        Self::with_latency(pod_patch, Duration::ZERO)
    }

    /// A scene in which each call of the eviction API takes `latency`.
    fn with_latency(pod_patch: &Value, latency: Duration) -> Self {
        let clock = clock_at(1000);
        let api_clock = Arc::clone(&clock);
        let request = Arc::new(Mutex::new(json!({
            "metadata": {"name": "uid-1", "namespace": "shop", "generation": 0},
            "spec": {"target": {"pod": {"name": "web", "uid": "uid-1"}}, "requesters": [{"name": "nodemaintenance.k8s.io"}]},
            "status": {
                "activeInterceptors": [DAEMON_SET_INTERCEPTOR],
                "interceptors": [{"name": DAEMON_SET_INTERCEPTOR, "activationTime": "1970-01-01T00:16:40Z"}],
            },
        })));
        let eviction = Arc::new(Mutex::new((201, json!({}))));
        let (current, response) = (Arc::clone(&request), Arc::clone(&eviction));
        let (clients, received) = api_double(move |call| {
            let mut current = lock(&current);
            match call.method.as_str() {
                "POST" => {
                    api_clock.advance(latency);
                    return lock(&response).clone();
                }
                "GET"
                    if call.last_segment() == "web" && !current["status"]["targetInterceptors"].is_null() =>
                {
                    return (200, json!({"metadata": {"uid": "uid-1"}}));
                }
                "GET" if call.last_segment() == "poddisruptionbudgets" => {
                    let budget = pdb(&json!({"currentHealthy": 0, "desiredHealthy": 1}));
                    return (200, json!({"metadata": {}, "items": [budget]}));
                }
                "DELETE" => return (200, json!({"kind": "Status", "status": "Success"})),
                "PATCH"
                    if call.body["metadata"]["resourceVersion"] != current["metadata"]["resourceVersion"] =>
                {
                    return failure(409, "Conflict", "modified", json!({}));
                }
                "PATCH" => merge(&mut current, &call.body),
                _ => {}
            }
            (200, current.clone())
        });
        let (mut informers, stores) = Informers::new();
        let context = context(stores, clients, &clock);
        let queue = WorkQueue::new(Arc::clone(&context.clock), context.metrics.queue("daemonsets"));
        let turns = Turns::watch(&mut informers.requests, DAEMON_SET_INTERCEPTOR);
        let interceptor = DaemonSetInterceptor::new(Arc::clone(&context), Arc::default(), Arc::new(queue));
        interceptor.add_handlers(&mut informers);
        let this = interceptor.clone();
        tokio::spawn(async move {
            turns
                .run(&context, move |turn| this.clone().intercept(turn))
                .await;
        });
        let owner = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "agents", "uid": "2", "controller": true});
        let mut agent = json!({
            "metadata": {"ownerReferences": [owner]},
            "spec": {"priority": 2000, "terminationGracePeriodSeconds": 60},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]},
        });
        merge(&mut agent, pod_patch);
        informers.pods.deliver(Event::Apply(pod(&agent)));
        informers.budgets.deliver(Event::InitDone);
        let mut scene = Self {
            interceptor,
            informers,
            clock,
            received,
            request,
            eviction,
        };
        scene.update(&json!({}));
        scene
    }

    /// A scene in which the drain has reached the pod, and a PDB with this status has rejected the pod's eviction.
    async fn rejected(status: &Value) -> Self {
        let mut scene = Self::new(&json!({}));
        scene.reach(2000, &json!({}));
        scene.budget(status);
        let details = json!({"causes": [{"reason": "DisruptionBudget"}], "retryAfterSeconds": 10});
        *lock(&scene.eviction) = failure(429, "TooManyRequests", "Cannot evict", details);
        assert_eq!(
            scene.calls().await,
            ["PATCH status", "POST eviction", "PATCH status"]
        );
        scene
    }

    /// Changes the request in the fake API server, without a watch event, so that the cache falls behind.
    fn store(&self, patch: &Value) -> Value {
        let mut request = lock(&self.request);
        merge(&mut request, patch);
        let next = request["metadata"]["generation"].as_i64().unwrap() + 1;
        merge(
            &mut request,
            &json!({"metadata": {"generation": next, "resourceVersion": next.to_string()}}),
        );
        request.clone()
    }

    fn update(&mut self, patch: &Value) {
        let request = typed(self.store(patch));
        self.informers.requests.deliver(Event::Apply(request));
    }

    fn reach(&mut self, priority: i32, record_patch: &Value) {
        self.drain(
            &json!([{"podType": "DaemonSet", "podPriority": priority}]),
            record_patch,
        );
    }

    fn drain(&mut self, plan: &Value, record_patch: &Value) {
        let mut record = json!({"maintenances": [{"name": "m", "stage": "Drain"}], "targets": plan});
        merge(&mut record, record_patch);
        let maintenance = json!({"metadata": {"name": "m"}, "spec": {"stage": "Drain", "reason": "OS upgrade", "drainPlan": plan}});
        let node =
            json!({"metadata": {"name": "one", "annotations": {STATUS_ANNOTATION: record.to_string()}}});
        self.informers
            .maintenances
            .deliver(Event::Apply(typed(maintenance)));
        self.informers.nodes.deliver(Event::Apply(typed(node)));
    }

    fn budget(&mut self, status: &Value) {
        self.informers.budgets.deliver(Event::Apply(typed(pdb(status))));
    }

    /// Reconciles until the queue is empty, and returns the API calls made meanwhile. Sleeping in paused time lets other tasks
    /// finish.
    async fn calls(&self) -> Vec<String> {
        lock(&self.received).clear();
        tokio::time::sleep(Duration::from_millis(1)).await;
        let queue = &self.interceptor.queue;
        queue.enqueue_due();
        while let Some(key) = queue.try_next() {
            queue.done(&key, self.interceptor.reconcile(&key).await);
        }
        tokio::time::sleep(Duration::from_secs(3)).await;
        let received = lock(&self.received);
        received
            .iter()
            .map(|call| format!("{} {}", call.method, call.last_segment()))
            .collect()
    }

    async fn evicts(&self) -> bool {
        let calls = self.calls().await;
        calls
            .iter()
            .any(|call| call == "POST eviction" || call == "DELETE web")
    }

    fn reason(&self) -> Value {
        lock(&self.request)["status"]["conditions"][0]["reason"].clone()
    }
}

#[tokio::test(start_paused = true)]
async fn targeted_pod_is_evicted_after_one_write() {
    let mut scene = Scene::new(&json!({}));
    scene.reach(2000, &json!({}));
    assert_eq!(scene.calls().await, FENCED_EVICTION);
    let received = lock(&scene.received).clone();
    let entry = &received[0].body["status"]["interceptors"][0];
    assert_eq!(
        entry["message"],
        "agents is terminating the pod due to node maintenance (OS upgrade)."
    );
    assert_eq!(entry["startTime"], entry["heartbeatTime"]);
    assert_eq!(entry["expectedFinishTime"], "1970-01-01T00:17:40Z");
    assert_eq!(
        received[1].body["deleteOptions"],
        json!({"preconditions": {"uid": "uid-1"}})
    );

    scene.clock.advance(Duration::from_secs(30));
    assert_eq!(scene.calls().await, FENCED_EVICTION);
    assert_eq!(scene.reason(), "NotDeleting");
}

#[tokio::test(start_paused = true)]
async fn slow_eviction_is_repeated_half_a_minute_after_its_response() {
    let mut scene = Scene::with_latency(&json!({}), Duration::from_secs(32));
    scene.reach(2000, &json!({}));
    for (seconds, evicts) in [(0, true), (29, false), (1, true)] {
        scene.clock.advance(Duration::from_secs(seconds));
        assert_eq!(scene.evicts().await, evicts, "{seconds}");
    }
}

#[tokio::test(start_paused = true)]
async fn pod_that_is_at_work_again_stays_until_its_hook_times_out() {
    let mut scene = Scene::new(&json!({}));
    let spec = json!({"podSelector": {}, "wait": {"until": "false"}, "timeoutSeconds": 60});
    let hook = json!({"metadata": {"name": "idle", "namespace": "shop", "uid": "idle"}, "spec": spec});
    scene.informers.hooks.deliver(Event::Apply(typed(hook)));
    let (name, time) = (interceptor_name("idle"), "1970-01-01T00:16:40Z");
    scene.update(&json!({"status": {
        "targetInterceptors": [{"name": name}, {"name": DAEMON_SET_INTERCEPTOR}],
        "interceptors": [
            {"name": name, "activationTime": time, "message": InterceptorOutcome::WaitIsOver.message_prefix()},
            {"name": DAEMON_SET_INTERCEPTOR, "activationTime": time},
        ],
    }}));
    scene.reach(2000, &json!({}));
    assert!(!scene.evicts().await);
    scene.clock.advance(Duration::from_mins(1));
    assert!(scene.evicts().await);
}

#[tokio::test(start_paused = true)]
async fn pod_of_a_canceled_request_stays_though_the_cache_is_behind() {
    let canceled = json!({"type": "Canceled", "status": "True", "reason": "NoRequesters", "message": "", "lastTransitionTime": "1970-01-01T00:16:40Z"});
    for change in [
        json!({"spec": {"requesters": []}}),
        json!({"status": {"conditions": [canceled]}}),
    ] {
        for is_retry in [false, true] {
            let mut scene = if is_retry {
                Scene::rejected(&json!({})).await
            } else {
                Scene::new(&json!({}))
            };
            scene.store(&change);
            scene.reach(2000, &json!({}));
            scene.budget(&json!({"disruptionsAllowed": 1}));
            assert_eq!(scene.calls().await, ["PATCH status", "GET uid-1"]);
            assert!(lock(&scene.interceptor.active).is_empty());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn pod_outside_the_targets_waits_until_they_reach_it() {
    let mut scene = Scene::new(&json!({}));
    scene.reach(1999, &json!({}));
    assert!(!scene.evicts().await);
    assert!(scene.reason().is_null());
    scene.reach(1999, &json!({}));
    assert_eq!(
        scene.interceptor.queue.try_next(),
        None,
        "the targets are those before"
    );
    scene.clock.advance(DAEMON_SET_POD_AFTER);
    assert!(!scene.evicts().await);
    assert_eq!(scene.reason(), "DaemonSetPod");
    scene.reach(2000, &json!({}));
    assert!(scene.evicts().await);
    assert!(scene.reason().is_null());
}

#[tokio::test(start_paused = true)]
async fn tolerant_terminating_and_foreign_pods_and_those_beside_an_own_pod_are_not_evicted() {
    for (pod, record) in [
        (
            json!({"spec": {"tolerations": [{"operator": "Exists"}]}}),
            json!({}),
        ),
        (
            json!({"metadata": {"deletionTimestamp": "1970-01-01T00:17:00Z"}}),
            json!({}),
        ),
        (json!({"metadata": {"ownerReferences": []}}), json!({})),
        (json!({"metadata": {"uid": "uid-2"}}), json!({})),
        (json!({}), json!({"hasOwnPods": true})),
    ] {
        let mut scene = Scene::new(&pod);
        scene.reach(2000, &record);
        assert!(!scene.evicts().await, "{pod} {record}");
    }
}

/// The drain plan has one entry for all DaemonSet pods. A second entry, for priorities up to 1000, has a selector that excludes
/// pods with the `skip` label. The node's status annotation lists that second entry with the priority `i32::MAX`, but the
/// exclusion must still end at 1000.
#[tokio::test(start_paused = true)]
async fn only_pods_that_a_plan_leaves_alone_are_not_evicted() {
    let leaves_out = |priority: i32| {
        json!({
            "podType": "DaemonSet", "podPriority": priority,
            "podSelector": {
                "matchLabels": {"app": "x"},
                "matchExpressions": [
                    {"key": "cluster.x-k8s.io/drain", "operator": "NotIn", "values": ["skip"]},
                ],
            },
        })
    };
    let all = json!({"podType": "DaemonSet", "podPriority": i32::MAX});
    let plan = json!([all, leaves_out(1000)]);
    let reached = json!({"podType": PodType::DaemonSet.rank(), "priority": i32::MAX, "isBare": true});
    let record = json!({"targets": [all, leaves_out(i32::MAX)], "reached": reached});
    for (priority, is_evicted) in [(1000, false), (1001, true), (2_000_001_000, true)] {
        let labels = json!({"app": "x", "cluster.x-k8s.io/drain": "skip"});
        let mut scene = Scene::new(&json!({"metadata": {"labels": labels}, "spec": {"priority": priority}}));
        scene.drain(&plan, &record);
        assert_eq!(scene.evicts().await, is_evicted, "{priority}");
    }
}

#[tokio::test(start_paused = true)]
async fn completed_or_inactive_interceptor_does_nothing() {
    let done = json!({"name": DAEMON_SET_INTERCEPTOR, "completionTime": "1970-01-01T00:00:10Z"});
    for status in [
        json!({"interceptors": [done]}),
        json!({"activeInterceptors": ["other.example.com"]}),
    ] {
        let mut scene = Scene::new(&json!({}));
        scene.update(&json!({ "status": status }));
        scene.reach(2000, &json!({}));
        assert_eq!(scene.calls().await, NONE);
    }
}

#[tokio::test(start_paused = true)]
async fn rejected_eviction_is_retried_after_the_backoff_or_when_the_pdb_opens() {
    let mut scene = Scene::rejected(&json!({})).await;
    assert_eq!(scene.reason(), "Budget");
    assert!(lock(&scene.request)["status"]["interceptors"][0]["expectedFinishTime"].is_null());
    scene.budget(&json!({"currentHealthy": 1}));
    scene.clock.advance(Duration::from_secs(9));
    assert_eq!(scene.calls().await, NONE, "still closed, and before Retry-After");
    scene.clock.advance(Duration::from_secs(1));
    assert!(scene.evicts().await);

    *lock(&scene.eviction) = (201, json!({}));
    scene.budget(&json!({"disruptionsAllowed": 1}));
    assert!(scene.evicts().await);
    assert!(scene.reason().is_null());
}

#[tokio::test(start_paused = true)]
async fn pdb_that_turns_out_not_computable_is_named() {
    let mut scene = Scene::rejected(&json!({"observedGeneration": null})).await;
    assert_eq!(scene.reason(), "BudgetNotObserved");
    scene.budget(&json!({"observedGeneration": null, "conditions": [{
        "type": "DisruptionAllowed", "status": "False", "reason": "SyncFailed", "lastTransitionTime": "1970-01-01T00:16:40Z",
        "message": "daemonsets.apps does not implement the scale subresource",
    }]}));
    scene.calls().await;
    assert_eq!(scene.reason(), "BudgetNotComputable");
}

#[tokio::test(start_paused = true)]
async fn escalation_deletes_the_pod_on_time_with_the_requested_grace_period() {
    let mut scene = Scene::rejected(&json!({})).await;
    let requester = json!({"name": "nodemaintenance.k8s.io", "gracePeriodSeconds": 7, "ignoreBudgetsAfter": "1970-01-01T00:16:45Z"});
    scene.update(&json!({"spec": {"requesters": [requester]}}));
    assert_eq!(scene.calls().await, NONE);
    scene.clock.advance(Duration::from_secs(5));
    assert_eq!(scene.calls().await[..2], ["PATCH status", "DELETE web"]);
    assert_eq!(
        lock(&scene.received)[1].body,
        json!({"gracePeriodSeconds": 7, "preconditions": {"uid": "uid-1"}})
    );
}

#[tokio::test(start_paused = true)]
async fn escalation_that_is_set_in_the_past_ends_the_backoff() {
    let mut scene = Scene::rejected(&json!({})).await;
    let requester = json!({"name": "nodemaintenance.k8s.io", "ignoreBudgetsAfter": "1970-01-01T00:00:01Z"});
    scene.update(&json!({"spec": {"requesters": [requester]}}));
    assert_eq!(
        scene.calls().await,
        ["PATCH status", "DELETE web", "PATCH status"]
    );
}

#[tokio::test(start_paused = true)]
async fn every_last_check_can_keep_a_pod() {
    for (obstacle, expected) in Obstacle::ALL.into_iter().zip([true, false, false]) {
        let mut scene = Scene::new(&json!({}));
        let context = &scene.interceptor.context;
        let status = obstacle.arrange(&context.stores, DAEMON_SET_INTERCEPTOR, context.clock.now());
        scene.update(&json!({"status": status}));
        scene.reach(2000, &json!({}));
        assert_eq!(scene.evicts().await, expected, "{obstacle:?}");
    }
}

/// A `NoExecute` taint will kill both pods, and their hook has made them unready. Their PDB requires one healthy pod.
#[tokio::test(start_paused = true)]
async fn two_unready_pods_do_not_each_rely_on_the_other_to_satisfy_their_pdb() {
    for is_peer_deleted in [false, true] {
        let mut scene = Scene::new(&json!({"status": {"conditions": []}}));
        let requesters = json!([
            {"name": "nodemaintenance.k8s.io"},
            {"name": TAINT_REQUESTER, "deadline": "1970-01-01T01:00:00Z"},
        ]);
        scene.update(&json!({"spec": {"requesters": requesters}}));
        scene.reach(2000, &json!({}));
        scene.budget(&json!({"currentHealthy": 0, "desiredHealthy": 1}));
        let details = json!({"causes": [{"reason": "DisruptionBudget"}]});
        *lock(&scene.eviction) = failure(429, "TooManyRequests", "Cannot evict", details);
        let stores = &scene.interceptor.context.stores;
        let slots = [("web", "uid-1"), ("peer", "uid-2")].map(|(name, uid)| {
            json!({"pod": name, "uid": uid, "phase": "Evicting", "handOverTime": "1970-01-01T00:16:00Z"})
        });
        stores.hooks.put(typed(json!({
            "metadata": {"name": "db", "namespace": "shop", "uid": "db"},
            "spec": {"podSelector": {}, "http": {"port": "80"}},
            "status": {"slots": slots},
        })));
        let peer = pod(&json!({"metadata": {"name": "peer", "uid": "uid-2"}}));
        stores.pods.put(peer.clone());
        stores.requests.put(typed(json!({
            "metadata": {"name": "uid-2", "namespace": "shop"},
            "spec": {"target": {"pod": {"name": "peer", "uid": "uid-2"}}, "requesters": requesters},
        })));
        if is_peer_deleted {
            let request = stores.request_of(&peer).unwrap();
            let evicted = scene
                .interceptor
                .writer
                .evict(&request, &peer, KnownBudgets::default());
            assert_eq!(evicted.await, EvictionOutcome::Accepted);
        }
        let calls = scene.calls().await;
        let has = |call: &str| calls.iter().any(|one| one == call);
        assert!(has("POST eviction"), "{calls:?}");
        assert_eq!(has("DELETE web"), !is_peer_deleted, "{calls:?}");
    }
}
