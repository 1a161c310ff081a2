//! Ends a command on Ctrl-C or at `--timeout`.

use std::time::Duration;

use crate::error::Error;

/// Runs the work until Ctrl-C.
pub(crate) async fn interruptible(work: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
    tokio::select! {
        biased;
        result = work => result,
        interrupted = tokio::signal::ctrl_c() => {
            interrupted.map_err(|error| Error::io("signals", error))?;
            Err(Error::Interrupted)
        }
    }
}

/// Runs `work`, and returns `None` if the timeout passes first. A timeout of zero waits forever.
pub(crate) async fn within<T>(timeout: Duration, work: impl Future<Output = T>) -> Option<T> {
    if timeout.is_zero() {
        return Some(work.await);
    }
    tokio::time::timeout(timeout, work).await.ok()
}
