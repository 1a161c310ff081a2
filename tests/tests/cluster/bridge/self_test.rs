//! The leader's own test of the bridge, through a real kube-apiserver.

use anyhow::{Result, ensure};
use drydock_drain::self_test::FAILURE_ANNOTATION;
use drydock_drain::text::hints::BRIDGE_PROBE_POD;
use drydock_tests::calls::Caller;
use drydock_tests::clients::eventually;
use drydock_tests::cluster::NAMESPACE;
use serde_json::{Value, json};

use crate::bridge::{review, scraper, webhook};
use crate::fixture::{Build as _, Cluster, Scope, TIMEOUT, node, path, path_of, pod, request_of};
use crate::plugin::Plugin;

const NAME: &str = "self-test";
/// The flags of a leader that probes in the namespace `self-test`, a hundred times as often as usual.
pub(crate) const FLAGS: [&str; 2] = [
    "--eviction-bridge-self-test-namespace=self-test",
    "--debug-self-test-interval=3s",
];

/// The sum of the series that begin so.
async fn sum(controller: &Caller, series: &str) -> Result<u64> {
    let page = controller.get("/metrics").await?.text();
    let values = page.lines().filter(|line| line.starts_with(series));
    Ok(values
        .filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok())
        .sum())
}

async fn only_the_probe_of_the_controller_is_reviewed(cluster: &Cluster, scope: &Scope) -> Result<()> {
    const REVIEWS: &str = "eviction_bridge_reviews_total";
    let metrics = scraper(cluster).await?;
    let before = sum(&metrics, REVIEWS).await?;
    scope.add_node(node(NAME)).await?;
    let web = scope.run(pod("web")).await?;
    scope.request_eviction(&web).await?;
    scope.becomes(&request_of(&web), "Evicted").await?;
    let user = format!("system:serviceaccount:{NAMESPACE}:drydock-controller");
    let controller = cluster.host()?.with_header("impersonate-user", &user)?;
    for (name, query, reviews) in [
        ("other", "?dryRun=All", 0),
        (BRIDGE_PROBE_POD, "", 0),
        (BRIDGE_PROBE_POD, "?dryRun=All", 1),
    ] {
        let eviction = format!("{}/eviction{query}", scope.path("Pod", name));
        let response = controller.post(&eviction, &json!({}).named(name)).await?;
        // A rejection by the bridge would not name the pod.
        assert_eq!(response.expect(404)?["details"]["name"], name);
        assert_eq!(
            response.header("warning").contains("eviction bridge"),
            reviews == 1
        );
        assert_eq!(sum(&metrics, REVIEWS).await? - before, reviews, "{eviction}");
    }
    Ok(())
}

async fn is_noted(scope: &Scope, expected: bool) -> Result<()> {
    let has_note = |lease: &Value| lease["metadata"]["annotations"][FAILURE_ANNOTATION].is_string();
    let lease = path("Lease", NAMESPACE, "drydock-controller");
    scope
        .until(&lease, |lease| has_note(lease) == expected)
        .await
        .map(drop)
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_leader_reports_a_webhook_that_kube_apiserver_cannot_call() -> Result<()> {
    const GAUGE: &str = "eviction_bridge_unreachable";
    let cluster = Cluster::exclusive().await?;
    let (scope, plugin) = (cluster.scope(NAME).await?, Plugin::new(&cluster).await?);
    let port = cluster.drydock.controller_address().port();
    let mut working = webhook(cluster.control_plane(), port, NAME)?;
    // The controller learns its path from the configuration of the shipped name.
    super::register(&cluster).await?;
    working["items"][1]["metadata"]["name"] = json!(NAME);
    let mut broken = working.clone();
    broken["items"][1]["webhooks"][0]["clientConfig"]["service"]["path"] = json!("/admit/nothing");
    let apply = async |webhook: &Value| cluster.kubectl().apply(&webhook.to_string()).await;
    apply(&working).await?;
    review(&scope, NAME).await?;
    Box::pin(only_the_probe_of_the_controller_is_reviewed(&cluster, &scope)).await?;

    cluster.restart_controller(&FLAGS).await?;
    let (metrics, leader) = (scraper(&cluster).await?, cluster.leader().await?);
    eventually("a probe", TIMEOUT, async || {
        let probes = sum(&metrics, r#"eviction_bridge_reviews_total{outcome="own"}"#).await?;
        Ok((probes > 0).then_some(()))
    })
    .await?;
    apply(&broken).await?;
    is_noted(&scope, true).await?;
    assert_eq!(sum(&metrics, GAUGE).await?, 1);
    let own_pod = leader.split('_').next().unwrap_or_default();
    scope.event(own_pod, "BridgeUnreachable").await?;
    let forecast: Value = serde_json::from_str(&plugin.ok("check --fail-on never -o json").await?)?;
    ensure!(
        forecast["bridgeFailure"]["leader"] == leader.as_str(),
        "{forecast}"
    );

    apply(&working).await?;
    is_noted(&scope, false).await?;
    assert_eq!(sum(&metrics, GAUGE).await?, 0);
    assert_eq!(cluster.leader().await?, leader);

    apply(&broken).await?;
    is_noted(&scope, true).await?;
    cluster.restart_controller(&[]).await?;
    is_noted(&scope, false).await?;
    scope.delete(&path_of(&working["items"][1])).await?;
    scope.remove().await
}
