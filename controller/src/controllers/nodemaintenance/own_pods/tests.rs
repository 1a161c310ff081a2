//! Eviction decisions, rescues and lookups for Drydock's own pods, on three nodes `a`, `b` and `c`.

use drydock_client::nodemaintenance::{DRAIN_TAINT, STATUS_ANNOTATION};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};

use super::decisions::{OwnPodDecision, OwnPodDecisions};
use super::inventory::{OwnPodInventory, OwnPodLookup};
use super::rescue;
use crate::fixtures::{api_double, failure, merge, silent_api, typed};
use crate::runtime::informer::Store;

const ALL: [&str; 3] = ["a", "b", "c"];

fn node(name: &str, patch: &Value) -> Node {
    let mut node = json!({"metadata": {"name": name, "labels": {"host": name}}});
    merge(&mut node, patch);
    typed(node)
}

fn under_maintenance() -> Value {
    json!({
        "metadata": {"annotations": {STATUS_ANNOTATION: "{}"}},
        "spec": {"unschedulable": true, "taints": [{"key": DRAIN_TAINT, "effect": "NoSchedule"}]},
    })
}

fn only(node: &str) -> Value {
    json!({"nodeSelectorTerms": [{"matchExpressions": [{"key": "host", "operator": "In", "values": [node]}]}]})
}

/// A ready replica, or an unschedulable one if `node` is the empty string.
fn replica(name: &str, node: &str, patch: &Value) -> Value {
    let condition = if node.is_empty() {
        json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable", "lastTransitionTime": "1970-01-01T00:00:00Z"})
    } else {
        json!({"type": "Ready", "status": "True"})
    };
    let mut pod = json!({
        "metadata": {
            "name": name, "uid": name, "namespace": "ours",
            "labels": {"app.kubernetes.io/name": "x", "app.kubernetes.io/part-of": "drydock"},
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "x", "uid": "x"}],
        },
        "spec": {"nodeName": node, "containers": []},
        "status": {"conditions": [condition]},
    });
    merge(&mut pod, patch);
    pod
}

/// Replicas `0`, `1`, … on these nodes.
fn replicas(nodes: &[&str], patch: &Value) -> OwnPodInventory {
    let pods = nodes.iter().enumerate();
    OwnPodInventory {
        pods: pods
            .map(|(index, node)| typed(replica(&index.to_string(), node, patch)))
            .collect(),
        ..OwnPodInventory::default()
    }
}

/// Replicas `0`, `1`, … on these nodes. The volume of replica `0` can be used only on node `a`, that of `1` only on `b`, and so
/// on.
fn pinned(nodes: &[&str]) -> OwnPodInventory {
    let mut own = replicas(nodes, &json!({}));
    for (pod, home) in own.pods.iter_mut().zip(ALL) {
        pod.spec.as_mut().unwrap().volumes =
            typed(json!([{"name": "data", "persistentVolumeClaim": {"claimName": home}}]));
        let volume = typed(json!({"spec": {"nodeAffinity": {"required": only(home)}}}));
        own.volumes.insert(("ours".to_owned(), home.to_owned()), volume);
    }
    own
}

fn decisions_on(
    nodes: &[Node],
    own: &OwnPodInventory,
    about_to_cordon: &[&str],
    requested: &str,
) -> Vec<&'static str> {
    let nodes: Vec<&Node> = nodes.iter().collect();
    let decisions = OwnPodDecisions::decide(own, &own.placement(&nodes, about_to_cordon), |pod| {
        pod.metadata.name.as_deref() == Some(requested)
    });
    let word = |decision: &OwnPodDecision| match decision {
        OwnPodDecision::Evict(_) => "go",
        OwnPodDecision::Wait(_) => "wait",
        OwnPodDecision::Stay(_) => "stay",
    };
    decisions.pods.values().map(word).collect()
}

fn decisions(own: &OwnPodInventory, about_to_cordon: &[&str], requested: &str) -> Vec<&'static str> {
    decisions_on(
        &ALL.map(|name| node(name, &json!({}))),
        own,
        about_to_cordon,
        requested,
    )
}

#[test]
fn the_only_server_goes_only_with_a_volume_that_is_known_to_move() {
    let mut own = pinned(&["a"]);
    assert_eq!(decisions(&own, &["a"], ""), ["stay"]);
    for (spec, decision) in [
        (json!({"hostPath": {"path": "/data"}}), "stay"),
        (json!({}), "go"),
    ] {
        own.volumes.values_mut().next().unwrap().spec = typed(spec);
        assert_eq!(decisions(&own, &["a"], ""), [decision]);
    }
    assert_eq!(decisions(&own, &ALL, ""), ["stay"]);
    own.volumes.clear();
    assert_eq!(decisions(&own, &["a"], ""), ["stay"]);
}

