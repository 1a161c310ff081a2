//! Tests that no doubt makes the bridge reject an eviction unless somebody has asked for protection. They have the kinds of pods
//! that the simulator lacks. Each doubt is also tested with a protection, to show that the test reaches it.

use drydock_client::evictionhook::EvictionHook;
use drydock_client::evictionrequest::{IMPERATIVE_EVICTION, NODE_MAINTENANCE_REQUESTER};
use drydock_connect::objects::Unreadable;
use drydock_drain::nodes::AUTOSCALER_TAINT;
use drydock_drain::surge::{Deployment, SURGE_ANNOTATION};
use kube::runtime::watcher::Event;

use super::drains::{KARPENTER, all, cordoned, node, replica, tainted};
use super::outages::slow;
use super::relists::relisting;
use super::*;
use crate::interceptors::workloads::objects::Slim;
use crate::runtime::informer::Informer;
use crate::runtime::informer::recovery::WatchImportance;

const PASSED: Answer = Answer::Allow { warning: None };

/// Variants of the pod `web`, on the node `one`.
fn pods() -> Vec<Value> {
    let changes = [
        json!({}),
        json!({"status": {"conditions": []}}),
        json!({"status": {"phase": "Succeeded"}}),
        json!({"metadata": {"deletionTimestamp": "1970-01-01T00:00:00Z"}}),
        json!({"metadata": {"annotations": {"karpenter.sh/do-not-disrupt": "true"}}, "spec": {"restartPolicy": "Never"}}),
        json!({"spec": {"nodeSelector": {"kubernetes.io/hostname": "one"}}}),
        json!({"spec": {"volumes": [{"name": "a", "persistentVolumeClaim": {"claimName": "a"}}, {"name": "b", "emptyDir": {}}]}}),
        json!({"spec": {"evictionResponders": [{"name": "native.example.com"}]}}),
        // The cache lacks `web`.
        json!({"metadata": {"name": "other"}}),
    ];
    let mut bare = replica("", 1, "one");
    bare["metadata"]["ownerReferences"] = json!([]);
    let kinds = ["ReplicaSet", "StatefulSet", "DaemonSet", "Job", "Cluster"];
    let owned = kinds
        .map(|kind| replica(kind, 1, "one"))
        .into_iter()
        .chain([bare]);
    owned
        .flat_map(|pod| changes.iter().map(move |change| all(&[&pod, change])))
        .collect()
}

/// A bridge whose every read is too slow or fails, and whose caches lack all owners. `web` has a neighbor of another workload.
fn in_doubt(web: &Value, node_patch: &Value, is_slow: bool) -> Bridge {
    let stores = stores(web, None);
    stores.pods.put(pod(&neighbor()));
    stores.nodes.put(typed(node(node_patch)));
    if is_slow {
        Arc::into_inner(slow(stores, "GET", Duration::from_secs(2)).0).unwrap()
    } else {
        bridge(stores, |_| unavailable()).0
    }
}

fn neighbor() -> Value {
    let mut neighbor = replica("ReplicaSet", 2, "one");
    let owner = &mut neighbor["metadata"]["ownerReferences"][0];
    merge(owner, &json!({"name": "neighbor", "uid": "neighbor"}));
    neighbor
}

async fn answer(bridge: &Bridge) -> Answer {
    bridge.ask(&review(&json!({}))).await.unwrap().1
}

