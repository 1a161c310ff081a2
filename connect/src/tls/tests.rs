use std::assert_matches;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType,
    ExtendedKeyUsagePurpose as Usage, GeneralSubtree, IsCa, KeyPair, KeyUsagePurpose, NameConstraints,
    date_time_ymd,
};
use rustls::client::danger::ServerCertVerifier as _;
use rustls::pki_types::UnixTime;
use rustls::server::danger::ClientCertVerifier as _;
use rustls::sign::SingleCertAndKey;

use super::*;

type Change = fn(&mut CertificateParams);
type Issuer = CertifiedIssuer<'static, KeyPair>;

/// In 2033.
const NOW: UnixTime = UnixTime::since_unix_epoch(Duration::from_secs(2_000_000_000));
const UNCHANGED: Change = |_| {};
/// What invalidates a leaf or a CA, and the message for a leaf.
const FAULTS: [(Change, &str); 4] = [
    (|params| params.not_after = date_time_ymd(2030, 1, 1), "renew it"),
    (
        |params| params.not_before = date_time_ymd(2040, 1, 1),
        "correct the clock",
    ),
    (
        |params| params.extended_key_usages = vec![Usage::CodeSigning],
        "wrong extendedKeyUsage",
    ),
    (
        |params| {
            params.custom_extensions = vec![CustomExtension::from_oid_content(&[1, 2, 3], vec![5, 0])];
            params.custom_extensions[0].set_criticality(true);
        },
        "CriticalExtension",
    ),
];

/// With `CA:TRUE`, so that webpki rejects it as a leaf.
fn params(name: &str, change: Change) -> CertificateParams {
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    change(&mut params);
    params
}

fn self_signed(name: &str, change: Change) -> Issuer {
    Issuer::self_signed(params(name, change), KeyPair::generate().unwrap()).unwrap()
}

fn leaf(ca: &Issuer, change: Change) -> Issuer {
    Issuer::signed_by(params("leaf", change), KeyPair::generate().unwrap(), ca).unwrap()
}

/// The errors as a client's certificate and as a server's.
fn errors(trusted: &Issuer, leaf: &CertificateDer<'_>) -> [Option<String>; 2] {
    let client = ClientVerifier::new(vec![trusted.der().clone()]).unwrap();
    let server = ServerVerifier::new(Some(trusted.pem().as_bytes())).unwrap();
    [
        client.verify_client_cert(leaf, &[], NOW).err(),
        server
            .verify_server_cert(leaf, &[], &"leaf".try_into().unwrap(), &[], NOW)
            .err(),
    ]
    .map(|error| error.map(|error| error.to_string()))
}

#[track_caller]
fn assert_rejected(trusted: &Issuer, leaf: &CertificateDer<'_>, fix: &str) {
    for error in errors(trusted, leaf) {
        let error = error.expect(fix);
        assert!(
            error.contains("the certificate \"CN=") && error.contains(fix),
            "{error}"
        );
    }
}

#[test]
fn unusual_leaves_are_checked_like_ordinary_ones() {
    let (ca, pinned) = (self_signed("ca", UNCHANGED), self_signed("leaf", UNCHANGED));
    assert_eq!(errors(&ca, leaf(&ca, UNCHANGED).der()), [None, None]);
    assert_eq!(errors(&pinned, pinned.der()), [None, None]);
    for (fault, fix) in FAULTS {
        let pinned = self_signed("leaf", fault);
        assert_rejected(&pinned, pinned.der(), fix);
        assert_rejected(&ca, leaf(&ca, fault).der(), fix);
    }
    let serving = leaf(&ca, |params| params.extended_key_usages = vec![Usage::ServerAuth]);
    assert_matches!(errors(&ca, serving.der()), [Some(_), None]);
    assert_matches!(errors(&ca, ca.der()), [None, Some(error)] if error.contains("tls-server-name"));
}

#[test]
fn unusual_leaves_need_the_signature_of_a_valid_unconstrained_ca() {
    let of_cas: [Change; 3] = [
        |params| params.is_ca = IsCa::ExplicitNoCa,
        |params| params.key_usages = vec![KeyUsagePurpose::DigitalSignature],
        |params| {
            params.name_constraints = Some(NameConstraints {
                permitted_subtrees: vec![GeneralSubtree::DnsName("other".into())],
                excluded_subtrees: Vec::new(),
            });
        },
    ];
    for fault in of_cas.into_iter().chain(FAULTS.map(|(fault, _)| fault)) {
        let ca = self_signed("ca", fault);
        assert_rejected(&ca, leaf(&ca, UNCHANGED).der(), "CA:TRUE");
    }
    let [ca, namesake] = [(); 2].map(|()| self_signed("ca", UNCHANGED));
    assert_rejected(&ca, leaf(&namesake, UNCHANGED).der(), "CA bundle");
    assert_rejected(&ca, namesake.der(), "CA bundle");
}

