//! The CPU time and peak memory of one process during some work.

use std::collections::HashMap;
use std::ffi::OsString;
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::load::{forget_peak, peak_bytes};
use tokio::process::Command;
use tokio::time::{Instant, sleep};

#[derive(Clone, Copy)]
pub(super) struct Cost {
    pub(super) cpu: Duration,
    pub(super) peak: u64,
}

/// The nanoseconds that each thread has run. The time of the whole process comes in steps of 10 ms, which is all that many rows
/// take at the usual size.
fn threads(process: u32) -> impl Iterator<Item = (OsString, u64)> {
    let threads = std::fs::read_dir(format!("/proc/{process}/task"));
    threads.into_iter().flatten().flatten().filter_map(|thread| {
        let times = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
        Some((thread.file_name(), times.split(' ').next()?.parse().ok()?))
    })
}

/// The cost of a process that runs already, or that `work` starts.
pub(super) async fn of_process<T>(
    process: impl Fn() -> Option<u32>,
    work: impl Future<Output = Result<T>>,
) -> Result<(T, Cost)> {
    process().map(forget_peak).transpose()?;
    let before = process().into_iter().flat_map(threads).collect();
    sample(process, before, work).await
}

/// Threads and commands take their counters with them when they end, so these are read all along.
async fn sample<T>(
    process: impl Fn() -> Option<u32>,
    before: HashMap<OsString, u64>,
    work: impl Future<Output = Result<T>>,
) -> Result<(T, Cost)> {
    let (mut after, mut peak) = (before.clone(), 0);
    let (mut work, started) = (pin!(work), Instant::now());
    loop {
        let pause = (started.elapsed() / 100).clamp(Duration::from_micros(1), Duration::from_millis(50));
        let done = tokio::select! {
            done = &mut work => Some(done?),
            () = sleep(pause) => None,
        };
        if let Some(process) = process() {
            after.extend(threads(process));
            peak = peak.max(peak_bytes(process).unwrap_or_default());
        }
        if let Some(done) = done {
            let cpu = after.values().sum::<u64>().saturating_sub(before.values().sum());
            let cpu = Duration::from_nanos(cpu);
            return Ok((done, Cost { cpu, peak }));
        }
    }
}

/// Runs a command, which must exit with one of `codes`. Returns its standard output and its standard error.
pub(super) async fn of_command(command: &mut Command, codes: &[i32]) -> Result<([String; 2], Cost)> {
    command
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let child = command.kill_on_drop(true).spawn()?;
    let process = child.id();
    let ended = async { child.wait_with_output().await.context("wait for the command") };
    let (output, cost) = sample(|| process, HashMap::new(), ended).await?;
    let [out, err] = [output.stdout, output.stderr].map(|text| String::from_utf8_lossy(&text).into_owned());
    let is_expected = output.status.code().is_some_and(|code| codes.contains(&code));
    ensure!(is_expected, "{}: {out:.2000}{err:.2000}", output.status);
    Ok(([out, err], cost))
}
