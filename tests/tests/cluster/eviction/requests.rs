//! Single EvictionRequests: the order of interceptors, requesters that withdraw, and how requests end.

use anyhow::{Result, ensure};
use drydock_tests::calls::{JSON_PATCH, MERGE_PATCH, STRATEGIC_PATCH};
use serde_json::{Value, json};

use crate::fixture::{
    Build as _, Cluster, GUARD, INTERCEPTORS, Scope, condition, eviction_request, interceptor, is_active,
    is_blocked_by, is_terminating, is_true, name, object, path_of, pdb, pod, text, texts, uid,
};

/// Creates a pod that stays pending, and a request with this patch of its spec. Returns the path of the request.
async fn request(scope: &Scope, pod: Value, spec: Value) -> Result<String> {
    let pod = scope.create(pod.unscheduled()).await?;
    let request = eviction_request(&scope.name, name(&pod), &text(&pod["metadata"]["uid"])?);
    Ok(path_of(&scope.create(request.spec(spec)).await?))
}

fn guarded(name: &str) -> Value {
    pod(name).interceptor_priority(GUARD, "20000")
}

fn targets(request: &Value) -> Vec<String> {
    let all = request["status"]["targetInterceptors"]
        .as_array()
        .cloned()
        .unwrap_or_default();
    all.iter()
        .filter_map(|it| it["name"].as_str().map(str::to_owned))
        .collect()
}

/// EvictionInterceptors as (name, priority, condition); the last one matches no pod.
const RULES: [(&str, u32, &str); 3] = [
    (
        "rule-high.example.com",
        30_000,
        "pod.metadata.labels['app'] == 'ordered'",
    ),
    (
        "rule-low.example.com",
        50,
        "namespace.metadata.name == 'requests-order'",
    ),
    (
        "rule-other.example.com",
        40_000,
        "pod.metadata.labels['app'] == 'another'",
    ),
];

/// The interceptors of the pod, sorted by name.
const NAMES: [&str; 7] = [
    "imperative-eviction.k8s.io",
    "listed.example.com",
    "middle.example.com",
    "odd.example.com",
    "owner.example.com",
    "rule-high.example.com",
    "rule-low.example.com",
];

#[tokio::test]
async fn interceptors_of_all_sources_are_merged_into_one_order() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("requests-order").await?;
    for (name, priority, expression) in RULES {
        let spec =
            json!({"priority": priority, "matchConditions": [{"name": "which", "expression": expression}]});
        let rule = scope.create(interceptor(name, "ordered").spec(spec)).await?;
        scope.becomes(&path_of(&rule), "Accepted").await?;
    }
    let ordered = pod("ordered")
        .label("color", "blue")
        .interceptor_priority("middle.example.com", "20000")
        .interceptor_priority("owner.example.com", "10000/controller")
        .interceptor_priority("odd.example.com", "not a number")
        .intercepted_by("listed.example.com,middle.example.com");
    let path = request(&scope, ordered, json!({})).await?;
    let request = scope.until(&path, |it| !targets(it).is_empty()).await?;
    assert_eq!(texts(&request["status"]["targetInterceptors"], "/name"), NAMES);
    let order = targets(&request);
    assert_eq!(order[..2], ["rule-high.example.com", "middle.example.com"]);
    assert_eq!(order[5..], ["rule-low.example.com", "imperative-eviction.k8s.io"]);
    scope
        .until(&path, |it| is_active(it, "rule-high.example.com"))
        .await?;
    scope
        .until(&path, |it| it["metadata"]["labels"]["color"] == "blue")
        .await?;
    let managers = &request["metadata"]["managedFields"];
    let mut all = managers.as_array().into_iter().flatten();
    ensure!(
        all.any(|it| it["manager"] == "drydock-controller" && it["subresource"] == "status"),
        "{managers}"
    );
    // An EvictionInterceptor counts its pods.
    let late = scope
        .create(interceptor("rule-late.example.com", "ordered"))
        .await?;
    scope
        .until(&path_of(&late), |rule| rule["status"]["matchedPods"] == 1)
        .await
        .map(drop)
}

#[tokio::test]
async fn a_request_ends_with_its_pod_and_is_deleted_after_its_ttl() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("requests-end").await?;
    // Another client deletes the pod while its interceptor is active.
    let path = request(&scope, guarded("deleted"), json!({"ttlSecondsAfterFinished": 2})).await?;
    scope.until(&path, |it| is_active(it, GUARD)).await?;
    scope.delete(&scope.path("Pod", "deleted")).await?;
    scope.gone(&path).await?;

    // A pod that has completed needs no eviction.
    let path = request(&scope, guarded("done"), json!({})).await?;
    scope.until(&path, |it| is_active(it, GUARD)).await?;
    scope
        .patch(
            &scope.path("Pod", "done/status"),
            json!({"status": {"phase": "Succeeded"}}),
        )
        .await?;
    let request = scope.becomes(&path, "Evicted").await?;
    assert_eq!(condition(&request, "Evicted")?["reason"], "PodTerminal");
    scope.get(&scope.path("Pod", "done")).await.map(drop)
}

