//! Tests of how the leader maintains the bridge's EvictionRequests and node annotations during and after a drain.

use drydock_drain::autoscalers::karpenter;
use drydock_drain::node_drain::deadlines::DrainDeadlines;
use drydock_drain::nodes::{AUTOSCALER_TAINT, BRIDGED_DRAIN_ANNOTATION};

use super::drains::{
    KARPENTER, all, at, cordoned, drifted, hook, node, on_node, recorded, replica, spot_notice, surging,
    tainted, under_karpenter,
};
use super::outages::{detached, without_server};
use super::*;
use crate::integrations::bridge::leader::upkeep::Upkeep;

/// An EvictionRequest that the bridge has made for the pod `web`, in a drain by this drainer.
fn for_drainer(drainer: Option<&str>) -> Value {
    let note = json!({"by": "admin", "until": at(900), "drainer": drainer}).to_string();
    all(&[
        &surging(1),
        &json!({"metadata": {"annotations": {REQUESTER.annotation: note}}}),
    ])
}

async fn reconcile(bridge: Bridge) {
    let upkeep = Upkeep {
        context: Arc::clone(&bridge.context),
        bridge: Some(Arc::new(bridge)),
    };
    upkeep
        .reconcile(&("shop".to_owned(), "uid-1".to_owned()))
        .await
        .unwrap();
    tokio::time::sleep(Duration::from_millis(1)).await;
}

/// Whether the bridge withdraws from the request when kube-apiserver has the node with this patch, and the cache shows the node
/// in service.
async fn withdraws(stores: Stores, node_patch: &Value, mode: Mode) -> bool {
    let (mut bridge, received, _) = on_node(stores, node_patch);
    bridge.options.mode = mode;
    reconcile(bridge).await;
    patch_of(&received, "uid-1").is_some_and(|patch| patch["spec"]["requesters"].is_null())
}

