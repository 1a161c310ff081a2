//! `kubectl drydock rollout` under the shipped roles, with a local command that succeeds, fails and is interrupted.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::{Value, json};
use tokio::time::timeout;

use crate::fixture::{Cluster, TIMEOUT};
use crate::plugin::apps::Apps;
use crate::plugin::{COMMAND_DEADLINE, Plugin};

/// Node 1 fails once, node 2 always, and node 3 runs until Ctrl-C, which it turns into a success.
const SCRIPT: &str = r#"
cd "$(dirname "$0")"
trap 'exit 0' INT
echo "$DRYDOCK_ROLLOUT $NODE" >> log
case $NODE in
*-1) test "$(grep -c -- -1 log)" = 2 ;;
*-2) exit 3 ;;
*-3) for _ in $(seq 600); do sleep 0.1; done ;;
esac
"#;

struct Steps<'a> {
    plugin: &'a Plugin,
    directory: &'a Path,
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_local_command_runs_once_an_attempt_and_only_its_success_returns_a_node() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let plugin = Plugin::new(&cluster).await?;
    Apps::new(&cluster, "exec", &["app", "", "", ""]).await?;
    let directory = tempfile::tempdir()?;
    std::fs::write(directory.path().join("script"), SCRIPT)?;
    let steps = Steps {
        plugin: &plugin,
        directory: directory.path(),
    };
    steps.a_dry_run_creates_nothing().await?;
    steps.it_is_paused_and_resumed().await?;
    steps.failures_are_retried_and_skipped().await?;
    steps.an_interrupt_fails_the_node().await?;
    steps.it_is_canceled().await
}

#[tokio::test]
async fn a_node_that_a_person_returns_is_done_only_by_the_success_of_its_command() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let plugin = Plugin::new(&cluster).await?;
    let apps = Apps::new(&cluster, "returned", &["", ""]).await?;
    let directory = tempfile::tempdir()?;
    let exit = directory.path().join("exit");
    let start = "rollout start -l pool=returned --name returned --exec";
    let shows = async |line: &str, words: &str| {
        eventually(words, TIMEOUT, async || {
            plugin.prints(line, 0, words).await.map(Some)
        })
        .await
        .map(drop)
    };

    // No plugin is running when the node is drained.
    plugin
        .prints(
            &format!("{start} true --paused --timeout 1s"),
            6,
            "is not complete",
        )
        .await?;
    plugin.ok("rollout resume returned").await?;
    shows("explain nr/returned", "exec=succeeded --overwrite").await?;
    plugin.ok("complete returned-0 --wait").await?;
    plugin
        .prints(
            &format!("{start} true"),
            9,
            "Not done (Failed, MaintenanceEnded): returned-0",
        )
        .await?;

    // The command fails after a person has returned its node.
    plugin.ok("rollout retry returned").await?;
    let fails = format!(
        "{start} 'until [ -e {} ]; do sleep 0.1; done; false'",
        exit.display()
    );
    let step_in = async {
        shows("rollout status returned --nodes -o json", "actionStartTime").await?;
        plugin
            .prints("complete returned-0 --wait", 0, "may still be working")
            .await?;
        anyhow::Ok(std::fs::write(&exit, "")?)
    };
    tokio::try_join!(
        plugin.prints(&fails, 9, "Not done (Failed, ActionFailed): returned-0"),
        step_in
    )?;

    // A person does the work, and says so. The other node is deleted before its start.
    apps.scope.delete("/api/v1/nodes/returned-1").await?;
    plugin.ok("rollout retry returned").await?;
    shows("explain nr/returned", "exec=succeeded --overwrite").await?;
    let advice = plugin.ok("explain nr/returned").await?;
    let annotate = advice
        .lines()
        .find_map(|line| line.trim().strip_prefix("kubectl annotate"));
    plugin
        .kubectl_ends(&format!("annotate{}", annotate.context("the advice")?), 0)
        .await?;
    plugin
        .prints(
            "rollout status returned --watch",
            0,
            "Not done (Gone, NodeDeleted): returned-1",
        )
        .await?;
    let (table, _) = plugin.kubectl_ends("get noderollout returned", 0).await?;
    ensure!(table.contains(" 1/2 "), "{table}");
    for line in [
        "rollout status returned",
        "report nr/returned",
        "rollout cancel returned --wait",
    ] {
        plugin.prints(line, 0, "1 of 2 nodes done, 1 gone").await?;
    }
    Ok(())
}

