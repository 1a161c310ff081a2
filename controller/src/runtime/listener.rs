//! The controller's HTTPS server: TLS, connections and their limits. It serves probes, metrics and admission webhooks, such as
//! the one for evictions.

mod files;
mod http1;

use std::collections::{HashMap, VecDeque};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use drydock_connect::serving::{self, CertificateSource, Certificates, POLL, TlsError, connection_limit};
use drydock_connect::tls::{ClientVerifier, Rejected, handshake_error, issue};
use futures_util::FutureExt as _;
use http::{Request, Response};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::ServerConfig;
use rustls::server::danger::ClientCertVerifier;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

pub use self::files::{CertificateFiles, TlsFiles};
use crate::runtime::sync::lock;

/// The connection limit, unless the limit on open files requires a lower one. At the limit, old connections are closed.
///
/// kube-apiserver [calls a webhook's Service over HTTP/1.1][client], so it needs a connection for each eviction in flight. If
/// that connection is closed, the webhook fails open.
///
/// [client]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/apiserver/pkg/util/webhook/client.go
const MAX_CONNECTIONS: usize = 2048;
/// How many requests of one connection are served at a time, over HTTP/2.
const MAX_STREAMS: u32 = 250;
/// The timeout of a TLS handshake.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// After this time a client is asked to open a new connection, which may reach another replica.
const MAX_CONNECTION_AGE: Duration = Duration::from_mins(5);
/// How long the requests in flight on an HTTP/2 connection may take after its GOAWAY.
const GOAWAY_GRACE: Duration = Duration::from_secs(10);
/// How long open connections are served at most once shutdown has begun.
///
/// The timeout leaves time to answer an autoscaler's next eviction: an autoscaler retries within about 10 s, and the admission
/// review normally takes less than 2 s.
pub const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(12);

/// Why the HTTPS port cannot be served.
#[derive(Debug, thiserror::Error)]
pub enum ListenerError {
    /// The self-signed certificate could not be created.
    #[error("cannot create a self-signed certificate")]
    SelfSigned(#[source] issue::Error),
    /// The TLS library supports none of its own default protocol versions.
    #[error("cannot set up TLS")]
    Protocols(#[source] rustls::Error),
    /// A certificate, key or CA file cannot be read, or the serving certificate or its key was rejected.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The CA bundle for client certificates is invalid.
    #[error("cannot use {path} as the CA of client certificates")]
    ClientAuthority {
        /// The path of the CA bundle.
        path: PathBuf,
        /// Why the bundle is invalid.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The address cannot be bound.
    #[error("cannot listen on {address}")]
    Listen {
        /// The address to listen on.
        address: SocketAddr,
        /// Why binding failed.
        #[source]
        source: io::Error,
    },
}

/// The client of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// The client's IP address.
    pub address: IpAddr,
    /// The common name of the client's certificate, if it presented one that the client CA has signed. Empty if that certificate
    /// has no common name.
    pub certificate_name: Option<String>,
}

/// The handler of HTTP requests.
pub trait Respond: Send + Sync + 'static {
    /// The response to one request.
    fn respond(
        &self,
        request: Request<Incoming>,
        peer: &Peer,
    ) -> impl Future<Output = Response<Full<Bytes>>> + Send;

    /// Whether this replica is an endpoint of its Service. If not, HTTP/1.1 clients are asked to reconnect, because a Service
    /// routes only new connections to another replica.
    fn is_in_service(&self) -> bool {
        true
    }
}

/// A bound listener with its certificates.
#[derive(Debug)]
pub struct Listener {
    listener: TcpListener,
    tls: Tls,
}

impl Listener {
    /// Binds the address and logs the bound address as `listening`. Without certificate files it creates a
    /// self-signed certificate.
    pub async fn bind(address: SocketAddr, files: &TlsFiles) -> Result<Self, ListenerError> {
        let tls = Tls::load(address, files).await?;
        let listen = |source| ListenerError::Listen { address, source };
        let listener = serving::bind(address).await.map_err(listen)?;
        let address = SocketAddr::new(address.ip(), listener.local_addr().map_err(listen)?.port());
        tracing::info!(%address, "listening");
        Ok(Self { listener, tls })
    }

