//! A tenant that fills its share of the store is refused, and nobody else is.

use anyhow::{Result, bail, ensure};
use drydock_tests::calls::MERGE_PATCH;
use drydock_tests::clients::eventually;
use drydock_tests::cluster::Options;
use serde_json::json;

use crate::fixture::{
    Build as _, Cluster, TIMEOUT, deployment, eviction_request, maintenance, path_of, request_of, uid,
};
use crate::hooks::app::{App, DB, hook};

/// Creates large hooks as the tenant until one is refused. Returns their paths.
async fn fill(app: &App) -> Result<Vec<String>> {
    let mut created = Vec::new();
    for number in 0..40 {
        let large = hook(&format!("large-{number}"), json!({"wait": {}}))
            .spec(json!({"podSelector": {"matchLabels": {"app": "none"}}}))
            .annotation("example.com/noise", &"x".repeat(200_000));
        let response = app.tenant.post(&app.path("EvictionHook", ""), &large).await?;
        if response.status != 201 {
            let error = response.expect(403)?.to_string();
            ensure!(error.contains("exceeded quota"), "{error}");
            return Ok(created);
        }
        created.push(path_of(&response.json()?));
    }
    bail!("the tenant is never refused")
}

async fn only_the_tenant_is_refused(etcd_servers: usize) -> Result<()> {
    let cluster = Cluster::start(Options {
        server_flags: vec!["--storage-object-bytes-limit=4Mi".to_owned()],
        etcd_servers,
        ..Options::default()
    })
    .await?;
    let greedy = App::new(&cluster, cluster.scope("greedy").await?).await?;
    let modest = App::new(&cluster, cluster.scope("modest").await?).await?;
    let hooks = fill(&greedy).await?;
    ensure!((11..15).contains(&hooks.len()), "{} hooks", hooks.len());
    let more = json!({}).annotation("example.com/more", "x");
    greedy
        .tenant
        .patch(&hooks[0], MERGE_PATCH, &more)
        .await?
        .expect(403)?;
    // All kinds count against one share, and an administrator's role does not lift it.
    cluster
        .grant(
            "greedy",
            "requester",
            &json!([{"apiGroups": ["*"], "resources": ["*"], "verbs": ["*"]}]),
        )
        .await?;
    let requester = cluster.host()?.with_header("impersonate-user", "requester")?;
    let absent = eviction_request("greedy", "absent", &uid(0x5a4e, 1));
    eventually("the refusal of a request", TIMEOUT, async || {
        let response = requester
            .post(&greedy.path("EvictionRequest", ""), &absent)
            .await?;
        let error = response.expect(403)?.to_string();
        Ok(error.contains("exceeded quota").then_some(()))
    })
    .await?;

    let until = json!({"wait": {"until": "'done' in pod.metadata.labels"}});
    modest.install(hook(DB, until)).await?;
    for app in [&modest, &greedy] {
        app.create(deployment(DB, 1)).await?;
    }
    let waiting = modest.ready_pods(1).await?.remove(0);
    let plain = greedy.ready_pods(1).await?.remove(0);
    let both = maintenance("shares", &[&greedy.node("a"), &modest.node("a")]);
    let drain = path_of(&cluster.create(both).await?);
    // The controller still creates requests in the full namespace.
    greedy.evicted(&plain).await?;
    modest.shows(&request_of(&waiting), "db.hook.drydock").await?;
    modest.stays(&waiting).await?;
    modest
        .patch(&path_of(&waiting), json!({}).label("done", "yes"))
        .await?;
    cluster.becomes(&drain, "Drained").await?;

    for hook in &hooks {
        greedy.tenant.delete(hook).await?.expect(200)?;
    }
    for hook in &hooks {
        greedy.gone(hook).await?;
    }
    greedy.install(hook(DB, json!({"wait": {}}))).await.map(drop)
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn on_rocksdb() -> Result<()> {
    Box::pin(only_the_tenant_is_refused(0)).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn on_etcd() -> Result<()> {
    Box::pin(only_the_tenant_is_refused(1)).await
}
