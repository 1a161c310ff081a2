//! Says in a few words where a pod's eviction stands. `explain`, `status` and the web page all take those words from here.

use drydock_analysis::explain::{Explanation, InterceptorProgress, PodEvictionState, is_accepted};
use drydock_client::evictionrequest::{BLOCKED, EvictionRequest, IMPERATIVE_EVICTION};
use drydock_drain::node_drain::deadlines::{self, DrainDeadlines};
use drydock_drain::phrases;
use serde::ser::{Serialize, SerializeStruct as _, Serializer};

use crate::views::progress::is_routine;

/// Where a pod's eviction stands.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Standing {
    Stays,
    /// The eviction waits for something that ends by itself in a healthy drain, such as a hook.
    Waiting,
    /// Somebody may have to act.
    Blocked,
    LeavesLast,
    AwaitsDrainer,
    #[default]
    NotRequested,
    Requested,
    Evicting,
    Terminating,
    Ended,
    Gone,
    Canceled,
}

/// What decides a pod's standing.
struct Evidence<'a> {
    state: PodEvictionState,
    /// The reason of the pod's blocker.
    reason: Option<&'a str>,
    leaves_last: bool,
    awaits_drainer: bool,
}

impl Standing {
    fn of(evidence: &Evidence<'_>) -> Self {
        match (evidence.state, evidence.reason) {
            (PodEvictionState::LeftAlone, _) => Self::Stays,
            (_, Some(reason)) => Self::of_reason(reason),
            (PodEvictionState::Terminating, _) => Self::Terminating,
            _ if evidence.leaves_last => Self::LeavesLast,
            _ if evidence.awaits_drainer => Self::AwaitsDrainer,
            (PodEvictionState::NotRequested, _) => Self::NotRequested,
            (PodEvictionState::Pending, _) => Self::Requested,
            (PodEvictionState::Intercepted, _) => Self::Waiting,
            (PodEvictionState::Evicting, _) => Self::Evicting,
            (PodEvictionState::Evicted, _) => Self::Gone,
            (PodEvictionState::Canceled, _) => Self::Canceled,
        }
    }

    /// The standing of a pod whose blocker has this reason.
    pub(crate) fn of_reason(reason: &str) -> Self {
        if is_routine(reason) {
            Self::Waiting
        } else {
            Self::Blocked
        }
    }

    pub(crate) fn of_explanation(explanation: &Explanation) -> Self {
        // If the controller evicts the pod, only the message of the eviction step says that the pod leaves last.
        let says_so = |turn: &InterceptorProgress| {
            turn.name == IMPERATIVE_EVICTION && phrases::is_leaves_last(&turn.message)
        };
        let standing = Self::of(&Evidence {
            state: explanation.state,
            reason: explanation.blocked.as_ref().map(|one| one.reason.as_str()),
            leaves_last: explanation.stays_because.is_some()
                || (explanation.state == PodEvictionState::Evicting && explanation.turns.iter().any(says_so)),
            awaits_drainer: explanation.awaits_caller,
        });
        // The explanation of an evicted pod has a node only while the pod exists.
        if standing == Self::Gone && !explanation.node.is_empty() {
            return Self::Ended;
        }
        standing
    }

    /// The standing by an unfinished request alone, for a list of pods that is too long to read them.
    pub(crate) fn of_request(request: &EvictionRequest) -> Self {
        let Some(status) = &request.status else {
            return Self::Requested;
        };
        let active = status.active_interceptors.first();
        let report = status.interceptors.iter().find(|one| Some(&one.name) == active);
        let is_evicting = active.is_some_and(|name| name == IMPERATIVE_EVICTION);
        let mut conditions = status.conditions.iter();
        let blocked = conditions.find(|one| one.type_ == BLOCKED && one.status == "True");
        let awaits_drainer = if is_evicting {
            // Only the pod shows whether a surge has detached it, but then the controller evicts it itself.
            let mut attempts = status.pod_eviction_status.iter();
            deadlines::is_left_to_caller(request, attempts.any(|one| one.last_attempt_time.is_some()))
        } else {
            let is_running = report.is_some_and(|one| {
                one.completion_time.is_none() && !deadlines::has_given_up(request, &one.name)
            });
            deadlines::awaits_caller(request) && !is_running
        };
        let stays = DrainDeadlines::of(request).is_some_and(|one| one.stays_because.is_some());
        Self::of(&Evidence {
            state: match active {
                None => PodEvictionState::Pending,
                Some(_) if !awaits_drainer && is_accepted(status) => PodEvictionState::Terminating,
                Some(_) if is_evicting => PodEvictionState::Evicting,
                Some(_) => PodEvictionState::Intercepted,
            },
            reason: blocked.map(|one| one.reason.as_str()),
            leaves_last: (stays && awaits_drainer)
                || report.is_some_and(|one| is_evicting && phrases::is_leaves_last(&one.message)),
            awaits_drainer,
        })
    }

    pub(crate) const fn words(self) -> &'static str {
        match self {
            Self::Stays => "stays on the node",
            Self::Waiting => "waiting",
            Self::Blocked => "blocked",
            Self::LeavesLast => "leaves last",
            Self::AwaitsDrainer => "waits for another eviction attempt",
            Self::NotRequested => "eviction not requested",
            Self::Requested => "eviction requested",
            Self::Evicting => "being evicted",
            Self::Terminating => "terminating",
            Self::Ended => "ended, but still exists",
            Self::Gone => "gone",
            Self::Canceled => "eviction canceled",
        }
    }
}

/// For the web page: the words, and the CSS class that colours them.
impl Serialize for Standing {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let tone = match self {
            Self::Stays | Self::NotRequested | Self::Requested => "Pending",
            Self::Waiting | Self::LeavesLast | Self::AwaitsDrainer | Self::Canceled => "Waiting",
            Self::Blocked => "Blocked",
            Self::Evicting | Self::Terminating => "Evicting",
            Self::Ended | Self::Gone => "Evicted",
        };
        let mut fields = serializer.serialize_struct("Standing", 2)?;
        fields.serialize_field("words", self.words())?;
        fields.serialize_field("tone", tone)?;
        fields.end()
    }
}
