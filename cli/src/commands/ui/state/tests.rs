use drydock_client::evictionrequest::{EVICTION_BRIDGE_ANNOTATION, EVICTION_BRIDGE_REQUESTER};
use drydock_client::nodemaintenance::STATUS_ANNOTATION;
use drydock_client::noderollout::FINISHED_ANNOTATION_PREFIX;
use kube::runtime::watcher::Event;
use serde_json::{Value, json};

use super::*;
use crate::commands::ui::cache::{Cached, Store};
use crate::connection::api::typed;
use crate::error::Error;

fn put<K: Cached>(store: &mut Store<K>, object: &Value) -> bool {
    store.apply(Event::Apply(typed(object).unwrap()))
}

/// The `field` of each item of a list in the page's state. `list` is a JSON pointer.
fn column(cache: &Cache, list: &str, field: &str) -> Vec<Value> {
    let state = json!(state(cache, &SameCluster::default(), Timestamp::UNIX_EPOCH));
    let items = state.pointer(list).and_then(Value::as_array);
    items
        .into_iter()
        .flatten()
        .map(|item| item[field].clone())
        .collect()
}

fn time(second: usize) -> String {
    format!("2026-01-01T00:{:02}:{:02}Z", second / 60, second % 60)
}

fn condition(type_: &str, second: usize) -> Value {
    json!({"type": type_, "status": "True", "reason": "Budget", "message": "", "lastTransitionTime": time(second)})
}

fn request(pod: &str, conditions: &[Value]) -> Value {
    json!({
        "metadata": {"namespace": "shop", "name": pod},
        "spec": {"target": {"pod": {"name": pod, "uid": pod}}},
        "status": {"conditions": conditions},
    })
}

fn blocked_drain(name: &str, reason: &str) -> Value {
    let blocker =
        json!({"node": "stuck", "namespace": "shop", "pod": "db", "reason": reason, "since": time(2)});
    json!({"metadata": {"name": name}, "spec": {"stage": "Drain"}, "status": {"blockers": [blocker]}})
}

#[test]
fn a_node_is_drained_only_while_it_is_cordoned_and_its_maintenance_exists() {
    let record = |stage: &str, message: &str, vanished: &[&str]| {
        json!({"maintenances": [{"name": "m", "stage": stage}], "message": message, "vanished": vanished})
            .to_string()
    };
    for (name, record, is_cordoned, ready, expected) in [
        ("a", String::new(), false, "True", "Ready"),
        ("a", String::new(), false, "Unknown", "NotReady"),
        ("a", "{broken".to_owned(), true, "True", "Cordoned"),
        ("a", record("Cordon", "", &[]), true, "True", "Cordoned"),
        ("a", record("Drain", "", &[]), true, "True", "Draining"),
        ("stuck", record("Drain", "", &[]), true, "True", "Blocked"),
        ("a", record("Drain", "Drained", &[]), true, "False", "Drained"),
        ("a", record("Drain", "Drained", &[]), false, "True", "Draining"),
        ("a", record("Drain", "Drained", &["m"]), true, "True", "Cordoned"),
    ] {
        let mut cache = Cache::default();
        let node = json!({
            "metadata": {"name": name, "annotations": {STATUS_ANNOTATION: record}},
            "spec": {"unschedulable": is_cordoned},
            "status": {"conditions": [{"type": "Ready", "status": ready}]},
        });
        put(&mut cache.nodes, &node);
        put(&mut cache.maintenances, &blocked_drain("m", "Budget"));
        assert_eq!(column(&cache, "/zones/0/nodes", "state"), [expected], "{node}");
    }
}

