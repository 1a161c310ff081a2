//! Verifies the leaves that webpki rejects for their form alone.
//!
//! Such a leaf must be in the bundle, or be signed directly by one of its CAs. Building paths and evaluating name
//! constraints is left to webpki.

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, Error};
use x509_parser::prelude::{ExtendedKeyUsage, ParsedExtension, X509Certificate, X509Version};

use super::{PROVIDER, signature};
use crate::certificate::{parse, unusual_form};

/// Whether an extended key usage lists the purpose at hand.
pub(super) type Purpose = fn(&ExtendedKeyUsage<'_>) -> bool;

/// Reconsiders a leaf that webpki rejected with `error`.
pub(super) fn reconsider(
    bundle: &[CertificateDer<'_>],
    der: &[u8],
    purpose: Purpose,
    now: UnixTime,
    error: Error,
) -> Result<(), Error> {
    let leaf = parse(der)?;
    if !bundle.iter().any(|one| one.as_ref() == der) {
        if unusual_form(&leaf).is_none() {
            return Err(error);
        }
        let mut cas = bundle.iter().filter_map(|ca| parse(ca).ok());
        if !cas.any(|ca| has_issued(&ca, &leaf) && check(&ca, purpose, now).is_ok()) {
            return Err(CertificateError::UnknownIssuer.into());
        }
    }
    Ok(check(&leaf, purpose, now)?)
}

fn has_issued(ca: &X509Certificate<'_>, leaf: &X509Certificate<'_>) -> bool {
    let algorithms = PROVIDER.signature_verification_algorithms.all;
    ca.subject().as_raw() == leaf.issuer().as_raw()
        && (ca.is_ca() || ca.version() == X509Version::V1)
        && ca
            .key_usage()
            .is_ok_and(|usage| usage.is_none_or(|usage| usage.value.key_cert_sign()))
        && matches!(ca.name_constraints(), Ok(None))
        && leaf.signature_algorithm == leaf.signature
        && signature::is_valid(
            ca,
            algorithms,
            leaf.tbs_certificate.as_ref(),
            &leaf.signature_value.data,
        )
}

/// Dates, purpose and critical extensions.
fn check(certificate: &X509Certificate<'_>, purpose: Purpose, now: UnixTime) -> Result<(), CertificateError> {
    let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
    if now < certificate.validity().not_before.timestamp() {
        return Err(CertificateError::NotValidYet);
    }
    if now > certificate.validity().not_after.timestamp() {
        return Err(CertificateError::Expired);
    }
    for extension in certificate.extensions() {
        match extension.parsed_extension() {
            ParsedExtension::ExtendedKeyUsage(usage) if !usage.any && !purpose(usage) => {
                return Err(CertificateError::InvalidPurpose);
            }
            ParsedExtension::ParseError { .. } => return Err(CertificateError::BadEncoding),
            ParsedExtension::ExtendedKeyUsage(_)
            | ParsedExtension::BasicConstraints(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::SubjectAlternativeName(_) => {}
            _ if extension.critical => return Err(CertificateError::UnhandledCriticalExtension),
            _ => {}
        }
    }
    Ok(())
}
