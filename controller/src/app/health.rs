//! Answers `/livez`, `/readyz`, `/healthz` and `/metrics`. [`access`](crate::runtime::access) decides who may read what.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::Full;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::cache::stores::Stores;
use crate::cache::unfit::Unfit;
use crate::registry::ReadyGrace;
use crate::runtime::access::SecurePortAuthorizer;
use crate::runtime::metrics::Metrics;

/// How long a task may wait to be scheduled before `/livez` reports the controllers as blocked. This is longer than the time for
/// which a relist of a large cluster blocks the controllers' thread.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(5);

const TEXT: &str = "text/plain; charset=utf-8";

/// The state that the endpoints report.
#[derive(Debug, Clone)]
pub struct Health {
    stores: Stores,
    metrics: Metrics,
    access: Arc<SecurePortAuthorizer>,
    /// How long the watch of an essential kind, such as pods, may fail before the process counts as not ready.
    grace: ReadyGrace,
    shutdown: CancellationToken,
    controllers: Handle,
}

impl Health {
    /// Creates the health checks.
    ///
    /// The process turns ready once the stores are synced. It turns unready when `shutdown` is cancelled, or when the watch of an
    /// essential kind has failed for `grace`. [`Stores::not_serving`] says which outages of the API servers are exempt.
    ///
    /// The process is alive as long as the Tokio runtime `controllers` still runs new tasks.
    pub fn new(
        stores: Stores,
        metrics: Metrics,
        access: Arc<SecurePortAuthorizer>,
        grace: impl Into<ReadyGrace>,
        shutdown: CancellationToken,
        controllers: Handle,
    ) -> Self {
        Self {
            stores,
            metrics,
            access,
            grace: grace.into(),
            shutdown,
            controllers,
        }
    }

    /// Why the readiness probe should fail; empty if the process is ready.
    pub(super) fn why_not_ready(&self) -> Vec<Unfit> {
        if self.shutdown.is_cancelled() {
            return vec![Unfit::new("shutting down")];
        }
        self.stores
            .not_serving(self.grace.get(), self.grace.is_server_down())
    }

    /// Records a call to a route that a controller has registered, such as a webhook. The stores take it as a sign that
    /// kube-apiserver is up.
    pub(super) fn note_admission_review(&self) {
        self.stores.note_review();
    }

    /// Status, content type and body of the response.
    fn respond(&self, method: &Method, path: &str) -> (StatusCode, &'static str, String) {
        if method != Method::GET && method != Method::HEAD {
            return (StatusCode::METHOD_NOT_ALLOWED, TEXT, "only GET\n".to_owned());
        }
        match path {
            "/livez" => (StatusCode::OK, TEXT, "ok".to_owned()),
            "/readyz" | "/healthz" => match self.why_not_ready().as_slice() {
                [] => (StatusCode::OK, TEXT, "ok".to_owned()),
                reasons => {
                    // Anybody may ask, so the causes are left to the log.
                    let lines = reasons.iter().flat_map(|one| [one.what.as_str(), "\n"]);
                    (StatusCode::SERVICE_UNAVAILABLE, TEXT, lines.collect())
                }
            },
            "/metrics" => {
                const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
                (StatusCode::OK, OPEN_METRICS, self.metrics.render())
            }
            _ => (StatusCode::NOT_FOUND, TEXT, "not found\n".to_owned()),
        }
    }

    /// Whether the controllers' thread runs a new task within `LIVENESS_TIMEOUT`. This does not look for background tasks that
    /// have ended, because the process exits when one does.
    async fn is_alive(&self) -> bool {
        let turn = self.controllers.spawn(async {});
        matches!(tokio::time::timeout(LIVENESS_TIMEOUT, turn).await, Ok(Ok(())))
    }

