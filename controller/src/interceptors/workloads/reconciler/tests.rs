//! Tests the plans of the workload interceptors, starting from the objects as a watch delivers them. Above all, a surge must not
//! add a second pod that writes to a volume, and a StatefulSet must not lose its quorum.

use std::assert_matches;

use drydock_client::evictionhook::interceptor_name;
use drydock_client::evictionrequest::{
    EVICTION_BRIDGE_ANNOTATION, EVICTION_BRIDGE_REQUESTER, IMPERATIVE_EVICTION,
};
use drydock_drain::surge::{self, SURGE_ANNOTATION, StatefulSet, SurgeMode};
use drydock_machinery::clock::ManualClock;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::runtime::watcher::Event;
use serde_json::{Value, json};

use super::*;
use crate::fixtures::{self, api_double, clock_at, merge, typed};
use crate::interceptors::workloads::objects::{Autoscaler, ReplicaSet, Slim};
use crate::interceptors::workloads::replicas::WorkloadLookup;
use crate::interceptors::workloads::{deployment, hpa, statefulset};
use crate::last_checks::Evictor;
use crate::runtime::informer::{Informer, Object};

const NOW: i64 = 1000;

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

/// Delivers the informer's initial list from `objects`, with each object's name as its UID. If `objects` lacks the resource, the
/// informer never syncs.
fn list<K: Object>(informer: &mut Informer<K>, objects: &Value) {
    let resource = K::plural(&());
    let Some(by_name) = objects[&*resource].as_object() else {
        return;
    };
    let namespace = (!["nodes", "namespaces"].contains(&&*resource)).then_some("shop");
    informer.deliver(Event::Init);
    for (name, patch) in by_name {
        let mut object = json!({"metadata": {"name": name, "namespace": namespace, "uid": name}});
        merge(&mut object, patch);
        informer.deliver(Event::InitApply(typed(object)));
    }
    informer.deliver(Event::InitDone);
}

/// The caches of a cluster that has `objects`, keyed by resource and then by name. Each of `changes` is first applied to
/// `objects` as a merge patch. The key `listed` sets `--surge-workloads` in place of `--surge=all`.
fn cluster(objects: Value, changes: &[&Value]) -> Arc<WorkloadCaches> {
    cluster_with_clock(objects, changes, &clock_at(NOW))
}

fn cluster_with_clock(
    mut objects: Value,
    changes: &[&Value],
    clock: &Arc<ManualClock>,
) -> Arc<WorkloadCaches> {
    for change in changes {
        merge(&mut objects, change);
    }
    let (clients, _) = api_double(|read| (200, json!({"metadata": {"uid": read.last_segment()}})));
    let mut registry = fixtures::registry(&clients);
    registry.context = fixtures::context(registry.context.stores.clone(), clients, clock);
    let cluster = WorkloadCaches::watch(
        &mut registry,
        match objects["listed"].as_str() {
            Some(entries) => (SurgeMode::Annotated, entries.parse().unwrap()),
            None => (SurgeMode::All, surge::WorkloadList::default()),
        },
        false,
        None,
        Duration::from_mins(10),
    );
    list(&mut registry.informers.namespaces, &objects);
    list(&mut registry.informers.nodes, &objects);
    list(&mut registry.informers.pods, &objects);
    list(&mut registry.informers.budgets, &objects);
    list(&mut registry.informers.hooks, &objects);
    list(&mut registry.informers.requests, &objects);
    list(registry.watch::<PersistentVolumeClaim>(), &objects);
    list(registry.watch::<Slim<surge::Deployment>>(), &objects);
    list(registry.watch::<Slim<ReplicaSet>>(), &objects);
    list(registry.watch::<Slim<StatefulSet>>(), &objects);
    list(registry.watch::<Slim<Autoscaler>>(), &objects);
    Arc::new(cluster)
}

fn reconciler(interceptor: &'static WorkloadInterceptor, cluster: &Arc<WorkloadCaches>) -> Reconciler {
    let context = &cluster.context;
    let queue = WorkQueue::new(Arc::clone(&context.clock), context.metrics.queue("test"));
    Reconciler::new(interceptor, Arc::clone(cluster), Arc::new(queue))
}

