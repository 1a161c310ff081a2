//! What can fail, and the deadline of calls to the API.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use drydock_connect::objects::is_unavailable;
use drydock_connect::with_causes;

/// Short, since a shutdown waits for it when the API is unreachable.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Why the agent cannot start, or a step has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is no usable kubeconfig or service account.
    #[error(transparent)]
    Config(#[from] drydock_connect::Error),
    /// Signals cannot be handled.
    #[error("cannot handle signals: {0}")]
    Signal(io::Error),
    /// An action on a file has failed.
    #[error("cannot {0} {path}: {2}", path = .1.display())]
    File(&'static str, PathBuf, io::Error),
    /// The file of the boot ID is empty.
    #[error("{} contains no boot ID", .0.display())]
    NoBootId(PathBuf),
    /// A call to logind has failed.
    #[error("logind: {0}: {1}")]
    Logind(&'static str, String),
    /// A maintenance asks for a reboot that its rollout does not confirm.
    #[error("{0}")]
    Unconfirmed(&'static str),
    /// An inhibitor blocks a reboot.
    #[error("{0}")]
    Inhibited(String),
    /// logind has rejected a reboot.
    #[error("logind rejected the reboot: {0}")]
    Rejected(String),
    /// A call to the API has failed.
    #[error("cannot {0}: {1}")]
    Api(&'static str, String),
    /// The API has rejected a call for a reason that does not pass by itself.
    #[error("cannot {0}: {1} ({2})")]
    Refused(&'static str, String, u16),
}

impl Error {
    pub(crate) fn file(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::File(action, path.to_owned(), error)
    }
}

/// Waits for the response to one call.
pub(crate) fn call<T>(
    action: &'static str,
    request: impl Future<Output = kube::Result<T>>,
) -> impl Future<Output = Result<T, Error>> {
    let request = Box::pin(request);
    async move {
        let cause = match tokio::time::timeout(CALL_TIMEOUT, request).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(kube::Error::Api(status))) if !is_unavailable(Some(status.code)) => {
                return Err(Error::Refused(action, status.message, status.code));
            }
            Ok(Err(kube::Error::Api(status))) => format!("{} ({})", status.message, status.code),
            Ok(Err(error)) => with_causes(&error),
            Err(_) => format!("no response within {} s", CALL_TIMEOUT.as_secs()),
        };
        Err(Error::Api(action, cause))
    }
}

/// `None` if the object does not exist. A 404 that names no object means that the API is not served.
pub(crate) fn found<T>(response: kube::Result<T>) -> kube::Result<Option<T>> {
    match response {
        Err(kube::Error::Api(status))
            if status.code == 404 && status.details.iter().any(|details| !details.name.is_empty()) =>
        {
            Ok(None)
        }
        response => response.map(Some),
    }
}
