//! The memory of the plugin's commands.

use std::collections::BTreeMap;
use std::fs::{File, read_to_string};

use anyhow::{Context as _, Result, ensure};
use drydock_tests::cluster::{ControlPlane, own_binaries};
use drydock_tests::load::{Goal, Report, Unit, show};
use serde_json::{Value, json};
use tokio::process::Command;

use super::proxy::Proxy;
use crate::usage::run_measured;

const MEMORY: Goal = Goal::AtMost(1024.0 * 1024.0 * 1024.0, Unit::Bytes);
const NODE: &str = "node-00300";
/// The only Deployment that blocks its drain.
const BLOCKER: &str = "single-00300";

pub(super) async fn measure(
    plane: &ControlPlane,
    proxy: &Proxy,
    nodes: u64,
    report: &mut Report,
) -> Result<()> {
    let (plugin, folder) = (
        own_binaries().await?.join("kubectl-drydock"),
        plane.folder().path(),
    );
    let (out, err) = (folder.join("plugin.out"), folder.join("plugin.err"));
    let mut run = async |arguments: &[&str], code| {
        let mut command = Command::new(&plugin);
        command
            .args(arguments)
            .env("KUBECONFIG", &proxy.kubeconfig)
            .env("HOME", folder);
        command.stdout(File::create(&out)?).stderr(File::create(&err)?);
        let before = proxy.sent();
        let (status, memory, cpu) = run_measured(&mut command).await?;
        let (out, err) = (read_to_string(&out)?, read_to_string(&err)?);
        ensure!(
            status.code() == Some(code),
            "{arguments:?} ended with {status}: {err}"
        );
        report.row(
            &format!(
                "{nodes} nodes: peak memory of {}",
                arguments.first().context("a command")?
            ),
            MEMORY,
            memory as f64,
            &[
                format!("CPU {}", show(cpu)),
                format!("{} objects read", proxy.sent() - before),
            ],
        );
        Ok((out, err))
    };

    let (_, summary) = run(
        &[
            "drain",
            NODE,
            "--name=large",
            "--wait=false",
            "--unmanaged-pods=evict",
            "--emptydir-pods=evict",
        ],
        0,
    )
    .await?;
    let warnings: Vec<_> = summary
        .lines()
        .filter(|line| line.starts_with("Warning") && !line.contains("free resources"))
        .collect();
    ensure!(
        !warnings.is_empty() && warnings.iter().all(|line| line.contains(BLOCKER)),
        "{summary}"
    );
    plane.admin().ok(&["delete", "nodemaintenance", "large"]).await?;

    let (text, _) = run(&["preflight", NODE], 8).await?;
    ensure!(
        ["30 pods to evict", BLOCKER, "1 finding blocks"]
            .iter()
            .all(|part| text.contains(part)),
        "{text}"
    );

    let (text, _) = run(&["check", "-o", "json"], 8).await?;
    verify_check(&serde_json::from_str(&text)?, nodes)
}

/// Every Deployment must have the outcomes of its shape, without and with Drydock.
fn verify_check(checked: &Value, nodes: u64) -> Result<()> {
    let drained = checked.get("nodes");
    ensure!(drained == Some(&json!(nodes)), "check drained {drained:?} nodes");
    let mut outcomes = BTreeMap::new();
    for workload in checked
        .get("workloads")
        .and_then(Value::as_array)
        .context("workloads")?
    {
        let text = |field| workload.get(field).and_then(Value::as_str).unwrap_or_default();
        let key = (
            text("name").split(['/', '-']).nth(1).unwrap_or_default(),
            text("kubectlDrain"),
            text("drydock"),
        );
        *outcomes.entry(key).or_insert(0) += 1;
    }
    let expected = [
        ("single", "Blocks", "Blocks"),
        ("plain", "MayGoDown", "Unharmed"),
        ("apart", "Unharmed", "Unharmed"),
        ("spread", "MayGoDown", "Unharmed"),
        ("guarded", "Unharmed", "Unharmed"),
        ("worker", "MayGoDown", "Unharmed"),
    ]
    .map(|outcome| (outcome, nodes));
    ensure!(outcomes == BTreeMap::from(expected), "check found {outcomes:?}");
    Ok(())
}
