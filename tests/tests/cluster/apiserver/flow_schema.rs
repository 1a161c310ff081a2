//! Proxied requests do not take the seats at kube-apiserver that the server needs to answer them.

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{Options, Part};
use futures_util::future::try_join_all;
use serde_json::json;

use crate::apiserver::security::person;
use crate::fixture::{Cluster, TIMEOUT, eviction_request, requests_of, uid};

const NAMESPACE: &str = "default";
/// Their requests go to the priority levels `workload-low` and `workload-high`. The scheduler uses the latter too.
const USERS: [&str; 2] = [
    "system:serviceaccount:default:operator",
    "system:serviceaccount:kube-system:operator",
];
const BURST: u64 = 128;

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
    for (first, name) in [0, 1000].into_iter().zip(USERS) {
        cluster.grant(NAMESPACE, name, &all).await?;
        let user = cluster.host_as(Some(&person(&cluster, name, Some("system:serviceaccounts"))?))?;
        let create = async |number| {
            let request = eviction_request(NAMESPACE, &format!("pod-{number}"), &uid(0xf105, number));
            let response = user.post(&requests_of(NAMESPACE), &request).await?;
            response.expect(201).map(|_| Some(()))
        };
        eventually("the role to take effect", TIMEOUT, async || create(first).await).await?;
        try_join_all((1..=BURST).map(|number| Box::pin(create(first + number)))).await?;
    }
    // A stalled burst can still succeed, once kube-apiserver lends its level more seats.
    let kubectl = cluster.control_plane().admin();
    let metrics = kubectl.ok(&["get", "--raw=/metrics"]).await?;
    let dispatched = r#"apiserver_flowcontrol_dispatched_requests_total{flow_schema="drydock-apiserver","#;
    let levels: Vec<_> = metrics
        .lines()
        .filter_map(|line| line.strip_prefix(dispatched))
        .collect();
    ensure!(
        matches!(levels[..], [level] if level.starts_with(r#"priority_level="drydock-apiserver""#)),
        "the reviews were dispatched in {levels:?}"
    );
    Ok(())
}
