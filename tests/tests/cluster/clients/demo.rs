//! The script of `make demo` and `make run`. It takes only kubectl from the cluster, and starts its own server.

use anyhow::{Result, ensure};
use drydock_tests::cluster::own_binaries;
use drydock_tests::manual;

use crate::fixture::{Cluster, Shell, repository};

const TOUR: &str = "docs/getting-started.md";

/// A shell, and the command for a mode. It stops its servers before the shell gives up on it.
async fn script(mode: &str) -> Result<(Shell, String)> {
    let shell = Shell::with(Cluster::shared().await?.kubectl()).await?;
    let programs = own_binaries().await?;
    let command = format!("timeout 110 deploy/demo/run.sh {mode} '{}'", programs.display());
    Ok((shell, command))
}

/// The script itself fails unless its watch sees an outage in the plain drain, and none in Drydock's.
#[tokio::test]
async fn the_demo_shows_a_surge_on_two_screens() -> Result<()> {
    let (shell, demo) = script("demo").await?;
    let printed = shell.run(&demo).await?;
    ensure!(printed.contains("and for 0.0 s with Drydock"), "{printed}");
    let fits = printed.lines().count() <= 80 && printed.lines().all(|line| line.chars().count() <= 120);
    ensure!(fits, "{printed}");
    // Wrapped without a backslash, the remedy could not be pasted.
    ensure!(printed.contains("--type=merge \\\n"), "{printed}");
    Ok(())
}

/// Runs commands in a second terminal of `make run`. Returns their output, where the pods are then, and what the first has printed.
async fn on_make_run(commands: &str) -> Result<String> {
    let (shell, run) = script("run").await?;
    shell.link("examples", &repository()?.join("examples"))?;
    shell
        .run(&format!(
            r#"{run} >printed &
            trap 'kill $!; wait' EXIT
            until grep -qs Ctrl-C printed; do kill -0 $!; sleep 0.2; done
            eval "$(grep export printed)"
            kubectl() {{ command kubectl "$@" || [ "$2 $?" = 'check 8' ]; }}
            {commands}
            kubectl get pods -o 'jsonpath=left: {{.items[*].metadata.labels.app}} on {{.items[*].spec.nodeName}}.'
            cat printed"#
        ))
        .await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_api_examples_run_on_make_run() -> Result<()> {
    let printed = on_make_run(&manual::blocks("examples/README.md", "api")?.concat()).await?;
    // The maintenance moves web away, and the request back to the node that is empty and in service again.
    for expected in ["reason: PodDeleted", "left: database web on node-a node-b."] {
        ensure!(printed.contains(expected), "{printed}");
    }
    Ok(())
}

#[tokio::test]
async fn the_tour_runs_on_make_run() -> Result<()> {
    let plain = manual::block(TOUR, "plain")?;
    let plugin = manual::block(TOUR, "check")? + &manual::blocks(TOUR, "plugin")?.concat();
    let printed = on_make_run(&format!("{plain}{plugin}")).await?;
    ensure!(
        printed.contains("left: database database web on node-b node-b node-b."),
        "{printed}"
    );
    for command in plain.lines().chain(plugin.lines()) {
        ensure!(printed.contains(command), "make run does not suggest {command}");
    }
    Ok(())
}
