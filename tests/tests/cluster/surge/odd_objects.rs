//! A tenant's objects with values that kube-apiserver accepts, and that Rust's types cannot hold.

use anyhow::{Result, ensure};
use drydock_tests::calls::MERGE_PATCH;
use drydock_tests::clients::eventually;
use drydock_tests::cluster::Part;
use serde_json::{Value, json};

use super::argo::{FLAG, definition, deploy, rollout};
use super::workload::{Workload, web};
use crate::fixture::{
    Api, Build as _, TIMEOUT, eviction_request, name, node, object, path, path_of, pdb, pod, text, texts,
};
use crate::install::installer::{Installation, with_cluster};
use crate::node_agent;
use crate::plugin::Plugin;

const NEVER: &str = "9999-12-31T23:59:59Z";
const SECRET: &str = "a-secret-in-the-environment";

/// Sets the time of the object's last change to [`NEVER`], as anyone can who may patch it.
pub(crate) async fn date(api: &Api, path: &str) -> Result<()> {
    let fields = json!({"f:metadata": {"f:labels": {"f:dated": {}}}});
    let labeled = api
        .patch(path, json!({"metadata": {"labels": {"dated": "yes"}}}))
        .await?;
    let manager = json!({
        "manager": "m", "operation": "Update", "apiVersion": labeled["apiVersion"], "time": NEVER,
        "fieldsType": "FieldsV1", "fieldsV1": fields,
    });
    let patch = json!({"metadata": {"managedFields": [manager]}});
    // The response's text, since decoding it may repair the time.
    let dated = api.caller.patch(path, MERGE_PATCH, &patch).await?.text();
    ensure!(dated.contains(NEVER), "{dated}");
    Ok(())
}

/// Gives the node a taint that was added at [`NEVER`], and returns the taint.
async fn add_odd_taint(api: &Api, node: &str) -> Result<Value> {
    let node = path("Node", "", node);
    let taints = api.get(&node).await?["spec"]["taints"].take();
    let mut taints = taints.as_array().cloned().unwrap_or_default();
    let taint = json!({"key": "odd", "effect": "PreferNoSchedule", "timeAdded": NEVER});
    taints.push(taint.clone());
    api.patch(&node, json!({"spec": {"taints": taints}})).await?;
    Ok(taint)
}

async fn create_odd_objects(cluster: &Api) -> Result<()> {
    let crd = path_of(&cluster.create(definition()).await?);
    cluster.becomes(&crd, "Established").await?;
    let tenant = cluster.scope("odd-tenant").await?;
    let attributes = json!({"$serde_json::private::RawValue": "a"});
    let odd_pod = json!({"spec": {
        "containers": [{"name": "a", "image": "a", "env": [{"name": "A", "value": SECRET}]}],
        "volumes": [{"name": "a", "csi": {"driver": "a", "volumeAttributes": attributes}}],
    }});
    let deep = (0..150).fold(json!(1), |inner, _| Value::from_iter([("a", inner)]));
    let paused = json!({"paused": true, "action": {"reboot": {}}});
    for odd in [
        pod("odd").unscheduled().with(odd_pod.clone()),
        web("Deployment", 0)
            .with_pod(odd_pod)
            .with_pod(json!({"metadata": {"creationTimestamp": NEVER}})),
        rollout(0).spec(json!({"strategy": {"canary": {"trafficRouting": {"plugins": deep}}}})),
        object("ConfigMap", "odd"),
        object("EvictionHook", "odd").spec(json!({"podSelector": {}, "timeoutSeconds": 60, "wait": {}})),
        crate::fixture::rollout("odd-tenant", "odd-tenant").spec(paused),
    ] {
        date(cluster, &path_of(&tenant.create(odd).await?)).await?;
    }
    let condition = json!({"type": "example.com/Odd", "status": "True", "lastTransitionTime": NEVER});
    let status = format!("{}/status", tenant.path("Pod", "odd"));
    cluster
        .patch(&status, json!({"status": {"conditions": [condition]}}))
        .await?;
    date(cluster, &tenant.path("Namespace", "odd-tenant")).await?;

    let rule = json!({"apiGroups": ["coordination.k8s.io"], "apiVersions": ["*"], "operations": ["CREATE"], "resources": ["evictionrequests"]});
    let policy = object("ValidatingAdmissionPolicy", "odd").spec(json!({
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "matchConstraints": {"resourceRules": [rule]},
        "validations": [{"expression": "params.metadata.name == 'odd'"}],
    }));
    let binding = object("ValidatingAdmissionPolicyBinding", "odd").spec(json!({
        "policyName": "odd", "validationActions": ["Deny"],
        "paramRef": {"name": "odd", "namespace": "odd-tenant", "parameterNotFoundAction": "Deny"},
    }));
    let role = object("ClusterRole", "odd")
        .label("drydock.dev/aggregate-to-policy-params", "true")
        .with(json!({"rules": [{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["get", "list", "watch"]}]}));
    for one in [role, binding, policy] {
        // The next user of the control plane removes what has this label.
        cluster
            .create(one.label("app.kubernetes.io/part-of", "drydock"))
            .await?;
    }
    Ok(())
}

