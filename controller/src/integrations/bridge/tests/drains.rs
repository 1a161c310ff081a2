//! What the state of a pod's node changes.

use drydock_drain::nodes::BRIDGED_DRAIN_ANNOTATION;

use super::*;

/// The node `one`, changed by a merge patch.
fn node(patch: &Value) -> Value {
    let mut node = json!({"metadata": {"name": "one"}});
    merge(&mut node, patch);
    node
}

fn cordoned() -> Value {
    json!({"spec": {"unschedulable": true}})
}

fn tainted(key: &str, value: &str) -> Value {
    json!({"spec": {"taints": [{"key": key, "value": value, "effect": "NoSchedule"}]}})
}

/// A bridge in the mode `drains`. The host has this node, and the cache shows it as it was before any drain.
fn on_node(stores: Stores, patch: &Value) -> (Bridge, Received, Arc<ManualClock>) {
    stores.nodes.put(typed(node(&json!({}))));
    let node = node(patch);
    let (mut bridge, received, clock) = bridge(stores, move |request| match request.last_segment() {
        "nodes" => (200, json!({"metadata": {}, "items": [node]})),
        _ => answers(request),
    });
    bridge.options.mode = Mode::Drains;
    (bridge, received, clock)
}

#[tokio::test]
async fn only_drains_are_bridged_and_the_cache_of_nodes_is_not_trusted() {
    let deleted = json!({"metadata": {"deletionTimestamp": "1970-01-01T00:00:00Z"}});
    for (node, is_drained) in [
        (json!({}), false),
        (tainted("dedicated", "gpu"), false),
        (tainted("eks.amazonaws.com/nodegroup", "gpu"), false),
        (tainted("eks.amazonaws.com/nodegroup", "unschedulable"), true),
        (tainted("ToBeDeletedByClusterAutoscaler", "1"), true),
        (tainted("karpenter.sh/disrupted", ""), true),
        (cordoned(), true),
        (deleted, true),
    ] {
        let (bridge, received, _) = on_node(stores(&intercepted(), None), &node);
        let (expected, made) = if is_drained {
            ("waiting", vec!["GET nodes", "PATCH uid-1"])
        } else {
            ("not_draining", vec!["GET nodes"])
        };
        assert_eq!(outcome(&bridge, &json!({})).await, expected, "{node}");
        assert_eq!(calls(&received), made, "{node}");
    }
}

#[tokio::test]
async fn a_pod_without_interceptors_costs_no_read_of_its_node() {
    let (bridge, received, _) = on_node(stores(&json!({}), None), &cordoned());
    assert_eq!(outcome(&bridge, &json!({})).await, "no_interceptors");
    assert_eq!(calls(&received), [""; 0]);
}

#[tokio::test]
async fn a_node_that_is_known_to_be_drained_is_read_only_for_a_deadline() {
    for (deadline, reads) in [(None, false), (Some(Duration::from_mins(15)), true)] {
        let (mut bridge, received, _) = on_node(stores(&intercepted(), None), &cordoned());
        bridge.context.stores.nodes.put(typed(node(&cordoned())));
        bridge.options.deadline = deadline;
        assert_eq!(outcome(&bridge, &json!({})).await, "waiting");
        assert_eq!(calls(&received).iter().any(|call| call == "GET nodes"), reads);
    }
}

#[tokio::test]
async fn a_node_that_cannot_be_read_is_not_taken_for_one_in_service() {
    let (mut bridge, _, clock) = bridge(stores(&intercepted(), None), |request| {
        match request.last_segment() {
            "nodes" => unavailable(),
            _ => answers(request),
        }
    });
    bridge.options.mode = Mode::Drains;
    assert_eq!(outcome(&bridge, &json!({})).await, "refused");
    clock.advance(Duration::from_mins(1));
    assert!(bridge.answer(&review(&json!({}))).await.is_err());
    bridge.context.stores.nodes.put(typed(node(&cordoned())));
    assert_eq!(outcome(&bridge, &json!({})).await, "waiting");
}

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

