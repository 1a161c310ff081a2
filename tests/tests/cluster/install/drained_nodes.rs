//! Where the chart's controllers run while another program drains nodes. Their pods are simulated.

use anyhow::{Context as _, Result, ensure};
use drydock_client::nodemaintenance::HELD_LABEL;
use drydock_tests::calls::MERGE_PATCH;
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{NAMESPACE, Part};
use serde_json::{Value, json};

use super::installer::{CORDONED, Installation, with_cluster};
use crate::fixture::{Build as _, TIMEOUT, is_terminating, is_true, name, node, object, page, path, path_of};

const CONTROLLER: &str = "drydock-controller";

fn controllers() -> String {
    format!(
        "{}?labelSelector=app.kubernetes.io/name%3D{CONTROLLER}",
        path("Pod", NAMESPACE, "")
    )
}

/// Waits until there are two controllers, and this holds for both.
async fn both(cluster: &Installation<'_>, holds: impl Fn(&Value) -> bool) -> Result<()> {
    let all_hold = |list: &Value| {
        let pods = list["items"].as_array().map_or_default(Vec::as_slice);
        pods.len() == 2 && pods.iter().all(|pod| !is_terminating(pod) && holds(pod))
    };
    cluster.until(&controllers(), all_hold).await.map(drop)
}

fn runs_on(node: &str) -> impl Fn(&Value) -> bool {
    move |pod| pod["spec"]["nodeName"] == node && is_true(pod, "Ready")
}

fn is_unschedulable(pod: &Value) -> bool {
    pod["status"]["conditions"][0]["reason"] == "Unschedulable"
}

/// Cordons the node, and evicts until it has no controller, as Cluster API and eksctl do.
async fn drain(cluster: &Installation<'_>, node: &str) -> Result<()> {
    cluster.set_unschedulable(node, true).await?;
    eventually("the node to be empty", TIMEOUT, async || {
        let mut pods = cluster.list(&controllers()).await?;
        let are_replaced = pods.len() == 2;
        pods.retain(|pod| pod["spec"]["nodeName"] == node);
        for pod in &pods {
            let eviction = format!("{}/{}/eviction", path("Pod", NAMESPACE, ""), name(pod));
            cluster
                .caller
                .post(&eviction, &json!({}).named(name(pod)))
                .await?;
        }
        Ok((are_replaced && pods.is_empty()).then_some(()))
    })
    .await
}

fn is_labeled(node: &Value) -> bool {
    node["metadata"]["labels"][CORDONED].is_string()
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn controllers_stay_off_a_drained_node_and_start_after_an_uncordon_or_under_maintenances() -> Result<()>
{
    with_cluster(async |cluster| {
        // No controller is ready, as when it has no server.
        cluster.drydock.stop_part(Part::Controller).await?;
        let manifests = page("deploy/base/drydock.yaml")?;
        let mut objects = manifests
            .split("\n---\n")
            .filter_map(|text| serde_saphyr::from_str::<Value>(text).ok());
        let deployment = objects.find(|it| it["kind"] == "Deployment" && name(it) == CONTROLLER);
        cluster
            .apply(deployment.context("the controller's Deployment")?)
            .await?;
        // An earlier release can have left its label on a node in service.
        let first = path_of(&cluster.add_node(node("first").label(CORDONED, "true")).await?);
        let installer = cluster.run("--certificates=external")?;
        both(cluster, runs_on("first")).await?;

        cluster.add_node(node("second")).await?;
        drain(cluster, "first").await?;
        both(cluster, runs_on("second")).await?;
        drain(cluster, "second").await?;
        both(cluster, is_unschedulable).await?;

        // With every node cordoned no installer runs either, until one returns.
        installer.stop().await?;
        cluster.set_unschedulable("second", false).await?;
        let installer = cluster.run("--certificates=external")?;
        both(cluster, runs_on("second")).await?;
        drain(cluster, "second").await?;
        both(cluster, is_unschedulable).await?;
        installer.stop().await?;

        let held = cluster.patch(&first, json!({}).label(HELD_LABEL, "true")).await?;
        ensure!(held["metadata"]["labels"][CORDONED] == "true", "{held}");
        both(cluster, runs_on("first")).await?;

        // The plain manifests have no installer, so the leader keeps the label too.
        cluster.drydock.start_part(Part::Controller).await?;
        for is_cordoned in [false, true] {
            cluster.set_unschedulable("second", is_cordoned).await?;
            cluster
                .until(&path("Node", "", "second"), |node| {
                    is_labeled(node) == is_cordoned
                })
                .await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_denied_label_holds_up_no_other_node_and_is_written_once_it_is_allowed() -> Result<()> {
    with_cluster(async |cluster| {
        cluster.drydock.stop_part(Part::Controller).await?;
        let [denied, other] = ["denied", "other"].map(|name| path("Node", "", name));
        for name in ["denied", "other"] {
            cluster.add_node(node(name)).await?;
        }
        let rule = json!({
            "apiGroups": [""], "apiVersions": ["v1"], "operations": ["UPDATE"], "resources": ["nodes"], "resourceNames": ["denied"],
        });
        let policy = object("ValidatingAdmissionPolicy", "no-label").spec(json!({
            "matchConstraints": {"resourceRules": [rule]},
            "validations": [{"expression": format!("!('{CORDONED}' in object.metadata.labels)")}],
        }));
        cluster.create(policy).await?;
        let binding = object("ValidatingAdmissionPolicyBinding", "no-label")
            .spec(json!({"policyName": "no-label", "validationActions": ["Deny"]}));
        let binding = path_of(&cluster.create(binding).await?);
        eventually("the policy", TIMEOUT, async || {
            let (dry_run, patch) = (format!("{denied}?dryRun=All"), json!({}).label(CORDONED, "true"));
            let response = cluster.caller.patch(&dry_run, MERGE_PATCH, &patch).await?;
            Ok((response.status == 422).then_some(()))
        })
        .await?;

        let installer = cluster.run("--certificates=external")?;
        // No later change of the node may repeat the write, so its taint has to be there first.
        cluster.set_unschedulable("denied", true).await?;
        cluster.until(&denied, |node| node["spec"]["taints"].to_string().contains("unschedulable")).await?;
        cluster.set_unschedulable("other", true).await?;
        cluster.until(&other, is_labeled).await?;
        ensure!(!is_labeled(&cluster.get(&denied).await?));
        cluster.delete(&binding).await?;
        cluster.until(&denied, is_labeled).await?;
        installer.stop().await.map(drop)
    })
    .await
}
