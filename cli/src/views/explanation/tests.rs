use drydock_analysis::explain::{Facts, RelatedObjects, explain};
use drydock_analysis::workloads::Workloads;
use drydock_client::evictionrequest::{
    EVICTION_BRIDGE_ANNOTATION, EVICTION_BRIDGE_REQUESTER, EvictionRequest, Requester,
};
use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::reason::Reason;
use drydock_drain::surge::SurgeMode;
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use serde_json::{Value, json};

use super::*;
use crate::terminal::Colour;
use crate::testing::golden;

mod hooks;
mod lag;
mod opt_in;
mod other_drainers;
mod replacements;
mod risks;
mod waits;

fn now() -> Timestamp {
    "2026-01-01T00:10:00Z".parse().unwrap()
}

fn pod(overlay: &Value) -> Pod {
    let mut object = json!({
        "metadata": {
            "name": "db-0", "namespace": "shop", "uid": "u-1", "labels": {"app": "db"},
            "ownerReferences": [{"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "s", "controller": true}],
        },
        "spec": {"nodeName": "node-a", "containers": []},
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    });
    for (pointer, value) in overlay.as_object().unwrap() {
        let (parent, key) = pointer.rsplit_once('/').unwrap();
        object.pointer_mut(parent).unwrap()[key] = value.clone();
    }
    serde_json::from_value(object).unwrap()
}

/// An EvictionRequest with three steps: two interceptors, and then the eviction. `active` is the index of the active step.
fn request(active: usize, status: &Value) -> EvictionRequest {
    let names = ["backup.example.com", "surge.example.com", IMPERATIVE_EVICTION];
    let reports: Vec<Value> = names
        .iter()
        .enumerate()
        .map(|(index, name)| {
            let mut report = json!({"name": name});
            if index <= active {
                report["activationTime"] = json!(format!("2026-01-01T00:0{}:00Z", index + 1));
            }
            // The second interceptor gets no completion time, so it counts as skipped once a later step is active.
            if index < active && index != 1 {
                report["completionTime"] = json!(format!("2026-01-01T00:0{}:30Z", index + 1));
            }
            report
        })
        .collect();
    let mut object = json!({
        "metadata": {"name": "u-1", "namespace": "shop", "creationTimestamp": "2026-01-01T00:00:30Z"},
        "spec": {
            "target": {"pod": {"name": "db-0", "uid": "u-1"}},
            "requesters": [{"name": "nodemaintenance.k8s.io"}, {"name": "ops.example.com"}],
            "heartbeatDeadlineSeconds": 1200,
        },
        "status": {
            "targetInterceptors": names.map(|name| json!({"name": name})),
            "interceptors": reports,
            "activeInterceptors": [names[active]],
            "processedInterceptors": names[..active],
        },
    });
    for (key, value) in status.as_object().unwrap() {
        object["status"][key] = value.clone();
    }
    serde_json::from_value(object).unwrap()
}

fn maintenance(blockers: &Value) -> NodeMaintenance {
    serde_json::from_value(json!({
        "metadata": {"name": "drain-node-a"},
        "spec": {"stage": "Drain", "reason": "replace a disk"},
        "status": {"blockers": blockers},
    }))
    .unwrap()
}

fn node(ready: &str) -> Node {
    serde_json::from_value(json!({
        "metadata": {"name": "node-a"},
        "status": {"conditions": [{"type": "Ready", "status": ready}]},
    }))
    .unwrap()
}

fn blocked(reason: &str, message: &str) -> Value {
    json!([{
        "type": "Blocked", "status": "True", "reason": reason, "message": message,
        "lastTransitionTime": "2026-01-01T00:04:00Z",
    }])
}

fn budget(name: &str, selector: &Value, status: &Value) -> PodDisruptionBudget {
    serde_json::from_value(json!({
        "metadata": {"name": name, "namespace": "shop", "generation": 1},
        "spec": {"selector": selector, "minAvailable": status["desiredHealthy"]},
        "status": status,
    }))
    .unwrap()
}

fn counts(healthy: i32, wanted: i32, expected: i32, allowed: i32) -> Value {
    json!({
        "observedGeneration": 1, "currentHealthy": healthy, "desiredHealthy": wanted,
        "expectedPods": expected, "disruptionsAllowed": allowed,
    })
}

fn typed<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn database(annotations: &Value) -> Workloads {
    let set = json!({"metadata": {"name": "db", "namespace": "shop", "annotations": annotations}});
    Workloads::new(&[], &[], &[typed(set)], &[])
}

struct Scene {
    pod: Option<Pod>,
    request: Option<EvictionRequest>,
    budgets: Vec<PodDisruptionBudget>,
    maintenances: Vec<NodeMaintenance>,
    node: Node,
    related: RelatedObjects,
    controller_down: Option<&'static str>,
}

impl Scene {
    fn new(pod: Option<Pod>, request: Option<EvictionRequest>) -> Self {
        Self {
            pod,
            request,
            budgets: Vec::new(),
            maintenances: vec![maintenance(&json!([]))],
            node: node("True"),
            related: RelatedObjects {
                workloads: database(&json!({})),
                ..RelatedObjects::default()
            },
            controller_down: None,
        }
    }

    fn blocked_by(reason: &str, message: &str) -> Self {
        let mut scene = Self::new(
            Some(pod(&json!({}))),
            Some(request(0, &json!({"conditions": blocked(reason, message)}))),
        );
        scene.budgets = vec![budget("db", &json!({}), &counts(1, 1, 1, 0))];
        scene
    }

    #[track_caller]
    fn says(&self, words: &str, but_not: &str) {
        let text = render(&self.explain(), now(), 999, Colour::Off);
        assert!(text.contains(words) && !text.contains(but_not), "{text}");
    }

    /// Explains the scene. Also asserts that dropping the pods that `neighbour_filter` rejects does not change the explanation.
    fn explain(&self) -> Explanation {
        let whole = Facts {
            pod: self.pod.as_ref(),
            request: self.request.as_ref(),
            node: Some(&self.node),
            budgets: &self.budgets,
            maintenances: &Vec::from_iter(&self.maintenances),
            related: &self.related,
            controller_down: self.controller_down,
            now: now(),
        };
        let mut trimmed = self.related.clone();
        trimmed
            .neighbours
            .retain(drydock_analysis::explain::neighbour_filter(std::slice::from_ref(
                &whole,
            )));
        let explanation = explain(&Facts {
            related: &trimmed,
            ..whole
        });
        assert_eq!(json!(explanation), json!(explain(&whole)));
        explanation
    }

    #[track_caller]
    fn check(&self, name: &str) {
        let explanation = self.explain();
        let texts = [80, 120].map(|columns| {
            let text = render(&explanation, now(), columns, Colour::Off);
            for line in text.lines() {
                let is_command = line.trim_start().starts_with("kubectl ");
                assert!(
                    is_command || line.chars().count() <= columns.max(80),
                    "{columns}: {line}"
                );
            }
            text
        });
        golden::check(&format!("explain/{name}.txt"), &texts.join("--- 120 columns\n"));
    }
}

fn attempts(conditions: &Value) -> Value {
    json!({
        "conditions": conditions,
        "podEvictionStatus": {
            "failedAPIEvictionCounter": 12, "lastAttemptTime": "2026-01-01T00:09:50Z",
            "nextAttemptTime": "2026-01-01T00:10:40Z",
        },
    })
}

#[test]
fn of_overlapping_budgets_the_strictest_is_kept() {
    let mut scene = Scene::new(Some(pod(&json!({}))), Some(request(2, &attempts(&json!([])))));
    for (first, second, kept, dropped) in [(1, 2, "b", "a"), (2, 1, "a", "b")] {
        let all = [("a", first), ("b", second)];
        scene.budgets = all
            .map(|(name, wanted)| budget(name, &json!({}), &counts(3, wanted, 3, 3 - wanted)))
            .into();
        scene.says(&format!("patch pdb {dropped} "), &format!("patch pdb {kept} "));
        scene.says("2 of its 3 pods", "1 of its 3 pods");
    }
}

#[test]
fn budget_is_explained_with_numbers_and_commands() {
    let message = "The PDB db allows no disruption: 1 pod is healthy, 1 must be.";
    let mut scene = Scene::new(
        Some(pod(&json!({}))),
        Some(request(2, &attempts(&blocked("Budget", message)))),
    );
    scene.budgets = vec![budget(
        "db",
        &json!({"matchLabels": {"app": "db"}}),
        &counts(1, 1, 1, 0),
    )];
    scene.check("budget");
}

#[test]
fn interceptor_at_work_is_explained_with_its_words_and_deadline() {
    let mut request = request(0, &json!({}));
    let status = request.status.as_mut().unwrap();
    let report = &mut status.interceptors[0];
    report.start_time = Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(
        "2026-01-01T00:01:10Z".parse().unwrap(),
    ));
    report.heartbeat_time = Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(
        "2026-01-01T00:09:10Z".parse().unwrap(),
    ));
    report.expected_finish_time = Some(k8s_openapi::apimachinery::pkg::apis::meta::v1::Time(
        "2026-01-01T00:14:00Z".parse().unwrap(),
    ));
    report.message = "saving what is in memory: 37 of 120 GB".to_owned();
    Scene::new(Some(pod(&json!({}))), Some(request)).check("intercepted");
}

