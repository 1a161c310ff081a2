//! Tests of how the bridge delays the eviction of a workload's last replica until other pods have left its node. The pod `web` is
//! that replica, and shares its node with `web-2` of another workload.

use std::assert_matches;

use drydock_drain::nodes::AUTOSCALER_TAINT;

use super::drains::{KARPENTER, all, at, cordoned, cordoned_by, node, replica, surging, tainted};
use super::*;
use crate::last_checks::EvictionBlocker;

fn scene(node_patch: &Value, other: &Value, request: Option<Value>) -> Stores {
    let spec = json!({"spec": {"nodeSelector": {"kubernetes.io/hostname": "one"}, "terminationGracePeriodSeconds": 300}});
    let stores = stores(&all(&[&replica("StatefulSet", 1, "one"), &spec]), request);
    stores
        .pods
        .put(pod(&all(&[&replica("ReplicaSet", 2, "one"), other])));
    stores.nodes.put(typed(node(node_patch)));
    stores
}

fn surge() -> Value {
    let terms = json!({"by": "admin", "until": at(2000), "drainer": "unknown"}).to_string();
    all(&[
        &surging(2),
        &json!({"metadata": {"annotations": {REQUESTER.annotation: terms}}}),
    ])
}

/// Repeats an eviction every ten seconds, and returns the first second at which it is not rejected; 1000 at most.
async fn departure(bridge: &Bridge, clock: &ManualClock, caller: &Value) -> i64 {
    for second in (0..1000).step_by(10) {
        clock.set(at(second));
        bridge.server.probe().await;
        if !matches!(
            bridge.ask(&review(&json!({"request": caller}))).await,
            Ok((_, Answer::RetryLater { .. }))
        ) {
            return second;
        }
        tokio::time::advance(Duration::from_secs(10)).await;
    }
    1000
}

/// Tries to evict the pod, and puts the EvictionRequest that the bridge has written into the cache.
async fn attempt(bridge: &Bridge, received: &Received, name: &str, uid: &str) -> EvictionAttempt {
    received.lock().unwrap().clear();
    outcome(bridge, &json!({"name": name})).await;
    let requests = &bridge.context.stores.requests;
    let mut stored = json!(requests.get("shop", uid).as_deref().cloned().unwrap_or_default());
    merge(&mut stored, &patch_of(received, uid).unwrap_or(json!({})));
    requests.put(typed(stored.clone()));
    REQUESTER.recorded_attempt(&typed(stored)).unwrap()
}

