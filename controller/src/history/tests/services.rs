//! Outages in which a Service loses its last ready endpoint, while its workload need not lose its last replica.

use std::assert_matches;

use drydock_drain::history::Harm;
use drydock_machinery::clock::Clock as _;

use super::*;
use crate::runtime::informer::Watch as _;

const PRIMARY: &str = "db-0";

/// A member of the StatefulSet `db`.
fn member(name: &str, role: &str, patch: &Value) -> Value {
    let owner = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "db", "controller": true});
    let labels = json!({"app": "db", "pod": name, "role": role});
    let mut pod = json!({"metadata": {"labels": labels, "ownerReferences": [owner]}});
    merge(&mut pod, patch);
    pod
}

fn evicted() -> Value {
    json!({"status": {"conditions": [{"type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI"}]}})
}

fn service(name: &str, spec: &Value) -> k8s_openapi::api::core::v1::Service {
    typed(json!({"metadata": {"namespace": "shop", "name": name}, "spec": spec}))
}

impl World {
    /// `db-0` and `db-1` on a cordoned node, behind these Services.
    fn database(services: &[(&str, Value)]) -> (Self, Arc<Observer>, Clients) {
        let mut world = Self::new(&Value::Null);
        let (observer, clients) = (world.start(&[]), world.clients.clone());
        world.set(PRIMARY, "primary");
        for (name, spec) in services {
            world.replicas[0]
                .0
                .services
                .deliver(Event::Apply(service(name, spec)));
        }
        world.set("db-1", "replica");
        let node = json!({
            "metadata": {"name": "one"}, "spec": {"unschedulable": true},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]},
        });
        world.replicas[0].0.nodes.deliver(Event::Apply(typed(node)));
        (world, observer, clients)
    }

    fn set(&mut self, name: &str, role: &str) {
        self.deliver(Event::Apply, name, &member(name, role, &json!({})));
    }

    fn evict(&mut self, name: &str, role: &str) {
        self.deliver(Event::Delete, name, &member(name, role, &evicted()));
    }

    /// The request of the primary, whose hook is running or has completed now.
    fn hook(&mut self, has_completed: bool) {
        let (name, now) = (
            drydock_client::evictionhook::interceptor_name("db"),
            self.clock.now(),
        );
        let report =
            json!({"name": name, "activationTime": now, "completionTime": has_completed.then_some(now)});
        self.replicas[0].0.requests.deliver(Event::Apply(typed(json!({
            "metadata": {"namespace": "shop", "name": PRIMARY, "uid": "r"},
            "spec": {"target": {"pod": {"name": PRIMARY, "uid": PRIMARY}}},
            "status": {"targetInterceptors": [{"name": name}], "activeInterceptors": [name], "interceptors": [report]},
        }))));
    }

    fn harms(&self) -> Vec<Harm> {
        self.history()
            .drains
            .into_iter()
            .flat_map(|drain| drain.harms)
            .collect()
    }

    /// The Services and the length of each outage, all of which must be confirmed.
    fn gaps(&self) -> Vec<(String, Option<i64>)> {
        let gap = |harm: Harm| {
            assert!(
                harm.effect == WorkloadEffect::Down && !harm.is_unconfirmed,
                "{harm:?}"
            );
            let seconds = harm.until.map(|end| end.duration_since(harm.since).as_secs());
            (Vec::from_iter(harm.services).join(" "), seconds)
        };
        self.harms().into_iter().map(gap).collect()
    }
}

fn selector(key: &str, value: &str) -> Value {
    json!({"selector": {"app": "db", key: value}})
}

/// The sum of a metric over its causes.
fn total(observer: &Observer, name: &str) -> u64 {
    let page = observer.context.metrics.render();
    let samples = page
        .lines()
        .filter(|line| line.starts_with(&format!("drydock_controller_{name}_total{{")));
    samples
        .map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap())
        .sum()
}

