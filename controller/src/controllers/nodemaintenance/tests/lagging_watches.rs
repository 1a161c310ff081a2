//! A lagging watch does not make a drain advance or finish too early. The drain continues when the watch has caught up.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_node_with_an_undelivered_pod_is_not_drained() {
    for was_cordoned in [false, true] {
        let mut world = World::with_nodes(&["one"]);
        world.write(NODES, "one", &json!({"spec": {"unschedulable": was_cordoned}}));
        world.lagging = Some(PODS);
        world.add_pod("web", "one");
        world.drain("m", &json!({}));
        for _ in 0..20 {
            world.run_for(1).await;
            assert!(!world.is_drained("m"));
        }
        assert!(!world.record("one").is_drained());
        let message = world.condition("m")["message"].to_string();
        assert!(message.contains("pod shop/web"), "{message}");
        assert!(world.lists(PODS) <= 6, "the reads back off");

        world.lagging = None;
        world.run_for(2).await;
        assert_eq!(world.requested(), ["web"]);
        world.delete(PODS, "web");
        world.run_for(1).await;
        assert!(world.is_drained("m") && world.record("one").is_drained());
    }
}

#[tokio::test(start_paused = true)]
async fn an_undelivered_pod_of_a_rollouts_job_does_not_keep_its_node_from_being_drained() {
    use drydock_client::noderollout::{JOB_ANNOTATION, UID_LABEL};

    for (job, is_drained) in [("patch", true), ("other", false)] {
        let mut world = World::with_nodes(&["one"]);
        world.lagging = Some(PODS);
        world.add_pod("job", "one");
        let owner =
            json!({"apiVersion": "batch/v1", "kind": "Job", "name": job, "uid": "j", "controller": true});
        world.write(PODS, "job", &json!({"metadata": {"ownerReferences": [owner]}}));
        world.drain("m", &json!({}));
        let metadata = json!({"labels": {UID_LABEL: "r"}, "annotations": {JOB_ANNOTATION: "shop/patch"}});
        world.write(MAINTENANCES, "m", &json!({"metadata": metadata}));
        world.settle().await;
        assert_eq!(world.is_drained("m"), is_drained, "{job}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_is_bound_just_before_the_cordon_is_found() {
    let mut world = World::with_nodes(&["one"]);
    world.lagging = Some(PODS);
    world.drain("m", &json!({}));
    while world.get(NODES, "one")["spec"]["unschedulable"] != true {
        world.run_for(1).await;
    }
    assert!(!world.record("one").is_drained());
    world.add_pod("web", "one");
    world.settle().await;
    assert!(!world.is_drained("m") && !world.record("one").is_drained());
}

#[tokio::test(start_paused = true)]
async fn daemon_set_pods_outlive_an_undelivered_pod_on_any_node_of_the_maintenance() {
    let mut world = World::with_nodes(&["one", "two"]);
    world.add_daemon_set_pod("cni", "one");
    world.deliver();
    world.lagging = Some(PODS);
    world.add_pod("web", "two");
    world.drain("m", &json!({}));
    world.settle().await;
    assert!(world.requested().is_empty());
    assert!(world.get(NODES, "one")["spec"]["taints"].is_null());

    world.lagging = None;
    world.delete(PODS, "web");
    world.settle().await;
    assert_eq!(world.requested(), ["cni"]);
}

#[tokio::test(start_paused = true)]
async fn an_undelivered_label_that_the_pod_selector_matches_is_found() {
    let mut world = World::with_nodes(&["one"]);
    world.add_pod("web", "one");
    world.deliver();
    world.lagging = Some(PODS);
    world.write(PODS, "web", &json!({"metadata": {"labels": {"app": "web"}}}));
    world.drain("m", &json!({"podSelector": {"matchLabels": {"app": "web"}}}));
    world.settle().await;
    assert!(!world.is_drained("m"));
}

#[tokio::test(start_paused = true)]
async fn a_drained_node_is_read_again_for_a_new_drain_and_after_an_uncordon() {
    for is_uncordoned in [false, true] {
        let mut world = World::with_nodes(&["one"]);
        world.drain("first", &json!({}));
        world.settle().await;
        assert!(world.is_drained("first"));
        world.lagging = Some(PODS);
        world.add_pod("web", "one");
        if is_uncordoned {
            world.write(NODES, "one", &json!({"spec": {"unschedulable": null}}));
        } else {
            world.drain("second", &json!({}));
        }
        world.settle().await;
        assert!(!world.is_drained(if is_uncordoned { "first" } else { "second" }));
        assert!(!world.record("one").is_drained());
    }
}

#[tokio::test(start_paused = true)]
async fn an_undelivered_uncordon_or_node_keeps_a_maintenance_from_being_drained() {
    for is_uncordoned in [false, true] {
        let mut world = World::with_nodes(&["one"]);
        world.add_pod("web", "one");
        world.drain("m", &json!({}));
        world.settle().await;
        world.lagging = Some(NODES);
        if is_uncordoned {
            world.write(NODES, "one", &json!({"spec": {"unschedulable": null}}));
        } else {
            world.add_node("two");
        }
        world.delete(PODS, "web");
        world.settle().await;
        assert!(!world.is_drained("m"), "{is_uncordoned}");

        world.lagging = None;
        world.settle().await;
        assert!(world.is_drained("m"), "{is_uncordoned}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_undelivered_cancellation_stops_evictions_and_later_entries() {
    let deleted = json!({"metadata": {"deletionTimestamp": "1970-01-01T00:17:00Z"}});
    for cancellation in [json!({"spec": {"stage": "Complete"}}), deleted] {
        let mut world = World::with_nodes(&["one"]);
        world.add_pod("web", "one");
        world.add_daemon_set_pod("cni", "one");
        world.drain("m", &json!({}));
        world.settle().await;
        world.lagging = Some(MAINTENANCES);
        world.write(MAINTENANCES, "m", &cancellation);
        world.add_pod("late", "one");
        world.settle().await;
        assert_eq!(world.requested(), ["web"]);
        world.delete(PODS, "web");
        world.delete(PODS, "late");
        world.settle().await;
        assert_eq!(world.requested(), ["web"]);
        assert!(world.get(NODES, "one")["spec"]["taints"].is_null());
    }
}

#[tokio::test(start_paused = true)]
async fn undelivered_requests_neither_advance_a_drain_nor_outlive_it() {
    let mut world = World::with_nodes(&["one"]);
    world.add_pod("web", "one");
    world.add_daemon_set_pod("cni", "one");
    world.lagging = Some(REQUESTS);
    world.drain("m", &json!({}));
    world.settle().await;
    assert_eq!(world.requested(), ["web"]);
    assert!(!world.is_drained("m"));

    world.write(MAINTENANCES, "m", &json!({"spec": {"stage": "Complete"}}));
    world.settle().await;
    world.lagging = None;
    world.settle().await;
    assert_eq!(world.get(REQUESTS, "web")["spec"]["requesters"], json!([]));
}

#[tokio::test(start_paused = true)]
async fn an_undelivered_attachment_keeps_the_daemon_set_pods() {
    let mut world = World::with_nodes(&["one"]);
    world.lagging = Some(ATTACHMENTS);
    world.add_daemon_set_pod("csi", "one");
    world.add_pod("db", "one");
    let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
    world.write(PODS, "db", &json!({"spec": {"volumes": volumes}}));
    let attachment = json!({
        "spec": {"attacher": "csi", "nodeName": "one", "source": {"persistentVolumeName": "pv-1"}},
        "status": {"attached": true},
    });
    world.write(ATTACHMENTS, "csi-1", &attachment);
    world.drain("m", &json!({"volumeDetachTimeoutSeconds": 300}));
    world.settle().await;
    world.delete(PODS, "db");
    world.settle().await;
    assert_eq!(world.requested(), ["db"]);
    let message = world.condition("m")["message"].to_string();
    assert!(message.contains("pv-1"), "{message}");

    world.delete(ATTACHMENTS, "csi-1");
    world.settle().await;
    assert_eq!(world.requested(), ["csi", "db"]);
}

#[tokio::test(start_paused = true)]
async fn attachments_are_listed_only_without_a_detach_that_follows_the_last_pod() {
    for (is_recent, lists) in [(true, 0), (false, 3)] {
        let names = ["a", "b", "c"];
        let mut world = World::with_nodes(&names);
        for node in names {
            world.add_pod(node, node);
            let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": node}}]);
            world.write(PODS, node, &json!({"spec": {"volumes": volumes}}));
            let spec = json!({"attacher": "csi", "nodeName": node, "source": {"persistentVolumeName": node}});
            world.write(
                ATTACHMENTS,
                node,
                &json!({"spec": spec, "status": {"attached": true}}),
            );
        }
        world.drain(
            "m",
            &json!({"volumeDetachTimeoutSeconds": 300, "daemonSetPods": "Ignore"}),
        );
        world.settle().await;
        for node in names {
            assert!(!world.is_drained("m"));
            let before = drydock_machinery::clock::Clock::now(&*world.clock);
            world.run_for(2).await;
            world.delete(PODS, node);
            world.run_for(2).await;
            let after = drydock_machinery::clock::Clock::now(&*world.clock);
            let detach = if is_recent { after } else { before };
            world.write(
                ATTACHMENTS,
                node,
                &json!({"metadata": {"deletionTimestamp": detach}}),
            );
            world.run_for(1).await;
            world.delete(ATTACHMENTS, node);
            world.run_for(3).await;
        }
        assert!(world.is_drained("m"));
        assert_eq!(world.lists(ATTACHMENTS).min(3), lists);
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_that_fails_confirms_nothing() {
    for resource in [PODS, NODES, MAINTENANCES] {
        let mut world = World::with_nodes(&["one"]);
        world.api.lock().unwrap().unreadable = Some(resource);
        world.drain("m", &json!({}));
        world.settle().await;
        assert!(!world.is_drained("m"), "{resource}");
        world.api.lock().unwrap().unreadable = None;
        world.settle().await;
        assert!(world.is_drained("m"), "{resource}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_pods_of_a_node_are_read_once_for_each_step() {
    let names = ["a", "b", "c", "d"];
    for (has_daemon_set, steps) in [(false, 1), (true, 2)] {
        let mut world = World::with_nodes(&names);
        for node in names {
            world.add_pod(&format!("web-{node}"), node);
            if has_daemon_set {
                world.add_daemon_set_pod(&format!("cni-{node}"), node);
            }
        }
        world.drain("m", &json!({"volumeDetachTimeoutSeconds": 300}));
        world.settle().await;
        for app in ["web", "cni"].into_iter().take(steps) {
            for node in names {
                world.delete(PODS, &format!("{app}-{node}"));
                world.run_for(3).await;
            }
        }
        assert!(world.is_drained("m"));
        let lists = [PODS, NODES, ATTACHMENTS].map(|resource| world.lists(resource));
        assert_eq!(lists, [steps * names.len(), 1, 0]);
    }
}
