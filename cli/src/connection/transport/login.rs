//! Backs off after a failed login. Each login runs the kubeconfig's credential plugin, which may print, prompt or open a browser.

use std::time::Duration;

use tokio::time::Instant;

use crate::error::Error;
use crate::terminal::printable;

const MIN_PAUSE: Duration = Duration::from_secs(5);
const MAX_PAUSE: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Backoff {
    /// Why the last login failed, and when the next may start.
    failure: Option<(String, Instant)>,
    pause: Duration,
}

impl Backoff {
    /// Fails with the last login's error until the pause after that failure is over.
    pub(super) fn check(&self, now: Instant) -> Result<(), Error> {
        match &self.failure {
            Some((why, until)) if now < *until => Err(Error::LoginFailed(why.clone())),
            _ => Ok(()),
        }
    }

    /// Records a failed login, and returns the error for the API call. If concurrent calls fail on the same login, the pause
    /// grows only once.
    pub(super) fn fail(&mut self, why: &str, now: Instant) -> Error {
        let why = printable(why);
        if self.check(now).is_ok() {
            self.pause = (self.pause * 2).clamp(MIN_PAUSE, MAX_PAUSE);
            self.failure = Some((why.clone(), now + self.pause));
        }
        Error::LoginFailed(why)
    }
}