#[test]
fn the_other_node_must_be_in_service_and_accept_the_pod() {
    let tainted = |effect: &str| json!({"spec": {"taints": [{"key": "gpu", "effect": effect}]}});
    let tolerant = || json!({"tolerations": [{"operator": "Exists"}]});
    let affine = |node| json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": only(node)}}});
    for (other, spec, decision) in [
        (under_maintenance(), tolerant(), "stay"),
        (json!({"status": {}}), json!({}), "stay"),
        (tainted("NoSchedule"), json!({}), "stay"),
        (tainted("NoSchedule"), tolerant(), "go"),
        (tainted("PreferNoSchedule"), json!({}), "go"),
        (json!({}), json!({"nodeSelector": {"host": "a"}}), "stay"),
        (json!({}), affine("a"), "stay"),
        (json!({}), affine("b"), "go"),
    ] {
        let own = replicas(&["a"], &json!({"spec": spec}));
        let nodes = [node("a", &under_maintenance()), node("b", &other)];
        assert_eq!(decisions_on(&nodes, &own, &[], ""), [decision], "{other} {spec}");
    }
}

#[test]
fn two_controllers_go_one_after_the_other_and_only_with_somewhere_to_go() {
    let own = replicas(&["a", "b"], &json!({}));
    assert_eq!(decisions(&own, &ALL, ""), ["stay", "stay"]);
    assert_eq!(decisions(&own, &["a", "b"], "0"), ["go", "wait"]);
    assert_eq!(
        decisions(&replicas(&["", "b"], &json!({})), &["a", "b"], "")[1],
        "wait"
    );
}

#[test]
fn of_three_replicas_that_cannot_move_one_at_most_is_out_of_service() {
    fn apart(nodes: &[&str]) -> OwnPodInventory {
        let term =
            json!({"topologyKey": "host", "labelSelector": {"matchLabels": {"app.kubernetes.io/name": "x"}}});
        let affinity = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
        replicas(nodes, &json!({"spec": {"affinity": affinity}}))
    }
    for layout in [pinned, apart] {
        assert_eq!(decisions(&layout(&ALL), &ALL, "0"), ["go", "wait", "wait"]);
        let one_out = layout(&["", "b", "c"]);
        assert_eq!(decisions(&one_out, &ALL, "")[1..], ["stay", "stay"]);
        assert_eq!(decisions(&one_out, &["a", "b"], "")[1], "stay");
        assert_eq!(
            decisions(&one_out, &["b"], "")[1],
            "wait",
            "the first is on its way back"
        );
        let power_cut = [
            node("a", &json!({"status": {}})),
            node("b", &under_maintenance()),
            node("c", &json!({})),
        ];
        assert_eq!(decisions_on(&power_cut, &layout(&ALL), &[], "")[1], "stay");
    }
}

/// The patch that adds tolerations to replica `0`, `second` seconds after it became unschedulable. The argument `a` is a merge
/// patch for the node `a`.
fn rescued(own: &OwnPodInventory, a: &Value, second: i64) -> Option<Value> {
    let nodes = [&node("a", a), &node("b", &json!({})), &node("c", &json!({}))];
    rescue::tolerations_patch(
        &own.pods[0],
        &own.placement(&nodes, &[]),
        Timestamp::from_second(second).unwrap(),
    )
}

#[test]
fn a_pod_that_is_needed_and_kept_out_by_a_maintenance_gets_tolerations_once() {
    let mut own = pinned(&[""]);
    own.pods[0].spec.as_mut().unwrap().tolerations = typed(json!([{"key": "gpu"}]));
    assert_eq!(
        rescued(&own, &json!({"spec": {"unschedulable": true}}), 0),
        None,
        "not our cordon"
    );
    let tolerations = rescued(&own, &under_maintenance(), 0).unwrap()["spec"]["tolerations"].take();
    let keys: Vec<_> = tolerations
        .as_array()
        .unwrap()
        .iter()
        .map(|one| &one["key"])
        .collect();
    assert_eq!(keys, ["gpu", "node.kubernetes.io/unschedulable", DRAIN_TAINT]);
    own.pods[0].spec.as_mut().unwrap().tolerations = typed(tolerations);
    assert_eq!(rescued(&own, &under_maintenance(), 0), None);
}

