//! What happens to a client over time: credentials expire, and connections end.

use std::assert_matches;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use drydock_machinery::clock::ManualClock;
use http::{Request, Response};
use hyper_util::rt::TokioIo;
use jiff::Timestamp;
use kube::Client;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use crate::kubeconfig::Kubeconfig;
use crate::select::select;
use crate::{Options, Overrides, Protocol, Target, tls};

const HTTP2: Protocol = Protocol::Http2 {
    ping: Duration::from_secs(15),
};
// Types of HTTP/2 frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;

struct Scene {
    directory: tempfile::TempDir,
    clock: Arc<ManualClock>,
    listener: TcpListener,
    tls: TlsAcceptor,
    /// Both are accepted from clients, and the first is also the server's.
    identities: [rcgen::CertifiedKey<rcgen::KeyPair>; 2],
}

impl Scene {
    async fn new() -> Arc<Self> {
        let identities =
            [(); 2].map(|()| rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap());
        let bundle: Vec<_> = identities.iter().map(|one| one.cert.der().clone()).collect();
        let key = identities[0].signing_key.serialize_der().try_into().unwrap();
        let mut config =
            rustls::ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
                .with_safe_default_protocol_versions()
                .unwrap()
                .with_client_cert_verifier(tls::ClientVerifier::new(bundle.clone()).unwrap())
                .with_single_cert(bundle, key)
                .unwrap();
        config.alpn_protocols = vec![b"h2".to_vec()];
        Arc::new(Self {
            directory: tempfile::tempdir().unwrap(),
            clock: Arc::new(ManualClock::new(Timestamp::UNIX_EPOCH)),
            listener: TcpListener::bind("127.0.0.1:0").await.unwrap(),
            tls: TlsAcceptor::from(Arc::new(config)),
            identities,
        })
    }

    async fn serving() -> Arc<Self> {
        let scene = Self::new().await;
        let server = Arc::clone(&scene);
        tokio::spawn(async move {
            loop {
                tokio::spawn(Arc::clone(&server).serve(server.accept().await));
            }
        });
        scene
    }

    async fn accept(&self) -> TlsStream<TcpStream> {
        self.tls
            .accept(self.listener.accept().await.unwrap().0)
            .await
            .unwrap()
    }

    /// Echoes the token, else the index of the certificate. Also an OIDC provider, whose response is the file that is
    /// named like the request's form.
    async fn serve(self: Arc<Self>, stream: TlsStream<TcpStream>) {
        let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
        let certificate = self
            .identities
            .iter()
            .position(|one| chain.contains(one.cert.der()));
        let service = hyper::service::service_fn(|request: Request<hyper::body::Incoming>| {
            let scene = Arc::clone(&self);
            async move {
                let (head, body) = request.into_parts();
                let form = http_body_util::BodyExt::collect(body).await.unwrap().to_bytes();
                let token = head
                    .headers
                    .get("authorization")
                    .and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
                let body = match (head.uri.path(), token) {
                    ("/.well-known/openid-configuration", _) => {
                        Some(json!({"token_endpoint": scene.url() + "/token"}).to_string())
                    }
                    ("/token", _) => scene.take(str::from_utf8(&form).unwrap()),
                    (_, Some("revoked")) => None,
                    (_, Some(token)) => Some(token.to_owned()),
                    (_, None) => certificate.map(|index| index.to_string()),
                };
                Response::builder()
                    .status(if body.is_some() { 200 } else { 401 })
                    .body(body.unwrap_or_default())
            }
        });
        drop(
            hyper::server::conn::http1::Builder::new()
                .serve_connection(TokioIo::new(stream), service)
                .await,
        );
    }

    fn url(&self) -> String {
        format!("https://{}", self.listener.local_addr().unwrap())
    }

    fn path(&self, name: &str) -> std::path::PathBuf {
        self.directory.path().join(name)
    }

