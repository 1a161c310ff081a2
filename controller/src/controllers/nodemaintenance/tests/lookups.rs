//! A lookup of interceptors that has no answer neither starts nor cancels an eviction.

use drydock_drain::pods::busy::SAFE_TO_EVICT;

use super::*;

const CONDITION: &str = "pod.metadata.name == 'ci'";

/// Delivers an informer's initial list.
fn list<K: Object>(informer: &mut Informer<K>, specs: &[Value]) {
    informer.deliver(Event::Init);
    for spec in specs {
        let metadata = match spec["interceptorName"].as_str() {
            Some(name) => json!({"name": name, "uid": "own"}),
            None => json!({"name": "own", "namespace": "shop", "uid": "own"}),
        };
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
    let rule = json!({"interceptorName": "own.example.com", "podSelector": {"matchExpressions": [{"key": "a", "operator": "DoesNotExist"}]}, "matchConditions": conditions, "onFailure": "Block"});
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
async fn only_a_blocking_hook_or_interceptor_for_that_pod_lifts_its_protection() {
    let (some, all) = (
        json!({"matchExpressions": [{"key": "a", "operator": "DoesNotExist"}]}),
        json!({}),
    );
    let own = "own.example.com";
    let rule = |selector: &Value, policy: Option<&str>| {
        vec![json!({"interceptorName": own, "podSelector": selector, "onFailure": policy})]
    };
    let hook = |selector: &Value, mut spec: Value| {
        spec["podSelector"] = selector.clone();
        vec![spec]
    };
    let (block, http) = (Some("Block"), json!({"port": "admin"}));
    let call = |policy: Option<&str>| hook(&some, json!({"http": http, "onFailure": policy}));
    // The last column has what the blocker names as missing; `None` if the pod's eviction is requested.
    for (rules, hooks, named, missing) in [
        (
            vec![],
            hook(&some, json!({"group": {}})),
            "",
            Some("no wait, http or job"),
        ),
        (
            vec![],
            hook(&some, json!({"wait": {}})),
            "",
            Some("onFailure: Block"),
        ),
        (
            vec![],
            hook(&some, json!({"wait": {}, "onFailure": block})),
            "",
            None,
        ),
        (vec![], call(block), "", None),
        (vec![], call(None), "", Some("onFailure: Block")),
        (
            vec![],
            hook(&some, json!({"http": http, "onFailure": "Continue"})),
            "",
            Some("onFailure: Block"),
        ),
        (
            vec![],
            hook(&all, json!({"http": http})),
            "",
            Some("empty podSelector"),
        ),
        (
            vec![],
            hook(&some, json!({"http": http, "when": "true"})),
            "",
            Some("has a when"),
        ),
        (rule(&Value::Null, block), vec![], "", Some("No controller")),
        (rule(&all, block), vec![], "", Some("empty podSelector")),
        (rule(&some, None), vec![], "", Some("onFailure: Block")),
        (rule(&some, block), hook(&all, json!({"wait": {}})), "", None),
        (rule(&Value::Null, block), vec![], own, None),
        (rule(&Value::Null, None), vec![], own, Some("onFailure: Block")),
        (vec![], vec![], own, Some("no EvictionInterceptor")),
        (vec![], vec![], "deployment.apps.k8s.io", Some("No controller")),
    ] {
        let mut world = busy_node(&json!({"unmanagedPods": null, "busyPodTimeoutSeconds": 0}));
        let annotations = json!({drydock_machinery::interceptors::LIST_ANNOTATION: named});
        world.write(PODS, "ci", &json!({"metadata": {"annotations": annotations}}));
        list(&mut world.registry.informers.interceptors, &rules);
        list(&mut world.registry.informers.hooks, &hooks);
        world.settle().await;
        let case = format!("{rules:?} {hooks:?} {named}");
        assert_eq!(world.requested().is_empty(), missing.is_some(), "{case}");
        let blockers = world.get(MAINTENANCES, "m")["status"]["blockers"].to_string();
        assert!(
            blockers.contains(missing.unwrap_or_default()),
            "{case}: {blockers}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_is_newer_than_the_request_lifts_no_protection() {
    for (interceptor, is_withdrawn) in [
        (drydock_client::evictionhook::interceptor_name("own"), false),
        ("other.example.com".to_owned(), true),
    ] {
        let mut world = busy_node(&json!({"unmanagedPods": null, "busyPodTimeoutSeconds": 0}));
        let selector = json!({"matchExpressions": [{"key": "a", "operator": "DoesNotExist"}]});
        let hook = json!({"podSelector": selector, "wait": {}, "onFailure": "Block"});
        list(&mut world.registry.informers.interceptors, &[]);
        list(&mut world.registry.informers.hooks, &[hook]);
        world.settle().await;
        assert_eq!(world.requested(), ["ci"]);
        let status = json!({"status": {"targetInterceptors": [{"name": interceptor}]}});
        let request = world.get(PODS, "ci")["metadata"]["uid"].take();
        world.write(REQUESTS, request.as_str().unwrap(), &status);
        world.run_for(15).await;
        assert_eq!(has_withdrawn(&world), is_withdrawn, "{interceptor}");
    }
}
