//! The example in Python, whose TLS is stricter about certificates than that of Go and Rust.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::Protocol;
use drydock_tests::cluster::built;
use drydock_tests::objects::{ROOT, idle_maintenance};
use drydock_tests::standalone::Standalone;
use serde_json::json;
use tokio::process::Command;
use tokio::time::timeout;

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/python/wait_drained.py");

#[tokio::test]
async fn the_python_example_waits_for_a_drain() -> Result<()> {
    let python = built("tests/clients/python/build.sh", &[] as &[&str]).await?;
    let standalone = Standalone::start().await?;
    standalone.start_controller().await?;
    let caller = standalone.caller(Protocol::Http2)?;
    let node = json!({ "metadata": { "name": "a", "labels": { "kubernetes.io/hostname": "a" } } });
    caller.post("/api/v1/nodes", &node).await?.expect(201)?;
    let mut maintenance = idle_maintenance("replace-disk", "a");
    maintenance["spec"]["stage"] = json!("Drain");
    caller
        .post(&format!("{ROOT}/nodemaintenances"), &maintenance)
        .await?
        .expect(201)?;

    let mut example = Command::new(python);
    example
        .args([EXAMPLE, "replace-disk"])
        .env("KUBECONFIG", standalone.kubeconfig())
        .kill_on_drop(true);
    // The example retries a failed handshake for ever, and prints why to standard error.
    let status = timeout(Duration::from_mins(1), example.status())
        .await
        .context("the example did not end")??;
    ensure!(status.success(), "{status}");
    Ok(())
}