impl Steps<'_> {
    fn start(&self) -> String {
        let script = self.directory.join("script");
        format!(
            "rollout start -l pool=exec --name exec --exec 'exec sh {}'",
            script.display()
        )
    }

    /// The numbers of the nodes for which the command has started.
    fn ran(&self) -> Result<String> {
        let log = std::fs::read_to_string(self.directory.join("log"))?;
        Ok(log.replace("exec exec-", "").replace('\n', ""))
    }

    async fn cordoned(&self) -> Result<String> {
        let line = "get nodes -l pool=exec -o jsonpath={.items[?(@.spec.unschedulable)].metadata.name}";
        Ok(self.plugin.kubectl_ends(line, 0).await?.0)
    }

    /// Waits until `explain` advises a command with these words, and runs it as printed.
    async fn follow_advice(&self, words: &str) -> Result<()> {
        let command = eventually(words, TIMEOUT, async || {
            let text = self.plugin.ok("explain exec").await?;
            let line = text
                .lines()
                .find(|line| line.contains(words))
                .with_context(|| text.clone())?;
            Ok(line.trim().strip_prefix("kubectl ").map(str::to_owned))
        })
        .await?;
        self.plugin.kubectl_ends(&command, 0).await.map(drop)
    }

    async fn a_dry_run_creates_nothing(&self) -> Result<()> {
        for (line, code, words) in [
            (
                "rollout start -l pool=exec --reboot --dry-run=server",
                0,
                "4       exec-3",
            ),
            (
                "rollout start -l pool=exec --reboot --dry-run -o yaml",
                0,
                "kind: NodeRollout",
            ),
            (
                "rollout start -l pool=no-such-pool --reboot",
                3,
                "matches no node",
            ),
            (
                "rollout start -l pool=exec --as nobody",
                4,
                "drydock-node-operator",
            ),
            ("drain -l pool=exec --dry-run", 0, "rollout start -l 'pool=exec'"),
        ] {
            self.plugin.prints(line, code, words).await?;
        }
        ensure!(
            !self
                .plugin
                .ok("rollout status -o json")
                .await?
                .contains("\"exec\"")
        );
        Ok(())
    }

    async fn it_is_paused_and_resumed(&self) -> Result<()> {
        for (line, code, words) in [
            (
                "rollout start -l pool=exec --name exec --before-gate never=false",
                0,
                "noderollout/exec created",
            ),
            (
                "rollout start -l pool=exec --name exec --reboot",
                7,
                "a different action",
            ),
            ("rollout pause nr/exec", 0, "noderollout/exec paused"),
            ("rollout status exec --watch --timeout 1s", 6, "explain nr/exec"),
            ("rollout status exec", 0, "exec (Paused"),
            ("rollout retry exec", 7, "no node of exec has failed"),
            ("rollout skip exec exec-9", 3, "not found"),
        ] {
            self.plugin.prints(line, code, words).await?;
        }
        self.follow_advice("rollout resume").await?;
        ensure!(self.cordoned().await?.is_empty());
        self.follow_advice("kubectl patch").await
    }

    async fn failures_are_retried_and_skipped(&self) -> Result<()> {
        let start = self.start();
        // Two plugins compete for each node.
        let stops = || self.plugin.prints(&start, 9, "exec has stopped: exec-1 failed");
        tokio::try_join!(stops(), stops())?;
        stops().await?;
        assert_eq!(
            (self.ran()?, self.cordoned().await?),
            ("01".into(), "exec-1".into())
        );

        self.follow_advice("rollout retry exec exec-1").await?;
        self.plugin
            .prints(
                &start,
                9,
                "ActionFailed: The action failed: the command ended with exit status: 3",
            )
            .await?;
        assert_eq!(
            (self.ran()?, self.cordoned().await?),
            ("0112".into(), "exec-2".into())
        );
        self.plugin
            .prints("rollout skip exec exec-1", 7, "exec-1 is Done")
            .await?;
        self.follow_advice("rollout skip exec exec-2").await
    }

    async fn an_interrupt_fails_the_node(&self) -> Result<()> {
        let mut command = self.plugin.command(&self.start());
        let mut child = command
            .process_group(0)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        eventually("the command of node 3", TIMEOUT, async || {
            Ok(self.ran()?.ends_with('3').then_some(()))
        })
        .await?;
        // As a terminal does.
        let group = Pid::from_raw(child.id().context("a process")?.try_into()?).context("a process")?;
        kill_process_group(group, Signal::INT)?;
        assert_eq!(timeout(COMMAND_DEADLINE, child.wait()).await??.code(), Some(130));

        self.plugin
            .prints(&self.start(), 9, "the command was interrupted")
            .await?;
        assert_eq!(self.ran()?, "01123");
        let explained: Value = serde_json::from_str(&self.plugin.ok("explain nr/exec -o json").await?)?;
        assert_eq!(explained["state"], "Stopped");
        assert_eq!(
            explained["counts"],
            json!({"total": 4, "done": 2, "skipped": 1, "failed": 1, "active": 0, "pending": 0, "gone": 0})
        );
        let record: Value =
            serde_json::from_str(&self.plugin.ok("rollout status exec --nodes -o json").await?)?;
        let rows = record["nodes"].as_array().context("the nodes")?.iter();
        let rows = rows.map(|row| json!([row["name"], row["outcome"], row["actionResult"], row["cordoned"]]));
        assert_eq!(
            rows.collect::<Value>(),
            json!([
                ["exec-0", "Done", "Succeeded", false],
                ["exec-1", "Done", "Succeeded", false],
                ["exec-2", "Skipped", "Failed", true],
                ["exec-3", "Failed", "Failed", true],
            ])
        );
        self.plugin
            .prints(&self.start(), 9, "Still cordoned: exec-2, exec-3")
            .await?;
        Ok(())
    }

    async fn it_is_canceled(&self) -> Result<()> {
        self.plugin
            .prints("rollout cancel exec --wait", 0, "exec-3 stays cordoned")
            .await?;
        self.plugin.prints("rollout status exec", 3, "not found").await?;
        assert_eq!(self.cordoned().await?, "exec-2 exec-3");
        self.plugin.ok("complete exec-2 exec-3 --wait").await?;
        assert_eq!(self.cordoned().await?, "");

        // A repeated command does not start a complete rollout over.
        let last = "rollout start exec-0 --name exec --exec true";
        self.plugin
            .prints(last, 0, "exec Complete: 1 of 1 node done")
            .await?;
        self.plugin.prints(last, 7, "is complete").await?;
        self.plugin
            .prints("rollout start exec-0 --name exec --wait", 7, "is complete")
            .await?;

        // A node whose command has not started does not keep a canceled rollout.
        self.plugin.ok("rollout start exec-0 --name exec").await?;
        eventually("exec-0 to be drained", TIMEOUT, async || {
            self.plugin
                .prints("rollout status exec", 0, "Acting")
                .await
                .map(Some)
        })
        .await?;
        self.plugin
            .prints(
                "rollout cancel exec",
                0,
                "kubectl drydock complete nm/exec-exec-0",
            )
            .await?;
        self.follow_advice("drydock complete").await?;
        self.plugin
            .kubectl_ends("wait --for=delete noderollout/exec --timeout=1m", 0)
            .await
            .map(drop)
    }
}
