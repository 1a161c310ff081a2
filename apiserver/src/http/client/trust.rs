//! Whom the client trusts: the authorities of a bundle, or those of the system.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use drydock_connect::tls::{Rejected, ServerVerifier};
use rustls::{AlertDescription, CertificateError, ClientConfig, Error};

use super::credential::ClientCertificate;

/// Why a bundle cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TrustProblem {
    /// There is no certificate in it.
    #[error("unable to load root certificates: unable to parse bytes as PEM block")]
    NoCertificate,
    /// TLS cannot be set up.
    #[error("unable to load root certificates: {0}")]
    Setup(String),
}

/// The authorities of servers, and the TLS configuration with them.
#[derive(Debug)]
pub struct ClientTlsConfig {
    id: u64,
    config: Arc<ClientConfig>,
}

impl ClientTlsConfig {
    /// The authorities of a PEM bundle; an empty one stands for the authorities of the system. A certificate is shown to
    /// servers that ask for one.
    ///
    /// # Errors
    /// [`TrustProblem`].
    pub fn new(pem: &[u8], certificate: Option<&ClientCertificate>) -> Result<Self, TrustProblem> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let config = ServerVerifier::new((!pem.is_empty()).then_some(pem))
            .map_err(|_| TrustProblem::NoCertificate)?
            .client_config(certificate.map(|certificate| Arc::clone(&certificate.identity)))
            .map_err(|error| TrustProblem::Setup(error.to_string()))?;
        Ok(Self {
            id: NEXT.fetch_add(1, Ordering::Relaxed),
            config: Arc::new(config),
        })
    }

    /// Tells it from all others.
    pub(super) const fn id(&self) -> u64 {
        self.id
    }

    pub(super) fn config(&self) -> Arc<ClientConfig> {
        Arc::clone(&self.config)
    }
}

fn tls_error(error: &io::Error) -> Option<&Error> {
    match Rejected::of(error) {
        Some(rejected) => Some(&rejected.cause),
        None => error.get_ref()?.downcast_ref(),
    }
}

/// The text of a failed handshake.
pub(super) fn handshake_text(error: &io::Error) -> String {
    match tls_error(error) {
        Some(Error::InvalidCertificate(problem)) => {
            let text = match problem {
                CertificateError::UnknownIssuer => "certificate signed by unknown authority".to_owned(),
                CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                    "certificate has expired or is not yet valid".to_owned()
                }
                other => other.to_string(),
            };
            format!("tls: failed to verify certificate: x509: {text}")
        }
        Some(Error::AlertReceived(alert)) => refusal_text(*alert),
        _ => error.to_string(),
    }
}

/// The text of a connection that broke. A server that does not accept the client's certificate says so only after the client
/// has finished its handshake.
pub(super) fn broken_text(error: &hyper::Error) -> String {
    let source = std::error::Error::source(error).and_then(|source| source.downcast_ref::<io::Error>());
    match source.and_then(tls_error) {
        Some(Error::AlertReceived(alert)) => refusal_text(*alert),
        _ => "EOF".to_owned(),
    }
}

/// The alert by which the other side ended the connection.
fn refusal_text(alert: AlertDescription) -> String {
    let text = match alert {
        AlertDescription::CertificateRequired => "certificate required",
        AlertDescription::BadCertificate => "bad certificate",
        AlertDescription::UnknownCA => "unknown certificate authority",
        AlertDescription::CertificateExpired => "expired certificate",
        AlertDescription::CertificateRevoked => "revoked certificate",
        AlertDescription::CertificateUnknown => "unknown certificate",
        AlertDescription::UnsupportedCertificate => "unsupported certificate",
        AlertDescription::AccessDenied => "access denied",
        AlertDescription::DecryptError => "error decrypting message",
        AlertDescription::HandshakeFailure => "handshake failure",
        AlertDescription::ProtocolVersion => "protocol version not supported",
        AlertDescription::UnrecognisedName => "unrecognized name",
        AlertDescription::InternalError => "internal error",
        other => return format!("remote error: tls: alert({})", u8::from(other)),
    };
    format!("remote error: tls: {text}")
}