    fn write(&self, name: &str, text: impl AsRef<[u8]>) {
        std::fs::write(self.path(name), text).unwrap();
    }

    fn take(&self, name: &str) -> Option<String> {
        let text = std::fs::read_to_string(self.path(name)).ok()?;
        std::fs::remove_file(self.path(name)).unwrap();
        Some(text)
    }

    fn at(&self, second: i64) {
        self.clock.set(Timestamp::from_second(second).unwrap());
    }

    async fn client(&self, user: Value, protocol: Protocol) -> Client {
        self.write("ca", self.identities[0].cert.pem());
        let config = json!({
            "clusters": [{"name": "", "cluster": {"server": self.url(), "certificate-authority": "ca"}}],
            "users": [{"name": "", "user": user}],
            "unknown": ["yes", "010", "a: b"],
        });
        self.write("config", config.to_string());
        let selection = select(
            Kubeconfig::read(&self.path("config")).unwrap(),
            Overrides::default(),
            None,
        )
        .unwrap();
        let target = Target::new(selection, false, self.clock.clone()).await.unwrap();
        target.client(Options {
            protocol,
            ..Options::new("test")
        })
    }

    /// Its plugin prints what [`Self::issue`] wrote, and fails on a second run.
    async fn plugin_client(&self) -> Client {
        let args = json!(["-c", "cat \"$0\" && rm \"$0\"", self.path("issued")]);
        self.client(json!({"exec": {"command": "sh", "args": args}}), Protocol::Http1)
            .await
    }

    fn issue(&self, mut status: Value, expires: i64) {
        status["expirationTimestamp"] = Timestamp::from_second(expires).unwrap().to_string().into();
        self.write("issued", json!({"status": status}).to_string());
    }

    /// Accepts an HTTP/2 connection, and reads up to the body of its first request.
    async fn accept_request(&self) -> TlsStream<TcpStream> {
        let mut stream = self.accept().await;
        stream.read_exact(&mut [0; 24]).await.unwrap();
        send_frame(&mut stream, SETTINGS, 0, &[]).await;
        read_body(&mut stream).await;
        stream
    }
}

async fn read_body(stream: &mut TlsStream<TcpStream>) {
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await.unwrap();
        let mut payload = vec![0; u16::from_be_bytes([head[1], head[2]]).into()];
        stream.read_exact(&mut payload).await.unwrap();
        if head[3] == DATA && payload == b"body" {
            return;
        }
    }
}

async fn send_frame(stream: &mut TlsStream<TcpStream>, kind: u8, id: u8, payload: &[u8]) {
    let flags = if kind == HEADERS { 5 } else { 0 }; // END_STREAM and END_HEADERS
    let head = [0, 0, payload.len().try_into().unwrap(), kind, flags, 0, 0, 0, id];
    stream.write_all(&[&head, payload].concat()).await.unwrap();
    stream.flush().await.unwrap();
}

fn post(client: &Client) -> JoinHandle<Result<String, String>> {
    let (client, request) = (client.clone(), Request::post("/").body(b"body".to_vec()).unwrap());
    tokio::spawn(async move {
        client
            .request_text(request)
            .await
            .map_err(|error| crate::with_causes(&error))
    })
}

async fn who(client: &Client) -> String {
    post(client).await.unwrap().unwrap_or_else(|error| error)
}

#[tokio::test]
async fn a_plugin_runs_once_for_each_expiry_or_rejection() {
    let scene = Scene::serving().await;
    scene.issue(json!({"token": "revoked"}), 100);
    let client = scene.plugin_client().await;
    scene.issue(json!({"token": "first"}), 100);
    assert_eq!(who(&client).await, "first");
    scene.issue(json!({"token": "second"}), 200);
    scene.at(99);
    assert_eq!(who(&client).await, "first");
    scene.at(100);
    for call in [(); 5].map(|()| post(&client)) {
        assert_eq!(call.await.unwrap().unwrap(), "second");
    }
    scene.at(200);
    assert!(who(&client).await.contains("the credential plugin \"sh\" failed"));
    scene.issue(json!({"token": "third"}), 300);
    assert_eq!(who(&client).await, "third");
}

