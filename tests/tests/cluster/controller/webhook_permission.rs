//! A controller whose role lacks the permission to read its webhooks' configurations.

use anyhow::{Result, ensure};
use drydock_tests::calls::Caller;
use drydock_tests::clients::{Protocol, eventually};
use drydock_tests::cluster::{Options, Part};
use serde_json::json;

use crate::fixture::{Cluster, TIMEOUT, path};

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_controller_is_unready_until_it_may_list_its_webhooks_even_if_they_do_not_exist() -> Result<()> {
    let cluster = Cluster::start(Options::default()).await?;
    let binding = path("ClusterRoleBinding", "", "drydock-controller-bridge");
    let subjects = cluster.get(&binding).await?["subjects"].take();
    cluster.patch(&binding, json!({"subjects": []})).await?;
    cluster.drydock.stop_part(Part::Controller).await?;
    let _controller = cluster.controller("forbidden", &[])?;
    cluster.leads("forbidden").await?;
    let probe = Caller::new(cluster.drydock.controller_client(None, Protocol::Http1)?);
    let answers = async |status: u16, words: &str| {
        eventually(words, TIMEOUT, async || {
            let answer = probe.get("/readyz").await?;
            ensure!(
                answer.status == status && answer.text().contains(words),
                "{}",
                answer.text()
            );
            Ok(Some(()))
        })
        .await
    };
    answers(503, "list and watch validatingwebhookconfigurations").await?;
    cluster.patch(&binding, json!({"subjects": subjects})).await?;
    answers(200, "ok").await
}