#[tokio::test]
async fn a_namespace_has_a_series_before_its_first_outage_and_until_its_deletion() {
    let (mut world, observer, clients) = World::database(&[("primary", selector("pod", PRIMARY))]);
    let seconds = |namespace: &str| {
        let series = format!(
            "drydock_controller_namespace_outage_seconds_total{{workload_namespace=\"{namespace}\"}} "
        );
        let page = observer.context.metrics.render();
        page.lines()
            .find_map(|line| line.strip_prefix(&series)?.parse::<u64>().ok())
    };
    let namespace = |name: &str| typed(json!({"metadata": {"name": name}}));
    for name in ["shop", "wiki"] {
        world.replicas[0]
            .0
            .namespaces
            .deliver(Event::Apply(namespace(name)));
    }
    assert_eq!(["shop", "wiki"].map(seconds), [Some(0), Some(0)]);
    let mut recorder = recorder(&observer, &clients).await;
    world.evict(PRIMARY, "primary");
    world.pass(7, Some(&mut recorder)).await;
    world.set(PRIMARY, "primary");
    world.pass(3, Some(&mut recorder)).await;
    assert_eq!(["shop", "wiki"].map(seconds), [Some(7), Some(0)]);
    world.replicas[0]
        .0
        .namespaces
        .deliver(Event::Delete(namespace("wiki")));
    assert_eq!(["shop", "wiki"].map(seconds), [Some(7), None]);
}

#[tokio::test]
async fn a_service_that_loses_its_last_endpoint_is_an_outage_of_the_workload() {
    let headless = json!({"selector": {"pod": PRIMARY}, "clusterIP": "None"});
    let (own, other) = (selector("pod", PRIMARY), selector("pod", "db-1"));
    for (services, expected) in [
        (
            vec![("primary", own.clone()), ("all", selector("app", "db"))],
            vec![("primary".to_owned(), Some(7))],
        ),
        (vec![("headless", headless), ("manual", json!({}))], vec![]),
        (vec![("db-0", own), ("db-1", other)], vec![]),
    ] {
        let (mut world, observer, clients) = World::database(&services);
        let mut recorder = recorder(&observer, &clients).await;
        world.evict(PRIMARY, "primary");
        world.pass(7, Some(&mut recorder)).await;
        world.set(PRIMARY, "primary");
        world.pass(3, Some(&mut recorder)).await;
        assert_eq!(world.gaps(), expected);
        let count = u64::try_from(expected.len()).unwrap();
        assert_eq!(
            [total(&observer, "outages"), total(&observer, "outage_seconds")],
            [count, 7 * count]
        );
    }
}

#[tokio::test]
async fn an_outage_ends_when_the_service_selects_another_pod_or_is_deleted() {
    let moved = service("primary", &selector("pod", "db-1"));
    for event in [Event::Apply(moved.clone()), Event::Delete(moved)] {
        let (mut world, observer, clients) = World::database(&[("primary", selector("pod", PRIMARY))]);
        let mut recorder = recorder(&observer, &clients).await;
        world.evict(PRIMARY, "primary");
        world.pass(4, Some(&mut recorder)).await;
        assert_eq!(world.gaps(), [("primary".to_owned(), None)]);
        world.replicas[0].0.services.deliver(event);
        world.pass(3, Some(&mut recorder)).await;
        assert_matches!(world.gaps()[..], [(_, Some(4..=5))], "{:?}", world.gaps());
    }
}

#[tokio::test]
async fn an_outage_outlasts_the_return_of_a_replica_that_the_service_does_not_select() {
    let (mut world, observer, clients) = World::database(&[("primary", selector("pod", PRIMARY))]);
    let mut recorder = recorder(&observer, &clients).await;
    world.evict("db-1", "replica");
    world.evict(PRIMARY, "primary");
    world.deliver(Event::Apply, "db-1", &member("db-1", "replica", &pending()));
    world.pass(5, Some(&mut recorder)).await;
    world.set("db-1", "replica");
    world.pass(15, Some(&mut recorder)).await;
    world.set(PRIMARY, "primary");
    world.pass(3, Some(&mut recorder)).await;
    assert_eq!(world.gaps(), [("primary".to_owned(), Some(20))]);
    assert_eq!(
        [total(&observer, "outages"), total(&observer, "outage_seconds")],
        [1, 20]
    );
}