#[test]
fn a_spare_replica_is_not_rescued_and_a_movable_one_only_after_a_while() {
    assert_eq!(rescued(&pinned(&["", "b", "c"]), &under_maintenance(), 600), None);
    assert!(rescued(&pinned(&["", "", "c"]), &under_maintenance(), 0).is_some());
    let movable = replicas(&[""], &json!({}));
    assert_eq!(rescued(&movable, &under_maintenance(), 5), None);
    assert!(rescued(&movable, &under_maintenance(), 60).is_some());
}

#[test]
fn a_second_installer_is_not_spread_onto_a_node_that_another_program_drains() {
    let spread = json!({"maxSkew": 1, "topologyKey": "host", "whenUnsatisfiable": "DoNotSchedule"});
    let installer = json!({"spec": {"topologySpreadConstraints": [spread]}});
    let cordoned = json!({"spec": {"unschedulable": true}});
    for (patch, other, b, is_rescued) in [
        (&installer, "a", &cordoned, false),
        (&installer, "a", &under_maintenance(), true),
        (&installer, "", &cordoned, true),
        (&json!({}), "a", &cordoned, true),
    ] {
        let own = replicas(&["", other], patch);
        let nodes = [&node("a", &under_maintenance()), &node("b", b)];
        let found =
            rescue::tolerations_patch(&own.pods[0], &own.placement(&nodes, &[]), Timestamp::UNIX_EPOCH);
        assert_eq!(found.is_some(), is_rescued, "{patch} {other} {b}");
    }
}

#[test]
fn a_spare_replica_is_not_rescued_for_a_short_loss_of_readiness() {
    let mut own = pinned(&["", "b", "c"]);
    let unready = json!({"type": "Ready", "status": "False", "lastTransitionTime": "1970-01-01T00:10:00Z"});
    own.pods[1].status = typed(json!({"conditions": [unready]}));
    assert_eq!(rescued(&own, &under_maintenance(), 619), None);
    assert!(rescued(&own, &under_maintenance(), 620).is_some());
}

#[tokio::test(start_paused = true)]
async fn when_lookups_fail_own_pods_are_not_evicted_and_a_tenant_gains_nothing_by_their_labels() {
    let forbidden = api_double(|_| failure(403, "Forbidden", "no", json!({}))).0.host;
    let stay = OwnPodDecision::Stay("it could not be read: no (403)".to_owned());
    for (host, decision) in [(forbidden, stay), (silent_api().0, OwnPodDecision::Wait(None))] {
        let pod: crate::cache::pod::Pod = typed(replica("0", "a", &json!({})));
        let lookup = OwnPodLookup::new(
            host,
            Store::synced_with(vec![pod.clone()]),
            Some("ours".to_owned()),
        );
        let own = lookup.read().await;
        let decisions = OwnPodDecisions::decide(&own, &own.placement(&[], &[]), |_| false);
        assert_eq!(decisions.of("ours", pod.labels(), "0"), Some(decision));
        assert_eq!(decisions.of("shop", pod.labels(), "1"), None);
        assert_eq!(decisions.of("ours", &[].into(), "2"), None);
    }
}