#[test]
fn nodes_are_grouped_by_zone_and_a_heartbeat_is_no_change() {
    let mut cache = Cache::default();
    for (name, zone, beat, is_change) in [
        ("c", "x", 1, true),
        ("b", "y", 1, true),
        ("a", "x", 1, true),
        ("a", "x", 2, false),
    ] {
        let node = json!({
            "metadata": {"name": name, "resourceVersion": beat.to_string(), "labels": {"topology.kubernetes.io/zone": zone}},
            "status": {"conditions": [{"type": "Ready", "status": "True", "lastHeartbeatTime": time(beat)}]},
        });
        assert_eq!(put(&mut cache.nodes, &node), is_change);
    }
    assert_eq!(column(&cache, "/zones", "name"), ["x", "y"]);
    assert_eq!(column(&cache, "/zones/0/nodes", "name"), ["a", "c"]);
}

#[test]
fn each_unfinished_pod_is_listed_once_and_the_oldest_blocker_first() {
    let mut cache = Cache::default();
    for name in ["one", "two"] {
        put(&mut cache.maintenances, &blocked_drain(name, "Budget"));
    }
    for (pod, second) in [("a", 3), ("db", 2), ("z", 1), ("gone", 0)] {
        put(
            &mut cache.requests,
            &request(pod, &[condition("Blocked", second)]),
        );
    }
    put(&mut cache.requests, &request("gone", &[condition("Evicted", 4)]));
    put(&mut cache.requests, &request("web", &[]));
    assert_eq!(
        column(&cache, "/blockers/items", "pod"),
        ["shop/z", "shop/db", "shop/a"]
    );
    assert_eq!(column(&cache, "/evictions/items", "pod"), ["shop/web"]);

    for index in 0..MAX_ROWS {
        put(
            &mut cache.requests,
            &request(&index.to_string(), &[condition("Blocked", 10 + index)]),
        );
    }
    let Oldest { items, total } = state(&cache, &SameCluster::default(), Timestamp::UNIX_EPOCH).blockers;
    assert_eq!(
        (items[0].blocker.pod.as_str(), items.len(), total),
        ("shop/z", MAX_ROWS, MAX_ROWS + 3)
    );
}

#[test]
fn maintenances_that_need_attention_come_first() {
    let mut cache = Cache::default();
    for object in [
        json!({"metadata": {"name": "a"}, "spec": {"stage": "Complete"}}),
        json!({"metadata": {"name": "b"}, "spec": {"stage": "Idle"}}),
        json!({"metadata": {"name": "c"}, "spec": {"stage": "Drain"}, "status": {"conditions": [condition("Drained", 0)]}}),
        json!({"metadata": {"name": "d", "finalizers": ["f"]}, "spec": {"stage": "Complete"}}),
        blocked_drain("e", "OwnPod"),
        blocked_drain("f", "Budget"),
    ] {
        put(&mut cache.maintenances, &object);
    }
    assert_eq!(
        column(&cache, "/maintenances", "phase"),
        [
            "Blocked",
            "Draining",
            "Completing",
            "Drained",
            "Planned",
            "Complete"
        ]
    );
}

#[test]
fn objects_outlast_an_outage_until_the_next_list_but_not_a_lost_permission() {
    let shown = |cache: &Cache| {
        let status = &json!(state(cache, &SameCluster::default(), Timestamp::UNIX_EPOCH))["sources"]["evictionrequests"]
            ["status"];
        json!([status, column(cache, "/evictions/items", "pod")])
    };
    let mut cache = Cache::default();
    put(&mut cache.requests, &request("old", &[]));
    cache.requests.fail(&Error::NotInstalled, &SameCluster::default());
    for pod in ["of-an-aborted-list", "new"] {
        cache.requests.apply(Event::Init);
        cache
            .requests
            .apply(Event::InitApply(typed(request(pod, &[])).unwrap()));
    }
    assert_eq!(shown(&cache), json!(["Failed", ["shop/old"]]));
    cache.requests.apply(Event::InitDone);
    assert_eq!(shown(&cache), json!(["Live", ["shop/new"]]));
    cache
        .requests
        .fail(&Error::Forbidden(String::new()), &SameCluster::default());
    assert_eq!(shown(&cache), json!(["Forbidden", []]));
}