#[test]
fn other_blocks_are_explained() {
    let silent = blocked(
        "InterceptorSilent",
        "backup.example.com has not reported since its activation.",
    );
    Scene::new(
        Some(pod(&json!({}))),
        Some(request(0, &json!({"conditions": silent}))),
    )
    .check("silent");

    let webhook = blocked(
        "Webhook",
        "admission webhook \"guard.example.com\" denied the request: not on Fridays",
    );
    let habit = json!({"/metadata/annotations": {"cluster-autoscaler.kubernetes.io/safe-to-evict": "false"}});
    Scene::new(Some(pod(&habit)), Some(request(2, &attempts(&webhook)))).check("webhook");

    let deleted = json!({
        "/metadata/deletionTimestamp": "2026-01-01T00:05:00Z",
        "/metadata/finalizers": ["storage.example.com/detach"],
    });
    Scene::new(Some(pod(&deleted)), Some(request(2, &json!({})))).check("finalizers");
    let mut unreachable = Scene::new(Some(pod(&deleted)), Some(request(2, &json!({}))));
    unreachable.node = node("Unknown");
    unreachable.check("unreachable");
}

#[test]
fn pods_without_a_request_are_explained() {
    Scene::new(Some(pod(&json!({}))), None).check("waits-for-its-turn");
    let mut nobody = Scene::new(Some(pod(&json!({}))), None);
    nobody.maintenances.clear();
    assert_eq!(nobody.explain().state, PodEvictionState::NotRequested);
    let tolerant = json!({
        "/metadata/ownerReferences": [{"apiVersion": "apps/v1", "kind": "DaemonSet", "name": "agent", "uid": "d", "controller": true}],
        "/spec/tolerations": [{"operator": "Exists"}],
    });
    Scene::new(Some(pod(&tolerant)), None).check("left-alone");
}