#[tokio::test(start_paused = true)]
async fn servers_are_found_by_the_service_and_dns_counts_only_with_etcd() {
    for (argument, count) in [("--data-dir=/data", 1), ("--etcd-servers=https://etcd:2379", 2)] {
        let patch = json!({
            "metadata": {"labels": {"app.kubernetes.io/part-of": null}},
            "spec": {"containers": [{"name": "x", "args": [argument]}]},
        });
        let server = replica("0", "a", &patch);
        let store = Store::synced_with(vec![typed(server.clone())]);
        let (clients, received) = api_double(move |request| {
            let body = match request.path.trim_start_matches("/api/v1/namespaces/") {
                "ours/services/s" => json!({"spec": {"selector": {"app.kubernetes.io/name": "x"}}}),
                "ours/pods" => {
                    json!({"metadata": {}, "items": [server, {"metadata": {"name": "unrelated"}}]})
                }
                "kube-system/pods" => json!({"metadata": {}, "items": [{"metadata": {"name": "coredns"}}]}),
                _ => json!({"spec": {"service": {"namespace": "ours", "name": "s"}}}),
            };
            (200, body)
        });
        let lookup = OwnPodLookup::new(clients.host, store.clone(), None);
        assert_eq!(lookup.read().await.pods.len(), count);
        received.lock().unwrap().clear();
        lookup.read().await;
        assert!(received.lock().unwrap().is_empty());
        store.put(typed(replica("1", "b", &patch)));
        lookup.read().await;
        assert!(!received.lock().unwrap().is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_transient_failure_to_read_a_volume_is_waited_for_and_retried_soon() {
    for (code, decision) in [(403, "stay"), (404, "stay"), (429, "wait"), (500, "wait")] {
        let server = json!(pinned(&["a"]).pods[0]);
        let store = Store::synced_with(vec![typed(server.clone())]);
        let (clients, received) = api_double(move |request| {
            if request.path.ends_with("/pods") {
                (200, json!({"metadata": {}, "items": [server]}))
            } else {
                failure(code, "", "", json!({}))
            }
        });
        let lookup = OwnPodLookup::new(clients.host, store, Some("ours".to_owned()));
        let own = lookup.read().await;
        assert_eq!(decisions(&own, &["a"], ""), [decision], "{code}");
        received.lock().unwrap().clear();
        tokio::time::advance(std::time::Duration::from_secs(3)).await;
        lookup.read().await;
        assert_eq!(received.lock().unwrap().is_empty(), decision == "stay", "{code}");
    }
}

#[test]
fn the_drain_taint_is_removed_for_a_needed_pod_that_is_not_ready() {
    let foreign = json!({"key": "gpu", "effect": "NoSchedule"});
    let tainted = json!({"spec": {"taints": [foreign, under_maintenance()["spec"]["taints"][0]]}});
    let powered_off = json!({"spec": tainted["spec"], "status": {}});
    for (a, count, is_ready, is_removed) in [
        (&tainted, 1, false, true),
        (&tainted, 1, true, false),
        (&tainted, 3, false, false),
        (&powered_off, 1, false, false),
        (&json!({}), 1, false, false),
    ] {
        let mut own = replicas(&ALL[..count], &json!({}));
        own.pods[0].status.take_if(|_| !is_ready);
        let nodes = [
            &node("a", a),
            &node("b", &under_maintenance()),
            &node("c", &under_maintenance()),
        ];
        let patch = json!({"metadata": {"resourceVersion": null}, "spec": {"taints": [foreign]}});
        assert_eq!(
            rescue::untaint_patch(&own.pods[0], &own.placement(&nodes, &[])),
            is_removed.then(|| ("a".to_owned(), patch)),
            "{a} {count} {is_ready}"
        );
    }
}

#[test]
fn hundreds_of_replicas_are_judged_among_thousands_of_nodes() {
    let names: Vec<String> = (0..5000).map(|index| format!("node-{index}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let nodes: Vec<Node> = names.iter().map(|name| node(name, &json!({}))).collect();
    let own = replicas(&names[4687..], &json!({}));
    assert_eq!(decisions_on(&nodes, &own, &names[1..], ""), ["go"; 313]);
}

#[test]
fn a_pod_that_is_surged_keeps_its_replicas() {
    let pods = ["Deployment", "ReplicaSet"].map(|kind| {
        let metadata =
            json!({"name": kind, "labels": {"k8s-app": "kube-dns"}, "ownerReferences": [{"kind": kind}]});
        serde_json::from_value(json!({"metadata": metadata})).unwrap()
    });
    assert_eq!(
        drydock_drain::pods::own_pods::other_replicas(&pods[0], &pods).count(),
        1
    );
}

#[test]
fn a_surged_pod_stays_requested_while_its_replacement_starts() {
    let owner =
        |kind| json!([{"kind": kind, "name": "x", "uid": kind, "controller": true, "apiVersion": "apps/v1"}]);
    let time = "1970-01-01T00:00:00Z";
    let release =
        json!({"replicaSet": "x-1", "replicaSetUid": "ReplicaSet", "requestUid": "r", "time": time});
    let surged_key = "evictionrequest.coordination.k8s.io/surged";
    let old = json!({"metadata": {
        "ownerReferences": owner("Deployment"), "labels": {surged_key: "0"}, "annotations": {surged_key: release.to_string()},
    }});
    let new = json!({
        "metadata": {"ownerReferences": owner("ReplicaSet"), "creationTimestamp": time},
        "status": {"conditions": []},
    });
    let own = OwnPodInventory {
        pods: vec![typed(replica("0", "a", &old)), typed(replica("1", "b", &new))],
        ..OwnPodInventory::default()
    };
    assert_eq!(decisions(&own, &["a"], "")[0], "wait");
    assert_eq!(decisions(&own, &["a"], "0")[0], "go");
    assert_eq!(decisions(&own, &ALL, "0")[0], "stay");
}