#[test]
fn a_tile_has_the_phases_of_its_node_in_unfinished_rollouts() {
    let mut cache = Cache::default();
    let rollout = |name: &str, status: Value| {
        let pool = crate::args::selectors::nodes_by_labels("pool=old").unwrap();
        json!({"metadata": {"name": name, "uid": name}, "spec": {"nodeSelector": pool}, "status": status})
    };
    let failed = json!({"nodes": [{"name": "b", "uid": "b", "phase": "Failed"}]});
    put(&mut cache.rollouts, &rollout("disk", json!({})));
    put(&mut cache.rollouts, &rollout("kernel", failed));
    put(
        &mut cache.rollouts,
        &rollout("past", json!({"conditions": [condition("Complete", 1)]})),
    );
    for (name, pool, done) in [("a", "old", "disk"), ("b", "old", "none"), ("c", "new", "none")] {
        let annotations = json!({format!("{FINISHED_ANNOTATION_PREFIX}{done}"): "Done"});
        let metadata =
            json!({"name": name, "uid": name, "labels": {"pool": pool}, "annotations": annotations});
        put(&mut cache.nodes, &json!({"metadata": metadata}));
    }
    let phases = |kernel: &str, disk: &str| json!([{"rollout": "kernel", "phase": kernel}, {"rollout": "disk", "phase": disk}]);
    assert_eq!(
        column(&cache, "/zones/0/nodes", "rollouts"),
        [phases("Pending", "Done"), phases("Failed", "Pending"), json!([])]
    );
    assert_eq!(column(&cache, "/rollouts", "name"), ["disk", "kernel", "past"]);
}

#[test]
fn a_lost_store_is_named_with_the_nodes_that_stay_cordoned() {
    let mut cache = Cache::default();
    for (name, vanished, is_cordoned) in [("a", &["m"][..], true), ("b", &[], true), ("c", &["m"], false)] {
        let record = json!({"maintenances": [{"name": "m", "stage": "Drain"}], "vanished": vanished});
        let metadata = json!({"name": name, "annotations": {STATUS_ANNOTATION: record.to_string()}});
        put(
            &mut cache.nodes,
            &json!({"metadata": metadata, "spec": {"unschedulable": is_cordoned}}),
        );
    }
    let nodes = "These nodes stay cordoned, since their maintenances no longer exist: a.";
    cache.health.store_loss = typed(json!({"at": time(0), "missing": []})).unwrap();
    assert_eq!(column(&cache, "/lost", "message"), [nodes]);
    assert_eq!(column(&cache, "/lost", "command"), ["kubectl drydock release a"]);
    cache.health.store_loss = typed(json!({"at": time(0), "missing": ["shop/db"]})).unwrap();
    let messages = column(&cache, "/lost", "message");
    assert!(messages[0].to_string().contains("Missing: shop/db.") && messages[1] == nodes);
}

#[test]
fn a_healthy_drain_shows_its_removed_pods_and_plain_words() {
    let mut cache = Cache::default();
    let mut busy = blocked_drain("m", "BusyPod");
    busy["metadata"]["creationTimestamp"] = json!(time(10));
    put(&mut cache.maintenances, &busy);
    let drains = [("m", 5, 100), ("m", 20, 2), ("m", 30, 3), ("other", 20, 100)].map(|(name, ended, pods)| {
        json!({"node": "a", "drainer": "drydock", "maintenances": [name], "started": time(0), "ended": time(ended), "pods": pods})
    });
    cache.drains = typed(drains).unwrap();
    let mut evicting = request("web", &[]);
    evicting["status"]["activeInterceptors"] = json!(["imperative-eviction.k8s.io"]);
    put(&mut cache.requests, &evicting);
    assert_eq!(column(&cache, "/maintenances", "podsRemoved"), [5]);
    assert_eq!(column(&cache, "/maintenances", "phase"), ["Draining"]);
    assert_eq!(
        column(&cache, "/evictions/items", "interceptor"),
        [Value::Null, json!("eviction")]
    );
    assert!(column(&cache, "/blockers/items", "pod").is_empty());
}

