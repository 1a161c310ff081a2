//! The conformance suite on a real control plane: direct over HTTP/1.1 and HTTP/2, and through kube-apiserver.

use anyhow::Result;
use drydock_tests::clients::Protocol;
use drydock_tests::conformance::Endpoint;
use drydock_tests::conformance_suite;

use crate::fixture::Cluster;

async fn through_kube_apiserver(rule: &str) -> Result<(Cluster, Vec<Endpoint>)> {
    let cluster = Cluster::shared().await?;
    let host = cluster.host()?;
    let endpoint = Endpoint {
        through_host: true,
        ..Endpoint::new(host.clone(), &host, rule, "kube").await?
    };
    Ok((cluster, vec![endpoint]))
}

async fn direct(rule: &str) -> Result<(Cluster, Vec<Endpoint>)> {
    let cluster = Cluster::shared().await?;
    let mut endpoints = Vec::new();
    for (suffix, protocol) in [("h1", Protocol::Http1), ("h2", Protocol::Http2)] {
        let caller = cluster.unmanaged(protocol).await?;
        endpoints.push(Endpoint::new(caller, &cluster.caller, rule, suffix).await?);
    }
    Ok((cluster, endpoints))
}

conformance_suite!(through_kube_apiserver, slow: direct);
