//! Tests `--surge-unready-delay`: a surged pod is set unready before its eviction, but only if its PDB can spare the pod.

use std::assert_matches;

use drydock_drain::surge::DETACHED_KEY;
use k8s_openapi::api::core::v1::Service;

use super::*;
use crate::cache::stores::Cached as _;
use crate::controllers::evictionrequest::unready::UnreadySettings;

const DELAY: Duration = Duration::from_secs(2);

/// The pods `web-1` and so on with their requests, a PDB, and a fake API that stores the pods' conditions.
struct Surge {
    controller: Controller,
    received: Received,
    clock: Arc<ManualClock>,
    host: Arc<Mutex<Host>>,
}

struct Host {
    pods: Vec<Value>,
    desired_healthy: i32,
    dry_run: (u16, Value),
    may_patch: bool,
    /// Whether a list of pods shows them all as ready, as it would while the patch that sets a pod unready is in flight.
    lists_pods_as_ready: bool,
}

fn surged(number: usize, patch: &Value) -> Value {
    let release = json!({"replicaSet": "web-a", "replicaSetUid": "rs", "requestUid": "er-1", "time": "1970-01-01T00:00:00Z"});
    let mut pod = json!({
        "metadata": {
            "name": format!("web-{number}"), "namespace": "shop", "uid": format!("uid-{number}"),
            "labels": {"app": "web"}, "annotations": {DETACHED_KEY: release.to_string()},
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "d", "controller": true}],
        },
        "spec": {"nodeName": "one", "containers": [{"name": "web"}]},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    });
    merge(&mut pod, patch);
    pod
}

fn request_of(number: usize) -> Value {
    let mut request = request(&evicting());
    let uid = format!("uid-{number}");
    let target = json!({"pod": {"name": format!("web-{number}"), "uid": uid}});
    merge(
        &mut request,
        &json!({"metadata": {"name": uid}, "spec": {"target": target}}),
    );
    request
}

impl Host {
    fn respond(&mut self, request: &ReceivedRequest) -> (u16, Value) {
        let number = |name: &str| name.rsplit('-').next().unwrap().parse::<usize>().unwrap();
        let path: Vec<_> = request.path.split("/shop/").nth(1).unwrap().split('/').collect();
        match path.as_slice() {
            ["poddisruptionbudgets"] => {
                let mut budget = budget("web", 1);
                budget["status"]["desiredHealthy"] = json!(self.desired_healthy);
                (200, json!({"metadata": {}, "items": [budget]}))
            }
            ["pods"] if self.lists_pods_as_ready => {
                let pods: Vec<_> = (1..=self.pods.len()).map(|n| surged(n, &json!({}))).collect();
                (200, json!({"metadata": {}, "items": pods}))
            }
            ["pods"] => (200, json!({"metadata": {}, "items": self.pods})),
            ["pods", name] => (200, self.pods[number(name) - 1].clone()),
            ["pods", _, "status"] if !self.may_patch => failure(403, "Forbidden", "no", json!({})),
            ["pods", name, "status"] => {
                let pod = &mut self.pods[number(name) - 1];
                merge(pod, &request.body);
                (200, pod.clone())
            }
            ["pods", _, "eviction"] if is_dry_run(request) => self.dry_run.clone(),
            ["pods", _, "eviction"] => accepted(),
            [_, name, ..] => {
                let mut stored = request_of(number(name));
                merge(&mut stored, &request.body);
                stored["metadata"]["resourceVersion"] = json!("2");
                (200, stored)
            }
            _ => fixtures::not_found(),
        }
    }
}

fn is_dry_run(request: &ReceivedRequest) -> bool {
    request.body["deleteOptions"]["dryRun"] == json!(["All"])
}

impl Surge {
    /// Three pods, of which the PDB can spare one.
    fn new() -> Self {
        Self::of(&json!({}), &json!({"selector": {"app": "web"}}))
    }

