//! Certificates as Kubernetes uses them. rustls follows the rules of the web, which exclude some that Go accepts.

mod bundle;
mod client;
mod server;
pub mod signature;

use std::sync::{Arc, LazyLock};

use rustls::InconsistentKeys;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

pub use self::client::ClientVerifier;
pub use self::server::ServerVerifier;
use crate::Error;
use crate::certificate::parse;
pub use crate::certificate::{Rejected, handshake_error};

static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(rustls::crypto::aws_lc_rs::default_provider()));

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
    let key = PrivateKeyDer::from_pem_slice(key)
        .map_err(|_| Error::Invalid("the client key", "an unencrypted private key in PEM"))?;
    let rejected = |cause| Rejected::new(leaf, cause);
    let key = PROVIDER.key_provider.load_private_key(key).map_err(rejected)?;
    if key.public_key().as_deref() != Some(parse(leaf).map_err(rejected)?.public_key().raw) {
        return Err(rejected(InconsistentKeys::KeyMismatch.into()).into());
    }
    Ok(Arc::new(CertifiedKey::new(chain, key)))
}

#[cfg(test)]
mod tests;
