//! Bundles of certificate authorities that client certificates are verified against.

use std::{fmt, sync::Arc};

use drydock_connect::tls::ClientVerifier;
use rustls::{
    DistinguishedName,
    pki_types::{CertificateDer, UnixTime, pem::PemObject},
    server::danger::ClientCertVerifier,
};

/// A set of CAs read from PEM. The bundles for users and for the front proxy are kept apart, because a client with a front-proxy
/// certificate can act as any user.
pub struct TrustBundle {
    pem: String,
    verifier: Arc<dyn ClientCertVerifier>,
}

/// Why a bundle cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// A PEM section is malformed.
    #[error("the CA bundle is not PEM")]
    Pem(#[source] rustls_pki_types::pem::Error),
    /// The bundle has no certificate.
    #[error("the CA bundle contains no certificate")]
    Empty,
    /// The bundle has a certificate that cannot be used as a CA.
    #[error("the CA bundle contains an unusable certificate")]
    Certificate(#[source] rustls::Error),
}

impl fmt::Debug for TrustBundle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TrustBundle")
            .field("subjects", &self.subjects().len())
            .finish_non_exhaustive()
    }
}

impl PartialEq for TrustBundle {
    fn eq(&self, other: &Self) -> bool {
        self.pem == other.pem
    }
}

impl Eq for TrustBundle {}

impl TrustBundle {
    /// Reads every certificate of a PEM bundle; other PEM sections are skipped.
    ///
    /// # Errors
    /// [`TrustError`]; a bundle with one invalid certificate is rejected as a whole, so that the last valid bundle stays in use.
    pub fn from_pem(pem: &str) -> Result<Self, TrustError> {
        let bundle: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes())
            .collect::<Result<_, _>>()
            .map_err(TrustError::Pem)?;
        if bundle.is_empty() {
            return Err(TrustError::Empty);
        }
        let verifier = ClientVerifier::new(bundle).map_err(TrustError::Certificate)?;
        Ok(Self {
            pem: pem.to_owned(),
            verifier,
        })
    }

    /// Verifies that `leaf` chains to one of the bundle's CAs through `intermediates`, that the leaf and its intermediates are
    /// valid at `now`, and that the leaf's extended key usage, if it has one, allows client authentication. The CA's own dates
    /// are normally not checked.
    ///
    /// A leaf that is itself in the bundle needs no chain.
    ///
    /// # Errors
    /// The error of rustls.
    pub fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        self.verifier
            .verify_client_cert(leaf, intermediates, now)
            .map(|_| ())
    }

    /// The subject names of the CAs, which the TLS handshake sends to help clients choose a certificate.
    pub fn subjects(&self) -> &[DistinguishedName] {
        self.verifier.root_hint_subjects()
    }

    /// The text that the bundle was read from.
    pub fn pem(&self) -> &str {
        &self.pem
    }
}
