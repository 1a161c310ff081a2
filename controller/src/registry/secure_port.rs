//! The routes and settings of the controller's HTTPS port (the *secure port*), to which controllers add their webhooks and other
//! handlers.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;

use super::secret_paths::SecretPaths;
use crate::runtime::access::SecurePortAuthorizer;
use crate::runtime::api::Clients;
use crate::runtime::informer::watch_health::READY_GRACE;
use crate::runtime::listener::Peer;
use crate::runtime::sync::lock;

type Handler =
    Box<dyn Fn(Request<Incoming>, Peer) -> BoxFuture<'static, Response<Full<Bytes>>> + Send + Sync>;

/// How long an essential watch may fail before the process reports that it is not ready. A watch is *essential* if the process
/// cannot act without it. Clones share the setting.
#[derive(Debug, Clone)]
pub struct ReadyGrace {
    length: Arc<Mutex<Duration>>,
    is_server_down: Arc<AtomicBool>,
}

impl From<Duration> for ReadyGrace {
    fn from(grace: Duration) -> Self {
        Self {
            length: Arc::new(Mutex::new(grace)),
            is_server_down: Arc::default(),
        }
    }
}

impl ReadyGrace {
    /// The current grace period.
    pub fn get(&self) -> Duration {
        *lock(&self.length)
    }

    /// Sets the grace period.
    pub fn set(&self, grace: Duration) {
        *lock(&self.length) = grace;
    }

    /// Whether drydock-apiserver is down for all replicas of the controller, judging by the readiness of that server's pods.
    ///
    /// Failing watches of Drydock's kinds then do not make this replica unready. No other replica could serve better, and a drain
    /// that begins when drydock-apiserver returns must find a replica behind the webhook's Service.
    pub fn is_server_down(&self) -> bool {
        self.is_server_down.load(Ordering::Relaxed)
    }

    /// Sets [`Self::is_server_down`].
    pub fn set_server_down(&self, is_down: bool) {
        self.is_server_down.store(is_down, Ordering::Relaxed);
    }
}

/// Who responds to a request.
pub enum Dispatch<'a> {
    /// The handler of a route.
    Handler(&'a Handler),
    /// Nobody: the request is for a webhook, and lacks its secret.
    Forbidden,
    /// No route has this path.
    Unknown,
}

impl std::fmt::Debug for Dispatch<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Dispatch")
    }
}

/// The routes and settings of the secure port.
pub struct SecurePort {
    /// The API clients for handlers. Their writes are sent even if this replica is not the leader.
    pub clients: Clients,
    /// Checks bearer tokens. The port checks only the callers of webhooks. Any other route's handler must check its own.
    pub access: Arc<SecurePortAuthorizer>,
    /// The CA file that verifies client certificates. With `None`, clients are not asked for a certificate.
    pub client_authority: Option<PathBuf>,
    /// How long an essential watch may fail before the process turns unready, and so is removed from its Service.
    pub ready_grace: ReadyGrace,
    routes: BTreeMap<&'static str, Handler>,
    /// For each route that is a webhook, the paths at which it answers.
    pub(super) webhooks: BTreeMap<&'static str, Arc<SecretPaths>>,
}

impl std::fmt::Debug for SecurePort {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_list().entries(self.routes.keys()).finish()
    }
}

impl SecurePort {
    /// A port without routes.
    pub fn new(clients: Clients, access: SecurePortAuthorizer) -> Self {
        Self {
            clients,
            access: Arc::new(access),
            client_authority: None,
            ready_grace: READY_GRACE.into(),
            routes: BTreeMap::new(),
            webhooks: BTreeMap::new(),
        }
    }

    /// Serves a path, in every replica. For a webhook, use [`Registry::serve_webhook`](super::Registry::serve_webhook).
    pub fn serve<S, R>(
        &mut self,
        path: &'static str,
        service: S,
        respond: fn(Arc<S>, Request<Incoming>, Peer) -> R,
    ) where
        S: Send + Sync + 'static,
        R: Future<Output = Response<Full<Bytes>>> + Send + 'static,
    {
        let service = Arc::new(service);
        let handler = move |request, peer| respond(Arc::clone(&service), request, peer).boxed();
        self.routes.insert(path, Box::new(handler));
    }

    /// Whether any route is an admission webhook, which kube-apiserver calls.
    pub fn has_webhook(&self) -> bool {
        !self.webhooks.is_empty()
    }

    /// Who responds to a request for this path.
    pub fn dispatch(&self, path: &str) -> Dispatch<'_> {
        let route = match self.webhooks.iter().find(|(_, paths)| paths.accepts(path)) {
            Some((route, _)) => *route,
            // kube-apiserver calls `/` while a configuration has no path.
            None if path == "/" || path.starts_with("/admit/") => return Dispatch::Forbidden,
            None => path,
        };
        self.route(route).map_or(Dispatch::Unknown, Dispatch::Handler)
    }

    /// The handler of this route, if there is one.
    pub fn route(&self, path: &str) -> Option<&Handler> {
        self.routes.get(path)
    }
}