#[test]
fn a_weak_or_foreign_key_is_named() {
    let [one, other] = [(); 2].map(|()| self_signed("leaf", UNCHANGED));
    let weak = CertificateDer::from_pem_slice(include_bytes!("rsa1024.crt")).unwrap();
    assert_rejected(&one, &weak, "at least 2048 bits");
    let error = identity(one.pem().as_bytes(), other.key().serialize_pem().as_bytes()).unwrap_err();
    assert!(error.to_string().contains("does not match the client key"));
}

#[tokio::test]
async fn both_sides_must_have_the_key_of_their_certificate() {
    let [own, other] = [(); 2].map(|()| self_signed("leaf", UNCHANGED));
    let load = |one: &Issuer| identity(one.pem().as_bytes(), one.key().serialize_pem().as_bytes()).unwrap();
    let real = load(&own);
    let copied = Arc::new(CertifiedKey::new(
        real.cert.clone(),
        Arc::clone(&load(&other).key),
    ));
    for version in rustls::ALL_VERSIONS {
        for (client, server, expected) in [
            (&real, &real, true),
            (&copied, &real, false),
            (&real, &copied, false),
        ] {
            let server = rustls::ServerConfig::builder_with_provider(
                rustls::crypto::aws_lc_rs::default_provider().into(),
            )
            .with_protocol_versions(&[version])
            .unwrap()
            .with_client_cert_verifier(ClientVerifier::new(real.cert.clone()).unwrap())
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(server))));
            let verifier = ServerVerifier::new(Some(own.pem().as_bytes())).unwrap();
            let client = verifier.client_config(Some(Arc::clone(client))).unwrap();
            let (near, far) = tokio::io::duplex(1 << 16);
            let result = tokio::try_join!(
                tokio_rustls::TlsConnector::from(Arc::new(client)).connect("leaf".try_into().unwrap(), near),
                tokio_rustls::TlsAcceptor::from(Arc::new(server)).accept(far),
            );
            assert_eq!(result.is_ok(), expected, "{version:?}");
            assert!(result.err().is_none_or(|error| Rejected::of(&error).is_some()));
        }
    }
}

#[test]
fn the_bytes_of_a_key_decide_its_format() {
    use base64::Engine as _;
    let key = KeyPair::generate_for(&rcgen::PKCS_RSA_SHA256).unwrap();
    let certificate = params("leaf", UNCHANGED).self_signed(&key).unwrap().pem();
    let load = |label: &str, der: &[u8]| {
        let text = base64::engine::general_purpose::STANDARD.encode(der);
        let pem = format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n");
        identity(certificate.as_bytes(), pem.as_bytes())
    };
    // PKCS#8 puts 26 bytes before an RSA key in PKCS#1.
    let (pkcs8, pkcs1) = (key.serialized_der(), &key.serialized_der()[26..]);
    for label in ["PRIVATE KEY", "RSA PRIVATE KEY", "EC PRIVATE KEY"] {
        load(label, pkcs8).unwrap();
        load(label, pkcs1).unwrap();
        let error = load(label, &pkcs1[..100]).unwrap_err();
        assert_matches!(error, Error::Invalid("the client key", _), "{error}");
    }
}

#[tokio::test]
async fn no_session_is_resumed() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let own = self_signed("leaf", UNCHANGED);
    let identity = identity(own.pem().as_bytes(), own.key().serialize_pem().as_bytes()).unwrap();
    for version in rustls::ALL_VERSIONS {
        let server =
            rustls::ServerConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into())
                .with_protocol_versions(&[version])
                .unwrap()
                .with_no_client_auth()
                .with_cert_resolver(Arc::new(SingleCertAndKey::from(Arc::clone(&identity))));
        let server = tokio_rustls::TlsAcceptor::from(Arc::new(server));
        let client = ServerVerifier::insecure().client_config(None).unwrap();
        let client = tokio_rustls::TlsConnector::from(Arc::new(client));
        for _ in 0..2 {
            let (near, far) = tokio::io::duplex(1 << 16);
            let (mut near, mut far) = tokio::try_join!(
                client.connect("leaf".try_into().unwrap(), near),
                server.accept(far)
            )
            .unwrap();
            // The tickets of TLS 1.3 arrive after the handshake.
            far.write_u8(0).await.unwrap();
            near.read_u8().await.unwrap();
            assert_eq!(
                near.get_ref().1.handshake_kind(),
                Some(rustls::HandshakeKind::Full)
            );
        }
    }
}