#[tokio::test]
async fn a_renewed_certificate_gets_new_connections() {
    let scene = Scene::serving().await;
    let rotate = |index: usize, expires| {
        let identity = &scene.identities[index];
        let (chain, key) = (identity.cert.pem(), identity.signing_key.serialize_pem());
        scene.issue(
            json!({"clientCertificateData": chain, "clientKeyData": key}),
            expires,
        );
        scene.write("pem", chain + &key);
    };
    rotate(0, 100);
    let files = json!({"client-certificate": "pem", "client-key": "pem"});
    let clients = [
        scene.plugin_client().await,
        scene.client(files, Protocol::Http1).await,
    ];
    rotate(1, 200);
    for (second, expected) in [(0, "0"), (100, "1")] {
        scene.at(second);
        for client in &clients {
            assert_eq!(who(client).await, expected);
        }
    }
}

#[tokio::test]
async fn a_token_file_is_read_after_a_rejection_and_every_minute() {
    let scene = Scene::serving().await;
    scene.write("token", "revoked");
    let client = scene.client(json!({"tokenFile": "token"}), Protocol::Http1).await;
    assert!(who(&client).await.contains("401"));
    for (second, content, expected) in [(0, "a\n", "a"), (59, "b", "a"), (60, "b", "b"), (120, "", "b")] {
        scene.at(second);
        scene.write("token", content);
        assert_eq!(who(&client).await, expected);
    }
}

#[tokio::test]
async fn refreshed_oidc_tokens_are_shared_through_the_kubeconfig() {
    let scene = Scene::serving().await;
    let token = |expires: i64| {
        format!(
            "e30.{}.{}",
            URL_SAFE_NO_PAD.encode(json!({"exp": expires}).to_string()),
            "x".repeat(300)
        )
    };
    let user = json!({"auth-provider": {"name": "oidc", "config": {
        "idp-issuer-url": scene.url(), "idp-certificate-authority": scene.path("ca"),
        "client-id": "id", "client-secret": "s&", "id-token": token(100), "refresh-token": "r100",
    }}});
    let clients = [
        scene.client(user.clone(), Protocol::Http1).await,
        scene.client(user, Protocol::Http1).await,
    ];
    assert_eq!(who(&clients[0]).await, token(100));
    for (now, next, login) in [(100, 200, ""), (200, 300, "&client_id=id&client_secret=s%26")] {
        scene.at(now);
        let response = json!({"id_token": token(next), "refresh_token": format!("r{next}")});
        scene.write(
            &format!("grant_type=refresh_token&refresh_token=r{now}{login}"),
            response.to_string(),
        );
        for client in &clients {
            assert_eq!(who(client).await, token(next));
        }
    }
    scene.at(300);
    assert!(who(&clients[0]).await.contains("log in again"));
    let saved: Value = serde_saphyr::from_str(&scene.take("config").unwrap()).unwrap();
    assert_eq!(saved["unknown"], json!(["yes", "010", "a: b"]));
}

#[tokio::test]
async fn the_gcp_provider_is_rejected_with_its_replacement() {
    let scene = Scene::new().await;
    let config = json!({
        "clusters": [{"name": "", "cluster": {"server": scene.url(), "insecure-skip-tls-verify": true}}],
        "users": [{"name": "", "user": {"auth-provider": {"name": "gcp", "config": {"access-token": "secret"}}}}],
    });
    scene.write("config", config.to_string());
    let kubeconfig = Kubeconfig::read(&scene.path("config")).unwrap();
    let selection = select(kubeconfig, Overrides::default(), None).unwrap();
    let target = Target::new(selection, false, scene.clock.clone()).await;
    let error = target.err().unwrap().to_string();
    assert!(error.contains("install gke-gcloud-auth-plugin"), "{error}");
}