/// The interceptor's plan while it is active for the pods in `turns`, which belong to one workload.
fn plan(
    interceptor: &'static WorkloadInterceptor,
    cluster: &Arc<WorkloadCaches>,
    turns: &[&str],
) -> WorkloadPlan {
    let reconciler = reconciler(interceptor, cluster);
    let key = reconciler.key(&cluster.context.stores.pods.get("shop", turns[0]).unwrap());
    let mut workload = reconciler.observe(&key, &WorkloadState::default());
    for member in &mut workload.members {
        if turns.contains(&member.name.as_str()) {
            member.stage = WorkloadStage::Active(at(NOW - 10));
        }
    }
    (interceptor.plan)(cluster, &workload)
}

fn owned_by(kind: &str, name: &str) -> Value {
    let owner = json!({"apiVersion": "apps/v1", "kind": kind, "name": name, "uid": name, "controller": true});
    json!({"ownerReferences": [owner]})
}

fn ready_since(second: i64) -> Value {
    json!({"phase": "Running", "conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": at(second)}]})
}

fn pod_of_owner(kind: &str, name: &str) -> Value {
    json!({"metadata": owned_by(kind, name), "spec": {"nodeName": "one"}, "status": ready_since(0)})
}

/// The Deployment `web`, whose pod template mounts the shared PVC `files`. Its only pod is `old`.
fn web(is_read_only: bool) -> Value {
    let spec = json!({"replicas": 1, "template": {"spec": {
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "files"}}],
        "containers": [{"name": "web", "volumeMounts": [{"name": "data", "readOnly": is_read_only}]}],
    }}});
    let mut objects = json!({
        "namespaces": {"shop": {}},
        "nodes": {"one": {"status": ready_since(0)}, "two": {"status": ready_since(0)}},
        "deployments": {"web": {"metadata": {"generation": 1}, "spec": spec, "status": {"observedGeneration": 1}}},
        "replicasets": {"web-a": {"metadata": owned_by("Deployment", "web"), "spec": spec}},
        "pods": {"old": pod_of_owner("ReplicaSet", "web-a")},
        "persistentvolumeclaims": {"files": {"spec": {"accessModes": ["ReadWriteMany"]}}},
        "poddisruptionbudgets": {},
    });
    objects["deployments"]["web"]["spec"]["strategy"] =
        json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": 1}});
    objects
}

fn autoscaler(metadata: &Value, (kind, name): (&str, &str), max_replicas: i32) -> Value {
    let spec = json!({"scaleTargetRef": {"kind": kind, "name": name}, "maxReplicas": max_replicas});
    json!({"horizontalpodautoscalers": {"hpa": {"metadata": metadata, "spec": spec}}})
}

fn annotated(value: &str) -> Value {
    json!({"annotations": {SURGE_ANNOTATION: value}})
}

fn adds_pod(interceptor: &'static WorkloadInterceptor, cluster: &Arc<WorkloadCaches>) -> bool {
    !plan(interceptor, cluster, &["old"]).writes.is_empty()
}

#[tokio::test]
async fn a_single_writer_is_surged_only_if_its_own_hpa_is_meant_to_scale_out() {
    let (own, operator) = (("Deployment", "web"), ("Shop", "shop"));
    let of_operator = json!({"deployments": {"web": {"metadata": owned_by("Shop", "shop")}}});
    let mut opted_in = annotated("true");
    merge(&mut opted_in, &owned_by("ScaledObject", "web"));
    for (metadata, target, max_replicas, expected) in [
        (json!({}), own, 100, true),
        (json!({}), own, 1, false),
        (json!({}), ("Deployment", "other"), 5, false),
        (json!({}), operator, 5, false),
        // KEDA sets `maxReplicas` to 100 if its user has set no maximum.
        (owned_by("ScaledObject", "web"), own, 100, false),
        (json!({"name": "keda-hpa-web"}), own, 100, false),
        (owned_by("ScaledObject", "web"), own, 5, true),
        (opted_in, own, 100, false),
    ] {
        let hpa = autoscaler(&metadata, target, max_replicas);
        let cluster = cluster(web(false), &[&of_operator, &hpa]);
        assert_eq!(adds_pod(&deployment::INTERCEPTOR, &cluster), expected, "{hpa}");
    }
}

