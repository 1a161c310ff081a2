//! Runs the commands of `docs/reference/plugin.md` in their order, and checks the exit codes that the page states.

use anyhow::{Context as _, Result, ensure};
use drydock_tests::cluster::own_binaries;
use drydock_tests::manual;
use tokio::process::Command;
use tokio::time::timeout;

use crate::fixture::{Cluster, TIMEOUT, repository};
use crate::plugin::{Plugin, application};

#[tokio::test]
async fn the_page_of_the_plugin_can_be_followed() -> Result<()> {
    let cluster = Cluster::shared().await?;
    let page = "docs/reference/plugin.md";
    let namespace = cluster.namespace("shop").await?;
    // All pods are on the first node: the second one joins later.
    cluster
        .control_plane()
        .add_node("node-a", &[("pool", "old")])
        .await?;
    application(&cluster, &namespace, "old").await?;
    cluster
        .control_plane()
        .add_node("node-b", &[("pool", "old")])
        .await?;
    let plugin = Plugin::new(&cluster).await?;
    let folder = tempfile::tempdir().context("a folder")?;
    std::fs::write(folder.path().join("plan.yaml"), manual::block(page, "plan")?)
        .context("write the plan")?;
    for (line, code) in manual::commands(page)? {
        let words = line
            .strip_prefix("kubectl ")
            .with_context(|| format!("{line} is no kubectl command"))?;
        let mut command = plugin.kubectl_command(words);
        let output = timeout(TIMEOUT, command.current_dir(folder.path()).output())
            .await
            .with_context(|| format!("{line} did not end"))??;
        ensure!(
            output.status.code() == Some(code),
            "{line} ended with {}, the page says {code}:\n{}{}",
            output.status,
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
    }
    manifests_are_accepted(&plugin).await
}

/// Every manifest in the pages about the kinds is accepted by the server.
async fn manifests_are_accepted(plugin: &Plugin) -> Result<()> {
    for entry in std::fs::read_dir(repository()?.join("docs/reference/kinds")).context("read the pages")? {
        let page = format!(
            "docs/reference/kinds/{}",
            entry.context("a page")?.file_name().display()
        );
        for manifest in manual::blocks(&page, "manifest")? {
            let arguments = ["create", "--dry-run=server", "-f", "-"];
            let output = plugin.kubectl.run_with_input(&arguments, &manifest).await?;
            let error = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success(), "{page}: {error}");
        }
    }
    Ok(())
}

#[tokio::test]
async fn the_krew_manifest_names_the_archive_and_its_checksum() -> Result<()> {
    let folder = tempfile::tempdir().context("a folder")?;
    let output = Command::new(repository()?.join("deploy/krew/package.sh"))
        .arg(folder.path())
        .arg("https://example.com/kubectl-drydock.tar.gz")
        .env("DRYDOCK_BIN_DIR", own_binaries().await?)
        .output()
        .await
        .context("run package.sh")?;
    ensure!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    let text = std::fs::read_to_string(folder.path().join("drydock.yaml")).context("read the manifest")?;
    let manifest: serde_json::Value = serde_saphyr::from_str(&text).context("YAML")?;
    let platform = &manifest["spec"]["platforms"][0];
    assert_eq!(platform["bin"], "kubectl-drydock");
    assert_eq!(platform["uri"], "https://example.com/kubectl-drydock.tar.gz");
    let archive = std::fs::read_dir(folder.path())
        .context("read the folder")?
        .filter_map(|entry| Some(entry.ok()?.path()))
        .find(|path| path.extension().is_some_and(|extension| extension == "gz"))
        .context("an archive")?;
    let sum = Command::new("sha256sum")
        .arg(&archive)
        .output()
        .await
        .context("run sha256sum")?;
    let sum = String::from_utf8_lossy(&sum.stdout).into_owned();
    assert_eq!(platform["sha256"].as_str(), sum.split(' ').next());
    let listed = Command::new("tar")
        .arg("tzf")
        .arg(&archive)
        .output()
        .await
        .context("run tar")?;
    for file in platform["files"].as_array().context("files")? {
        let name = file["from"].as_str().context("a name")?;
        ensure!(
            String::from_utf8_lossy(&listed.stdout)
                .lines()
                .any(|line| line == name),
            "{name}"
        );
    }
    Ok(())
}
