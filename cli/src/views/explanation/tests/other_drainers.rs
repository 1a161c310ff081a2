//! Tests of `explain` for pods that another program drains, such as `kubectl drain`.

use super::*;

/// A scene with a Deployment's only replica on a cordoned node. The pod has no EvictionRequest, and its PDB allows no disruption.
pub(super) fn drained(strategy: &str) -> Scene {
    let replica = pod(&json!({
        "/metadata/labels": {"pod-template-hash": "h"},
        "/metadata/ownerReferences/0/kind": "ReplicaSet", "/metadata/ownerReferences/0/name": "db-h",
    }));
    let deployment =
        json!({"metadata": {"name": "db", "namespace": "shop"}, "spec": {"strategy": {"type": strategy}}});
    let mut scene = Scene::new(Some(replica), None);
    scene.related.settings.surge = SurgeMode::All;
    scene.maintenances.clear();
    scene.node.spec = typed(json!({"unschedulable": true}));
    scene.budgets = vec![budget("db", &json!({}), &counts(1, 1, 1, 0))];
    scene.related.workloads = Workloads::new(&[typed(deployment)], &[], &[], &[]);
    scene
}

#[test]
fn a_pod_without_a_request_has_the_cause_and_the_remedy() {
    drained("Recreate").check("other-drainer");
}

#[test]
fn a_pdb_blocks_only_a_pod_that_the_drainer_wants_and_that_no_surge_frees() {
    type Change = fn(&mut Scene);
    let cases: [(&str, Change, Option<&str>); 8] = [
        ("Recreate", |scene| scene.node.spec = None, None),
        (
            "Recreate",
            |scene| scene.budgets[0].status = typed(counts(2, 1, 2, 1)),
            None,
        ),
        (
            "Recreate",
            |scene| scene.pod = Some(pod(&json!({"/metadata/ownerReferences/0/kind": "DaemonSet"}))),
            None,
        ),
        (
            "Recreate",
            |scene| scene.pod = Some(pod(&json!({}))),
            Some("Budget"),
        ),
        ("RollingUpdate", |_| {}, None),
        (
            "RollingUpdate",
            |scene| scene.budgets.extend_from_within(..),
            Some("MultipleBudgets"),
        ),
        (
            "RollingUpdate",
            |scene| scene.budgets[0].status = None,
            Some("BudgetNotObserved"),
        ),
        (
            "RollingUpdate",
            |scene| scene.budgets[0].spec = typed(json!({"selector": {}, "maxUnavailable": 0})),
            Some("Budget"),
        ),
    ];
    for (index, (strategy, change, expected)) in cases.into_iter().enumerate() {
        let mut scene = drained(strategy);
        change(&mut scene);
        let reason = scene.explain().blocked.map(|blocked| blocked.reason);
        assert_eq!(reason.as_deref(), expected, "{index}");
    }
    drained("RollingUpdate").says("kubectl drydock check node-a -n shop", "patch pdb");
}

#[test]
fn a_request_that_is_left_to_the_drainer_changes_neither_cause_nor_remedy() {
    let mut request = request(2, &json!({}));
    request.spec.requesters = typed(json!([{"name": EVICTION_BRIDGE_REQUESTER}]));
    request.status.as_mut().unwrap().target_interceptors.drain(..2);
    request.metadata.annotations = typed(json!({EVICTION_BRIDGE_ANNOTATION: "{}"}));
    let mut scene = drained("Recreate");
    let without = scene.explain();
    scene.request = Some(request);
    let with = scene.explain();
    assert_eq!((with.blocked, with.advice), (without.blocked, without.advice));
}

#[test]
fn a_pod_leaves_last_only_while_another_is_being_moved() {
    let bridged = |uid: &str, active: usize, terms: Value| {
        let mut request = request(active, &json!({}));
        request.metadata.name = Some(uid.to_owned());
        request.spec.requesters = typed(json!([{"name": EVICTION_BRIDGE_REQUESTER}]));
        request
            .status
            .as_mut()
            .unwrap()
            .target_interceptors
            .drain(..active);
        request.metadata.annotations = typed(json!({EVICTION_BRIDGE_ANNOTATION: terms.to_string()}));
        request
    };
    let staying = |uid| bridged(uid, 2, json!({"staysBecause": "it is pinned"}));
    let moving = Some(bridged("u-2", 1, json!({})));
    for (mut other, theirs, has_all_requests, stays) in [
        (json!({}), moving.clone(), true, true),
        (json!({"/spec/nodeName": "node-b"}), moving.clone(), true, false),
        (json!({"/metadata/deletionTimestamp": now()}), moving, true, false),
        (json!({}), Some(staying("u-2")), true, false),
        (json!({}), None, true, false),
        (json!({}), None, false, true),
        (
            json!({"/metadata/ownerReferences/0/kind": "DaemonSet"}),
            None,
            false,
            false,
        ),
    ] {
        other["/metadata/uid"] = json!("u-2");
        other["/metadata/ownerReferences/0/name"] = json!("web");
        let mut scene = Scene::new(Some(pod(&json!({}))), Some(staying("u-1")));
        scene.maintenances.clear();
        scene.related.on_nodes = vec![pod(&json!({})), pod(&other)];
        scene.related.requests = Vec::from_iter(theirs);
        scene.related.has_all_requests = has_all_requests;
        assert_eq!(scene.explain().stays_because.is_some(), stays, "{other}");
        if !stays {
            scene.says("Drain the node again", "leaves last");
        }
    }
}
