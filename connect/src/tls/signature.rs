//! The proof that a peer has the key of its certificate, for any X.509 version.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::verify_tls13_signature_with_raw_key;
use rustls::pki_types::{SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use webpki::RawPublicKeyEntity;
use x509_parser::prelude::X509Certificate;

use super::{PROVIDER, Rejected, parse};

/// The schemes that can be verified.
pub fn schemes() -> Vec<SignatureScheme> {
    PROVIDER.signature_verification_algorithms.supported_schemes()
}

/// Verifies the signature of a TLS 1.2 handshake.
///
/// # Errors
/// It was not made with the key of `leaf`, or that key is too weak.
pub fn verify_tls12(
    message: &[u8],
    leaf: &[u8],
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let mut known = PROVIDER.signature_verification_algorithms.mapping.iter();
    match known.find(|(scheme, _)| *scheme == signed.scheme) {
        Some((_, algorithms)) if is_valid(&parse(leaf)?, algorithms, message, signed.signature()) => {
            Ok(HandshakeSignatureValid::assertion())
        }
        _ => Err(Rejected::new(leaf, CertificateError::BadSignature.into()).into()),
    }
}

/// Verifies the signature of a TLS 1.3 handshake.
pub fn verify_tls13(
    message: &[u8],
    leaf: &[u8],
    signed: &DigitallySignedStruct,
) -> Result<HandshakeSignatureValid, Error> {
    let key = parse(leaf)?.tbs_certificate.subject_pki.raw.into();
    verify_tls13_signature_with_raw_key(message, &key, signed, &PROVIDER.signature_verification_algorithms)
        .map_err(|cause| Rejected::new(leaf, cause).into())
}

pub(super) fn is_valid(
    signer: &X509Certificate<'_>,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let key = SubjectPublicKeyInfoDer::from(signer.public_key().raw);
    RawPublicKeyEntity::try_from(&key).is_ok_and(|key| {
        algorithms
            .iter()
            .any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
    })
}