#[tokio::test(start_paused = true)]
async fn a_request_is_withdrawn_when_its_drain_is_called_off_and_not_because_the_cache_lags() {
    for (drainer, node_patch, mode, expected) in [
        (Some("kubectl"), json!({}), Mode::All, true),
        (Some("kubectl"), cordoned(), Mode::All, false),
        (Some("karpenter"), cordoned(), Mode::All, true),
        (Some("karpenter"), tainted(KARPENTER, ""), Mode::All, false),
        (None, json!({}), Mode::All, false),
        (None, json!({}), Mode::Drains, false),
    ] {
        let stores = stores(&detached(1), Some(for_drainer(drainer)));
        assert_eq!(
            withdraws(stores, &node_patch, mode).await,
            expected,
            "{drainer:?} {node_patch} {mode:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_that_is_called_off_during_a_job_loses_its_times_and_is_withdrawn_afterwards() {
    let note =
        json!({"by": "admin", "until": at(900), "drainer": "kubectl", "deadline": at(60), "asksOnce": true});
    let mut request = for_drainer(None);
    request["metadata"]["annotations"][REQUESTER.annotation] = json!(note.to_string());
    request["status"]["evictionRequestCancellationPolicy"] = json!("Forbid");
    let reconciled = async |request: &Value| {
        let (bridge, received, _) = on_node(stores(&intercepted(), Some(request.clone())), &json!({}));
        reconcile(bridge).await;
        patch_of(&received, "uid-1")
    };
    let patch = reconciled(&request).await.unwrap();
    let terms = DrainDeadlines {
        drainer: Some("kubectl".to_owned()),
        ..DrainDeadlines::default()
    };
    assert_eq!(DrainDeadlines::of(&typed(patch.clone())), Some(terms));
    merge(&mut request, &patch);
    assert_eq!(reconciled(&request).await, None);
    request["status"]["evictionRequestCancellationPolicy"] = json!("Allow");
    assert!(reconciled(&request).await.unwrap()["spec"]["requesters"].is_null());
}

#[tokio::test(start_paused = true)]
async fn when_cluster_autoscaler_gives_up_only_a_surge_or_hand_over_that_has_begun_and_not_failed_goes_on() {
    let (queued, in_service) = (replica("ReplicaSet", 1, "one"), json!({}));
    for (pod, action, has_failed, node_patch, expected) in [
        (&detached(1), None, false, &in_service, false),
        (&detached(1), None, true, &in_service, true),
        (&queued, None, false, &in_service, true),
        (&queued, None, false, &tainted(AUTOSCALER_TAINT, "0"), false),
        (&queued, Some("http"), false, &in_service, false),
        (&queued, Some("wait"), false, &in_service, true),
    ] {
        let mut request = for_drainer(Some("cluster-autoscaler"));
        if has_failed {
            request["metadata"]["annotations"][GAVE_UP_ANNOTATION] = json!("surge");
        }
        let stores = stores(pod, Some(request));
        if let Some(action) = action {
            let mut hook = hook(action, "Running", "uid-1");
            hook["status"]["slots"][0]["attempt"] = json!(1);
            stores.hooks.put(typed(hook));
        }
        assert_eq!(
            withdraws(stores, node_patch, Mode::Drains).await,
            expected,
            "{action:?} {has_failed} {node_patch}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn only_under_karpenters_taint_is_a_marked_pod_renewed_and_told_of_a_later_notice() {
    let mark = karpenter::set_do_not_disrupt(&typed(json!({})), Some(at(0)), at(0));
    let marked = all(&[&detached(1), &json!({"metadata": {"annotations": mark}})]);
    for (pod, is_tainted, events, second, expected) in [
        (&marked, true, json!([]), 600, Some((1500, None))),
        (
            &marked,
            true,
            spot_notice("node-1"),
            10,
            Some((910, Some(at(78)))),
        ),
        (&detached(1), true, json!([]), 600, None),
        (&marked, false, json!([]), 600, None),
    ] {
        let stores = stores(
            pod,
            Some(for_drainer(Some(if is_tainted {
                "karpenter"
            } else {
                "kubectl"
            }))),
        );
        let (bridge, received, clock) = under_karpenter(stores, drifted(&json!({})), events);
        if !is_tainted {
            bridge.context.stores.nodes.put(typed(node(&cordoned())));
        }
        clock.set(at(second));
        reconcile(bridge).await;
        let renewed = written(&received).map(|asked| (asked.until.as_second(), asked.deadline));
        assert_eq!(renewed, expected, "{is_tainted} {second}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_record_on_a_node_goes_when_its_drain_is_over() {
    let mut uncordoned = recorded(0, 900);
    uncordoned["spec"] = json!({});
    let last = |pod: &str| {
        let record = json!({"admin": {"since": at(0), "until": at(900), "last": at(0), "pod": pod}});
        all(&[
            &cordoned(),
            &json!({"metadata": {"annotations": {BRIDGED_DRAIN_ANNOTATION: record.to_string()}}}),
        ])
    };
    for (node_patch, second, is_removed) in [
        (recorded(0, 900), 899, false),
        (recorded(0, 900), 900, true),
        (uncordoned, 1, true),
        (last("uid-1"), 30, false),
        (last("gone"), 29, false),
        (last("gone"), 30, true),
    ] {
        let stores = stores(&intercepted(), None);
        stores.nodes.put(typed(node(&node_patch)));
        let (bridge, received, clock) = bridge(stores, answers);
        clock.set(at(second));
        let next = record::clean(&bridge.context, "one").await.unwrap();
        assert_eq!(
            (patch_of(&received, "one").is_some(), next.is_none()),
            (is_removed, is_removed),
            "{node_patch} {second}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn when_cluster_autoscaler_has_given_up_a_pod_that_loses_its_replacement_stays() {
    for has_replacement in [true, false] {
        let mut request = for_drainer(Some("cluster-autoscaler"));
        let message = drydock_drain::phrases::InterceptorOutcome::Replaced.message("1 of 1");
        let surge = &request["status"]["activeInterceptors"][0];
        request["status"]["interceptors"] =
            json!([{"name": surge, "completionTime": at(0), "message": message}]);
        let stores = stores(&detached(1), Some(request));
        if has_replacement {
            stores.pods.put(pod(&replica("ReplicaSet", 2, "two")));
        }
        assert_eq!(
            withdraws(stores, &json!({}), Mode::Drains).await,
            !has_replacement
        );
    }
}

#[tokio::test(start_paused = true)]
async fn retrying_for_karpenter_does_not_start_the_fail_open_timer() {
    let mark = karpenter::set_do_not_disrupt(&typed(json!({})), Some(at(0)), at(0));
    let marked = all(&[&detached(1), &json!({"metadata": {"annotations": mark}})]);
    let stores = stores(&marked, Some(for_drainer(Some("karpenter"))));
    let (bridge, _, clock) = without_server(stores.clone()).await;
    stores.nodes.put(typed(node(&tainted(KARPENTER, ""))));
    let server = Arc::clone(&bridge.server);
    reconcile(bridge).await;
    clock.set(at(90));
    server.start_fail_open_timer();
    assert_eq!(server.outage().unwrap().lasting, jiff::SignedDuration::ZERO);
}
