//! The service accounts have no right that they do not use: the rules of `deploy/rbac` against the audit log of the host, while a
//! maintenance, requests and an interceptor make the programs do everything they do.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::NAMESPACE;
use serde_json::{Value, json};

use crate::bridge::{bridged_scope, evict_annotated_pod};
use crate::fixture::{
    Build as _, Cluster, GUARD, eviction_request, interceptor, node, object, path_of, pod, requests_of, uid,
    workload,
};

const NAME: &str = "least-privilege";
/// The prefix of the UIDs of this file.
const UIDS: u16 = 0x4a51;
const TIMEOUT: Duration = Duration::from_mins(3);

/// Rights that the log of this host cannot show, and why they are granted. Written `VERB GROUP/RESOURCE`.
const UNSEEN: [(&str, &str); 26] = [
    (
        "patch policy/poddisruptionbudgets/status",
        "only before a hook's call or Job",
    ),
    ("get /persistentvolumes", "only for Drydock's own pods"),
    (
        "create coordination.k8s.io/evictionrequests",
        "drydock-apiserver reviews it for an apply that creates, which the log calls a patch",
    ),
    (
        "coordinate coordination.k8s.io/evictionrequests",
        "drydock-apiserver reviews it",
    ),
    (
        "intercept coordination.k8s.io/evictioninterceptors",
        "drydock-apiserver reviews it",
    ),
    ("get coordination.k8s.io/evictionrequests", "after a conflict"),
    (
        "create events.k8s.io/events",
        "drydock-apiserver records them about policies that it cannot compile",
    ),
    (
        "list admissionregistration.k8s.io/mutatingadmissionpolicies",
        "hosts without streaming lists",
    ),
    (
        "list admissionregistration.k8s.io/mutatingadmissionpolicybindings",
        "hosts without streaming lists",
    ),
    (
        "list admissionregistration.k8s.io/validatingadmissionpolicies",
        "hosts without streaming lists",
    ),
    (
        "list admissionregistration.k8s.io/validatingadmissionpolicybindings",
        "hosts without streaming lists",
    ),
    ("list /persistentvolumeclaims", "hosts without streaming lists"),
    (
        "list storage.k8s.io/volumeattachments",
        "hosts without streaming lists",
    ),
    ("get karpenter.sh/nodeclaims", "only for nodes of Karpenter"),
    ("get scheduling.k8s.io/podgroups", "only for pods of a group"),
    (
        "list coordination.k8s.io/evictionhooks",
        "hosts without streaming lists",
    ),
    (
        "get coordination.k8s.io/evictionhooks",
        "before the pods of a deleted hook are released",
    ),
    ("list /services", "hosts without streaming lists"),
    ("list /nodes", "hosts without streaming lists"),
    ("list /namespaces", "hosts without streaming lists"),
    (
        "list admissionregistration.k8s.io/mutatingwebhookconfigurations",
        "hosts without streaming lists",
    ),
    (
        "list admissionregistration.k8s.io/validatingwebhookconfigurations",
        "hosts without streaming lists",
    ),
    (
        "list policy/poddisruptionbudgets",
        "hosts without streaming lists",
    ),
    (
        "list coordination.k8s.io/evictionrequests",
        "hosts without streaming lists",
    ),
    (
        "list coordination.k8s.io/nodemaintenances",
        "hosts without streaming lists",
    ),
    (
        "list coordination.k8s.io/evictioninterceptors",
        "hosts without streaming lists",
    ),
];

fn texts(value: &Value) -> impl Iterator<Item = &str> {
    value.as_array().into_iter().flatten().filter_map(Value::as_str)
}

/// What a role grants, as `VERB GROUP/RESOURCE`.
async fn granted(cluster: &Cluster, role: &[&str]) -> Result<BTreeSet<String>> {
    let text = cluster
        .kubectl()
        .ok(&[&["get"], role, &["-o", "json"]].concat())
        .await?;
    let role: Value = serde_json::from_str(&text)?;
    let mut granted = BTreeSet::new();
    for rule in role["rules"].as_array().context("rules")? {
        for group in texts(&rule["apiGroups"]) {
            for resource in texts(&rule["resources"]) {
                granted.extend(texts(&rule["verbs"]).map(|verb| format!("{verb} {group}/{resource}")));
            }
        }
    }
    ensure!(!granted.is_empty(), "{text}");
    Ok(granted)
}

/// What an account has called.
fn used(cluster: &Cluster, account: &str) -> Result<BTreeSet<String>> {
    let user = format!("system:serviceaccount:{NAMESPACE}:{account}");
    let log = std::fs::read_to_string(cluster.control_plane().audit_log()).context("the audit log")?;
    let mut used = BTreeSet::new();
    // The last line may be incomplete.
    for event in log
        .lines()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
    {
        if event["user"]["username"] != *user {
            continue;
        }
        let object = &event["objectRef"];
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let subresource = match text(&object["subresource"]).as_str() {
            "" => String::new(),
            subresource => format!("/{subresource}"),
        };
        used.insert(format!(
            "{} {}/{}{subresource}",
            text(&event["verb"]),
            text(&object["apiGroup"]),
            text(&object["resource"]),
        ));
    }
    Ok(used)
}