#[test]
fn final_requests_are_explained() {
    let gone = json!({"conditions": [{
        "type": "Evicted", "status": "True", "reason": "PodDeleted", "message": "The pod is gone.",
        "lastTransitionTime": "2026-01-01T00:09:00Z",
    }]});
    Scene::new(None, Some(request(2, &gone))).check("gone");
    let canceled = json!({"conditions": [{
        "type": "Canceled", "status": "True", "reason": "ValidationFailed", "message": "The pod belongs to a group.",
        "lastTransitionTime": "2026-01-01T00:09:00Z",
    }]});
    Scene::new(Some(pod(&json!({}))), Some(request(2, &canceled))).check("canceled");
}

#[test]
fn a_pod_that_returned_after_its_eviction_is_not_called_ended() {
    let evicted = json!({"conditions": [{"type": "Evicted", "status": "True", "lastTransitionTime": "2026-01-01T00:01:00Z"}]});
    Scene::new(Some(pod(&json!({}))), Some(request(2, &evicted))).says("not requested", "ended");
}

#[test]
fn a_pod_that_has_ended_is_not_called_gone() {
    for phase in ["Failed", "Succeeded"] {
        let ended = pod(&json!({"/status/phase": phase}));
        Scene::new(Some(ended), None).says(": ended, but still exists", "gone");
    }
}

#[test]
fn what_blocks_is_found_without_the_condition() {
    let reason = |scene: &Scene| scene.explain().blocked.map(|blocked| blocked.reason);
    let selector = json!({"matchLabels": {"app": "db"}});
    let mut scene = Scene::new(Some(pod(&json!({}))), Some(request(2, &attempts(&json!([])))));
    assert_eq!(reason(&scene).as_deref(), Some("EvictionFailed"));
    scene.budgets = vec![budget("db", &selector, &counts(1, 1, 2, 0))];
    assert_eq!(reason(&scene).as_deref(), Some("Budget"));
    scene.budgets.push(budget("all", &json!({}), &counts(1, 1, 2, 0)));
    assert_eq!(reason(&scene).as_deref(), Some("MultipleBudgets"));
    scene.maintenances = vec![maintenance(&json!([{
        "node": "node-a", "namespace": "shop", "pod": "db-0", "reason": "RequestRefused", "message": "no",
        "since": "2026-01-01T00:02:00Z",
    }]))];
    assert_eq!(reason(&scene).as_deref(), Some("RequestRefused"));
    let progressing = json!([{
        "type": "Blocked", "status": "False", "reason": "Progressing", "message": "",
        "lastTransitionTime": "2026-01-01T00:04:00Z",
    }]);
    scene.request = Some(request(2, &attempts(&progressing)));
    assert_eq!(reason(&scene), None, "the condition decides");
}

