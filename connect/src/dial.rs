//! Opens connections: TCP, the proxy, then TLS.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::header::PROXY_AUTHORIZATION;
use http::{HeaderName, HeaderValue, Uri};
use http_body_util::Full;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_rustls::{
    DefaultServerNameResolver, FixedServerNameResolver, HttpsConnector, MaybeHttpsStream, ResolveServerName,
};
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::client::legacy::{Builder, Client};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustls::ClientConfig;
use rustls::sign::CertifiedKey;
use tokio::net::TcpStream;
use tower::util::BoxCloneSyncService;
use tower::{BoxError, ServiceExt as _, service_fn};

use crate::authorization::basic;
use crate::tls::ServerVerifier;
use crate::url::Url;
use crate::{Cluster, Error, lock, with_causes};

/// The silence before a TCP keepalive, and between two of them.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// The kernel closes a connection whose peer acknowledges nothing for this many such intervals.
const KEEPALIVES: u32 = 4;

/// The settings of one client.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// The `User-Agent`, which names the program in audit logs and as a field manager.
    pub agent: &'static str,
    /// What is offered to the server.
    pub protocol: Protocol,
    /// The deadline of DNS, TCP, the proxy and TLS together.
    pub connect_timeout: Duration,
    /// Whether a failure to connect names the server's host and port. Off by default, since some errors reach other users.
    pub names_server: bool,
}

impl Options {
    /// HTTP/1.1, with client-go's connect timeout.
    pub const fn new(agent: &'static str) -> Self {
        Self {
            agent,
            protocol: Protocol::Http1,
            connect_timeout: Duration::from_secs(30),
            names_server: false,
        }
    }
}

/// The HTTP version of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    /// A connection for each call in flight, which a call that times out takes with it.
    Http1,
    /// One connection, if the server offers HTTP/2. Watches need it: only pings detect a dead peer behind a proxy.
    Http2 {
        /// The silence before a ping, and the timeout of its response.
        ping: Duration,
    },
}

pub(crate) type Pool = Client<BoxCloneSyncService<Uri, Stream, BoxError>, Full<Bytes>>;
/// A connection to the server, or to a proxy that leads there.
type Hop = MaybeHttpsStream<TokioIo<TcpStream>>;

/// The route to one server.
pub(crate) struct Dialer {
    pub(crate) server: Url,
    proxy: Option<Url>,
    name: Arc<dyn ResolveServerName + Send + Sync>,
    ca_file: Option<String>,
    verifier: Mutex<Arc<ServerVerifier>>,
}

impl Dialer {
    pub(crate) fn new(server: Url, proxy: Option<Url>, cluster: &Cluster) -> Result<Arc<Self>, Error> {
        let uses_tls = server.is_https() || proxy.as_ref().is_some_and(Url::is_https);
        let needs_ca = uses_tls && cluster.insecure_skip_tls_verify != Some(true);
        let verifier = if needs_ca {
            ServerVerifier::new(cluster.ca()?.as_deref())?
        } else {
            ServerVerifier::insecure()
        };
        let name: Arc<dyn ResolveServerName + Send + Sync> = match cluster.tls_server_name.clone() {
            Some(name) => Arc::new(FixedServerNameResolver::new(
                name.try_into().map_err(|_| Error::ServerName)?,
            )),
            None => Arc::new(DefaultServerNameResolver::default()),
        };
        let reloads = needs_ca && cluster.certificate_authority_data.is_none();
        Ok(Arc::new(Self {
            server,
            proxy,
            name,
            ca_file: cluster.certificate_authority.clone().filter(|_| reloads),
            verifier: Mutex::new(verifier),
        }))
    }

