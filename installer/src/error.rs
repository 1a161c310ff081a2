//! What can go wrong. A message includes its cause, since it is also shown in events.

/// Why a command or one of its steps failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is no usable kubeconfig or service account.
    #[error("cannot configure the client (outside a pod, set --kubeconfig): {0}")]
    Config(String),
    /// A call to kube-apiserver failed.
    #[error("cannot {action}: {message}")]
    Api {
        /// What was tried.
        action: String,
        /// The HTTP status, if there was a response.
        code: Option<u16>,
        /// The cause.
        message: String,
    },
    /// A call to the operating system failed.
    #[error("cannot {0}: {1}")]
    System(&'static str, std::io::Error),
    /// A key or certificate could not be generated.
    #[error("cannot issue a certificate: {0}")]
    Issue(#[from] drydock_connect::tls::issue::Error),
    /// Something is missing that normally appears by itself.
    #[error("waiting for {0}")]
    Waiting(String),
    /// An operator has to act; the message says how.
    #[error("{0}")]
    Blocked(String),
    /// The stand-in answers for the API.
    #[error("{0}")]
    StandInActive(String),
    /// The stand-in could not answer. This is a warning: Drydock works without it.
    #[error("{0}")]
    StandInDisabled(String),
}

impl Error {
    /// The reason of the Event that reports it, if it needs attention.
    pub(crate) fn event_reason(&self) -> Option<&'static str> {
        match self {
            Self::Blocked(_) => Some("InstallationBlocked"),
            Self::StandInActive(_) => Some("StandInActive"),
            Self::StandInDisabled(_) => Some("StandInDisabled"),
            _ => None,
        }
    }

    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Api { code: Some(404), .. })
    }

    pub(crate) fn is_conflict(&self) -> bool {
        matches!(self, Self::Api { code: Some(409), .. })
    }
}