    /// Answers a request, without reading the request's body.
    pub async fn handle<B: Sync>(&self, request: &Request<B>) -> Response<Full<Bytes>> {
        let path = request.uri().path();
        let authorization = request.headers().get(header::AUTHORIZATION);
        let authorization = authorization.and_then(|header| header.to_str().ok());
        let (status, content_type, body) = match self.access.check(path, authorization).await {
            Ok(()) if path == "/livez" && !self.is_alive().await => {
                let text = "the controllers are blocked\n".to_owned();
                (StatusCode::INTERNAL_SERVER_ERROR, TEXT, text)
            }
            Ok(()) => self.respond(request.method(), path),
            Err((status, text)) => (status, TEXT, text),
        };
        let mut response = Response::new(Full::from(body));
        *response.status_mut() = status;
        let headers = response.headers_mut();
        headers.insert(
            header::CONTENT_TYPE,
            header::HeaderValue::from_static(content_type),
        );
        headers.insert(
            header::X_CONTENT_TYPE_OPTIONS,
            header::HeaderValue::from_static("nosniff"),
        );
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cache::stores::Informers;
    use crate::cache::watch_metrics::WatchFailures;
    use crate::fixtures::{clock_at, empty_stores};
    use crate::runtime::access::tests::host;
    use crate::runtime::informer::watch_health::READY_GRACE;

    #[tokio::test(start_paused = true)]
    async fn process_whose_watch_fails_is_not_ready_and_names_it() {
        let stores = empty_stores();
        let access = Arc::new(SecurePortAuthorizer::new(host(), Vec::new(), clock_at(0)));
        let metrics = Metrics::default();
        metrics.register_collector(WatchFailures(stores.clone()));
        let health = Health::new(
            stores.clone(),
            metrics,
            access,
            READY_GRACE,
            CancellationToken::new(),
            Handle::current(),
        );
        let ready = || health.respond(&Method::GET, "/readyz");
        assert_eq!(ready().0, StatusCode::OK);
        stores
            .nodes
            .health()
            .failed("nodes is forbidden:\nsecret (403)".to_owned());
        assert_eq!(ready().0, StatusCode::OK, "a server may be restarting");
        tokio::time::advance(Duration::from_secs(12)).await;
        let (status, _, text) = ready();
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(text, "the watch of nodes has failed for 12 s\n");
        let text = health.respond(&Method::GET, "/metrics").2;
        for line in [
            "drydock_controller_watch_failing_seconds{resource=\"nodes\"} 12.0",
            "drydock_controller_watch_failing_seconds{resource=\"pods\"} 0.0",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}: {text}");
        }
        stores.nodes.health().delivered();
        assert_eq!(ready().0, StatusCode::OK);
    }

    #[tokio::test(start_paused = true)]
    async fn process_with_the_bridge_stays_ready_beyond_the_fail_open_timeout() {
        let stores = empty_stores();
        let access = Arc::new(SecurePortAuthorizer::new(host(), Vec::new(), clock_at(0)));
        let grace = ReadyGrace::from(crate::integrations::bridge::READY_GRACE);
        let health = Health::new(
            stores.clone(),
            Metrics::default(),
            access,
            grace.clone(),
            CancellationToken::new(),
            Handle::current(),
        );
        stores.requests.health().failed("unavailable (503)".to_owned());
        tokio::time::advance(Duration::from_secs(70)).await;
        assert_eq!(health.respond(&Method::GET, "/readyz").0, StatusCode::OK);
        tokio::time::advance(Duration::from_secs(50)).await;
        assert_eq!(
            health.respond(&Method::GET, "/readyz").0,
            StatusCode::SERVICE_UNAVAILABLE
        );

        grace.set_server_down(true);
        stores
            .maintenances
            .health()
            .failed("unavailable (503)".to_owned());
        tokio::time::advance(Duration::from_hours(1)).await;
        assert_eq!(health.why_not_ready(), []);
        stores.namespaces.health().failed("forbidden (403)".to_owned());
        tokio::time::advance(grace.get()).await;
        assert!(health.why_not_ready()[0].what.contains("namespaces"));
    }

    #[tokio::test(start_paused = true)]
    async fn process_whose_controllers_are_blocked_is_not_alive() {
        let blocked = tokio::runtime::Builder::new_current_thread().build().unwrap();
        for (controllers, code) in [(Handle::current(), 200), (blocked.handle().clone(), 500)] {
            let health = Health::new(
                empty_stores(),
                Metrics::default(),
                Arc::new(SecurePortAuthorizer::new(
                    host(),
                    vec!["/livez".to_owned()],
                    clock_at(0),
                )),
                READY_GRACE,
                CancellationToken::new(),
                controllers,
            );
            let response = health.handle(&Request::get("/livez").body(()).unwrap()).await;
            assert_eq!(response.status(), code);
        }
        blocked.shutdown_background();
    }

    #[tokio::test]
    async fn process_is_ready_from_synced_stores_until_shutdown() {
        let (_informers, stores) = Informers::new();
        let shutdown = CancellationToken::new();
        let clock = clock_at(0);
        let access = Arc::new(SecurePortAuthorizer::new(host(), Vec::new(), clock));
        let health = Health::new(
            stores,
            Metrics::default(),
            access,
            READY_GRACE,
            shutdown.clone(),
            Handle::current(),
        );
        let get = |path| health.respond(&Method::GET, path);
        assert_eq!(get("/livez").0, StatusCode::OK);
        let (status, _, text) = get("/readyz");
        assert_eq!(status, StatusCode::SERVICE_UNAVAILABLE);
        assert!(text.contains("pods"), "{text}");
        shutdown.cancel();
        assert!(get("/healthz").2.contains("shutting down"));
        assert!(get("/metrics").2.ends_with("# EOF\n"));
        assert_eq!(get("/").0, StatusCode::NOT_FOUND);
        assert_eq!(
            health.respond(&Method::POST, "/livez").0,
            StatusCode::METHOD_NOT_ALLOWED
        );
    }
}
