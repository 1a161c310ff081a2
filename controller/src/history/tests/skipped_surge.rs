//! The leader that skips a surge keeps the reason in memory; the EvictionRequest has it only as a message for people. The drain
//! history must report the reason after a change of leader too.

use clap::{Args as _, FromArgMatches as _};
use drydock_drain::phrases::InterceptorOutcome;
use drydock_drain::surge::{DEPLOYMENT_INTERCEPTOR, Deployment};

use super::*;
use crate::interceptors::workloads::objects::{ReplicaSet, Slim};
use crate::interceptors::workloads::register::Flags;
use crate::registry::Register as _;

fn owners(kind: &str) -> Value {
    json!([{"apiVersion": "apps/v1", "kind": kind, "name": "db", "uid": kind, "controller": true}])
}

fn add_deployment(registry: &mut Registry, mode: &str, strategy: &str) {
    let flags = Flags::augment_args(clap::Command::new("test")).get_matches_from(["test", "--surge", mode]);
    Flags::from_arg_matches(&flags).unwrap().register(registry);
    let workload = |uid, owners: Value| {
        json!({
            "metadata": {"name": "db", "namespace": "shop", "uid": uid, "ownerReferences": owners},
            "spec": {"replicas": 1, "selector": {}, "template": {}, "strategy": {"type": strategy}},
        })
    };
    registry
        .watch::<Slim<ReplicaSet>>()
        .deliver(Event::Apply(typed(workload("ReplicaSet", owners("Deployment")))));
    registry
        .watch::<Slim<Deployment>>()
        .deliver(Event::Apply(typed(workload("Deployment", Value::Null))));
}

/// The outcome of the only replica of a Deployment, which is evicted with a request of this status, or without a request.
async fn outcome(add: fn(&mut Registry), status: Option<Value>) -> Outcome {
    let mut world = World::new(&Value::Null);
    let (observer, clients) = (world.start_with(&[], add), world.clients.clone());
    let mut recorder = recorder(&observer, &clients).await;
    let owned = json!({"metadata": {"ownerReferences": owners("ReplicaSet")}});
    world.deliver(Event::Apply, "db", &owned);
    world.cordon();
    if let Some(status) = status {
        let request = json!({"metadata": {"namespace": "shop", "name": "db"}, "status": status});
        world.replicas[0].0.requests.deliver(Event::Apply(typed(request)));
    }
    world.pass(3, Some(&mut recorder)).await;
    let mut evicted = owned.clone();
    evicted["status"] = json!({"conditions": [
        {"type": "Ready", "status": "True"},
        {"type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI"},
    ]});
    world.deliver(Event::Apply, "db", &evicted);
    world.deliver(Event::Delete, "db", &evicted);
    let successor =
        json!({"metadata": owned["metadata"], "spec": {"nodeName": null}, "status": {"conditions": []}});
    world.deliver(Event::Apply, "new", &successor);
    world.pass(10, Some(&mut recorder)).await;
    let [(_, None, outcome)] = world.outages()[..] else {
        panic!("{:?}", world.outages());
    };
    outcome
}

#[tokio::test]
async fn the_next_leader_still_reports_the_strategy() {
    let entry = json!({"name": DEPLOYMENT_INTERCEPTOR, "completionTime": jiff::Timestamp::UNIX_EPOCH, "message": InterceptorOutcome::Skipped.message_prefix()});
    let status = json!({"targetInterceptors": [{"name": DEPLOYMENT_INTERCEPTOR}], "interceptors": [entry]});
    let found = outcome(
        |registry| add_deployment(registry, "all", "Recreate"),
        Some(status),
    )
    .await;
    assert_eq!(found, Outcome::Strategy);
}

#[tokio::test]
async fn a_missing_opt_in_is_the_cause_only_if_an_opt_in_would_have_helped() {
    let plain =
        json!({"targetInterceptors": [{"name": drydock_client::evictionrequest::IMPERATIVE_EVICTION}]});
    for status in [None, Some(plain)] {
        let rolling = |registry: &mut Registry| add_deployment(registry, "annotated", "RollingUpdate");
        assert_eq!(outcome(rolling, status.clone()).await, Outcome::NotOptedIn);
        let recreated = |registry: &mut Registry| add_deployment(registry, "annotated", "Recreate");
        assert_eq!(outcome(recreated, status).await, Outcome::Strategy);
    }
}
