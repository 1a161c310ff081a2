//! The chart's admission policies. Their bindings are narrowed to one label here, so that no other test sees them.

use anyhow::{Context as _, Result, ensure};
use drydock_client::nodemaintenance::STATUS_ANNOTATION;
use drydock_machinery::interceptors::{Declarations, LIST_ANNOTATION, resolve};
use drydock_machinery::names::AllowedNames;
use drydock_tests::calls::{Caller, MERGE_PATCH, Response};
use drydock_tests::clients::eventually;
use serde_json::{Value, json};

use crate::fixture::{Cluster, TIMEOUT};

const ANNOTATIONS: &str = "drydock-interceptor-annotations";

/// Installs a copy of a policy for objects with the label `policy=NAME`.
async fn install(cluster: &Cluster, policy: &str, name: &str, action: &str) -> Result<()> {
    for document in include_str!("../../../../deploy/base/drydock.yaml").split("\n---\n") {
        if !document.contains(&format!("\n  name: {policy}\n")) {
            continue;
        }
        let mut object: Value = serde_saphyr::from_str(document)?;
        object["metadata"] = json!({"name": name});
        if object["kind"] == "ValidatingAdmissionPolicyBinding" {
            assert_eq!(
                object["spec"],
                json!({"policyName": policy, "validationActions": ["Warn"]})
            );
            object["spec"] = json!({
                "policyName": name, "validationActions": [action],
                "matchResources": {"objectSelector": {"matchLabels": {"policy": name}}},
            });
        }
        cluster.kubectl().apply(&object.to_string()).await?;
    }
    Ok(())
}

fn warnings(response: &Response) -> Result<String> {
    ensure!(response.status < 300, "{}", response.text());
    let all = response.headers.get_all("warning").iter();
    let all = all.map(|value| String::from_utf8_lossy(value.as_bytes()));
    Ok(all.filter(|text| text.contains("shipped-")).collect())
}

fn pod(policy: &str, annotations: &Value) -> Value {
    json!({
        "metadata": {"generateName": "w-", "labels": {"policy": policy}, "annotations": annotations},
        "spec": {"schedulerName": "nobody", "containers": [{"name": "main", "image": "main"}]},
    })
}

/// The warnings about a workload of each kind, with these annotations on itself and on its template.
async fn of_workloads(host: &Caller, name: &str, own: &Value, on_template: &Value) -> Result<Vec<String>> {
    let template = pod(name, on_template);
    let app = json!({"selector": {"matchLabels": {"policy": name}}, "template": template});
    let mut job = json!({"template": template});
    job["template"]["spec"]["restartPolicy"] = json!("Never");
    let mut found = Vec::new();
    for (group, resource, spec) in [
        ("api", "replicationcontrollers", &json!({"template": template})),
        ("apis/apps", "deployments", &app),
        ("apis/apps", "statefulsets", &app),
        ("apis/apps", "daemonsets", &app),
        ("apis/apps", "replicasets", &app),
        ("apis/batch", "jobs", &job),
        (
            "apis/batch",
            "cronjobs",
            &json!({"schedule": "@daily", "jobTemplate": {"spec": job}}),
        ),
    ] {
        let path = format!("/{group}/v1/namespaces/{name}/{resource}?dryRun=All");
        let object = json!({"metadata": pod(name, own)["metadata"], "spec": spec});
        found.push(warnings(&host.post(&path, &object).await?)?);
    }
    Ok(found)
}

