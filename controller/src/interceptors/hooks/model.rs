//! The input and output of the decision about one EvictionHook (a *hook*).
//!
//! A *request* is a pod's EvictionRequest. A *slot* is a pod's entry in the hook's status. A *turn* is the time in which the hook
//! is the active interceptor of a request. A *surge* starts a pod's replacement before the pod is evicted.

use std::collections::{BTreeMap, HashMap};

use drydock_client::evictionhook::{EvictionHook, Slot};
use drydock_client::reason::Reason;
pub(super) use drydock_drain::hooks::HookEvaluation;
pub(super) use drydock_drain::hooks::group::MemberHealth;
use drydock_drain::hooks::{EvictionRank, group};
use drydock_machinery::interceptors::hook::Selection;
use jiff::Timestamp;

use crate::controllers::evictionrequest::budget::Budget;
use crate::last_checks::EvictionBlocked;

/// The input of a decision.
#[derive(Debug, Clone, Copy)]
pub(super) struct View<'a> {
    /// The hook. Its status has the stored slots.
    pub(super) hook: &'a EvictionHook,
    pub(super) selection: &'a Selection,
    pub(super) members: &'a [HookPod],
    /// How many replicas each owner of the pods wants, not counting a surge's extra pods, by the owner's UID. An owner has no
    /// entry if that number is unknown.
    pub(super) replicas: &'a HashMap<String, usize>,
    /// The results of the hook's CEL expressions, by the pod's UID. If the decision needs a result that is missing, it lists the
    /// pod in [`Decision::unevaluated`].
    pub(super) evaluations: &'a HashMap<String, HookEvaluation>,
    /// The progress of each slot's Job or call, by the pod's UID. A slot has no entry if its progress is unknown.
    pub(super) progress: &'a HashMap<String, ActionProgress>,
    pub(super) now: Timestamp,
}

/// A pod that has not finished, and that matters to the hook, such as one that the hook selects, another pod of the same owner,
/// or a pod of one of the hook's Jobs.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct HookPod {
    pub(super) name: String,
    pub(super) uid: String,
    /// The UID of the controller that would replace the pod. Empty if there is none. Also empty for a Job's pod, a DaemonSet pod
    /// and a static pod, whose replacements the hook does not wait for.
    pub(super) owner: String,
    pub(super) node: String,
    /// The value of the hook's `group.topologyKey` label on the pod's node; `None` if the pod has no known node.
    pub(super) zone: Option<String>,
    pub(super) created: Timestamp,
    pub(super) health: MemberHealth,
    /// Whether the pod is Pending although it has run before, as after a reboot of its node.
    pub(super) is_restarting: bool,
    /// Whether the pod cannot be scheduled, or runs no regular container and has a container that cannot start.
    pub(super) is_stuck: bool,
    pub(super) is_selected: bool,
    pub(super) rank: EvictionRank,
    /// Whether a surge has begun for this pod: the pod was taken from its ReplicaSet, or an HPA's `minReplicas` was raised for
    /// it.
    pub(super) is_surged: bool,
    /// Whether the pod's surge has ended with a ready replacement. That replacement may have failed since.
    pub(super) is_replaced: bool,
    /// Whether the pod is a task, such as a Job's pod. A task counts as unavailable only while it has a slot.
    pub(super) is_task: bool,
    /// Whether the hook has no explicit `group`, and a ReplicaSet controls the pod or did so before the pod's surge. See
    /// [`group::is_ungrouped_replica`].
    pub(super) is_ungrouped_replica: bool,
    /// If the pod's owner and label say that it belongs to one of this hook's Jobs: the name of that Job.
    pub(super) job: Option<String>,
    /// The PDBs that can block the pod's eviction. Empty if the pod has no request.
    pub(super) budgets: Vec<Budget>,
    /// Whether the pod already holds a disruption of its PDB, as after an earlier hook's call or Job. Set only during the hook's
    /// turn.
    pub(super) holds_disruption: bool,
    /// Whether a rolling update may still delete another ready pod of the pod's PDB. Set only during the hook's turn.
    pub(super) awaits_update: bool,
    pub(super) request: HookRequest,
}

impl HookPod {
    pub(super) fn as_group_member(&self) -> group::HookGroupMember<'_> {
        group::HookGroupMember {
            name: &self.name,
            uid: &self.uid,
            owner: self.owner.as_str().into(),
            zone: self.zone.as_deref(),
            created: self.created,
            health: self.health,
            is_selected: self.is_selected,
            is_evicting: self.request.is_evicting,
            is_surged: self.is_surged,
            is_task: self.is_task,
            is_ungrouped_replica: self.is_ungrouped_replica,
            peers: 0,
        }
    }
}

/// Why a pod's PDB keeps its action from starting: the reason for the condition `Blocked`, if any, and a message.
pub(super) type PdbBlocker = (Option<Reason>, String);

