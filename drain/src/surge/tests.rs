use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::*;

static PLAIN: TemplateFacts = TemplateFacts {
    is_pinned: false,
    claims: Vec::new(),
    shared_volume: None,
};

const HEALTHY: PodFacts<'static> = PodFacts {
    is_ready: true,
    is_terminating: false,
    is_node_ready: true,
    has_schedulable_node: true,
    is_in_pool: false,
    template: &PLAIN,
    is_routed_canary: false,
    double_counting_budget: None,
    exclusive_claim: None,
    allows_second_writer: false,
    is_coordinator: false,
    never_allowing_budget: None,
    is_needed_by_budget: false,
    obstacle: None,
};

fn typed<T: DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn annotated(key: &str, value: &str) -> ObjectMeta {
    typed(json!({"annotations": {key: value}}))
}

fn deployment(spec: &Value) -> Deployment {
    Deployment::from(&typed::<k8s_openapi::api::apps::v1::Deployment>(
        json!({"spec": spec}),
    ))
}

#[test]
fn an_opt_out_of_pod_or_workload_wins_and_then_come_the_namespace_the_list_and_the_mode() {
    use NoSurgeReason::{NotAnnotated, Off, OptedOut, OtherController};
    use SurgeOptIn::{Always, Implied, Listed, Named, Namespace, Ordinary, Pod};
    let kind = ReplicaSetOwner::Deployment;
    // The settings, and the annotations of the pod, the Deployment and the Namespace.
    for (settings, annotations, expected) in [
        ("off named listed", "true/true/true", Err(Off)),
        ("annotated", "//", Err(NotAnnotated(kind))),
        ("annotated named", "false/false/", Ok(Named)),
        ("annotated named", "/always/", Ok(Always)),
        ("annotated named", "always//", Ok(Named)),
        ("all displaced listed", "true/true/", Err(OtherController)),
        ("annotated", "/ True/false", Ok(Ordinary)),
        ("annotated", "true/ Always/false", Ok(Always)),
        ("annotated", "true//false", Ok(Pod)),
        ("annotated", "always//", Ok(Pod)),
        ("annotated listed", "//always", Ok(Namespace)),
        ("annotated listed", "//", Ok(Listed)),
        ("all listed", "//", Ok(Listed)),
        ("all", "//", Ok(Implied)),
        ("all listed", "true/false/true", Err(OptedOut("Deployment"))),
        ("all listed", "false/always/true", Err(OptedOut("pod"))),
        ("all listed", "//false", Err(OptedOut("Namespace"))),
        ("all listed", "true/yes/true", Err(OptedOut("Deployment"))),
        ("all listed", "no/true/true", Err(OptedOut("pod"))),
        ("all listed", "//no", Err(OptedOut("Namespace"))),
    ] {
        let object = |value: &str| {
            let annotations = (!value.is_empty()).then(|| json!({SURGE_ANNOTATION: value}));
            typed(json!({"namespace": "shop", "name": "web", "annotations": annotations}))
        };
        let objects: Vec<ObjectMeta> = annotations.split('/').map(object).collect();
        let mode = settings.split(' ').next().unwrap().parse().unwrap();
        let list = if settings.contains("listed") {
            "shop/web"
        } else {
            "shop/other"
        };
        let pod = PodChoice {
            has_other_controller: settings.contains("displaced"),
            ..PodChoice::new(&objects[0], settings.contains("named"))
        };
        let found = select(
            (mode, &list.parse().unwrap()),
            pod,
            (kind, &objects[1]),
            Some(&objects[2]),
        );
        assert_eq!(found, expected, "{settings} {annotations}");
    }
}

#[test]
fn invalid_values_are_named() {
    for value in ["", "10", "0s", "-1m", "soon\n"] {
        let message = timeout(&annotated(TIMEOUT_ANNOTATION, value))
            .unwrap_err()
            .to_string();
        assert!(message.contains(TIMEOUT_ANNOTATION) && message.contains(&format!("{value:?}")));
    }
    assert_eq!(
        timeout(&annotated(TIMEOUT_ANNOTATION, " 9m60s")),
        Ok(Some(DEFAULT_TIMEOUT))
    );
    assert!(opt_in(&annotated(SURGE_ANNOTATION, "yes")).is_err());
}

