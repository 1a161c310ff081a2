//! Drydock stays able to finish and undo a drain, with the real scheduler. A `StatefulSet` stands in for the server's pod.

use anyhow::{Result, ensure};
use drydock_machinery::node_release::{Mark, release};
use drydock_tests::calls::MERGE_PATCH;
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{NAMESPACE, Part};
use serde_json::{Value, json};

use crate::fixture::{Cluster, ROOT, TIMEOUT, eviction_request, idle_maintenance, is_true, requests_of};

/// Waits until the object at the path is as expected.
async fn until(cluster: &Cluster, path: &str, is_expected: impl Fn(&Value) -> bool) -> Result<Value> {
    let host = cluster.host()?;
    eventually(path, TIMEOUT, async || {
        let object = host.get(path).await?.json()?;
        ensure!(is_expected(&object), "{object}");
        Ok(Some(object))
    })
    .await
}

/// Starts a drain of the node, and returns the path of the maintenance.
async fn drain(cluster: &Cluster, node: &str, annotations: Value) -> Result<String> {
    let mut maintenance = idle_maintenance(node, node);
    maintenance["spec"]["stage"] = json!("Drain");
    maintenance["metadata"]["annotations"] = annotations;
    let all = format!("{ROOT}/nodemaintenances");
    cluster.host()?.post(&all, &maintenance).await?.expect(201)?;
    Ok(format!("{all}/{node}"))
}

fn blocked_by(reason: &str) -> impl Fn(&Value) -> bool {
    move |maintenance| maintenance["status"]["blockers"][0]["reason"] == reason
}

/// Runs a stand-in on the node `name`, with a volume for the nodes that have `name` in this label. Returns its path.
async fn stand_in(cluster: &Cluster, name: &str, volume_label: &str) -> Result<String> {
    cluster.control_plane().add_node(name, &[("pool", name)]).await?;
    let labels = json!({"app.kubernetes.io/name": name, "app.kubernetes.io/part-of": "drydock"});
    let metadata = json!({"name": name, "namespace": NAMESPACE});
    let term = json!({"matchExpressions": [{"key": volume_label, "operator": "In", "values": [name]}]});
    let objects = json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": {
            "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": "/data"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
        }},
        {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": {
            "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, "volumeName": name,
        }},
        {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata, "spec": {
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {
                "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
                "terminationGracePeriodSeconds": 1,
                "containers": [{
                    "name": "main", "image": "main",
                    "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
                }],
                "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}],
            }},
        }},
    ]});
    cluster.kubectl().apply(&objects.to_string()).await?;
    let path = format!("/api/v1/namespaces/{NAMESPACE}/pods/{name}-0");
    until(cluster, &path, |pod| is_true(pod, "Ready")).await?;
    cluster
        .control_plane()
        .add_node(&format!("{name}-other"), &[("pool", name)])
        .await?;
    Ok(path)
}

#[tokio::test]
async fn a_server_whose_volume_can_move_is_evicted() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let name = "own-movable";
    let pod = stand_in(&cluster, name, "pool").await?;
    let maintenance = drain(&cluster, name, json!({})).await?;
    until(&cluster, &pod, |pod| {
        pod["spec"]["nodeName"] == "own-movable-other"
    })
    .await?;
    until(&cluster, &maintenance, |it| is_true(it, "Drained")).await?;
    cluster
        .kubectl()
        .ok(&["delete", "nm,statefulset", name, "-n", NAMESPACE])
        .await?;
    Ok(())
}

