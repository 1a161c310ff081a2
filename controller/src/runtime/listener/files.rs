//! The paths of the certificates for the controller's HTTPS port.

use std::path::PathBuf;

/// The certificate files of the HTTPS port.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// The serving certificate; `None` creates a self-signed one.
    pub serving: Option<CertificateFiles>,
    /// The PEM bundle of the CAs that sign client certificates. With `None`, clients are not asked for a certificate.
    pub client_authority: Option<PathBuf>,
}

/// Paths of a certificate and its key, both PEM.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The certificate chain, leaf first.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}
