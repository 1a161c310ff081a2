//! What the plugin shows of a hook, under the shipped roles.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use serde_json::{Value, json};

use super::app::{App, DB, job_hook, members};
use crate::fixture::{Cluster, TIMEOUT, name, text};
use crate::plugin::Plugin;

/// Waits until the command prints these words, whatever its exit code. Text is compared without its line breaks.
pub(super) async fn shows(plugin: &Plugin, line: &str, words: &str) -> Result<()> {
    eventually(&format!("{words:?} from {line}"), TIMEOUT, async || {
        let output = plugin.command(line).output().await?;
        let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
        let joined: Vec<&str> = printed.split_whitespace().filter(|word| *word != "|").collect();
        ensure!(joined.join(" ").contains(words), "{printed}");
        eprintln!("$ {line}\n{printed}");
        Ok(Some(()))
    })
    .await
}

#[tokio::test]
async fn the_plugin_shows_a_hook_its_slot_and_the_log_of_its_failed_job() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let plugin = Plugin::new(&cluster).await?;
    let mut app = App::new(&cluster, cluster.scope("shown").await?).await?;
    let pods = app.deploy(members(2)).await?;
    app.allow_jobs().await?;
    let hook = app.own(job_hook(json!({}))).await?;
    app.rejects(&hook, "CronJobNotFound").await?;
    shows(&plugin, "doctor", "shown/db is not accepted (CronJobNotFound)").await?;
    plugin.prints("preflight shown-a", 8, "HookNotAccepted").await?;
    app.own(app.cron_job("nobody")).await?;
    app.becomes(&hook, "Accepted").await?;
    plugin.prints("preflight shown-a", 0, "HookWithoutBudget").await?;

    plugin.ok("drain shown-a --wait=false").await?;
    let mut runner = app.runner().await?;
    let slot = app.get(&hook).await?["status"]["slots"][0].take();
    let holder = text(&slot["pod"])?;
    let waiting = if holder == name(&pods[0]) {
        name(&pods[1])
    } else {
        name(&pods[0])
    };
    let held = format!("held by {holder} (Running until {}", text(&slot["deadline"])?);
    for line in [
        "status drain-shown-a",
        "preflight shown-a",
        &format!("explain {waiting} -n shown"),
        &format!("interceptors {waiting} -n shown"),
    ] {
        shows(&plugin, line, &held).await?;
    }
    shows(&plugin, "preflight shown-a", "HookGroupExhausted").await?;

    // The backoff after the fourth failure is long enough for the commands below.
    for _ in 0..3 {
        app.end(&runner, "Failed").await?;
        runner = app.runner().await?;
    }
    let job = text(&runner["metadata"]["labels"]["job-name"])?;
    app.end(&runner, "Failed").await?;
    let log = format!("kubectl logs job/{job} -n shown");
    for line in [
        "status drain-shown-a",
        &format!("explain {holder} -n shown"),
        &format!("interceptors {holder} -n shown"),
    ] {
        shows(&plugin, line, &log).await?;
    }

    let rules = json!([
        {"apiGroups": [""], "resources": ["pods"], "verbs": ["get", "list"]},
        {"apiGroups": ["coordination.k8s.io"], "resources": ["evictionrequests"], "verbs": ["get", "list"]},
    ]);
    app.grant("shown", "without-hooks", &rules).await?;
    let as_user = format!("{holder} -n shown --as=without-hooks");
    shows(
        &plugin,
        &format!("explain {as_user}"),
        &format!("describe evictionhook {DB}"),
    )
    .await?;
    let listed: Value = serde_json::from_str(&plugin.ok(&format!("interceptors {as_user} -o json")).await?)?;
    ensure!(listed[0]["name"] == "db.hook.drydock", "{listed}");
    app.delete(&hook).await?;
    app.becomes(&app.path("NodeMaintenance", "drain-shown-a"), "Drained")
        .await?;
    app.remove().await
}
