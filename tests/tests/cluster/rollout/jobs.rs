//! The CronJob of the guide for users of system-upgrade-controller.

use anyhow::{Result, ensure};
use drydock_client::nodemaintenance::RESTORED_ANNOTATION;
use drydock_client::noderollout::UID_LABEL;
use drydock_tests::calls::MERGE_PATCH;
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{NAMESPACE, Options};
use drydock_tests::manual::block;
use serde_json::{Value, json};

use super::operator::{add_node, start};

use crate::bridge::{bridged_scope, evict};
use crate::fixture::{
    Build as _, Cluster, Scope, TIMEOUT, is_blocked_by, name, object, path_of, pod, request_of,
};

/// A scope with one node, the guide's CronJob, and the controller's permission for Jobs.
async fn prepare(cluster: &Cluster, name: &str) -> Result<Scope> {
    equip(cluster, cluster.scope(name).await?).await
}

async fn equip(cluster: &Cluster, scope: Scope) -> Result<Scope> {
    let name = &scope.name;
    add_node(&scope, &format!("{name}-0"), &[]).await?;
    let cron_job = block("docs/guides/from-other-tools.md", "cronjob")?;
    let cron_job = cron_job.replace("namespace: ops", &format!("namespace: {name}"));
    let applied = cluster
        .kubectl()
        .run_with_input(&["apply", "-f", "-"], &cron_job)
        .await?;
    ensure!(applied.status.success(), "{applied:?}");
    let binding = object("RoleBinding", "drydock-rollout-jobs").with(json!({
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "drydock-rollout-jobs"},
        "subjects": [{"kind": "ServiceAccount", "name": "drydock-controller", "namespace": NAMESPACE}],
    }));
    scope.create(binding).await?;
    Ok(scope)
}

async fn start_jobs(scope: &Scope) -> Result<String> {
    let action = json!({"job": {"namespace": scope.name, "fromCronJob": "patch-node"}});
    Ok(path_of(
        &start(scope, &scope.name, json!({"action": action})).await?,
    ))
}

/// Keeps kwok from completing the pods of the scope. Returns the paths of the policy and its binding.
async fn keep_pods_pending(scope: &Scope) -> Result<Vec<String>> {
    let rule = json!({"apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods/status"], "operations": ["UPDATE"]});
    let policy = object("ValidatingAdmissionPolicy", &scope.name).spec(json!({
        "matchConstraints": {"resourceRules": [rule], "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": scope.name}}},
        "validations": [{"expression": "request.options.?fieldManager.orValue('') == 'test'"}],
    }));
    let binding = object("ValidatingAdmissionPolicyBinding", &scope.name)
        .spec(json!({"policyName": scope.name, "validationActions": ["Deny"]}));
    let paths = vec![
        path_of(&scope.create(policy).await?),
        path_of(&scope.create(binding).await?),
    ];
    let probe = path_of(&scope.create(pod("probe").unscheduled()).await?);
    eventually("the policy", TIMEOUT, async || {
        let patch = json!({"status": {"message": "probe"}});
        let response = scope
            .caller
            .patch(&format!("{probe}/status"), MERGE_PATCH, &patch)
            .await?;
        Ok((response.status == 422).then_some(()))
    })
    .await?;
    scope.delete_and_wait(&probe).await?;
    Ok(paths)
}

#[tokio::test]
async fn an_upgrade_that_kills_its_own_pod_completes() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = prepare(&cluster, "self-restart").await?;
    let policy = keep_pods_pending(&scope).await?;
    let rollout = start_jobs(&scope).await?;
    for phase in ["Failed", "Succeeded"] {
        let pending = format!("{}?fieldSelector=status.phase%3DPending", scope.path("Pod", ""));
        let pods = scope.until(&pending, |list| list["items"][0].is_object()).await?;
        let pod = scope.path("Pod", name(&pods["items"][0]));
        scope
            .patch(
                &format!("{pod}/status?fieldManager=test"),
                json!({"status": {"phase": phase}}),
            )
            .await?;
    }
    let complete = scope.becomes(&rollout, "Complete").await?;
    ensure!(complete["status"]["counts"]["done"] == 1, "{complete}");
    for path in policy {
        scope.delete(&path).await?;
    }
    scope.remove().await
}

/// Waits for the Job's pod, other than the one with this UID, and returns it.
async fn pending_pod(scope: &Scope, earlier: &Value) -> Result<Value> {
    let pods = format!("{}?labelSelector={UID_LABEL}", scope.path("Pod", ""));
    let is_new =
        |list: &Value| list["items"][0].is_object() && list["items"][0]["metadata"]["uid"] != *earlier;
    Ok(scope.until(&pods, is_new).await?["items"][0].take())
}

