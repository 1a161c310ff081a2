use super::*;
use std::fmt::Write as _;
use std::net::Ipv4Addr;

use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::ClientConfig;
use rustls_pki_types::{PrivateKeyDer, ServerName};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// Adds to `open` a connection whose task never finishes, after making room as the listener does.
fn connect(
    connections: &mut JoinSet<()>,
    open: &mut VecDeque<OpenConnection>,
    address: IpAddr,
    is_trusted: bool,
) {
    close_oldest_if_full(open, LIMIT);
    open.push_back(OpenConnection {
        address,
        connection: connections.spawn(std::future::pending()),
        is_trusted: Arc::new(Mutex::new(is_trusted)),
    });
}

const LIMIT: usize = 128;

#[test]
fn a_thousand_evictions_at_once_find_a_connection_unless_files_are_scarce() {
    let limit = |files| connection_limit(MAX_CONNECTIONS, files);
    assert!(limit(None) >= 1000 && limit(Some(524_288)) >= 1000);
    assert_eq!(limit(Some(1024)), 512);
}

#[tokio::test]
async fn connections_of_the_address_with_the_most_make_way() {
    let (holder, prober) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([10, 0, 0, 2]));
    let mut connections = JoinSet::new();
    let mut open = VecDeque::new();
    connect(&mut connections, &mut open, prober, false);
    for _ in 0..LIMIT * 2 {
        connect(&mut connections, &mut open, holder, false);
    }
    assert_eq!(open.len(), LIMIT);
    assert_eq!(open.front().map(|one| one.address), Some(prober));
    for _ in 0..=LIMIT {
        assert!(connections.join_next().await.unwrap().unwrap_err().is_cancelled());
    }
    assert_eq!(connections.len(), LIMIT);
}

#[tokio::test]
async fn connections_with_a_client_certificate_stay() {
    let mut connections = JoinSet::new();
    let mut open = VecDeque::new();
    let server = IpAddr::from([10, 0, 0, 1]);
    connect(&mut connections, &mut open, server, true);
    for number in 0..LIMIT * 2 {
        let address = IpAddr::from([10, 0, 1, u8::try_from(number % 250).unwrap()]);
        connect(&mut connections, &mut open, address, false);
    }
    assert!(open.iter().any(|one| one.address == server));
}

/// Answers with the name in the client's certificate.
struct Names;

impl Respond for Names {
    async fn respond(&self, _: Request<Incoming>, peer: &Peer) -> Response<Full<Bytes>> {
        Response::new(Full::from(format!("{:?}", peer.certificate_name)))
    }
}

struct Authority {
    issuer: Issuer<'static, KeyPair>,
    pem: String,
}

impl Authority {
    fn new() -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).unwrap().pem();
        Self {
            issuer: Issuer::new(params, key),
            pem,
        }
    }

    /// Issues a certificate with this common name, or without one if `name` is empty. Returns it and its key, as PEM.
    fn issue(&self, name: &str) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        params.distinguished_name = rcgen::DistinguishedName::new();
        params
            .distinguished_name
            .push(DnType::OrganizationName, "example");
        if !name.is_empty() {
            params.distinguished_name.push(DnType::CommonName, name);
        }
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        (certificate.pem(), key.serialize_pem())
    }

    fn roots(&self) -> rustls::RootCertStore {
        let mut roots = rustls::RootCertStore::empty();
        roots
            .add(CertificateDer::from_pem_slice(self.pem.as_bytes()).unwrap())
            .unwrap();
        roots
    }
}

/// Sends a GET to a new server that uses `certificates`, and returns the response's body. The client trusts the CA `trusts`, and
/// presents `identity` as its certificate and key.
async fn get(
    certificates: &Tls,
    trusts: &Authority,
    identity: Option<(String, String)>,
) -> io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?;
    let tls = TlsAcceptor::from(Arc::clone(&certificates.config));
    let serving = tokio::spawn(async move {
        let (stream, remote) = listener.accept().await?;
        let (is_trusted, cancel) = (Mutex::new(false), CancellationToken::new());
        serve_connection(stream, remote.ip(), tls, Arc::new(Names), &is_trusted, &cancel).await
    });
    let body = get_from(address, trusts, identity).await?;
    drop(serving.await);
    Ok(body)
}

async fn dial(
    address: SocketAddr,
    trusts: &Authority,
    identity: Option<(String, String)>,
) -> io::Result<TlsStream<TcpStream>> {
    let builder = ClientConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(trusts.roots());
    let mut config = match identity {
        Some((certificate, key)) => builder
            .with_client_auth_cert(
                vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()],
                PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap(),
            )
            .unwrap(),
        None => builder.with_no_client_auth(),
    };
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    let stream = TcpStream::connect(address).await?;
    let name = ServerName::try_from("localhost").unwrap();
    TlsConnector::from(Arc::new(config)).connect(name, stream).await
}

