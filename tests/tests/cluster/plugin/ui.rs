//! The web page in headless Chromium, through a real drain and a rollout. The steps are in `cli/ui/test`.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{Component, NAMESPACE, Options, Part, own_binaries};
use tokio::process::Command;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::bridge::bridged_scope;
use crate::fixture::{Cluster, path, repository};

const PATIENCE: Duration = Duration::from_mins(15);

async fn run(command: &mut Command) -> Result<String> {
    let output = timeout(PATIENCE, command.kill_on_drop(true).output())
        .await
        .with_context(|| format!("{command:?} did not end"))??;
    eprintln!("{}", String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{command:?} failed");
    Ok(String::from_utf8(output.stdout)?)
}

/// Runs these steps. The page shows all of a cluster, so they need one of their own.
async fn browse(cluster: &Cluster, steps: &str) -> Result<()> {
    let driver = {
        // Two builds would replace each other's files.
        static BUILD: Mutex<()> = Mutex::const_new(());
        let _build = BUILD.lock().await;
        run(Command::new(repository()?.join("cli/ui/run.sh")).arg("driver")).await?
    };
    let kubectl = cluster.control_plane().admin();
    let printed = run(Command::new(driver.trim())
        .arg(steps)
        .env("DRYDOCK_BIN_DIR", own_binaries().await?)
        .env("KUBECTL", &kubectl.binary)
        .env("KUBECONFIG", &kubectl.kubeconfig)
        .env("HOME", &kubectl.home)
        .env_remove("HTTPS_PROXY")
        .env_remove("https_proxy"))
    .await?;
    assert_eq!(printed, "done\n");
    Ok(())
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_web_page_follows_a_drain() -> Result<()> {
    browse(&Cluster::start(Options::default()).await?, "drain").await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_web_page_says_what_the_plugin_says() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    bridged_scope(&cluster, "bridged").await?.remove().await?;
    browse(&cluster, "views").await
}

/// Causes a fault when the browser's steps ask for it with a `ConfigMap`, and then deletes that.
async fn on_request(cluster: &Cluster, name: &str, fault: impl Future<Output = Result<()>>) -> Result<()> {
    let request = path("ConfigMap", "default", name);
    eventually(name, PATIENCE, async || Ok(cluster.get(&request).await.ok())).await?;
    fault.await?;
    cluster.delete(&request).await
}

async fn lose_store(cluster: &Cluster) -> Result<()> {
    let drydock = &cluster.drydock;
    drydock.kill_part(Part::ApiServer);
    let history = path("ConfigMap", NAMESPACE, "drydock-history");
    cluster.shows(&history, "wasUnavailable").await?;
    std::fs::remove_dir_all(drydock.data_dir())?;
    drydock.start_part(Part::ApiServer).await?;
    drydock.available().await
}

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn the_web_page_stays_right_through_faults() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    bridged_scope(&cluster, "bridged").await?.remove().await?;
    let faults = async {
        let stop_kubelets = async {
            cluster.control_plane().kill_component(Component::Kwok);
            Ok(())
        };
        on_request(&cluster, "stop-kubelets", stop_kubelets).await?;
        on_request(&cluster, "lose-store", lose_store(&cluster)).await
    };
    tokio::try_join!(Box::pin(browse(&cluster, "faults")), Box::pin(faults)).map(drop)
}
