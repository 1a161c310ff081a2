//! Classifies how a pod left its node. The bridge's metric, Events, the message of a finished EvictionRequest (a *request*) and
//! `kubectl drydock report` all use these outcomes.
//!
//! The *bridge* is our eviction webhook. A *surge* starts a pod's replacement before the eviction. A *hook* is an EvictionHook.

use drydock_client::evictionhook::hook_name;
use drydock_client::evictionrequest::{DEPLOYMENT_INTERCEPTOR, EvictionRequest, EvictionRequestStatus};
use drydock_machinery::excerpt;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::leaves_last::describe_past_wait;
use crate::node_drain::deadlines;
use crate::phrases::InterceptorOutcome;
use crate::pods::is_application_interceptor;
use crate::surge::SurgeOptIn;

/// How much of an interceptor's message is kept.
const MAX_MESSAGE_BYTES: usize = 200;

/// Declares [`Outcome`] from rows of the form `Variant: metric labels, phrase;`.
macro_rules! outcomes {
    ($($(#[$attribute:meta])* $name:ident: $labels:expr, $phrase:literal;)*) => {
        /// How a pod left its node, or why it stopped serving.
        #[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Outcome {
            $(#[doc = $phrase] $(#[$attribute])* $name,)*
        }

        impl Outcome {
            /// Every outcome.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// The outcome's name, as the history and the report spell it.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)* }
            }

            /// The values of the labels `outcome` and `cause` in the bridge's metric. Several outcomes may have the same values.
            pub const fn labels(self) -> (&'static str, &'static str) {
                match self { $(Self::$name => $labels,)* }
            }

            /// What happened, as a phrase for users. `{step}` stands for the hook or the interceptor.
            const fn phrase(self) -> &'static str {
                match self { $(Self::$name => $phrase,)* }
            }
        }
    };
}

const NOT_SURGED: &str = "not_surged";
const FAILED: (&str, &str) = ("failed", "");
const BYPASSED: (&str, &str) = ("bypassed", "");
const NOT_ELIGIBLE: (&str, &str) = (NOT_SURGED, "not_eligible");
const OTHER: (&str, &str) = (NOT_SURGED, "other");
const UNKNOWN: (&str, &str) = ("unknown", "");

outcomes! {
    Surged: ("surged", ""), "a replacement was ready before the eviction";
    HandedOver: NOT_ELIGIBLE, "the pod was removed after its {step}";
    SurgeAborted: ("surge_aborted", ""), "the replacement pod could not start";
    SurgeTimedOut: ("surge_timed_out", ""), "the replacement pod was not ready in time";
    SurgeFailed: OTHER, "the surge (starting a replacement first) failed";
    HookFailed: ("hook_failed", ""), "its {step} failed or timed out";
    Deadline: ("deadline", ""), "the drain reached its time limit first";
    Bypassed: BYPASSED, "not protected: the pod was removed before its interceptors were done";
    Deleted: BYPASSED, "not protected: the pod was deleted, not evicted";
    NodeLost: BYPASSED, "not protected: the pod was lost together with its node";
    BridgeFailed: FAILED, "not protected: the eviction bridge failed";
    ServerUnavailable: FAILED, "not protected: Drydock's server was unavailable";
    BridgeOff: UNKNOWN, "not protected: the eviction bridge is off";
    NotRequested: UNKNOWN, "not protected: the eviction bridge did not delay the eviction";
    NotDraining: (NOT_SURGED, "not_draining"), "not protected: the pod's node was not being drained";
    Unprotected: (NOT_SURGED, "unprotected"), "not protected: the program that evicted the pod does not retry evictions";
    NoInterceptors: (NOT_SURGED, "no_interceptors"), "the pod has neither a surge (a replacement that starts first) nor a hook";
    NotOptedIn: (NOT_SURGED, "no_interceptors"), "the workload has not opted in to surges";
    NotEligible: NOT_ELIGIBLE, "the pod is not eligible for a surge (a replacement that starts first)";
    Strategy: (NOT_SURGED, "strategy"), "the workload's update strategy allows no extra pod";
    Volume: (NOT_SURGED, "volume"), "a replacement cannot share the pod's volume";
    Placement: (NOT_SURGED, "placement"), "an extra pod had no suitable node, or could have skewed the topology spread";
    NotReady: (NOT_SURGED, "not_ready"), "the pod was not ready, so it was not replaced first";
    Budget: (NOT_SURGED, "budget"), "an extra pod would have changed how many disruptions the PDB allows";
    NotSurged: OTHER, "the pod was not replaced before its eviction";
    Preempted: UNKNOWN, "its pod was preempted";
    Unready: UNKNOWN, "its pod stopped being ready";
    HandingOver: UNKNOWN, "its pod stopped being ready during its {step}";
    Relabeled: UNKNOWN, "the labels of its pod changed";
    NodeDown: UNKNOWN, "the node of its pod stopped being ready";
    Removed: UNKNOWN, "its pod on another node was removed";
    #[default]
    #[serde(other)]
    Unknown: UNKNOWN, "the cause is not known";
}