#[tokio::test]
async fn a_single_writer_is_surged_only_if_its_deployment_says_always() {
    let named = json!({"evictionInterceptors": [{"name": DEPLOYMENT_INTERCEPTOR}]});
    for (change, expected) in [
        (json!({}), false),
        (
            json!({"namespaces": {"shop": {"metadata": annotated("always")}}}),
            false,
        ),
        (
            json!({"deployments": {"web": {"metadata": annotated("true")}}}),
            false,
        ),
        (
            json!({"deployments": {"web": {"metadata": annotated("always")}}}),
            true,
        ),
        (json!({"pods": {"old": {"spec": named}}}), false),
        // A read-only mount in the Deployment's template does not help: the replacement gets the ReplicaSet's template.
        (json!({"deployments": web(true)["deployments"]}), false),
    ] {
        let cluster = cluster(web(false), &[&change]);
        assert_eq!(adds_pod(&deployment::INTERCEPTOR, &cluster), expected, "{change}");
    }
}

#[tokio::test]
async fn a_deployment_that_must_not_run_twice_is_not_surged() {
    let strategy = |strategy: Value| json!({"deployments": {"web": {"spec": {"strategy": strategy}}}});
    for (change, expected) in [
        (json!({}), true),
        (
            json!({"namespaces": {"shop": {"metadata": annotated("false")}}}),
            false,
        ),
        (
            json!({"deployments": {"web": {"metadata": annotated("false")}}}),
            false,
        ),
        (
            strategy(json!({"type": "Recreate", "rollingUpdate": null})),
            false,
        ),
        (
            strategy(json!({"rollingUpdate": {"maxSurge": 0, "maxUnavailable": 1}})),
            false,
        ),
    ] {
        let cluster = cluster(web(true), &[&change]);
        assert_eq!(adds_pod(&deployment::INTERCEPTOR, &cluster), expected, "{change}");
    }
}

#[tokio::test]
async fn no_deployment_is_surged_before_claims_and_pdbs_are_listed() {
    for resource in ["persistentvolumeclaims", "poddisruptionbudgets"] {
        let cluster = cluster(web(true), &[&json!({resource: null})]);
        assert!(!adds_pod(&deployment::INTERCEPTOR, &cluster), "{resource}");
    }
}

#[tokio::test]
async fn no_pod_is_added_beside_an_exclusive_claim_or_under_a_pdb_that_never_opens() {
    let claim = |mode: &str| json!({"persistentvolumeclaims": {"files": {"spec": {"accessModes": [mode]}}}});
    let never = json!({"selector": {}, "minAvailable": "100%"});
    let scaled = autoscaler(&annotated("true"), ("Deployment", "web"), 5);
    for (change, expected) in [
        (claim("ReadWriteMany"), true),
        (claim("ReadWriteOnce"), false),
        (claim("ReadWriteOncePod"), false),
        (json!({"poddisruptionbudgets": {"web": {"spec": never}}}), false),
    ] {
        let cluster = cluster(web(false), &[&scaled, &change]);
        let added = [&deployment::INTERCEPTOR, &hpa::INTERCEPTOR].map(|one| adds_pod(one, &cluster));
        assert_eq!(added, [expected; 2], "{change}");
    }
}

#[tokio::test]
async fn the_hpa_of_keda_is_not_raised_and_a_stored_raise_is_undone() {
    let mut metadata = annotated("true");
    merge(&mut metadata, &owned_by("ScaledObject", "web"));
    let mut scaled = autoscaler(&metadata, ("Deployment", "web"), 5);
    assert!(!adds_pod(&hpa::INTERCEPTOR, &cluster(web(true), &[&scaled])));

    let raise = json!({"minReplicas": 1, "replicas": 1, "pods": ["gone"]}).to_string();
    let raised =
        json!({"metadata": {"annotations": {surge::RAISE_ANNOTATION: raise}}, "spec": {"minReplicas": 2}});
    merge(&mut scaled["horizontalpodautoscalers"]["hpa"], &raised);
    let writes = plan(&hpa::INTERCEPTOR, &cluster(web(true), &[&scaled]), &["old"]).writes;
    assert_matches!(&writes[..], [undo] if undo.turns.is_empty());
}

