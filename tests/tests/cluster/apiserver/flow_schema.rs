//! Proxied requests do not take the seats at kube-apiserver that the server needs to answer them.

use anyhow::Result;
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{Options, Part};
use futures_util::future::try_join_all;
use serde_json::json;

use crate::apiserver::security::person;
use crate::fixture::{Cluster, TIMEOUT, eviction_request, requests_of, uid};

const NAMESPACE: &str = "default";
const USER: &str = "operator";

#[tokio::test]
#[ignore = "slow: make test-all"]
async fn a_burst_of_more_requests_than_seats_gets_its_reviews() -> Result<()> {
    let seats = [
        "--max-requests-inflight=20",
        "--max-mutating-requests-inflight=10",
    ];
    let cluster = Cluster::start(Options {
        apiserver_flags: seats.map(str::to_owned).to_vec(),
        ..Options::default()
    })
    .await?;
    cluster.drydock.stop_part(Part::Controller).await?;
    let all = json!([{"apiGroups": ["", "coordination.k8s.io"], "resources": ["*"], "verbs": ["*"]}]);
    cluster.grant(NAMESPACE, USER, &all).await?;
    // The group decides the priority level.
    let user = cluster.host_as(Some(&person(&cluster, USER, Some("system:serviceaccounts"))?))?;
    let create = async |number| {
        let request = eviction_request(NAMESPACE, &format!("pod-{number}"), &uid(0xf105, number));
        let response = user.post(&requests_of(NAMESPACE), &request).await?;
        response.expect(201).map(|_| Some(()))
    };
    eventually("the role to take effect", TIMEOUT, async || create(0).await).await?;
    try_join_all((1..=128).map(|number| Box::pin(create(number)))).await?;
    Ok(())
}