/// No `Reason` gets the fallback advice for an unknown reason. Every suggested command is a kubectl command without an empty
/// argument.
#[test]
fn every_reason_has_advice() {
    for reason in Reason::ALL.iter().map(|reason| reason.as_str()) {
        let scene = Scene::blocked_by(reason, "m");
        scene.says("To do:", "Nothing to do");
        scene.says(reason, "does not know");
        let advice = scene.explain().advice;
        for command in advice.iter().filter_map(|advice| advice.command.as_ref()) {
            assert!(
                command.starts_with("kubectl ") && !command.contains("  "),
                "{reason}: {command}"
            );
            assert!(
                !command.contains("describe pod") || ["NotDeleting", "StuckTerminating"].contains(&reason),
                "{reason}: {command}"
            );
        }
    }
}

#[test]
fn the_user_behind_the_eviction_bridge_is_named() {
    let mut request = request(0, &json!({}));
    request.spec.requesters = vec![Requester::named(EVICTION_BRIDGE_REQUESTER)];
    let asked =
        json!({"by": "system:serviceaccount:kube-system:descheduler", "until": "2026-01-01T00:15:00Z"});
    let annotation = (EVICTION_BRIDGE_ANNOTATION.to_owned(), asked.to_string());
    request.metadata.annotations = Some([annotation].into());
    let facts = Facts {
        pod: None,
        request: Some(&request),
        node: None,
        budgets: &[],
        maintenances: &[],
        related: &RelatedObjects::default(),
        controller_down: None,
        now: now(),
    };
    let explanation = explain(&facts);
    assert_eq!(
        explanation.asked_by[0].user.as_deref(),
        Some("system:serviceaccount:kube-system:descheduler")
    );
    let text = render(&explanation, now(), 120, Colour::Off);
    assert!(
        text.contains("another program (evictions by system:serviceaccount:kube-system:descheduler)"),
        "{text}"
    );
    let mut silent = request.clone();
    silent.metadata.annotations = None;
    let facts = Facts {
        request: Some(&silent),
        ..facts
    };
    assert_eq!(explain(&facts).asked_by[0].user, None);
}

#[test]
fn an_own_pod_and_the_daemon_set_pods_of_its_node_stay() {
    let blockers = json!([{"node": "node-a", "namespace": "shop", "pod": "db-0", "reason": "OwnPod"}]);
    let agent = json!({"/metadata/name": "agent", "/metadata/ownerReferences/0/kind": "DaemonSet"});
    for (overlay, stays) in [
        (json!({}), true),
        (agent, true),
        (json!({"/metadata/name": "db-1"}), false),
    ] {
        let mut scene = Scene::new(Some(pod(&overlay)), None);
        scene.maintenances = vec![maintenance(&blockers)];
        let explanation = scene.explain();
        assert_eq!(
            explanation.state == PodEvictionState::LeftAlone,
            stays,
            "{overlay}"
        );
        assert_eq!(explanation.advice[0].text.contains("reboot"), stays, "{overlay}");
    }
}

#[test]
fn restored_objects_and_a_dead_controller_name_their_command() {
    let command = |scene: &Scene| scene.explain().advice.pop().unwrap().command.unwrap();
    let mut scene = Scene::new(Some(pod(&json!({}))), None);
    scene.maintenances = vec![maintenance(&json!([{"node": "node-a", "reason": "Restored"}]))];
    assert!(command(&scene).ends_with(" drain-node-a nodemaintenance.coordination.k8s.io/restored-"));
    scene.request = Some(request(0, &json!({"conditions": blocked("Restored", "")})));
    assert!(command(&scene).ends_with(" u-1 -n shop evictionrequest.coordination.k8s.io/restored-"));
    scene.controller_down = Some("");
    assert_eq!(command(&scene), "kubectl drydock doctor");
}

#[test]
fn advice_changes_nothing_that_an_owner_would_change_back() {
    let mut scene = Scene::blocked_by("Budget", "");
    scene.says("kubectl patch pdb db", "through");
    scene.budgets[0].metadata.owner_references = typed(json!([{"kind": "Cluster", "name": "pg"}]));
    scene.says("through Cluster pg", "kubectl patch");
    let owners = json!([{"kind": "ReplicaSet", "name": "web-h", "controller": true}]);
    let metadata = &mut scene.pod.as_mut().unwrap().metadata;
    metadata.owner_references = typed(owners);
    metadata.labels = typed(json!({"pod-template-hash": "h"}));
    let web = |annotations: Value, autoscalers: Value| {
        let web = json!({"metadata": {"name": "web", "namespace": "shop", "annotations": annotations}});
        Workloads::new(&[typed(web)], &[], &[], &typed::<Vec<_>>(autoscalers))
    };
    scene.related.workloads = web(json!({}), json!([]));
    scene.says("If the application supports several", "kubectl scale");
    scene.related.workloads = web(json!({drydock_drain::surge::SURGE_ANNOTATION: "true"}), json!([]));
    scene.says("kubectl scale deployment/web -n shop --replicas=2", "raise them");
    scene.related.workloads = web(json!({"argocd.argoproj.io/tracking-id": "x"}), json!([]));
    scene.says("Argo CD sets", "kubectl scale");
    let autoscaler = json!({"metadata": {"name": "h", "namespace": "shop"}, "spec": {"scaleTargetRef": {"kind": "Deployment", "name": "web"}}});
    scene.related.workloads = web(json!({}), json!([autoscaler]));
    scene.says("HorizontalPodAutoscaler h sets", "kubectl scale");
    scene
        .budgets
        .insert(0, budget("--all $(x)", &json!({}), &counts(1, 1, 1, 0)));
    scene.says("kubectl patch pdb/'--all $(x)' -n shop", "patch pdb db");
}