/// A cordoned node with the record of a drain.
fn recorded(since: i64, until: i64) -> Value {
    let record = json!({"admin": {"since": at(since), "until": at(until)}}).to_string();
    json!({"metadata": {"annotations": {BRIDGED_DRAIN_ANNOTATION: record}}, "spec": {"unschedulable": true}})
}

/// The body of the last patch of the object with this name.
fn patch_of(received: &Received, name: &str) -> Option<Value> {
    let received = received.lock().unwrap();
    let mut patches = received.iter().rev();
    let patch = patches.find(|one| one.method == "PATCH" && one.last_segment() == name)?;
    Some(patch.body.clone())
}

fn written_deadline(received: &Received) -> Option<i64> {
    let request: EvictionRequest = typed(patch_of(received, "uid-1")?);
    request.spec.deadline().map(Timestamp::as_second)
}

#[tokio::test]
async fn the_deadline_counts_from_the_first_rejection_of_this_drain() {
    let mut cordoned_again = recorded(500, 1700);
    cordoned_again["spec"]["taints"] =
        json!([{"key": "node.kubernetes.io/unschedulable", "timeAdded": at(900)}]);
    let mut unreadable = recorded(0, 0);
    unreadable["metadata"]["annotations"][BRIDGED_DRAIN_ANNOTATION] = json!("{");
    for (node, since, is_written) in [
        (cordoned(), 1000, true),
        (recorded(500, 1700), 500, false),
        (recorded(500, 1400), 500, true),
        (recorded(100, 1000), 1000, true),
        (cordoned_again, 1000, true),
        (unreadable, 1000, true),
    ] {
        let (mut bridge, received, clock) = on_node(stores(&intercepted(), None), &node);
        bridge.options.deadline = Some(Duration::from_mins(15));
        clock.set(at(1000));
        assert_eq!(outcome(&bridge, &json!({"dryRun": true})).await, "dry_run");
        assert_eq!(calls(&received), ["GET nodes"]);
        assert_eq!(outcome(&bridge, &json!({})).await, "waiting");
        assert_eq!(written_deadline(&received), Some(since + 810), "{node}");
        let expected = is_written.then(|| json!({"metadata": recorded(since, 1900)["metadata"]}));
        assert_eq!(patch_of(&received, "one"), expected, "{node}");
    }
}

#[tokio::test]
async fn after_the_deadline_nothing_of_drydock_holds_an_eviction() {
    let forbidden = request(&json!({"status": {"evictionRequestCancellationPolicy": "Forbid"}}));
    for request in [None, Some(forbidden), Some(request(&asked_until(1700)))] {
        let (mut bridge, _, clock) = on_node(stores(&intercepted(), request), &recorded(0, 1700));
        bridge.options.deadline = Some(Duration::from_mins(15));
        for (second, expected) in [(809, "waiting"), (810, "deadline")] {
            clock.set(at(second));
            assert_eq!(outcome(&bridge, &json!({})).await, expected);
        }
    }
}

#[tokio::test]
async fn the_attempts_of_one_user_take_no_time_from_another() {
    let (mut bridge, received, clock) = on_node(stores(&intercepted(), None), &recorded(0, 1700));
    bridge.options.deadline = Some(Duration::from_mins(15));
    clock.set(at(1000));
    assert_eq!(
        outcome(&bridge, &json!({"userInfo": {"username": "upgrade"}})).await,
        "waiting"
    );
    assert_eq!(written_deadline(&received), Some(1810));
    let patch = patch_of(&received, "one").unwrap();
    let written = patch["metadata"]["annotations"][BRIDGED_DRAIN_ANNOTATION]
        .as_str()
        .unwrap();
    let written: Value = serde_json::from_str(written).unwrap();
    assert_eq!(written["admin"]["since"], json!(at(0)));
    assert_eq!(written["upgrade"]["since"], json!(at(1000)));
}

#[tokio::test]
async fn an_eviction_that_passes_keeps_the_drain_alive() {
    let (bridge, received, clock) = on_node(stores(&json!({}), None), &cordoned());
    bridge.context.stores.nodes.put(typed(node(&recorded(0, 900))));
    clock.set(at(800));
    assert_eq!(outcome(&bridge, &json!({})).await, "no_interceptors");
    assert_eq!(
        patch_of(&received, "one").unwrap()["metadata"],
        recorded(0, 1700)["metadata"]
    );
}

