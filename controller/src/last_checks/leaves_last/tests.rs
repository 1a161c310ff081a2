use drydock_client::evictionhook::interceptor_name;
use drydock_client::evictionrequest::{
    DEPLOYMENT_INTERCEPTOR, IMPERATIVE_EVICTION, NODE_MAINTENANCE_REQUESTER, PREEMPTION_REQUESTER,
};
use drydock_client::nodemaintenance::{COMPLETION_FINALIZER, STATUS_ANNOTATION};
use drydock_client::noderollout::UID_LABEL;
use drydock_client::reason::Reason;
use drydock_drain::phrases::InterceptorOutcome;
use drydock_drain::plan::DrainRules;
use drydock_drain::pods::busy::DO_NOT_DISRUPT;
use serde_json::{Value, json};

use super::*;
use crate::fixtures::{api_double, clock_at, context, empty_stores, failure, merge, typed};
use crate::last_checks::{Evictor, prolongs_outage};
use crate::runtime::informer::Store;

const HOST: &str = "kubernetes.io/hostname";
/// The second at which a test stops waiting. As an expected value, it means that the pod was never allowed to leave.
const NEVER: i64 = 1000;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

fn with(mut object: Value, patch: &Value) -> Value {
    merge(&mut object, patch);
    object
}

fn replica(kind: &str, app: &str, node: &str) -> Value {
    let owner = json!({"apiVersion": "apps/v1", "kind": kind, "name": app, "uid": app, "controller": true});
    json!({
        "metadata": {"labels": {"app": app}, "ownerReferences": [owner], "creationTimestamp": at(0)},
        "spec": {"nodeName": node}, "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    })
}

fn unschedulable(kind: &str, app: &str) -> Value {
    let conditions = json!([{"type": "PodScheduled", "status": "False", "message": "no room"}]);
    with(
        replica(kind, app, ""),
        &json!({"spec": {"nodeName": null}, "status": {"conditions": conditions}}),
    )
}

/// The status of a request with one interceptor before the eviction. That interceptor is active, unless `is_done` is set.
fn turn(name: &str, is_done: bool) -> Value {
    let active = if is_done { IMPERATIVE_EVICTION } else { name };
    json!({
        "targetInterceptors": [{"name": name}, {"name": IMPERATIVE_EVICTION}], "activeInterceptors": [active],
        "interceptors": [{"name": active, "activationTime": at(0)}],
    })
}

fn blocked(status: Value, reason: Reason) -> Value {
    let condition = json!({"type": "Blocked", "status": "True", "reason": reason.as_str(), "message": "", "lastTransitionTime": at(0)});
    with(status, &json!({"conditions": [condition]}))
}

fn on(nodes: &[&str]) -> Value {
    let term = json!({"matchExpressions": [{"key": HOST, "operator": "In", "values": nodes}]});
    json!({"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}}})
}

/// A maintenance drains the node `one`. `db-0` has a local volume there, and `web` is being surged. All objects are keyed by name.
fn scene(patch: &Value) -> Value {
    let claim = json!({"spec": {"volumes": [{"persistentVolumeClaim": {"claimName": "data"}}]}});
    let request = |name, status| {
        json!({
            "metadata": {"creationTimestamp": at(0)}, "status": status,
            "spec": {"target": {"pod": {"name": name, "uid": name}}, "requesters": [{"name": NODE_MAINTENANCE_REQUESTER}]},
        })
    };
    let record = json!({"maintenances": [{"name": "m", "uid": "m", "stage": "Drain"}]}).to_string();
    let spec = DrainRules::of(&typed(json!({"stage": "Drain"}))).spec;
    let scene = json!({
        "pods": {"db-0": with(replica("StatefulSet", "db", "one"), &claim), "web": replica("ReplicaSet", "web", "one")},
        "requests": {"db-0": request("db-0", json!({})), "web": request("web", turn(DEPLOYMENT_INTERCEPTOR, false))},
        "nodes": {
            "one": {"metadata": {"labels": {HOST: "one"}, "annotations": {STATUS_ANNOTATION: record}}, "spec": {"unschedulable": true}},
            "two": {"metadata": {"labels": {HOST: "two"}}, "status": {"conditions": [{"type": "Ready", "status": "True"}]}},
        },
        "maintenances": {"m": {"spec": spec, "status": {"stageStatuses": [{"name": "Drain", "startTimestamp": at(0)}]}}},
        "budgets": {"web": {"spec": {"selector": {"matchLabels": {"app": "web"}}}}},
        "claims": {"data": {"spec": {"volumeName": "pv"}}}, "hooks": {}, "volume": on(&["one"]),
    });
    with(scene, patch)
}

fn objects(scene: &Value, kind: &str) -> impl Iterator<Item = Value> {
    let namespace = (!["nodes", "maintenances"].contains(&kind)).then_some("shop");
    let all = scene[kind].as_object().unwrap().iter();
    all.map(move |(name, one)| {
        with(
            one.clone(),
            &json!({"metadata": {"name": name, "uid": name, "namespace": namespace}}),
        )
    })
}

fn stores(scene: &Value) -> Stores {
    Stores {
        pods: Store::synced_with(objects(scene, "pods").map(typed).collect()),
        requests: Store::synced_with(objects(scene, "requests").map(typed).collect()),
        nodes: Store::synced_with(objects(scene, "nodes").map(typed).collect()),
        maintenances: Store::synced_with(objects(scene, "maintenances").map(typed).collect()),
        budgets: Store::synced_with(objects(scene, "budgets").map(typed).collect()),
        hooks: Store::synced_with(objects(scene, "hooks").map(typed).collect()),
        ..empty_stores()
    }
}

/// The second at which `db-0` first passes the checks, and how many API calls the checks have made until then.
async fn departure(evictor: Evictor, patch: &Value) -> (i64, usize) {
    let (scene, clock, checks) = (scene(patch), clock_at(0), LastChecks::default());
    let volume = scene.get("volume").cloned();
    let (clients, received) = api_double(move |_| {
        volume
            .clone()
            .map_or_else(|| failure(403, "Forbidden", "", json!({})), |one| (200, one))
    });
    let context = context(stores(&scene), clients, &clock);
    checks
        .pins
        .claims
        .get_or_init(|| Store::synced_with(objects(&scene, "claims").map(typed).collect()));
    let (db, request) = context
        .stores
        .pods
        .get("shop", "db-0")
        .zip(context.stores.requests.get("shop", "db-0"))
        .unwrap();
    let mut second = 0;
    while second < NEVER && checks.check(&context, evictor, &request, &db).await.is_err() {
        second += 10;
        clock.set(at(second));
    }
    (second, received.lock().unwrap().len())
}

async fn expect(table: &[(Value, i64)]) {
    for (patch, expected) in table {
        for evictor in [Evictor::Controller, Evictor::HandOver] {
            assert_eq!(
                Box::pin(departure(evictor, patch)).await.0,
                *expected,
                "{evictor:?} {patch}"
            );
        }
    }
}

fn hook(group: &Value, slots: &Value) -> Value {
    json!({"flush": {"spec": {"podSelector": {}, "http": {"port": "admin"}, "group": group}, "status": {"slots": slots}}})
}

#[tokio::test]
async fn only_a_last_serving_replica_that_cannot_move_stays_for_a_hook() {
    let db = |patch| json!({"pods": {"db-0": patch}});
    let sibling = |node| json!({"pods": {"db-1": replica("StatefulSet", "db", node)}});
    let requester = |one| json!({"requests": {"db-0": {"spec": {"requesters": [one]}}}});
    let acting = json!([{"pod": "db-0", "uid": "db-0", "phase": "Evicting", "attempt": 1}]);
    let hooked = json!({"requests": {"web": {"status": turn(&interceptor_name("flush"), false)}}});
    expect(
        &[
            (json!({}), NEVER),
            (json!({"volume": on(&["one", "two"])}), 0),
            (
                json!({"volume": on(&["one", "two"]), "nodes": {"two": {"spec": {"unschedulable": true}}}}),
                NEVER,
            ),
            (json!({"volume": null}), NEVER),
            (db(json!({"spec": {"volumes": []}})), 0),
            (
                db(json!({"spec": {"volumes": [], "nodeSelector": {HOST: "one"}}})),
                NEVER,
            ),
            (db(json!({"status": {"conditions": []}})), 0),
            (db(replica("Job", "db", "one")), 0),
            (sibling("two"), 0),
            (sibling("one"), NEVER),
            (
                with(
                    sibling("two"),
                    &json!({"nodes": {"two": {"spec": {"unschedulable": true}}}}),
                ),
                NEVER,
            ),
            (
                requester(json!({"name": NODE_MAINTENANCE_REQUESTER, "deadline": at(200)})),
                200,
            ),
            (requester(json!({"name": PREEMPTION_REQUESTER})), 0),
            (json!({"hooks": hook(&Value::Null, &acting)}), 0),
        ]
        .map(|(patch, expected)| (with(patch, &hooked), expected)),
    )
    .await;
}

fn skipped_surge() -> Value {
    let message = InterceptorOutcome::Skipped.message("its strategy is Recreate");
    let entries = json!([
        {"name": DEPLOYMENT_INTERCEPTOR, "completionTime": at(0), "message": message},
        {"name": IMPERATIVE_EVICTION, "activationTime": at(0)},
    ]);
    with(
        turn(DEPLOYMENT_INTERCEPTOR, true),
        &json!({"interceptors": entries}),
    )
}

#[tokio::test]
async fn a_last_replica_without_a_pin_stays_for_surges_alone_and_only_if_it_would_leave_at_once() {
    let status = |pod: &str, status| json!({"requests": {pod: {"status": status}}});
    let web = |spec| json!({"pods": {"web": {"spec": spec}}});
    let term = json!({"topologyKey": "zone", "labelSelector": {"matchLabels": {"app": "any"}}});
    let sibling = |node| json!({"pods": {"db-1": replica("StatefulSet", "db", node)}});
    let cordoned = || {
        with(
            sibling("two"),
            &json!({"nodes": {"two": {"spec": {"unschedulable": true}}}}),
        )
    };
    let flush = |is_done| turn(&interceptor_name("flush"), is_done);
    let table = [
        (json!({}), NEVER),
        // The pod waits even if the node `two` can use its volume, since that node may be full or tainted.
        (json!({"volume": on(&["one", "two"])}), NEVER),
        (status("db-0", skipped_surge()), NEVER),
        (status("db-0", turn(DEPLOYMENT_INTERCEPTOR, true)), 0),
        (status("db-0", flush(true)), 0),
        (status("web", flush(false)), 0),
        (status("web", turn(DEPLOYMENT_INTERCEPTOR, true)), 30),
        (
            with(status("db-0", skipped_surge()), &status("web", skipped_surge())),
            0,
        ),
        (web(json!({"nodeSelector": {"disk": "nvme"}})), 0),
        (
            web(
                json!({"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}),
            ),
            0,
        ),
        (web(json!({"priority": 2_000_000_000})), 0),
        (sibling("one"), NEVER),
        (sibling("two"), 0),
        (cordoned(), 0),
        (with(cordoned(), &status("db-1", json!({}))), NEVER),
    ];
    let unpinned = |mut patch: Value| {
        patch
            .as_object_mut()
            .unwrap()
            .entry("volume")
            .or_insert(json!({"spec": null}));
        patch
    };
    expect(&table.map(|(patch, expected)| (unpinned(patch), expected))).await;
}

#[tokio::test]
async fn it_stays_while_another_pod_is_on_its_way_out() {
    let web = |status| json!({"requests": {"web": {"status": status}}});
    let (done, unrequested) = (
        turn(DEPLOYMENT_INTERCEPTOR, true),
        || json!({"requests": {"web": null}}),
    );
    let behind_budget = || web(blocked(done.clone(), Reason::Budget));
    let starting = json!({"pods": {"new": with(replica("ReplicaSet", "web", "two"), &json!({"status": {"conditions": []}}))}});
    let busy = json!({
        "pods": {"web": {
            "metadata": {"annotations": {DO_NOT_DISRUPT: "true"}}, "spec": {"restartPolicy": "Never"},
            "status": {"containerStatuses": [{"state": {"running": {}}}]},
        }},
        "maintenances": {"m": {"spec": {"busyPodTimeoutSeconds": 300}}},
    });
    expect(&[
        (
            json!({"pods": {"web": {"metadata": {"deletionTimestamp": at(30)}}}}),
            0,
        ),
        (json!({"pods": {"web": {"spec": {"nodeName": "two"}}}}), 0),
        (web(turn(&interceptor_name("flush"), false)), NEVER),
        (web(turn(IMPERATIVE_EVICTION, true)), 0),
        (web(skipped_surge()), 0),
        (web(done.clone()), 30),
        (with(web(done.clone()), &starting), 600),
        (behind_budget(), 0),
        (with(behind_budget(), &starting), 600),
        (
            with(
                behind_budget(),
                &json!({"pods": {"new": unschedulable("ReplicaSet", "web")}}),
            ),
            0,
        ),
        (unrequested(), 30),
        (with(unrequested(), &busy), 300),
        // The maintenance has ended, and has withdrawn the request of `web`. `db-0` must stay until its own is withdrawn too.
        (
            with(
                unrequested(),
                &json!({"maintenances": {"m": {"spec": {"stage": "Complete"}}}}),
            ),
            NEVER,
        ),
    ])
    .await;
}

#[tokio::test]
async fn it_never_stays_for_a_pod_that_waits_for_it() {
    let web = |patch| json!({"pods": {"web": patch}});
    let term = json!({"topologyKey": HOST, "labelSelector": {"matchLabels": {"app": "db"}}});
    let tied = || {
        web(
            json!({"spec": {"affinity": {"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}}}),
        )
    };
    let flush = turn(&interceptor_name("flush"), false);
    let queued = |group| {
        json!({
            "hooks": hook(&group, &json!([])),
            "requests": {"db-0": {"status": flush}, "web": {"status": blocked(flush.clone(), Reason::HookSlot)}},
        })
    };
    let by_label = json!({"pods": {"db-0": {"spec": {"volumes": [], "nodeSelector": {"disk": "nvme"}}}}});
    let operator = |is_done| json!({"status": turn("operator.example.com", is_done)});
    expect(&[
        (web(json!({"spec": {"priority": 2_000_000_000}})), 0),
        (web(replica("DaemonSet", "web", "one")), 0),
        (web(json!({"metadata": {"labels": {PART_OF.0: PART_OF.1}}})), 0),
        (tied(), 0),
        (with(tied(), &by_label), 0),
        (by_label, NEVER),
        (
            with(tied(), &json!({"requests": {"web": {"status": flush}}})),
            NEVER,
        ),
        (queued(json!({"last": {"matchLabels": {"app": "web"}}})), 0),
        (queued(json!({})), NEVER),
        (
            json!({"requests": {"db-0": operator(true), "web": operator(false)}}),
            0,
        ),
    ])
    .await;
}

#[tokio::test]
async fn of_two_pinned_pods_the_one_that_would_leave_at_once_stays() {
    let flush = |is_done| turn(&interceptor_name("flush"), is_done);
    let pair = |db, web| {
        json!({
            "pods": {"web": {"spec": {"volumes": [{"persistentVolumeClaim": {"claimName": "data"}}]}}},
            "requests": {"db-0": {"status": db}, "web": {"status": web}},
        })
    };
    let plain = || turn(IMPERATIVE_EVICTION, true);
    expect(&[
        (pair(plain(), flush(false)), NEVER),
        (pair(skipped_surge(), flush(false)), NEVER),
        (pair(plain(), plain()), 0),
        (pair(flush(true), plain()), 0),
        (pair(flush(true), flush(false)), 0),
        (pair(flush(true), turn(DEPLOYMENT_INTERCEPTOR, false)), 0),
    ])
    .await;
}

#[tokio::test]
async fn it_does_not_leave_after_the_others_if_its_maintenance_has_ended_meanwhile() {
    let selecting = |node| json!({"nodeSelector": on(&[node])["spec"]["nodeAffinity"]["required"]});
    let active = json!({"metadata": {"finalizers": [COMPLETION_FINALIZER]}, "spec": selecting("one")});
    let complete = with(active.clone(), &json!({"spec": {"stage": "Complete"}}));
    let deleted = with(active.clone(), &json!({"metadata": {"deletionTimestamp": at(0)}}));
    let alone = |maintenances| json!({"pods": {"web": null}, "maintenances": maintenances});
    let ended = |patch| with(alone(json!({"m": complete})), &patch);
    let request = |patch| ended(json!({"requests": {"db-0": patch}}));
    let requesters = json!([{"name": NODE_MAINTENANCE_REQUESTER}, {"name": PREEMPTION_REQUESTER}]);
    let mut released = ended(json!({}));
    released["nodes"] = json!({"one": {"metadata": {"annotations": null}}});
    let member = json!({"pods": {"db-0": {"spec": {"schedulingGroup": {"podGroupName": "gang"}}}}});
    let of_group = with(released.clone(), &member);
    let of_group = |maintenances| with(of_group.clone(), &json!({ "maintenances": maintenances }));
    expect(&[
        (of_group(json!({"m": {"spec": selecting("two")}})), NEVER),
        (of_group(json!({"other": {"spec": {"stage": "Drain"}}})), 0),
        (alone(json!({"m": active})), 0),
        (alone(json!({"m": deleted})), NEVER),
        (alone(json!({"m": complete})), NEVER),
        (released, NEVER),
        (alone(json!({"m": active, "earlier": complete})), 0),
        (
            ended(json!({"maintenances": {"m": {"spec": selecting("two")}}})),
            0,
        ),
        (request(json!({"spec": {"requesters": requesters}})), 0),
        (
            request(json!({"status": {"evictionRequestCancellationPolicy": "Forbid"}})),
            0,
        ),
    ])
    .await;
}

#[tokio::test]
async fn a_volume_is_read_once_and_only_if_the_decision_depends_on_it() {
    for (patch, expected) in [
        (json!({}), 1),
        (json!({"pods": {"web": null}}), 0),
        (json!({"pods": {"db-1": replica("StatefulSet", "db", "two")}}), 0),
    ] {
        assert_eq!(
            Box::pin(departure(Evictor::Controller, &patch)).await.1,
            expected,
            "{patch}"
        );
    }
}

#[test]
fn a_surge_prolongs_an_outage_if_a_rollout_has_evicted_a_workload_that_finds_no_room() {
    let generated = json!({
        "pods": {"db-0": null, "db-7d9-fghjk": unschedulable("ReplicaSet", "db-7d9")},
        "requests": {"db-0": {"spec": {"target": {"pod": {"name": "db-7d9-bcdfg"}}}}},
    });
    for (patch, expected) in [
        (json!({}), true),
        (generated, true),
        (json!({"maintenances": {"m": {"metadata": null}}}), false),
        (json!({"requests": {"db-0": null}}), false),
        (
            json!({"requests": {"db-0": {"metadata": {"creationTimestamp": at(-1)}}}}),
            false,
        ),
        (
            json!({"pods": {"db-0": {"status": {"nominatedNodeName": "two"}}}}),
            false,
        ),
        (json!({"pods": {"db-0": {"status": {"conditions": []}}}}), false),
        (
            json!({"pods": {"db-1": replica("StatefulSet", "db", "two")}}),
            false,
        ),
    ] {
        let mut full = scene(&json!({"maintenances": {"m": {"metadata": {"labels": {UID_LABEL: "r"}}}}}));
        full["pods"]["db-0"] = unschedulable("StatefulSet", "db");
        let stores = stores(&with(full, &patch));
        let (web, request) = stores
            .pods
            .get("shop", "web")
            .zip(stores.requests.get("shop", "web"))
            .unwrap();
        assert_eq!(
            prolongs_outage(&stores, &request, &web, at(60)),
            expected,
            "{patch}"
        );
    }
}
