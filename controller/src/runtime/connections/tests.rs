use std::assert_matches;

use super::*;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures_util::future::join_all;
use http::header::{HeaderValue, USER_AGENT};
use http::{Request, Response, Version};
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kube::client::Body;
use rustls::ServerConfig;
use rustls_pki_types::{PrivateKeyDer, PrivatePkcs8KeyDer};
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use crate::fixtures::clock_at;
use crate::runtime::lease_fence::LeaseFence;
use crate::runtime::metrics::Metrics;
use crate::runtime::server_time::ServerClock;
use crate::runtime::transport::NotLeading;

const PROTOCOLS: [&[u8]; 2] = [b"h2", b"http/1.1"];
const AGENT: HeaderValue = HeaderValue::from_static(CLIENT.agent);

/// The HTTP version and the user agent of each request.
type Requests = Arc<Mutex<Vec<(Version, Option<HeaderValue>)>>>;

/// A TLS server that offers the given ALPN protocols, counts its connections and records its requests.
struct Server {
    config: Target,
    address: SocketAddr,
    ca: String,
    connections: Arc<AtomicUsize>,
    requests: Requests,
    _tasks: JoinSet<()>,
}

impl Server {
    async fn offering(protocols: &[&[u8]]) -> Self {
        drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
        let issued = rcgen::generate_simple_self_signed(vec!["server.test".to_owned()]).unwrap();
        let certificate = issued.cert.der().clone();
        let key = PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(issued.signing_key.serialize_der()));
        let mut tls =
            ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_no_client_auth()
                .with_single_cert(vec![certificate], key)
                .unwrap();
        tls.alpn_protocols = protocols.iter().map(|one| one.to_vec()).collect();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let config = unverified(&format!("https://{address}")).await;
        let connections = Arc::<AtomicUsize>::default();
        let requests = Requests::default();
        let mut tasks = JoinSet::new();
        tasks.spawn(serve(
            listener,
            TlsAcceptor::from(Arc::new(tls)),
            Arc::clone(&connections),
            Arc::clone(&requests),
        ));
        Self {
            config,
            address,
            ca: issued.cert.pem(),
            connections,
            requests,
            _tasks: tasks,
        }
    }
}

async fn unverified(url: &str) -> Target {
    let file = tempfile::NamedTempFile::new().unwrap();
    let text = format!("clusters: [{{cluster: {{server: '{url}', insecure-skip-tls-verify: true}}}}]");
    std::fs::write(&file, text).unwrap();
    target(file.path()).await.unwrap()
}

async fn serve(listener: TcpListener, tls: TlsAcceptor, connections: Arc<AtomicUsize>, requests: Requests) {
    let mut tasks = JoinSet::new();
    loop {
        let (stream, _) = listener.accept().await.unwrap();
        let (tls, connections, requests) = (tls.clone(), Arc::clone(&connections), Arc::clone(&requests));
        tasks.spawn(async move {
            let Ok(stream) = tls.accept(stream).await else {
                return;
            };
            let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
            let is_first = AtomicUsize::new(0);
            let service = service_fn(|request: Request<Incoming>| {
                // Count a connection at its first request, so that unused connections do not count.
                if is_first.fetch_add(1, Ordering::Relaxed) == 0 {
                    connections.fetch_add(1, Ordering::Relaxed);
                }
                let agent = request.headers().get(USER_AGENT).cloned();
                requests.lock().unwrap().push((request.version(), agent));
                let body = if request.uri().path() == "/watch" {
                    StreamBody::new(futures_util::stream::pending()).boxed_unsync()
                } else {
                    Full::new(Bytes::from("{}")).boxed_unsync()
                };
                async { Ok::<_, !>(Response::new(body)) }
            });
            let stream = TokioIo::new(stream);
            // Ignore errors of the connection, since the client may close it at any time.
            if is_http2 {
                let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                drop(builder.serve_connection(stream, service).await);
            } else {
                let builder = hyper::server::conn::http1::Builder::new();
                drop(builder.serve_connection(stream, service).await);
            }
        });
    }
}

fn transport(fence: LeaseFence) -> TransportLayer {
    TransportLayer {
        fence: Arc::new(fence),
        clock: Arc::new(ServerClock::new(clock_at(10))),
        metrics: Metrics::default(),
        store_id: Arc::default(),
    }
}

async fn call(client: &Client, method: &str) -> kube::Result<serde_json::Value> {
    let request = Request::builder().method(method).uri("/api/v1/pods");
    client.request(request.body(Vec::new()).unwrap()).await
}

#[tokio::test]
async fn calls_share_a_connection_where_the_server_offers_http_2() {
    let server = Server::offering(&PROTOCOLS).await;
    let client = http2_client(&server.config, CLIENT, &transport(LeaseFence::open()));
    call(&client, "GET").await.unwrap();
    for response in join_all((0..20).map(|_| call(&client, "POST"))).await {
        response.unwrap();
    }
    assert_eq!(server.connections.load(Ordering::Relaxed), 1);
    let requests = server.requests.lock().unwrap();
    assert_eq!(requests.len(), 21);
    let agent = Some(AGENT);
    assert!(
        requests
            .iter()
            .all(|one| *one == (Version::HTTP_2, agent.clone()))
    );
}

#[tokio::test]
async fn calls_are_sent_to_servers_that_offer_only_http_1() {
    for protocols in [&[][..], &[&b"http/1.1"[..]][..]] {
        let server = Server::offering(protocols).await;
        let client = http2_client(&server.config, CLIENT, &transport(LeaseFence::open()));
        call(&client, "POST").await.unwrap();
        let requests = server.requests.lock().unwrap();
        assert_eq!(requests[0], (Version::HTTP_11, Some(AGENT)));
    }
}

