//! TLS: the serving certificate, and the rules for client certificates.
//!
//! Client certificates are requested but not required, and not rejected for issuer or dates: authentication checks those per
//! request. The handshake verifies that the client holds the certificate's key, and fails for an RSA key below 2048 bits.

use std::sync::Arc;

use arc_swap::ArcSwap;
pub use drydock_connect::serving::{CertificateSource, TlsError};
use drydock_connect::serving::{Certificates, POLL};
use drydock_connect::tls::signature;
use drydock_machinery::clock::Clock;
use rustls::{
    DigitallySignedStruct, DistinguishedName, Error, ServerConfig, SignatureScheme,
    client::danger::HandshakeSignatureValid,
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::certificate::expiry;
use crate::{host::AuthenticationConfig, metrics::Metrics};

/// The oldest TLS version that clients may use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MinTlsVersion {
    /// TLS 1.2 and 1.3.
    #[default]
    Tls12,
    /// TLS 1.3 only.
    Tls13,
}

/// The TLS side of a listener: holds the current configuration for new connections.
#[derive(Debug)]
pub struct Tls {
    current: ArcSwap<ServerConfig>,
    min_version: MinTlsVersion,
}

/// Updates the TLS configuration when the serving certificate's files or the trusted client CAs change. See [`Tls::load`].
pub struct Reloader {
    tls: Arc<Tls>,
    certificates: Certificates,
    authentication: watch::Receiver<Arc<AuthenticationConfig>>,
}

impl Tls {
    /// Loads the serving certificate. Returns the TLS configuration, and the `Reloader` that keeps it current.
    ///
    /// # Errors
    /// The certificate or its key cannot be read or used.
    pub async fn load(
        source: CertificateSource,
        min_version: MinTlsVersion,
        mut authentication: watch::Receiver<Arc<AuthenticationConfig>>,
    ) -> Result<(Arc<Self>, Reloader), TlsError> {
        let certificates = Certificates::read(source, None).await?;
        let trusted = Arc::clone(&authentication.borrow_and_update());
        let config = server_config(&certificates, min_version, &trusted)?;
        let tls = Arc::new(Self {
            current: ArcSwap::from_pointee(config),
            min_version,
        });
        let reloader = Reloader {
            tls: Arc::clone(&tls),
            certificates,
            authentication,
        };
        Ok((tls, reloader))
    }

    /// The configuration for a new connection.
    pub fn current(&self) -> Arc<ServerConfig> {
        self.current.load_full()
    }
}

impl Reloader {
    /// Rereads the certificate and key files, and replaces the TLS configuration if they changed and are valid. Returns whether
    /// it was replaced.
    ///
    /// # Errors
    /// The certificate or its key cannot be read or used. The previous pair then stays in use.
    pub async fn reload(&mut self) -> Result<bool, TlsError> {
        let trusted = Arc::clone(&self.authentication.borrow());
        let configure = |new: &Certificates| server_config(new, self.tls.min_version, &trusted);
        let Some(config) = self.certificates.reload(configure).await? else {
            return Ok(false);
        };
        self.tls.current.store(Arc::new(config));
        Ok(true)
    }

    /// Keeps the TLS configuration current until `stop` is cancelled.
    pub async fn run(mut self, metrics: Metrics, clock: Arc<dyn Clock>, stop: CancellationToken) {
        let mut poll = tokio::time::interval(POLL);
        let mut watching = true;
        self.report_expiry(&metrics, &*clock);
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                _ = poll.tick() => match self.reload().await {
                    Ok(true) => {
                        tracing::info!("serving certificate replaced");
                        self.report_expiry(&metrics, &*clock);
                    }
                    Ok(false) => {}
                    Err(error) => {
                        let cause = std::error::Error::source(&error).map(ToString::to_string);
                        tracing::error!(%error, cause, "invalid serving certificate, keeping the old one");
                    }
                },
                changed = self.authentication.changed(), if watching => {
                    watching = changed.is_ok();
                    if watching {
                        self.update_hints();
                    } else if !stop.is_cancelled() {
                        tracing::error!("the authentication settings are no longer watched");
                    }
                }
            }
        }
    }

    fn update_hints(&mut self) {
        let trusted = Arc::clone(&self.authentication.borrow_and_update());
        match server_config(&self.certificates, self.tls.min_version, &trusted) {
            Ok(config) => self.tls.current.store(Arc::new(config)),
            Err(error) => {
                tracing::error!(%error, "updating the TLS configuration failed, keeping the old one");
            }
        }
    }

    fn report_expiry(&self, metrics: &Metrics, clock: &dyn Clock) {
        if let Some(expires) = self.certificates.leaf().as_ref().and_then(expiry) {
            metrics.serving_certificate(expires);
            if expires <= clock.now().as_second() {
                tracing::error!(expires, "the serving certificate has expired");
            }
        }
    }
}

fn server_config(
    certificates: &Certificates,
    min_version: MinTlsVersion,
    trusted: &AuthenticationConfig,
) -> Result<ServerConfig, TlsError> {
    let versions: &[&rustls::SupportedProtocolVersion] = match min_version {
        MinTlsVersion::Tls12 => &[&rustls::version::TLS13, &rustls::version::TLS12],
        MinTlsVersion::Tls13 => &[&rustls::version::TLS13],
    };
    let verifier = AnyClientCertificate {
        hints: hints(trusted),
    };
    let builder = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(versions)
        .map_err(TlsError::Setup)?;
    certificates.complete(builder.with_client_cert_verifier(Arc::new(verifier)))
}

/// The names of the users' and the front proxy's CAs, which help a client choose its certificate. The handshake accepts
/// certificates from other CAs too.
fn hints(trusted: &AuthenticationConfig) -> Vec<DistinguishedName> {
    let front_proxy = trusted
        .request_header
        .as_ref()
        .and_then(|config| config.ca.as_ref());
    let mut hints: Vec<DistinguishedName> = Vec::new();
    for bundle in trusted.client_ca.iter().chain(front_proxy) {
        for subject in bundle.subjects() {
            if !hints.iter().any(|hint| hint.as_ref() == subject.as_ref()) {
                hints.push(subject.clone());
            }
        }
    }
    hints
}

/// Accepts a client certificate of any issuer if the client proves that it holds the key.
#[derive(Debug)]
struct AnyClientCertificate {
    hints: Vec<DistinguishedName>,
}

impl ClientCertVerifier for AnyClientCertificate {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.hints
    }

    fn client_auth_mandatory(&self) -> bool {
        false
    }

    /// Accepts any certificate. Its issuer and dates are verified per request, against the current CAs.
    fn verify_client_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::verify_tls12(message, leaf, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        signature::verify_tls13(message, leaf, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        signature::schemes()
    }
}