    fn of(pod: &Value, service: &Value) -> Self {
        let pods: Vec<_> = (1..=3).map(|number| surged(number, pod)).collect();
        let stores = Stores {
            requests: Store::synced_with((1..=3).map(|number| cached(&request_of(number))).collect()),
            pods: Store::synced_with(pods.iter().cloned().map(typed).collect()),
            budgets: Store::synced_with(vec![typed(budget("web", 1))]),
            ..empty_stores()
        };
        let host = Arc::new(Mutex::new(Host {
            pods,
            desired_healthy: 2,
            dry_run: accepted(),
            may_patch: true,
            lists_pods_as_ready: false,
        }));
        let (clients, received) = api_double({
            let host = Arc::clone(&host);
            move |request| host.lock().unwrap().respond(request)
        });
        let clock = clock_at(1_000_000);
        let context = context(stores, clients, &clock);
        let mut service: Service =
            typed(json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": service}));
        service.trim();
        let options = Options {
            unready: Some(UnreadySettings {
                delay: DELAY,
                services: Store::synced_with(vec![service]),
            }),
            ..Options::default()
        };
        let queue = Arc::new(WorkQueue::new(
            Arc::clone(&context.clock),
            context.metrics.queue("test"),
        ));
        let (rules, broker, gone_pods, writes) = Default::default();
        Self {
            controller: Controller::new(context, rules, options, queue, broker, gone_pods, writes),
            received,
            clock,
            host,
        }
    }

    /// Reconciles a pod's request, and returns the writes to pods in order. "mark" is the patch that sets a pod unready.
    async fn reconcile(&self, number: usize) -> Vec<&'static str> {
        let key = ("shop".to_owned(), format!("uid-{number}"));
        let outcome = self.controller.reconcile(key).await;
        assert_matches!(outcome, Outcome::Wait(_));
        let received = std::mem::take(&mut *self.received.lock().unwrap());
        let writes = received
            .iter()
            .filter(|request| request.method != "GET" && request.path.contains("/pods/"));
        let name = |request: &ReceivedRequest| match request.last_segment() {
            "status" => "mark",
            _ if is_dry_run(request) => "dry run",
            _ => "evict",
        };
        writes.map(name).collect()
    }

    fn set_ready(&self, number: usize, status: &str) {
        let conditions = json!([{"type": "Ready", "status": status}]);
        self.host.lock().unwrap().pods[number - 1]["status"]["conditions"] = conditions;
    }
}

const NOTHING: [&str; 0] = [];

#[tokio::test]
async fn the_eviction_follows_the_mark_after_the_delay() {
    let surge = Surge::new();
    assert_eq!(surge.reconcile(1).await, ["dry run", "mark"]);
    let ready = surge.host.lock().unwrap().pods[0]["status"]["conditions"][0].clone();
    assert_eq!(
        (&ready["type"], &ready["status"]),
        (&json!("Ready"), &json!("False"))
    );
    surge.clock.advance(DELAY / 2);
    let outcome = surge.controller.reconcile(key()).await;
    assert_eq!(outcome, Outcome::Wait(Some(surge.clock.now() + DELAY / 2)));
    assert_eq!(surge.reconcile(1).await, NOTHING);
    surge.clock.advance(DELAY / 2);
    assert_eq!(surge.reconcile(1).await, ["evict"]);
}

#[tokio::test]
async fn other_pods_are_evicted_at_once() {
    let selects = json!({"selector": {"app": "web"}});
    let pre_stop = json!({"name": "web", "lifecycle": {"preStop": {"sleep": {"seconds": 1}}}});
    for (pod, service) in [
        (json!({"metadata": {"annotations": null}}), &selects),
        (json!({"spec": {"containers": [pre_stop]}}), &selects),
        (json!({"status": {"conditions": null}}), &selects),
        (json!({}), &json!({"selector": {"app": "other"}})),
        (json!({}), &json!({"selector": {}})),
        (
            json!({}),
            &json!({"selector": {"app": "web"}, "publishNotReadyAddresses": true}),
        ),
    ] {
        assert_eq!(
            Surge::of(&pod, service).reconcile(1).await,
            ["evict"],
            "{pod} {service}"
        );
    }
}