#[tokio::test]
async fn the_pod_of_a_daemon_set_is_recorded_only_if_it_was_the_last_endpoint() {
    let (mut world, observer, clients) =
        World::database(&[("ingress", json!({"selector": {"app": "ingress"}}))]);
    let mut recorder = recorder(&observer, &clients).await;
    let owner = json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "ingress", "uid": "d", "controller": true});
    let mut pod = json!({"metadata": {"labels": {"app": "ingress"}, "ownerReferences": [owner]}});
    for name in ["a", "b"] {
        world.deliver(Event::Apply, name, &pod);
    }
    merge(&mut pod, &evicted());
    world.deliver(Event::Delete, "a", &pod);
    world.pass(4, Some(&mut recorder)).await;
    assert_eq!(world.history().drains, []);
    world.deliver(Event::Delete, "b", &pod);
    world.pass(4, Some(&mut recorder)).await;
    assert_eq!(world.gaps(), [("ingress".to_owned(), None)]);
    let harm = &world.harms()[0];
    assert_eq!((&*harm.workload.kind, &*harm.pod), ("DaemonSet", "b"));
    assert!(harm.cause().starts_with("Service ingress lost its last endpoint"));
}

#[tokio::test]
async fn a_gap_is_no_outage_if_another_pod_ends_it_soon_after_a_completed_hook() {
    for (has_completed, successor, seconds, is_outage) in [
        (true, "db-1", 9, false),
        (true, "db-1", 12, true),
        (true, PRIMARY, 3, true),
        (false, "db-1", 3, true),
    ] {
        let (mut world, observer, clients) = World::database(&[("primary", selector("role", "primary"))]);
        let mut recorder = recorder(&observer, &clients).await;
        world.hook(has_completed);
        world.evict(PRIMARY, "primary");
        world.pass(seconds, Some(&mut recorder)).await;
        assert_eq!(world.harms()[0].is_unconfirmed, has_completed && seconds < 10);
        world.set(successor, "primary");
        world.pass(3, Some(&mut recorder)).await;
        let outage = ("primary".to_owned(), i64::try_from(seconds).ok());
        assert_eq!(world.gaps(), Vec::from_iter(is_outage.then_some(outage)));
        assert_eq!(total(&observer, "outages"), u64::from(is_outage));
    }
}

#[tokio::test]
async fn a_gap_during_a_hook_counts_if_it_is_long_or_the_hook_does_not_complete() {
    for (seconds, has_completed, is_outage) in [(3, true, false), (3, false, true), (70, true, true)] {
        let (mut world, observer, clients) = World::database(&[("primary", selector("role", "primary"))]);
        let mut recorder = recorder(&observer, &clients).await;
        world.hook(false);
        world.set(PRIMARY, "replica");
        world.pass(seconds, Some(&mut recorder)).await;
        world.set("db-1", "primary");
        world.pass(20, Some(&mut recorder)).await;
        assert_eq!(world.outages()[0].2, Outcome::Relabeled);
        if has_completed {
            world.hook(true);
        } else {
            let request = typed(json!({"metadata": {"namespace": "shop", "name": PRIMARY}}));
            world.replicas[0].0.requests.deliver(Event::Delete(request));
        }
        world.pass(3, Some(&mut recorder)).await;
        assert_eq!(
            world.gaps().len(),
            usize::from(is_outage),
            "{seconds} {has_completed}"
        );
    }
}