#[tokio::test]
async fn a_job_waits_while_its_node_has_another_pod_and_is_withdrawn_even_after_a_restore() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = prepare(&cluster, "withdrawn-job").await?;
    let suspended = json!({"spec": {"jobTemplate": {"spec": {"suspend": true}}}});
    scope
        .patch(&scope.path("CronJob", "patch-node"), suspended)
        .await?;
    let policy = keep_pods_pending(&scope).await?;
    let rollout = start_jobs(&scope).await?;
    let first = pending_pod(&scope, &Value::Null).await?;
    let jobs = scope.path("Job", "");
    let has_no_job = |list: &Value| list["items"][0].is_null();

    // As `kubectl debug node` does. The finalizer keeps the pod on the node, whatever the drain does about it.
    let debug =
        json!({"metadata": {"finalizers": ["example.com/debug"]}, "spec": {"nodeName": "withdrawn-job-0"}});
    let debug = path_of(&scope.create(pod("debug").with(debug)).await?);
    scope.until(&jobs, has_no_job).await?;
    scope.delete(&debug).await?;
    scope
        .patch(&debug, json!({"metadata": {"finalizers": null}}))
        .await?;
    pending_pod(&scope, &first["metadata"]["uid"]).await?;
    let entry = scope.get(&rollout).await?["status"]["nodes"][0].take();
    ensure!(
        entry["phase"] == "Acting" && entry["actionStartTime"].is_null(),
        "{entry}"
    );

    let restored = json!({"metadata": {"annotations": {RESTORED_ANNOTATION: "2026-01-01T00:00:00Z"}}});
    scope.patch(&rollout, restored).await?;
    scope.until(&rollout, |it| is_blocked_by(it, "Restored")).await?;
    let maintenance = scope.path(
        "NodeMaintenance",
        entry["maintenance"].as_str().unwrap_or_default(),
    );
    scope
        .patch(&maintenance, json!({"spec": {"stage": "Complete"}}))
        .await?;
    scope.until(&jobs, has_no_job).await?;
    for path in policy {
        scope.delete(&path).await?;
    }
    scope.remove().await
}

#[tokio::test]
async fn the_bridge_spares_a_working_pod_and_its_deletion_fails_the_node() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = equip(&cluster, bridged_scope(&cluster, "evicted-job").await?).await?;
    let policy = keep_pods_pending(&scope).await?;
    let rollout = start_jobs(&scope).await?;
    let pod = pending_pod(&scope, &Value::Null).await?;
    let path = scope.path("Pod", name(&pod));
    let status = format!("{path}/status?fieldManager=test");
    scope
        .patch(&status, json!({"status": {"phase": "Running"}}))
        .await?;
    scope
        .until(&rollout, |it| {
            it["status"]["nodes"][0]["actionStartTime"].is_string()
        })
        .await?;
    let rejection = evict(&scope, name(&pod)).await?.expect(429)?;
    ensure!(rejection.to_string().contains("NodeRollout"), "{rejection}");
    scope.caller.get(&request_of(&pod)).await?.expect(404)?;

    // As `kubectl drain --disable-eviction` does.
    scope.delete(&path).await?;
    scope
        .until(&rollout, |it| it["status"]["nodes"][0]["reason"] == "JobFailed")
        .await?;
    scope
        .until(&scope.path("Job", ""), |list| list["items"][0].is_null())
        .await?;
    ensure!(scope.cordoned().await?.len() == 1);
    for path in policy {
        scope.delete(&path).await?;
    }
    scope.remove().await
}

#[tokio::test]
async fn a_rejected_pod_is_reported_and_pod_security_drains_no_node() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = prepare(&cluster, "rejected-pod").await?;
    let namespace = scope.path("Namespace", &scope.name);
    let levels = |enforce: &str, warn: Option<&str>| {
        let labels =
            json!({"pod-security.kubernetes.io/enforce": enforce, "pod-security.kubernetes.io/warn": warn});
        json!({"metadata": {"labels": labels}})
    };
    scope.patch(&namespace, levels("baseline", None)).await?;
    let account = json!({"spec": {"jobTemplate": {"spec": {"template": {"spec": {"serviceAccountName": "upgrader"}}}}}});
    scope.patch(&scope.path("CronJob", "patch-node"), account).await?;
    let rollout = start_jobs(&scope).await?;
    let says = |words: &'static str| {
        move |it: &Value| is_blocked_by(it, "JobTemplate") && it["status"].to_string().contains(words)
    };
    scope.until(&rollout, says("would violate PodSecurity")).await?;
    ensure!(scope.cordoned().await?.is_empty());

    // Without a warning about the Job, only the pod shows it. Its account is looked up first.
    scope
        .patch(&namespace, levels("baseline", Some("privileged")))
        .await?;
    scope
        .until(&rollout, says("error looking up service account"))
        .await?;
    scope.create(object("ServiceAccount", "upgrader")).await?;
    scope.until(&rollout, says("violates PodSecurity")).await?;
    ensure!(scope.cordoned().await?.is_empty());

    // A warning at a level that is not enforced blocks nothing.
    scope
        .patch(&namespace, levels("privileged", Some("restricted")))
        .await?;
    scope.becomes(&rollout, "Complete").await?;
    scope.remove().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn pod_security_by_the_default_of_the_cluster_drains_no_node() -> Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    let plugin = json!({"name": "PodSecurity", "configuration": {
        "apiVersion": "pod-security.admission.config.k8s.io/v1", "kind": "PodSecurityConfiguration",
        "defaults": {"enforce": "baseline", "warn": "restricted"},
    }});
    let admission = json!({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "AdmissionConfiguration", "plugins": [plugin]});
    std::fs::write(&file, admission.to_string())?;
    let cluster = Cluster::start(Options {
        apiserver_flags: vec![format!(
            "--admission-control-config-file={}",
            file.path().display()
        )],
        ..Options::default()
    })
    .await?;
    let scope = prepare(&cluster, "default-level").await?;
    let rollout = start_jobs(&scope).await?;
    let blocked = scope
        .until(&rollout, |it| {
            it["status"].to_string().contains("violates PodSecurity")
        })
        .await?;
    ensure!(
        is_blocked_by(&blocked, "JobTemplate") && blocked["status"]["nodes"].is_null(),
        "{blocked}"
    );
    let level = json!({}).label("pod-security.kubernetes.io/enforce", "privileged");
    scope.patch(&scope.path("Namespace", &scope.name), level).await?;
    scope.becomes(&rollout, "Complete").await.map(drop)
}