/// For a `v1alpha1` request, the server reads the pod and the hooks of its namespace.
async fn request_in_an_older_version(api: &Api) -> Result<()> {
    let pod = api.get(&path("Pod", "odd-tenant", "odd")).await?;
    let request = eviction_request("odd-tenant", "odd", &text(&pod["metadata"]["uid"])?);
    let target = json!({"podRef": {"name": "odd", "uid": pod["metadata"]["uid"]}});
    let older = request
        .with(json!({"apiVersion": "coordination.k8s.io/v1alpha1", "spec": {"target": null}}))
        .spec(json!({"target": target}));
    let requests = "/apis/coordination.k8s.io/v1alpha1/namespaces/odd-tenant/evictionrequests";
    api.caller.post(requests, &older).await?.expect(201).map(drop)
}

/// The agent of a node with an odd taint starts, and stops a static pod for a drain.
async fn drain_with_the_node_agent(cluster: &Installation<'_>, plugin: &Plugin) -> Result<()> {
    let (plane, directory) = (cluster.drydock.control_plane(), tempfile::tempdir()?);
    let name = cluster.namespace("odd-agent").await?;
    let (_, pod) = node_agent::install(plane, &name, directory.path()).await?;
    add_odd_taint(cluster, &name).await?;
    date(cluster, &path("Pod", &name, &pod)).await?;
    let _agent = node_agent::start(plane, &name, &pod, directory.path()).await?;
    plugin.ok(&format!("drain {name} --wait=false")).await?;
    let is_moved = async || Ok((!directory.path().join("web").exists()).then_some(()));
    eventually("the manifest is moved", TIMEOUT, is_moved).await
}

async fn surge_and_drain_a_neighbor(cluster: &Installation<'_>, plugin: &Plugin) -> Result<()> {
    let app = Workload::new(cluster.drydock.control_plane(), "odd-neighbor").await?;
    let only = deploy(&app).await?;
    app.add_node(node("odd-spare")).await?;
    let service = json!({"selector": {"app": "web"}, "ports": [{"port": 80}]});
    app.create(object("Service", "web").spec(service)).await?;
    date(cluster, &app.protect(pdb("nobody", "minAvailable", 1), 0).await?).await?;
    let taint = add_odd_taint(cluster, "odd-neighbor").await?;

    cluster.drydock.stop_part(Part::Controller).await?;
    cluster.drydock.stop_part(Part::ApiServer).await?;
    cluster.drydock.start_part(Part::ApiServer).await?;
    cluster.set_server_ready(true).await?;
    cluster.run("--certificates=external")?.finish().await?;
    cluster.drydock.available().await?;
    cluster.drydock.start_part_with(Part::Controller, &[FLAG]).await?;
    for line in [
        "check -n odd-tenant",
        "preflight odd-neighbor",
        "explain pod/odd -n odd-tenant",
        "drain odd-neighbor --wait=false",
    ] {
        plugin.ok(line).await?;
    }
    let pods = app
        .until(&app.path("Pod", ""), |list| list["items"][1].is_object())
        .await?;
    let names = texts(&pods["items"], "/metadata/name");
    let replacement = names.into_iter().find(|other| *other != name(&only));
    let binding = json!({"metadata": {"name": replacement}, "target": {"name": "odd-spare"}});
    app.caller
        .post(&app.path("Binding", ""), &binding)
        .await?
        .expect(201)?;
    app.evicted(&only, "Replaced").await?;
    plugin.ok("drain odd-neighbor --wait").await?;
    let node = cluster.get(&path("Node", "", "odd-neighbor")).await?;
    let taints = node["spec"]["taints"].as_array();
    ensure!(taints.is_some_and(|all| all.contains(&taint)), "{node}");
    app.ends(1, 1..=2).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn odd_objects_do_not_keep_another_namespace_from_being_surged_and_drained() -> Result<()> {
    with_cluster(async |cluster| {
        let plugin = Plugin::with(cluster.drydock.control_plane().admin()).await?;
        Box::pin(create_odd_objects(cluster)).await?;
        Box::pin(surge_and_drain_a_neighbor(cluster, &plugin)).await?;
        request_in_an_older_version(cluster).await?;
        Box::pin(drain_with_the_node_agent(cluster, &plugin)).await?;
        cluster.uninstall("--force", 0, "deleted Deployment").await?;
        for log in [Part::Controller, Part::ApiServer].map(|part| cluster.drydock.log(part)) {
            let has_secret = std::fs::read_to_string(&log)?.contains(SECRET);
            ensure!(!has_secret, "{} has a pod's content", log.display());
        }
        Ok(())
    })
    .await
}
