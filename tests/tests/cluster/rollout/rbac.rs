//! What the server lets a node agent, the controller of rollouts and their operators write.

use anyhow::{Result, ensure};
use drydock_client::nodeagent::{SHUTDOWN_ANNOTATION, STATIC_POD_INTERCEPTOR};
use drydock_client::noderollout::{JOB_ANNOTATION, REBOOT_ANNOTATION, UID_LABEL};
use drydock_machinery::rollout::selector_of;
use drydock_tests::calls::{Caller, MERGE_PATCH, Response};
use drydock_tests::clients::{Protocol, eventually};
use drydock_tests::cluster::NAMESPACE;
use drydock_tests::objects::paused_rollout;
use serde_json::{Value, json};

use crate::fixture::{Cluster, ROOT, TIMEOUT, eviction_request, requests_of, text};

const NAME: &str = "agent-rights";
const OWN: &str = "agent-rights-own";
const OTHER: &str = "agent-rights-other";

fn maintenances() -> String {
    format!("{ROOT}/nodemaintenances")
}

/// An idle maintenance of one node, as for a shutdown.
fn shutdown(name: &str, node: &str) -> Value {
    json!({
        "metadata": {"name": name, "annotations": {SHUTDOWN_ANNOTATION: "boot"}},
        "spec": {
            "nodeSelector": selector_of(node), "completeOnUncordon": true,
            "escalation": {"ignoreBudgetsAfterSeconds": 10},
        },
    })
}

fn is_forbidden(response: &Response, words: &str) -> Result<()> {
    let status = response.expect(403)?;
    ensure!(text(&status["message"])?.contains(words), "{words}: {status}");
    Ok(())
}

/// Waits until a new binding applies.
async fn may_list(caller: &Caller) -> Result<()> {
    eventually("the role to be in force", TIMEOUT, async || {
        caller.get(&maintenances()).await?.expect(200).map(Some)
    })
    .await
    .map(drop)
}

async fn user_with(cluster: &Cluster, name: &str, role: &str) -> Result<Caller> {
    let (role, user) = (format!("--clusterrole={role}"), format!("--user={name}"));
    cluster
        .kubectl()
        .ok(&["create", "clusterrolebinding", name, &role, &user])
        .await?;
    let caller = cluster.host()?.with_header("Impersonate-User", name)?;
    may_list(&caller).await?;
    Ok(caller)
}

/// An account with every verb on Drydock's kinds, so that only its being an agent holds it back.
async fn create_agent(cluster: &Cluster, namespace: &str) -> Result<()> {
    let kubectl = cluster.kubectl();
    let resources = [
        "nodemaintenances",
        "nodemaintenances/status",
        "noderollouts",
        "evictionrequests/status",
    ];
    let role = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": NAME},
        "rules": [
            {"apiGroups": [""], "resources": ["nodes"], "verbs": ["maintain-own", "patch"]},
            {"apiGroups": ["coordination.k8s.io"], "resources": resources, "verbs": ["*"]},
            {"apiGroups": ["coordination.k8s.io"], "resources": ["evictioninterceptors"],
                "resourceNames": [STATIC_POD_INTERCEPTOR], "verbs": ["intercept"]},
        ],
    });
    kubectl.apply(&role.to_string()).await?;
    kubectl
        .ok(&["create", "serviceaccount", NAME, "-n", namespace])
        .await?;
    let (role, account) = (
        format!("--clusterrole={NAME}"),
        format!("--serviceaccount={namespace}:{NAME}"),
    );
    kubectl
        .ok(&["create", "clusterrolebinding", NAME, &role, &account])
        .await?;
    Ok(())
}

async fn bearer(cluster: &Cluster, namespace: &str, binding: &[&str]) -> Result<String> {
    let arguments = [&["create", "token", NAME, "-n", namespace], binding].concat();
    Ok(format!(
        "Bearer {}",
        cluster.kubectl().ok(&arguments).await?.trim()
    ))
}