#[tokio::test]
async fn autoscalers_and_the_descheduler_never_get_the_deadline_of_the_flag() {
    let descheduler =
        json!({"object": {"metadata": {"annotations": {"requested-by": "sigs.k8s.io/descheduler"}}}});
    for (mut node, caller) in [
        (tainted("ToBeDeletedByClusterAutoscaler", "1"), json!({})),
        (tainted("karpenter.sh/disrupted", ""), json!({})),
        (json!({}), descheduler),
    ] {
        merge(&mut node, &cordoned());
        let (mut bridge, received, _) = on_node(stores(&intercepted(), None), &node);
        bridge.options.deadline = Some(Duration::from_mins(15));
        assert_eq!(outcome(&bridge, &caller).await, "waiting");
        assert_eq!(calls(&received), ["GET nodes", "PATCH uid-1"]);
        assert_eq!(written_deadline(&received), None, "{node}");
    }
}

#[tokio::test]
async fn karpenter_has_the_limit_of_its_claim() {
    let owner = json!({"apiVersion": "karpenter.sh/v1", "kind": "NodeClaim", "name": "claim", "uid": "c"});
    let before = node(&json!({"metadata": {"ownerReferences": [owner]}}));
    let mut disrupted = before.clone();
    merge(&mut disrupted, &tainted("karpenter.sh/disrupted", ""));
    disrupted["metadata"]["deletionTimestamp"] = json!(at(10));
    let end = json!({"karpenter.sh/nodeclaim-termination-timestamp": at(600)});
    let period = json!({"terminationGracePeriod": "1h0m0s"});
    let deleted = json!({"deletionTimestamp": at(0)});
    for (claim, expected) in [
        ((200, json!({"metadata": deleted, "spec": period})), Some(3510)),
        ((200, json!({"metadata": {}, "spec": period})), Some(3520)),
        (
            (
                200,
                json!({"metadata": {"deletionTimestamp": at(0), "annotations": end}, "spec": period}),
            ),
            Some(510),
        ),
        ((200, json!({"metadata": deleted, "spec": {}})), None),
        (failure(403, "Forbidden", "an older role", json!({})), None),
    ] {
        let stores = stores(&intercepted(), None);
        stores.nodes.put(typed(before.clone()));
        let disrupted = disrupted.clone();
        let (bridge, received, _) = bridge(stores, move |request| match request.last_segment() {
            "nodes" => (200, json!({"metadata": {}, "items": [disrupted]})),
            "claim" => claim.clone(),
            _ => answers(request),
        });
        assert_eq!(outcome(&bridge, &json!({})).await, "waiting");
        assert_eq!(calls(&received), ["GET nodes", "GET claim", "PATCH uid-1"]);
        assert_eq!(written_deadline(&received), expected);
    }
}

#[tokio::test]
async fn an_uncordon_ends_the_drain_and_its_deadlines() {
    let mut uncordoned = recorded(0, 900);
    uncordoned["spec"] = json!({});
    for (state, deadline, second, expected) in [
        (recorded(0, 900), Some(at(810)), 899, &[][..]),
        (recorded(0, 900), Some(at(810)), 900, &["PATCH one"]),
        (
            uncordoned.clone(),
            Some(at(810)),
            1,
            &["PATCH uid-1", "PATCH one"],
        ),
        (uncordoned, None, 1, &["PATCH one"]),
    ] {
        let mut request = request(&asked_until(900));
        request["spec"]["requesters"][0]["deadline"] = json!(deadline);
        let stores = stores(&intercepted(), Some(request));
        stores.nodes.put(typed(node(&state)));
        let (bridge, received, clock) = bridge(stores, answers);
        clock.set(at(second));
        let next = record::clean(&bridge.context, "one").await.unwrap();
        assert_eq!(calls(&received), expected, "{state} at {second}");
        assert_eq!(next, expected.is_empty().then(|| at(900)));
    }
}

