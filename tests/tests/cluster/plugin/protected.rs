//! By default a drain destroys no pod and no data, whether the plugin, a manifest or a rollout starts it.

use anyhow::{Result, ensure};
use drydock_client::nodeagent::SHUTDOWN_ANNOTATION;
use drydock_drain::pods::empty_dirs::DISPOSABLE_VOLUMES;
use drydock_tests::clients::eventually;
use serde_json::{Value, json};

use super::Plugin;
use crate::fixture::{
    Build as _, Cluster, POOL, Scope, TIMEOUT, is_blocked_by, is_cordoned, is_terminating, name, node,
    node_selector, object, path_of, pod, request_of, texts, workload,
};

fn with_empty_dir(object: Value, path: &str) -> Value {
    object.pod_spec(json!({
        "volumes": [{"name": "v", "emptyDir": {}}],
        "containers": [{"name": "main", "image": "main", "volumeMounts": [{"name": "v", "mountPath": path}]}],
    }))
}

/// A node with the pod `bare` without a controller, `db-0` with emptyDir data, `web-0` with a declared cache, and a DaemonSet's pod with
/// data. Returns the scope, and the paths of the four pods in that order.
async fn node_with_data(cluster: &Cluster, scope: &str) -> Result<(Scope, [String; 4])> {
    let scope = cluster.scope(scope).await?;
    scope.add_node(node(&scope.name)).await?;
    scope.create(pod("bare")).await?;
    for (kind, name, path) in [
        ("StatefulSet", "db", "/var/lib/postgresql/data"),
        ("StatefulSet", "web", "/tmp"),
        ("DaemonSet", "logs", "/buffer"),
    ] {
        let declared = if name == "web" { "v" } else { "" };
        scope
            .create(
                with_empty_dir(workload(kind, name, 1), path).pod_annotation(DISPOSABLE_VOLUMES, declared),
            )
            .await?;
    }
    let pods = scope.ready_pods(4).await?;
    let paths = ["bare", "db", "web", "logs"].map(|app| {
        let found = pods.iter().find(|pod| name(pod).starts_with(app));
        found.map_or_default(path_of)
    });
    Ok((scope, paths))
}

/// A manifest with only the fields that a drain of the scope's node needs.
fn minimal(kind: &str, scope: &Scope) -> Value {
    let stage = (kind == "NodeMaintenance").then_some("Drain");
    object(kind, &scope.name)
        .spec(json!({"nodeSelector": node_selector(POOL, &[&scope.name]), "stage": stage}))
}