async fn get_from(
    address: SocketAddr,
    trusts: &Authority,
    identity: Option<(String, String)>,
) -> io::Result<String> {
    let mut stream = dial(address, trusts, identity).await?;
    stream
        .write_all(b"GET / HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n")
        .await?;
    let mut text = String::new();
    stream.read_to_string(&mut text).await?;
    let body = text.split_once("\r\n\r\n").map(|(_, body)| body.to_owned());
    Ok(body.unwrap_or_default())
}

/// A handler that triggers the shutdown when it gets a request, and responds once the port is closed.
struct Interrupted(CancellationToken, SocketAddr);

impl Respond for Interrupted {
    async fn respond(&self, _: Request<Incoming>, _: &Peer) -> Response<Full<Bytes>> {
        self.0.cancel();
        while TcpStream::connect(self.1).await.is_ok() {
            tokio::task::yield_now().await;
        }
        Response::new(Full::from("finished"))
    }
}

#[tokio::test]
async fn a_shutdown_finishes_requests_and_serves_open_connections_for_twelve_seconds() {
    drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
    let (folder, authority) = (tempfile::tempdir().unwrap(), Authority::new());
    let (certificate, key) = authority.issue("drydock");
    let serving = CertificateFiles {
        certificate: folder.path().join("tls.crt"),
        key: folder.path().join("tls.key"),
    };
    std::fs::write(&serving.certificate, certificate).unwrap();
    std::fs::write(&serving.key, key).unwrap();
    let files = TlsFiles {
        serving: Some(serving),
        client_authority: None,
    };
    let listener = Listener::bind((Ipv4Addr::LOCALHOST, 0).into(), &files)
        .await
        .unwrap();
    let (address, cancel) = (listener.listener.local_addr().unwrap(), CancellationToken::new());
    let responder = Arc::new(Interrupted(cancel.clone(), address));
    let serving = tokio::spawn(listener.serve(responder, cancel));
    let mut pooled = dial(address, &authority, None).await.unwrap();
    let _silent = dial(address, &authority, None).await.unwrap();
    let before = Instant::now();
    assert_eq!(get_from(address, &authority, None).await.unwrap(), "finished");
    let after = Instant::now();

    pooled
        .write_all(b"POST / HTTP/1.1\r\nhost: localhost\r\n\r\n")
        .await
        .unwrap();
    let mut response = String::new();
    pooled.read_to_string(&mut response).await.unwrap();
    assert!(
        response.contains("connection: close") && response.ends_with("finished"),
        "{response}"
    );
    tokio::time::pause();
    serving.await.unwrap();
    assert!(before.elapsed().as_secs() >= 12 && after.elapsed().as_secs() <= 12);
}

#[tokio::test]
async fn certificates_are_verified_and_read_again() {
    drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name);
    let (first, second, stranger) = (Authority::new(), Authority::new(), Authority::new());
    let write = |authority: &Authority| {
        let (certificate, key) = authority.issue("drydock");
        std::fs::write(path("tls.crt"), certificate).unwrap();
        std::fs::write(path("tls.key"), key).unwrap();
    };
    write(&first);
    std::fs::write(path("ca.crt"), &first.pem).unwrap();
    let files = TlsFiles {
        serving: Some(CertificateFiles {
            certificate: path("tls.crt"),
            key: path("tls.key"),
        }),
        client_authority: Some(path("ca.crt")),
    };
    let mut certificates = Tls::load("127.0.0.1:0".parse().unwrap(), &files).await.unwrap();
    assert_eq!(get(&certificates, &first, None).await.unwrap(), "None");
    let known = Some(first.issue("kube-apiserver"));
    let name = get(&certificates, &first, known).await.unwrap();
    assert_eq!(name, "Some(\"kube-apiserver\")");
    let nameless = get(&certificates, &first, Some(first.issue(""))).await.unwrap();
    assert_eq!(nameless, "Some(\"\")");
    let unknown = || Some(stranger.issue("other"));
    assert!(get(&certificates, &first, unknown()).await.is_err());

    std::fs::write(path("tls.crt"), "not a certificate").unwrap();
    certificates.reload().await;
    let kept = get(&certificates, &first, None).await.unwrap();
    assert_eq!(kept, "None");

    write(&second);
    let mut both = first.pem.clone();
    write!(both, "\n{}", stranger.pem).unwrap();
    std::fs::write(path("ca.crt"), both).unwrap();
    certificates.reload().await;
    assert!(get(&certificates, &first, None).await.is_err());
    let name = get(&certificates, &second, unknown()).await.unwrap();
    assert_eq!(name, "Some(\"other\")");
}
