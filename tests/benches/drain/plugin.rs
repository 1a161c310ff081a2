//! What the scenarios that time the plugin beside an installed Drydock share.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::Kubectl;
use drydock_tests::cluster::{ChartDefaults, Part, own_binaries};
use tokio::process::Command;
use tokio::time::{Instant, timeout};

use super::Bench;
use super::calls::PATIENCE;

/// The exit codes of a `check` that has run to its end.
pub(crate) const CHECKED: &[i32] = &[0, 8];
/// Those of `doctor`. Drydock's programs do not run in pods here, which it may report.
pub(crate) const DIAGNOSED: &[i32] = &[0, 12];

/// A program, its arguments, and its expected exit codes.
#[derive(Clone, Copy)]
pub(crate) struct Run<'a>(
    pub(crate) &'a Path,
    pub(crate) &'a [&'a str],
    pub(crate) &'a [i32],
);

impl Run<'_> {
    /// How long it takes, with the kubeconfig of `user`.
    pub(crate) async fn seconds(self, user: &Kubectl) -> Result<f64> {
        let Self(program, arguments, codes) = self;
        let mut command = Command::new(program);
        command
            .args(arguments)
            .env("KUBECONFIG", &user.kubeconfig)
            .env("HOME", &user.home);
        command
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let started = Instant::now();
        let output = timeout(PATIENCE, command.kill_on_drop(true).spawn()?.wait_with_output()).await??;
        ensure!(
            output.status.code().is_some_and(|code| codes.contains(&code)),
            "{arguments:?} ended with {}: {}",
            output.status,
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(started.elapsed().as_secs_f64())
    }
}

/// The median seconds of each. They alternate, so that both see the same load.
pub(crate) async fn medians(user: &Kubectl, first: Run<'_>, second: Run<'_>) -> Result<(f64, f64)> {
    const RUNS: usize = 5;
    let (mut firsts, mut seconds) = (Vec::new(), Vec::new());
    for _ in 0..RUNS {
        firsts.push(first.seconds(user).await?);
        seconds.push(second.seconds(user).await?);
    }
    let median = |mut times: Vec<f64>| {
        times.sort_by(f64::total_cmp);
        times.get(RUNS / 2).copied().context("a run")
    };
    Ok((median(firsts)?, median(seconds)?))
}

impl Bench<'_> {
    /// Installs the chart's roles, policies and webhooks, starts the controller, and returns the plugin's path.
    pub(crate) async fn install(&self) -> Result<PathBuf> {
        let installed = ChartDefaults::install(self.drydock, &["surge.mode=all"], |_| ()).await?;
        self.drydock
            .start_part_with(Part::Controller, &installed.flags())
            .await?;
        installed.await_bridge().await?;
        Ok(own_binaries().await?.join("kubectl-drydock"))
    }
}
