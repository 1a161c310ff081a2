//! The conformance suite against a server in standalone mode, over HTTP/1.1 and HTTP/2.

use anyhow::Result;
use drydock_tests::clients::Protocol;
use drydock_tests::conformance::Endpoint;
use drydock_tests::conformance_suite;
use drydock_tests::standalone::shared;

async fn endpoint(rule: &str, suffix: &str, protocol: Protocol) -> Result<Endpoint> {
    let caller = shared().await?.caller(protocol)?;
    Endpoint::new(caller.clone(), &caller, rule, suffix).await
}

async fn http1(rule: &str) -> Result<((), Vec<Endpoint>)> {
    Ok(((), vec![endpoint(rule, "h1", Protocol::Http1).await?]))
}

async fn http2(rule: &str) -> Result<((), Vec<Endpoint>)> {
    Ok(((), vec![endpoint(rule, "h2", Protocol::Http2).await?]))
}

conformance_suite!(http1, slow: http2);
