//! Starting, repeating, interrupting and ending drains with the plugin.

use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::process::Child;
use tokio::time::timeout;

use crate::fixture::{Actor, Cluster, requests_of, text};
use crate::plugin::apps::Apps;
use crate::plugin::{COMMAND_DEADLINE, NODE_ADMIN, Plugin, REQUESTER, VIEWER};

#[tokio::test]
async fn drains_say_what_they_do_and_do_no_more() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let plugin = Plugin::new(&cluster).await?;
    tokio::try_join!(
        Box::pin(options_protect_pods_until_they_are_changed(&cluster, &plugin)),
        Box::pin(drains_are_repeated_and_ended_by_node_or_selector(
            &cluster, &plugin
        )),
        Box::pin(an_interrupt_stops_a_compatible_drain_at_its_first_node(
            &cluster, &plugin
        )),
        Box::pin(a_forbidden_cancellation_is_named(&cluster, &plugin)),
        Box::pin(a_rolling_script_returns_each_node(&cluster, &plugin)),
    )
    .map(drop)
}

/// Runs lines, each with its exit code and words that it must print.
async fn script(plugin: &Plugin, pool: &Apps, lines: &[(&str, i32, &str)]) -> Result<()> {
    for (line, code, words) in lines {
        plugin
            .prints(&pool.expand(line), *code, &pool.expand(words))
            .await?;
    }
    Ok(())
}

/// Starts a command, and returns once it has written the words to standard error.
async fn running(plugin: &Plugin, line: &str, words: &str) -> Result<Child> {
    let mut child = plugin
        .command(line)
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut lines = BufReader::new(child.stderr.as_mut().context("standard error")?).lines();
    let mut seen = String::new();
    while !seen.contains(words) {
        let next = timeout(COMMAND_DEADLINE, lines.next_line())
            .await
            .unwrap_or(Ok(None))?;
        seen += &next.with_context(|| format!("{line} did not print {words:?}: {seen}"))?;
    }
    Ok(child)
}

async fn options_protect_pods_until_they_are_changed(cluster: &Cluster, plugin: &Plugin) -> Result<()> {
    let pool = Apps::new(cluster, "plugin-options", &["bare scratch guarded spared daemon"]).await?;
    let some = "drain @-0 --only-pods app!=spared --daemonset-pods ignore";
    script(
        plugin,
        &pool,
        &[
            ("drain @-0 --dry-run", 8, "@/bare"),
            (
                "drain @-0 --dry-run=server --unmanaged-pods evict",
                0,
                "@/scratch",
            ),
            (
                "drain @-0 --unmanaged-pods evict --ignore-pdbs-after 0",
                4,
                "drydock-node-admin",
            ),
            (&format!("drain @-0 --as={REQUESTER}"), 4, "drydock-node-operator"),
            (&format!("evict bare -n @ --as={VIEWER}"), 4, "drydock-requester"),
            (&format!("explain bare -n @ --as={VIEWER}"), 0, "@/bare"),
            (
                &format!("interceptors bare -n @ --as={VIEWER}"),
                0,
                "imperative-eviction",
            ),
            ("status drain-@-0", 3, "not found"),
            (
                &format!("{some} --unmanaged-pods block --emptydir-pods block --wait --timeout 2s"),
                6,
                "complete drain-@-0",
            ),
            ("drain @-0 --wait", 7, "selects other pods"),
        ],
    )
    .await?;
    assert_eq!(pool.survivors().await?.len(), 5);
    let consent = format!(
        "{some} --unmanaged-pods evict --emptydir-pods evict --ignore-pdbs-after 0 --wait=true --as={NODE_ADMIN}"
    );
    script(
        plugin,
        &pool,
        &[
            (&consent, 0, "was updated"),
            ("complete @-0 --wait", 0, "drain-@-0 completed"),
        ],
    )
    .await?;
    assert_eq!(pool.survivors().await?, ["daemon", "spared"]);
    pool.remove().await
}