    /// Connections that all present `identity`.
    pub(crate) fn pool(self: &Arc<Self>, options: Options, identity: Option<Arc<CertifiedKey>>) -> Pool {
        let dialer = Arc::clone(self);
        let connector = service_fn(move |_: Uri| {
            let (dialer, identity) = (Arc::clone(&dialer), identity.clone());
            async move {
                let origin = dialer.server.origin.clone();
                let stream = tokio::time::timeout(options.connect_timeout, dialer.connect(options, identity));
                match stream.await.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                    Err(error) if options.names_server => {
                        Err(BoxError::from(format!("{origin}: {}", with_causes(&*error))))
                    }
                    stream => stream,
                }
            }
        });
        let mut builder = Builder::new(TokioExecutor::new());
        builder.timer(TokioTimer::new()).pool_timer(TokioTimer::new());
        if let Protocol::Http2 { ping } = options.protocol {
            builder
                .http2_keep_alive_interval(ping)
                .http2_keep_alive_timeout(ping);
        }
        builder.build(BoxCloneSyncService::new(connector))
    }

    /// An HTTP proxy gets plain requests as they are, not through a tunnel.
    fn forwarding_proxy(&self) -> Option<&Url> {
        self.proxy
            .as_ref()
            .filter(|proxy| !proxy.is_socks() && !self.server.is_https())
    }

    /// What each request must carry for the proxy.
    pub(crate) fn proxy_header(&self) -> Result<Option<(HeaderName, HeaderValue)>, Error> {
        let login = self.forwarding_proxy().and_then(|proxy| proxy.login.as_ref());
        login
            .map(|(user, password)| Ok((PROXY_AUTHORIZATION, basic(user, password)?)))
            .transpose()
    }

    /// Reads the CA file for each connection. While it is unusable, its last content applies.
    fn verifier(&self) -> Arc<ServerVerifier> {
        let pem = self
            .ca_file
            .as_ref()
            .and_then(|path| crate::file::read(path).ok());
        if let Some(Ok(reloaded)) = pem.map(|pem| ServerVerifier::new(Some(&pem))) {
            *lock(&self.verifier) = reloaded;
        }
        Arc::clone(&lock(&self.verifier))
    }

    async fn connect(
        self: Arc<Self>,
        options: Options,
        identity: Option<Arc<CertifiedKey>>,
    ) -> Result<Stream, BoxError> {
        let mut tls = self.verifier().client_config(identity)?;
        let hop = self.hop(options.connect_timeout, &tls).await?;
        if options.protocol != Protocol::Http1 {
            tls.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        }
        let inner = if self.server.is_https() {
            let name = self.name.resolve(&self.server.origin)?;
            let handshake = tokio_rustls::TlsConnector::from(Arc::new(tls)).connect(name, TokioIo::new(hop));
            MaybeHttpsStream::Https(TokioIo::new(
                handshake.await.map_err(crate::tls::handshake_error)?,
            ))
        } else {
            MaybeHttpsStream::Http(hop)
        };
        Ok(Stream {
            inner: Box::new(inner),
            is_forwarded: self.forwarding_proxy().is_some(),
        })
    }

    /// Whether the server's address accepts a connection in time. It needs no credential, and sends nothing to the server.
    pub(crate) async fn accepts_connections(&self, timeout: Duration) -> bool {
        let Ok(tls) = self.verifier().client_config(None) else {
            return false;
        };
        let hop = tokio::time::timeout(timeout, Box::pin(self.hop(timeout, &tls)));
        matches!(hop.await, Ok(Ok(_)))
    }

    async fn hop(&self, timeout: Duration, tls: &ClientConfig) -> Result<Hop, BoxError> {
        Ok(match &self.proxy {
            Some(proxy) => self
                .through(proxy, tcp(timeout), tls.clone())
                .await
                .map_err(|error| format!("proxy {}: {}", proxy.origin, with_causes(&*error)))?,
            None => Hop::Http(tcp(timeout).oneshot(self.server.origin.clone()).await?),
        })
    }

    async fn through(&self, proxy: &Url, tcp: HttpConnector, tls: ClientConfig) -> Result<Hop, BoxError> {
        let (address, server) = (proxy.origin.clone(), self.server.origin.clone());
        if proxy.is_socks() {
            let mut socks = SocksV5::new(address, tcp);
            if let Some((user, password)) = proxy.login.clone() {
                socks = socks.with_auth(user, password);
            }
            return Ok(Hop::Http(socks.oneshot(server).await?));
        }
        // As in client-go, an HTTPS proxy is verified with the cluster's TLS settings.
        let connector = HttpsConnector::new(tcp, tls, false, Arc::clone(&self.name));
        if self.forwarding_proxy().is_some() {
            return connector.oneshot(address).await;
        }
        let mut tunnel = Tunnel::new(address, connector);
        if let Some((user, password)) = &proxy.login {
            tunnel = tunnel.with_auth(basic(user, password)?);
        }
        Ok(tunnel.oneshot(server).await?)
    }
}

fn tcp(connect_timeout: Duration) -> HttpConnector {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_nodelay(true);
    // Divided among the addresses of a name, so that one dead address does not use it up.
    tcp.set_connect_timeout(Some(connect_timeout));
    tcp.set_keepalive(Some(KEEPALIVE));
    tcp.set_keepalive_interval(Some(KEEPALIVE));
    tcp.set_keepalive_retries(Some(KEEPALIVES));
    #[cfg(target_os = "linux")]
    tcp.set_tcp_user_timeout(Some(KEEPALIVE * KEEPALIVES));
    tcp
}

/// A connection that tells hyper whether requests need absolute URLs.
pub(crate) struct Stream {
    inner: Box<MaybeHttpsStream<Hop>>,
    is_forwarded: bool,
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        self.inner.connected().proxy(self.is_forwarded)
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl Write for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