/// Waits until exactly these pods block the maintenance, and checks that it has requested the eviction of none of `untouched`.
async fn holds(scope: &Scope, maintenance: &str, blockers: &[&str], untouched: &[String]) -> Result<()> {
    scope
        .until(maintenance, |it| {
            texts(&it["status"]["blockers"], "/pod") == blockers
        })
        .await?;
    for path in untouched {
        let pod = scope.get(path).await?;
        let request = scope.caller.get(&request_of(&pod)).await?;
        ensure!(
            !is_terminating(&pod) && pod["spec"]["nodeName"] == scope.name && request.status == 404,
            "{pod}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn the_plugin_refuses_before_it_creates_anything_and_exits_only_once_the_node_is_empty() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (scope, pods) = node_with_data(&cluster, "protected-plugin").await?;
    let (plugin, name) = (Plugin::new(&cluster).await?, &scope.name);
    for command in ["drain", "rollout start"] {
        let (_, error) = plugin.ends(&format!("{command} {name}"), 8).await?;
        for expected in [
            format!("pods: {name}/bare\n  Pass --unmanaged-pods"),
            format!("lost:\n    {name}/statefulset/db: v (looks like data)\n  List"),
        ] {
            ensure!(error.contains(&expected), "{error}");
        }
    }
    for kind in ["NodeMaintenance", "NodeRollout"] {
        ensure!(scope.selecting(kind).await?.is_empty());
    }
    plugin
        .prints(&format!("preflight {name}"), 8, "EmptyDirPod")
        .await?;

    let blocking =
        format!("drain {name} --unmanaged-pods=block --emptydir-pods=evict-disposable --timeout 1s");
    plugin.ends(&blocking, 6).await?;
    let maintenance = scope.path("NodeMaintenance", &format!("drain-{name}"));
    holds(&scope, &maintenance, &["bare", "db-0"], &pods).await?;
    plugin
        .prints(
            &format!("explain db-0 -n {name}"),
            0,
            r#"{"emptyDirPods":"Evict"}"#,
        )
        .await?;
    plugin
        .prints(&format!("explain web-0 -n {name}"), 0, &format!("{name}/bare"))
        .await?;

    plugin
        .ok(&format!(
            "drain {name} --unmanaged-pods=evict --emptydir-pods=evict"
        ))
        .await?;
    let left = scope.pods().await?;
    ensure!(texts(&json!(left), "/spec/nodeName").is_empty(), "{left:?}");
    scope.remove().await
}

#[tokio::test]
async fn a_manifest_blocks_until_the_owners_have_prepared_their_pods() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (scope, pods) = node_with_data(&cluster, "protected-manifest").await?;
    let hook = |app: &str, spec: Value| {
        let base = json!({"podSelector": {"matchLabels": {"app": app}}, "timeoutSeconds": 600});
        object("EvictionHook", app).spec(base).spec(spec)
    };
    scope
        .create(hook("db", json!({"group": {"maxUnavailable": 1}})))
        .await?;
    scope
        .create(hook(
            "bare",
            json!({"wait": {"until": "true"}, "onFailure": "Block"}),
        ))
        .await?;
    let created = scope.create(minimal("NodeMaintenance", &scope)).await?;
    for field in ["unmanagedPods", "emptyDirPods", "busyPodTimeoutSeconds"] {
        ensure!(created["spec"].get(field).is_none(), "{created}");
    }
    let maintenance = path_of(&created);
    holds(&scope, &maintenance, &["db-0"], &pods).await?;

    scope
        .create(hook("db", json!({"wait": {"until": "true"}, "onFailure": "Block"})).named("save"))
        .await?;
    scope.becomes(&maintenance, "Drained").await?;
    let left = scope.ready_pods(1).await?;
    ensure!(
        path_of(&left[0]) == pods[3],
        "the DaemonSet's pod keeps running: {left:?}"
    );
    scope.remove().await
}

#[tokio::test]
async fn a_rollout_blocks_until_its_template_changes() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (scope, pods) = node_with_data(&cluster, "protected-rollout").await?;
    let (plugin, name) = (Plugin::new(&cluster).await?, &scope.name);
    let busy = pod("ci").annotation("karpenter.sh/do-not-disrupt", "true");
    let owner = scope.create(object("ConfigMap", "run")).await?;
    let busy = scope
        .run(busy.owned_by(&owner).pod_spec(json!({"restartPolicy": "Never"})))
        .await?;
    let until_drained = json!({"action": {"external": {"until": "Drained"}}});
    let rollout = path_of(
        &scope
            .create(minimal("NodeRollout", &scope).spec(until_drained))
            .await?,
    );
    let child = |it: &Value| {
        it["status"]["nodes"][0]["maintenance"]
            .as_str()
            .map(str::to_owned)
    };
    let start = format!("rollout start -l {POOL}={name} --name {name} --until drained");
    let blocked = scope
        .until(&rollout, |it| is_blocked_by(it, "UnmanagedPod"))
        .await?;
    let node = scope.get(&scope.path("Node", name)).await?;
    ensure!(child(&blocked).is_none() && !is_cordoned(&node), "{blocked}");
    plugin
        .prints(
            &format!("{start} --dry-run"),
            0,
            "does not start while it has a protected pod",
        )
        .await?;
    plugin
        .prints(
            &format!("{start} --wait --timeout 2s"),
            6,
            &format!("because of pod {name}/bare"),
        )
        .await?;

    scope
        .patch(
            &rollout,
            json!({"spec": {"template": {"unmanagedPods": "Evict"}}}),
        )
        .await?;
    scope
        .until(&rollout, |it| is_blocked_by(it, "EmptyDirPod"))
        .await?;

    // This hook does not lift the protection, but says that the pod is expected to finish.
    let wait = json!({"podSelector": {"matchLabels": {"app": "db"}}, "timeoutSeconds": 600, "wait": {"until": "true"}});
    scope.create(object("EvictionHook", "db").spec(wait)).await?;
    let started = scope.until(&rollout, |it| child(it).is_some()).await?;
    let maintenance = scope.path("NodeMaintenance", &child(&started).unwrap_or_default());
    holds(&scope, &maintenance, &["ci", "db-0"], &pods).await?;
    plugin
        .ends(&format!("{start} --emptydir-pods=evict --wait --timeout 1s"), 6)
        .await?;
    scope.gone(&pods[0]).await?;
    holds(&scope, &maintenance, &["ci"], &[path_of(&busy)]).await?;
    plugin.ok(&format!("{start} --busy-pod-timeout 0")).await?;
    scope.gone(&path_of(&busy)).await?;
    scope.remove().await
}

#[tokio::test]
async fn a_shutdown_overrules_a_block_and_v1alpha1_stores_no_option() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (scope, pods) = node_with_data(&cluster, "protected-shutdown").await?;
    let drain = minimal("NodeMaintenance", &scope);
    let maintenance = path_of(&scope.create(drain.clone()).await?);
    holds(&scope, &maintenance, &["bare", "db-0"], &pods).await?;
    // The annotation changes what the drain destroys, so it needs the same permission as the spec.
    let editor = json!([{"apiGroups": ["coordination.k8s.io"], "resources": ["nodemaintenances"], "verbs": ["get", "patch"]}]);
    scope.grant("", "protected-editor", &editor).await?;
    let plugin = Plugin::new(&cluster).await?;
    let annotate = format!("annotate nm {} --as=protected-editor", scope.name);
    let note = format!("{annotate} note=x");
    eventually(&note, TIMEOUT, async || {
        plugin.kubectl_ends(&note, 0).await.map(Some)
    })
    .await?;
    let (_, error) = plugin
        .kubectl_ends(&format!("{annotate} {SHUTDOWN_ANNOTATION}=boot"), 1)
        .await?;
    ensure!(error.contains("maintain"), "{error}");
    let shutdown = drain
        .clone()
        .named("protected-agent")
        .annotation(SHUTDOWN_ANNOTATION, "boot");
    scope
        .becomes(&path_of(&scope.create(shutdown).await?), "Drained")
        .await?;
    scope.gone(&pods[0]).await?;

    let old = json!({"apiVersion": "coordination.k8s.io/v1alpha1", "spec": {"stage": "Idle"}});
    scope.create(drain.named("protected-old").with(old)).await?;
    let stored = &scope.get(&scope.path("NodeMaintenance", "protected-old")).await?["spec"];
    let options = json!([
        stored["unmanagedPods"],
        stored["emptyDirPods"],
        stored["busyPodTimeoutSeconds"]
    ]);
    ensure!(options == json!([null, null, null]), "{stored}");
    scope.remove().await
}