#[test]
fn an_only_writer_is_offered_the_opt_in_where_that_helps_and_never_a_second_replica() {
    let mut scene = Scene::blocked_by("Budget", "");
    let metadata = &mut scene.pod.as_mut().unwrap().metadata;
    metadata.owner_references = typed(json!([{"kind": "ReplicaSet", "name": "web-h", "controller": true}]));
    metadata.labels = typed(json!({"pod-template-hash": "h"}));
    let web = |kind: &str, source: Value| {
        let spec = json!({"volumes": [{"name": "files", kind: source}], "containers": [{"volumeMounts": [{"name": "files"}]}]});
        let web =
            json!({"metadata": {"name": "web", "namespace": "shop"}, "spec": {"template": {"spec": spec}}});
        Workloads::new(&[typed(web)], &[], &[], &[])
    };
    scene.related.workloads = web("nfs", json!({}));
    scene.related.settings.surge = SurgeMode::Off;
    scene.says("PDB", "surge=always");
    scene.related.settings.surge = SurgeMode::Annotated;
    scene.says("surge=always", "2 replicas");
    let uid = scene
        .pod
        .as_mut()
        .unwrap()
        .metadata
        .uid
        .get_or_insert_default()
        .clone();
    scene.related.full_quotas.insert(uid, "full".to_owned());
    scene.says("PDB", "surge=always");
    scene.related.full_quotas.clear();
    scene.request = None;
    scene.related.workloads = web("persistentVolumeClaim", json!({"claimName": "a"}));
    scene.says("volume files", "2 replicas");
    let claim =
        json!({"metadata": {"name": "a", "namespace": "shop"}, "spec": {"accessModes": ["ReadWriteOnce"]}});
    scene.related.claims.push(typed(claim));
    scene.says("PDB", "kubectl annotate");
}

#[test]
fn no_advice_edits_a_pdb_that_may_be_an_operators() {
    let mut scene = Scene::blocked_by("Budget", "");
    let owners = json!([{"apiVersion": "longhorn.io/v1beta2", "kind": "InstanceManager", "name": "a", "controller": true}]);
    scene.pod.as_mut().unwrap().metadata.owner_references = typed(owners);
    scene.says("the operator of InstanceManager", "kubectl patch");
    // A PDB whose counts are all 0, as when Kubernetes cannot compute them because the pods' owner has no scale subresource.
    scene.budgets = vec![budget("db", &json!({}), &counts(0, 0, 0, 0))];
    scene.says("the operator of InstanceManager", "kubectl patch");
    scene
        .budgets
        .push(budget("other", &json!({}), &counts(1, 1, 1, 0)));
    scene.says("Leave an operator's PDB", "kubectl patch");
}

#[test]
fn a_replacement_without_room_is_named_instead_of_more_replicas() {
    let mut scene = Scene::blocked_by("Budget", "");
    scene.budgets = vec![budget("db", &json!({}), &counts(1, 1, 2, 0))];
    scene.related.neighbours = vec![pod(
        &json!({"/metadata/name": "db-1", "/status/conditions": [{"type": "PodScheduled", "status": "False"}]}),
    )];
    scene.says("db-1, which cannot be scheduled", "No schedulable node");
    scene.related.nodes = vec![node("True")];
    scene.says("No schedulable node", "kubectl scale");
}

