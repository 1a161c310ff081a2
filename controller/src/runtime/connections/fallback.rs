//! Uses the aggregator while the direct route to drydock-apiserver fails: that route needs cluster DNS, which a drain moves.
//!
//! A request that gets no response switches all clients over, and a background probe switches them back. Watches change
//! their route when they are renewed.

use std::error::Error;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use http::{Request, Response, Uri};
use hyper_util::client::legacy;
use kube::Client;
use kube::client::Body;

use crate::runtime::metrics::Metrics;
use crate::runtime::sync::lock;

/// The pause between probes of a failed direct route.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Which route is in use.
pub(super) struct Route {
    is_fallback: Mutex<bool>,
    metrics: Metrics,
}

impl Route {
    pub(super) fn new(metrics: Metrics) -> Arc<Self> {
        Arc::new(Self {
            is_fallback: Mutex::new(false),
            metrics,
        })
    }

    /// A client that takes the route in use.
    pub(super) fn client(self: &Arc<Self>, direct: Client, aggregator: Client) -> Client {
        let (route, namespace) = (Arc::clone(self), direct.default_namespace().to_owned());
        let send = move |request| Arc::clone(&route).send(direct.clone(), aggregator.clone(), request);
        Client::new(tower::service_fn(send), namespace)
    }

    async fn send(
        self: Arc<Self>,
        direct: Client,
        aggregator: Client,
        request: Request<Body>,
    ) -> kube::Result<Response<Body>> {
        if *lock(&self.is_fallback) {
            return aggregator.send(request).await;
        }
        let (head, body) = request.into_parts();
        let body = body.collect_bytes().await?;
        let request = || Request::from_parts(head.clone(), Body::from(body.clone()));
        let error = match direct.send(request()).await {
            Err(kube::Error::Service(error)) => error,
            result => return result,
        };
        // Other errors, such as that of the Lease's fence, say nothing about the route.
        let Some(failure) = error.downcast_ref::<legacy::Error>() else {
            return Err(kube::Error::Service(error));
        };
        if self.switch(true) {
            let cause = failure.source().map(ToString::to_string);
            tracing::warn!(%error, cause, "the direct route to drydock-apiserver failed; using the aggregator");
            tokio::spawn(probe(Arc::downgrade(&self), direct));
        }
        // Repeat only reads, and requests that never got a connection. Any other write may already have been applied.
        if failure.is_connect() || head.method.is_safe() {
            aggregator.send(request()).await
        } else {
            Err(kube::Error::Service(error))
        }
    }

    /// Returns whether the route changed.
    fn switch(&self, to_fallback: bool) -> bool {
        let mut is_fallback = lock(&self.is_fallback);
        self.metrics.set_aggregator_fallback(to_fallback);
        std::mem::replace(&mut *is_fallback, to_fallback) != to_fallback
    }
}

/// Returns to the direct route once it responds, with any status. Ends with the clients.
async fn probe(route: Weak<Route>, direct: Client) {
    while let Some(route) = route.upgrade() {
        tokio::time::sleep(PROBE_INTERVAL).await;
        let mut request = Request::new(Body::empty());
        *request.uri_mut() = Uri::from_static("/livez");
        if let Ok(Ok(_)) = tokio::time::timeout(PROBE_TIMEOUT, direct.send(request)).await {
            route.switch(false);
            tracing::info!("the direct route to drydock-apiserver works again");
            return;
        }
    }
}