#[test]
fn a_pod_that_leaves_last_in_the_drain_of_another_program_says_why() {
    let mut cache = Cache::default();
    let mut staying = request("db", &[]);
    let deadlines = json!({"staysBecause": "it is pinned"});
    staying["metadata"]["annotations"] = json!({EVICTION_BRIDGE_ANNOTATION: deadlines.to_string()});
    staying["spec"]["requesters"] = json!([{"name": EVICTION_BRIDGE_REQUESTER}]);
    put(&mut cache.requests, &staying);
    assert_eq!(
        column(&cache, "/evictions/items", "message"),
        ["The pod leaves last, since it is pinned. If the drain has stopped, start it again."]
    );
}

#[test]
fn a_node_whose_pods_another_program_evicts_is_draining() {
    let attempted = |last: &str| {
        let record = json!({"admin": {"since": last, "last": last, "until": "1970-01-01T00:10:00Z"}});
        json!({drydock_drain::nodes::BRIDGED_DRAIN_ANNOTATION: record.to_string()})
    };
    let cordon = json!({"manager": "kubectl", "fieldsV1": {"f:spec": {"f:unschedulable": {}}}});
    let (attempts, stopped) = (
        attempted("1969-12-31T23:59:31Z"),
        attempted("1969-12-31T23:59:30Z"),
    );
    for (annotations, left, expected, count) in [
        (&json!({}), json!({}), "Cordoned", 0),
        (&json!({}), json!({"a": ["shop/web"]}), "Cordoned", 1),
        (&attempts, json!({}), "Draining", 0),
        (&attempts, json!({"a": ["shop/web"]}), "Draining", 1),
        (&attempts, json!({"a": ["shop/web", "shop/db"]}), "Blocked", 2),
        (&attempts, json!({"a": []}), "Cordoned", 0),
        (&stopped, json!({"a": ["shop/web", "shop/db"]}), "Cordoned", 2),
    ] {
        let mut cache = Cache::default();
        let node = json!({"metadata": {"name": "a", "annotations": annotations, "managedFields": [cordon]}, "spec": {"unschedulable": true}});
        put(&mut cache.nodes, &node);
        put(&mut cache.requests, &request("db", &[condition("Blocked", 1)]));
        cache.left_by_others = typed(left).unwrap();
        assert_eq!(column(&cache, "/zones/0/nodes", "state"), [expected]);
        for list in ["/zones/0/nodes", "/otherDrains/items"] {
            assert_eq!(column(&cache, list, "podsLeft"), [count]);
        }
    }
}

#[test]
fn a_preemption_notice_is_another_drain_and_its_heartbeat_is_no_change() {
    let mut cache = Cache::default();
    for (beat, is_change) in [(1, true), (2, false)] {
        let mut notice = condition("PreemptionScheduled", 0);
        notice["lastHeartbeatTime"] = json!(time(beat));
        let node =
            json!({"metadata": {"name": "a"}, "status": {"conditions": [notice, condition("Ready", 0)]}});
        assert_eq!(put(&mut cache.nodes, &node), is_change);
    }
    assert_eq!(column(&cache, "/otherDrains/items", "node"), ["a"]);
}

#[test]
fn a_failing_hook_blocks_since_its_first_attempt() {
    let (mut cache, name) = (Cache::default(), "db.hook.drydock");
    let mut failing = request("db", &[condition("Blocked", 2)]);
    failing["status"]["conditions"][0]["reason"] = json!("HookFailed");
    failing["status"]["activeInterceptors"] = json!([name]);
    failing["status"]["interceptors"] = json!([{"name": name, "activationTime": time(0)}]);
    put(&mut cache.requests, &failing);
    put(&mut cache.maintenances, &blocked_drain("m", "HookFailed"));
    assert_eq!(column(&cache, "/blockers/items", "since"), [time(0)]);
}