#[test]
fn more_replicas_are_no_advice_if_the_surge_cannot_add_one() {
    let mut scene = Scene::blocked_by("Budget", "");
    let metadata = &mut scene.pod.as_mut().unwrap().metadata;
    metadata.owner_references = typed(json!([{"kind": "ReplicaSet", "name": "web-h", "controller": true}]));
    metadata.labels = typed(json!({"pod-template-hash": "h"}));
    let web = json!({"metadata": {"name": "web", "namespace": "shop"}});
    scene.related.workloads = Workloads::new(&[typed(web)], &[], &[], &[]);
    scene.says("2 replicas", "once an extra pod is ready");
    let name = drydock_drain::surge::DEPLOYMENT_INTERCEPTOR;
    let status = json!({
        "conditions": blocked("Budget", "exceeded quota"),
        "targetInterceptors": [{"name": name}],
        "activeInterceptors": [name],
        "interceptors": [{"name": name, "activationTime": now()}],
    });
    scene.request = Some(request(0, &status));
    scene.says("once an extra pod is ready", "2 replicas");
    scene.budgets = vec![budget("db", &json!({}), &counts(1, 2, 1, 0))];
    scene.says(
        "No surge can open this PDB: it requires so many",
        "once an extra pod is ready",
    );
    for spec in [
        json!({"selector": {}, "maxUnavailable": 0}),
        json!({"selector": {}, "minAvailable": "100%"}),
    ] {
        scene.budgets = vec![budget("db", &json!({}), &counts(1, 1, 1, 0))];
        scene.budgets[0].spec = typed(spec);
        scene.says(
            "No surge can open this PDB: it forbids",
            "once an extra pod is ready",
        );
    }
    let annotations = json!({drydock_drain::surge::SURGE_ANNOTATION: "always"});
    let web = json!({"metadata": {"name": "web", "namespace": "shop", "annotations": annotations}});
    scene.related.workloads = Workloads::new(&[typed(web)], &[], &[], &[]);
    scene.says("once an extra pod is ready", "No surge can open");
}

#[test]
fn a_wait_in_place_of_the_eviction_is_named_also_after_an_attempt() {
    let report =
        json!({"name": IMPERATIVE_EVICTION, "heartbeatTime": now(), "message": "The wait has begun again."});
    let request = request(2, &json!({"interceptors": [report]}));
    Scene::new(Some(pod(&json!({}))), Some(request)).says("has postponed the eviction", "about to act");
}

#[test]
fn the_entry_deadlock_is_recognised_from_both_sides() {
    let user = pod(&json!({"/metadata/name": "vault-0", "/spec/priority": 2_000_000_000}));
    let mut storage = Scene::blocked_by("Budget", "");
    storage.related.on_nodes = vec![user.clone()];
    for mut scene in [storage, Scene::new(Some(user), None)] {
        scene.maintenances = vec![maintenance(&json!([{"pod": "other", "reason": "Webhook"}]))];
        scene.says("To do", "deadlock");
        scene.maintenances = vec![maintenance(&json!([{"pod": "other", "reason": "Budget"}]))];
        scene.says("To do", "deadlock");
        scene.maintenances[0].spec.drain_plan = typed(json!([{"podType": "Default", "podPriority": 5}]));
        scene.says("evicts shop/vault-0 only after", "Nothing");
        scene.maintenances[0].spec.entry_timeout_seconds = Some(30);
        scene.says("To do", "deadlock");
    }
}

#[test]
fn a_pod_that_drydock_needs_is_no_deadlock() {
    let mut scene = Scene::blocked_by("Budget", "");
    scene.related.on_nodes = vec![pod(
        &json!({"/metadata/name": "dns", "/spec/priority": 2_000_000_000}),
    )];
    let own = json!({"namespace": "shop", "pod": "dns", "reason": "OwnPod"});
    scene.maintenances = vec![maintenance(&json!([{"pod": "other", "reason": "Budget"}, own]))];
    scene.says("kubectl patch pdb", "deadlock");
}

#[test]
fn the_advice_to_lower_a_pdb_says_what_is_lost() {
    let mut scene = Scene::blocked_by("Budget", "");
    scene.budgets = vec![budget("db", &json!({}), &counts(3, 3, 3, 0))];
    scene.says("2 of 3 pods ready", "quorum");
    scene.budgets = vec![budget("db", &json!({}), &counts(1, 1, 1, 0))];
    scene.says("goes down", "Nothing recreates");
    scene.pod = Some(pod(&json!({"/metadata/ownerReferences": []})));
    scene.says("Nothing recreates the pod", "pods ready");
}

#[test]
fn the_pdb_of_drydock_is_never_lowered() {
    let labels = json!({"app.kubernetes.io/part-of": "drydock"});
    let mut scene = Scene::blocked_by("Budget", "");
    scene.pod = Some(pod(&json!({"/metadata/labels": labels})));
    scene.budgets = vec![budget("etcd", &json!({}), &counts(2, 2, 3, 0))];
    scene.related.neighbours = vec![pod(&json!({"/metadata/name": "db-2", "/status/conditions": []}))];
    scene.says("waits for db-2", "minAvailable");
}

#[test]
fn an_interrupted_eviction_only_needs_a_wait() {
    for (reason, disrupted) in [("Budget", "db-0"), ("NotDeleting", "db-0"), ("Budget", "db-1")] {
        let mut status = counts(2, 2, 3, 0);
        status["disruptedPods"] = json!({disrupted: "2026-01-01T00:09:00Z"});
        let mut scene = Scene::blocked_by(reason, "");
        scene.budgets = vec![budget("db", &json!({}), &status)];
        scene.related.neighbours = vec![pod(&json!({"/metadata/name": "db-1"}))];
        scene.says(
            &format!("eviction of {disrupted} was interrupted"),
            "minAvailable",
        );
    }
}

