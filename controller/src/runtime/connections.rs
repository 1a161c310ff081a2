//! Creates the controller's clients of kube-apiserver and drydock-apiserver. Each purpose has its own connections.
//!
//! | clients | for | connections |
//! | --- | --- | --- |
//! | calls | the controllers' reads and writes | one HTTP/2 connection to each server; HTTP/1.1 if it offers no HTTP/2 |
//! | watches | the informers | as for `calls`, but separate from those |
//! | unfenced | calls that need no leadership, such as Events | HTTP/1.1, so a call that times out closes its connection |
//! | lease | the leader election Lease | HTTP/1.1, on the election's own thread, so that no other work delays a renewal |
//! | served | the handlers of the HTTPS port, such as the webhooks | HTTP/1.1 |
//!
//! One shared HTTP/2 connection costs both sides less than many connections. HTTP/2 pings and TCP keepalives detect a peer that
//! has lost power. The *direct route* reaches drydock-apiserver without going through kube-apiserver's aggregator. While that
//! route fails, all clients use the aggregator: see `fallback`.

mod fallback;

use std::path::Path;
use std::time::Duration;

use drydock_connect::{Options, Protocol, Target};
use kube::Client;
use tokio::runtime::Handle;

use self::fallback::Route;
use crate::runtime::api::Clients;
use crate::runtime::transport::TransportLayer;

/// How long an HTTP/2 connection with calls in flight may be silent before a ping is sent, and also how long the reply may take.
/// The two waits together are shorter than a call's deadline, so that the next call does not wait on a dead connection.
const PING_INTERVAL: Duration = Duration::from_secs(5);
/// The deadline of DNS, TCP and TLS together on the direct route. It is short, so that a call has time to fall back to the
/// aggregator.
const DIRECT_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// As `DIRECT_CONNECT_TIMEOUT`, for the handlers of the HTTPS port. It is shorter, because the eviction webhook waits less than a
/// second for its calls.
const SERVED_CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// The default options of the clients. The user agent also supplies the field manager of a write that names none.
const CLIENT: Options = Options::new(concat!("drydock-controller/", env!("CARGO_PKG_VERSION")));

/// Why the clients cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A kubeconfig cannot be used.
    #[error("cannot use the kubeconfig {path}")]
    Kubeconfig {
        /// The path of the kubeconfig.
        path: String,
        /// Why the kubeconfig cannot be used.
        source: drydock_connect::Error,
    },
    /// There is no kubeconfig and no usable service account.
    #[error(transparent)]
    InCluster(drydock_connect::Error),
}

/// The controller's API clients, by purpose.
#[derive(Debug)]
pub struct Connections {
    /// For the calls of controllers. If leader election is on, their writes are sent only while this replica holds the Lease.
    pub calls: Clients,
    pub watches: Clients,
    /// For calls that any replica may make, leader or not, such as the creation of Events.
    pub unfenced: Clients,
    /// For the handlers of the HTTPS port, such as the webhooks.
    pub served: Clients,
}

impl Connections {
    /// Creates the clients, and a separate client for the leader election Lease whose tasks run on the runtime `election`.
    ///
    /// `host` is the cluster's kubeconfig, or `None` for the pod's service account. `direct` is the kubeconfig of the direct
    /// route, if there is one.
    ///
    /// # Errors
    ///
    /// A kubeconfig, or the pod's service account, cannot be used.
    pub async fn new(
        host: Option<&Path>,
        direct: Option<&Path>,
        transport: &TransportLayer,
        election: &Handle,
    ) -> Result<(Self, Client), Error> {
        let host = match host {
            Some(path) => target(path).await?,
            None => Target::load(None).await.map_err(Error::InCluster)?,
        };
        let drydock = match direct {
            Some(path) => Some(target(path).await?),
            None => None,
        };
        let connections = Self::of(&host, drydock.as_ref(), transport);
        let _entered = election.enter();
        Ok((connections, host.client(CLIENT)))
    }

    fn of(host: &Target, direct: Option<&Target>, transport: &TransportLayer) -> Self {
        let route = Route::new(transport.metrics.clone());
        let clients = |client: &dyn Fn(&Target, Options) -> Client, connect_timeout| {
            let host = client(host, CLIENT);
            let options = Options {
                connect_timeout,
                ..CLIENT
            };
            let drydock = match direct {
                Some(direct) => route.client(client(direct, options), host.clone()),
                None => host.clone(),
            };
            Clients { host, drydock }
        };
        let shared = |target: &Target, options| http2_client(target, options, transport);
        Self {
            calls: clients(&shared, DIRECT_CONNECT_TIMEOUT),
            watches: clients(&shared, DIRECT_CONNECT_TIMEOUT),
            unfenced: clients(&Target::client, DIRECT_CONNECT_TIMEOUT),
            served: clients(&Target::client, SERVED_CONNECT_TIMEOUT),
        }
    }
}

async fn target(path: &Path) -> Result<Target, Error> {
    Target::load(Some(path))
        .await
        .map_err(|source| Error::Kubeconfig {
            path: path.display().to_string(),
            source,
        })
}

/// A client whose calls share one HTTP/2 connection, and go through the `transport` middleware.
fn http2_client(target: &Target, mut options: Options, transport: &TransportLayer) -> Client {
    options.protocol = Protocol::Http2 { ping: PING_INTERVAL };
    target.builder(options).with_layer(transport).build()
}

#[cfg(test)]
mod tests;
