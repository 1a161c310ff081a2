//! Tests the drain options of a NodeMaintenance, and the fields of an EvictionRequest's `spec.requesters` that carry some of
//! them.

use super::versions::{EVACUATIONS, causes};
use super::*;

const NOON: &str = "2026-06-01T12:00:00Z";
pub(super) const MAINTENANCES: Sample = Sample::new(
    &crate::registry::nodemaintenance::REGISTRATION,
    "/apis/coordination.k8s.io/v1alpha3/nodemaintenances",
);

async fn patch(served: &Served, path: &str, spec: &Value, code: u16) -> Value {
    served
        .send(&format!("PATCH {path}"), &json!({"spec": spec}))
        .await
        .json(code)
        .await
}

fn fields(status: &Value) -> Vec<&str> {
    causes(status).into_iter().map(|(field, _)| field).collect()
}

fn options(seconds: i32, policy: &str) -> Value {
    json!({"unmanagedPods": policy, "emptyDirPods": policy, "gracePeriodSeconds": seconds, "entryTimeoutSeconds": seconds,
        "volumeDetachTimeoutSeconds": seconds, "ttlSecondsAfterComplete": seconds, "escalation": {
        "skipInterceptorsAfterSeconds": seconds, "ignoreBudgetsAfterSeconds": seconds, "ignoreTerminatingAfterSeconds": seconds}})
}

#[tokio::test]
async fn every_invalid_option_is_named_on_create_and_on_update() {
    let served = Served::new().await;
    let mut spec = options(-1, "block");
    spec["nodeSelector"] = served.create(&MAINTENANCES, 1).await["spec"]["nodeSelector"].take();
    spec["podSelector"] = json!({"matchExpressions": [{"key": "app", "operator": "In"}]});
    spec["daemonSetPods"] = json!("Skip");
    spec["completeOnUncordon"] = json!(true);
    spec["disposableVolumes"] = json!(["shop/*", "a/b/c"]);
    let expected = [
        "spec.podSelector.matchExpressions[0].values",
        "spec.daemonSetPods",
        "spec.unmanagedPods",
        "spec.emptyDirPods",
        "spec.disposableVolumes[1]",
        "spec.completeOnUncordon",
        "spec.gracePeriodSeconds",
        "spec.entryTimeoutSeconds",
        "spec.volumeDetachTimeoutSeconds",
        "spec.ttlSecondsAfterComplete",
        "spec.escalation.skipInterceptorsAfterSeconds",
        "spec.escalation.ignoreBudgetsAfterSeconds",
        "spec.escalation.ignoreTerminatingAfterSeconds",
    ];
    assert_eq!(
        fields(&patch(&served, &MAINTENANCES.item(1), &spec, 422).await),
        expected
    );
    let mut object = MAINTENANCES.object(2);
    object["spec"] = spec;
    let line = format!("POST {}", MAINTENANCES.path);
    assert_eq!(
        fields(&served.send(&line, &object).await.json(422).await),
        expected
    );
}

#[tokio::test]
async fn a_running_drain_keeps_its_pods_and_takes_other_changes() {
    let served = Served::new().await;
    served.create(&MAINTENANCES, 1).await;
    let path = MAINTENANCES.item(1);
    let term = json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["a"]}]});
    for spec in [
        json!({"stage": "Cordon", "nodeSelector": {"nodeSelectorTerms": [term]}, "completeOnUncordon": true}),
        json!({"stage": "Drain", "podSelector": {"matchLabels": {"app": "web"}}, "daemonSetPods": "Ignore"}),
        options(60, "Block"),
        options(0, "Evict"),
    ] {
        patch(&served, &path, &spec, 200).await;
    }
    let rejected = patch(
        &served,
        &path,
        &json!({"podSelector": null, "daemonSetPods": null}),
        422,
    )
    .await;
    assert_eq!(fields(&rejected), ["spec.podSelector", "spec.daemonSetPods"]);
}

#[tokio::test]
async fn writes_in_older_versions_keep_the_options() {
    let served = Served::new().await;
    let requesters = json!({"requesters": [
        {"name": "a.example.com", "gracePeriodSeconds": 0, "deadline": NOON, "ignoreBudgetsAfter": NOON}]});
    let older = |sample: Sample| sample.item(1).replace("v1alpha3", "v1alpha1");
    let evacuation = format!("{EVACUATIONS}/{}-web-1", (REQUESTS.name)(1));
    for (sample, spec, paths) in [
        (MAINTENANCES, options(0, "Block"), vec![older(MAINTENANCES)]),
        (REQUESTS, requesters, vec![older(REQUESTS), evacuation]),
    ] {
        served.create(&sample, 1).await;
        let before = patch(&served, &sample.item(1), &spec, 200).await;
        assert!(before["spec"].to_string().contains("gracePeriodSeconds"));
        for path in paths {
            let mut shown = served.get(&path).await.json(200).await;
            shown["metadata"]["annotations"] = json!({"through": path});
            served
                .send(&format!("PUT {path}?fieldValidation=Strict"), &shown)
                .await
                .json(200)
                .await;
            let after = served.get(&sample.item(1)).await.json(200).await;
            assert_eq!(after["spec"], before["spec"], "{path}");
        }
    }
}

#[tokio::test]
async fn a_deadline_lets_the_status_skip_forward_even_under_forbid() {
    let served = Served::new().await;
    served.create(&REQUESTS, 1).await;
    let path = REQUESTS.item(1);
    let names = ["a.io", "b.io", "c.io", "d.io"];
    let activate = async |processed: &[&str], active: &str, code| {
        let entries = names.map(|name| {
            let was_activated = name == active || processed.contains(&name);
            json!({"name": name, "activationTime": was_activated.then_some(NOON)})
        });
        let status = json!({"status": {"targetInterceptors": names.map(|name| json!({"name": name})), "interceptors": entries,
            "activeInterceptors": [active], "processedInterceptors": processed, "evictionRequestCancellationPolicy": "Forbid"}});
        served
            .send(&format!("PATCH {path}/status"), &status)
            .await
            .json(code)
            .await;
    };
    let request =
        async |entry: Value, code| patch(&served, &path, &json!({"requesters": [entry]}), code).await;
    activate(&[], "a.io", 200).await;
    request(json!({"name": "b.example.com", "deadline": NOON}), 422).await;
    let rejected = request(json!({"name": "a.example.com", "gracePeriodSeconds": -1}), 422).await;
    assert_eq!(fields(&rejected), ["spec.requesters[0].gracePeriodSeconds"]);
    request(
        json!({"name": "a.example.com", "deadline": "2026-06-01T12:00:11Z"}),
        200,
    )
    .await;
    activate(&["a.io"], "c.io", 422).await;
    request(json!({"name": "a.example.com", "deadline": NOON}), 200).await;
    activate(&["a.io"], "c.io", 200).await;
    activate(&["a.io", "c.io"], "b.io", 422).await;
    activate(&["a.io", "c.io"], "d.io", 200).await;
}