#[test]
fn a_restored_request_hides_the_blocker_of_the_backup() {
    let mut scene = Scene::blocked_by("StuckTerminating", "");
    scene.request.as_mut().unwrap().metadata.annotations =
        typed(json!({"evictionrequest.coordination.k8s.io/restored": ""}));
    scene.says("StuckTerminating", "Restored");
    scene.maintenances = vec![maintenance(&json!([{"node": "node-a", "reason": "Restored"}]))];
    scene.says("Restored", "StuckTerminating");
}

#[test]
fn a_cancellation_is_no_missed_heartbeat_and_forbid_is_shown() {
    let mut canceled = blocked("NoRequesters", "");
    canceled[0]["type"] = json!("Canceled");
    let status = json!({"conditions": canceled, "activeInterceptors": [], "processedInterceptors": ["backup.example.com"]});
    let mut scene = Scene::new(Some(pod(&json!({}))), Some(request(0, &status)));
    scene.says("stopped by the cancellation", "skipped");
    scene.maintenances = vec![maintenance(
        &json!([{"namespace": "shop", "pod": "db-0", "reason": "RequestObstructed"}]),
    )];
    scene.says("RequestObstructed", "request its eviction again");
    scene.request = Some(request(
        0,
        &json!({"evictionRequestCancellationPolicy": "Forbid"}),
    ));
    scene.says("forbids cancellation", "Nothing");
}

#[test]
fn only_a_pod_that_no_drain_waits_for_needs_nothing() {
    let mut scene = Scene::new(
        Some(pod(&json!({"/metadata/ownerReferences/0/kind": "Node"}))),
        None,
    );
    scene.says("has not requested", "Nothing to do");
    scene.maintenances[0].spec.pod_selector = typed(json!({"matchLabels": {"app": "web"}}));
    scene.says("Nothing to do", "has not requested");
    scene.maintenances.push(maintenance(&json!([])));
    scene.says("has not requested", "Nothing to do");
}

#[test]
fn no_line_begins_with_the_text_of_a_user() {
    let forged = "FORGED\n  FORGED\u{2028}FORGED \u{202e}FORGED\r ".repeat(9);
    let mut scene = Scene::blocked_by("Webhook", &format!("  {forged}"));
    scene.maintenances[0].spec.reason.clone_from(&forged);
    scene.budgets[0].metadata.name = Some(forged.clone());
    scene
        .request
        .as_mut()
        .unwrap()
        .status
        .as_mut()
        .unwrap()
        .interceptors[0]
        .message = forged;
    for columns in [40, 80, 999] {
        let text = render(&scene.explain(), now(), columns, Colour::Off);
        assert!(!text.contains(['\u{202e}', '\u{2028}', '\r']), "{text}");
        assert!(
            !text.lines().any(|line| line.trim_start().starts_with("FORGED")),
            "{text}"
        );
    }
}

#[test]
fn a_pod_that_comes_back_names_its_workload_and_the_toleration() {
    let mut scene = Scene::blocked_by("ComesBack", "");
    scene.pod = Some(pod(
        &json!({"/spec/tolerations": [{"key": "gpu"}, {"operator": "Exists"}]}),
    ));
    scene.says(
        "statefulset/db recreates the pod on this node: its pods have the toleration",
        "nodeName",
    );
    scene.says("tolerations/1", "tolerations/0");
    scene.related.workloads = database(&json!({"meta.helm.sh/release-name": "db"}));
    scene.says("Helm manages it", "kubectl patch");
}

#[test]
fn a_surge_is_limited_by_its_timeout_and_by_heartbeats_only_once_it_is_silent() {
    use drydock_client::evictionrequest::{DEPLOYMENT_INTERCEPTOR, HPA_INTERCEPTOR};
    for name in [DEPLOYMENT_INTERCEPTOR, HPA_INTERCEPTOR] {
        let scene = |status: Value| {
            let request = json!(request(1, &status))
                .to_string()
                .replace("surge.example.com", name);
            Scene::new(Some(pod(&json!({}))), serde_json::from_str(&request).unwrap())
        };
        scene(json!({})).says("surge-timeout", "Without a heartbeat");
        scene(json!({"conditions": blocked("InterceptorSilent", "")}))
            .says("Without a heartbeat", "surge-timeout");
    }
}

