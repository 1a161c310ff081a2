//! Nothing that a namespace's `view` or `edit` can read or provoke names an object of another namespace.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use serde_json::{Value, json};

use crate::bridge::{bridged_scope, evict_until_requested};
use crate::fixture::{
    Api, Build as _, Cluster, GUARD, POOL, SURGE, Scope, TIMEOUT, deployment, maintenance, name, node,
    object, path_of, pdb, pod, workload,
};
use crate::hooks::app::{App, DB, hook};

/// Part of every name of the neighbor, and of no other name.
const MARKER: &str = "zq7marker";

/// Makes the pods need so many quarters of a node.
fn sized(object: Value, quarters: u32) -> Value {
    let resources = json!({"requests": {"cpu": (250 * quarters).to_string()}});
    object.pod_spec(json!({"containers": [{"name": "main", "image": "main", "resources": resources}]}))
}

/// Puts an object into the neighbor's namespace, and its pods onto the tenant's nodes.
fn beside(app: &App, object: Value) -> Value {
    let tolerations = json!([{"key": POOL, "operator": "Exists"}]);
    let spec = json!({"nodeSelector": {POOL: app.name}, "tolerations": tolerations});
    object.namespace(MARKER).pod_spec(spec)
}

/// Lists every kind that the tenant may list, and the Events of `default`. Fails if the marker is there.
async fn learns_nothing(app: &App) -> Result<()> {
    let mut roots = vec!["/api/v1".to_owned()];
    for group in app.get("/apis").await?["groups"].as_array().into_iter().flatten() {
        let versions = group["versions"].as_array().into_iter().flatten();
        roots.extend(versions.filter_map(|it| Some(format!("/apis/{}", it["groupVersion"].as_str()?))));
    }
    let mut read = app.caller.get("/api/v1/namespaces/default/events").await?.text();
    for root in roots {
        let served = app.caller.get(&root).await?.json().unwrap_or_default();
        let resources = served["resources"].as_array().into_iter().flatten();
        for resource in resources.filter_map(|it| it["name"].as_str()) {
            for scope in [format!("/namespaces/{}", app.name), String::new()] {
                let list = app.tenant.get(&format!("{root}{scope}/{resource}")).await?;
                if list.status == 200 {
                    let mut list = list.json()?;
                    // kube-scheduler's own Event about a victim refers to the preemptor.
                    if let Some(items) = list["items"].as_array_mut() {
                        let reporters = ["reportingComponent", "reportingController"];
                        items.retain(|it| reporters.iter().all(|key| it[key] != "default-scheduler"));
                    }
                    read += &list.to_string();
                }
            }
        }
    }
    ensure!(read.contains("EvictionHookList") && read.contains("EventList"));
    let found = read
        .find(MARKER)
        .and_then(|at| read.get(at.saturating_sub(300)..at + 30));
    ensure!(!read.contains(MARKER), "{found:?}");
    Ok(())
}

/// Leaves the node with its pool's taint, and with a taint of this key.
async fn set_taint(app: &App, node: &str, key: Option<&str>) -> Result<()> {
    let mut taints = vec![Scope::taints()[0].clone()];
    taints.extend(key.map(|key| json!({"key": key, "effect": "NoSchedule"})));
    let patch = json!({"spec": {"taints": taints}});
    app.patch(&app.path("Node", node), patch).await.map(drop)
}

/// Cluster Autoscaler evicts all pods at once, so the bridge keeps the tenant's DaemonSet pod for the neighbor's pod.
async fn agent_waits_for_the_neighbor(app: &App, neighbor: &Scope, node: &str) -> Result<()> {
    let guarded = beside(app, pod(&format!("{MARKER}-guarded")).intercepted_by(GUARD));
    let guarded = app
        .becomes(&path_of(&Api::create(app, guarded).await?), "Ready")
        .await?;
    let daemons = app.create(workload("DaemonSet", "agent", 0)).await?;
    let agent = app.ready_pods(1).await?.remove(0);
    set_taint(app, node, Some("ToBeDeletedByClusterAutoscaler")).await?;
    evict_until_requested(neighbor, name(&guarded)).await?;
    let eviction = format!("{}/eviction?dryRun=All", path_of(&agent));
    let answer = eventually("the agent to be kept", TIMEOUT, async || {
        let answer = app
            .tenant
            .post(&eviction, &json!({}).named(name(&agent)))
            .await?
            .text();
        ensure!(answer.contains("belongs to a DaemonSet"), "{answer}");
        Ok(Some(answer))
    })
    .await?;
    ensure!(!answer.contains(MARKER), "{answer}");
    set_taint(app, node, None).await?;
    app.delete_and_wait(&path_of(&guarded)).await?;
    app.delete(&path_of(&daemons)).await?;
    app.gone(&path_of(&agent)).await
}

#[tokio::test]
async fn drains_that_block_surge_time_out_and_preempt_name_no_neighbor() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let app = App::new(&cluster, bridged_scope(&cluster, "names").await?).await?;
    let neighbor = bridged_scope(&cluster, MARKER).await?;
    let (spare, drained) = (app.node("a"), app.node("b"));
    Box::pin(agent_waits_for_the_neighbor(&app, &neighbor, &spare)).await?;

    // The tenant fills the spare node, so that the neighbor's replacement must preempt it.
    app.create(sized(deployment("low", 1), 4)).await?;
    app.ready_pods(1).await?;
    app.add_node(node(&drained)).await?;
    // Not a cordon: the history would blame it for a preemption that follows within half a second of its end.
    set_taint(&app, &spare, Some("example.com/reserved")).await?;
    let class = cluster
        .create(object("PriorityClass", "names").with(json!({"value": 1000})))
        .await?;
    let (web, held) = (format!("{MARKER}-web"), format!("{MARKER}-held"));
    // The history blames the drain only if it sees the old pod beside the preemptor, and kwok's pods start and stop at once.
    let web = sized(deployment(&web, 1), 3)
        .annotation(SURGE, "true")
        .spec(json!({"minReadySeconds": 5}));
    cluster
        .create(beside(&app, web.pod_spec(json!({"priorityClassName": "names"}))))
        .await?;
    cluster.create(beside(&app, deployment(&held, 1))).await?;
    neighbor.ready_pods(2).await?;
    let budget = neighbor.protect(pdb(&held, "minAvailable", 1), 1).await?;
    let pinned = deployment("pinned", 1)
        .annotation(SURGE, "true")
        .annotation("evictionrequest.coordination.k8s.io/surge-timeout", "1s")
        .pod_spec(json!({"nodeSelector": {"kubernetes.io/hostname": drained}}));
    app.create(pinned).await?;
    app.create(deployment(DB, 1)).await?;
    let late = json!({"wait": {}, "timeoutSeconds": 1, "onFailure": "Continue"});
    app.install(hook(DB, late)).await?;
    app.ready_pods(3).await?;
    set_taint(&app, &spare, None).await?;

    let drain = path_of(&app.create(maintenance("names", &[&drained])).await?);
    app.shows(&drain, &held).await?;
    app.event("low", "DownInDrain").await?;
    learns_nothing(&app).await?;
    app.delete(&budget).await?;
    app.becomes(&drain, "Drained").await?;
    learns_nothing(&app).await?;
    // The operators of the cluster still get the names.
    app.shows("/api/v1/namespaces/kube-system/events", MARKER).await?;
    app.shows(&app.path("Event", ""), "a pod of another namespace needed room")
        .await?;
    app.delete(&path_of(&class)).await?;
    neighbor.remove().await?;
    app.remove().await
}
