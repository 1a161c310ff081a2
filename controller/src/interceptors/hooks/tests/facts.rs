//! Tests that an EvictionHook does not take too many pods out of service. The tests start from API objects, so they cover both
//! the decision and the code that builds the decision's input.

use clap::{Args, Command, FromArgMatches};

use super::*;
use crate::cache::hooks::intercepts;
use crate::interceptors::workloads::objects::{ReplicaSet, Slim};
use crate::interceptors::workloads::register::Flags;
use crate::registry::{Register, Registry};

/// Requests the eviction of `db-0`, reconciles, and returns whether the hook's Job is created.
async fn starts(scene: &mut Scene, request: &Value) -> bool {
    let _verdict = scene.request("db-0", &[DB], request).await;
    scene.reconcile("db").await.contains(&"POST jobs".to_owned())
}

/// Requests the eviction of `db-0`, reconciles, and returns whether the hook lets the eviction proceed.
async fn passes(scene: &mut Scene, request: &Value) -> bool {
    let mut verdict = scene.request("db-0", &[DB], request).await;
    scene.reconcile("db").await;
    verdict.try_recv().is_ok()
}

fn one_at_a_time(slots: &[Value]) -> Scene {
    let scene = Scene::new();
    scene.hook(
        "db",
        &json!({"spec": {"group": {"maxUnavailable": 1}}, "status": {"slots": slots}}),
    );
    scene
}

/// A registry with the workload interceptors, configured by their default flags.
fn workload_registry(scene: &Scene) -> Registry {
    let mut registry = crate::fixtures::registry(&scene.reconciler.runner.context.clients);
    let defaults = Flags::augment_args(Command::new("test")).get_matches_from(["test"]);
    Flags::from_arg_matches(&defaults)
        .unwrap()
        .register(&mut registry);
    registry
}

fn ignoring_budgets_after(second: i64) -> Value {
    json!({"spec": {"requesters": [{"name": "a.example.com", "ignoreBudgetsAfter": at(second)}]}})
}

/// The request of `db-1` when all its interceptors are done.
fn evicting_sibling() -> Value {
    json!({
        "metadata": {"name": "db-1", "namespace": "shop", "uid": "of-db-1", "resourceVersion": "1"},
        "spec": {"requesters": [{"name": "a.example.com"}]},
        "status": {
            "targetInterceptors": [{"name": DB}, {"name": IMPERATIVE_EVICTION}],
            "activeInterceptors": [IMPERATIVE_EVICTION],
        },
    })
}

fn slot_of_sibling() -> Value {
    slot(&json!({"pod": "db-1", "uid": "db-1", "requestUID": "of-db-1", "phase": "Evicting", "job": null}))
}

#[tokio::test]
async fn a_closed_pdb_holds_the_job_until_pdbs_are_ignored() {
    for (after, expected) in [(NOW + 3600, false), (NOW + 1, false), (NOW, true)] {
        let mut scene = Scene::new();
        scene.budget("pdb", 2, 2);
        assert_eq!(
            starts(&mut scene, &ignoring_budgets_after(after)).await,
            expected,
            "{after}"
        );
    }
}

#[tokio::test]
async fn an_invalid_hook_holds_the_pod_until_pdbs_are_ignored_and_under_block_for_longer() {
    for (policy, after, expected) in [
        ("Retry", NOW + 1, false),
        ("Retry", NOW, true),
        ("Block", NOW, false),
    ] {
        let mut scene = Scene::new();
        let selector = json!({"matchExpressions": [{"key": "app", "operator": "Resembles"}]});
        scene.hook(
            "db",
            &json!({"spec": {"podSelector": selector, "onFailure": policy}}),
        );
        let pod = scene.stores.pods.get("shop", "db-0").unwrap();
        assert!(intercepts(&scene.stores.selectors, &scene.stored("db"), &pod));
        assert_eq!(
            passes(&mut scene, &ignoring_budgets_after(after)).await,
            expected,
            "{after}"
        );
    }
}

#[tokio::test]
async fn no_slot_is_taken_if_the_pdb_has_closed_or_changed_since_it_was_cached() {
    for (change, expected) in [
        (json!({}), true),
        (json!({"status": {"disruptionsAllowed": 0}}), false),
        (
            json!({"metadata": {"generation": 2}, "status": {"observedGeneration": 1}}),
            false,
        ),
    ] {
        let mut scene = Scene::new();
        scene.budget("pdb", 2, 1);
        scene.change(PDB, &change);
        assert_eq!(starts(&mut scene, &json!({})).await, expected, "{change}");
        assert_eq!(
            slots(&scene.stored("db")).len(),
            usize::from(expected),
            "{change}"
        );
    }
}

