//! `doctor` finds the admission rules that would stop a surge, by dry runs that leave nothing behind.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{NAMESPACE, Options};
use serde_json::{Value, json};

use crate::bridge::{BRIDGED, bridged_scope};
use crate::fixture::{
    Answer, Build as _, Cluster, TIMEOUT, Webhook, deployment, node, object, path, path_of,
};
use crate::plugin::Plugin;

const CONTROLLER: &str = "system:serviceaccount:drydock-system:drydock-controller";

#[tokio::test]
async fn doctor_names_what_denies_each_write_of_a_surge() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let (plugin, scope) = (Plugin::new(&cluster).await?, cluster.scope("rehearsal").await?);
    let own = scope.name.as_str();
    scope.add_node(node(own)).await?;
    let opt_in = json!({"metadata": {"annotations": {"evictionrequest.coordination.k8s.io/surge": "true"}}});
    scope.create(deployment("web", 1).with(opt_in)).await?;
    let before = scope.ready_pods(1).await?;
    // Other tests share the cluster, and may have denials of their own.
    let findings = async |flags: &str| -> Result<Vec<Value>> {
        let output = plugin.command(&format!("doctor -o json{flags}")).output().await?;
        let report: Value = serde_json::from_slice(&output.stdout)?;
        let all = report["findings"].as_array().into_iter().flatten();
        let is_own = |one: &&Value| !flags.is_empty() || one["message"].to_string().contains(own);
        Ok(all
            .filter(|one| one["check"] == "Rehearsal")
            .filter(is_own)
            .cloned()
            .collect())
    };
    let shows = async |causes: &[&str]| {
        eventually("the findings of the rehearsal", TIMEOUT, async || {
            let found = findings("").await?;
            let names = |(one, cause): (&Value, &&str)| {
                one["status"] == "Warning" && one["message"].to_string().contains(cause)
            };
            ensure!(
                found.len() == causes.len() && found.iter().zip(causes).all(names),
                "{found:#?}"
            );
            Ok(Some(()))
        })
        .await
    };

    let rule =
        json!({"apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["pods"]});
    let frozen = "object.metadata.ownerReferences == oldObject.metadata.ownerReferences";
    let policy = object("ValidatingAdmissionPolicy", own).spec(json!({
        "matchConstraints": {"resourceRules": [rule], "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": own}}},
        "validations": [{"expression": frozen, "message": "owners are frozen"}],
    }));
    let policy = path_of(&cluster.create(policy).await?);
    let binding = object("ValidatingAdmissionPolicyBinding", own)
        .spec(json!({"policyName": own, "validationActions": ["Deny"]}));
    let binding = path_of(&cluster.create(binding).await?);
    let webhook = Webhook::start_for_requests(&cluster, own, Answer::Fail).await?;
    let label = format!("label namespace {own} pod-security.kubernetes.io/enforce");
    plugin.kubectl_ends(&format!("{label}=restricted"), 0).await?;
    shows(&[
        "failed calling webhook",
        "owners are frozen",
        "violates PodSecurity",
    ])
    .await?;
    for flags in [" --no-rehearsal", " --as=plugin-operator"] {
        let found = findings(flags).await?;
        ensure!(found.len() == 1 && found[0]["status"] == "Skipped", "{found:#?}");
    }

    webhook.answer(Answer::Allow);
    let exempting = json!({"spec": {"validations": [{"expression": format!("request.userInfo.username == '{CONTROLLER}' || {frozen}")}]}});
    cluster.patch(&policy, exempting).await?;
    plugin.kubectl_ends(&format!("{label}-"), 0).await?;
    shows(&[]).await?;

    let versions = |pods: &[Value]| -> Vec<Value> {
        pods.iter()
            .map(|pod| pod["metadata"]["resourceVersion"].clone())
            .collect()
    };
    assert_eq!(versions(&scope.pods().await?), versions(&before));
    ensure!(scope.list(&scope.path("EvictionRequest", "")).await?.is_empty());
    webhook.remove(&cluster).await?;
    for path in [binding, policy] {
        cluster.delete(&path).await?;
    }
    scope.remove().await
}

