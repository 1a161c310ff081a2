//! `kubectl drain` of Drydock's own node, with the chart's PDB, webhook and placement. Simulated pods stand for Drydock's.

use anyhow::{Context as _, Result, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{NAMESPACE, helm};
use serde_json::{Value, json};
use tokio::process::Command;

use crate::bridge::{bridged_scope, drain, evict, guarded};
use crate::fixture::{
    Actor, Build as _, Cluster, GUARD, Scope, TIMEOUT, is_terminating, node, object, path_of, pod,
    repository, request_of, text,
};

const SERVER: &str = "drydock-apiserver-0";
const CORDONED: &str = "evictionrequest.coordination.k8s.io/cordoned";

/// The object of this kind in a template of the chart, for a release in the scope's namespace.
async fn rendered(scope: &Scope, template: &str, kind: &str) -> Result<Value> {
    let output = Command::new(helm().await?)
        .args([
            "template",
            "drydock",
            "--kube-version=1.32.0",
            "--set=bridge.mode=drains",
            "-n",
            &scope.name,
        ])
        .arg(format!("--show-only=templates/{template}.yaml"))
        .arg(repository()?.join("deploy/chart"))
        .output()
        .await?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let text = String::from_utf8(output.stdout)?;
    let document = text
        .split("\n---\n")
        .find(|it| it.contains(&format!("\nkind: {kind}\n")));
    Ok(serde_saphyr::from_str(document.context(kind.to_owned())?)?)
}

/// Runs two controllers under their PDB, and registers the webhook. Returns its path.
async fn install(cluster: &Cluster, own: &Scope) -> Result<String> {
    let shipped = rendered(own, "controller/deployment", "Deployment").await?;
    let (spec, template) = (&shipped["spec"], &shipped["spec"]["template"]);
    let placed = json!({
        "containers": [{"name": "main", "image": "main"}], "terminationGracePeriodSeconds": 1,
        "affinity": template["spec"]["affinity"], "tolerations": template["spec"]["tolerations"],
        "topologySpreadConstraints": template["spec"]["topologySpreadConstraints"],
    });
    let controllers = object("Deployment", "drydock-controller").spec(json!({
        "replicas": 2, "selector": spec["selector"], "template": {"metadata": template["metadata"], "spec": placed},
    }));
    own.create(controllers).await?;
    own.protect(rendered(own, "bridge/own-pods", "PodDisruptionBudget").await?, 2)
        .await?;
    let mut webhook = rendered(own, "bridge/own-pods", "ValidatingWebhookConfiguration").await?;
    drydock_tests::cluster::inject_path(&mut webhook);
    let one = &mut webhook["webhooks"][0];
    let authority = STANDARD.encode(cluster.control_plane().pki().drydock.certificate());
    let port = cluster.drydock.controller_address().port();
    let local = json!({"caBundle": authority, "service": {"namespace": NAMESPACE, "port": port}});
    one["clientConfig"] = one["clientConfig"].take().with(local);
    // On a loaded machine the shipped timeout would let evictions through.
    one["timeoutSeconds"] = json!(10);
    Ok(path_of(&own.create(webhook).await?))
}

async fn run_server(own: &Scope, node: &str) -> Result<Value> {
    own.run(
        pod(SERVER)
            .label("app.kubernetes.io/name", "drydock-apiserver")
            .on(node),
    )
    .await
}

async fn drains(cluster: &Cluster, node: &str) -> Result<()> {
    let output = drain(&cluster.kubectl(), &[node]).await?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(())
}

#[tokio::test]
async fn the_server_leaves_last_the_controllers_avoid_cordons_and_the_last_node_is_drained() -> Result<()> {
    let (drained, cordoned, last) = ("bridge-own-a", "bridge-own-b", "bridge-own-c");
    let cluster = Cluster::exclusive().await?;
    let tenant = bridged_scope(&cluster, "bridge-own-tenant").await?;
    let own = cluster.scope("bridge-own").await?;
    own.add_node(node(drained)).await?;
    let webhook = install(&cluster, &own).await?;
    let server = path_of(&run_server(&own, drained).await?);
    let web = tenant.run(guarded("web").on(drained)).await?;
    for name in [cordoned, last] {
        own.add_node(node(name)).await?;
    }
    // The scheduler sees a cordon only by its label, which a busy controller writes late.
    for name in [drained, cordoned] {
        own.set_unschedulable(name, true).await?;
        own.until(&own.path("Node", name), |node| {
            node["metadata"]["labels"][CORDONED].is_string()
        })
        .await?;
    }

    let steps = async {
        let actor = Actor::new(&tenant, GUARD, &request_of(&web));
        actor.begin("saving", &json!({})).await?;
        eventually("the controllers to move", TIMEOUT, async || {
            let pods = own.ready_pods(3).await?;
            Ok((pods
                .iter()
                .filter(|pod| pod["spec"]["nodeName"] != drained)
                .count()
                == 2)
                .then_some(()))
        })
        .await?;
        evict(&own, SERVER).await?.expect(429)?;
        ensure!(!is_terminating(&own.get(&server).await?));
        actor.complete().await
    };
    tokio::try_join!(drains(&cluster, drained), steps)?;
    for controller in own.ready_pods(2).await? {
        assert_eq!(text(&controller["spec"]["nodeName"])?, last);
    }
    own.set_unschedulable(cordoned, false).await?;
    own.until(&own.path("Node", cordoned), |node| {
        node["metadata"]["labels"][CORDONED].is_null()
    })
    .await?;

    for name in [drained, cordoned] {
        own.delete_and_wait(&own.path("Node", name)).await?;
    }
    run_server(&own, last).await?;
    drains(&cluster, last).await?;
    own.delete(&webhook).await?;
    tenant.remove().await?;
    own.remove().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_server_does_not_wait_for_a_controller_on_a_node_whose_turn_has_not_come() -> Result<()> {
    let nodes = ["bridge-both-a", "bridge-both-b"];
    let cluster = Cluster::exclusive().await?;
    let tenant = bridged_scope(&cluster, "bridge-both-tenant").await?;
    let own = cluster.scope("bridge-both").await?;
    for name in nodes {
        own.add_node(node(name)).await?;
    }
    let webhook = install(&cluster, &own).await?;
    let controllers = own.ready_pods(2).await?;
    ensure!(controllers[0]["spec"]["nodeName"] != controllers[1]["spec"]["nodeName"]);
    let server = path_of(&run_server(&own, nodes[0]).await?);
    let output = drain(&cluster.kubectl(), &nodes).await?;
    ensure!(output.status.success(), "{output:?}");
    own.gone(&server).await?;
    own.delete(&webhook).await?;
    tenant.remove().await?;
    own.remove().await
}
