//! How commands that wait, such as `drain --wait`, handle failed polls. A drain can take hours, during which servers restart and
//! credentials expire. A *login* is a run of the kubeconfig's credential plugin.

pub(crate) mod frame;
pub(crate) mod interrupt;
pub(crate) mod poll_pause;
pub(crate) mod repeat;

use std::mem;
use std::time::Duration;

use drydock_drain::text::hints::DOCTOR;
use tokio::time::Instant;

use crate::connection::api::Session;
use crate::error::Error;
use crate::terminal::note;

/// How long a wait tolerates a cluster that rejects its calls, or a login that fails.
const TOLERANCE: Duration = Duration::from_mins(5);
const MIN_PAUSE: Duration = Duration::from_secs(1);
/// The advice on resuming a wait, for commands that can simply be run again.
pub(crate) const REPEAT: &str = "To continue, repeat this command.";

/// The cause of a failed poll, for the failures that may be transient.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PollFailure {
    /// Drydock's server is unavailable. That is expected at times, since a drain can evict the server itself.
    Server,
    /// kube-apiserver is unreachable, does not respond, or responds with 429 or a 5xx.
    Cluster,
    /// The call was rejected with this code. A starting kube-apiserver may respond with 401, 403 or 404, for example until it has
    /// loaded its roles and `APIServices`.
    Rejected(u16),
    Login,
}

impl PollFailure {
    const fn of(error: &Error) -> Option<Self> {
        Some(match error {
            Error::NotAvailable(_) => Self::Server,
            Error::Unreachable(_)
            | Error::NoResponse(_)
            | Error::Response {
                code: 429 | 500.., ..
            } => Self::Cluster,
            Error::Unauthorized(_) => Self::Rejected(401),
            Error::NoLongerServed { code, .. } => Self::Rejected(*code),
            Error::NotInstalled => Self::Rejected(404),
            Error::LoginFailed(_) => Self::Login,
            _ => return None,
        })
    }

    const fn max_pause(self) -> Duration {
        match self {
            // Poll often: the drain is often over by the time that Drydock's server returns.
            Self::Server => MIN_PAUSE,
            // Poll rarely: each 401 runs the credential plugin again.
            Self::Rejected(401) => Duration::from_secs(30),
            _ => Duration::from_secs(5),
        }
    }

    fn describe(self, session: &Session, error: &Error) -> String {
        let minutes = TOLERANCE.as_secs() / 60;
        match self {
            Self::Server => format!(
                "waiting for Drydock's server, which may be moving to another node. If this continues, run: {}",
                session.for_same_cluster(DOCTOR)
            ),
            Self::Cluster => format!("waiting for the cluster: {error}"),
            Self::Rejected(401) => format!(
                "waiting up to {minutes} minutes for the cluster to accept the credential. kube-apiserver may be \
                 starting, or you may have to log in again"
            ),
            Self::Rejected(code) => format!(
                "waiting up to {minutes} minutes for the cluster: it responds with {code}, as kube-apiserver does while \
                 it starts"
            ),
            Self::Login => format!("waiting for you to log in again, since {error}"),
        }
    }
}

/// The failed polls since the last one that succeeded.
#[derive(Default)]
struct Outage {
    /// The causes that have already been printed.
    reported: Vec<PollFailure>,
    /// How much of [`TOLERANCE`] is used up.
    counted: Duration,
    /// The time of the last failure, if that failure counts against [`TOLERANCE`].
    counts_since: Option<Instant>,
    pause: Duration,
    /// Whether the last poll failed with an ordinary 403 or 404: one that is not classified as [`PollFailure::Rejected`].
    was_denied: bool,
}

impl Outage {
    /// Records a failed poll, and returns the pause before the next, or `None` to give up. `counts` says whether the failure
    /// counts against [`TOLERANCE`].
    fn after(&mut self, cause: PollFailure, counts: bool, now: Instant) -> Option<Duration> {
        if let Some(since) = mem::replace(&mut self.counts_since, counts.then_some(now)).filter(|_| counts) {
            self.counted += now - since;
        }
        self.pause = (self.pause * 2).clamp(MIN_PAUSE, cause.max_pause());
        let left = TOLERANCE.saturating_sub(self.counted);
        (!left.is_zero()).then(|| self.pause.min(left))
    }
}