impl Outcome {
    /// Whether the pod was lost in another way than by leaving a drained node.
    pub const fn is_indirect(self) -> bool {
        matches!(
            self,
            Self::Preempted
                | Self::Unready
                | Self::HandingOver
                | Self::Relabeled
                | Self::NodeDown
                | Self::Removed
        )
    }

    /// Whether a surge was tried, and did not succeed.
    pub const fn is_failed_surge(self) -> bool {
        matches!(self, Self::SurgeAborted | Self::SurgeTimedOut | Self::SurgeFailed)
    }
}

/// The result of a pod's hooks, and of its other interceptors that are not built into Drydock's controller. The variants are
/// ordered from best to worst.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum HookResult {
    /// The pod has no hooks, its hooks had nothing to do, or their result is unknown. Also used if the pod left before any
    /// deadline while its application's own interceptor was working, since that interceptor may have ended the pod.
    #[default]
    None,
    /// At least one hook has completed, and the others have too or had nothing to do.
    Completed,
    /// A hook did not begin.
    NotRun,
    /// The pod left while a hook was running, or after a deadline had cut the hook short.
    Unfinished,
    /// A hook failed or timed out.
    Failed,
}

impl HookResult {
    /// Whether the pod left although a hook had failed, was still running, or had not begun.
    pub fn was_not_honored(self) -> bool {
        self > Self::Completed
    }

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
    fn is_none(&self) -> bool {
        *self == Self::None
    }

    /// The result of one interceptor of a request, and its message.
    fn of<'a>(
        status: &'a EvictionRequestStatus,
        name: &str,
        gave_up: bool,
        is_late: bool,
    ) -> (Self, &'a str) {
        let report = status.interceptors.iter().find(|report| report.name == name);
        let Some(report) = report.filter(|one| one.activation_time.is_some() || one.start_time.is_some())
        else {
            return (Self::NotRun, "");
        };
        let is_active = status.active_interceptors.iter().any(|active| active == name);
        let ending = InterceptorOutcome::of(report);
        let hook = match report.completion_time {
            _ if gave_up || ending == Some(InterceptorOutcome::NoHeartbeat) => Self::Failed,
            Some(_) if ending.is_some_and(InterceptorOutcome::is_skip) => Self::None,
            Some(_) => Self::Completed,
            None if is_late => Self::Unfinished,
            None if !is_active => Self::Failed,
            // Do not count this as unfinished: an application's own interceptor that has started may end the pod itself.
            None if hook_name(name).is_none() && report.start_time.is_some() => Self::None,
            None => Self::Unfinished,
        };
        (hook, &report.message)
    }
}

/// The outcome of a pod, with its details.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PodOutcome {
    /// How the pod left its node, or why it stopped serving.
    pub outcome: Outcome,
    /// What became of the pod's hooks.
    #[serde(skip_serializing_if = "HookResult::is_none")]
    pub hook: HookResult,
    /// Whether `hook` describes another program's interceptor, and not an EvictionHook.
    #[serde(rename = "isInterceptor", skip_serializing_if = "std::ops::Not::not")]
    pub is_interceptor: bool,
    /// Further detail, usually the last message of a failed hook or of a surge that did not replace the pod. Users can write such
    /// messages, so the text is untrusted.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// How the pod's workload had opted in to surges, if it had.
    #[serde(rename = "optedInBy", skip_serializing_if = "Option::is_none")]
    pub opted_in_by: Option<SurgeOptIn>,
}

impl From<Outcome> for PodOutcome {
    fn from(outcome: Outcome) -> Self {
        Self {
            outcome,
            ..Self::default()
        }
    }
}