/// The StatefulSet `db` with its three available pods.
fn database() -> Value {
    let pod = pod_of_owner("StatefulSet", "db");
    json!({
        "statefulsets": {"db": {"spec": {"replicas": 3, "minReadySeconds": 30}}},
        "pods": {"db-0": pod, "db-1": pod, "db-2": pod},
    })
}

/// Which of `db-1` and `db-2` may be evicted if the StatefulSet interceptor is active for both.
fn leaving(change: &Value) -> Vec<&'static str> {
    let mut pods = vec!["db-1", "db-2"];
    let verdicts = plan(&statefulset::INTERCEPTOR, &cluster(database(), &[change]), &pods).verdicts;
    pods.retain(|pod| verdicts[*pod].is_final());
    pods
}

#[tokio::test]
async fn a_stateful_set_lets_one_pod_go_and_only_while_all_are_available() {
    assert_eq!(leaving(&json!({})), ["db-2"]);
    for change in [
        json!({"pods": {"db-0": null}}),
        json!({"pods": {"db-0": {"status": {"conditions": []}}}}),
        json!({"pods": {"db-0": {"status": ready_since(NOW - 29)}}}),
        json!({"pods": {"db-0": {"metadata": {"deletionTimestamp": at(NOW)}}}}),
        json!({"evictionrequests": {"db-0": {"status": {"activeInterceptors": [IMPERATIVE_EVICTION]}}}}),
    ] {
        assert!(leaving(&change).is_empty(), "{change}");
    }
}

#[tokio::test]
async fn a_leader_goes_last_until_pdbs_are_ignored() {
    for (after, first) in [(NOW + 1, "db-1"), (NOW, "db-2")] {
        let requester = json!({"name": "a.example.com", "ignoreBudgetsAfter": at(after)});
        let change = json!({
            "evictionhooks": {"db": {"spec": {"podSelector": {}, "group": {"last": {"matchLabels": {"role": "leader"}}}}}},
            "pods": {"db-2": {"metadata": {"labels": {"role": "leader"}}}},
            "evictionrequests": {"db-2": {"spec": {"requesters": [requester]}}},
        });
        assert_eq!(leaving(&change), [first]);
    }
}

#[tokio::test]
async fn hooks_learn_how_many_pods_an_owner_wants_also_when_a_deploy_has_moved_some() {
    let deploy = json!({"deployments": {"web": {"spec": {"replicas": 2}}}});
    let replicas = WorkloadLookup::default();
    replicas.read_from(&cluster(web(true), &[&database(), &deploy]));
    for (has_group, expected) in [(true, 2), (false, 1)] {
        let wanted = replicas.of("shop", &HashSet::from(["db", "web-a"]), has_group, |_| true);
        assert_eq!((wanted["db"], wanted["web-a"]), (3, expected));
    }
}

/// The things that the Deployment `web` can control beside its ReplicaSets, each with a pod named `worker`.
fn coordinated() -> [Value; 4] {
    let (child, direct) = (
        json!({"metadata": owned_by("Deployment", "web")}),
        pod_of_owner("Deployment", "web"),
    );
    let mut terminating = direct.clone();
    terminating["metadata"]["deletionTimestamp"] = json!(at(NOW));
    [
        json!({"pods": {"worker": direct}}),
        json!({"pods": {"worker": terminating}}),
        json!({"statefulsets": {"tasks": child}, "pods": {"worker": pod_of_owner("StatefulSet", "tasks")}}),
        json!({
            "deployments": {"tasks": child}, "replicasets": {"tasks-a": {"metadata": owned_by("Deployment", "tasks")}},
            "pods": {"worker": pod_of_owner("ReplicaSet", "tasks-a")},
        }),
    ]
}

