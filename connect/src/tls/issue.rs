//! Issues the certificates of all our programs.

use std::fmt;
use std::ops::Range;

use jiff::{SignedDuration, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, IsCa, Issuer, KeyPair, KeyUsagePurpose,
};
pub use rcgen::{Error, ExtendedKeyUsagePurpose as Usage};

/// What a certificate is issued for.
#[derive(Debug)]
pub struct Subject {
    /// In a client certificate, this is the user's name.
    pub common_name: &'static str,
    /// The user's group, which Kubernetes reads from the organization.
    pub group: Option<&'static str>,
    /// DNS names and IP addresses.
    pub hosts: Vec<String>,
    /// Whether it identifies a server, a client or both.
    pub usages: Vec<Usage>,
}

/// A certificate with its key, both in PEM.
#[derive(Clone)]
pub struct Issued {
    pub certificate: String,
    /// Its private key.
    pub key: String,
}

impl Issued {
    fn new(certificate: &rcgen::Certificate, key: &KeyPair) -> Self {
        Self {
            certificate: certificate.pem(),
            key: key.serialize_pem(),
        }
    }
}

impl fmt::Debug for Issued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Issued").finish_non_exhaustive()
    }
}

/// Creates a CA that can sign no further CAs.
///
/// # Errors
/// No key could be generated.
pub fn authority(name: &str, validity: &Range<Timestamp>) -> Result<Issued, Error> {
    let mut params = named(name);
    set_validity(&mut params, validity);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let key = new_key()?;
    Ok(Issued::new(&params.self_signed(&key)?, &key))
}

/// Issues a certificate with a new key. `ca_name` and `ca_key` are those of an [`authority`].
///
/// # Errors
/// A host or the CA's key is invalid, or no key could be generated.
pub fn leaf(
    subject: &Subject,
    validity: &Range<Timestamp>,
    ca_name: &str,
    ca_key: &str,
) -> Result<Issued, Error> {
    let mut params = named(subject.common_name);
    set_validity(&mut params, validity);
    if let Some(group) = subject.group {
        params.distinguished_name.push(DnType::OrganizationName, group);
    }
    params.subject_alt_names = CertificateParams::new(subject.hosts.clone())?.subject_alt_names;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages.clone_from(&subject.usages);
    // Python 3.13 and later reject a certificate without it.
    params.use_authority_key_identifier_extension = true;
    let issuer = Issuer::new(named(ca_name), KeyPair::from_pem(ca_key)?);
    let key = new_key()?;
    Ok(Issued::new(&params.signed_by(&key, &issuer)?, &key))
}

/// Creates a serving certificate that does not expire, for clients that do not verify it.
///
/// # Errors
/// A host is invalid, or no key could be generated.
pub fn self_signed(hosts: Vec<String>) -> Result<Issued, Error> {
    let key = new_key()?;
    Ok(Issued::new(
        &CertificateParams::new(hosts)?.self_signed(&key)?,
        &key,
    ))
}

/// The installer verifies the signatures of its CAs only with this algorithm, and rcgen's default is another.
fn new_key() -> Result<KeyPair, Error> {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn named(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

fn set_validity(params: &mut CertificateParams, validity: &Range<Timestamp>) {
    let convert = |time: Timestamp| {
        rcgen::date_time_ymd(1970, 1, 1) + time.as_duration().max(SignedDuration::ZERO).unsigned_abs()
    };
    params.not_before = convert(validity.start);
    params.not_after = convert(validity.end);
}
