//! Dispatches each request that arrives on the process's HTTPS port: to a handler that a controller has registered, such as a
//! webhook, or else to the health checks and metrics.

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;

use crate::app::health::Health;
use crate::cache::own_pod::OwnPod;
use crate::integrations::admission::response;
use crate::registry::{Dispatch, SecurePort};
use crate::runtime::listener::{Peer, Respond};

/// The handlers of the HTTPS port.
#[derive(Debug)]
pub struct Endpoints {
    /// Health and metrics.
    pub health: Health,
    /// The routes that controllers have registered, such as webhooks.
    pub port: SecurePort,
    pub(super) pod: OwnPod,
}

impl Respond for Endpoints {
    async fn respond(&self, request: Request<Incoming>, peer: &Peer) -> Response<Full<Bytes>> {
        match self.port.dispatch(request.uri().path()) {
            Dispatch::Handler(handler) => {
                self.health.note_admission_review();
                handler(request, peer.clone()).await
            }
            // An HTTP error is no denial: the webhook's failure policy applies, which as shipped admits the operation.
            Dispatch::Forbidden => response(
                StatusCode::FORBIDDEN,
                "the path lacks the webhook's secret\n".to_owned(),
            ),
            Dispatch::Unknown => self.health.handle(&request).await,
        }
    }

    fn is_in_service(&self) -> bool {
        self.health.why_not_ready().is_empty() && !self.pod.is_terminating()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tokio::runtime::Handle;
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::fixtures::{api_double, clock_at, context, empty_stores, pod, registry};

    #[tokio::test]
    async fn clients_are_sent_away_from_a_terminating_or_unready_replica() {
        let (clients, _) = api_double(|_| (200, json!({})));
        let (port, stores) = (registry(&clients).secure_port, empty_stores());
        let context = context(stores.clone(), clients, &clock_at(0));
        let unready = CancellationToken::new();
        let endpoints = Endpoints {
            health: Health::new(
                stores.clone(),
                context.metrics.clone(),
                port.access.clone(),
                port.ready_grace.clone(),
                unready.clone(),
                Handle::current(),
            ),
            port,
            pod: OwnPod::new(&context, "shop", "web_1_0a"),
        };
        for deleted in [Some("2026-01-01T00:00:00Z"), None] {
            stores
                .pods
                .put(pod(&json!({"metadata": {"deletionTimestamp": deleted}})));
            assert_eq!(endpoints.is_in_service(), deleted.is_none());
        }
        unready.cancel();
        assert!(!endpoints.is_in_service());
    }
}