#[tokio::test]
async fn a_coordinator_is_evicted_at_once_unless_it_says_always() {
    let inherited = json!({"namespaces": {"shop": {"metadata": annotated("always")}}});
    let [ordinary, always] =
        ["true", "always"].map(|value| json!({"deployments": {"web": {"metadata": annotated(value)}}}));
    for workers in coordinated() {
        for consent in [&json!({}), &inherited, &ordinary] {
            let cluster = cluster(web(true), &[&workers, consent]);
            let plan = plan(&deployment::INTERCEPTOR, &cluster, &["old"]);
            let verdict = &plan.verdicts["old"];
            assert_matches!(verdict, WorkloadVerdict::Complete(_, why) if why.contains("controls other pods"), "{workers} {verdict:?}");
            assert!(plan.writes.is_empty(), "{workers}");
            let old = cluster.context.stores.pods.get("shop", "old").unwrap();
            assert_eq!(deployment::skip(&cluster, &old), Some(SurgeResult::Other));
        }
        assert!(
            adds_pod(
                &deployment::INTERCEPTOR,
                &cluster(web(true), &[&workers, &always])
            ),
            "{workers}"
        );
    }
    let finished = json!({"pods": {"worker": {"status": {"phase": "Succeeded"}}}});
    assert!(adds_pod(
        &deployment::INTERCEPTOR,
        &cluster(web(true), &[&coordinated()[0], &finished])
    ));
}

#[tokio::test]
async fn a_worker_is_decided_apart_from_its_coordinator() {
    let scaled = autoscaler(&annotated("true"), ("Deployment", "web"), 5);
    let [direct, _, of_stateful_set, _] = coordinated();
    for workers in [direct, of_stateful_set] {
        let cluster = cluster(web(true), &[&workers, &scaled]);
        for interceptor in [&deployment::INTERCEPTOR, &hpa::INTERCEPTOR] {
            let plan = plan(interceptor, &cluster, &["worker"]);
            assert!(
                plan.writes.is_empty() && plan.verdicts["worker"].is_final(),
                "{workers}"
            );
        }
    }
}

/// A PDB that selects all pods, and allows no disruption.
fn closed_pdb() -> Value {
    let status =
        json!({"currentHealthy": 1, "desiredHealthy": 1, "disruptionsAllowed": 0, "expectedPods": 1});
    json!({"poddisruptionbudgets": {"web": {"spec": {"selector": {}, "minAvailable": 1}, "status": status}}})
}

#[tokio::test]
async fn a_surge_ends_at_its_own_deadline_whatever_follows_unless_a_pdb_rejects_the_eviction() {
    let (open, closed) = (json!({}), closed_pdb());
    let due = json!({"surgeDeadline": at(NOW), "deadline": at(NOW + 78)});
    for next in [interceptor_name("idle").as_str(), "own.example.com"] {
        for (interceptor, deadlines, pdb, ends) in [
            (&deployment::INTERCEPTOR, &due, &open, true),
            (&hpa::INTERCEPTOR, &due, &open, true),
            (&deployment::INTERCEPTOR, &due, &closed, false),
            (&statefulset::INTERCEPTOR, &due, &open, false),
            (
                &deployment::INTERCEPTOR,
                &json!({"surgeDeadline": at(NOW + 1)}),
                &open,
                false,
            ),
            // At the pod's deadline it is up to the drainer, which may have stopped, to end the surge.
            (
                &deployment::INTERCEPTOR,
                &json!({"deadline": at(NOW)}),
                &open,
                false,
            ),
        ] {
            let name = interceptor.declaration.name;
            let change = json!({
                "evictionhooks": {"idle": {"spec": {"podSelector": {}, "wait": {}, "priority": 5000}}},
                "evictionrequests": {"old": {
                    "metadata": {"creationTimestamp": at(NOW), "annotations": {EVICTION_BRIDGE_ANNOTATION: deadlines.to_string()}},
                    "spec": {"requesters": [{"name": EVICTION_BRIDGE_REQUESTER}]},
                    "status": {"targetInterceptors": [{"name": name}, {"name": next}], "activeInterceptors": [name]},
                }},
            });
            let cluster = cluster(web(true), &[&change, pdb]);
            let stores = &cluster.context.stores;
            let (pod, request) = (
                stores.pods.get("shop", "old").unwrap(),
                stores.requests.get("shop", "old").unwrap(),
            );
            let mut members = [WorkloadPod::new(
                &pod,
                WorkloadStage::Active(at(NOW)),
                String::new(),
            )];
            add_blocking_pdbs(
                &cluster,
                name,
                &mut members,
                &[("old".to_owned(), pod)].into(),
                |_, _| false,
            );
            let why = reconciler(interceptor, &cluster).early_end(&members[0], &request);
            assert_eq!(why.is_some(), ends, "{name} {next} {deadlines} {pdb}");
        }
    }
}