/// Denies the creation of these resources in a namespace, unless `expression` is true. The policy is named after `message`.
async fn deny(
    cluster: &Cluster,
    namespace: &str,
    resource: &str,
    expression: &str,
    message: &str,
) -> Result<()> {
    let rule = json!({
        "apiGroups": ["*"], "apiVersions": ["*"], "operations": ["CREATE"], "resources": [resource], "scope": "Namespaced",
    });
    let selector = json!({"matchLabels": {"kubernetes.io/metadata.name": namespace}});
    let policy = object("ValidatingAdmissionPolicy", message).spec(json!({
        "matchConstraints": {"resourceRules": [rule], "namespaceSelector": selector},
        "validations": [{"expression": expression, "message": message}],
    }));
    cluster.create(policy).await?;
    let binding = json!({"policyName": message, "validationActions": ["Deny"]});
    cluster
        .create(object("ValidatingAdmissionPolicyBinding", message).spec(binding))
        .await
        .map(drop)
}

/// Waits until the findings of a check, with their fixes, have all of the phrases `with` and none of `without`.
async fn finds(plugin: &Plugin, flags: &str, check: &str, with: &[&str], without: &[&str]) -> Result<()> {
    eventually("the findings of doctor", TIMEOUT, async || {
        let output = plugin.command(&format!("doctor -o json{flags}")).output().await?;
        let report: Value = serde_json::from_slice(&output.stdout)?;
        let all = report["findings"].as_array().into_iter().flatten();
        let text: String = all
            .filter(|one| one["check"] == check)
            .map(Value::to_string)
            .collect();
        let has = |phrase: &&str| text.contains(phrase);
        ensure!(with.iter().all(has) && !without.iter().any(has), "{text}");
        ensure!(!String::from_utf8_lossy(&output.stderr).contains("probe"));
        Ok(Some(()))
    })
    .await
}