#[tokio::test]
async fn calls_pass_the_fence_of_the_lease() {
    let server = Server::offering(&PROTOCOLS).await;
    let client = http2_client(&server.config, CLIENT, &transport(LeaseFence::closed()));
    call(&client, "GET").await.unwrap();
    let error = call(&client, "POST").await.unwrap_err();
    let kube::Error::Service(error) = error else {
        panic!("{error}");
    };
    assert!(error.is::<NotLeading>(), "{error}");
    assert_eq!(server.requests.lock().unwrap().len(), 1);
}

/// A listener that never responds by itself, and the client settings for its address.
async fn silent(scheme: &str) -> (TcpListener, Target) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("{scheme}://{}", listener.local_addr().unwrap());
    (listener, unverified(&url).await)
}

fn is_fallback(transport: &TransportLayer) -> bool {
    transport
        .metrics
        .render()
        .contains("\ndrydock_controller_aggregator_fallback 1")
}

#[tokio::test]
async fn calls_and_watches_use_the_aggregator_when_connecting_fails_or_hangs() {
    for hangs in [false, true] {
        let (host, transport) = (Server::offering(&PROTOCOLS).await, transport(LeaseFence::open()));
        let (listener, direct) = silent("https").await;
        let _listener = hangs.then_some(listener);
        let all = Connections::of(&host.config, Some(&direct), &transport);
        tokio::try_join!(
            call(&all.calls.drydock, "POST"),
            call(&all.watches.drydock, "GET"),
            call(&all.served.drydock, "PATCH")
        )
        .unwrap();
        assert_eq!(host.requests.lock().unwrap().len(), 3);
        assert!(is_fallback(&transport));
    }
}

#[tokio::test]
async fn a_write_that_may_have_been_applied_is_not_repeated() {
    for method in ["GET", "POST", "PUT", "PATCH", "DELETE"] {
        let host = Server::offering(&PROTOCOLS).await;
        let (listener, direct) = silent("http").await;
        let all = Connections::of(&host.config, Some(&direct), &transport(LeaseFence::open()));
        let crash = async { listener.accept().await.unwrap().0.read_u8().await.unwrap() };
        let (result, _) = tokio::join!(call(&all.calls.drydock, method), crash);
        assert_eq!(result.is_ok(), method == "GET");
        assert_eq!(host.requests.lock().unwrap().len(), usize::from(method == "GET"));
        call(&all.calls.drydock, method).await.unwrap();
    }
}

#[tokio::test]
async fn the_fence_applies_on_both_routes_and_causes_no_fallback() {
    let (host, transport) = (
        Server::offering(&PROTOCOLS).await,
        transport(LeaseFence::closed()),
    );
    let (_, direct) = silent("https").await;
    let all = Connections::of(&host.config, Some(&direct), &transport);
    for expected in [false, true] {
        let error = call(&all.calls.drydock, "POST").await.unwrap_err();
        assert_matches!(error, kube::Error::Service(error) if error.is::<NotLeading>());
        assert_eq!(is_fallback(&transport), expected);
        call(&all.calls.drydock, "GET").await.unwrap();
    }
}

#[tokio::test]
async fn the_direct_route_returns_when_the_ca_file_is_rotated() {
    let (host, server) = tokio::join!(Server::offering(&PROTOCOLS), Server::offering(&PROTOCOLS));
    let directory = tempfile::tempdir().unwrap();
    let path = |name| directory.path().join(name);
    let kubeconfig = serde_json::json!({
        "current-context": "a",
        "contexts": [{"name": "a", "context": {"cluster": "b"}}],
        "clusters": [{"name": "b", "cluster": {
            "server": format!("https://{}", server.address),
            "certificate-authority": "ca.crt", "tls-server-name": "server.test",
        }}],
    });
    std::fs::write(path("config"), kubeconfig.to_string()).unwrap();
    std::fs::write(path("ca.crt"), &host.ca).unwrap();
    let (direct, transport) = (
        target(&path("config")).await.unwrap(),
        transport(LeaseFence::open()),
    );
    let all = Connections::of(&host.config, Some(&direct), &transport);
    call(&all.calls.drydock, "POST").await.unwrap();
    assert!(is_fallback(&transport));
    std::fs::write(path("ca.crt"), &server.ca).unwrap();
    let returned = async {
        while is_fallback(&transport) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), returned)
        .await
        .unwrap();
    call(&all.calls.drydock, "POST").await.unwrap();
    assert_eq!(host.requests.lock().unwrap().len(), 1);
}

#[tokio::test]
async fn a_watch_whose_peer_goes_silent_fails_within_45_seconds() {
    let server = Server::offering(&PROTOCOLS).await;
    let (relay, config) = silent("https").await;
    let all = Connections::of(&config, None, &transport(LeaseFence::open()));
    let request = Request::get("/watch").body(Body::empty()).unwrap();
    let client = all.watches.host.clone();
    let opening = tokio::spawn(async move { client.send(request).await.unwrap() });
    let (mut near, _) = relay.accept().await.unwrap();
    let mut far = tokio::net::TcpStream::connect(server.address).await.unwrap();
    let watch = tokio::select! {
        opened = opening => opened.unwrap().into_body(),
        ended = tokio::io::copy_bidirectional(&mut near, &mut far) => panic!("{ended:?}"),
    };
    tokio::time::pause();
    let ended = tokio::time::timeout(Duration::from_secs(45), watch.collect_bytes()).await;
    ended.unwrap().unwrap_err();
}