#[tokio::test]
async fn under_a_local_traffic_policy_a_pod_is_marked_only_if_another_stays_on_its_node() {
    for policy in ["externalTrafficPolicy", "internalTrafficPolicy"] {
        let of = |value: &str| Surge::of(&json!({}), &json!({"selector": {"app": "web"}, policy: value}));
        assert_eq!(of("Cluster").reconcile(1).await, ["dry run", "mark"]);
        assert_eq!(
            of("Local").reconcile(1).await,
            ["evict"],
            "all three are requested"
        );
        let surge = of("Local");
        surge.controller.context.stores.requests.delete("shop", "uid-2");
        assert_eq!(surge.reconcile(1).await, ["dry run", "mark"]);
    }
}

#[tokio::test]
async fn a_reset_by_the_kubelet_restarts_the_delay_three_times_at_most() {
    let surge = Surge::new();
    for _ in 0..3 {
        assert_eq!(surge.reconcile(1).await, ["dry run", "mark"]);
        surge.clock.advance(DELAY);
        surge.set_ready(1, "True");
    }
    assert_eq!(surge.reconcile(1).await, ["evict"]);
}

#[tokio::test]
async fn a_mark_from_before_a_restart_gets_the_whole_delay() {
    let marked = json!([{"type": "Ready", "status": "False", "reason": "EvictionPending"}]);
    let surge = Surge::new();
    surge.host.lock().unwrap().pods[0]["status"]["conditions"] = marked;
    assert_eq!(surge.reconcile(1).await, ["dry run", "mark"]);
}

#[tokio::test]
async fn a_pod_whose_eviction_would_fail_keeps_serving() {
    let surge = Surge::new();
    surge.host.lock().unwrap().dry_run = blocked_by_budget();
    assert_eq!(surge.reconcile(1).await, ["dry run"]);
}

#[tokio::test]
async fn two_pods_do_not_share_one_allowed_disruption() {
    for lists_pods_as_ready in [false, true] {
        let surge = Surge::new();
        surge.host.lock().unwrap().lists_pods_as_ready = lists_pods_as_ready;
        assert_eq!(surge.reconcile(1).await, ["dry run", "mark"]);
        assert_eq!(surge.reconcile(2).await, ["dry run"]);
        surge.clock.advance(DELAY);
        assert_eq!(surge.reconcile(1).await, ["evict"]);
    }
}

#[tokio::test]
async fn a_marked_pod_stays_if_another_fails_during_the_delay() {
    let surge = Surge::new();
    assert_eq!(surge.reconcile(1).await, ["dry run", "mark"]);
    surge.set_ready(3, "False");
    surge.clock.advance(DELAY);
    assert_eq!(surge.reconcile(1).await, NOTHING);
}

#[tokio::test]
async fn a_request_that_ends_during_the_delay_evicts_nothing_and_frees_the_disruption() {
    let surge = Surge::new();
    assert_eq!(surge.reconcile(1).await, ["dry run", "mark"]);
    surge.controller.context.stores.requests.delete("shop", "uid-1");
    surge.clock.advance(DELAY);
    assert_eq!(surge.reconcile(1).await, NOTHING);
    surge.set_ready(1, "True");
    assert_eq!(surge.reconcile(2).await, ["dry run", "mark"]);
}

#[tokio::test]
async fn without_the_permission_the_pod_is_evicted_as_before() {
    let surge = Surge::new();
    surge.host.lock().unwrap().may_patch = false;
    assert_eq!(surge.reconcile(1).await, ["dry run", "mark", "evict"]);
}
