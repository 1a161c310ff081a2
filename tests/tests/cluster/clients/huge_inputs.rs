//! A file beyond a limit is refused with its cause, within 256 MiB and two seconds of CPU time. No cluster is needed.

use std::process::Stdio;

use anyhow::{Result, ensure};
use drydock_tests::cluster::own_binaries;
use serde_json::json;
use tokio::process::Command;

const POD: &str =
    "apiVersion: v1\nkind: Pod\nmetadata: {name: a, namespace: a, uid: a}\nstatus: {phase: Running}\n";
/// Nothing listens on this port, and no command gets as far as to call it.
const CLUSTER: &str = "current-context: c
contexts: [{name: c, context: {cluster: c, user: u}}]
clusters: [{name: c, cluster: {server: 'https://127.0.0.1:1'}}]";

fn files() -> Vec<(&'static str, String)> {
    let volumes = |count| {
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a", "namespace": "a", "uid": "a"},
            "spec": {"volumes": ["VOLUMES"]}, "status": {"phase": "Running"},
        });
        pod.to_string()
            .replace("\"VOLUMES\"", &vec!["{}"; count].join(","))
    };
    let aliases = |name: &str, count| vec![format!("*{name}"); count].join(",");
    let expanding = format!(
        "a: &a {}\nb: &b [{}]\nc: [{}]\n",
        "a".repeat(25_000),
        aliases("a", 49),
        aliases("b", 49)
    );
    let user = |user: &str| format!("{CLUSTER}\nusers: [{{name: u, user: {user}}}]");
    vec![
        ("million.json", volumes(1_000_000)),
        ("quarter.json", volumes(250_000)),
        ("aliases.yaml", format!("{POD}{expanding}")),
        ("plain", user("{token: a}")),
        ("token", user("{tokenFile: /dev/zero}")),
        (
            "key",
            user("{client-certificate: /dev/zero, client-key: /dev/zero}"),
        ),
        (
            "exec",
            user(
                "{exec: {apiVersion: client.authentication.k8s.io/v1, interactiveMode: Never, command: 'yes'}}",
            ),
        ),
    ]
}

#[tokio::test]
async fn every_program_refuses_a_huge_file_quickly() -> Result<()> {
    let (binaries, folder) = (own_binaries().await?, tempfile::tempdir()?);
    for (name, text) in files() {
        std::fs::write(folder.path().join(name), text)?;
    }
    for (line, cause) in [
        ("kubectl-drydock check -f million.json", "limit of 1000000 values"),
        ("kubectl-drydock check -f quarter.json", "limit of 150000 volumes"),
        ("kubectl-drydock check -f aliases.yaml", "limit of 8 MiB"),
        ("kubectl-drydock check -f /dev/zero", "neither UTF-8 nor UTF-16"),
        (
            "kubectl-drydock drain a --plan /dev/zero --kubeconfig plain",
            "larger than 1 MiB",
        ),
        ("kubectl-drydock status --kubeconfig /dev/zero", "limit of 32 MiB"),
        ("kubectl-drydock status --kubeconfig token", "limit of 32 MiB"),
        ("kubectl-drydock status --kubeconfig key", "limit of 32 MiB"),
        ("kubectl-drydock status --kubeconfig exec", "limit of 1 MiB"),
        ("drydock-controller --kubeconfig /dev/zero", "limit of 32 MiB"),
        ("drydock-controller --config /dev/zero", "limit of 32 MiB"),
        ("drydock-apiserver serve --config /dev/zero", "limit of 32 MiB"),
    ] {
        let output = Command::new("sh")
            .arg("-c")
            .arg(format!("ulimit -d 262144 && ulimit -t 2 && exec {line}"))
            .current_dir(folder.path())
            .env_clear()
            .env("PATH", format!("{}:/usr/bin:/bin", binaries.display()))
            // Each thread's stack counts as memory.
            .env("TOKIO_WORKER_THREADS", "2")
            .stdin(Stdio::null())
            .output()
            .await?;
        let printed = String::from_utf8_lossy(&output.stderr) + String::from_utf8_lossy(&output.stdout);
        let is_refused = output.status.code().is_some_and(|code| code != 0);
        ensure!(
            is_refused && printed.contains(cause),
            "{line}: {}: {printed}",
            output.status
        );
    }
    Ok(())
}
