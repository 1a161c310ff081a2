//! The plugin's waits while the only kube-apiserver restarts, as it does in an upgrade with kubeadm.

use std::fs::{self, File};

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{Component, Part};

use crate::fixture::Cluster;
use crate::plugin::apps::Apps;
use crate::plugin::{COMMAND_DEADLINE, Plugin};

const NODES: usize = 5;
/// It ends once the test has killed kube-apiserver, or has removed the directory.
const SCRIPT: &str = r#"
cd "$(dirname "$0")"
echo "$NODE" >> log
while test -e script && ! test -e "$NODE"; do sleep 0.1; done
"#;

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn each_node_gets_its_command_once_though_kube_apiserver_restarts() -> Result<()> {
    let cluster = Cluster::restartable().await?;
    // Its user has only the roles of the manual, which kube-apiserver must load before it permits anything.
    let plugin = Plugin::new(&cluster).await?;
    Apps::new(&cluster, "restarts", &[""; NODES]).await?;
    let directory = tempfile::tempdir()?;
    let file = |name: &str| directory.path().join(name);
    let read = |name: &str| fs::read_to_string(file(name)).unwrap_or_default();
    fs::write(file("script"), SCRIPT)?;
    let line = format!(
        "rollout start -l pool=restarts --name restarts --exec 'sh {}'",
        file("script").display()
    );
    let output = File::create(file("output"))?;
    let mut command = plugin.command(&line);
    let mut child = command.stdout(output.try_clone()?).stderr(output).spawn()?;
    // A controller exits when it loses its Lease, and a cluster restarts it.
    let revive_controller = async || {
        if !cluster.drydock.is_running(Part::Controller)? {
            cluster.drydock.start_part(Part::Controller).await?;
        }
        anyhow::Ok(())
    };

    for number in 0..NODES {
        let node = eventually("the next command", COMMAND_DEADLINE, async || {
            revive_controller().await?;
            let node = read("log").lines().nth(number).map(str::to_owned);
            ensure!(node.is_some(), "{}", read("output"));
            Ok(node)
        })
        .await?;
        cluster.control_plane().kill_component(Component::ApiServer);
        fs::write(file(&node), "")?;
        cluster
            .control_plane()
            .start_component(Component::ApiServer)
            .await?;
    }
    let status = eventually("the end of the rollout", COMMAND_DEADLINE, async || {
        revive_controller().await?;
        Ok(child.try_wait()?)
    })
    .await?;
    ensure!(status.success(), "{status}: {}", read("output"));
    // Shows which responses of a starting kube-apiserver this run has met.
    println!("{}", read("output"));
    let mut ran: Vec<String> = read("log").lines().map(str::to_owned).collect();
    ran.sort();
    let nodes: Vec<String> = (0..NODES).map(|number| format!("restarts-{number}")).collect();
    assert_eq!(ran, nodes);
    cluster.drydock.available().await
}