#[test]
fn limits_are_rounded_as_in_a_rollout() {
    for (replicas, limits, expected) in [
        (1, json!({}), (1, 0)),
        (5, json!({}), (2, 1)),
        (3, json!({"maxSurge": "0%", "maxUnavailable": "10%"}), (0, 1)),
        (3, json!({"maxSurge": 7, "maxUnavailable": 2}), (7, 2)),
    ] {
        let found = deployment(&json!({"replicas": replicas, "strategy": {"rollingUpdate": limits}}));
        assert_eq!((found.max_surge, found.max_unavailable), expected);
    }
}

#[test]
fn a_template_is_pinned_if_it_allows_one_node() {
    let term = |operator: &str, nodes: &[&str]| json!({"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": operator, "values": nodes}]});
    let affinity = |terms: &[Value]| json!({"affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}});
    let by_field = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["a"]}]});
    for (pod, is_pinned) in [
        (json!({"nodeName": "a"}), true),
        (json!({"nodeSelector": {"kubernetes.io/hostname": "a"}}), true),
        (json!({"nodeSelector": {"pool": "a"}}), false),
        (affinity(&[term("In", &["a"]), by_field]), true),
        (affinity(&[term("In", &["a", "b"])]), false),
        (affinity(&[term("In", &["a"]), term("In", &["b"])]), false),
        (affinity(&[term("In", &["a"]), term("NotIn", &["a"])]), false),
    ] {
        let deployment = deployment(&json!({"template": {"spec": pod}}));
        let facts = PodFacts {
            template: &deployment.template,
            ..HEALTHY
        };
        let found = method(SurgeOptIn::Always, &deployment, &facts);
        assert_eq!(found.err(), is_pinned.then_some(NoSurgeReason::Pinned), "{pod}");
    }
}

#[test]
fn only_always_lifts_a_guard_and_nothing_lifts_what_is_impossible() {
    let check =
        |change: fn(&mut Deployment, &mut PodFacts<'_>), skip: NoSurgeReason, always: Option<SurgeMethod>| {
            let (mut deployment, mut pod) = (deployment(&json!({})), HEALTHY);
            change(&mut deployment, &mut pod);
            for consent in [SurgeOptIn::Implied, SurgeOptIn::Ordinary] {
                assert_eq!(method(consent, &deployment, &pod), Err(skip.clone()));
            }
            assert_eq!(method(SurgeOptIn::Always, &deployment, &pod), always.ok_or(skip));
        };
    check(|_, pod| pod.is_ready = false, NoSurgeReason::NotReady, None);
    check(
        |_, pod| pod.is_terminating = true,
        NoSurgeReason::Terminating,
        None,
    );
    check(
        |_, pod| pod.is_node_ready = false,
        NoSurgeReason::NodeUnreachable,
        None,
    );
    check(|spec, _| spec.is_recreated = true, NoSurgeReason::Recreate, None);
    check(
        |_, pod| pod.exclusive_claim = Some("c"),
        NoSurgeReason::ExclusiveClaim("c".into()),
        None,
    );
    check(
        |spec, _| spec.max_surge = 0,
        NoSurgeReason::NoSurge(ReplicaSetOwner::Deployment),
        Some(SurgeMethod::Paced),
    );
    check(
        |_, pod| pod.is_routed_canary = true,
        NoSurgeReason::RoutedCanary,
        None,
    );
    check(
        |_, pod| pod.double_counting_budget = Some("b"),
        NoSurgeReason::DoubleCount("b".into()),
        None,
    );
    check(
        |_, pod| pod.never_allowing_budget = Some("b"),
        NoSurgeReason::BudgetNeverAllows("b".into()),
        Some(SurgeMethod::Surge),
    );
    check(
        |_, pod| pod.is_coordinator = true,
        NoSurgeReason::Coordinator(ReplicaSetOwner::Deployment),
        Some(SurgeMethod::Surge),
    );
    check(
        |_, pod| pod.has_schedulable_node = false,
        NoSurgeReason::NoNode,
        Some(SurgeMethod::Surge),
    );
}

#[test]
fn a_pool_that_can_grow_counts_as_room_but_does_not_excuse_a_skew() {
    for (obstacle, expected) in [
        (None, SurgeMethod::Surge),
        (Some(SchedulingObstacle::Occupied), SurgeMethod::Surge),
        (
            Some(SchedulingObstacle::Spread),
            SurgeMethod::EvictFirst(SchedulingObstacle::Spread),
        ),
    ] {
        let pod = PodFacts {
            has_schedulable_node: false,
            is_in_pool: true,
            obstacle,
            ..HEALTHY
        };
        let found = method(SurgeOptIn::Implied, &deployment(&json!({"replicas": 3})), &pod);
        assert_eq!(found, Ok(expected));
    }
}