impl PodOutcome {
    /// The outcome of a pod that leaves now under this request. `surge` is how the pod's surge ended, if the caller knows: only
    /// the controller process that ended the surge does. `is_detached` says whether a surge has taken the pod out of its
    /// ReplicaSet.
    pub fn of(request: &EvictionRequest, surge: Option<Outcome>, is_detached: bool, now: Timestamp) -> Self {
        let is_late = deadlines::deadline(request).is_some_and(|deadline| deadline <= now);
        let cut_short = if is_late {
            Outcome::Deadline
        } else {
            Outcome::Bypassed
        };
        let status = request.status.as_ref();
        let Some(status) = status.filter(|status| !status.target_interceptors.is_empty()) else {
            return cut_short.into();
        };
        let gave_up = |name: &str| deadlines::has_given_up(request, name);
        let completed = |name: &str| {
            let mut reports = status.interceptors.iter();
            reports.find(|report| report.name == name && report.completion_time.is_some())
        };
        let names = status
            .target_interceptors
            .iter()
            .map(|target| target.name.as_str());
        let names: Vec<_> = names.filter(|name| deadlines::delays_eviction(name)).collect();
        let hooks = names.iter().filter(|name| is_application_interceptor(name));
        let hooks = hooks.map(|name| {
            (
                HookResult::of(status, name, gave_up(name), is_late),
                hook_name(name).is_none(),
            )
        });
        let ((hook, failure), is_interceptor) = hooks.max().unwrap_or_default();
        let is_cut_short = if is_late {
            // Also count the eviction as cut short if `names` is empty: a request that begins after its deadline lists none of
            // the interceptors that would delay the eviction.
            names.is_empty() || names.iter().any(|name| completed(name).is_none())
        } else {
            let is_processed = |name: &str| status.processed_interceptors.iter().any(|one| one == name);
            names
                .iter()
                .any(|name| !is_processed(name) && completed(name).is_none())
        };
        let surged = completed(DEPLOYMENT_INTERCEPTOR);
        let surge = surged.map(|report| match surge {
            // Do not count a surge as failed if it chose to end without a replacement, as when the replacement waits for a Lease
            // that the old pod holds.
            Some(Outcome::NotSurged)
                if InterceptorOutcome::of(report) == Some(InterceptorOutcome::NotReplaced) =>
            {
                Outcome::NotSurged
            }
            None | Some(Outcome::NotSurged) if gave_up(DEPLOYMENT_INTERCEPTOR) => Outcome::SurgeFailed,
            Some(known) => known,
            None if is_detached => Outcome::Surged,
            None => Outcome::Unknown,
        });
        let outcome = match (surge, hook) {
            _ if is_cut_short => cut_short,
            (Some(surge), _) if surge.is_failed_surge() => surge,
            (_, HookResult::Failed) => Outcome::HookFailed,
            (Some(surge), _) => surge,
            (None, HookResult::Completed) => Outcome::HandedOver,
            (None, _) if names.is_empty() => Outcome::NoInterceptors,
            (None, _) => Outcome::NotEligible,
        };
        let message = match surged {
            _ if hook == HookResult::Failed => failure,
            Some(report) if surge != Some(Outcome::Surged) => &report.message,
            _ => describe_past_wait(request).unwrap_or_default(),
        };
        Self {
            outcome,
            hook,
            is_interceptor: is_interceptor && hook != HookResult::None,
            message: excerpt::cut(message, MAX_MESSAGE_BYTES).into_owned(),
            opted_in_by: None,
        }
    }

    /// What happened, as a phrase. `limitation` says why no surge can protect the workload, and usually replaces the outcome's
    /// phrase.
    pub(super) fn cause(&self, limitation: Option<&str>) -> String {
        use Outcome::{HookFailed, NodeLost, NotSurged, Unknown};
        let limitation = limitation.filter(|_| !matches!(self.outcome, HookFailed | NodeLost));
        let main = match (limitation, self.outcome) {
            (Some(limitation), _) => limitation,
            // An unknown outcome with a message means that the surge did not replace the pod. The message gives the reason.
            (None, Unknown) if !self.message.is_empty() => NotSurged.phrase(),
            (None, outcome) => outcome.phrase(),
        };
        let hook = match self.hook {
            HookResult::Failed if self.outcome != HookFailed => HookFailed.phrase(),
            HookResult::NotRun => "its {step} was not run",
            HookResult::Unfinished => "its {step} did not finish",
            HookResult::None | HookResult::Completed | HookResult::Failed => return self.with_step(main),
        };
        self.with_step(&format!("{main}; {hook}"))
    }

    /// Fills in the phrase's `{step}`. Hooks and other programs' interceptors share the same outcomes.
    fn with_step(&self, phrase: &str) -> String {
        phrase.replace(
            "{step}",
            if self.is_interceptor {
                "interceptor"
            } else {
                "hook"
            },
        )
    }

    /// The outcome's name and its cause, as a sentence for the message of a request's `Evicted` condition.
    pub fn sentence(&self) -> String {
        if (self.outcome, self.hook) == (Outcome::Bypassed, HookResult::Unfinished) {
            return self.with_step(
                "Bypassed: the pod was removed during its {step}, as when a CI runner deletes its finished pod.",
            );
        }
        format!("{:?}: {}.", self.outcome, self.cause(None))
    }
}
