//! A cluster for unit tests.

use std::time::Duration;

use kube::client::Body;
use serde_json::Value;

use crate::api::Session;
use crate::same_cluster::SameCluster;
use crate::transport::Transport;

/// A session whose server responds to each path with a status code and a body.
pub(crate) fn session(respond: impl Fn(&str) -> (u16, Value) + Send + 'static) -> Session {
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let (code, body) = respond(request.uri().path());
        let body = Body::from(body.to_string().into_bytes());
        std::future::ready(http::Response::builder().status(code).body(body))
    });
    let client = kube::Client::new(service, "default");
    let transport = Transport::new(client, Duration::from_secs(30), false);
    Session::new(transport, SameCluster::default())
}
