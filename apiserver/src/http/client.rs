//! The client that calls admission webhooks: POST over HTTP/1.1 and TLS, with a pool of keep-alive connections.
//!
//! Redirects are not followed, the size of response bodies is limited, and every call ends at its deadline. Error messages
//! imitate those of Go's HTTP client, because users see them in admission errors.

mod credential;
mod lookups;
mod trust;

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, Request, StatusCode, header};
use http_body_util::{BodyExt as _, Full};
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout_at};
use tokio_rustls::TlsConnector;

pub use self::credential::{Authorization, ClientCertificate, CredentialProblem};
use self::lookups::Lookups;
pub use self::lookups::{LookupError, Resolver, SystemResolver};
pub use self::trust::{ClientTlsConfig, TrustProblem};

/// How long a connection may be idle and still be reused.
const IDLE_TIME: Duration = Duration::from_secs(90);
/// How many idle connections are kept per connection pool.
const IDLE_CONNECTIONS: usize = 16;
/// How many calls may be in flight at once per connection pool. Further calls wait.
const CALLS_IN_FLIGHT: usize = 128;

/// The address and the credentials of a webhook server. Targets with the same host, port and `ClientTlsConfig` instance share a
/// connection pool.
#[derive(Debug, Clone)]
pub struct CallTarget {
    /// The server's host name or IP address. The server's certificate must be valid for it.
    pub host: String,
    pub port: u16,
    /// The CAs that verify the server's certificate, and the client certificate to present, if any.
    pub trust: Arc<ClientTlsConfig>,
    /// The `Authorization` header, if any. It is sent with each request, so targets that differ only in it share connections.
    pub authorization: Option<Arc<Authorization>>,
}

type Key = (String, u16, u64);

impl CallTarget {
    fn key(&self) -> Key {
        (self.host.clone(), self.port, self.trust.id())
    }

    /// The target's `host:port` as written in a URL, with an IPv6 address in brackets.
    pub fn authority(&self) -> String {
        host_and_port(&self.host, self.port)
    }
}

/// `host:port` as written in a URL, with an IPv6 address in brackets.
pub(crate) fn host_and_port(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}

/// A response with its body.
#[derive(Debug)]
pub struct HttpResponse {
    /// HTTP status.
    pub code: StatusCode,
    pub headers: HeaderMap,
    /// The whole body.
    pub body: Bytes,
}