/// Returns its UID.
async fn create_pod(
    cluster: &Cluster,
    namespace: &str,
    name: &str,
    node: &str,
    is_mirror: bool,
) -> Result<String> {
    let mut pod = json!({
        "metadata": {"name": name, "annotations": {
            "evictionrequest.coordination.k8s.io/interceptors": STATIC_POD_INTERCEPTOR,
        }},
        "spec": {"nodeName": node, "containers": [{"name": "main", "image": "main"}]},
    });
    if is_mirror {
        pod["metadata"]["annotations"]["kubernetes.io/config.mirror"] = json!("hash");
    } else {
        pod["spec"]["serviceAccountName"] = json!(NAME);
    }
    let path = format!("/api/v1/namespaces/{namespace}/pods");
    text(&cluster.host()?.post(&path, &pod).await?.expect(201)?["metadata"]["uid"])
}

async fn writes_own_maintenances_only(cluster: &Cluster, agent: &Caller) -> Result<()> {
    const WORDS: &str = "may write only the shutdown maintenances of node \"agent-rights-own\"";
    let (host, own) = (cluster.host()?, format!("{}/{OWN}", maintenances()));
    let complete = json!({"spec": {"stage": "Complete"}});
    agent
        .post(&maintenances(), &shutdown(OWN, OWN))
        .await?
        .expect(201)?;
    for patch in [
        json!({"spec": {"nodeSelector": selector_of(OTHER)}}),
        json!({"metadata": {"annotations": {REBOOT_ANNOTATION: "boot"}}}),
    ] {
        is_forbidden(&agent.patch(&own, MERGE_PATCH, &patch).await?, WORDS)?;
    }
    let status = json!({"status": {"drainedNodes": 1}});
    is_forbidden(
        &agent
            .patch(&format!("{own}/status"), MERGE_PATCH, &status)
            .await?,
        WORDS,
    )?;
    agent.patch(&own, MERGE_PATCH, &complete).await?.expect(200)?;
    agent.delete(&format!("{own}?dryRun=All")).await?.expect(200)?;
    cluster.kubectl().ok(&["delete", "nm", OWN]).await?;

    let mut of_admin = shutdown(NAME, OWN);
    of_admin["metadata"]["annotations"] = json!({});
    for object in [shutdown(NAME, OTHER), of_admin] {
        let path = format!("{}/{NAME}", maintenances());
        is_forbidden(&agent.post(&maintenances(), &object).await?, WORDS)?;
        host.post(&maintenances(), &object).await?.expect(201)?;
        for patch in [&complete, &json!({"metadata": {"labels": {"a": "b"}}})] {
            is_forbidden(&agent.patch(&path, MERGE_PATCH, patch).await?, WORDS)?;
        }
        is_forbidden(&agent.delete(&path).await?, WORDS)?;
        host.delete(&path).await?.expect(200)?;
    }
    let rollout = paused_rollout(NAME, OWN);
    is_forbidden(
        &agent.post(&format!("{ROOT}/noderollouts"), &rollout).await?,
        WORDS,
    )
}

/// Creates a request for a pod, and returns the path of its status once the agent is its active interceptor.
async fn intercepted(cluster: &Cluster, namespace: &str, pod: &str, uid: &str) -> Result<String> {
    let host = cluster.host()?;
    host.post(&requests_of(namespace), &eviction_request(namespace, pod, uid))
        .await?
        .expect(201)?;
    let path = format!("{}/{uid}/status", requests_of(namespace));
    eventually("the agent to be active", TIMEOUT, async || {
        let request = host.get(&path).await?.expect(200)?;
        ensure!(
            request["status"]["activeInterceptors"][0] == STATIC_POD_INTERCEPTOR,
            "{request}"
        );
        Ok(Some(()))
    })
    .await?;
    Ok(path)
}

