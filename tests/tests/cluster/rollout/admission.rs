//! What the server rejects, through kube-apiserver and its RBAC.

use anyhow::{Result, ensure};
use drydock_client::noderollout::UID_LABEL;
use drydock_tests::calls::Caller;
use drydock_tests::clients::eventually;
use serde_json::{Value, json};

use super::operator::rollouts;
use crate::fixture::{Build as _, Cluster, ROOT, TIMEOUT, idle_maintenance, rollout, uid};

const NAME: &str = "rollout-admission";

fn dry_run() -> String {
    format!("{}?dryRun=All", rollouts())
}

#[tokio::test]
async fn invalid_rollouts_are_rejected_and_valid_ones_get_defaults() -> Result<()> {
    let cluster = &Cluster::shared().await?;
    let window = |field: &str, value: Value| {
        let mut window = json!({"start": "22:00", "end": "04:00"});
        window[field] = value;
        json!({"windows": [{"start": "01:00", "end": "02:00"}, window]})
    };
    for (path, spec) in [
        ("spec.windows[1].start", window("start", json!("24:30"))),
        (
            "spec.windows[1].days[1]",
            window("days", json!(["Sat", "Sundae"])),
        ),
        (
            "spec.windows[1].timeZone",
            window("timeZone", json!("Europe/Atlantis")),
        ),
        (
            "spec.gates[0].expression",
            json!({"gates": [{"name": "open", "expression": "node.("}]}),
        ),
        ("spec.maxUnavailable", json!({"maxUnavailable": "101%"})),
        ("spec.maxUnavailable", json!({"maxUnavailable": 0})),
        ("spec.action", json!({"action": {"reboot": {}, "external": {}}})),
        (
            "spec.timeouts.drainSeconds",
            json!({"timeouts": {"drainSeconds": 0}}),
        ),
    ] {
        let response = cluster
            .host()?
            .post(&dry_run(), &rollout(NAME, NAME).spec(spec))
            .await?;
        let causes = &response.expect(422)?["details"]["causes"];
        ensure!(
            causes[0]["field"] == path && causes[1].is_null(),
            "{path}: {causes}"
        );
    }
    let valid = rollout(NAME, NAME).spec(window("timeZone", json!("Europe/Berlin")));
    let spec = &cluster.host()?.post(&dry_run(), &valid).await?.expect(201)?["spec"];
    ensure!(
        spec["maxUnavailable"] == 1 && spec["template"]["daemonSetPods"] == "Ignore",
        "{spec}"
    );
    ensure!(
        spec["action"] == json!({"external": {"until": "Completed"}}),
        "{spec}"
    );
    Ok(())
}

/// A new user with this `ClusterRole`.
async fn user_with(cluster: &Cluster, role: &str) -> Result<Caller> {
    let name = format!("{NAME}-{role}");
    let (role, user) = (format!("--clusterrole={role}"), format!("--user={name}"));
    cluster
        .kubectl()
        .ok(&["create", "clusterrolebinding", &name, &role, &user])
        .await?;
    cluster.host()?.with_header("Impersonate-User", &name)
}

/// Retries, since a new binding takes a moment to apply.
async fn answers(user: &Caller, path: &str, object: &Value, code: u16, words: &str) -> Result<()> {
    eventually(words, TIMEOUT, async || {
        let answer = user.post(path, object).await?.expect(code)?;
        ensure!(answer.to_string().contains(words), "{answer}");
        Ok(Some(()))
    })
    .await
}

#[tokio::test]
async fn a_rollout_needs_the_permissions_for_what_it_does() -> Result<()> {
    let cluster = &Cluster::shared().await?;
    let role = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole", "metadata": {"name": NAME},
        "rules": [{"apiGroups": ["coordination.k8s.io"], "resources": ["noderollouts"], "verbs": ["create"]}],
    });
    cluster.kubectl().apply(&role.to_string()).await?;
    let author = user_with(cluster, NAME).await?;
    let operator = user_with(cluster, "drydock-node-operator").await?;
    let job = json!({"action": {"job": {"namespace": "default", "fromCronJob": "patch"}}});
    for (user, spec, code, words) in [
        (&author, json!({}), 403, "maintain"),
        (&operator, json!({"action": {"reboot": {}}}), 201, "reboot"),
        (&operator, job, 403, "jobs"),
        (
            &operator,
            json!({"template": {"gracePeriodSeconds": 1}}),
            403,
            "pods",
        ),
    ] {
        answers(user, &dry_run(), &rollout(NAME, NAME).spec(spec), code, words).await?;
    }

    // Node agents trust this label.
    let mut child = idle_maintenance(NAME, NAME);
    child["metadata"]["labels"] = json!({UID_LABEL: uid(0x7011, 1)});
    let path = format!("{ROOT}/nodemaintenances?dryRun=All");
    answers(&operator, &path, &child, 403, "coordinate").await
}
