//! The call of each SDK that drains a node and waits, under the role `drydock-node-operator`.

use std::time::Duration;

use anyhow::{Result, ensure};
use drydock_client::Error;
use drydock_client::drain::{Drain, Outcome};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::Part;
use serde_json::json;
use tokio::time::sleep;

use super::examples::Accounts;
use crate::fixture::{Cluster, TIMEOUT, deployment, go_client, node, path, pdb, succeeds};

const SCOPE: &str = "sdk-drain";

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_drain_returns_its_blockers_at_the_timeout_and_outlasts_a_restart_of_the_server() -> Result<()> {
    let program = go_client("drain").await?.as_std().get_program().to_owned();
    let cluster = Cluster::exclusive().await?;
    let scope = cluster.scope(SCOPE).await?;
    scope.add_node(node(SCOPE)).await?;
    scope.create(deployment("web", 1)).await?;
    let budget = scope.protect(pdb("web", "minAvailable", 1), 1).await?;
    let (kubectl, account) = (cluster.kubectl(), format!("{SCOPE}:default"));
    let bind = format!(
        "create clusterrolebinding {SCOPE} --clusterrole=drydock-node-operator --serviceaccount={account}"
    );
    kubectl.ok(&bind.split(' ').collect::<Vec<_>>()).await?;
    let ask = format!("auth can-i create nm --as=system:serviceaccount:{account}");
    let arguments = ask.split(' ').collect::<Vec<_>>();
    eventually(&ask, TIMEOUT, async || kubectl.ok(&arguments).await.map(Some)).await?;
    let accounts = Accounts::of(&cluster, SCOPE).await?;
    let (client, kubeconfig) = (
        accounts.client("default").await?,
        accounts.kubeconfig("default").await?,
    );

    // Each SDK waits for the maintenance that the other one has created.
    let drain = Drain::new(SCOPE, [SCOPE]);
    let both = async |limit: Duration| {
        let mut go = tokio::process::Command::new(&program);
        go.args([SCOPE, SCOPE, &format!("{}s", limit.as_secs())])
            .env("KUBECONFIG", &kubeconfig);
        let rust = async { Ok(Box::pin(drain.run(client.clone(), limit)).await?) };
        tokio::try_join!(rust, succeeds(&mut go))
    };
    eventually("the blockers", TIMEOUT, async || {
        let (rust, go) = both(Duration::from_secs(2)).await?;
        let reason = "Budget";
        ensure!(
            matches!(&rust, Outcome::TimedOut(blockers) if json!(blockers)[0]["reason"] == reason)
                && go == reason,
            "{rust:?}, {go}"
        );
        Ok(Some(()))
    })
    .await?;
    let other = Box::pin(Drain::new(SCOPE, ["other"]).run(client.clone(), TIMEOUT)).await;
    ensure!(matches!(other, Err(Error::NameInUse(_))), "{other:?}");

    let restart = async {
        sleep(Duration::from_secs(2)).await;
        cluster.drydock.kill_part(Part::ApiServer);
        sleep(Duration::from_secs(3)).await;
        cluster.drydock.start_part(Part::ApiServer).await?;
        scope.delete(&budget).await
    };
    let (ends, ()) = tokio::try_join!(Box::pin(both(TIMEOUT * 2)), restart)?;
    assert_eq!(ends, (Outcome::Drained, "drained".to_owned()));
    cluster
        .delete_and_wait(&path("NodeMaintenance", "", SCOPE))
        .await?;
    kubectl.ok(&["delete", "clusterrolebinding", SCOPE]).await?;
    scope.remove().await
}
