//! Reads a certificate, and says why it is rejected and how to fix that.

use std::io;
use std::sync::Arc;

use rustls::{CertificateError as Problem, Error, OtherError};
use tower::BoxError;
use x509_parser::prelude::{FromDer as _, X509Certificate, X509Version};
use x509_parser::public_key::PublicKey;

const MIN_RSA_BYTES: usize = 2048 / 8;

/// A certificate that is not accepted.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{message}")]
pub struct Rejected {
    message: String,
    /// The error of rustls.
    pub cause: Box<Error>,
}

impl Rejected {
    pub(crate) fn new(der: &[u8], cause: Error) -> Self {
        let message = match parse(der) {
            Ok(leaf) => {
                // The peer chose these names, and they are logged.
                let [subject, issuer] =
                    [leaf.subject(), leaf.issuer()].map(|name| format!("{:.200}", name.to_string()));
                format!(
                    "the certificate {subject:?} issued by {issuer:?} {}",
                    advice(&leaf, &cause)
                )
            }
            Err(_) => "the certificate is not valid X.509: reissue it".to_owned(),
        };
        Self {
            message,
            cause: Box::new(cause),
        }
    }

    /// The rejection behind a failed handshake, if there is one.
    pub fn of(error: &io::Error) -> Option<&Self> {
        match error.get_ref()?.downcast_ref()? {
            Error::Other(OtherError(other)) => other.downcast_ref(),
            _ => None,
        }
    }
}

impl From<Rejected> for Error {
    fn from(rejected: Rejected) -> Self {
        Self::Other(OtherError(Arc::new(rejected)))
    }
}

/// The [`Rejected`] behind a failed handshake, else the error itself.
pub fn handshake_error(error: io::Error) -> BoxError {
    match Rejected::of(&error) {
        Some(rejected) => rejected.clone().into(),
        None => error.into(),
    }
}

pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Error> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(Problem::BadEncoding.into()),
    }
}

/// What makes a leaf unacceptable to webpki, though not to Go.
pub(crate) fn unusual_form(leaf: &X509Certificate<'_>) -> Option<&'static str> {
    if leaf.version() == X509Version::V1 {
        Some("X.509 v1")
    } else if leaf.is_ca() {
        Some("CA:TRUE")
    } else {
        leaf.extended_key_usage()
            .ok()??
            .value
            .any
            .then_some("anyExtendedKeyUsage")
    }
}

pub(crate) fn has_weak_key(leaf: &X509Certificate<'_>) -> bool {
    matches!(leaf.public_key().parsed(), Ok(PublicKey::RSA(key)) if key.modulus.len() < MIN_RSA_BYTES)
}

fn advice(leaf: &X509Certificate<'_>, cause: &Error) -> String {
    if has_weak_key(leaf) {
        return "has a weak RSA key: reissue it with at least 2048 bits".to_owned();
    }
    match cause {
        Error::InconsistentKeys(_) => {
            "does not match the client key: use the key that it was issued for".to_owned()
        }
        Error::InvalidCertificate(Problem::UnknownIssuer | Problem::BadSignature) => match unusual_form(leaf)
        {
            Some(form) => format!(
                "({form}) is not signed directly by a trusted CA without name constraints: add its issuer to the CA bundle, \
                 or reissue it as an ordinary X.509 v3 leaf"
            ),
            None => "has no trusted signature: check that the CA bundle contains its issuer".to_owned(),
        },
        Error::InvalidCertificate(
            Problem::Expired
            | Problem::ExpiredContext { .. }
            | Problem::NotValidYet
            | Problem::NotValidYetContext { .. },
        ) => "or its issuer has expired or is not yet valid: renew it, or correct the clock".to_owned(),
        Error::InvalidCertificate(
            problem @ (Problem::NotValidForName | Problem::NotValidForNameContext { .. }),
        ) => {
            format!("is for another host ({problem}): add a subjectAltName, or set tls-server-name")
        }
        Error::InvalidCertificate(Problem::InvalidPurpose | Problem::InvalidPurposeContext { .. }) => {
            "has the wrong extendedKeyUsage: reissue it with clientAuth for a client, serverAuth for a server"
                .to_owned()
        }
        _ => format!(
            "is not supported ({cause}): reissue it as an X.509 v3 leaf with SHA-256, and RSA 2048 or ECDSA P-256"
        ),
    }
}