#[tokio::test(start_paused = true)]
async fn no_failed_read_rejects_any_pod_under_any_drainer() {
    let nodes = [
        json!({}),
        cordoned(),
        tainted(AUTOSCALER_TAINT, "0"),
        tainted(KARPENTER, ""),
    ];
    for web in pods() {
        for (node, is_slow) in nodes.iter().flat_map(|node| [(node, false), (node, true)]) {
            let mut bridge = in_doubt(&web, node, is_slow);
            relisting(&mut bridge, "annotated");
            assert_eq!(answer(&bridge).await, PASSED, "{web} {node} {is_slow}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_protection_makes_a_failed_read_reject_a_pod() {
    let unready = json!({"status": {"conditions": []}});
    let uncached = json!({"metadata": {"name": "other"}});
    let opt_in =
        |name: &str| json!({"name": name, "namespace": "shop", "annotations": {SURGE_ANNOTATION: "true"}});
    for change in [unready, uncached] {
        for protection in [
            "mode",
            "namespace",
            "workload",
            "hook",
            "registration",
            "annotation",
            "another namespace",
        ] {
            let mut bridge = in_doubt(
                &all(&[&replica("ReplicaSet", 1, "one"), &change]),
                &cordoned(),
                false,
            );
            let mut registry = relisting(
                &mut bridge,
                if protection == "mode" { "all" } else { "annotated" },
            );
            let stores = &bridge.context.stores;
            let hook = |namespace: &str| {
                let spec = json!({"podSelector": {}, "wait": {}});
                stores.hooks.put(typed(
                    json!({"metadata": {"name": "a", "namespace": namespace}, "spec": spec}),
                ));
            };
            match protection {
                "namespace" => {
                    let namespace = json!({"name": "shop", "annotations": {SURGE_ANNOTATION: "true"}});
                    stores.namespaces.put(typed(json!({"metadata": namespace})));
                }
                "workload" => {
                    let workload = json!({"metadata": opt_in("a"), "spec": {"selector": {}, "template": {}}});
                    registry
                        .watch::<Slim<Deployment>>()
                        .deliver(Event::Apply(typed(workload)));
                }
                "hook" => hook("shop"),
                "registration" => drop(stores.interceptors.put(typed(json!({"metadata": {"name": "a"}})))),
                "annotation" => drop(stores.pods.put(pod(&all(&[&neighbor(), &intercepted()])))),
                _ => hook("elsewhere"),
            }
            let passes = protection == "another namespace";
            assert_eq!(answer(&bridge).await == PASSED, passes, "{change} {protection}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_pinned_pod_waits_for_a_neighbor_with_an_unreadable_owner_only_if_that_may_be_surged() {
    let pinned = json!({"spec": {"nodeSelector": {"kubernetes.io/hostname": "one"}}});
    for (surge, expected) in [("annotated", "no_interceptors"), ("all", "waiting")] {
        let mut bridge = in_doubt(&all(&[&replica("Cluster", 1, "one"), &pinned]), &cordoned(), true);
        relisting(&mut bridge, surge);
        assert_eq!(outcome(&bridge, &json!({})).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_cannot_be_decoded_waits_only_if_it_is_protected() {
    let error = serde_json::from_str::<u8>("").unwrap_err();
    for (patch, expected) in [(json!({}), "no_interceptors"), (intercepted(), "waiting")] {
        let web = json!({"metadata": {"name": "web", "namespace": "shop", "uid": "uid-1"}});
        let web = all(&[&web, &patch]).to_string();
        let placeholder = Unreadable::new("Pod", &web, &error).placeholder(&web).unwrap();
        let stores = empty_stores();
        stores.pods.put(serde_json::from_str(&placeholder).unwrap());
        assert_eq!(outcome(&bridge(stores, answers).0, &json!({})).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_maintenance_does_not_make_an_eviction_wait_for_a_reload_of_the_caches() {
    for (first, passes) in [(IMPERATIVE_EVICTION, true), ("a.example.com", false)] {
        let status = json!({"targetInterceptors": [{"name": first}], "processedInterceptors": [first]});
        let spec = json!({"requesters": [{"name": NODE_MAINTENANCE_REQUESTER}]});
        let stores = stores(
            &json!({}),
            Some(request(&json!({"spec": spec, "status": status}))),
        );
        let (informer, hooks) = Informer::<EvictionHook>::new(|_| {});
        drop(informer.of_server(&stores.servers.drydock, WatchImportance::Optional));
        hooks.health().listing();
        stores.servers.drydock.expired();
        let web = json!({"metadata": {"name": "web", "namespace": "shop", "uid": "uid-1"}});
        let (bridge, _, _) = bridge(stores, move |call| match call.last_segment() {
            "web" => (200, web.clone()),
            _ => answers(call),
        });
        assert_eq!(answer(&bridge).await == PASSED, passes, "{first}");
    }
}
