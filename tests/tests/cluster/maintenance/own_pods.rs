//! Drydock stays able to finish and undo a drain, with the real scheduler. A `StatefulSet` stands in for the server's pod.

use anyhow::{Result, ensure};
use drydock_drain::maintenance::node_release::{Mark, release};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{NAMESPACE, Part};
use serde_json::{Value, json};

use crate::fixture::{
    Build as _, Cluster, POOL, TIMEOUT, eviction_request, is_blocked_by, is_cordoned, is_true, maintenance,
    node, node_selector, object, path, path_of, workload,
};

/// Starts a drain of the node, and returns the path of the maintenance.
async fn drain(cluster: &Cluster, node: &str) -> Result<String> {
    Ok(path_of(&cluster.create(maintenance(node, &[node])).await?))
}

fn blocked_by(reason: &str) -> impl Fn(&Value) -> bool {
    move |maintenance| maintenance["status"]["blockers"][0]["reason"] == reason
}

/// Runs a stand-in on the node `name`, with a volume for the nodes that have `name` in this label. Returns its pod.
async fn stand_in(cluster: &Cluster, name: &str, volume_label: &str) -> Result<Value> {
    cluster.add_node(node(name).label(POOL, name)).await?;
    let volume = object("PersistentVolume", name).spec(json!({
        "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": "/data"},
        "nodeAffinity": {"required": node_selector(volume_label, &[name])},
    }));
    let claim = object("PersistentVolumeClaim", name).spec(json!({
        "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, "volumeName": name,
    }));
    let server = workload("StatefulSet", name, 1).with_pod(json!({
        "metadata": {"labels": {"app.kubernetes.io/name": name, "app.kubernetes.io/part-of": "drydock"}},
        "spec": {
            "securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [{
                "name": "main", "image": "main",
                "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}},
            }],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}],
        },
    }));
    for object in [volume, claim.namespace(NAMESPACE), server.namespace(NAMESPACE)] {
        cluster.create(object).await?;
    }
    let pod = cluster
        .becomes(&path("Pod", NAMESPACE, &format!("{name}-0")), "Ready")
        .await?;
    cluster
        .add_node(node(&format!("{name}-other")).label(POOL, name))
        .await?;
    Ok(pod)
}

#[tokio::test]
async fn a_server_whose_volume_can_move_is_evicted() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let name = "own-movable";
    let pod = stand_in(&cluster, name, POOL).await?;
    let drain = drain(&cluster, name).await?;
    cluster
        .until(&path_of(&pod), |pod| {
            pod["spec"]["nodeName"] == "own-movable-other"
        })
        .await?;
    cluster.becomes(&drain, "Drained").await?;
    cluster.delete(&path("StatefulSet", NAMESPACE, name)).await?;
    cluster.delete_and_wait(&drain).await
}

#[tokio::test]
async fn a_pinned_server_stays_comes_back_and_its_node_can_be_taken_back_while_it_is_down() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    let name = "own-pinned";
    let node = path("Node", "", name);
    let pod = stand_in(&cluster, name, "kubernetes.io/hostname").await?;
    let (uid, pod) = (&pod["metadata"]["uid"], path_of(&pod));
    let drain = drain(&cluster, name).await?;
    let is_pinned = |it: &Value| {
        let blockers = it["status"]["blockers"].to_string();
        is_true(it, "Drained") && blocked_by("OwnPod")(it) && blockers.contains("cannot be used on another")
    };
    cluster.until(&drain, is_pinned).await?;

    cluster.drydock.kill_part(Part::ApiServer);
    ensure!(cluster.caller.delete(&pod).await?.expect(200)?["metadata"]["uid"] == *uid);
    cluster
        .until(&pod, |pod| {
            pod["metadata"]["uid"] != *uid && is_true(pod, "Ready")
        })
        .await?;

    let log = cluster.drydock.log(Part::Controller);
    let declined = || std::fs::read_to_string(&log).map(|text| text.matches("are not reverted").count());
    let before = declined()?;
    cluster.set_unschedulable(name, false).await?;
    eventually("the controller to see the uncordon", TIMEOUT, async || {
        Ok((declined()? > before).then_some(()))
    })
    .await?;
    ensure!(!is_cordoned(&cluster.get(&node).await?));
    eventually("a forced release", TIMEOUT, async || {
        let current = serde_json::from_value(cluster.get(&node).await?)?;
        let patch = release(&current, Mark::Set).map(|it| it.patch);
        cluster.patch(&node, patch.unwrap_or_default()).await.map(Some)
    })
    .await?;

    cluster.drydock.start_part(Part::ApiServer).await?;
    cluster.drydock.available().await?;
    cluster.until(&drain, blocked_by("Released")).await?;
    ensure!(!is_cordoned(&cluster.get(&node).await?));
    cluster.delete(&path("StatefulSet", NAMESPACE, name)).await?;
    cluster.delete_and_wait(&drain).await?;
    cluster
        .until(&node, |node| !node.to_string().contains("nodemaintenance."))
        .await
        .map(drop)
}

#[tokio::test]
async fn what_was_restored_waits_for_confirmation() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let name = "own-restored";
    let scope = cluster.scope(name).await?;
    let restored = |object: Value, kind: &str| {
        object.annotation(
            &format!("{kind}.coordination.k8s.io/restored"),
            "2026-01-01T00:00:00Z",
        )
    };
    scope.add_node(node(name)).await?;
    let drain = path_of(
        &scope
            .create(restored(maintenance(name, &[name]), "nodemaintenance"))
            .await?,
    );
    scope.until(&drain, blocked_by("Restored")).await?;
    assert_eq!(scope.cordoned().await?, [""; 0]);

    let request = eviction_request(name, "web", &cluster.pod(name, "web").await?);
    let request = path_of(&scope.create(restored(request, "evictionrequest")).await?);
    scope.until(&request, |it| is_blocked_by(it, "Restored")).await?;

    for (path, condition) in [(&drain, "Drained"), (&request, "Evicted")] {
        scope
            .patch(path, json!({"metadata": {"annotations": null}}))
            .await?;
        scope.becomes(path, condition).await?;
    }
    scope.remove().await
}

#[tokio::test]
async fn a_node_that_somebody_patches_all_the_time_is_cordoned_tainted_and_returned() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let node = path_of(&cluster.add_node(node("own-busy")).await?);
    let patching = async {
        let mut rate = tokio::time::interval(std::time::Duration::from_millis(25));
        loop {
            let tick = format!("{:?}", rate.tick().await);
            cluster.patch(&node, json!({}).annotation("tick", &tick)).await?;
        }
    };
    let draining = async {
        let drain = drain(&cluster, "own-busy").await?;
        cluster
            .until(&node, |it| {
                is_cordoned(it) && it["spec"].to_string().contains("/drain")
            })
            .await?;
        cluster.delete(&drain).await?;
        cluster
            .until(&node, |it| {
                !is_cordoned(it) && !it.to_string().contains("nodemaintenance.")
            })
            .await
    };
    tokio::select! {
        failed = Box::pin(patching) => failed,
        done = Box::pin(draining) => done.map(drop),
    }
}
