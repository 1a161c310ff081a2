//! What is known about one turn, and when it is over. Pure.

use std::sync::Arc;

use super::report::{Report, entry_of};
use crate::evictionrequest::{EvictionRequest, RESTORED_ANNOTATION};
use crate::requester::Outcome;

/// Why a turn is over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum End {
    /// The function returned `Ok`, and the completion is stored.
    #[error("the interceptor has completed")]
    Completed,
    /// All requesters withdrew, or the request was deleted.
    #[error("the eviction request was canceled")]
    Canceled,
    /// The pod was deleted, or has terminated.
    #[error("the pod is gone")]
    PodGone,
    /// The eviction continues without this interceptor, because a deadline passed.
    #[error("the interceptor was skipped")]
    Skipped,
    /// The interceptor was stopped, or the request was restored from a backup and awaits confirmation. The turn may
    /// be resumed.
    #[error("the turn was stopped")]
    Stopped,
}

/// Whether the interceptor `name` is to act on the request now.
#[must_use]
pub fn is_turn_of(request: &EvictionRequest, name: &str) -> bool {
    is_active(request, name) && interruption(request).is_none()
}

fn is_active(request: &EvictionRequest, name: &str) -> bool {
    let mut active = request
        .status
        .iter()
        .flat_map(|status| &status.active_interceptors);
    active.any(|active| active == name)
        && entry_of(request, name).is_some_and(|entry| entry.completion_time.is_none())
}

/// Why no interceptor is to act on the request.
fn interruption(request: &EvictionRequest) -> Option<End> {
    let is_withdrawn = request.spec.requesters.is_empty() && !request.is_cancellation_forbidden();
    let annotations = request.metadata.annotations.as_ref();
    match Outcome::of(request) {
        Some(Outcome::Evicted) => Some(End::PodGone),
        Some(_) => Some(End::Canceled),
        None if is_withdrawn || request.aborted_at().is_some() => Some(End::Canceled),
        None => annotations?
            .contains_key(RESTORED_ANNOTATION)
            .then_some(End::Stopped),
    }
}

/// One turn, shared by the feed, the interceptor's function and the writer of its reports.
#[derive(Debug)]
pub(super) struct State {
    pub(super) interceptor: Arc<str>,
    /// The newest version, from the feed or from a response.
    pub(super) request: Arc<EvictionRequest>,
    pub(super) wanted: Report,
    pub(super) written: Report,
    pub(super) end: Option<End>,
}

impl State {
    pub(super) fn new(interceptor: Arc<str>, request: Arc<EvictionRequest>) -> Self {
        let stored = Report::stored(&request, &interceptor);
        Self {
            interceptor,
            request,
            wanted: stored.clone(),
            written: stored,
            end: None,
        }
    }

    /// Whether somebody waits for the next write.
    pub(super) fn is_urgent(&self) -> bool {
        self.wanted.is_complete || self.wanted.fences > self.written.fences
    }

    /// Ends the turn, unless it has ended.
    pub(super) fn finish(&mut self, end: End) {
        self.end.get_or_insert(end);
    }

    /// Whether a newer version is known. Responses and the watch overtake each other. Drydock's resource versions are
    /// growing numbers.
    pub(super) fn is_ahead_of(&self, request: &EvictionRequest) -> bool {
        let version = |of: &EvictionRequest| of.metadata.resource_version.as_ref()?.parse::<u64>().ok();
        request.metadata.uid == self.request.metadata.uid && version(request) < version(&self.request)
    }

    pub(super) fn observe(&mut self, request: &Arc<EvictionRequest>) {
        if request.metadata.uid != self.request.metadata.uid {
            self.finish(End::Canceled);
            return;
        }
        if self.is_ahead_of(request) {
            return;
        }
        self.request = Arc::clone(request);
        let entry = entry_of(request, &self.interceptor);
        // The controller also sets the completion time of some interceptors that it skips.
        if self.wanted.is_complete && entry.is_some_and(|entry| entry.completion_time.is_some()) {
            self.finish(End::Completed);
        } else if let Some(end) = interruption(request) {
            self.finish(end);
        } else if !is_active(request, &self.interceptor) {
            self.finish(End::Skipped);
        }
    }
}