#[tokio::test]
async fn a_write_is_repeated_after_goaway_and_a_refused_stream() {
    let scene = Scene::new().await;
    let client = scene.client(json!({}), HTTP2).await;
    let _server = tokio::spawn(async move {
        let mut first = scene.accept_request().await;
        send_frame(&mut first, GOAWAY, 0, &[0; 8]).await;
        let mut second = scene.accept_request().await;
        send_frame(
            &mut second,
            RST_STREAM,
            1,
            &u32::from(h2::Reason::REFUSED_STREAM).to_be_bytes(),
        )
        .await;
        read_body(&mut second).await;
        send_frame(&mut second, HEADERS, 3, &[0x88]).await; // status 200
        (first, second)
    });
    post(&client).await.unwrap().unwrap();
}

#[tokio::test]
async fn a_write_that_the_server_accepted_before_goaway_is_not_repeated() {
    let scene = Scene::new().await;
    let call = post(&scene.client(json!({}), HTTP2).await);
    let mut stream = scene.accept_request().await;
    send_frame(&mut stream, GOAWAY, 0, &[0, 0, 0, 1, 0, 0, 0, 0]).await;
    stream.shutdown().await.unwrap();
    tokio::select! {
        result = call => assert!(result.unwrap().is_err()),
        _ = scene.listener.accept() => panic!("repeated"),
    }
}

#[tokio::test]
async fn a_server_that_goes_silent_is_noticed_within_45_seconds() {
    let scene = Scene::new().await;
    let call = post(&scene.client(json!({}), HTTP2).await);
    let _silent = scene.accept_request().await;
    tokio::time::pause();
    let result = tokio::time::timeout(Duration::from_secs(45), call).await.unwrap();
    assert!(result.unwrap().unwrap_err().contains("keep-alive"));
}

#[tokio::test]
async fn a_plugin_may_print_json_with_tabs_or_yaml() {
    let scene = Scene::serving().await;
    for printed in [
        "{\n\t\"spec\":\t{\n\t\t\"interactive\":\tfalse\n\t},\n\t\"status\":\t{\n\t\t\"token\":\t\"a\\/b\\u002b\"\n\t}\n}\n",
        "status:\n  token: a/b+\n",
    ] {
        scene.write("issued", printed);
        assert_eq!(who(&scene.plugin_client().await).await, "a/b+", "{printed}");
    }
}

#[tokio::test]
async fn concurrent_calls_share_a_failed_login() {
    let scene = Scene::serving().await;
    scene.issue(json!({"token": "first"}), 10);
    let script = "echo >> \"$1\"; cat \"$0\" && rm \"$0\"";
    let args = json!(["-c", script, scene.path("issued"), scene.path("runs")]);
    let user = json!({"exec": {"command": "sh", "args": args}});
    let client = scene.client(user, Protocol::Http1).await;
    scene.at(10);
    let call = || client.request_text(Request::new(Vec::new()));
    let results: [_; 3] = tokio::join!(call(), call(), call()).into();
    for result in results {
        assert_matches!(result, Err(kube::Error::Service(cause)) if cause.is::<crate::LoginFailed>());
    }
    assert_eq!(scene.take("runs").unwrap().lines().count(), 2);
}

#[tokio::test]
async fn an_address_accepts_connections_once_it_listens() {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let mut flags = Overrides::default();
    flags.cluster.server = Some(format!("http://{}", socket.local_addr().unwrap()));
    let selection = select(Kubeconfig::default(), flags, None).unwrap();
    let clock = Arc::new(ManualClock::new(Timestamp::UNIX_EPOCH));
    let target = Target::new(selection, false, clock).await.unwrap();
    assert!(!target.accepts_connections(Duration::from_mins(1)).await);
    let _listener = socket.listen(1).unwrap();
    assert!(target.accepts_connections(Duration::from_mins(1)).await);
}