#[tokio::test]
async fn a_member_that_is_down_holds_the_next() {
    for (sibling, expected) in [
        (json!({}), true),
        (json!({"status": {"conditions": []}}), false),
        (json!({"status": {"phase": "Pending", "conditions": []}}), false),
        (json!({"metadata": {"deletionTimestamp": at(NOW)}}), false),
        (
            json!({"metadata": {"labels": {"app": "other"}}, "status": {"conditions": []}}),
            true,
        ),
    ] {
        let mut scene = one_at_a_time(&[]);
        scene.pod("db-1", &sibling);
        assert_eq!(starts(&mut scene, &json!({})).await, expected, "{sibling}");
    }
}

#[tokio::test]
async fn a_ready_member_that_is_being_evicted_without_a_slot_holds_the_next() {
    let mut scene = one_at_a_time(&[]);
    scene.stores.requests.put(typed(evicting_sibling()));
    assert!(!starts(&mut scene, &json!({})).await);
}

#[tokio::test]
async fn a_member_that_its_owner_has_not_created_holds_the_next() {
    for (replicas, expected) in [(2, true), (3, false)] {
        let mut scene = one_at_a_time(&[]);
        let mut registry = workload_registry(&scene);
        registry.watch::<Slim<ReplicaSet>>().store().put(typed(json!({
            "metadata": {"name": "db-a", "namespace": "shop", "uid": "rs"}, "spec": {"replicas": replicas},
        })));
        scene.reconciler.replicas = registry.shared();
        assert_eq!(starts(&mut scene, &json!({})).await, expected, "{replicas}");
    }
}

#[tokio::test]
async fn a_detached_pod_and_its_sibling_on_the_same_node_each_get_their_own_surge_prediction() {
    let mut scene = Scene::new();
    let mut registry = workload_registry(&scene);
    scene.reconciler.replicas = registry.shared();
    // No Deployment is cached, so a surge is predicted only for `db-0`, which is already detached from its ReplicaSet.
    scene.pod("db-0", &detached(None));
    let order = [DB, DEPLOYMENT_INTERCEPTOR];
    let _first = scene.request("db-0", &order, &json!({})).await;
    let _second = scene.request("db-1", &order, &json!({})).await;
    let members = scene.members();
    let surges: Vec<_> = members.iter().map(|one| one.request.will_surge).collect();
    assert_eq!(surges, [true, false]);
}

#[tokio::test]
async fn an_unready_pod_of_an_operator_counts_unless_it_can_finish_and_has_no_probe() {
    let owner = json!({"apiVersion": "example.com/v1", "kind": "Database", "name": "db", "uid": "o", "controller": true});
    let probed = json!([{"name": "db", "readinessProbe": {"tcpSocket": {"port": 2379}}}]);
    for (spec, expected) in [
        (json!({"restartPolicy": "Always"}), false),
        (json!({"restartPolicy": "Never", "containers": probed}), false),
        (json!({"restartPolicy": "Never"}), true),
    ] {
        let mut scene = Scene::new();
        scene.pod(
            "db-1",
            &json!({"metadata": {"ownerReferences": [owner]}, "spec": spec, "status": {"conditions": []}}),
        );
        assert_eq!(starts(&mut scene, &json!({})).await, expected, "{spec}");
    }
}

#[tokio::test]
async fn a_member_that_is_down_holds_those_of_other_zones() {
    for (zone, expected) in [("a", true), ("b", false)] {
        let mut scene = Scene::new();
        scene.hook(
            "db",
            &json!({"spec": {"group": {"topologyKey": "zone", "maxUnavailable": 2}}}),
        );
        for (name, zone) in [("one", "a"), ("two", zone)] {
            let node = json!({"metadata": {"name": name, "labels": {"zone": zone}}});
            scene.stores.nodes.put(typed(node));
        }
        scene.pod(
            "db-1",
            &json!({"spec": {"nodeName": "two"}, "status": {"conditions": []}}),
        );
        assert_eq!(starts(&mut scene, &json!({})).await, expected, "{zone}");
    }
}

#[tokio::test]
async fn a_slot_whose_pod_is_not_cached_stays_taken_while_its_request_is_open() {
    for is_open in [true, false] {
        let mut scene = one_at_a_time(&[slot_of_sibling()]);
        scene.stores.pods.delete("shop", "db-1");
        if is_open {
            scene.stores.requests.put(typed(evicting_sibling()));
        }
        assert_eq!(starts(&mut scene, &json!({})).await, !is_open);
    }
}

