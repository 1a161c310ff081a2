//! Verifies the certificates of servers.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

use super::bundle::reconsider;
use super::{PROVIDER, Rejected, signature};
use crate::Error;

/// Verifies server certificates.
#[derive(Debug)]
pub struct ServerVerifier(Trust);

#[derive(Debug)]
enum Trust {
    Bundle(RootCertStore, Vec<CertificateDer<'static>>),
    System(rustls_platform_verifier::Verifier),
    Insecure,
}

impl ServerVerifier {
    /// Trusts the certificates of a PEM bundle, or without one the CAs of the system.
    ///
    /// # Errors
    /// There is no usable certificate. As in Go, unusable ones among others are skipped.
    pub fn new(pem: Option<&[u8]>) -> Result<Arc<Self>, Error> {
        let Some(pem) = pem else {
            let system =
                rustls_platform_verifier::Verifier::new(Arc::clone(&PROVIDER)).map_err(Error::Tls)?;
            return Ok(Arc::new(Self(Trust::System(system))));
        };
        let bundle: Vec<_> = CertificateDer::pem_slice_iter(pem)
            .map_while(Result::ok)
            .collect();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(bundle.iter().cloned());
        if roots.is_empty() {
            return Err(Error::Invalid(
                "certificate-authority",
                "one or more certificates in PEM",
            ));
        }
        Ok(Arc::new(Self(Trust::Bundle(roots, bundle))))
    }

    /// For `insecure-skip-tls-verify`.
    pub(crate) fn insecure() -> Arc<Self> {
        Arc::new(Self(Trust::Insecure))
    }

    /// The TLS settings of a client with this verifier, which presents `identity` on request.
    pub fn client_config(
        self: Arc<Self>,
        identity: Option<Arc<CertifiedKey>>,
    ) -> Result<ClientConfig, Error> {
        let builder = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
            .with_safe_default_protocol_versions()
            .map_err(Error::Tls)?
            .dangerous()
            .with_custom_certificate_verifier(self);
        let mut config = match identity {
            Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
            None => builder.with_no_client_auth(),
        };
        // AKS forgets the client's certificate in a resumed session. client-go resumes none either.
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let verified = match &self.0 {
            Trust::Bundle(roots, bundle) => ParsedCertificate::try_from(leaf).and_then(|parsed| {
                let algorithms = PROVIDER.signature_verification_algorithms.all;
                verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms)
                    .or_else(|error| reconsider(bundle, leaf, |usage| usage.server_auth, now, error))?;
                verify_server_name(&parsed, name)
            }),
            Trust::System(system) => system
                .verify_server_cert(leaf, intermediates, name, ocsp, now)
                .map(drop),
            Trust::Insecure => Ok(()),
        };
        verified.map_err(|cause| Rejected::new(leaf, cause))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        signature::verify_tls12(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        signature::verify_tls13(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        signature::schemes()
    }
}
