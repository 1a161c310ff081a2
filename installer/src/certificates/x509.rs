//! Reads and issues certificates. What cannot be read counts as absent. No type with a key implements `Debug`.

use std::ops::Range;

use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use drydock_connect::tls::issue::{self, Issued, Subject};
use jiff::{SignedDuration, Timestamp};
use rustls::sign::CertifiedKey;
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::prelude::{GeneralName, X509Certificate, X509Name};

use crate::INSTALLER;

/// How far `notBefore` is backdated, for clients whose clock is behind.
pub(super) const CLOCK_SKEW: SignedDuration = SignedDuration::from_hours(1);

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Certificate {
    pub(super) pem: String,
    pub(super) der: CertificateDer<'static>,
    pub(super) issuer: String,
    pub(super) dns_names: Vec<String>,
    pub(super) not_after: Timestamp,
    not_before: Timestamp,
}

impl Certificate {
    /// The readable certificates of a PEM file.
    pub(super) fn parse_all(pem: &[u8]) -> Vec<Self> {
        String::from_utf8_lossy(pem)
            .split_inclusive("-----END CERTIFICATE-----")
            .filter_map(|text| Self::parse(text.get(text.rfind("-----BEGIN CERTIFICATE-----")?..)?))
            .collect()
    }

    fn parse(pem: &str) -> Option<Self> {
        let der = CertificateDer::from_pem_slice(pem.as_bytes()).ok()?;
        let parsed = decode(&der)?;
        let names = parsed.subject_alternative_name().ok()?;
        Some(Self {
            pem: format!("{pem}\n"),
            der: der.clone(),
            issuer: common_name(parsed.issuer()).unwrap_or_default(),
            dns_names: names
                .iter()
                .flat_map(|names| &names.value.general_names)
                .filter_map(|name| match name {
                    GeneralName::DNSName(name) => Some((*name).to_owned()),
                    _ => None,
                })
                .collect(),
            not_after: Timestamp::from_second(parsed.validity().not_after.timestamp())
                .unwrap_or(Timestamp::MAX),
            not_before: Timestamp::from_second(parsed.validity().not_before.timestamp()).ok()?,
        })
    }

    /// Whether it is valid now and for more than `margin`.
    pub(super) fn lasts(&self, now: Timestamp, margin: SignedDuration) -> bool {
        self.not_before <= now && self.not_after.duration_since(now) > margin
    }

    /// The lifetime with which the installer issued it.
    pub(super) fn lifetime(&self) -> SignedDuration {
        self.not_after.duration_since(self.not_before) - CLOCK_SKEW
    }

    /// Whether half of its own or of the configured lifetime is over.
    pub(super) fn is_due(&self, now: Timestamp, configured: SignedDuration) -> bool {
        now.duration_since(self.not_before) - CLOCK_SKEW >= self.lifetime().min(configured) / 2
    }

    /// Whether a CA of the installer, which always has a P-256 key, signed it.
    pub(super) fn is_signed_by(&self, ca: &Self) -> bool {
        decode(&self.der).zip(decode(&ca.der)).is_some_and(|(own, ca)| {
            UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, &ca.public_key().subject_public_key.data)
                .verify(own.tbs_certificate.as_ref(), &own.signature_value.data)
                .is_ok()
        })
    }

    pub(super) fn is_from_installer(&self) -> bool {
        self.issuer.starts_with(INSTALLER)
    }
}

fn decode(der: &[u8]) -> Option<X509Certificate<'_>> {
    Some(x509_parser::parse_x509_certificate(der).ok()?.1)
}

fn common_name(name: &X509Name<'_>) -> Option<String> {
    Some(name.iter_common_name().next()?.as_str().ok()?.to_owned())
}

/// A certificate and its private key.
#[derive(Clone)]
pub(super) struct Credential {
    pub(super) certificate: Certificate,
    pub(super) key: String,
}

impl Credential {
    /// `None` also if the key is not that of the certificate.
    pub(super) fn parse(certificate: &[u8], key: &[u8]) -> Option<Self> {
        let certificate = Certificate::parse_all(certificate).into_iter().next()?;
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let der = PrivateKeyDer::from_pem_slice(key).ok()?;
        CertifiedKey::from_der(vec![certificate.der.clone()], der, &provider).ok()?;
        Some(Self {
            certificate,
            key: String::from_utf8(key.to_vec()).ok()?,
        })
    }

    pub(super) fn new_ca(now: Timestamp, lifetime: SignedDuration) -> Result<Self, issue::Error> {
        let name = format!("{INSTALLER}-{:016x}", fastrand::u64(..));
        Self::issued(&issue::authority(&name, &validity(now, lifetime))?)
    }

    /// Issues a certificate with a new key. It does not outlive this CA.
    pub(super) fn issue(
        &self,
        subject: &Subject,
        now: Timestamp,
        lifetime: SignedDuration,
    ) -> Result<Self, issue::Error> {
        let validity = validity(now, lifetime.min(self.certificate.not_after.duration_since(now)));
        Self::issued(&issue::leaf(
            subject,
            &validity,
            &self.certificate.issuer,
            &self.key,
        )?)
    }

    fn issued(issued: &Issued) -> Result<Self, issue::Error> {
        Self::parse(issued.certificate.as_bytes(), issued.key.as_bytes())
            .ok_or(issue::Error::CouldNotParseCertificate)
    }
}

fn validity(now: Timestamp, lifetime: SignedDuration) -> Range<Timestamp> {
    let after = |offset| now.saturating_add(offset).unwrap_or(now);
    after(-CLOCK_SKEW)..after(lifetime)
}