    /// Accepts connections until `cancel` fires, and then serves the open ones for up to [`SHUTDOWN_TIMEOUT`]. If an eviction's
    /// admission review were cut off, the webhook would fail open and the pod would be evicted unprotected.
    pub async fn serve(mut self, responder: Arc<impl Respond>, cancel: CancellationToken) {
        let mut connections = JoinSet::new();
        let mut open = VecDeque::new();
        let limit = connection_limit(MAX_CONNECTIONS, serving::raise_file_limit());
        let mut poll = tokio::time::interval(POLL);
        loop {
            let accepted = tokio::select! {
                () = cancel.cancelled() => break,
                _ = poll.tick() => {
                    self.tls.reload().await;
                    continue;
                }
                accepted = self.listener.accept() => accepted,
            };
            while connections.try_join_next().is_some() {}
            let Ok((stream, remote)) = accepted else {
                // Pause and try again: most likely the process is out of file descriptors, which connections release as they end.
                tokio::time::sleep(Duration::from_millis(100)).await;
                continue;
            };
            // A dual-stack socket reports IPv4 peers as ::ffff:a.b.c.d.
            let address = remote.ip().to_canonical();
            close_oldest_if_full(&mut open, limit);
            let tls = TlsAcceptor::from(Arc::clone(&self.tls.config));
            let (responder, is_trusted) = (Arc::clone(&responder), Arc::<Mutex<bool>>::default());
            let (trusted, cancel) = (Arc::clone(&is_trusted), cancel.clone());
            let connection = connections.spawn(async move {
                match serve_connection(stream, address, tls, responder, &trusted, &cancel).await {
                    Err(error) if error.is::<Rejected>() => {
                        tracing::info!(%address, %error, "client certificate rejected");
                    }
                    Err(error) => tracing::debug!(%error, "a connection failed"),
                    Ok(()) => {}
                }
            });
            open.push_back(OpenConnection {
                address,
                connection,
                is_trusted,
            });
        }
        drop(self.listener);
        let finished = async { while connections.join_next().await.is_some() {} };
        tokio::time::timeout(SHUTDOWN_TIMEOUT, finished).await.ok();
    }
}

struct OpenConnection {
    address: IpAddr,
    connection: AbortHandle,
    /// Set after the handshake if the client has a verified certificate.
    is_trusted: Arc<Mutex<bool>>,
}

/// At the limit, closes the oldest connection of the address that has the most connections. That protects the kubelet's probes,
/// which use few connections. A connection that `is_trusted` is never closed here, and does not count toward its address's total.
fn close_oldest_if_full(open: &mut VecDeque<OpenConnection>, limit: usize) {
    open.retain(|one| !one.connection.is_finished());
    if open.len() < limit {
        return;
    }
    let mut counts = HashMap::<IpAddr, usize>::new();
    for one in open.iter().filter(|one| !*lock(&one.is_trusted)) {
        *counts.entry(one.address).or_default() += 1;
    }
    let most = counts.values().copied().max();
    let oldest = open
        .iter()
        .position(|one| !*lock(&one.is_trusted) && counts.get(&one.address).copied() == most);
    if let Some(one) = oldest.and_then(|at| open.remove(at)) {
        one.connection.abort();
    }
}

async fn serve_connection(
    stream: TcpStream,
    address: IpAddr,
    tls: TlsAcceptor,
    responder: Arc<impl Respond>,
    is_trusted: &Mutex<bool>,
    cancel: &CancellationToken,
) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
    let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.accept(stream))
        .await?
        .map_err(handshake_error)?;
    let session = stream.get_ref().1;
    // The handshake has already verified the client's certificate.
    let certificate = session.peer_certificates().and_then(|chain| chain.first());
    let peer = Peer {
        address,
        certificate_name: certificate.map(|one| common_name(one).unwrap_or_default()),
    };
    *lock(is_trusted) = peer.certificate_name.is_some();
    let (responder, peer) = (&responder, &peer);
    let respond = move |request| {
        let (responder, peer) = (Arc::clone(responder), peer.clone());
        async move { responder.respond(request, &peer).await }
    };
    let old_at = Instant::now() + MAX_CONNECTION_AGE;
    if session.alpn_protocol() != Some(b"h2") {
        return Ok(http1::serve(stream, respond, || responder.is_in_service(), old_at, cancel).await?);
    }
    let service = service_fn(move |request| respond(request).map(Ok::<_, !>));
    let connection = hyper::server::conn::http2::Builder::new(TokioExecutor::new())
        .timer(TokioTimer::new())
        .max_concurrent_streams(MAX_STREAMS)
        .max_header_list_size(16 * 1024)
        .keep_alive_interval(Duration::from_secs(30))
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = std::pin::pin!(connection);
    // At shutdown or at the maximum age, close with a GOAWAY, which tells the client which requests to repeat.
    tokio::select! {
        served = connection.as_mut() => return Ok(served?),
        _ = tokio::time::timeout_at(old_at, cancel.cancelled()) => connection.as_mut().graceful_shutdown(),
    }
    Ok(tokio::time::timeout(GOAWAY_GRACE, connection).await??)
}

fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    use x509_parser::prelude::FromDer as _;
    let (_, parsed) = x509_parser::certificate::X509Certificate::from_der(certificate).ok()?;
    let name = parsed.subject().iter_common_name().next()?;
    name.as_str().ok().map(str::to_owned)
}

/// The certificates in use, and the configuration that new connections get.
#[derive(Debug)]
struct Tls {
    certificates: Certificates,
    config: Arc<ServerConfig>,
}

impl Tls {
    async fn load(address: SocketAddr, files: &TlsFiles) -> Result<Self, ListenerError> {
        let source = match files.serving.clone() {
            Some(CertificateFiles { certificate, key }) => CertificateSource::Files { certificate, key },
            None => self_signed(address)?,
        };
        let certificates = Certificates::read(source, files.client_authority.clone()).await?;
        let config = Arc::new(server_config(&certificates)?);
        Ok(Self { certificates, config })
    }

    async fn reload(&mut self) {
        match self.certificates.reload(server_config).await {
            Ok(None) => {}
            Ok(Some(config)) => {
                self.config = Arc::new(config);
                tracing::info!("certificates replaced");
            }
            Err(error) => {
                let cause = std::error::Error::source(&error).map(ToString::to_string);
                tracing::error!(%error, cause, "invalid certificates, keeping the old ones");
            }
        }
    }
}

fn server_config(certificates: &Certificates) -> Result<ServerConfig, ListenerError> {
    let builder = ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
        .with_safe_default_protocol_versions()
        .map_err(ListenerError::Protocols)?;
    let builder = match certificates.client_authority() {
        Some((path, authority)) => {
            builder.with_client_cert_verifier(client_verifier(authority).map_err(|source| {
                ListenerError::ClientAuthority {
                    path: path.to_owned(),
                    source,
                }
            })?)
        }
        None => builder.with_no_client_auth(),
    };
    Ok(certificates.complete(builder)?)
}

/// A verifier of client certificates against this CA bundle. A certificate is optional, because probes and scrapers have none.
fn client_verifier(
    authority: &[u8],
) -> Result<Arc<dyn ClientCertVerifier>, Box<dyn std::error::Error + Send + Sync>> {
    let bundle = CertificateDer::pem_slice_iter(authority).collect::<Result<_, _>>()?;
    Ok(ClientVerifier::new(bundle)?)
}

fn self_signed(address: SocketAddr) -> Result<CertificateSource, ListenerError> {
    let names = vec![
        "localhost".to_owned(),
        "drydock-controller".to_owned(),
        address.ip().to_string(),
    ];
    let issue::Issued { certificate, key } = issue::self_signed(names).map_err(ListenerError::SelfSigned)?;
    Ok(CertificateSource::Pem { certificate, key })
}

#[cfg(test)]
mod tests;