/// A ready pod of Drydock on the node `one`, which was created at this second and tolerates a cordon.
fn own_pod(component: &str, created: i64) -> Value {
    let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "set", "uid": "set", "controller": true});
    json!({
        "metadata": {
            "name": component, "namespace": "ops", "uid": component, "creationTimestamp": at(created),
            "labels": {"app.kubernetes.io/name": component}, "ownerReferences": [owner],
        },
        "spec": {"terminationGracePeriodSeconds": 60, "tolerations": [{"operator": "Exists"}]},
        "status": {"conditions": [{"type": "Ready", "status": "True"}]},
    })
}

async fn outcome_of_own(bridge: &Bridge, component: &str) -> &'static str {
    let review = Review {
        is_own_pod: true,
        ..review(&json!({"request": {"name": component, "namespace": "ops"}}))
    };
    bridge.answer(&review).await.unwrap().0
}

#[tokio::test]
async fn the_server_stays_while_a_pod_on_its_node_needs_it() {
    let with = |patch: Value| {
        let mut pod = intercepted();
        merge(&mut pod, &patch);
        pod
    };
    let daemon_set =
        json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "d", "uid": "d", "controller": true});
    let done = request(&json!({"status": {"processedInterceptors": ["a.example.com"]}}));
    let mut drained = recorded(100, 1000);
    drained["spec"]["taints"] = json!([{"key": "node.kubernetes.io/unschedulable", "timeAdded": at(100)}]);
    for (other, request, stays) in [
        (intercepted(), None, true),
        (intercepted(), Some(request(&json!({}))), true),
        (intercepted(), Some(done), false),
        (json!({}), None, false),
        (with(json!({"spec": {"nodeName": "two"}})), None, false),
        (
            with(json!({"metadata": {"namespace": "kube-system"}})),
            None,
            false,
        ),
        (
            with(json!({"metadata": {"ownerReferences": [daemon_set]}})),
            None,
            false,
        ),
        (
            with(json!({"metadata": {"deletionTimestamp": at(100)}})),
            None,
            false,
        ),
        (own_pod("drydock-controller", 0), None, true),
        // On a cluster's last node, its replacement.
        (own_pod("drydock-controller", 100), None, false),
    ] {
        let stores = stores(&other, request);
        stores.pods.put(pod(&own_pod("drydock-apiserver", 0)));
        let (bridge, _, clock) = on_node(stores, &drained);
        clock.set(at(101));
        let expected = if stays { "server_needed" } else { "own_pod" };
        assert_eq!(
            outcome_of_own(&bridge, "drydock-apiserver").await,
            expected,
            "{other}"
        );
    }
}

#[tokio::test]
async fn the_server_stays_only_in_a_drain_and_only_for_a_time() {
    let limit = Some(Duration::from_mins(15));
    for (node, deadline, second, expected) in [
        (json!({}), None, 0, "own_pod"),
        (cordoned(), None, 0, "server_needed"),
        (recorded(0, 1700), None, 599, "server_needed"),
        (recorded(0, 1700), None, 600, "own_pod"),
        (recorded(0, 1700), limit, 839, "server_needed"),
        (recorded(0, 1700), limit, 840, "own_pod"),
    ] {
        let stores = stores(&intercepted(), None);
        stores.pods.put(pod(&own_pod("drydock-apiserver", 0)));
        let (mut bridge, _, clock) = on_node(stores, &node);
        bridge.options.deadline = deadline;
        clock.set(at(second));
        assert_eq!(
            outcome_of_own(&bridge, "drydock-apiserver").await,
            expected,
            "{node} at {second}"
        );
    }
}

#[tokio::test]
async fn cordoned_nodes_are_labeled_before_a_controller_is_evicted() {
    let stores = stores(&own_pod("drydock-controller", 0), None);
    stores.nodes.put(typed(
        json!({"metadata": {"name": "two"}, "spec": {"unschedulable": true}}),
    ));
    stores.nodes.put(typed(json!({"metadata": {"name": "three"}})));
    let (bridge, received, _) = on_node(stores, &cordoned());
    assert_eq!(outcome_of_own(&bridge, "drydock-controller").await, "own_pod");
    let mut calls = calls(&received);
    calls.sort();
    assert_eq!(calls, ["GET nodes", "PATCH one", "PATCH two"]);
}
