//! Tests of evicting a new Deployment's pod while the informers of workloads relist, and so do not know its owners yet.

use clap::{Args as _, FromArgMatches as _};
use drydock_drain::surge::Deployment;
use drydock_machinery::names::AllowedNames;
use kube::runtime::watcher::Event;

use super::drains::{at, cordoned, cordoned_by, node, replica};
use super::*;
use crate::controllers::evictioninterceptor::rules::InterceptorRuleCache;
use crate::controllers::evictionrequest::interceptors::{InterceptorOrderer, OrderError};
use crate::interceptors::workloads::objects::{ReplicaSet, Slim};
use crate::interceptors::workloads::register::Flags;
use crate::registry::{Register as _, Registry};

fn owned_by(kind: &str) -> Value {
    let mut pod = replica(kind, 1, "one");
    pod["metadata"]["ownerReferences"][0]["name"] = json!("new");
    pod
}

fn workload(kind: &str) -> Value {
    let owners = owned_by("Deployment")["metadata"]["ownerReferences"].take();
    json!({
        "metadata": {"name": "new", "namespace": "shop", "uid": kind, "ownerReferences": (kind == "ReplicaSet").then_some(owners)},
        "spec": {"replicas": 1, "selector": {}, "template": {}},
    })
}

fn with_owners(call: &ReceivedRequest) -> (u16, Value) {
    match call.last_segment() {
        "new" => (200, workload("ReplicaSet")),
        "deployments" => (200, json!({"metadata": {}, "items": [workload("Deployment")]})),
        _ => answers(call),
    }
}

/// Gives the bridge the workload interceptors, whose first lists are not complete.
fn unlisted(bridge: &mut Bridge, surge: &str) -> Registry {
    let mut registry = crate::fixtures::registry(&bridge.clients);
    registry.context = Arc::clone(&bridge.context);
    let flags = Flags::augment_args(clap::Command::new("test")).get_matches_from(["test", "--surge", surge]);
    Flags::from_arg_matches(&flags).unwrap().register(&mut registry);
    (bridge.lookup, bridge.options.mode) = (InterceptorFinder::new(&mut registry), Mode::Drains);
    bridge.workloads = registry.shared();
    registry
}

/// The same, if their caches are empty and are being relisted.
pub(super) fn relisting(bridge: &mut Bridge, surge: &str) -> Registry {
    let mut registry = unlisted(bridge, surge);
    registry.watch::<Slim<ReplicaSet>>().deliver(Event::InitDone);
    registry.watch::<Slim<Deployment>>().deliver(Event::InitDone);
    for watch in bridge.context.stores.registered.lock().unwrap().iter() {
        watch.state().delivered();
        watch.state().failed_with(Some(410), "too old".to_owned());
        watch.state().listing();
    }
    registry
}

fn on_node(change: &Value) -> Stores {
    let stores = stores(&owned_by("ReplicaSet"), None);
    stores.nodes.put(typed(node(change)));
    stores
}

#[tokio::test(start_paused = true)]
async fn an_owner_that_the_cache_lacks_is_read_once_and_decides() {
    for (surge, expected) in [("all", "waiting"), ("annotated", "no_interceptors")] {
        let (mut bridge, received, _) = bridge(on_node(&cordoned()), with_owners);
        relisting(&mut bridge, surge);
        for _ in 0..2 {
            assert_eq!(outcome(&bridge, &json!({})).await, expected);
        }
        let mut reads = calls(&received);
        reads.retain(|call| call.starts_with("GET"));
        assert_eq!(reads, ["GET new", "GET deployments"]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_owner_that_cannot_be_read_holds_only_a_protected_drain_and_only_for_a_minute() {
    for (change, first) in [
        (cordoned(), "refused"),
        (cordoned_by("python"), "unprotected"),
        (json!({}), "not_draining"),
    ] {
        let (mut bridge, _, clock) = bridge(on_node(&change), |call| match call.last_segment() {
            "new" => unavailable(),
            _ => answers(call),
        });
        relisting(&mut bridge, "all");
        bridge.options.unprotected_managers = vec!["python".to_owned()];
        for (second, expected) in [(0, first), (59, first), (60, "no_interceptors")] {
            clock.set(at(second));
            assert_eq!(outcome(&bridge, &json!({})).await, expected, "{second}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_leader_orders_a_surge_when_the_list_has_its_owners_and_does_not_wait_for_ever() {
    for (is_listed, interceptors) in [(true, 2), (false, 1)] {
        let (mut bridge, _, _) = bridge(on_node(&cordoned()), with_owners);
        let mut registry = relisting(&mut bridge, "all");
        let (orders, rules, allowed) = (
            registry.shared::<InterceptorOrderer>(),
            InterceptorRuleCache::default(),
            AllowedNames::default(),
        );
        let web = pod(&owned_by("ReplicaSet"));
        let order = || {
            orders.order_to_store(
                &rules,
                &bridge.context.stores,
                &bridge.clients.host,
                &allowed,
                &web,
            )
        };
        assert_eq!(order().await.unwrap(), Err(OrderError::UnlistedOwner));
        if is_listed {
            registry
                .watch::<Slim<ReplicaSet>>()
                .deliver(Event::Apply(typed(workload("ReplicaSet"))));
            registry
                .watch::<Slim<Deployment>>()
                .deliver(Event::Apply(typed(workload("Deployment"))));
        } else {
            tokio::time::advance(Duration::from_mins(5)).await;
        }
        assert_eq!(order().await.unwrap().unwrap().names.len(), interceptors);
    }
}

#[tokio::test(start_paused = true)]
async fn the_first_list_of_an_owners_kind_is_awaited_unless_it_is_forbidden_or_stalls() {
    for (code, seconds, waits) in [
        (None, 0, true),
        (Some(429), 59, true),
        (Some(429), 60, false),
        (Some(403), 0, false),
    ] {
        let (mut bridge, _, _) = bridge(on_node(&cordoned()), with_owners);
        let mut registry = unlisted(&mut bridge, "all");
        let sets = registry.watch::<Slim<ReplicaSet>>();
        sets.deliver(Event::InitDone);
        sets.deliver(Event::Apply(typed(workload("ReplicaSet"))));
        let stores = &bridge.context.stores;
        // Deployments stand for a new kind, which counted as empty while its CRD was missing.
        for watch in stores.registered.lock().unwrap().iter() {
            watch.state().delivered();
            if code.is_some() && watch.kind() == "Deployment" {
                watch.state().failed_with(code, "not now".to_owned());
            }
        }
        assert_eq!(stores.not_ready(Duration::ZERO), None);
        tokio::time::advance(Duration::from_secs(seconds)).await;
        let (orders, web) = (
            registry.shared::<InterceptorOrderer>(),
            pod(&owned_by("ReplicaSet")),
        );
        let (rules, allowed) = (InterceptorRuleCache::default(), AllowedNames::default());
        let order = orders.order_to_store(&rules, stores, &bridge.clients.host, &allowed, &web);
        assert_eq!(
            order.await.unwrap() == Err(OrderError::UnlistedOwner),
            waits,
            "{code:?}"
        );
        assert_eq!(outcome(&bridge, &json!({})).await == "refused", waits, "{code:?}");
    }
}
