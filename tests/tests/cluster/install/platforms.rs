//! The bridge's defaults, and the files of platforms.

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::watch;

use super::chart::{rendered, shell};
use crate::fixture::{Build as _, Cluster, TIMEOUT, name, path_of, pod};

fn reviews_evictions(object: &Value) -> bool {
    object["webhooks"][0]["rules"][0]["resources"] == json!(["pods/eviction"])
}

#[tokio::test]
async fn kube_system_is_bridged_unless_the_platform_objects() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let shell = shell(cluster.control_plane()).await?;
    let platform = |file: &str| format!("-f deploy/chart/platforms/{file}.yaml");
    let gke = json!(["kube-system", "kube-node-lease", "ops"]);
    for (flags, left_out) in [
        (String::new(), &json!(["ops"])),
        (platform("eks"), &json!(["ops"])),
        (platform("aks"), &json!(["kube-system", "ops"])),
        (platform("gke"), &gke),
        (platform("gke-private"), &gke),
        (platform("gke-autopilot"), &gke),
    ] {
        let objects = rendered(&shell, &format!("-n ops {flags}")).await?;
        let bridge = objects.iter().find(|it| name(it) == "drydock-eviction-bridge");
        let selector = &bridge.context("the webhook")?["webhooks"][0]["namespaceSelector"];
        assert_eq!(&selector["matchExpressions"][0]["values"], left_out, "{flags}");
    }
    Ok(())
}

#[tokio::test]
async fn on_autopilot_a_pod_with_a_required_anti_affinity_requests_half_a_core() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let flags = "-f deploy/chart/platforms/gke-autopilot.yaml --set storage.backend=etcd";
    let objects = rendered(&shell(cluster.control_plane()).await?, flags).await?;
    let pods = objects.iter().map(|object| &object["spec"]["template"]["spec"]);
    let requests: Vec<_> = pods
        .filter(|pod| {
            pod["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"].is_array()
        })
        .map(|pod| &pod["containers"][0]["resources"]["requests"]["cpu"])
        .collect();
    assert_eq!(requests, ["500m"; 2]);
    Ok(())
}

/// Cluster API gives up on an eviction after 10 s. Here one eviction meets every webhook.
#[tokio::test]
async fn an_eviction_passes_in_time_when_the_bridge_never_answers() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("silent-bridge").await?;
    let mut configurations = rendered(&shell(cluster.control_plane()).await?, "").await?;
    configurations.retain(reviews_evictions);
    let timeouts = configurations
        .iter()
        .map(|it| it["webhooks"][0]["timeoutSeconds"].as_u64().unwrap_or(10));
    ensure!((1..=6).contains(&timeouts.sum::<u64>()), "{configurations:?}");

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("https://{}", listener.local_addr()?);
    let (sender, calls) = watch::channel(0);
    let silence = tokio::spawn(async move {
        let mut connections = Vec::new();
        while let Ok(connection) = listener.accept().await {
            connections.push(connection);
            sender.send_replace(connections.len());
        }
    });
    let mut registered = Vec::new();
    for mut configuration in configurations {
        let webhook = &mut configuration["webhooks"][0];
        webhook["clientConfig"] = json!({"url": url});
        webhook["namespaceSelector"] = json!({"matchLabels": {"kubernetes.io/metadata.name": scope.name}});
        let own_name = format!("silent-{}", name(&configuration));
        registered.push(path_of(&scope.create(configuration.named(&own_name)).await?));
    }
    let server = "drydock-apiserver-0";
    let pod = path_of(&scope.create(pod(server).unscheduled()).await?);
    let evict = async |options: &str| {
        let path = format!("{pod}/eviction?timeout=10s{options}");
        scope
            .caller
            .post(&path, &json!({}).named(server))
            .await?
            .expect(201)
    };
    eventually("kube-apiserver to call every webhook", TIMEOUT, async || {
        let before = *calls.borrow();
        evict("&dryRun=All").await?;
        Ok((*calls.borrow() >= before + registered.len()).then_some(()))
    })
    .await?;
    evict("").await?;
    scope.gone(&pod).await?;
    silence.abort();
    for path in &registered {
        scope.delete(path).await?;
    }
    scope.remove().await
}