#[tokio::test]
async fn an_agent_writes_only_what_concerns_its_node() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let namespace = cluster.namespace(NAME).await?;
    create_agent(&cluster, &namespace).await?;
    let mut requests = Vec::new();
    for node in [OWN, OTHER] {
        // Cordoned, so that the pods of other tests stay away.
        let object = json!({"metadata": {"name": node}, "spec": {"unschedulable": true}});
        cluster
            .host()?
            .post("/api/v1/nodes", &object)
            .await?
            .expect(201)?;
    }
    for (pod, node, is_mirror) in [("own", OWN, true), ("other", OTHER, true), ("agent", OWN, false)] {
        let uid = create_pod(&cluster, &namespace, pod, node, is_mirror).await?;
        requests.push(intercepted(&cluster, &namespace, pod, &uid).await?);
    }
    let bound = bearer(
        &cluster,
        &namespace,
        &["--bound-object-kind=Pod", "--bound-object-name=agent"],
    )
    .await?;
    let report = json!([{"op": "add", "path": "/status/interceptors/0/message", "value": "Stopping."}]);
    for caller in [cluster.host_as(None)?, cluster.direct_as(None, Protocol::Http2)?] {
        let agent = caller.with_header("authorization", &bound)?;
        may_list(&agent).await?;
        writes_own_maintenances_only(&cluster, &agent).await?;
        for (path, code) in requests.iter().zip([200, 403, 403]) {
            let path = format!("{path}?dryRun=All");
            agent
                .patch(&path, "application/json-patch+json", &report)
                .await?
                .expect(code)?;
        }
    }
    let unbound = bearer(&cluster, &namespace, &[]).await?;
    let agent = cluster.host_as(None)?.with_header("authorization", &unbound)?;
    let response = agent.post(&maintenances(), &shutdown(OWN, OWN)).await?;
    is_forbidden(&response, "its token is not bound to a node")?;
    let pods = ["delete", "pods", "--all", "--force", "-n", &namespace];
    cluster.kubectl().ok(&pods).await?;
    cluster.kubectl().ok(&["delete", "nodes", OWN, OTHER]).await?;
    Ok(())
}

#[tokio::test]
async fn the_controller_maintains_nodes_only_for_rollouts_and_an_operator_may_pause_any() -> Result<()> {
    const USER: &str = "rollout-rights";
    const LEASES: &str = "rollout-rights-wildcard";
    let cluster = Cluster::shared().await?;
    let (host, dry_run) = (cluster.host()?, format!("{}?dryRun=All", maintenances()));
    let account = format!("system:serviceaccount:{NAMESPACE}:drydock-controller");
    let controller = host.clone().with_header("Impersonate-User", &account)?;
    let mut child = shutdown(USER, USER);
    is_forbidden(&controller.post(&dry_run, &child).await?, "cannot maintain")?;
    child["metadata"]["labels"] = json!({UID_LABEL: "u"});
    controller.post(&dry_run, &child).await?.expect(201)?;

    let operator = user_with(&cluster, USER, "drydock-node-operator").await?;
    for key in [REBOOT_ANNOTATION, JOB_ANNOTATION] {
        let object = json!({"metadata": {"name": USER, "annotations": {key: "a"}}, "spec": {"nodeSelector": selector_of(USER)}});
        is_forbidden(&operator.post(&dry_run, &object).await?, "cannot coordinate")?;
    }

    let mut rollout = paused_rollout(USER, USER);
    rollout["spec"]["paused"] = json!(false);
    rollout["spec"]["template"] = json!({"gracePeriodSeconds": 1});
    host.post(&format!("{ROOT}/noderollouts"), &rollout)
        .await?
        .expect(201)?;
    let path = format!("{ROOT}/noderollouts/{USER}");
    let role = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": LEASES},
        "rules": [{"apiGroups": ["coordination.k8s.io"], "resources": ["*"], "verbs": ["*"]}],
    });
    cluster.kubectl().apply(&role.to_string()).await?;
    let elector = user_with(&cluster, LEASES, LEASES).await?;
    is_forbidden(&elector.post(&dry_run, &child).await?, "cannot maintain")?;
    let started = json!({"status": {"nodes": [{"name": OTHER, "uid": "u", "phase": "Draining"}]}});
    is_forbidden(
        &elector
            .patch(&format!("{path}/status"), MERGE_PATCH, &started)
            .await?,
        "cannot patch resource \"nodes\"",
    )?;
    let change = async |spec: Value| operator.patch(&path, MERGE_PATCH, &json!({"spec": spec})).await;
    is_forbidden(
        &change(json!({"paused": true, "maxFailed": 9})).await?,
        "\"pods\"",
    )?;
    change(json!({"paused": true})).await?.expect(200)?;
    is_forbidden(&change(json!({"paused": false})).await?, "\"pods\"")?;
    operator.delete(&path).await?.expect(200)?;
    Ok(())
}