/// Why a webhook call failed to get a complete HTTP response.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// The deadline has passed.
    #[error("context deadline exceeded")]
    Deadline,
    /// The DNS lookup of the host failed.
    #[error("dial tcp: lookup {host}: {source}")]
    Resolve {
        host: String,
        /// The underlying error.
        #[source]
        source: LookupError,
    },
    /// The TCP connection could not be established.
    #[error("dial tcp {address}: connect: {}", connect_text(.source))]
    Connect {
        address: SocketAddr,
        /// The underlying error.
        #[source]
        source: io::Error,
    },
    /// The TLS handshake failed.
    #[error("{}", trust::handshake_text(.0))]
    Tls(#[source] io::Error),
    /// The connection broke, or the response is not valid HTTP.
    #[error("{}", trust::broken_text(.0))]
    Broken(#[source] hyper::Error),
    /// The response is too large.
    #[error("the response has more than {0} bytes")]
    TooLarge(usize),
    /// The request cannot be built, for example because the URL is not valid.
    #[error("{0}")]
    Request(#[source] http::Error),
}

fn connect_text(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        io::ErrorKind::NetworkUnreachable => "network is unreachable".to_owned(),
        io::ErrorKind::HostUnreachable => "no route to host".to_owned(),
        _ => error.to_string(),
    }
}

/// Why sending a request and reading its response failed.
enum ExchangeError {
    /// The connection had ended before anything of the request was written to it.
    Unsent(hyper::Error),
    Other(CallError),
}

impl From<CallError> for ExchangeError {
    fn from(error: CallError) -> Self {
        Self::Other(error)
    }
}

impl From<ExchangeError> for CallError {
    fn from(failed: ExchangeError) -> Self {
        match failed {
            ExchangeError::Unsent(error) => Self::Broken(error),
            ExchangeError::Other(error) => error,
        }
    }
}

type Sender = SendRequest<Full<Bytes>>;

struct ConnectionPool {
    idle: Vec<(Sender, Instant)>,
    calls: Arc<Semaphore>,
}

/// An HTTPS client for webhooks. Dropping it closes its pooled connections.
pub struct Client {
    lookups: Lookups,
    pools: Mutex<HashMap<Key, ConnectionPool>>,
}

impl Client {
    /// A client that finds hosts with this resolver.
    pub fn new(resolver: impl Resolver + 'static) -> Self {
        Self {
            lookups: Lookups::new(resolver),
            pools: Mutex::default(),
        }
    }

    /// Posts a JSON body. `headers` are sent in addition to the standard ones, and `path` includes the query string.
    pub async fn post(
        &self,
        target: &CallTarget,
        path: &str,
        headers: &HeaderMap,
        body: Bytes,
        max_bytes: usize,
        deadline: Instant,
    ) -> Result<HttpResponse, CallError> {
        let call = async {
            let calls = self.calls(target);
            // Acquiring cannot fail, because the semaphore is never closed.
            let _permit = calls.acquire_owned().await.ok();
            let request = || {
                let mut request = Request::post(path);
                if let Some(request_headers) = request.headers_mut() {
                    request_headers.extend(headers.clone());
                }
                if let Some(authorization) = &target.authorization {
                    request = request.header(header::AUTHORIZATION, authorization.value());
                }
                request
                    .header(header::HOST, target.authority())
                    .header(header::CONTENT_TYPE, "application/json")
                    .header(header::ACCEPT, "application/json, */*")
                    .body(Full::new(body.clone()))
                    .map_err(CallError::Request)
            };
            if let Some(sender) = self.take_idle(target) {
                match self.exchange(target, sender, request()?, max_bytes).await {
                    // The server closed the idle connection before anything was sent, so retry on a new connection. Like Go's
                    // client, do not retry a POST that the server may have received.
                    Err(ExchangeError::Unsent(_)) => {}
                    result => return result.map_err(ExchangeError::into),
                }
            }
            let sender = self.connect(target).await?;
            let result = self.exchange(target, sender, request()?, max_bytes).await;
            result.map_err(ExchangeError::into)
        };
        timeout_at(deadline, call)
            .await
            .unwrap_or(Err(CallError::Deadline))
    }

    async fn exchange(
        &self,
        target: &CallTarget,
        mut sender: Sender,
        request: Request<Full<Bytes>>,
        max_bytes: usize,
    ) -> Result<HttpResponse, ExchangeError> {
        sender.ready().await.map_err(ExchangeError::Unsent)?;
        let sent = sender.try_send_request(request).await;
        let response = sent.map_err(|mut failed| {
            let unsent = failed.take_message().is_some();
            let error = failed.into_error();
            if unsent {
                ExchangeError::Unsent(error)
            } else {
                CallError::Broken(error).into()
            }
        })?;
        let (head, mut body) = response.into_parts();
        let mut read = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let frame = match frame {
                Ok(frame) => frame,
                Err(error) if is_end_of_body(&head.headers, &error) => break,
                Err(error) => return Err(CallError::Broken(error).into()),
            };
            let Ok(data) = frame.into_data() else {
                continue;
            };
            if read.len() + data.len() > max_bytes {
                return Err(CallError::TooLarge(max_bytes).into());
            }
            read.extend_from_slice(&data);
        }
        self.keep_idle(target, sender);
        Ok(HttpResponse {
            code: head.status,
            headers: head.headers,
            body: read.freeze(),
        })
    }

    fn calls(&self, target: &CallTarget) -> Arc<Semaphore> {
        let mut pools = self.pools.lock().unwrap_or_else(PoisonError::into_inner);
        // Drop closed and expired connections, and the pools of targets that are no longer called.
        pools.retain(|_, pool| {
            pool.idle
                .retain(|(sender, since)| !sender.is_closed() && since.elapsed() < IDLE_TIME);
            !pool.idle.is_empty() || Arc::strong_count(&pool.calls) > 1
        });
        let pool = pools.entry(target.key()).or_insert_with(|| ConnectionPool {
            idle: Vec::new(),
            calls: Arc::new(Semaphore::new(CALLS_IN_FLIGHT)),
        });
        Arc::clone(&pool.calls)
    }

    fn take_idle(&self, target: &CallTarget) -> Option<Sender> {
        let mut pools = self.pools.lock().unwrap_or_else(PoisonError::into_inner);
        pools.get_mut(&target.key())?.idle.pop().map(|(sender, _)| sender)
    }

    fn keep_idle(&self, target: &CallTarget, sender: Sender) {
        if sender.is_closed() {
            return;
        }
        let mut pools = self.pools.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(pool) = pools.get_mut(&target.key())
            && pool.idle.len() < IDLE_CONNECTIONS
        {
            pool.idle.push((sender, Instant::now()));
        }
    }

    async fn connect(&self, target: &CallTarget) -> Result<Sender, CallError> {
        let resolve = |source| CallError::Resolve {
            host: target.host.clone(),
            source,
        };
        let addresses = self.lookups.find(&target.host, target.port).await;
        let addresses = addresses.map_err(resolve)?;
        let mut failed = None;
        for &address in &*addresses {
            match TcpStream::connect(address).await {
                Ok(stream) => return tls_handshake(target, stream).await,
                Err(source) => failed = failed.or(Some(CallError::Connect { address, source })),
            }
        }
        Err(failed.unwrap_or_else(|| resolve(LookupError::NotFound)))
    }
}

/// Whether the error just marks the end of the body: the response has no declared length, and the server closed the connection
/// without the TLS alert `close_notify`.
///
/// Python's `http.server` responds like that, and the Go client accepts it. A JSON body that was cut off is still rejected
/// later, because it cannot be parsed.
fn is_end_of_body(headers: &HeaderMap, error: &hyper::Error) -> bool {
    let source = std::error::Error::source(error).and_then(|source| source.downcast_ref::<io::Error>());
    !headers.contains_key(header::CONTENT_LENGTH)
        && !headers.contains_key(header::TRANSFER_ENCODING)
        && source.is_some_and(|source| source.kind() == io::ErrorKind::UnexpectedEof)
}

async fn tls_handshake(target: &CallTarget, stream: TcpStream) -> Result<Sender, CallError> {
    let tls = |error: io::Error| CallError::Tls(error);
    stream.set_nodelay(true).map_err(tls)?;
    let name = ServerName::try_from(target.host.clone()).map_err(|error| tls(io::Error::other(error)))?;
    let connector = TlsConnector::from(target.trust.config());
    let stream = connector.connect(name, stream).await.map_err(tls)?;
    let (sender, connection) = handshake(TokioIo::new(stream)).await.map_err(CallError::Broken)?;
    // Drive the connection until `sender` is dropped or the server disconnects. Ignore the result, because the call that uses a
    // broken connection reports the error.
    tokio::spawn(async move { drop(connection.await) });
    Ok(sender)
}

#[cfg(test)]
mod tests;