#[tokio::test]
async fn a_renewed_wait_pauses_the_queue_only_while_it_delays_the_eviction() {
    let (idle, hook) = (
        interceptor_name("idle"),
        |spec: Value| json!({"evictionhooks": {"idle": {"spec": spec}}}),
    );
    let request = |patch: Value| json!({"evictionrequests": {"old": patch}});
    let record = json!({"replicaSet": "web-a", "replicaSetUid": "web-a", "requestUid": "old", "time": at(0)});
    let mut detached = owned_by("Deployment", "web");
    detached["annotations"] = json!({surge::DETACHED_KEY: record.to_string()});
    let entry = json!({"name": idle, "activationTime": at(0), "message": InterceptorOutcome::WaitIsOver.message_prefix()});
    let blocked = json!({"type": "Blocked", "status": "True", "reason": "Budget", "message": "", "lastTransitionTime": at(0)});
    let mut busy = request(json!({"status": {
        "targetInterceptors": [{"name": idle}], "interceptors": [entry], "activeInterceptors": [IMPERATIVE_EVICTION],
        "conditions": [blocked],
    }}));
    merge(
        &mut busy,
        &hook(json!({"podSelector": {}, "wait": {"until": "false"}, "timeoutSeconds": 60})),
    );
    merge(&mut busy, &json!({"pods": {"old": {"metadata": detached}}}));
    let blocking = hook(json!({"onFailure": "Block"}));
    let mut overdue =
        request(json!({"spec": {"requesters": [{"name": "a.example.com", "deadline": at(NOW + 60)}]}}));
    merge(&mut overdue, &blocking);
    let left_to_caller = request(json!({
        "metadata": {"annotations": {EVICTION_BRIDGE_ANNOTATION: "{}", deadlines::GAVE_UP_ANNOTATION: idle}},
        "spec": {"requesters": [{"name": EVICTION_BRIDGE_REQUESTER}]}, "status": {"conditions": []},
    }));
    let mut attached = json!({"pods": {"old": {"metadata": owned_by("ReplicaSet", "web-a")}}});
    attached["pods"]["old"]["metadata"]["annotations"] = Value::Null;
    merge(&mut attached, &left_to_caller);
    for (change, pdb, still_pauses) in [
        (&json!({}), closed_pdb(), false),
        (&blocking, closed_pdb(), true),
        (&overdue, closed_pdb(), false),
        (&left_to_caller, closed_pdb(), false),
        (&left_to_caller, json!({}), true),
        (&attached, closed_pdb(), false),
    ] {
        let clock = clock_at(NOW);
        let cluster = cluster_with_clock(web(true), &[&busy, change, &pdb], &clock);
        let (context, reconciler) = (&cluster.context, reconciler(&deployment::INTERCEPTOR, &cluster));
        let pod = context.stores.pods.get("shop", "old").unwrap();
        let request = context.stores.request_of(&pod).unwrap();
        for expected in [true, still_pauses] {
            drop(
                Box::pin(
                    cluster
                        .last_checks
                        .check(context, Evictor::Controller, &request, &pod),
                )
                .await,
            );
            let workload = reconciler.observe(&reconciler.key(&pod), &WorkloadState::default());
            assert_eq!(workload.members[0].pauses_queue(), expected, "{change} {pdb}");
            clock.advance(Duration::from_mins(1));
        }
    }
}