#[tokio::test]
async fn a_request_continues_until_its_last_requester_withdraws() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("requests-two").await?;
    let requesters = |names: &[&str]| json!({"requesters": names.iter().map(|name| json!({"name": name})).collect::<Vec<_>>()});
    let path = request(
        &scope,
        guarded("both"),
        requesters(&["one.example.com", "two.example.com"]),
    )
    .await?;
    let active = scope.until(&path, |it| is_active(it, GUARD)).await?;
    assert_eq!(targets(&active), [GUARD, "imperative-eviction.k8s.io"]);
    let left = scope
        .patch(&path, json!({"spec": requesters(&["two.example.com"])}))
        .await?;
    let seen = scope
        .until(&path, |it| {
            it["status"]["observedGeneration"] == left["metadata"]["generation"]
        })
        .await?;
    ensure!(!is_true(&seen, "Canceled") && is_active(&seen, GUARD), "{seen}");

    scope.patch(&path, json!({"spec": requesters(&[])})).await?;
    let canceled = scope.becomes(&path, "Canceled").await?;
    assert_eq!(condition(&canceled, "Canceled")?["reason"], "NoRequesters");
    assert_eq!(canceled["status"]["activeInterceptors"][0], Value::Null);
    scope.get(&scope.path("Pod", "both")).await?;
    // A canceled request cannot be revived.
    let again = json!({"spec": requesters(&["one.example.com"])});
    let status = scope
        .caller
        .patch(&path, MERGE_PATCH, &again)
        .await?
        .expect(422)?;
    assert_eq!(status["details"]["causes"][0]["reason"], "FieldValueForbidden");
    Ok(())
}

#[tokio::test]
async fn a_request_for_another_pod_than_it_names_is_canceled() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("requests-mistaken").await?;
    cluster.pod(&scope.name, "present").await?;
    for (number, name) in [(1, "present"), (2, "absent")] {
        let request = scope
            .create(eviction_request(&scope.name, name, &uid(0xd1a1, number)))
            .await?;
        let request = scope.becomes(&path_of(&request), "Canceled").await?;
        let canceled = condition(&request, "Canceled")?;
        assert_eq!(canceled["reason"], "ValidationFailed");
        ensure!(text(&canceled["message"])?.contains(name), "{canceled}");
    }
    scope.get(&scope.path("Pod", "present")).await.map(drop)
}

#[tokio::test]
async fn a_request_that_a_finalizer_holds_ends_with_its_pod() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("held-request").await?;
    let path = request(&scope, guarded("web"), json!({})).await?;
    scope
        .patch(
            &path,
            json!({"metadata": {"finalizers": ["test.example.com/keep"]}}),
        )
        .await?;
    scope.until(&path, |it| is_active(it, GUARD)).await?;
    scope.delete(&path).await?;
    scope.delete(&scope.path("Pod", "web")).await?;
    let ended = scope.becomes(&path, "Evicted").await?;
    ensure!(is_terminating(&ended), "{ended}");
    scope
        .patch(&path, json!({"metadata": {"finalizers": null}}))
        .await
        .map(drop)
}

#[tokio::test]
async fn a_misspelled_annotation_blocks_the_request_until_it_is_corrected() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("requests-typo").await?;
    let typo = "evictionrequest.coordination.k8s.io/interceptor";
    let path = request(&scope, pod("typo").annotation(typo, GUARD), json!({})).await?;
    scope
        .until(&path, |it| is_blocked_by(it, "InterceptorAnnotation"))
        .await?;
    let patch = json!({"metadata": {"annotations": {typo: null, INTERCEPTORS: format!(" {GUARD}\n")}}});
    scope.patch(&scope.path("Pod", "typo"), patch).await?;
    scope
        .until(&path, |it| is_active(it, GUARD) && !is_true(it, "Blocked"))
        .await
        .map(drop)
}

#[tokio::test]
async fn a_requester_escalates_past_interceptors_and_a_broken_budget() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("requests-escalate").await?;
    // An owner without a scale subresource makes the PDB fail its first sync.
    let owner = scope.create(object("ConfigMap", "owner")).await?;
    let held = pod("held")
        .owned_by(&owner)
        .intercepted_by("a.example.com b.example.com");
    let path = request(&scope, held, json!({})).await?;
    let running =
        json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
    scope.patch(&scope.path("Pod", "held/status"), running).await?;
    let budget = scope.create(pdb("held", "maxUnavailable", 1)).await?;
    scope.shows(&path_of(&budget), "SyncFailed").await?;

    scope.until(&path, |it| !targets(it).is_empty()).await?;
    let past = "2020-01-01T00:00:00Z";
    let report = json!({"status": {"evictionRequestCancellationPolicy": "Forbid", "conditions": [{
        "type": "InterceptorBlocked", "status": "True", "reason": "ReplacementNotReady", "message": "", "lastTransitionTime": past,
    }]}});
    scope
        .caller
        .patch(&format!("{path}/status"), STRATEGIC_PATCH, &report)
        .await?
        .expect(200)?;
    scope
        .until(&path, |it| is_blocked_by(it, "ReplacementNotReady"))
        .await?;

    let set = async |field: &str| {
        let patch = json!([{"op": "add", "path": format!("/spec/requesters/0/{field}"), "value": past}]);
        scope.caller.patch(&path, JSON_PATCH, &patch).await?.expect(200)
    };
    set("deadline").await?;
    scope
        .until(&path, |it| is_blocked_by(it, "BudgetNotComputable"))
        .await?;
    set("ignoreBudgetsAfter").await?;
    let ended = scope.becomes(&path, "Evicted").await?;
    assert_eq!(ended["status"]["activeInterceptors"][0], Value::Null);
    assert_eq!(
        ended["status"]["processedInterceptors"],
        json!(["a.example.com", "imperative-eviction.k8s.io"])
    );
    ensure!(condition(&ended, "InterceptorBlocked").is_err(), "{ended}");
    let warnings = format!("{}?fieldSelector=type=Warning", scope.path("Event", ""));
    scope.shows(&warnings, "InterceptorsSkipped").await?;
    scope.shows(&warnings, "BudgetsIgnored").await.map(drop)
}
