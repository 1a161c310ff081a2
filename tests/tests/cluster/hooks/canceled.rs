//! A drain ends while the Job of a hook runs.

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::app::{App, DB, members};
use crate::bridge::{bridged_scope, evict_until_requested};
use crate::fixture::{Cluster, is_cordoned, is_true, maintenance, name, path_of, pdb, request_of};

/// Waits for the end of the pod's request, and checks that the pod is still there.
async fn is_spared(app: &App, pod: &Value) -> Result<()> {
    let has_ended = |request: &Value| is_true(request, "Canceled") || is_true(request, "Evicted");
    let are_over = |list: &Value| {
        list["items"]
            .as_array()
            .is_some_and(|all| all.iter().all(has_ended))
    };
    app.until(&app.path("EvictionRequest", ""), are_over).await?;
    app.stays(pod).await
}

#[tokio::test]
async fn after_a_cancel_a_member_stays_unless_its_job_has_left_it_unready() -> Result<()> {
    let cluster = Cluster::shared().await?;
    for end in ["ready", "unready", "unhooked"] {
        let mut app = App::new(&cluster, cluster.scope(&format!("canceled-{end}")).await?).await?;
        let member = app.deploy(members(1)).await?.remove(0);
        let budget = app.protect(pdb(DB, "maxUnavailable", 1), 1).await?;
        let hook = app.install_job("nobody", json!({})).await?;
        let drain = app.create(maintenance(&app.name, &[&app.node("a")])).await?;
        let runner = app.runner().await?;
        app.set_ready(&member, end != "unready").await?;
        app.patch(&path_of(&drain), json!({"spec": {"stage": "Complete"}}))
            .await?;
        let is_uncordoned = |node: &Value| !is_cordoned(node);
        app.until(&app.path("Node", &app.node("a")), is_uncordoned)
            .await?;
        if end == "unhooked" {
            app.delete(&hook).await?;
        } else {
            app.end(&runner, "Succeeded").await?;
        }
        if end == "unready" {
            let uid = member["metadata"]["uid"].to_string();
            app.until(&app.path("Pod", ""), |pods| {
                !pods.to_string().contains(&format!(r#""uid":{uid}"#))
            })
            .await?;
        } else {
            is_spared(&app, &member).await?;
        }
        if end == "ready" {
            app.until(&budget, |it| it["status"]["disruptionsAllowed"] == 1)
                .await?;
        }
        app.remove().await?;
    }
    Ok(())
}

#[tokio::test]
async fn after_an_uncordon_a_ready_member_stays_when_its_job_ends() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let mut app = App::new(&cluster, bridged_scope(&cluster, "canceled-uncordon").await?).await?;
    let member = app.deploy(members(1)).await?.remove(0);
    app.install_job("nobody", json!({})).await?;
    app.set_unschedulable(&app.node("a"), true).await?;
    evict_until_requested(&app, name(&member)).await?;
    let runner = app.runner().await?;
    app.set_unschedulable(&app.node("a"), false).await?;
    ensure!(!is_true(&app.get(&request_of(&member)).await?, "Canceled"));
    app.end(&runner, "Succeeded").await?;
    is_spared(&app, &member).await?;
    app.remove().await
}
