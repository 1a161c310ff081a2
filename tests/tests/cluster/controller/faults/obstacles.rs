//! What looks like progress and is none: pods that come back, and requests that stand in the way. On the shared control
//! plane, since nothing is stopped.

use std::time::Duration;

use anyhow::{Result, ensure};
use drydock_tests::clients::{POLL_INTERVAL, eventually};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::{LONG, rounds};
use crate::fixture::{
    Build as _, Cluster, GUARD, Scope, TIMEOUT, deployment, is_true, maintenance, node, object, path_of, pod,
    request_of, texts,
};

/// How long the controller of the test takes to create its pod again: less than a node takes to count as drained.
const RETURN_AFTER: Duration = Duration::from_secs(6);

fn blockers(maintenance: &Value, reason: &str) -> Vec<String> {
    let blockers = maintenance["status"]["blockers"].as_array().into_iter().flatten();
    blockers
        .filter(|it| it["reason"] == reason)
        .filter_map(|it| it["message"].as_str().map(str::to_owned))
        .collect()
}

/// A controller that binds its pod to a node, as controllers of daemons do that know no taints: it creates the pod again
/// some seconds after it is gone, once.
struct Agent {
    pod: Value,
    gone_since: Option<Instant>,
    has_returned: bool,
}

impl Agent {
    /// Whether its pod is there. Creates it again when it is due.
    async fn tend(&mut self, scope: &Scope) -> Result<bool> {
        if scope.caller.get(&scope.path("Pod", "agent")).await?.status == 200 {
            self.gone_since = None;
            return Ok(true);
        }
        let gone_since = *self.gone_since.get_or_insert_with(Instant::now);
        if !self.has_returned && gone_since.elapsed() >= RETURN_AFTER {
            scope.create(self.pod.clone()).await?;
            self.has_returned = true;
        }
        Ok(false)
    }
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn node_whose_pods_come_back_is_not_drained_and_evicts_them_at_a_bounded_rate() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("comes-back").await?;
    let nodes = ["comes-back-agent", "comes-back-deployment"];
    for name in nodes {
        scope.add_node(node(name)).await?;
    }
    let owner = scope.create(object("ConfigMap", "agent")).await?;
    let mut agent = Agent {
        pod: pod("agent").owned_by(&owner).on(nodes[0]),
        gone_since: None,
        has_returned: false,
    };
    scope.create(agent.pod.clone()).await?;
    let pinned = json!({"nodeSelector": {"kubernetes.io/hostname": nodes[1]}, "tolerations": [{"operator": "Exists"}]});
    let stubborn = scope.create(deployment("stubborn", 1).pod_spec(pinned)).await?;
    scope.ready_pods(2).await?;
    let mut maintenances = Vec::new();
    for name in nodes {
        maintenances.push(path_of(&scope.create(maintenance(name, &[name])).await?));
    }

    // Neither is drained while pods come back, not even between two of them.
    let started = Instant::now();
    let mut is_named = false;
    while !(is_named && agent.has_returned) {
        ensure!(
            started.elapsed() < TIMEOUT * 2,
            "named: {is_named}, returned: {}",
            agent.has_returned
        );
        for path in &maintenances {
            let maintenance = scope.get(path).await?;
            ensure!(!is_true(&maintenance, "Drained"), "{}", maintenance["status"]);
            is_named |= blockers(&maintenance, "ComesBack").iter().any(|message| {
                message.starts_with("Deployment comes-back/stubborn has") && message.contains(": its pods ")
            });
        }
        agent.tend(&scope).await?;
        sleep(POLL_INTERVAL).await;
    }
    let requests = scope.get(&scope.path("EvictionRequest", "")).await?;
    let targets = texts(&requests["items"], "/spec/target/pod/name");
    let lives = targets
        .iter()
        .filter(|name| name.starts_with("stubborn-"))
        .count();
    ensure!(
        (3..=12).contains(&lives),
        "{lives} pods of the Deployment were requested to leave"
    );

    // When their controllers give up, both are.
    scope
        .patch(&path_of(&stubborn), json!({"spec": {"replicas": 0}}))
        .await?;
    eventually("both nodes to be drained", TIMEOUT * 2, async || {
        let is_there = agent.tend(&scope).await?;
        for path in &maintenances {
            let maintenance = scope.get(path).await?;
            ensure!(is_true(&maintenance, "Drained"), "{}", maintenance["status"]);
        }
        Ok((!is_there).then_some(()))
    })
    .await?;
    scope.remove().await
}

#[tokio::test]
async fn requests_that_stand_in_the_way_are_replaced_or_named() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("obstructed").await?;
    scope.add_node(node("obstructed")).await?;
    let mistaken = scope.run(pod("mistaken")).await?;
    let held = scope.run(pod("held").intercepted_by(GUARD)).await?;
    // Somebody who may delete the pod `other` has requested it under the UID of the pod `mistaken`.
    cluster.pod(&scope.name, "other").await?;
    scope.request_eviction(&mistaken.clone().named("other")).await?;
    // The request of the pod `held` is being deleted, and somebody's finalizer keeps it.
    let first = scope.request_eviction(&held).await?;
    let request = path_of(&first);
    scope
        .patch(
            &request,
            json!({"metadata": {"finalizers": ["example.com/hold"]}}),
        )
        .await?;
    scope.delete(&request).await?;

    let drain = scope.drain(json!({})).await?;
    scope.gone(&path_of(&mistaken)).await?;
    let replaced = scope.get(&request_of(&mistaken)).await?;
    assert_eq!(replaced["spec"]["target"]["pod"]["name"], "mistaken");
    scope.get(&scope.path("Pod", "other")).await?;
    if rounds()? >= LONG {
        let names_the_finalizer = |it: &Value| {
            blockers(it, "RequestObstructed")
                .concat()
                .contains("example.com/hold")
        };
        scope.slow().until(&drain, names_the_finalizer).await?;
    }
    let current = scope.get(&drain).await?;
    ensure!(!is_true(&current, "Drained"), "{current}");
    scope.get(&path_of(&held)).await?;
    // Without the finalizer the request goes, and a new one takes its place.
    scope
        .patch(&request, json!({"metadata": {"finalizers": null}}))
        .await?;
    let is_new = |it: &Value| {
        it["metadata"]["uid"] != first["metadata"]["uid"]
            && it["spec"]["requesters"] == json!([{"name": "nodemaintenance.k8s.io"}])
    };
    scope.until(&request, is_new).await?;
    scope.delete(&path_of(&held)).await?;
    scope.becomes(&drain, "Drained").await?;
    scope.remove().await
}
