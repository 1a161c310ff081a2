//! One port that is an API server and every kind of proxy. It dials nothing: a tunnel ends in the mock itself. Each request
//! gets a 403 whose message says how the request arrived.

use std::sync::Arc;

use anyhow::{Context as _, Result};
use drydock_connect::tls::{ClientVerifier, identity};
use drydock_tests::cluster::pki::Credential;
use http::{Request, Response};
use hyper::body::Incoming;
use hyper::server::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::sign::SingleCertAndKey;
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use serde_json::json;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

trait Io: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Io for T {}
type Stream = BufReader<Box<dyn Io>>;
type Log = Vec<Logged>;

pub(super) struct Logged {
    pub(super) agent: String,
    pub(super) path: String,
    pub(super) version: http::Version,
    /// The message of the response.
    pub(super) seen: String,
}

pub(super) struct Mock {
    pub(super) port: u16,
    pub(super) log: watch::Receiver<Log>,
}

impl Mock {
    /// Serves until the test's runtime ends.
    pub(super) async fn start(serving: &Credential, client_ca: &str) -> Result<Self> {
        let serving = identity(serving.certificate.as_bytes(), serving.key.as_bytes())?;
        let clients = ClientVerifier::new(vec![CertificateDer::from_pem_slice(client_ca.as_bytes())?])?;
        let mut config =
            rustls::ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
                .with_safe_default_protocol_versions()?
                .with_client_cert_verifier(clients)
                .with_cert_resolver(Arc::new(SingleCertAndKey::from(serving)));
        config.alpn_protocols = vec![b"h2".to_vec()];
        let tls = TlsAcceptor::from(Arc::new(config));
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let port = listener.local_addr()?.port();
        let (sender, log) = watch::channel(Log::new());
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(Stream::new(Box::new(stream)), tls.clone(), sender.clone()));
            }
        });
        Ok(Self { port, log })
    }
}

async fn serve(mut stream: Stream, tls: TlsAcceptor, log: watch::Sender<Log>) -> Result<()> {
    let mut route = Vec::new();
    let is_http2 = loop {
        match stream.fill_buf().await? {
            [0x16, ..] => {
                let secure = tls.accept(stream).await?;
                route.push(
                    secure
                        .get_ref()
                        .1
                        .peer_certificates()
                        .map_or("tls", |_| "mtls")
                        .to_owned(),
                );
                stream = Stream::new(Box::new(secure));
            }
            [5, ..] => route.push(socks(&mut stream).await?),
            [b'C', ..] => route.push(tunnel(&mut stream).await?),
            start => break start.starts_with(b"PRI"),
        }
    };
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let seen = describe(route.clone(), &request);
        let status = json!({
            "kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "Forbidden", "code": 403,
            "message": format!("<<{seen}>>"),
        });
        let logged = Logged {
            agent: format!("{:?}", request.headers().get("user-agent")),
            path: request.uri().path().to_owned(),
            version: request.version(),
            seen,
        };
        log.send_modify(|log| log.push(logged));
        async move {
            drop(http_body_util::BodyExt::collect(request.into_body()).await);
            Response::builder()
                .status(403)
                .header("content-type", "application/json")
                .body(status.to_string())
        }
    });
    let stream = TokioIo::new(stream);
    if is_http2 {
        Ok(http2::Builder::new(TokioExecutor::new())
            .serve_connection(stream, service)
            .await?)
    } else {
        Ok(http1::Builder::new().serve_connection(stream, service).await?)
    }
}

fn describe(mut words: Vec<String>, request: &Request<Incoming>) -> String {
    if request.version() == http::Version::HTTP_11 && request.uri().host().is_some() {
        words.push("forward".to_owned());
    }
    for name in [
        "proxy-authorization",
        "authorization",
        "impersonate-user",
        "impersonate-uid",
        "impersonate-group",
        "impersonate-extra-a%2fb",
    ] {
        words.extend(
            request
                .headers()
                .get_all(name)
                .iter()
                .flat_map(|value| value.to_str().map(str::to_owned)),
        );
    }
    if let Some((prefix, rest)) = request.uri().path().split_once("/api/v1/namespaces/") {
        words.extend(
            [prefix]
                .into_iter()
                .chain(rest.split('/').next())
                .map(str::to_owned),
        );
    }
    words.retain(|word| !word.is_empty() && word != "default");
    words.join(" ")
}

async fn tunnel(stream: &mut Stream) -> Result<String> {
    let mut head = String::new();
    while stream.read_line(&mut head).await? > 2 {}
    stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    stream.flush().await?;
    let host = head.split([' ', ':']).nth(1).context("a host")?;
    let login = head
        .lines()
        .find_map(|line| line.strip_prefix("Proxy-Authorization:"));
    Ok(format!("connect {host}{}", login.unwrap_or_default()))
}

async fn socks(stream: &mut Stream) -> Result<String> {
    let mut login = String::new();
    if field(stream, 1).await?.contains('\x02') {
        stream.write_all(&[5, 2]).await?;
        let (user, password) = (field(stream, 1).await?, field(stream, 0).await?);
        login = format!(" {user}:{password}");
        stream.write_all(&[1, 0]).await?;
    } else {
        stream.write_all(&[5, 0]).await?;
    }
    let host = field(stream, 4).await?;
    stream.read_u16().await?;
    stream.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).await?;
    Ok(format!("socks {host}{login}"))
}

/// Skips some bytes, and reads a length-prefixed field.
async fn field(stream: &mut Stream, skipped: usize) -> Result<String> {
    stream.read_exact(&mut vec![0; skipped]).await?;
    let mut bytes = vec![0; stream.read_u8().await?.into()];
    stream.read_exact(&mut bytes).await?;
    Ok(String::from_utf8(bytes)?)
}