#[tokio::test]
async fn a_slot_whose_request_is_not_cached_stays_taken_if_the_api_shows_the_eviction() {
    let terminating = json!({"metadata": {"name": "db-1", "uid": "db-1", "deletionTimestamp": at(NOW)}});
    for (path, object, expected) in [
        ("evictionrequests/db-1", not_found().1, true),
        ("evictionrequests/db-1", evicting_sibling(), false),
        ("pods/db-1", terminating, false),
    ] {
        let mut scene = one_at_a_time(&[slot_of_sibling()]);
        let object = scene.serve(path, object);
        assert_eq!(starts(&mut scene, &json!({})).await, expected, "{object}");
    }
}

#[tokio::test]
async fn a_wait_ends_only_if_the_api_shows_the_pod_as_idle() {
    let in_state =
        |state: &str| json!({"metadata": {"name": "db-0", "uid": "db-0", "labels": {"state": state}}});
    for (current, expected) in [
        (in_state("idle"), true),
        (in_state("busy"), false),
        (failure(500, "InternalError", "down", json!({})).1, false),
    ] {
        let mut scene = Scene::new();
        let wait = json!({"until": "pod.metadata.labels.state == 'idle'"});
        scene.hook("db", &json!({"spec": {"job": null, "wait": wait}}));
        scene.pod("db-0", &in_state("idle"));
        let current = scene.serve("pods/db-0", current);
        assert_eq!(passes(&mut scene, &json!({})).await, expected, "{current}");
    }
}

#[tokio::test]
async fn a_member_that_returned_after_its_eviction_counts_if_the_api_shows_it() {
    let alive = json!({"metadata": {"name": "db-1", "uid": "db-1"}});
    let terminating = patched(
        alive.clone(),
        &json!({"metadata": {"deletionTimestamp": at(NOW)}}),
    );
    for (age, current, counts) in [
        (61, &alive, true),
        (59, &alive, false),
        (61, &terminating, false),
        (61, &not_found().1, false),
    ] {
        let mut scene = one_at_a_time(&[]);
        scene.pod("db-1", &json!({"status": {"conditions": []}}));
        scene.serve("pods/db-1", current.clone());
        let evicted = json!({"type": "Evicted", "status": "True", "lastTransitionTime": at(NOW - age)});
        let request = patched(evicting_sibling(), &json!({"status": {"conditions": [evicted]}}));
        scene.stores.requests.put(typed(request));
        // If the unready `db-1` counts, it uses up the group's `maxUnavailable` of 1.
        assert_eq!(starts(&mut scene, &json!({})).await, !counts, "{age} {current}");
    }
}

#[tokio::test]
async fn a_pod_that_opts_in_and_its_sibling_each_get_their_own_surge_prediction() {
    let mut scene = Scene::new();
    let mut registry = workload_registry(&scene);
    let owner =
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "db", "uid": "d", "controller": true});
    registry.watch::<Slim<ReplicaSet>>().store().put(typed(json!({
        "metadata": {"name": "db-a", "namespace": "shop", "uid": "rs", "ownerReferences": [owner]}, "spec": {"replicas": 2},
    })));
    registry
        .watch::<Slim<drydock_drain::surge::Deployment>>()
        .store()
        .put(typed(json!({
            "metadata": {"name": "db", "namespace": "shop", "uid": "d"}, "spec": {"replicas": 2},
        })));
    scene.reconciler.replicas = registry.shared();
    registry.context.stores.nodes.put(typed(json!({
        "metadata": {"name": "one"}, "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    })));
    let annotations = json!({drydock_machinery::interceptors::LIST_ANNOTATION: DEPLOYMENT_INTERCEPTOR});
    scene.pod(
        "db-0",
        &json!({"metadata": {"labels": {"pod": null}, "annotations": annotations}}),
    );
    scene.pod("db-1", &json!({"metadata": {"labels": {"pod": null}}}));
    let order = [DB, DEPLOYMENT_INTERCEPTOR];
    let _first = scene.request("db-0", &order, &json!({})).await;
    let _second = scene.request("db-1", &order, &json!({})).await;
    let members = scene.members();
    let surges: Vec<_> = members.iter().map(|one| one.request.will_surge).collect();
    assert_eq!(surges, [true, false]);
}