/// A new cluster with Drydock's workloads, whose pods are simulated: the programs still run as processes.
async fn with_workloads() -> Result<(Cluster, Plugin)> {
    let cluster = Cluster::start(Options::default()).await?;
    cluster.control_plane().add_node("a", &[]).await?;
    let plugin = Plugin::with(cluster.kubectl()).await?;
    let deploy = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy");
    let bridge =
        r#"[{"op": "add", "path": "/spec/template/spec/containers/0/args/-", "value": "--eviction-bridge"}]"#;
    for line in [
        format!("apply -f {deploy}/apiserver/statefulset.yaml -f {deploy}/controller/deployment.yaml"),
        format!("-n {NAMESPACE} patch deployment drydock-controller --type=json -p '{bridge}'"),
    ] {
        plugin.kubectl_ends(&line, 0).await?;
    }
    Ok((cluster, plugin))
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn doctor_tries_its_own_pods_and_every_workload_as_far_as_the_user_may() -> Result<()> {
    let (cluster, plugin) = with_workloads().await?;
    let scope = cluster.scope("shop").await?;
    scope.add_node(node("shop")).await?;
    let opt_in = json!({"metadata": {"annotations": {"evictionrequest.coordination.k8s.io/surge": "true"}}});
    for app in ["first", "second"] {
        scope.create(deployment(app, 1).with(opt_in.clone())).await?;
    }
    finds(
        &plugin,
        "",
        "Rehearsal",
        &["2 replacement pods, and 2 pods of"],
        &["Warning", "Skipped"],
    )
    .await?;

    let webhook = Webhook::start(&cluster, "shop", Answer::Hang).await?;
    finds(
        &plugin,
        "",
        "Rehearsal",
        &["no pod can be evicted", "Repair"],
        &[],
    )
    .await?;
    webhook.answer(Answer::Deny);
    finds(&plugin, "", "Rehearsal", &[], &["Warning"]).await?;

    let has_limit = "object.spec.containers.all(one, 'cpu' in one.resources.limits)";
    deny(&cluster, NAMESPACE, "pods", has_limit, "no-limit").await?;
    deny(
        &cluster,
        "shop",
        "pods",
        "object.metadata.labels.app == 'first'",
        "not-first",
    )
    .await?;
    deny(&cluster, "shop", "evictionrequests", "false", "no-requests").await?;
    let values = [
        "apiserver.resources.limits.cpu",
        "controller.resources.limits.cpu",
    ];
    let found = [
        values[0],
        values[1],
        "no-limit",
        "Affected: shop/deployment/second. Cause",
    ];
    finds(&plugin, "", "Rehearsal", &found, &[]).await?;
    let set = format!("-n {NAMESPACE} set resources statefulset/drydock-apiserver --limits=cpu=2");
    plugin.kubectl_ends(&set, 0).await?;
    finds(&plugin, "", "Rehearsal", &[values[1]], &[values[0]]).await?;

    let reads = json!({"rules": [{"apiGroups": ["*"], "resources": ["*"], "verbs": ["get", "list"]}]});
    cluster
        .create(object("ClusterRole", "reader").with(reads))
        .await?;
    for line in [
        "create clusterrolebinding reader --clusterrole=reader --user=pat".to_owned(),
        format!("-n {NAMESPACE} create rolebinding admin --clusterrole=admin --user=pat"),
    ] {
        plugin.kubectl_ends(&line, 0).await?;
    }
    let found = [
        "no-requests",
        "may not impersonate the service account kube-system/replicaset-controller",
    ];
    finds(&plugin, " --as=pat", "Rehearsal", &found, &["not-first"]).await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn doctor_tests_the_bridge_although_others_deny_its_probe() -> Result<()> {
    const REACHED: &[&str] = &["kube-apiserver reaches the webhook"];
    let (cluster, plugin) = with_workloads().await?;
    bridged_scope(&cluster, "shop").await?;
    let label = async |words: &str| plugin.kubectl_ends(&format!("label namespace {words}"), 0).await;
    label(&format!("default {BRIDGED}=yes")).await?;
    deny(&cluster, "default", "*/*", "false", "not-here").await?;
    let denied = async |namespace: &str, words: &str| {
        let path = format!("{}/eviction?dryRun=All", path("Pod", namespace, "absent"));
        eventually(words, TIMEOUT, async || {
            let response = cluster.host()?.post(&path, &json!({}).named("absent")).await?;
            Ok(response.text().contains(words).then_some(()))
        })
        .await
    };
    denied("default", "not-here").await?;
    finds(&plugin, "", "Bridge", REACHED, &[]).await?;

    // kube-apiserver returns whichever denial comes first, so one run could pass by chance.
    let _webhook = Webhook::start(&cluster, "shop", Answer::Deny).await?;
    denied("shop", "not today").await?;
    for _ in 0..8 {
        let output = plugin.command("doctor -o wide --no-rehearsal").output().await?;
        let text = String::from_utf8_lossy(&output.stdout);
        ensure!(text.contains(REACHED[0]), "{text}");
    }

    label(&format!("shop {BRIDGED}-")).await?;
    finds(
        &plugin,
        "",
        "Bridge",
        &["could not be tested", "not-here"],
        &["Failed", "NotChecked"],
    )
    .await?;

    let broken =
        r#"[{"op": "replace", "path": "/webhooks/0/clientConfig/service/name", "value": "nothing"}]"#;
    let patch =
        format!("patch validatingwebhookconfiguration drydock-eviction-bridge --type=json -p '{broken}'");
    plugin.kubectl_ends(&patch, 0).await?;
    label(&format!("kube-public {BRIDGED}=yes")).await?;
    finds(
        &plugin,
        "",
        "Bridge",
        &["Failed", "did not reach the webhook"],
        &[],
    )
    .await
}