async fn every_right_is_used(cluster: &Cluster, account: &str, roles: &[&[&str]]) -> Result<()> {
    let mut expected = BTreeSet::new();
    for role in roles {
        expected.extend(granted(cluster, role).await?);
    }
    for (right, _) in UNSEEN {
        expected.remove(right);
    }
    if !cluster.serves_mutating_policies().await? {
        expected
            .retain(|right| !right.starts_with("watch admissionregistration.k8s.io/mutatingadmissionpolic"));
    }
    eventually(&format!("{account} to use its rights"), TIMEOUT, async || {
        let unused: Vec<_> = expected.difference(&used(cluster, account)?).cloned().collect();
        ensure!(unused.is_empty(), "unused rights of {account}: {unused:?}");
        Ok(Some(()))
    })
    .await
}

/// Makes the programs do what they do.
async fn act(cluster: &Cluster) -> Result<()> {
    let (scope, host, namespace) = (cluster.scope(NAME).await?, cluster.host()?, NAME);
    scope.add_node(node(NAME)).await?;
    scope.create(workload("DaemonSet", NAME, 0)).await?;
    scope.create(pod("plain")).await?;
    scope.ready_pods(2).await?;
    let never = json!({ "matchConditions": [{ "name": "none", "expression": "pod.metadata.name == 'x'" }] });
    scope
        .create(interceptor("least-privilege.example.com", NAME).spec(never))
        .await?;
    let hook = json!({"podSelector": {"matchLabels": {"app": "none"}}, "timeoutSeconds": 1, "wait": {}});
    scope.create(object("EvictionHook", NAME).spec(hook)).await?;
    // A request for a pod that does not exist ends, and is deleted at once.
    let absent = eviction_request(namespace, "absent", &uid(UIDS, 1));
    scope
        .create(absent.spec(json!({ "ttlSecondsAfterFinished": 0 })))
        .await?;
    // A requester that bypasses PDBs has the pod deleted.
    let forced = scope.create(pod("forced").unscheduled()).await?;
    let requester = json!({ "name": "suite.example.com", "ignoreBudgetsAfter": "2020-01-01T00:00:00Z" });
    let id = forced["metadata"]["uid"].as_str().context("a UID")?;
    let request = eviction_request(namespace, "forced", id).spec(json!({ "requesters": [requester] }));
    scope.create(request).await?;
    // The labels of a pod are copied to its request.
    let labeled = scope
        .create(pod("labeled").unscheduled().intercepted_by(GUARD))
        .await?;
    scope.request_eviction(&labeled).await?;
    scope
        .patch(&path_of(&labeled), json!({}).label("late", "yes"))
        .await?;
    // Requests of the older version name an existing pod.
    let old = json!({
        "metadata": { "name": uid(UIDS, 3) },
        "spec": {
            "target": { "podRef": { "name": "absent", "uid": uid(UIDS, 3) } },
            "requesters": [{ "name": "drainer.example.com" }],
        },
    });
    let path = format!("/apis/coordination.k8s.io/v1alpha1/namespaces/{namespace}/evictionrequests");
    host.post(&path, &old).await?.expect(404)?;
    // The server looks for a namespace that it does not know.
    let nowhere = eviction_request("least-privilege-nowhere", "absent", &uid(UIDS, 2));
    host.post(&requests_of("least-privilege-nowhere"), &nowhere)
        .await?
        .expect(404)?;
    // The bridge annotates a pod whose eviction waits for an interceptor.
    evict_annotated_pod(&bridged_scope(cluster, "least-privilege-bridge").await?).await?;
    let drain = scope.drain(json!({ "ttlSecondsAfterComplete": 0 })).await?;
    scope.becomes(&drain, "Drained").await?;
    scope
        .patch(&drain, json!({ "spec": { "stage": "Complete" } }))
        .await
        .map(drop)
}

#[tokio::test]
async fn the_service_accounts_have_no_right_that_they_do_not_use() -> Result<()> {
    let cluster = Cluster::shared().await?;
    act(&cluster).await?;
    every_right_is_used(
        &cluster,
        "drydock-apiserver",
        &[&["clusterrole", "drydock-apiserver"]],
    )
    .await?;
    let election = ["role", "drydock-controller-leader-election", "-n", NAMESPACE];
    every_right_is_used(
        &cluster,
        "drydock-controller",
        &[
            &["clusterrole", "drydock-controller"],
            &["clusterrole", "drydock-controller-bridge"],
            &election,
        ],
    )
    .await
}
