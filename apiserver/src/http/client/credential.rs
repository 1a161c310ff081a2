//! The credentials that the webhook client presents to servers: a client certificate, or an `Authorization` header.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use rustls::sign::CertifiedKey;
use tokio::time::Instant;

/// How old a token from a file may become before the file is read again.
const TOKEN_AGE: Duration = Duration::from_mins(1);
/// What precedes a bearer token in the header.
const BEARER: &str = "Bearer ";

/// Why a credential cannot be used. The messages contain no secrets.
#[derive(Debug, thiserror::Error)]
pub enum CredentialProblem {
    /// A file cannot be read.
    #[error("cannot read {path}: {source}")]
    Read {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        source: std::io::Error,
    },
    /// The certificate or its key is missing or is not PEM, or the key is of an unsupported type.
    #[error("the client certificate and its key must both be set, and be PEM")]
    Certificate,
    /// The certificate is unsupported, or does not match its key.
    #[error(transparent)]
    Rejected(drydock_connect::tls::Rejected),
    /// A bearer token has characters that are not allowed in an HTTP header.
    #[error("the token has characters that are not allowed in an HTTP header")]
    Text,
}

/// A certificate and its key.
pub struct ClientCertificate {
    id: u64,
    pub(super) identity: Arc<CertifiedKey>,
}

impl ClientCertificate {
    /// Parses a certificate chain and its private key, both in PEM.
    pub fn from_pem(chain: &[u8], key: &[u8]) -> Result<Self, CredentialProblem> {
        static NEXT: AtomicU64 = AtomicU64::new(1);
        let identity = drydock_connect::tls::identity(chain, key).map_err(|error| match error {
            drydock_connect::Error::Certificate(rejected) => CredentialProblem::Rejected(rejected),
            _ => CredentialProblem::Certificate,
        })?;
        Ok(Self {
            id: NEXT.fetch_add(1, Ordering::Relaxed),
            identity,
        })
    }

    /// An ID that is unique to this instance within the process.
    pub const fn id(&self) -> u64 {
        self.id
    }
}

impl fmt::Debug for ClientCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClientCertificate").finish_non_exhaustive()
    }
}

/// The source of the `Authorization` header of webhook calls.
pub enum Authorization {
    /// A header value that does not change.
    Fixed(HeaderValue),
    /// A bearer token from a file, which is reread once the cached token is a minute old.
    File {
        /// The file.
        path: PathBuf,
        /// The header value from the last successful read, and the time of the last attempt to read the file.
        known: Mutex<(HeaderValue, Instant)>,
    },
}

impl Authorization {
    pub fn bearer(token: &str) -> Result<Self, CredentialProblem> {
        Ok(Self::Fixed(secret(&format!("{BEARER}{}", token.trim()))?))
    }

    /// A user name and a password.
    ///
    /// # Errors
    /// Never fails: both are base64-encoded, which always gives a valid header value.
    pub fn basic(user: &str, password: &str) -> Result<Self, CredentialProblem> {
        let encoded = STANDARD.encode(format!("{user}:{password}"));
        Ok(Self::Fixed(secret(&format!("Basic {encoded}"))?))
    }

    /// The bearer token in a file.
    ///
    /// # Errors
    /// The file cannot be read, or has characters that are not allowed in an HTTP header.
    pub fn token_file(path: PathBuf) -> Result<Self, CredentialProblem> {
        let known = Mutex::new((read(&path)?, Instant::now()));
        Ok(Self::File { path, known })
    }

    /// The current header value. While the token file is empty or cannot be read, the last token that was read is used.
    pub fn value(&self) -> HeaderValue {
        match self {
            Self::Fixed(value) => value.clone(),
            Self::File { path, known } => {
                let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
                if known.1.elapsed() >= TOKEN_AGE {
                    known.1 = Instant::now();
                    match read(path) {
                        Ok(value) if value == BEARER => {
                            tracing::warn!(path = %path.display(), "the token file of webhooks is empty");
                        }
                        Ok(value) => known.0 = value,
                        Err(error) => tracing::warn!(%error, "the token of webhooks is not read again"),
                    }
                }
                known.0.clone()
            }
        }
    }
}

impl fmt::Debug for Authorization {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Authorization")
    }
}

fn read(path: &Path) -> Result<HeaderValue, CredentialProblem> {
    let token = drydock_connect::file::read_text(path).map_err(|source| CredentialProblem::Read {
        path: path.to_owned(),
        source,
    })?;
    secret(&format!("{BEARER}{}", token.trim()))
}

fn secret(text: &str) -> Result<HeaderValue, CredentialProblem> {
    let mut value = HeaderValue::try_from(text).map_err(|_| CredentialProblem::Text)?;
    value.set_sensitive(true);
    Ok(value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_token_is_read_again_and_kept_while_there_is_none() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("token");
        std::fs::write(&path, "one\n").unwrap();
        let authorization = Authorization::token_file(path.clone()).unwrap();
        std::fs::write(&path, "two").unwrap();
        assert_eq!(authorization.value(), "Bearer one");
        tokio::time::advance(TOKEN_AGE).await;
        assert_eq!(authorization.value(), "Bearer two");
        for empty in ["", " \n"] {
            std::fs::write(&path, empty).unwrap();
            tokio::time::advance(TOKEN_AGE).await;
            assert_eq!(authorization.value(), "Bearer two");
        }
        std::fs::remove_file(&path).unwrap();
        tokio::time::advance(TOKEN_AGE).await;
        assert_eq!(authorization.value(), "Bearer two");
        assert!(authorization.value().is_sensitive());
        assert!(Authorization::token_file(path).is_err());
        assert!(Authorization::bearer("a\nb").is_err());
        assert_eq!(Authorization::basic("u", "p").unwrap().value(), "Basic dTpw");
    }
}