#[test]
fn a_requesters_escalation_is_shown() {
    let scene = |field: &str, time: &str| {
        let mut request = request(0, &json!({}));
        request.spec.requesters[1] =
            typed(json!({"name": "ops.example.com", field: format!("2026-01-01T{time}Z")}));
        Scene::new(Some(pod(&json!({}))), Some(request))
    };
    scene("deadline", "00:11:55").says("skipped in 115s, at a requester's", "Without a heartbeat");
    scene("deadline", "05:00:00").says("Without a heartbeat", "bypasses");
    scene("ignoreBudgetsAfter", "00:10:30").says("bypasses PDBs in 30s", "PDBs now");
    scene("ignoreBudgetsAfter", "00:09:00").says("bypasses PDBs now", "PDBs in");
}

#[test]
fn a_pod_that_is_left_to_the_bridges_caller_is_said_to_wait_for_it() {
    let says_so = |active, gave_up: Option<&str>| {
        let mut request = request(active, &json!({}));
        request.spec.requesters =
            serde_json::from_value(json!([{"name": EVICTION_BRIDGE_REQUESTER}])).unwrap();
        let mut annotations = json!({EVICTION_BRIDGE_ANNOTATION: "{}"});
        if let Some(name) = gave_up {
            annotations[drydock_drain::node_drain::deadlines::GAVE_UP_ANNOTATION] = json!(name);
        }
        request.metadata.annotations = serde_json::from_value(annotations).unwrap();
        let facts = Facts {
            pod: Some(&pod(&json!({}))),
            request: Some(&request),
            node: None,
            budgets: &[],
            maintenances: &[],
            related: &RelatedObjects::default(),
            controller_down: None,
            now: now(),
        };
        let text = render(&explain(&facts), now(), 999, Colour::Off);
        let says_so = text.contains("tries again");
        assert_eq!(text.contains(": waits for another eviction attempt\n"), says_so);
        says_so
    };
    assert!(says_so(0, Some("backup.example.com")) && says_so(2, Some("backup.example.com")));
    assert!(!says_so(0, None) && !says_so(2, None));
    assert!(!says_so(1, Some("backup.example.com")), "the next one is at work");
}

#[test]
fn a_pod_that_leaves_last_is_told_why_and_is_not_to_be_evicted() {
    let mut request = request(2, &json!({}));
    request.spec.requesters = typed(json!([{"name": EVICTION_BRIDGE_REQUESTER}]));
    request.status.as_mut().unwrap().target_interceptors.drain(..2);
    let terms = json!({"staysBecause": "its template names its node"});
    request.metadata.annotations = typed(json!({EVICTION_BRIDGE_ANNOTATION: terms.to_string()}));
    let mut explanation = Scene::new(Some(pod(&json!({}))), Some(request)).explain();
    let text = render(&explanation, now(), 999, Colour::Off);
    for words in [": leaves last\n", "its template names its node", "explain node/"] {
        assert!(text.contains(words), "{text}");
    }
    assert!(!text.contains("drydock evict"), "{text}");
    explanation.omit_node_advice();
    assert!(!render(&explanation, now(), 999, Colour::Off).contains("explain node/"));
}

#[test]
fn a_pdb_that_cannot_be_computed_is_to_be_edited_unless_it_is_an_operators() {
    let mut scene = Scene::blocked_by("BudgetNotComputable", "");
    let mut status = counts(1, 1, 1, 0);
    status["conditions"] = json!([{"type": "DisruptionAllowed", "reason": "SyncFailed", "status": "False", "lastTransitionTime": now()}]);
    scene.budgets = vec![budget("db", &json!({}), &status)];
    scene.says("minAvailable", "Do not edit");
    scene.budgets[0].metadata.owner_references =
        typed(json!([{"apiVersion": "example.com/v1", "kind": "Database"}]));
    scene.says("Do not edit the PDB", "minAvailable");
}

#[test]
fn the_command_shows_the_replacement_that_the_message_names() {
    let record = json!({"replicaSet": "web-h", "replicaSetUid": "h", "requestUid": "r", "time": now()});
    let detached = pod(&json!({
        "/metadata/annotations": {drydock_drain::surge::DETACHED_KEY: record.to_string()},
        "/metadata/ownerReferences": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web", "controller": true}],
    }));
    let replacement = |name| {
        let owner = json!({"kind": "ReplicaSet", "uid": "h", "controller": true});
        typed(json!({"metadata": {
            "name": name, "namespace": "shop", "creationTimestamp": now(), "ownerReferences": [owner],
        }}))
    };
    for name in ["web-h-1", "web-h-12"] {
        let message = format!("Waiting for the replacement {name} to be scheduled: no room.");
        let mut scene = Scene::blocked_by("ReplacementUnschedulable", &message);
        scene.pod = Some(detached.clone());
        scene.related.neighbours = ["web-h-1", "web-h-12"].map(replacement).into();
        // The advice must not promise the whole surge timeout, because the wait for an unschedulable replacement can end earlier.
        scene.says(&format!("kubectl describe pod {name} -n"), "surge timeout");
    }
}
