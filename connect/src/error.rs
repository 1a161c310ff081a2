//! Errors of loading a kubeconfig and its credentials.

use std::io;
use std::path::{Path, PathBuf};

use crate::file::{MAX_MIB, MAX_YAML_VALUES};

/// Why a server cannot be used. Each message is complete, and none quotes a file, a URL or the output of a credential
/// plugin, since all three can contain secrets.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A file is missing.
    #[error("{0} does not exist")]
    NoFile(PathBuf),
    /// A file cannot be read or written.
    #[error("{0}: {1}")]
    File(PathBuf, io::Error),
    /// A kubeconfig cannot be parsed from this line on.
    #[error("{0}: invalid YAML or a value of the wrong type at line {1}")]
    Syntax(PathBuf, u64),
    /// A kubeconfig exceeds a limit of its YAML.
    #[error(
        "{0}: with its aliases expanded, the file exceeds the limit of {MAX_MIB} MiB, {MAX_YAML_VALUES} keys and values, 64 \
         levels or 1024 documents"
    )]
    TooComplex(PathBuf),
    /// The kubeconfig lacks this context, cluster or user.
    #[error("the {0} {1:?} does not exist")]
    NoEntry(&'static str, String),
    /// Nothing names a server.
    #[error("no server is configured: use a kubeconfig whose current-context names a cluster")]
    NoServer,
    /// There is no service account to fall back to.
    #[error("--kubeconfig is not set and there is no pod service account: {0}")]
    NotInPod(Box<kube::config::InClusterError>),
    /// A setting, and what it must be.
    #[error("{0} must be {1}")]
    Invalid(&'static str, &'static str),
    /// The user has the auth provider `gcp`, which kubectl has removed too.
    #[error(
        "the auth-provider gcp is not supported: install gke-gcloud-auth-plugin, and run gcloud container clusters \
         get-credentials again"
    )]
    GcpProvider,
    /// rustls rejects the name, though Go may accept it.
    #[error(
        "tls-server-name must be an IP address, or a DNS name whose labels have at most 63 characters. If kubectl accepts \
         it, as with Teleport, run kubectl proxy, and pass --kubeconfig=/dev/null --server=http://127.0.0.1:8001"
    )]
    ServerName,
    /// A credential plugin, and how it failed.
    #[error("the credential plugin {0:?} {1}")]
    Plugin(String, String),
    /// The OIDC provider issued no token.
    #[error("cannot refresh the OIDC id-token: {0}")]
    Oidc(String),
    /// A certificate cannot be used.
    #[error(transparent)]
    Certificate(#[from] crate::certificate::Rejected),
    /// TLS cannot be set up.
    #[error("cannot set up TLS: {0}")]
    Tls(rustls::Error),
}

impl Error {
    pub(crate) fn of_file(path: &Path, error: io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::NotFound => Self::NoFile(path.to_owned()),
            _ => Self::File(path.to_owned(), error),
        }
    }
}

/// The error of a call for which the credential could not be renewed. The server may be fine.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct LoginFailed(pub String);

/// An error and its sources.
pub(crate) fn chain<'a>(
    error: &'a (dyn std::error::Error + 'static),
) -> impl Iterator<Item = &'a (dyn std::error::Error + 'static)> {
    std::iter::successors(Some(error), |error| error.source())
}

/// The messages of an error and its sources, each once.
pub fn with_causes(error: &(dyn std::error::Error + 'static)) -> String {
    chain(error)
        .map(ToString::to_string)
        .fold(error.to_string(), |text, more| {
            if text.contains(&more) {
                text
            } else {
                format!("{text}: {more}")
            }
        })
}