/// Runs the polls of one wait. By default, it waits indefinitely for an unreachable cluster, but only for [`TOLERANCE`] if the
/// cluster rejects calls, or if the login fails while the cluster is reachable.
pub(crate) struct Poller<'a> {
    session: &'a Session,
    /// The message for when the wait gives up: what continues in the cluster, and how to resume the wait.
    resume: String,
    is_strict: bool,
    gives_up_when_unreachable: bool,
    outage: Outage,
}

impl<'a> Poller<'a> {
    /// A poller that tolerates failures from the first poll on. Use it if the command has already read or written the object that
    /// it waits for.
    pub(crate) fn new(session: &'a Session, resume: impl Into<String>) -> Self {
        Self {
            session,
            resume: resume.into(),
            is_strict: false,
            gives_up_when_unreachable: false,
            outage: Outage::default(),
        }
    }

    /// Makes every failure fatal until the first success: a wrong context or a missing role is not worth waiting for.
    pub(crate) const fn strict_at_first(mut self) -> Self {
        self.is_strict = true;
        self
    }

    /// Also gives up after [`TOLERANCE`] if the cluster or Drydock's server is unreachable. Use it for a wait that should be
    /// short, and that `--timeout` does not limit.
    pub(crate) const fn give_up_when_unreachable(mut self) -> Self {
        self.gives_up_when_unreachable = true;
        self
    }

    /// Whether this poller has printed a message since the last successful poll. A live screen must not overwrite that message.
    pub(crate) const fn has_printed(&self) -> bool {
        !self.outage.reported.is_empty()
    }

    /// Runs one poll. After a failure that may be transient, it returns `None`, usually after a pause, and the caller polls
    /// again. Fails on any other error, and once [`TOLERANCE`] is used up.
    pub(crate) async fn poll<T>(
        &mut self,
        poll: impl Future<Output = Result<T, Error>>,
    ) -> Result<Option<T>, Error> {
        let polling = (!self.is_strict).then(|| self.session.transport().polling());
        let result = poll.await;
        drop(polling);
        match result {
            Ok(found) => {
                (self.is_strict, self.outage) = (false, Outage::default());
                Ok(Some(found))
            }
            Err(error) if self.is_strict => Err(error),
            Err(error) => Box::pin(self.tolerate(error)).await.map(|()| None),
        }
    }

    async fn tolerate(&mut self, error: Error) -> Result<(), Error> {
        let is_denied = matches!(error, Error::Forbidden(_) | Error::NotFound(_));
        let was_denied = mem::replace(&mut self.outage.was_denied, is_denied);
        let Some(cause) = PollFailure::of(&error) else {
            // Retry an ordinary 403 or 404 once, since kube-apiserver may have restarted in the middle of this poll. The next
            // poll would then fail at a read that has succeeded before, which the transport reports as `NoLongerServed`.
            return if is_denied && !was_denied {
                Ok(())
            } else {
                Err(error)
            };
        };
        let counts = self.gives_up_when_unreachable
            || match cause {
                PollFailure::Server | PollFailure::Cluster => false,
                PollFailure::Rejected(_) => true,
                // A login also fails while the laptop is offline, so count the failure only if the cluster accepts connections.
                PollFailure::Login => self.session.transport().is_online().await,
            };
        if !self.outage.reported.contains(&cause) {
            self.outage.reported.push(cause);
            note(&cause.describe(self.session, &error));
        }
        let Some(pause) = self.outage.after(cause, counts, Instant::now()) else {
            let minutes = TOLERANCE.as_secs() / 60;
            return Err(Error::WaitEnded {
                cause: Box::new(error),
                advice: format!(
                    "The wait has ended after {minutes} minutes of failures. {}",
                    self.resume
                ),
            });
        };
        tokio::time::sleep(pause).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
