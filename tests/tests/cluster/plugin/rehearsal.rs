//! `doctor` finds the admission rules that would stop a surge, by dry runs that leave nothing behind.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use serde_json::{Value, json};

use crate::fixture::{Answer, Build as _, Cluster, TIMEOUT, Webhook, deployment, node, object, path_of};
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
        let is_own = |one: &&Value| one["status"] == "Skipped" || one["message"].to_string().contains(own);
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
