//! A lookup of interceptors that has no answer neither starts nor cancels an eviction.

use drydock_drain::busy::SAFE_TO_EVICT;

use super::*;

const CONDITION: &str = "pod.metadata.name == 'ci'";

/// Delivers an informer's initial list.
fn list<K: Object>(informer: &mut Informer<K>, specs: &[Value]) {
    informer.deliver(Event::Init);
    for spec in specs {
        let metadata = json!({"name": "own", "namespace": "shop", "uid": "own"});
        informer.deliver(Event::InitApply(typed(
            json!({"metadata": metadata, "spec": spec}),
        )));
    }
    informer.deliver(Event::InitDone);
}

fn list_wait_hook(world: &mut World) {
    let hook = json!({"podSelector": {}, "when": CONDITION, "wait": {}});
    list(&mut world.registry.informers.hooks, &[hook]);
}

fn list_rule(world: &mut World) {
    let conditions = json!([{"name": "ci", "expression": CONDITION}]);
    let rule = json!({"interceptorName": "own.example.com", "podSelector": {"matchExpressions": [{"key": "a", "operator": "DoesNotExist"}]}, "matchConditions": conditions});
    list(&mut world.registry.informers.interceptors, &[rule]);
}

/// A drain with these options, of a node with the busy, unmanaged pod `ci`.
fn busy_node(options: &Value) -> World {
    let world = World::with_nodes(&["one"]);
    world.add_pod("ci", "one");
    let busy = json!({
        "metadata": {"annotations": {SAFE_TO_EVICT: "false"}}, "spec": {"restartPolicy": "Never"},
        "status": {"containerStatuses": [{"state": {"running": {}}}]},
    });
    world.write(PODS, "ci", &busy);
    world.drain("m", options);
    world
}

/// Whether the controller has withdrawn from a request since its start.
fn has_withdrawn(world: &World) -> bool {
    let received = world.received.lock().unwrap();
    let mut writes = received
        .iter()
        .filter(|one| one.method == "PATCH" && one.path.contains(REQUESTS));
    writes.any(|one| one.body["spec"]["requesters"][0].is_null())
}

#[tokio::test(start_paused = true)]
async fn a_failed_lookup_starts_no_eviction_and_after_a_restart_cancels_none() {
    for (options, list_sources) in [
        (
            json!({"busyPodTimeoutSeconds": 600}),
            list_wait_hook as fn(&mut World),
        ),
        (
            json!({"unmanagedPods": null, "busyPodTimeoutSeconds": 0}),
            list_rule,
        ),
    ] {
        let mut world = busy_node(&options);
        list_sources(&mut world);
        world.api.lock().unwrap().unreadable = Some(PODS);
        world.settle().await;
        assert!(world.requested().is_empty(), "{options}");
        world.api.lock().unwrap().unreadable = None;
        world.settle().await;
        assert_eq!(world.requested(), ["ci"], "{options}");

        let mut world = World::start(world.api, world.clock);
        list_sources(&mut world);
        world.api.lock().unwrap().unreadable = Some(PODS);
        world.settle().await;
        assert!(!has_withdrawn(&world), "{options}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_stays_until_the_hooks_are_listed_and_its_wait_hook_is_known_to_be_gone() {
    let mut world = busy_node(&json!({"busyPodTimeoutSeconds": 600}));
    list_wait_hook(&mut world);
    world.settle().await;
    assert_eq!(world.requested(), ["ci"]);

    let mut world = World::start(world.api, world.clock);
    world.settle().await;
    assert!(!has_withdrawn(&world));
    list(&mut world.registry.informers.hooks, &[]);
    world.settle().await;
    assert!(has_withdrawn(&world));
}

#[tokio::test(start_paused = true)]
async fn only_a_hook_with_an_action_or_an_interceptor_for_that_pod_lifts_its_protection() {
    let some = json!({"matchExpressions": [{"key": "a", "operator": "DoesNotExist"}]});
    let rule =
        |selector: &Value| vec![json!({"interceptorName": "own.example.com", "podSelector": selector})];
    let hook = |field: &str| vec![json!({"podSelector": {}, field: {}})];
    for (rules, hooks, named, is_lifted) in [
        (vec![], hook("group"), "", false),
        (vec![], hook("wait"), "", true),
        (rule(&Value::Null), vec![], "", false),
        (rule(&json!({})), vec![], "", false),
        (rule(&some), vec![], "", true),
        (rule(&Value::Null), vec![], "own.example.com", true),
        (vec![], vec![], "own.example.com", true),
        (vec![], vec![], "deployment.apps.k8s.io", false),
    ] {
        let mut world = busy_node(&json!({"unmanagedPods": null, "busyPodTimeoutSeconds": 0}));
        let annotations = json!({drydock_machinery::interceptors::LIST_ANNOTATION: named});
        world.write(PODS, "ci", &json!({"metadata": {"annotations": annotations}}));
        list(&mut world.registry.informers.interceptors, &rules);
        list(&mut world.registry.informers.hooks, &hooks);
        world.settle().await;
        assert_eq!(
            !world.requested().is_empty(),
            is_lifted,
            "{rules:?} {hooks:?} {named}"
        );
    }
}
