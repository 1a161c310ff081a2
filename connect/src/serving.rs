//! What our servers share: how they bind a port, how many connections they can accept, and how they follow their certificate.
//!
//! Certificate files are polled by content, since mounted secrets change by symlink. An invalid change leaves the old ones in use.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, io};

use rustix::net::sockopt;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::{self, PemObject as _};
use rustls::server::WantsServerCert;
use rustls::{ConfigBuilder, ServerConfig};
use tokio::net::{TcpListener, TcpSocket};

/// How often to call [`Certificates::reload`].
pub const POLL: Duration = Duration::from_secs(2);

/// Binds an address. An unspecified one means IPv4 and IPv6, as in Go, or IPv4 alone where IPv6 is unavailable.
///
/// # Errors
/// The error of the system.
pub async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    if !address.ip().is_unspecified() {
        return TcpListener::bind(address).await;
    }
    let dual_stack = TcpSocket::new_v6().and_then(|socket| {
        sockopt::set_ipv6_v6only(&socket, false)?;
        socket.set_reuseaddr(true)?;
        socket.bind((Ipv6Addr::UNSPECIFIED, address.port()).into())?;
        socket.listen(1024)
    });
    if let Err(error) = &dual_stack {
        tracing::info!(%error, "cannot listen on IPv6; using IPv4 only");
        return TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await;
    }
    dual_stack
}

/// Raises the soft limit of open files, which containerd 2 leaves at 1024. Returns the limit; `None` means that there is none.
#[cfg(unix)]
pub fn raise_file_limit() -> Option<u64> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        ..limit
    };
    setrlimit(Resource::Nofile, raised).map_or(limit.current, |()| limit.maximum)
}

/// How many of the wanted connections fit under a limit of open files. Half of that stays free for the program's own calls and files.
pub fn connection_limit(wanted: usize, files: Option<u64>) -> usize {
    let half = files.and_then(|files| usize::try_from(files / 2).ok());
    half.map_or(wanted, |half| half.min(wanted))
}

/// Why a serving certificate cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {path}")]
    Read {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
    /// No certificate in the PEM text.
    #[error("no certificate in the serving certificate file")]
    NoCertificate,
    /// Not PEM.
    #[error("the serving certificate is not PEM")]
    CertificatePem(#[source] pem::Error),
    /// No private key in the PEM text.
    #[error("no private key in the key file")]
    KeyPem(#[source] pem::Error),
    /// The key is unusable or belongs to another certificate.
    #[error("certificate and key do not fit together")]
    Pair(#[source] rustls::Error),
    /// rustls rejects the configuration.
    #[error("TLS cannot be set up")]
    Setup(#[source] rustls::Error),
}

/// The source of certificate and key.
#[derive(Clone)]
pub enum CertificateSource {
    /// PEM files, which are polled.
    Files {
        /// Certificate and intermediates.
        certificate: PathBuf,
        /// Private key.
        key: PathBuf,
    },
    /// PEM texts that do not change.
    Pem {
        /// Certificate and intermediates.
        certificate: String,
        /// Private key.
        key: String,
    },
}

/// It never prints a key.
impl fmt::Debug for CertificateSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Files { certificate, key } => f.debug_tuple("Files").field(certificate).field(key).finish(),
            Self::Pem { .. } => f.write_str("Pem"),
        }
    }
}

/// A serving certificate and its key, as they were last read. A CA file for client certificates can be read with them.
pub struct Certificates {
    source: CertificateSource,
    client_authority: Option<PathBuf>,
    /// The chain, the key, and the CA or nothing.
    contents: [Vec<u8>; 3],
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Certificates")
            .field("source", &self.source)
            .field("client_authority", &self.client_authority)
            .finish_non_exhaustive()
    }
}

impl Certificates {
    /// Reads the files.
    pub async fn read(
        source: CertificateSource,
        client_authority: Option<PathBuf>,
    ) -> Result<Self, TlsError> {
        let (chain, key) = match &source {
            CertificateSource::Files { certificate, key } => {
                (read_file(certificate).await?, read_file(key).await?)
            }
            CertificateSource::Pem { certificate, key } => (certificate.clone().into(), key.clone().into()),
        };
        let authority = match &client_authority {
            Some(path) => read_file(path).await?,
            None => Vec::new(),
        };
        Ok(Self {
            source,
            client_authority,
            contents: [chain, key, authority],
        })
    }

    /// Reads the files again. If they have changed, returns the configuration that `configure` makes of them.
    ///
    /// # Errors
    /// They cannot be read, or `configure` rejects them. The old contents stay then.
    pub async fn reload<E: From<TlsError>>(
        &mut self,
        configure: impl FnOnce(&Self) -> Result<ServerConfig, E>,
    ) -> Result<Option<ServerConfig>, E> {
        let new = Self::read(self.source.clone(), self.client_authority.clone()).await?;
        if new.contents == self.contents {
            return Ok(None);
        }
        let config = configure(&new)?;
        *self = new;
        Ok(Some(config))
    }

    /// The serving certificate, without its intermediates.
    pub fn leaf(&self) -> Option<CertificateDer<'static>> {
        CertificateDer::from_pem_slice(&self.contents[0]).ok()
    }

    /// The path and the content of the CA file.
    pub fn client_authority(&self) -> Option<(&Path, &[u8])> {
        Some((self.client_authority.as_deref()?, &self.contents[2]))
    }

    /// Completes a configuration with the certificate, for HTTP/2 and HTTP/1.1.
    ///
    /// # Errors
    /// The certificate or the key is invalid, or they do not belong together.
    pub fn complete(
        &self,
        builder: ConfigBuilder<ServerConfig, WantsServerCert>,
    ) -> Result<ServerConfig, TlsError> {
        let [chain, key, _] = &self.contents;
        let chain: Vec<_> = CertificateDer::pem_slice_iter(chain)
            .collect::<Result<_, _>>()
            .map_err(TlsError::CertificatePem)?;
        if chain.is_empty() {
            return Err(TlsError::NoCertificate);
        }
        let key = crate::tls::private_key(key).map_err(TlsError::KeyPem)?;
        let mut config = builder.with_single_cert(chain, key).map_err(TlsError::Pair)?;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(config)
    }
}

async fn read_file(path: &Path) -> Result<Vec<u8>, TlsError> {
    crate::file::read_in_background(path)
        .await
        .map_err(|source| TlsError::Read {
            path: path.to_owned(),
            source,
        })
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn an_unspecified_address_means_both_families_or_else_ipv4() {
        let taken = TcpListener::bind("[::1]:0").await;
        for address in ["0.0.0.0:0", "[::]:0"] {
            let listener = bind(address.parse().unwrap()).await.unwrap();
            let port = listener.local_addr().unwrap().port();
            TcpStream::connect(("127.0.0.1", port)).await.unwrap();
            assert_eq!(TcpStream::connect(("::1", port)).await.is_ok(), taken.is_ok());
        }
        let port = taken
            .as_ref()
            .map_or(0, |taken| taken.local_addr().unwrap().port());
        let listener = bind((Ipv6Addr::UNSPECIFIED, port).into()).await.unwrap();
        assert!(taken.is_err() || listener.local_addr().unwrap().is_ipv4());
    }
}
