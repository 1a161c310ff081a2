//! How long every list and watch pauses after an error.

use std::time::Duration;

use kube::core::Status;
use kube::runtime::watcher::Error;
use tokio::time::Instant;

const FIRST_PAUSE: Duration = Duration::from_millis(800);
/// After this time without an error, the backoff starts over. An event does not end it: a list may succeed again and again, while
/// each watch after it fails.
const RESET_AFTER: Duration = Duration::from_mins(2);
/// A proxy's `Retry-After` may be hours, for which no cache can stay stale.
const LONGEST_RETRY_AFTER: Duration = Duration::from_mins(1);

/// The backoff of one watcher.
#[derive(Debug, Default)]
pub struct Backoff {
    errors: u32,
    /// When the last error came, and its status code.
    last: Option<(Instant, Option<u16>)>,
}

impl Backoff {
    /// The longest pause, as in client-go, for a caller that needs no shorter one.
    pub const LONGEST: Duration = Duration::from_secs(30);

    /// The pause after this error. It doubles up to `longest`, less up to a quarter, and is at least what the server asks for.
    pub fn after(&mut self, error: &Error, longest: Duration) -> Duration {
        let code = watch_status(error).map(|status| status.code);
        // Also start over if the code has changed to one that does not mean an outage, such as the 410 after a restore from a
        // backup. That error must not inherit the long pause of a preceding outage.
        let is_first = self
            .last
            .is_none_or(|(at, last)| at.elapsed() >= RESET_AFTER || (last != code && !is_unavailable(code)));
        self.errors = if is_first {
            0
        } else {
            self.errors.saturating_add(1)
        };
        self.last = Some((Instant::now(), code));
        let doubled = FIRST_PAUSE.saturating_mul(2_u32.saturating_pow(self.errors));
        let pause = doubled.min(longest).mul_f64(1.0 - 0.25 * fastrand::f64());
        pause.max(retry_after(error))
    }
}

/// Whether an error with this status code, or without one, means that the server is unavailable.
pub fn is_unavailable(code: Option<u16>) -> bool {
    code.is_none_or(|code| code == 429 || code >= 500)
}

/// The pause that the server asks for with this error; zero if it asks for none.
pub fn retry_after(error: &Error) -> Duration {
    let details = watch_status(error).and_then(|status| status.details.as_ref());
    let seconds = details.map_or(0, |details| details.retry_after_seconds);
    Duration::from_secs(seconds.into()).min(LONGEST_RETRY_AFTER)
}

/// The status with which the server has rejected or ended a list or a watch.
pub fn watch_status(error: &Error) -> Option<&Status> {
    match error {
        Error::InitialListFailed(kube::Error::Api(status))
        | Error::WatchStartFailed(kube::Error::Api(status))
        | Error::WatchFailed(kube::Error::Api(status))
        | Error::WatchError(status) => Some(status),
        _ => None,
    }
}