#[tokio::test]
async fn a_pinned_server_stays_comes_back_and_its_node_can_be_taken_back_while_it_is_down() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    let (name, host, kubectl) = ("own-pinned", cluster.host()?, cluster.kubectl());
    let node = format!("/api/v1/nodes/{name}");
    let pod = stand_in(&cluster, name, "kubernetes.io/hostname").await?;
    let uid = host.get(&pod).await?.expect(200)?["metadata"]["uid"].take();
    let maintenance = drain(&cluster, name, json!({})).await?;
    until(&cluster, &maintenance, |it| {
        let blockers = it["status"]["blockers"].to_string();
        is_true(it, "Drained") && blocked_by("OwnPod")(it) && blockers.contains("cannot be used on another")
    })
    .await?;

    cluster.drydock.kill_part(Part::ApiServer);
    ensure!(host.delete(&pod).await?.expect(200)?["metadata"]["uid"] == uid);
    until(&cluster, &pod, |pod| {
        pod["metadata"]["uid"] != uid && is_true(pod, "Ready")
    })
    .await?;

    let log = cluster.drydock.log(Part::Controller);
    let declined = || std::fs::read_to_string(&log).map(|text| text.matches("are not reverted").count());
    let before = declined()?;
    kubectl.ok(&["uncordon", name]).await?;
    eventually("the controller to see the uncordon", TIMEOUT, async || {
        Ok((declined()? > before).then_some(()))
    })
    .await?;
    ensure!(host.get(&node).await?.expect(200)?["spec"]["unschedulable"].is_null());
    eventually("a forced release", TIMEOUT, async || {
        let current = serde_json::from_value(host.get(&node).await?.expect(200)?)?;
        let patch = release(&current, Mark::Set)
            .map(|it| it.patch)
            .unwrap_or_default();
        host.patch(&node, MERGE_PATCH, &patch)
            .await?
            .expect(200)
            .map(Some)
    })
    .await?;

    cluster.drydock.start_part(Part::ApiServer).await?;
    cluster.drydock.available().await?;
    until(&cluster, &maintenance, blocked_by("Released")).await?;
    ensure!(host.get(&node).await?.expect(200)?["spec"]["unschedulable"].is_null());
    kubectl
        .ok(&["delete", "nm,statefulset", name, "-n", NAMESPACE])
        .await?;
    until(&cluster, &node, |node| {
        !node.to_string().contains("nodemaintenance.")
    })
    .await?;
    Ok(())
}

#[tokio::test]
async fn what_was_restored_waits_for_confirmation() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (name, host) = ("own-restored", cluster.host()?);
    let mark = |kind: &str| json!({format!("{kind}.coordination.k8s.io/restored"): "2026-01-01T00:00:00Z"});
    cluster.control_plane().add_node(name, &[]).await?;
    let maintenance = drain(&cluster, name, mark("nodemaintenance")).await?;
    until(&cluster, &maintenance, blocked_by("Restored")).await?;
    let node = host.get(&format!("/api/v1/nodes/{name}")).await?.expect(200)?;
    ensure!(node["spec"]["unschedulable"].is_null());

    let namespace = cluster.namespace(name).await?;
    let uid = cluster.pod(&namespace, "web").await?;
    let mut request = eviction_request(&namespace, "web", &uid);
    request["metadata"]["annotations"] = mark("evictionrequest");
    host.post(&requests_of(&namespace), &request).await?.expect(201)?;
    let request = format!("{}/{uid}", requests_of(&namespace));
    until(&cluster, &request, |it| {
        is_true(it, "Blocked") && it["status"].to_string().contains("Restored")
    })
    .await?;

    for (path, condition) in [(&maintenance, "Drained"), (&request, "Evicted")] {
        host.patch(path, MERGE_PATCH, &json!({"metadata": {"annotations": null}}))
            .await?
            .expect(200)?;
        until(&cluster, path, |it| is_true(it, condition)).await?;
    }
    cluster.kubectl().ok(&["delete", "nm", name]).await?;
    Ok(())
}

#[tokio::test]
async fn a_node_that_somebody_patches_all_the_time_is_cordoned_tainted_and_returned() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (name, host) = ("own-busy", cluster.host()?);
    let node = format!("/api/v1/nodes/{name}");
    cluster.control_plane().add_node(name, &[]).await?;
    let patching = async {
        let mut rate = tokio::time::interval(std::time::Duration::from_millis(25));
        loop {
            let patch = json!({"metadata": {"annotations": {"tick": format!("{:?}", rate.tick().await)}}});
            host.patch(&node, MERGE_PATCH, &patch).await?.expect(200)?;
        }
    };
    let draining = async {
        let maintenance = drain(&cluster, name, json!({})).await?;
        until(&cluster, &node, |it| {
            it["spec"]["unschedulable"] == true && it["spec"].to_string().contains("/drain")
        })
        .await?;
        host.delete(&maintenance).await?;
        until(&cluster, &node, |it| {
            it["spec"]["unschedulable"].is_null() && !it.to_string().contains("nodemaintenance.")
        })
        .await
    };
    tokio::select! {
        failed = Box::pin(patching) => failed,
        done = Box::pin(draining) => done.map(drop),
    }
}
