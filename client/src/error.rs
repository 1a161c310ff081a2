//! Why a call of the SDK failed.

use std::time::Duration;

use kube::runtime::watcher;

/// The timeout of one call. Watches have none.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// Why a call of the SDK failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The API rejected the call.
    #[error("{} ({})", .0.message, .0.code)]
    Rejected(Box<kube::core::Status>),
    /// The API could not be reached, or its response could not be decoded.
    #[error(transparent)]
    Client(Box<kube::Error>),
    /// The API did not respond. It may have executed the call.
    #[error("no response from the API within {} s", CALL_TIMEOUT.as_secs())]
    Timeout,
    /// The object that was passed lacks this field.
    #[error("the object has no {0}: pass one that was read from the API")]
    Missing(&'static str),
    /// An earlier request for the pod cannot be replaced yet.
    #[error("the earlier EvictionRequest {name} is being deleted, and waits for its finalizers: {}", .finalizers.join(", "))]
    Obstructed {
        /// Its name.
        name: String,
        /// Its finalizers.
        finalizers: Vec<String>,
    },
    /// The request of this name was canceled again each time that it was replaced.
    #[error("the EvictionRequest {0} was canceled again each time that it was replaced")]
    Contended(String),
    /// A drain was given no node.
    #[error("no node to drain was named")]
    NoNodes,
    /// A NodeMaintenance of this name exists, and is not the drain that was asked for.
    #[error(
        "the NodeMaintenance {0} exists, but does not drain these nodes: delete it, or choose another name"
    )]
    NameInUse(String),
    /// Not all nodes of a drain exist. The others are drained, and stay out of service.
    #[error("only {found} of the {named} nodes to drain exist")]
    UnknownNodes {
        /// How many nodes were named.
        named: usize,
        /// How many of them exist.
        found: usize,
    },
}

impl Error {
    /// The HTTP status code of a rejection.
    #[must_use]
    pub fn code(&self) -> Option<u16> {
        match self {
            Self::Rejected(status) => Some(status.code),
            _ => None,
        }
    }

    /// Whether the same call may succeed later, as after a restart of the server.
    pub(crate) fn is_transient(&self) -> bool {
        match self {
            Self::Rejected(status) => matches!(status.code, 404 | 429 | 500..) && !self.is_not_found(),
            Self::Client(_) | Self::Timeout => true,
            _ => false,
        }
    }

    /// A 404 that names no object means that the API is not served at the moment, and says nothing about the object.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, Self::Rejected(status)
            if status.code == 404 && status.details.as_ref().is_some_and(|details| !details.name.is_empty()))
    }
}

/// Waits for the response to one call.
pub(crate) async fn call<T>(call: impl Future<Output = kube::Result<T>>) -> Result<T, Error> {
    match tokio::time::timeout(CALL_TIMEOUT, call).await {
        Ok(Ok(response)) => Ok(response),
        Ok(Err(kube::Error::Api(status))) => Err(Error::Rejected(status)),
        Ok(Err(error)) => Err(Error::Client(Box::new(error))),
        Err(_) => Err(Error::Timeout),
    }
}

/// Returns the errors of a watch that a retry does not cure: bad credentials and missing permissions. Logs the others.
pub(crate) fn tolerate(error: watcher::Error) -> Result<(), Error> {
    match error {
        watcher::Error::InitialListFailed(kube::Error::Api(status))
        | watcher::Error::WatchStartFailed(kube::Error::Api(status))
        | watcher::Error::WatchFailed(kube::Error::Api(status))
        | watcher::Error::WatchError(status)
            if matches!(status.code, 401 | 403) =>
        {
            Err(Error::Rejected(status))
        }
        error => {
            tracing::warn!(%error, "the watch of EvictionRequests failed; retrying");
            Ok(())
        }
    }
}