#[tokio::test]
async fn a_later_hook_pauses_the_queue_unless_it_waits_for_a_pdb() {
    let (surge, hook) = (
        deployment::INTERCEPTOR.declaration.name,
        interceptor_name("hand-over"),
    );
    for (reason, expected) in [("HookSlot", true), ("Budget", false)] {
        let blocked = json!({"type": "Blocked", "status": "True", "reason": reason, "message": "", "lastTransitionTime": at(0)});
        let at_hook = json!({"evictionrequests": {"old": {"status": {
            "targetInterceptors": [{"name": surge}, {"name": hook}], "processedInterceptors": [surge], "activeInterceptors": [hook],
            "conditions": [blocked],
        }}}});
        let cluster = cluster(web(true), &[&at_hook]);
        let reconciler = reconciler(&deployment::INTERCEPTOR, &cluster);
        let pod = cluster.context.stores.pods.get("shop", "old").unwrap();
        let workload = reconciler.observe(&reconciler.key(&pod), &WorkloadState::default());
        assert_eq!(workload.members[0].pauses_queue(), expected, "{reason}");
    }
}

/// The names of the pods that a rolling update may still delete, for a caller that has waited for so many seconds.
fn outdated(objects: Value, change: &Value, waited: i64) -> String {
    let cluster = cluster(objects, &[change]);
    let pods = cluster.context.stores.pods.in_namespace("shop");
    let mut names =
        crate::interceptors::workloads::outdated::pods(&cluster, &pods, at(NOW - waited), at(NOW));
    names.sort();
    names.join(" ")
}

#[tokio::test]
async fn a_stateful_set_deletes_old_pods_only_while_its_update_advances() {
    let member = |revision: &str| {
        let mut pod = pod_of_owner("StatefulSet", "db");
        pod["metadata"]["labels"] = json!({"controller-revision-hash": revision});
        pod
    };
    let objects = json!({
        "statefulsets": {"db": {"spec": {"replicas": 3}, "status": {"replicas": 3, "updateRevision": "new"}}},
        "pods": {"db-0": member("old"), "db-1": member("old"), "db-2": member("new")},
    });
    let strategy = |strategy| json!({"statefulsets": {"db": {"spec": {"updateStrategy": strategy}}}});
    let starting = |second| json!({"pods": {"db-2": {"metadata": {"creationTimestamp": at(second)}, "status": {"conditions": []}}}});
    for (change, expected) in [
        (json!({}), "db-0 db-1"),
        (strategy(json!({"type": "OnDelete"})), ""),
        (strategy(json!({"rollingUpdate": {"partition": 1}})), "db-1"),
        (strategy(json!({"rollingUpdate": {"partition": 2}})), ""),
        (starting(NOW - 29), "db-0 db-1"),
        (starting(NOW - 30), ""),
    ] {
        assert_eq!(outdated(objects.clone(), &change, 29), expected, "{change}");
    }
    // Every pod is ready, and yet the StatefulSet deletes none.
    assert_eq!(outdated(objects, &json!({}), 30), "");
}

#[tokio::test]
async fn a_deployment_deletes_old_pods_only_while_its_update_advances() {
    let update = |second, is_paused: bool| {
        let (mut set, mut pod) = (owned_by("Deployment", "web"), owned_by("ReplicaSet", "web-b"));
        set["annotations"] = json!({"deployment.kubernetes.io/revision": "2"});
        pod["creationTimestamp"] = json!(at(second));
        json!({
            "deployments": {"web": {"spec": {"paused": is_paused}}},
            "replicasets": {"web-b": {"metadata": set, "spec": {"replicas": 1}}},
            "pods": {"new": {"metadata": pod}},
        })
    };
    for (change, expected) in [
        (json!({}), ""),
        (update(NOW - 29, false), "old"),
        (update(NOW - 29, true), ""),
        (update(NOW - 30, false), ""),
    ] {
        assert_eq!(outdated(web(false), &change, 0), expected, "{change}");
    }
}

mod opt_ins;