async fn drains_are_repeated_and_ended_by_node_or_selector(cluster: &Cluster, plugin: &Plugin) -> Result<()> {
    let pool = Apps::new(cluster, "plugin-repeat", &["", ""]).await?;
    plugin.kubectl_ends(&pool.expand("cordon @-1"), 0).await?;
    let plan = tempfile::NamedTempFile::new()?;
    std::fs::write(
        &plan,
        "[{podPriority: 9, podSelector: {matchLabels: {app: web}}}, {podPriority: 5}]",
    )?;
    let planned = format!("drain -l pool=@ --plan {} --wait", plan.path().display());
    script(
        plugin,
        &pool,
        &[
            ("drain -l pool=@-typo --wait=false", 0, "matches no node"),
            ("cancel -l pool=@-typo --wait", 0, "canceled"),
            (&planned, 0, "created"),
            (&planned, 0, "is draining already\n"),
            ("drain -l pool==@ --reason disk", 0, "was updated"),
            (
                "drain @-0 --dry-run",
                0,
                "other maintenances still keep nodes cordoned",
            ),
            ("complete @-0", 7, "also selects @-1"),
            ("uncordon @-0", 1, "also selects @-1"),
        ],
    )
    .await?;
    let name = plugin.ok(&pool.expand("drain -l pool=@ -o name --wait")).await?;
    let listed = plugin.ok("status -o name").await?;
    ensure!(listed.lines().any(|line| line == name.trim_end()), "{listed}");
    let (object, _) = plugin
        .kubectl_ends(&format!("get {} -o json", name.trim_end()), 0)
        .await?;
    assert_eq!(serde_json::from_str::<Value>(&object)?["spec"]["reason"], "disk");
    script(
        plugin,
        &pool,
        &[
            (
                "complete -l pool=@ --wait",
                0,
                "@-1 (cordoned before the maintenance",
            ),
            ("complete node/@-0 @-1", 0, "is completed already"),
            (&format!("cancel {} --wait", name.trim_end()), 0, "is deleted"),
            ("cordon @-0", 0, "cordoned"),
            ("drain @-0 --name cordon-@-0 -o yaml", 0, "stage: Drain"),
            ("uncordon @-0", 0, "node/@-0 uncordoned"),
            ("uncordon @-1", 1, "drydock-node-admin"),
            (
                &format!("uncordon @-1 --as={NODE_ADMIN}"),
                0,
                "node/@-1 uncordoned",
            ),
        ],
    )
    .await?;
    // The first node's line cannot be printed, and the second node must be uncordoned all the same.
    for line in ["cordon @-0 @-1", "uncordon @-0 @-1"] {
        plugin.ends_without_reader(&pool.expand(line), 0).await?;
    }
    pool.returns_to_service().await?;
    pool.remove().await
}

async fn an_interrupt_stops_a_compatible_drain_at_its_first_node(
    cluster: &Cluster,
    plugin: &Plugin,
) -> Result<()> {
    let pool = Apps::new(cluster, "plugin-signal", &["guarded", "managed"]).await?;
    for signal in [Signal::INT, Signal::TERM] {
        let drain = running(
            plugin,
            &pool.expand("drain -l pool=@ --kubectl-compatible"),
            "(will retry): Budget",
        )
        .await?;
        let id = Pid::from_raw(drain.id().context("a process")?.try_into()?);
        kill_process(id.context("its ID")?, signal)?;
        let output = timeout(COMMAND_DEADLINE, drain.wait_with_output()).await??;
        ensure!(output.status.code() == Some(130), "{output:?}");
        assert_eq!(
            pool.active_maintenances().await?.join(" "),
            pool.expand("cordon-@-0 cordon-@-1")
        );
        assert_eq!(pool.survivors().await?, ["guarded", "managed"]);
        assert_eq!(pool.cordoned().await?, [true, true]);
    }
    pool.remove().await
}

async fn a_forbidden_cancellation_is_named(cluster: &Cluster, plugin: &Plugin) -> Result<()> {
    let pool = Apps::new(cluster, "plugin-forbid", &["intercepted"]).await?;
    let uid = text(&pool.scope.get(&pool.scope.path("Pod", "intercepted")).await?["metadata"]["uid"])?;
    let path = format!("{}/{uid}", requests_of("plugin-forbid"));
    let actor = Actor {
        caller: cluster.host()?,
        name: "pool.example.com",
        path,
    };
    script(
        plugin,
        &pool,
        &[("drain @-0 --wait=false", 0, "Pods may still be running")],
    )
    .await?;
    actor
        .begin("copying", &json!({"evictionRequestCancellationPolicy": "Forbid"}))
        .await?;
    for line in ["status drain-@-0", "explain nm/drain-@-0", "explain node/@-0"] {
        // The role `view` reads no nodes.
        let line = pool.expand(&format!("{line} --as={}", super::VIEWER));
        let shows = async || plugin.prints(&line, 0, "copying").await.map(Some);
        drydock_tests::clients::eventually(&line, crate::fixture::TIMEOUT, shows).await?;
    }
    let cause = "(pool.example.com). An interceptor forbids cancellation";
    script(plugin, &pool, &[("cancel @-0", 0, cause)]).await?;
    let again = running(plugin, &pool.expand("drain @-0 --wait=false"), cause).await?;
    actor.complete().await?;
    let output = timeout(COMMAND_DEADLINE, again.wait_with_output()).await??;
    ensure!(output.status.success(), "{output:?}");
    pool.remove().await
}

async fn a_rolling_script_returns_each_node(cluster: &Cluster, plugin: &Plugin) -> Result<()> {
    let pool = Apps::new(cluster, "plugin-rolling", &["managed finished", "other"]).await?;
    plugin.kubectl_ends(&pool.expand("cordon @-0"), 0).await?;
    for node in [0, 1, 1] {
        plugin
            .ok(&pool.expand(&format!("drain @-{node} --ignore-daemonsets")))
            .await?;
        assert_eq!(pool.cordoned().await?, [node == 0, node == 1]);
        plugin
            .kubectl_ends(&pool.expand(&format!("uncordon @-{node}")), 0)
            .await?;
    }
    pool.returns_to_service().await?;
    assert_eq!(
        pool.survivors().await?,
        ["finished"],
        "this role may not delete pods"
    );
    pool.remove().await
}
