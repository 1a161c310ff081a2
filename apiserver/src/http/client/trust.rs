//! The TLS configuration of the webhook client, and its TLS error messages, which imitate those of Go's HTTP client.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use drydock_connect::tls::{Rejected, ServerVerifier};
use rustls::{AlertDescription, CertificateError, ClientConfig, Error};

use super::credential::ClientCertificate;

/// Why a [`ClientTlsConfig`] cannot be built from a CA bundle.
#[derive(Debug, thiserror::Error)]
pub enum TrustProblem {
    /// The bundle has no usable certificate, or the system's CAs cannot be loaded.
    #[error("unable to load root certificates: unable to parse bytes as PEM block")]
    NoCertificate,
    /// TLS cannot be set up.
    #[error("unable to load root certificates: {0}")]
    Setup(String),
}

/// A TLS client configuration: the CAs that verify webhook servers, and an optional client certificate.
#[derive(Debug)]
pub struct ClientTlsConfig {
    id: u64,
    config: Arc<ClientConfig>,
}

impl ClientTlsConfig {
    /// Trusts the CAs in `pem`, or the system's CAs if `pem` is empty. `certificate` is presented to servers that ask for one.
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

    /// An ID that is unique to this configuration within the process. It is part of the key of a connection pool.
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

/// The error message for a failed TLS handshake.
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

/// The error message for a broken connection. The cause may be a TLS alert, because a server can reject the client's certificate
/// after the client has finished its side of the handshake.
pub(super) fn broken_text(error: &hyper::Error) -> String {
    let source = std::error::Error::source(error).and_then(|source| source.downcast_ref::<io::Error>());
    match source.and_then(tls_error) {
        Some(Error::AlertReceived(alert)) => refusal_text(*alert),
        _ => "EOF".to_owned(),
    }
}

/// The error message for a TLS alert with which the server ended the connection.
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
