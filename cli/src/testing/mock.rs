//! A mock API server for unit tests.

use std::sync::Arc;
use std::time::Duration;

use kube::client::Body;
use serde_json::Value;

use crate::connection::api::Session;
use crate::connection::transport::{Settings, Transport};
use crate::terminal::same_cluster::SameCluster;

/// A session whose server responds to each path with a status code and a body.
pub(crate) fn session(respond: impl Fn(&str) -> (u16, Value) + Send + Sync + 'static) -> Session {
    session_with_bodies(move |uri, _| respond(uri.path()))
}

/// Like `session`, but `respond` gets the whole URI and the request's JSON body, which is null if there is none.
pub(crate) fn session_with_bodies(
    respond: impl Fn(&http::Uri, Value) -> (u16, Value) + Send + Sync + 'static,
) -> Session {
    distant_session(Duration::ZERO, respond)
}

/// Like `session_with_bodies`, but each call takes `round_trip`.
pub(crate) fn distant_session(
    round_trip: Duration,
    respond: impl Fn(&http::Uri, Value) -> (u16, Value) + Send + Sync + 'static,
) -> Session {
    session_of(move |uri, sent| {
        let (code, body) = respond(uri, sent);
        async move {
            if !round_trip.is_zero() {
                tokio::time::sleep(round_trip).await;
            }
            http::Response::builder().status(code).body(body).unwrap()
        }
    })
}

/// Like `session_with_bodies`, but `respond` also chooses the headers of each response, and when it arrives.
pub(crate) fn session_of<F: Future<Output = http::Response<Value>> + Send + 'static>(
    respond: impl Fn(&http::Uri, Value) -> F + Send + Sync + 'static,
) -> Session {
    let respond = Arc::new(respond);
    let service = tower::service_fn(move |request: http::Request<Body>| {
        let respond = Arc::clone(&respond);
        async move {
            let (head, body) = request.into_parts();
            let sent = serde_json::from_slice(&body.collect_bytes().await.unwrap()).unwrap_or_default();
            let mut response = respond(&head.uri, sent).await;
            // Tests write only the members that matter to them. Every response of Kubernetes has more.
            let code = response.status();
            if let Some(members) = response.body_mut().as_object_mut() {
                if code.is_success() {
                    members.entry("metadata").or_insert(serde_json::json!({}));
                } else {
                    members.entry("code").or_insert(code.as_u16().into());
                }
            }
            Ok::<_, http::Error>(response.map(|body| Body::from(body.to_string().into_bytes())))
        }
    });
    let client = kube::Client::new(service, "default");
    let transport = Transport::new(client, Settings::default());
    Session::new(transport, SameCluster::default())
}