#[tokio::test(start_paused = true)]
async fn it_stays_for_a_surge_until_its_deadline_unless_its_drainer_cannot_wait() {
    let descheduler =
        json!({"object": {"metadata": {"annotations": {"requested-by": "sigs.k8s.io/descheduler"}}}});
    let spot = json!({"metadata": {"labels": {"eks.amazonaws.com/capacityType": "SPOT"}}});
    for (node_patch, caller, limit, expected) in [
        (cordoned(), json!({}), "", 1000),
        (cordoned(), json!({}), "15m", 540),
        (json!({}), json!({}), "", 0),
        (cordoned(), descheduler, "", 0),
        (cordoned_by("hasty"), json!({}), "", 0),
        (
            tainted("aws-node-termination-handler/spot-itn", ""),
            json!({}),
            "",
            0,
        ),
        (all(&[&cordoned(), &spot]), json!({}), "", 0),
    ] {
        let (mut bridge, _, clock) = bridge(scene(&node_patch, &json!({}), Some(surge())), answers);
        bridge.options.deadline = limit.parse().ok();
        bridge.options.unprotected_managers = vec!["hasty".to_owned()];
        assert_eq!(
            departure(&bridge, &clock, &caller).await,
            expected,
            "{node_patch} {caller} {limit}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_pod_that_nobody_has_asked_for_holds_it_briefly_if_it_would_wait() {
    let critical = all(&[&intercepted(), &json!({"spec": {"priority": 2_000_000_000}})]);
    for (node_patch, other, expected) in [
        (cordoned(), intercepted(), 30),
        (cordoned(), json!({}), 0),
        (cordoned(), critical.clone(), 30),
        (tainted(KARPENTER, ""), intercepted(), 30),
        (tainted(KARPENTER, ""), critical, 0),
    ] {
        let (bridge, _, clock) = bridge(scene(&node_patch, &other, None), answers);
        assert_eq!(
            departure(&bridge, &clock, &json!({})).await,
            expected,
            "{node_patch} {other}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_server_or_a_leader_it_stays_as_long_as_the_pod_that_it_awaits() {
    for (has_server, request, expected) in [
        (false, None, 60..=70),
        (false, Some(surge()), 60..=70),
        (true, Some(surge()), 300..=310),
    ] {
        let mut times = Vec::new();
        for name in ["web", "web-2"] {
            let (mut bridge, _, clock) =
                bridge(scene(&cordoned(), &intercepted(), request.clone()), move |call| {
                    if has_server || !call.path.contains("coordination") {
                        answers(call)
                    } else {
                        unavailable()
                    }
                });
            let fence = Arc::new(LeaseFence::closed());
            fence.saw_leader();
            bridge.leaderless = LeaderlessTimer::new(fence);
            times.push(departure(&bridge, &clock, &json!({"name": name})).await);
        }
        assert!(
            times[0] == times[1] && expected.contains(&times[0]),
            "{has_server} {times:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn its_deadline_ends_the_surge_also_once_it_is_gone() {
    let (mut bridge, received, _) = bridge(scene(&cordoned(), &json!({}), Some(surge())), answers);
    bridge.options.deadline = "15m".parse().ok();
    let deadline = async |name, uid| attempt(&bridge, &received, name, uid).await.deadlines.deadline;
    assert_eq!(deadline("web-2", "uid-2").await, Some(at(810)));
    assert_eq!(deadline("web", "uid-1").await, Some(at(540)));
    assert_eq!(deadline("web-2", "uid-2").await, Some(at(540)));
    bridge.context.stores.pods.delete("shop", "web");
    assert_eq!(deadline("web-2", "uid-2").await, Some(at(540)));
}

#[tokio::test(start_paused = true)]
async fn the_controller_the_server_and_daemon_sets_wait_with_it() {
    let stores = scene(&tainted(AUTOSCALER_TAINT, "0"), &json!({}), Some(surge()));
    let server =
        json!({"metadata": {"namespace": "ops", "labels": {"app.kubernetes.io/name": "drydock-apiserver"}}});
    stores.pods.put(pod(&replica("DaemonSet", 3, "one")));
    stores
        .pods
        .put(pod(&all(&[&replica("Server", 4, "one"), &server])));
    let (bridge, received, _) = bridge(stores.clone(), answers);
    let server = EvictionReview {
        is_own_pod: true,
        ..review(&json!({"request": {"name": "web-4", "namespace": "ops"}}))
    };
    let others = async || {
        [
            outcome(&bridge, &json!({"name": "web-3"})).await,
            bridge.ask(&server).await.unwrap().0,
        ]
    };

    attempt(&bridge, &received, "web", "uid-1").await;
    let (pinned, request) = stores
        .pods
        .get("shop", "web")
        .zip(stores.requests.get("shop", "uid-1"))
        .unwrap();
    let checked = bridge
        .last_checks
        .check(&bridge.context, Evictor::HandOver, &request, &pinned);
    assert_matches!(checked.await.unwrap_err().cause, EvictionBlocker::LeavesLast(_));

    stores.pods.delete("shop", "web-2");
    assert_eq!(others().await, ["agent_needed", "server_needed"]);
    attempt(&bridge, &received, "web", "uid-1").await;
    assert_eq!(others().await, ["no_interceptors", "own_pod"]);
}

#[tokio::test(start_paused = true)]
async fn the_report_says_that_it_has_waited() {
    let (bridge, received, _) = bridge(scene(&cordoned(), &json!({}), Some(surge())), answers);
    outcome(&bridge, &json!({})).await;
    let status = json!({"status": {"targetInterceptors": [{"name": "imperative-eviction.k8s.io"}]}});
    let request = typed(all(&[&patch_of(&received, "uid-1").unwrap(), &status]));
    let pod_outcome = drydock_drain::history::PodOutcome::of(&request, None, false, at(0));
    assert_eq!(pod_outcome.outcome, Outcome::NoInterceptors);
    assert!(pod_outcome.message.contains("could not move"), "{pod_outcome:?}");
}

fn unpinned(node_patch: &Value, other: &Value, request: Option<Value>) -> Stores {
    let (stores, spec) = (
        scene(node_patch, other, request),
        json!({"spec": {"terminationGracePeriodSeconds": 300}}),
    );
    stores
        .pods
        .put(pod(&all(&[&replica("StatefulSet", 1, "one"), &spec])));
    stores
}

#[tokio::test(start_paused = true)]
async fn without_a_pin_its_deadline_ends_only_its_own_stay() {
    let (mut bridge, received, clock) = bridge(unpinned(&cordoned(), &json!({}), Some(surge())), answers);
    bridge.options.deadline = "15m".parse().ok();
    assert!(
        attempt(&bridge, &received, "web", "uid-1")
            .await
            .deadlines
            .is_unpinned
    );
    let surged = attempt(&bridge, &received, "web-2", "uid-2").await;
    assert_eq!(surged.deadlines.deadline, Some(at(810)));
    assert_eq!(departure(&bridge, &clock, &json!({})).await, 540);

    let request = json!(*bridge.context.stores.requests.get("shop", "uid-1").unwrap());
    let status = json!({"status": {"targetInterceptors": [{"name": "imperative-eviction.k8s.io"}]}});
    let pod_outcome =
        drydock_drain::history::PodOutcome::of(&typed(all(&[&request, &status])), None, false, at(0));
    assert!(
        pod_outcome.message.contains("waited") && !pod_outcome.message.contains("move"),
        "{pod_outcome:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn without_a_pin_it_costs_no_call_on_a_node_without_a_surge() {
    for other in [json!({}), intercepted()] {
        let (bridge, received, _) = bridge(unpinned(&json!({}), &other, None), answers);
        assert_eq!(outcome(&bridge, &json!({})).await, "no_interceptors");
        assert!(received.lock().unwrap().is_empty(), "{other}");
    }
}

#[tokio::test(start_paused = true)]
async fn without_a_pin_it_does_not_stay_where_the_termination_handler_drains_an_unlabeled_node() {
    let handler =
        json!({"userInfo": {"username": "system:serviceaccount:kube-system:aws-node-termination-handler"}});
    let its_cordon = || cordoned_by("node-termination-handler");
    let on_demand = json!({"metadata": {"labels": {"eks.amazonaws.com/capacityType": "ON_DEMAND"}}});
    for (node_patch, caller, is_pinned, expected) in [
        (its_cordon(), json!({}), false, 0),
        (cordoned_by("kubectl"), handler.clone(), false, 0),
        (cordoned_by("kubectl"), json!({}), false, 1000),
        (all(&[&its_cordon(), &on_demand]), handler.clone(), false, 1000),
        (its_cordon(), handler, true, 1000),
    ] {
        let stores = scene(&node_patch, &json!({}), Some(surge()));
        if !is_pinned {
            stores.pods.put(pod(&replica("StatefulSet", 1, "one")));
        }
        let (mut bridge, _, clock) = bridge(stores, answers);
        bridge.options.deadline = None;
        assert_eq!(
            departure(&bridge, &clock, &caller).await,
            expected,
            "{node_patch} {caller} {is_pinned}"
        );
    }
}
