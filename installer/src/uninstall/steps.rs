//! What the steps of an uninstall share: waiting, and writing to many objects.

use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use tokio::time::{Instant, sleep};

use crate::{Error, host};

const POLL: Duration = Duration::from_millis(500);
/// More than the pods' grace period. A pod on an unreachable node never goes.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(40);
const CONCURRENT_WRITES: usize = 16;

/// Polls until `remaining` is empty. After the timeout it returns the last text or error.
pub(super) async fn wait(
    timeout: Duration,
    remaining: impl AsyncFn() -> Result<String, Error>,
) -> Option<String> {
    let started = Instant::now();
    loop {
        let text = remaining().await.unwrap_or_else(|error| error.to_string());
        if text.is_empty() {
            return None;
        }
        if started.elapsed() >= timeout {
            return Some(text);
        }
        sleep(POLL).await;
    }
}

/// Writes to several objects at a time, skipping those that are gone.
pub(super) async fn for_each<T>(
    items: &[T],
    write: impl AsyncFn(&T) -> Result<(), Error>,
) -> Result<(), Error> {
    stream::iter(items)
        .map(|item| write(item))
        .buffer_unordered(CONCURRENT_WRITES)
        .map(|outcome| host::found(outcome).map(drop))
        .try_collect()
        .await
}