/// What the hook needs to know about a pod's request. It has the default values if the pod has no request, or a canceled one.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct HookRequest {
    /// Empty without a request.
    pub(super) uid: String,
    pub(super) stage: HookStage,
    /// The interceptors that came before the hook. Set only during the hook's turn.
    pub(super) passed: Vec<String>,
    /// The active interceptor.
    pub(super) active: String,
    /// Until this time, the request is expected to advance by itself, so other pods can safely wait for it. After that, waiting
    /// could cause a deadlock: the request's active interceptor may in turn be waiting for those pods.
    pub(super) progresses_until: Timestamp,
    /// Whether all interceptors are done, so that only the eviction itself is left.
    pub(super) is_evicting: bool,
    /// Whether the request's `ignoreBudgetsAfter` has passed.
    pub(super) is_escalated: bool,
    /// For a pod that will be killed whatever Drydock does, as in a node's shutdown: the time halfway to the request's deadline.
    /// From then on, the pod no longer waits for other pods of the hook's group. Set only during the hook's turn.
    pub(super) halfway_to_kill: Option<Timestamp>,
    /// The start of the period before the request's deadline that is reserved for the calls and Jobs of the pod's pending hooks.
    /// Set only during the hook's turn.
    pub(super) latest_hook_start: Option<Timestamp>,
    /// Why a pre-eviction check blocks the pod, for example because a `wait` hook that the pod has already passed is waiting for
    /// it again. The pod then gets no new slot until `halfway_to_kill` or `latest_hook_start` has passed. `None` also if the
    /// checks have not run for this pod.
    pub(super) failed_check: Option<EvictionBlocked>,
    /// Why the pod's call or Job could not take a disruption of its PDB. `None` also if that was not tried in this reconcile.
    pub(super) refusal: Option<PdbBlocker>,
    /// Whether a surge is expected to add a ready replacement once this hook is done. The hook then does not wait for the PDB,
    /// which may allow the disruption only once that replacement is ready. Always false while `stage` is `Before`.
    pub(super) will_surge: bool,
    /// Whether this is a DaemonSet pod that Drydock will not evict yet: its request is not part of a drain, and each remaining
    /// interceptor is a hook or one of the built-in interceptors that evict pods. Set only during the hook's turn.
    pub(super) awaits_drain: bool,
    /// Whether a hook has forbidden canceling the request, because its Job is running.
    pub(super) is_cancellation_forbidden: bool,
}

/// How far a request has got, relative to this hook.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum HookStage {
    /// The pod has no request, or this hook is not among the request's interceptors.
    #[default]
    Unrequested,
    /// The hook's turn has not begun, or this process is not running it, as after a restart or a restore from a backup.
    Before,
    /// The hook has been the active interceptor since this time.
    Active(Timestamp),
    /// The hook has completed or was skipped.
    Past,
}

/// The progress of a slot's Job or HTTP call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ActionProgress {
    /// The Job does not exist, and each of its pods has ended or has outlasted its grace period, as on an unreachable node. For
    /// an HTTP call: this process has yet to send the POST, or cannot repeat it because its leader Lease has lapsed.
    Absent,
    /// There is no Job, although this process has just tried to create it.
    StillAbsent,
    /// The Job exists, but has no running pod: its first or its next pod has yet to start.
    Starting,
    /// The Job has no running pod, and is unlikely to get one soon. The text says why.
    Stuck(String),
    /// The Job has no running pod, and its next pod could start on a node that is drained or being drained. See
    /// `JobNodes::is_ruled_out`.
    Misplaced,
    /// The Job or call is in progress. The text adds to the status message, and may be empty.
    Running(String),
    Succeeded,
    /// The Job ran and failed. The text is a complete sentence.
    JobFailed(String),
    /// The controller may not read the Job, so its result is unknown. The text is a complete sentence.
    Unreadable(String),
    /// Any other failure. The text is a complete sentence.
    Failed(String),
}

impl ActionProgress {
    /// Whether the Job exists, but has no running pod yet.
    pub(super) const fn awaits_pod(&self) -> bool {
        matches!(self, Self::Starting | Self::Stuck(_) | Self::Misplaced)
    }
}

/// What the hook reports in a pod's request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum HookVerdict {
    Wait {
        /// If set, the request gets the condition `Blocked` with this reason.
        reason: Option<Reason>,
        message: String,
        /// The finish time to report in the request's status, such as the action's timeout or the time of its next retry.
        until: Option<Timestamp>,
    },
    Complete(String),
}

/// An action to take once the slots are stored. Each is safe to repeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Effect {
    /// Forbid the cancellation of the request, and create the slot's Job.
    StartJob,
    /// Delete the slot's Job.
    StopJob,
    /// Allow the cancellation of the request again.
    AllowCancellation,
    /// Send POST to the pod until there is a result. The call is aborted as soon as a later decision no longer lists this effect.
    Post,
    /// Send DELETE to the pod, to tell it that its eviction was canceled, until there is a result. Aborted in the same way as
    /// `Post`.
    Delete,
}

/// What happened to one attempt at the hook's wait, call or Job. Used for Events and metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AttemptEvent {
    Started,
    Succeeded,
    Skipped,
    Failed,
    TimedOut,
}

/// The output of a decision. Unless a field says otherwise, its maps and lists identify pods by UID.
#[derive(Debug, Default)]
pub(super) struct Decision {
    /// The pods for which the decision needed a [`HookEvaluation`] that was missing. The decision leaves these pods unchanged,
    /// and is valid for all others.
    pub(super) unevaluated: Vec<String>,
    /// The names of Jobs to delete before the slots are stored, since the new slots no longer name them.
    pub(super) obsolete_jobs: Vec<String>,
    pub(super) slots: Vec<Slot>,
    /// How many pods wait for a slot.
    pub(super) waiting: usize,
    /// What to report in each pod's request. The verdicts, effects and events apply only once the slots are stored.
    pub(super) verdicts: BTreeMap<String, HookVerdict>,
    pub(super) effects: Vec<(String, Effect)>,
    pub(super) events: Vec<(String, AttemptEvent, String)>,
    /// When to decide again even if no object changes.
    pub(super) next: Option<Timestamp>,
}
