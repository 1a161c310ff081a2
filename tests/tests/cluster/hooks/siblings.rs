//! Which other pods of its workload a hook waits for in `kubectl drain`.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::app::{App, DB, members};
use crate::bridge::{bridged_scope, drain};
use crate::fixture::{Build as _, Cluster, SURGE, deployment, name, object, pdb};

/// Drains the first node, and lets so many Jobs succeed. `leader` loses its readiness under them.
async fn drain_with_jobs(cluster: &Cluster, app: &App, jobs: usize, leader: Option<&Value>) -> Result<()> {
    let operate = async {
        for _ in 0..jobs {
            let runner = app.runner().await?;
            if let Some(leader) = leader {
                app.set_ready(leader, false).await?;
            }
            app.end(&runner, "Succeeded").await?;
        }
        Ok(())
    };
    let (kubectl, node) = (cluster.kubectl(), app.node("a"));
    let arguments = [node.as_str()];
    let (output, ()) = tokio::try_join!(drain(&kubectl, &arguments), operate)?;
    ensure!(output.status.success(), "{output:?}");
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_leader_does_not_hand_over_while_two_followers_use_up_its_pdb() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let mut app = App::new(&cluster, bridged_scope(&cluster, "hook-followers").await?).await?;
    let pods = app.deploy(members(3)).await?;
    app.set_unschedulable(&app.node("a"), true).await?;
    app.patch(&app.path("StatefulSet", DB), json!({"spec": {"replicas": 5}}))
        .await?;
    app.protect(pdb(DB, "maxUnavailable", 2), 5).await?;
    let leader = json!({"matchLabels": {"statefulset.kubernetes.io/pod-name": name(&pods[0])}});
    app.install_job("nobody", json!({"podSelector": leader})).await?;
    // No replacement starts before two members are gone.
    app.set_unschedulable(&app.node("b"), true).await?;
    let make_room = async {
        let has_two = |list: &Value| list.to_string().matches("\"Unschedulable\"").count() >= 2;
        app.until(&app.path("Pod", ""), has_two).await?;
        app.set_unschedulable(&app.node("b"), false).await
    };
    tokio::try_join!(
        Box::pin(drain_with_jobs(&cluster, &app, 1, pods.first())),
        make_room
    )?;
    assert_eq!(app.evictions(&pods, 3).await?.len(), 3);
    app.remove().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_stuck_deploy_does_not_block_a_hook_without_a_group() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let unschedulable = json!({"nodeSelector": {"disk": "none"}});
    let over_quota = json!({"containers": [{"name": "main", "image": "main", "resources": {"requests": {"ephemeral-storage": "2Gi"}}}]});
    // Of three replicas, the deploy takes one away.
    for (scope, replicas, change, is_surged, symptom) in [
        (
            "hook-pending",
            2,
            &unschedulable,
            "true",
            ("Pod", "Unschedulable"),
        ),
        (
            "hook-quota",
            3,
            &over_quota,
            "false",
            ("ReplicaSet", "exceeded quota"),
        ),
        (
            "hook-quota-surge",
            3,
            &over_quota,
            "true",
            ("ReplicaSet", "exceeded quota"),
        ),
    ] {
        let mut app = App::new(&cluster, bridged_scope(&cluster, scope).await?).await?;
        let strategy =
            json!({"strategy": {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": replicas - 2}}});
        let pods = app
            .deploy(
                deployment(DB, replicas)
                    .spec(strategy)
                    .annotation(SURGE, is_surged),
            )
            .await?;
        app.create(object("ResourceQuota", DB).spec(json!({"hard": {"requests.ephemeral-storage": "1Gi"}})))
            .await?;
        app.shows(&app.path("ResourceQuota", DB), "used").await?;
        app.install_job("nobody", json!({})).await?;
        app.patch(
            &app.path("Deployment", DB),
            json!({"spec": {"template": {"spec": change}}}),
        )
        .await?;
        app.shows(&app.path(symptom.0, ""), symptom.1).await?;
        app.until(&app.path("Deployment", DB), |it| {
            it["status"]["readyReplicas"] == 2
        })
        .await?;
        Box::pin(drain_with_jobs(&cluster, &app, 2, None)).await?;
        app.is_clean(0).await?;
        app.evictions(&pods, 1).await?;
        app.remove().await?;
    }
    Ok(())
}
