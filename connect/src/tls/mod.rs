//! Certificates as Kubernetes uses them. rustls follows the rules of the web, which exclude some that Go accepts.

mod bundle;
mod client;
pub mod issue;
mod server;
pub mod signature;

use std::sync::{Arc, LazyLock};

use rustls::InconsistentKeys;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

pub use self::client::ClientVerifier;
pub use self::server::ServerVerifier;
use crate::Error;
pub use crate::certificate::{Rejected, handshake_error};
use crate::certificate::{has_weak_key, parse};

static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(rustls::crypto::aws_lc_rs::default_provider()));

/// The first private key in PEM. As in Go, its bytes decide the format, since some tools write the wrong label.
pub(crate) fn private_key(text: &[u8]) -> Result<PrivateKeyDer<'static>, pem::Error> {
    let labeled = PrivateKeyDer::from_pem_slice(text)?;
    Ok(PrivateKeyDer::try_from(labeled.secret_der().to_vec()).unwrap_or(labeled))
}

/// A client certificate of any X.509 version and its key, from PEM.
///
/// # Errors
/// One of them is malformed or unsupported, or they do not belong together.
pub fn identity(chain: &[u8], key: &[u8]) -> Result<Arc<CertifiedKey>, Error> {
    let chain: Vec<_> = CertificateDer::pem_slice_iter(chain)
        .collect::<Result<_, _>>()
        .unwrap_or_default();
    let leaf = chain
        .first()
        .ok_or(Error::Invalid("the client certificate", "PEM"))?;
    let key = private_key(key)
        .map_err(|_| Error::Invalid("the client key", "an unencrypted private key in PEM"))?;
    let rejected = |cause| Rejected::new(leaf, cause);
    let key = PROVIDER.key_provider.load_private_key(key).map_err(|cause| {
        if parse(leaf).is_ok_and(|leaf| has_weak_key(&leaf)) {
            return rejected(cause).into();
        }
        Error::Invalid(
            "the client key",
            "a valid RSA, ECDSA or Ed25519 key in PKCS#1, PKCS#8 or SEC 1",
        )
    })?;
    if key.public_key().as_deref() != Some(parse(leaf).map_err(rejected)?.public_key().raw) {
        return Err(rejected(InconsistentKeys::KeyMismatch.into()).into());
    }
    Ok(Arc::new(CertifiedKey::new(chain, key)))
}

#[cfg(test)]
mod tests;