#[test]
fn replicas_that_must_share_a_node_are_pinned() {
    for (key, app, is_pinned) in [
        ("kubernetes.io/hostname", "web", true),
        ("kubernetes.io/hostname", "cache", false),
        ("zone", "web", false),
    ] {
        let term = json!({"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}});
        let affinity = json!({"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
        let template = json!({"metadata": {"labels": {"app": "web"}}, "spec": {"affinity": affinity}});
        assert_eq!(
            deployment(&json!({"template": template})).template.is_pinned,
            is_pinned
        );
    }
}

#[test]
fn an_obstacle_gives_way_where_only_a_surge_helps() {
    use SchedulingObstacle::{Occupied, SoftSpread, Spread};
    use SurgeOptIn::{Always, Implied, Ordinary};
    for (obstacle, consent, replicas, is_needed_by_budget, is_surged) in [
        (Spread, Implied, 3, false, false),
        (Spread, Always, 3, false, false),
        (Spread, Implied, 3, true, false),
        (Spread, Always, 3, true, true),
        (Spread, Implied, 1, false, true),
        (Spread, Ordinary, 3, true, false),
        (SoftSpread, Implied, 8, false, false),
        (SoftSpread, Ordinary, 8, false, false),
        (SoftSpread, Always, 8, false, true),
        (SoftSpread, Implied, 8, true, true),
        (Occupied, Ordinary, 3, false, false),
        (Occupied, Implied, 3, false, false),
        (Occupied, Always, 3, false, true),
        (Occupied, Implied, 3, true, true),
        (Occupied, Implied, 1, false, true),
    ] {
        let pod = PodFacts {
            is_needed_by_budget,
            obstacle: Some(obstacle),
            ..HEALTHY
        };
        let expected = if is_surged {
            SurgeMethod::Surge
        } else {
            SurgeMethod::EvictFirst(obstacle)
        };
        let found = method(consent, &deployment(&json!({"replicas": replicas})), &pod);
        assert_eq!(found, Ok(expected), "{consent:?} {replicas} {pod:?}");
    }
}

#[test]
fn max_surge_comes_from_the_deployment_the_namespace_the_flag_or_the_strategy() {
    for (own, namespace, flag, strategy, expected) in [
        ("", "", "", 2, 2),
        ("", "", "100%", 2, 10),
        ("", "25%", "100%", 2, 3),
        (" 7", "25%", "100%", 2, 7),
        ("-1", "1.5", "4", 2, 4),
        ("0", "5", "5", 2, 0),
        ("", "5", "5", 0, 0),
        ("5", "", "", 0, 5),
    ] {
        let [own, namespace] = [own, namespace].map(|value| annotated(MAX_SURGE_ANNOTATION, value));
        let spec = json!({"replicas": 10, "strategy": {"rollingUpdate": {"maxSurge": strategy}}});
        let found = Deployment::from(&typed::<k8s_openapi::api::apps::v1::Deployment>(
            json!({"metadata": own, "spec": spec}),
        ));
        let found = found.with_defaults(Some(&namespace), flag.parse().ok());
        assert_eq!(found.max_surge, expected, "{own:?} {namespace:?} {flag}");
    }
    assert!(max_surge(&annotated(MAX_SURGE_ANNOTATION, "all")).is_err());
}

/// A pod that an earlier release has detached. That release wrote the pod's UID as the label's value.
fn detached_with_uid_label() -> ObjectMeta {
    typed(json!({
        "uid": "pod", "resourceVersion": "7",
        "labels": {"evictionrequest.coordination.k8s.io/surged": "pod"},
        "annotations": {"evictionrequest.coordination.k8s.io/surged":
            r#"{"replicaSet":"web-abc","replicaSetUid":"rs","requestUid":"r","time":"2026-01-01T00:00:00.5Z"}"#},
        "ownerReferences": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": "d", "controller": true}],
    }))
}

#[test]
fn a_pod_that_an_earlier_release_marked_is_recognised_and_cleaned_up() {
    let mut pod = detached_with_uid_label();
    assert!(has_detachment_metadata(&pod));
    assert_eq!(controller_of(&pod).unwrap().uid, "rs");
    let undo = &reattach(&pod, None)["metadata"];
    assert_eq!(undo["ownerReferences"][1]["uid"], "rs");
    assert_eq!(
        [&undo["labels"], &undo["annotations"]],
        [&json!({DETACHED_KEY: null}); 2]
    );
    pod.owner_references = None;
    assert!(has_detachment_metadata(&pod), "the label remains to be removed");
}

#[test]
fn the_label_is_constant_and_a_copy_of_the_mark_marks_nothing() {
    let old = detached_with_uid_label();
    let mut patch = Detachment::of(&old)
        .unwrap()
        .patch(&old, (ReplicaSetOwner::Deployment, &ObjectMeta::default()));
    assert_eq!(patch["metadata"]["labels"], json!({DETACHED_KEY: "true"}));
    patch["metadata"]["ownerReferences"] = Value::Null;
    let mut pod: ObjectMeta = typed(patch["metadata"].take());
    assert!(has_detachment_metadata(&pod));
    pod.uid = Some("copy".to_owned());
    assert!(!has_detachment_metadata(&pod));
}

#[test]
fn a_pod_of_a_rollout_is_detached_and_reattached_like_that_of_a_deployment() {
    let old = detached_with_uid_label();
    let detachment = Detachment::of(&old).unwrap();
    assert_eq!(detachment.replicas, None);
    let rollout = typed(json!({"name": "web", "uid": "r"}));
    let mut patch = detachment.patch(&old, (ReplicaSetOwner::Rollout, &rollout))["metadata"].take();
    patch["ownerReferences"] = json!([patch["ownerReferences"][1]]);
    let pod: ObjectMeta = typed(patch.clone());
    assert_eq!(Detachment::of(&pod), Some(detachment));
    assert_eq!(crate::pods::workload(&pod), Some(("Rollout", "web")));
    let owners = &reattach(&pod, None)["metadata"]["ownerReferences"];
    assert_eq!([&owners[0]["uid"], &owners[1]["uid"]], ["r", "rs"]);
    patch["ownerReferences"][0]["apiVersion"] = json!("rollouts.kruise.io/v1beta1");
    assert_eq!(Detachment::of(&typed(patch)), None);
}

fn rollout(spec: &Value, status: &Value) -> Deployment {
    Deployment::from(&typed::<ArgoRollout>(json!({"spec": spec, "status": status})))
}

#[test]
fn a_rollout_has_the_limits_of_its_strategy_and_a_faulty_field_counts_as_absent() {
    for (spec, expected) in [
        (json!(null), (1, 1, 0)),
        (
            json!({"replicas": 8, "strategy": {"blueGreen": {"maxUnavailable": 3}}}),
            (8, 2, 3),
        ),
        (
            json!({"replicas": 4, "strategy": {"canary": {"maxSurge": "50%", "maxUnavailable": 0}}}),
            (4, 2, 0),
        ),
        (
            json!({"replicas": 4, "strategy": {"canary": {"maxSurge": 0, "maxUnavailable": 0}}}),
            (4, 0, 1),
        ),
        (
            json!({"replicas": 4, "template": 7, "strategy": {"canary": {"maxSurge": []}}}),
            (4, 1, 1),
        ),
    ] {
        let found = rollout(&spec, &Value::Null);
        assert_eq!(
            (found.replicas, found.max_surge, found.max_unavailable),
            expected,
            "{spec}"
        );
    }
}

#[test]
fn only_the_canary_of_an_update_behind_a_traffic_router_is_routed() {
    let routed = json!({"canary": {"trafficRouting": {}}});
    for (strategy, stable, hash, expected) in [
        (&routed, "old", "new", true),
        (&routed, "old", "old", false),
        (&routed, "new", "new", false),
        (&routed, "", "new", false),
        (&json!({"canary": {}}), "old", "new", false),
        (&json!({"blueGreen": {}}), "old", "new", false),
    ] {
        let status = json!({"currentPodHash": "new", "stableRS": stable});
        let pod = typed(json!({"labels": {"rollouts-pod-template-hash": hash}}));
        let found = rollout(&json!({"strategy": strategy}), &status).is_routed_canary(&pod);
        assert_eq!(found, expected, "{strategy} {stable} {hash}");
    }
}

#[test]
fn a_rollout_splits_traffic_if_a_service_reaches_only_its_stable_pods() {
    for (strategy, expected) in [
        (json!({"canary": {}}), false),
        (json!({"canary": {"canaryService": "preview"}}), false),
        (json!({"canary": {"stableService": ""}}), false),
        (json!({"canary": {"stableService": "web"}}), true),
        (json!({"canary": {"trafficRouting": {}}}), true),
        (json!({"blueGreen": {}}), true),
    ] {
        let found = rollout(&json!({"strategy": strategy}), &Value::Null);
        assert_eq!(found.splits_traffic, expected, "{strategy}");
    }
}

#[test]
fn budgets_that_mean_never() {
    for (spec, expected) in [
        (json!({"maxUnavailable": 0}), true),
        (json!({"maxUnavailable": "0%"}), true),
        (json!({"minAvailable": "100%"}), true),
        (json!({"maxUnavailable": "1%"}), false),
        (json!({"minAvailable": 100}), false),
    ] {
        assert_eq!(never_allows(&typed(json!({"spec": spec}))), expected, "{spec}");
    }
}

#[test]
fn an_undo_makes_only_a_replica_set_of_the_deployment_the_owner() {
    let owned = |uid: &str, owner: &str| -> ObjectMeta {
        typed(json!({"uid": uid, "ownerReferences": [
            {"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "uid": owner, "controller": true},
        ]}))
    };
    for (name, found, is_restored) in [
        ("web-abc", Some(owned("rs", "d")), true),
        ("web-abc", None, true),
        ("adopted", Some(owned("rs", "d")), true),
        ("web-abc", Some(owned("rs", "other")), false),
        ("web-abc", Some(owned("other", "d")), false),
        ("web-db-abc", None, false),
        ("web-a/../b", None, false),
    ] {
        let record = json!({"replicaSet": name, "replicaSetUid": "rs", "requestUid": "r", "time": "2026-01-01T00:00:00Z"});
        let mut pod = owned("pod", "d");
        pod.annotations = annotated(DETACHED_KEY, &record.to_string()).annotations;
        assert!(has_detachment_metadata(&pod));
        let owners = &reattach(&pod, found.as_ref())["metadata"]["ownerReferences"];
        assert_eq!(owners[0], json!({"$patch": "delete", "uid": "d"}));
        assert_eq!(
            owners[1]["uid"],
            json!(is_restored.then_some("rs")),
            "{name} {found:?}"
        );
    }
    assert!(!has_detachment_metadata(&typed(
        json!({"uid": "copy", "labels": {DETACHED_KEY: "pod"}})
    )));
}

#[test]
fn an_undo_keeps_the_edit_of_a_user() {
    let autoscaler = annotated(
        RAISE_ANNOTATION,
        r#"{"minReplicas": 2, "replicas": 4, "pods": ["a"]}"#,
    );
    assert_eq!(MinReplicasRaise::undo(&autoscaler, 5)["spec"]["minReplicas"], 2);
    assert_eq!(MinReplicasRaise::undo(&autoscaler, 3)["spec"]["minReplicas"], 3);

    let restored = |pod: &Value| {
        let mut metadata = pod["metadata"].clone();
        let annotations = metadata["annotations"].as_object_mut().unwrap();
        annotations.retain(|_, value| !value.is_null());
        deletion_cost::restore(&typed(metadata))["metadata"]["annotations"][deletion_cost::COST].clone()
    };
    assert_eq!(
        restored(&deletion_cost::lower(&ObjectMeta::default())),
        Value::Null
    );
    let mut pod = deletion_cost::lower(&annotated(deletion_cost::COST, "7"));
    assert_eq!(restored(&pod), "7");
    pod["metadata"]["annotations"][deletion_cost::COST] = json!("9");
    assert_eq!(restored(&pod), "9");
}

#[test]
fn a_replacement_needs_a_node_that_its_template_allows() {
    let (none, tainted) = (json!([]), json!([{"key": "gpu", "effect": "NoSchedule"}]));
    let term = json!({"matchExpressions": [{"key": "pool", "operator": "NotIn", "values": ["a"]}]});
    let affinity = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}});
    for (pod, other, own, expected) in [
        (json!({}), &none, &none, true),
        (json!({}), &tainted, &none, false),
        (json!({}), &tainted, &tainted, true),
        (json!({"tolerations": [{"key": "gpu"}]}), &tainted, &none, true),
        (json!({"nodeSelector": {"pool": "a"}}), &none, &none, true),
        (json!({"nodeSelector": {"pool": "b"}}), &none, &none, false),
        (
            json!({"affinity": {"nodeAffinity": affinity}}),
            &none,
            &none,
            false,
        ),
    ] {
        let [other, own] = [other, own]
            .map(|taints| typed(json!({"metadata": {"labels": {"pool": "a"}}, "spec": {"taints": taints}})));
        let constraints = Constraints::of(&typed(pod.clone()));
        assert_eq!(constraints.allow_any([&other], [&own]), expected, "{pod}");
    }
}