#[tokio::test]
async fn the_policy_warns_about_the_annotations_that_the_parser_finds_faulty() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (host, name) = (cluster.host()?, cluster.namespace("shipped-warn").await?);
    install(&cluster, ANNOTATIONS, &name, "Warn").await?;
    let pods = format!("/api/v1/namespaces/{name}/pods?dryRun=All");
    let (good, bad) = (
        json!({LIST_ANNOTATION: "a.example.com"}),
        json!({LIST_ANNOTATION: "typo"}),
    );
    eventually("the policy to be in effect", TIMEOUT, async || {
        Ok(warnings(&host.post(&pods, &pod(&name, &bad)).await?)?
            .contains("typo")
            .then_some(()))
    })
    .await?;
    let forms: Vec<Value> = serde_json::from_str(include_str!(
        "../../../../drain/src/interceptors/typed_forms.json"
    ))?;
    for form in forms {
        let pod = pod(&name, &form["annotations"]);
        let parsed = resolve(&Declarations::of_pod(&pod), &[], &AllowedNames::default());
        let warned = warnings(&host.post(&pods, &pod).await?)?;
        let is_correct = parsed.warnings.is_empty() && parsed.unreadable.is_empty();
        assert_eq!(warned.is_empty(), is_correct, "{form}: {warned}");
        ensure!(!warned.contains("failed expression"), "{form}: {warned}");
    }
    for (count, extra, expected) in [
        (15, "i0.io", ""),
        (15, "other.io", "more than 15"),
        (1, "a.hook.drydock", "reserved"),
    ] {
        let list: Vec<String> = (0..count).map(|index| format!("i{index}.io")).collect();
        let annotations = json!({LIST_ANNOTATION: list.join(","), format!("evacuation.coordination.k8s.io/priority_{extra}"): "5"});
        let warned = warnings(&host.post(&pods, &pod(&name, &annotations)).await?)?;
        ensure!(
            warned.contains(expected) && warned.is_empty() == expected.is_empty(),
            "{extra}: {warned}"
        );
    }
    assert_eq!(of_workloads(&host, &name, &good, &good).await?.concat(), "");
    for (own, on_template, expected) in [
        (&Value::Null, &bad, "typo"),
        (&good, &Value::Null, "move it to the pod template"),
    ] {
        let warned = of_workloads(&host, &name, own, on_template).await?;
        ensure!(warned.iter().all(|text| text.contains(expected)), "{warned:?}");
    }
    let policy = format!("/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies/{name}");
    let checked = eventually("the type check", TIMEOUT, async || {
        let policy = host.get(&policy).await?.expect(200)?;
        Ok(policy["status"]["typeChecking"].is_object().then_some(policy))
    })
    .await?;
    assert_eq!(
        checked["status"]["typeChecking"]["expressionWarnings"],
        Value::Null
    );
    Ok(())
}

#[tokio::test]
async fn denial_blocks_new_faults_but_no_replacement_and_no_other_change() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (host, name) = (cluster.host()?, cluster.namespace("shipped-deny").await?);
    let pods = format!("/api/v1/namespaces/{name}/pods");
    let mut faulty = pod(&name, &json!({LIST_ANNOTATION: "typo"}));
    let existing = host.post(&pods, &faulty).await?.expect(201)?;
    let existing = format!(
        "{pods}/{}",
        existing["metadata"]["name"].as_str().context("a name")?
    );
    install(&cluster, ANNOTATIONS, &name, "Deny").await?;
    let dry_run = format!("{pods}?dryRun=All");
    eventually("the policy to be in effect", TIMEOUT, async || {
        host.post(&dry_run, &faulty).await?.expect(422).map(Some)
    })
    .await?;
    faulty["metadata"]["ownerReferences"] =
        json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "1", "controller": true}]);
    host.post(&dry_run, &faulty).await?.expect(201)?;
    for (key, value, status) in [
        ("other", "x", 200),
        (LIST_ANNOTATION, "worse", 422),
        (LIST_ANNOTATION, "a.io", 200),
    ] {
        let patch = json!({"metadata": {"annotations": {key: value}}});
        host.patch(&existing, MERGE_PATCH, &patch).await?.expect(status)?;
    }
    Ok(())
}

#[tokio::test]
async fn an_uncordon_that_would_be_reverted_gets_a_warning() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (host, name) = (cluster.host()?, "shipped-uncordon");
    install(&cluster, "drydock-uncordon", name, "Warn").await?;
    cluster
        .control_plane()
        .add_node(name, &[("policy", name)])
        .await?;
    let mut maintenance = drydock_tests::objects::idle_maintenance(name, name);
    maintenance["spec"]["nodeSelector"]["nodeSelectorTerms"] =
        json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [name]}]}]);
    maintenance["spec"]["stage"] = json!("Cordon");
    cluster.kubectl().apply(&maintenance.to_string()).await?;
    let node = format!("/api/v1/nodes/{name}?dryRun=All");
    let warned = async |patch: &Value| warnings(&host.patch(&node, MERGE_PATCH, patch).await?);
    let uncordon = json!({"spec": {"unschedulable": null}});
    eventually("a warning", TIMEOUT, async || {
        Ok(warned(&uncordon)
            .await?
            .contains("kubectl drydock complete shipped-uncordon")
            .then_some(()))
    })
    .await?;
    let release = json!({"metadata": {"annotations": {STATUS_ANNOTATION: null}}, "spec": uncordon["spec"]});
    assert_eq!(warned(&release).await?, "");
    assert_eq!(warned(&json!({"metadata": {"labels": {"a": "b"}}})).await?, "");
    maintenance["spec"]["completeOnUncordon"] = json!(true);
    cluster.kubectl().apply(&maintenance.to_string()).await?;
    eventually("no warning under completeOnUncordon", TIMEOUT, async || {
        Ok(warned(&uncordon).await?.is_empty().then_some(()))
    })
    .await?;
    for resource in ["nodemaintenances", "nodes"] {
        cluster.kubectl().ok(&["delete", resource, name]).await?;
    }
    Ok(())
}
