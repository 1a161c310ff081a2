//! A tenant's objects with values that kube-apiserver accepts, and that Rust's types cannot hold.

use anyhow::{Result, ensure};
use drydock_tests::cluster::Part;
use serde_json::{Value, json};

use super::argo::{FLAG, definition, deploy, rollout};
use super::controller::exclusive;
use super::workload::{Workload, web};
use crate::fixture::{Api, Build as _, Cluster, Scope, name, node, object, path, path_of, pdb, pod, texts};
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
    let dated = api
        .patch(path, json!({"metadata": {"managedFields": [manager]}}))
        .await?;
    // If the object has another odd value too, the test's client repairs the whole response, and so moves the day.
    ensure!(dated.to_string().contains("9999-12-"), "{dated}");
    Ok(())
}

/// Creates the odd objects, and returns the paths of those that do not end with the scope.
async fn create_odd_objects(cluster: &Cluster, tenant: &Scope) -> Result<Vec<String>> {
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
    Ok(vec![
        path_of(&cluster.create(binding).await?),
        path_of(&cluster.create(policy).await?),
    ])
}

async fn surge_and_drain_a_neighbor(cluster: &Cluster) -> Result<()> {
    let app = Workload::new(cluster.control_plane(), "odd-neighbor").await?;
    let only = deploy(&app).await?;
    app.add_node(node("odd-spare")).await?;
    let service = json!({"selector": {"app": "web"}, "ports": [{"port": 80}]});
    app.create(object("Service", "web").spec(service)).await?;
    date(cluster, &app.protect(pdb("nobody", "minAvailable", 1), 0).await?).await?;
    let drained = path("Node", "", "odd-neighbor");
    let mut taints = cluster.get(&drained).await?["spec"]["taints"].take();
    let taint = json!({"key": "odd", "effect": "PreferNoSchedule", "timeAdded": NEVER});
    taints
        .as_array_mut()
        .into_iter()
        .for_each(|all| all.push(taint.clone()));
    cluster
        .patch(&drained, json!({"spec": {"taints": taints}}))
        .await?;

    cluster.drydock.stop_part(Part::ApiServer).await?;
    cluster.drydock.start_part(Part::ApiServer).await?;
    cluster.drydock.available().await?;
    cluster.drydock.start_part_with(Part::Controller, &[FLAG]).await?;
    let plugin = Plugin::with(cluster.kubectl()).await?;
    for line in [
        "check -n odd-tenant",
        "preflight odd-neighbor",
        "explain pod/odd -n odd-tenant",
        "drain odd-neighbor",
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
    let node = cluster.get(&drained).await?;
    let taints = node["spec"]["taints"].as_array();
    ensure!(taints.is_some_and(|all| all.contains(&taint)), "{node}");
    for log in [Part::Controller, Part::ApiServer].map(|part| cluster.drydock.log(part)) {
        ensure!(
            !std::fs::read_to_string(&log)?.contains(SECRET),
            "{} has a pod's content",
            log.display()
        );
    }
    for maintenance in app.selecting("NodeMaintenance").await? {
        cluster.delete_and_wait(&path_of(&maintenance)).await?;
    }
    app.ends(1, 1..=2).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: make test-all"]
async fn odd_objects_do_not_keep_another_namespace_from_being_surged_and_drained() -> Result<()> {
    let cluster = exclusive().await?;
    let crd = path_of(&cluster.create(definition()).await?);
    cluster.becomes(&crd, "Established").await?;
    let tenant = cluster.scope("odd-tenant").await?;
    let created = Box::pin(create_odd_objects(&cluster, &tenant)).await?;
    let result = Box::pin(surge_and_drain_a_neighbor(&cluster)).await;
    for path in created.into_iter().chain([crd]) {
        cluster.delete_and_wait(&path).await?;
    }
    let removed = tenant.remove().await;
    cluster.drydock.stop_part(Part::Controller).await?;
    result.and(removed)
}
