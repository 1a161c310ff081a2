//! What an interceptor's function can read and report.

use std::sync::Arc;

use jiff::Timestamp;
use tokio::sync::watch;

use super::report::{Report, entry_of};
use super::server::Server;
use super::state::{End, State};
use crate::evictionrequest::{CancellationPolicy, EvictionRequest, PodReference};
use crate::reason;

/// The turn of an interceptor for one pod. Clones refer to the same turn.
#[derive(Debug, Clone)]
pub struct Turn {
    pub(super) state: watch::Sender<State>,
    pub(super) server: Arc<Server>,
    namespace: String,
    pod: PodReference,
    activated_at: Option<Timestamp>,
    is_resumed: bool,
}

impl Turn {
    pub(super) fn new(state: &watch::Sender<State>, server: Arc<Server>) -> Self {
        let State {
            request, interceptor, ..
        } = &*state.borrow();
        let entry = entry_of(request, interceptor);
        Self {
            state: state.clone(),
            server,
            namespace: request.metadata.namespace.clone().unwrap_or_default(),
            pod: request.spec.target.pod.clone().unwrap_or_default(),
            activated_at: entry.and_then(|entry| Some(entry.activation_time.as_ref()?.0)),
            is_resumed: entry.is_some_and(|entry| entry.start_time.is_some()),
        }
    }

    /// The name of the interceptor.
    #[must_use]
    pub fn interceptor(&self) -> Arc<str> {
        Arc::clone(&self.state.borrow().interceptor)
    }

    /// The newest known version of the request.
    #[must_use]
    pub fn request(&self) -> Arc<EvictionRequest> {
        Arc::clone(&self.state.borrow().request)
    }

    /// The namespace of the pod and of its request.
    #[must_use]
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// The name of the pod. A pod of this name with another UID is not meant.
    #[must_use]
    pub fn pod_name(&self) -> &str {
        &self.pod.name
    }

    /// The UID of the pod, which is the name of its request.
    #[must_use]
    pub fn pod_uid(&self) -> &str {
        &self.pod.uid
    }

    /// The server's time.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.server.now()
    }

    /// When the turn began. A timeout that counts from here survives restarts.
    #[must_use]
    pub const fn activated_at(&self) -> Option<Timestamp> {
        self.activated_at
    }

    /// When the interceptor will be skipped: the earliest deadline of the requesters. If its EvictionInterceptor has
    /// `onFailure: Block`, the deadline of another program's drain counts only under a spot notice.
    #[must_use]
    pub fn deadline(&self) -> Option<Timestamp> {
        self.request().deadline_for(&self.interceptor())
    }

    /// Whether the interceptor had reported on this turn before, as it has after a restart.
    #[must_use]
    pub const fn is_resumed(&self) -> bool {
        self.is_resumed
    }

    /// Tells people what the interceptor is doing, and ends [`Self::blocked`]. Call it as often as you like: changes
    /// are written in the background, at most once a second.
    pub fn progress(&self, message: impl Into<String>) {
        let message = message.into();
        self.report(|report| report.say(message, None));
    }

    /// Like [`Self::progress`], and makes the request `Blocked` with this reason and message. The reason is a
    /// [`Reason`](reason::Reason), or [a word of your own](reason::of_interceptor) such as `NoShardTarget`.
    pub fn blocked(&self, reason: impl AsRef<str>, message: impl Into<String>) {
        // The server would reject a malformed reason, and with it every heartbeat.
        let (reason, message) = (reason::of_interceptor(reason.as_ref()), message.into());
        self.report(|report| report.say(message, Some(reason)));
    }

    /// Tells people when the interceptor expects to complete, by the clock of [`Self::now`].
    pub fn expect_finish(&self, at: Timestamp) {
        self.report(|report| report.expected_finish = Some(at));
    }

    /// Confirms by a conditional write that it is still this interceptor's turn: a watch may be behind. Call it before
    /// a step that must not follow a cancellation. Waits while the API is unavailable.
    ///
    /// # Errors
    ///
    /// The turn is over.
    pub async fn fence(&self) -> Result<(), End> {
        let mut fence = 0;
        self.report(|report| {
            report.fences += 1;
            fence = report.fences;
        });
        let end = self.until(|state| state.written.fences >= fence).await;
        end.map_or(Ok(()), Err)
    }

    /// Keeps requesters from withdrawing, and the request from being deleted, once this returns. That lasts until
    /// [`Self::allow_cancellation`], also beyond the turn. It does not postpone [`Self::deadline`].
    ///
    /// # Errors
    ///
    /// The turn is over.
    pub async fn forbid_cancellation(&self) -> Result<(), End> {
        self.report(|report| report.policy = Some(CancellationPolicy::Forbid));
        self.fence().await
    }

    /// Lets requesters withdraw again.
    ///
    /// # Errors
    ///
    /// The turn is over.
    pub async fn allow_cancellation(&self) -> Result<(), End> {
        self.report(|report| report.policy = Some(CancellationPolicy::Allow));
        self.fence().await
    }

    /// Waits until the turn is over. The interceptor's future is dropped then, so await this on a clone in a task of
    /// its own, for example to clean up after [`End::Canceled`].
    pub async fn ended(&self) -> End {
        self.until(|_| false).await.unwrap_or(End::Stopped)
    }

    pub(super) fn report(&self, change: impl FnOnce(&mut Report)) {
        self.state.send_modify(|state| change(&mut state.wanted));
    }

    /// Waits until the condition holds, or the turn is over.
    pub(super) async fn until(&self, holds: impl Fn(&State) -> bool) -> Option<End> {
        let mut states = self.state.subscribe();
        let state = states.wait_for(|state| state.end.is_some() || holds(state)).await;
        state.map_or(Some(End::Stopped), |state| state.end)
    }
}