#[tokio::test]
async fn the_next_recorder_counts_only_the_rest_of_an_outage() {
    let (mut world, observer, clients) = World::database(&[("primary", selector("pod", PRIMARY))]);
    let mut first = recorder(&observer, &clients).await;
    world.evict(PRIMARY, "primary");
    world.pass(10, Some(&mut first)).await;
    let cancel = CancellationToken::new();
    cancel.cancel();
    first.run(&LeaseFence::open(), &cancel).await;
    let mut second = recorder(&observer, &clients).await;
    world.pass(5, Some(&mut second)).await;
    world.set(PRIMARY, "primary");
    world.pass(3, Some(&mut second)).await;
    assert_eq!(
        [total(&observer, "outages"), total(&observer, "outage_seconds")],
        [1, 15]
    );
}

#[tokio::test(start_paused = true)]
async fn the_history_goes_on_without_services_and_says_so() {
    let (mut world, observer, clients) = World::database(&[]);
    let mut recorder = recorder(&observer, &clients).await;
    let services = &observer.context.stores.services;
    services.state().failed_with(Some(403), "forbidden".to_owned());
    tokio::time::advance(crate::runtime::informer::watch_health::READY_GRACE).await;
    world.evict(PRIMARY, "primary");
    world.evict("db-1", "replica");
    world.deliver(Event::Apply, "db-1", &member("db-1", "replica", &pending()));
    world.pass(4, Some(&mut recorder)).await;
    assert_eq!((observer.why_cannot_record(), world.gaps().len()), (None, 1));
    assert!(world.history().lacks_services && world.history().are_services_forbidden);
    services
        .state()
        .failed_with(None, "connection refused".to_owned());
    world.pass(3, Some(&mut recorder)).await;
    assert!(world.history().lacks_services && !world.history().are_services_forbidden);
    services.state().delivered();
    world.pass(3, Some(&mut recorder)).await;
    let history = world.history();
    assert!(!history.lacks_services && history.lacked_services_until.is_some());
}

#[tokio::test]
async fn a_bypassed_interceptor_interrupts_its_workload_however_it_is_declared() {
    let rule = |app: &str, conditions: Value| {
        let spec = json!({"interceptorName": "db.example.com", "podSelector": {"matchLabels": {"app": app}}, "matchConditions": conditions});
        Some(json!({"metadata": {"name": "db"}, "spec": spec}))
    };
    let annotated = |name: &str| json!({"metadata": {"annotations": {drydock_machinery::interceptors::LIST_ANNOTATION: name}}});
    for (rule, patch, is_interrupted) in [
        (rule("db", json!([])), json!({}), true),
        (
            rule("db", json!([{"name": "c", "expression": "true"}])),
            json!({}),
            true,
        ),
        (rule("web", json!([])), json!({}), false),
        (None, annotated("db.example.com"), true),
        (
            None,
            json!({"spec": {"evictionInterceptors": [{"name": "db.example.com"}]}}),
            true,
        ),
        (None, annotated("deployment.apps.k8s.io"), false),
    ] {
        let (mut world, observer, clients) = World::database(&[]);
        let mut recorder = recorder(&observer, &clients).await;
        if let Some(rule) = &rule {
            world.replicas[0]
                .0
                .interceptors
                .deliver(Event::Apply(typed(rule.clone())));
        }
        for event in [Event::Apply, Event::Delete] {
            world.deliver(event, PRIMARY, &member(PRIMARY, "primary", &patch));
        }
        world.pass(4, Some(&mut recorder)).await;
        let harms: Vec<_> = world
            .harms()
            .iter()
            .map(|harm| (harm.effect, harm.cause()))
            .collect();
        let cause = "not protected: the pod was deleted, not evicted; its interceptor was not run";
        let expected = is_interrupted.then(|| (WorkloadEffect::Interrupted, cause.to_owned()));
        assert_eq!(harms, Vec::from_iter(expected), "{rule:?} {patch}");
    }
}
