//! The pause on a terminal before a drain destroys a pod for good.

use anyhow::{Result, ensure};
use drydock_tests::pseudo_terminal::PseudoTerminal;
use tokio::time::timeout;

use super::{COMMAND_DEADLINE, Plugin};
use crate::fixture::{Cluster, TIMEOUT, is_terminating, node, path_of, pod};

const PAUSE: &str = "Ctrl-C";

#[tokio::test]
async fn ctrl_c_saves_a_pod_without_a_controller_and_a_flag_skips_the_pause() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let scope = cluster.scope("plugin-losses").await?;
    let name = &scope.name;
    scope.add_node(node(name)).await?;
    let bare = path_of(&scope.run(pod("bare")).await?);
    let plugin = Plugin::new(&cluster).await?;
    let start = |line: String| PseudoTerminal::spawn(plugin.command(&line), 120, 24);
    for command in ["drain", "rollout start"] {
        let terminal = start(format!("{command} {name}"))?;
        terminal.shows(PAUSE, TIMEOUT).await?;
        terminal.interrupt()?;
        let (status, drawn) = timeout(TIMEOUT, terminal.finish()).await??;
        ensure!(
            status.code() == Some(130) && drawn.contains(&format!("will recreate: {name}/bare")),
            "{drawn}"
        );
        ensure!(drawn.contains("before anything was changed"), "{drawn}");
    }
    for kind in ["NodeMaintenance", "NodeRollout"] {
        ensure!(scope.selecting(kind).await?.is_empty());
    }
    ensure!(scope.cordoned().await?.is_empty() && !is_terminating(&scope.get(&bare).await?));

    for (flags, pauses) in [
        ("--dry-run=client", false),
        ("--unmanaged-pods=evict --wait", false),
        ("--wait", true),
    ] {
        if pauses {
            plugin.ok(&format!("cancel drain-{name} --wait")).await?;
            scope.run(pod("bare")).await?;
        }
        let terminal = start(format!("drain {name} {flags}"))?;
        let (status, drawn) = timeout(COMMAND_DEADLINE, terminal.finish()).await??;
        ensure!(
            status.success() && drawn.contains("press Ctrl-C to stop") == pauses,
            "{flags}: {drawn}"
        );
    }
    scope.gone(&bare).await?;
    scope.remove().await
}
