//! A drain loses no data: it waits for volumes to detach, and keeps the pods that it was told to protect.

use drydock_drain::pods::busy::SAFE_TO_EVICT;
use drydock_drain::pods::empty_dirs::DISPOSABLE_VOLUMES;

use super::*;

/// A drain that has requested the eviction of the pod `db`, whose volume is attached. The DaemonSet pod `csi` has to unstage that
/// volume.
async fn with_volume() -> World {
    let mut world = World::with_nodes(&["one"]);
    world.add_daemon_set_pod("csi", "one");
    world.add_pod("db", "one");
    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    world.write(PODS, "db", &json!({"spec": {"volumes": volumes}}));
    world.write(
        CLAIMS,
        "data",
        &json!({"metadata": {"namespace": "shop"}, "spec": {"volumeName": "pv-1"}}),
    );
    let spec = json!({"attacher": "csi", "nodeName": "one", "source": {"persistentVolumeName": "pv-1"}});
    world.write(
        ATTACHMENTS,
        "csi-1",
        &json!({"spec": spec, "status": {"attached": true}}),
    );
    world.drain("m", &json!({}));
    world.settle().await;
    world
}

async fn assert_driver_stays_until_detached(world: &mut World) {
    world.settle().await;
    assert_eq!(world.requested(), ["db"]);
    world.write(ATTACHMENTS, "csi-1", &json!({"status": {"attached": false}}));
    world.settle().await;
    assert_eq!(world.requested(), ["csi", "db"]);
}

#[tokio::test(start_paused = true)]
async fn an_attachment_that_is_being_deleted_is_still_attached() {
    let mut world = with_volume().await;
    world.delete(PODS, "db");
    let now = drydock_machinery::clock::Clock::now(&*world.clock);
    world.write(
        ATTACHMENTS,
        "csi-1",
        &json!({"metadata": {"deletionTimestamp": now}}),
    );
    assert_driver_stays_until_detached(&mut world).await;
}

#[tokio::test(start_paused = true)]
async fn the_volume_of_a_finished_pod_is_waited_for() {
    let mut world = with_volume().await;
    world.write(PODS, "db", &json!({"status": {"phase": "Succeeded"}}));
    assert_driver_stays_until_detached(&mut world).await;
}

#[tokio::test(start_paused = true)]
async fn an_inline_volume_is_waited_for() {
    let mut world = with_volume().await;
    let source = json!({"persistentVolumeName": null, "inlineVolumeSpec": {}});
    world.write(ATTACHMENTS, "csi-1", &json!({"spec": {"source": source}}));
    world.delete(PODS, "db");
    assert_driver_stays_until_detached(&mut world).await;
}

#[tokio::test(start_paused = true)]
async fn attachments_that_cannot_be_listed_do_not_count_as_gone() {
    let mut world = with_volume().await;
    world.api.lock().unwrap().unreadable = Some(ATTACHMENTS);
    world.delete(PODS, "db");
    world.delete(ATTACHMENTS, "csi-1");
    world.settle().await;
    assert_eq!(world.requested(), ["db"]);
    world.api.lock().unwrap().unreadable = None;
    world.settle().await;
    assert_eq!(world.requested(), ["csi", "db"]);
}

/// Whether a drain with these options requests the eviction of a Job's pod. `change` is a merge patch of the pod, and `hook` the
/// spec of an EvictionHook in its namespace.
async fn is_requested(options: &Value, change: &Value, hook: Option<&Value>) -> bool {
    let mut world = World::with_nodes(&["one"]);
    let hooks = &mut world.registry.informers.hooks;
    hooks.deliver(Event::Init);
    if let Some(spec) = hook {
        let metadata = json!({"name": "idle", "namespace": "shop", "uid": "idle"});
        hooks.deliver(Event::InitApply(typed(
            json!({"metadata": metadata, "spec": spec}),
        )));
    }
    hooks.deliver(Event::InitDone);
    let owner =
        json!({"apiVersion": "batch/v1", "kind": "Job", "name": "build", "uid": "j", "controller": true});
    world.add_pod("build", "one");
    world.write(
        PODS,
        "build",
        &json!({"metadata": {"ownerReferences": [owner]}, "spec": {"restartPolicy": "Never"}}),
    );
    world.write(PODS, "build", change);
    world.drain("m", options);
    world.settle().await;
    world.requested() == ["build"]
}

#[tokio::test(start_paused = true)]
async fn block_keeps_a_pod_without_a_controller_and_local_data_that_no_interceptor_saves() {
    let options = json!({"unmanagedPods": "Block", "emptyDirPods": "Block"});
    let with_data = |interceptors: Value| json!({"spec": {"volumes": [{"name": "scratch", "emptyDir": {}}], "evictionInterceptors": interceptors}});
    for (change, expected) in [
        (json!({}), true),
        (json!({"metadata": {"ownerReferences": null}}), false),
        (with_data(json!([])), false),
        (with_data(json!([{"name": "deployment.apps.k8s.io"}])), false),
        (with_data(json!([{"name": "backup.example.com"}])), false),
    ] {
        assert_eq!(is_requested(&options, &change, None).await, expected, "{change}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_annotation_that_is_added_during_the_drain_frees_its_pod_at_once() {
    let mounts = json!([{"name": "tmp", "mountPath": "/tmp"}]);
    let owner =
        json!({"apiVersion": "batch/v1", "kind": "Job", "name": "web", "uid": "j", "controller": true});
    let volume = json!({
        "metadata": {"ownerReferences": [owner]},
        "spec": {"volumes": [{"name": "tmp", "emptyDir": {}}], "containers": [{"volumeMounts": mounts}]},
    });
    let bare = json!({});
    for (pod, annotations) in [
        (&volume, json!({DISPOSABLE_VOLUMES: "tmp"})),
        (&volume, json!({SAFE_TO_EVICT: "true"})),
        (&bare, json!({SAFE_TO_EVICT: "true"})),
    ] {
        let mut world = World::with_nodes(&["one"]);
        world.add_pod("web", "one");
        world.write(PODS, "web", pod);
        world.drain("m", &json!({"unmanagedPods": null, "emptyDirPods": null}));
        world.settle().await;
        assert!(world.requested().is_empty(), "{pod}");
        world.write(PODS, "web", &json!({"metadata": {"annotations": annotations}}));
        world.settle().await;
        assert_eq!(world.requested(), ["web"], "{annotations}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_busy_pod_is_requested_only_if_a_hook_will_wait_for_it() {
    let options = json!({"busyPodTimeoutSeconds": 600});
    let busy = json!({"metadata": {"annotations": {SAFE_TO_EVICT: "false"}}});
    let wait = json!({"until": "false"});
    for (hook, expected) in [
        (json!({"podSelector": {}, "wait": wait}), true),
        (
            json!({"podSelector": {"matchLabels": {"app": "other"}}, "wait": wait}),
            false,
        ),
        (json!({"podSelector": {}, "when": "false", "wait": wait}), false),
        (json!({"podSelector": {}, "http": {"port": "80"}}), false),
    ] {
        assert_eq!(
            is_requested(&options, &busy, Some(&hook)).await,
            expected,
            "{hook}"
        );
    }
}
