//! The input and output of the decision about one hook.
//!
//! A *slot* is a pod's entry in the hook's status. The hook's *turn* is the time in which the hook is the active interceptor of
//! the pod's request.

use std::collections::{BTreeMap, HashMap, HashSet};

use drydock_client::evictionhook::{EvictionHook, Phase, Slot};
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
    /// The UIDs of the pods whose stored slots are ignored, because their PDB was not confirmed to meet their [`RequiredDisruptions`].
    pub(super) unconfirmed: &'a HashSet<String>,
    /// Since when each reserved slot is known to be stored, by the UID of its request.
    pub(super) reserved_at: &'a HashMap<String, Timestamp>,
    pub(super) selection: &'a Selection,
    pub(super) members: &'a [HookPod],
    /// The PDB reservations of the namespace's other hooks that make a call or run a Job.
    pub(super) pdb_reservations: &'a [PdbReservation],
    /// How many pods each owner wants without a surge, by UID, where that is known.
    pub(super) replicas: &'a HashMap<String, usize>,
    /// The results of the hook's expressions, by the pod's UID. The decision lists the missing results that it needs in
    /// `unevaluated`.
    pub(super) evaluations: &'a HashMap<String, HookEvaluation>,
    /// The progress of each slot's Job or call, by the pod's UID. A slot has no entry if its progress is unknown.
    pub(super) progress: &'a HashMap<String, ActionProgress>,
    pub(super) now: Timestamp,
}

/// A pod that has not ended, and that the hook selects, intercepts, or that has the same owner as such a pod.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct HookPod {
    pub(super) name: String,
    pub(super) uid: String,
    /// The UID of the controller that would replace it; empty if none would.
    pub(super) owner: String,
    pub(super) node: String,
    /// Its node's value of the topology key; `None` without a node.
    pub(super) zone: Option<String>,
    pub(super) created: Timestamp,
    pub(super) health: MemberHealth,
    /// Whether it cannot be scheduled, or a container cannot start.
    pub(super) is_stuck: bool,
    pub(super) is_selected: bool,
    pub(super) rank: EvictionRank,
    /// Whether a surge is adding an extra pod to replace this pod.
    pub(super) is_surged: bool,
    /// Whether that surge has succeeded.
    pub(super) is_replaced: bool,
    /// Whether the pod is a task, such as a Job's pod. A task counts as unavailable only while it has a slot.
    pub(super) is_task: bool,
    /// See [`group::is_ungrouped_replica`].
    pub(super) is_ungrouped_replica: bool,
    /// The name of this hook's Job that the pod says it belongs to.
    pub(super) job: Option<String>,
    /// The PDBs that protect it.
    pub(super) budgets: Vec<Budget>,
    /// Whether its PDB has ready pods that the hook does not select.
    pub(super) shares_budget: bool,
    pub(super) request: HookRequest,
}

impl HookPod {
    pub(super) fn of_group(&self) -> group::HookGroupMember<'_> {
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
        }
    }
}

/// Whether the slot only keeps a disruption of the PDB for a call or Job that is still to start.
pub(super) fn is_reserved(slot: &Slot) -> bool {
    slot.phase == Phase::Pending && slot.attempt.is_none()
}

/// A reservation of one of a PDB's allowed disruptions, which a pod will use once its hook is done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PdbReservation {
    /// The name of the PDB.
    pub(super) budget: String,
    /// The UID of the pod.
    pub(super) pod: String,
}

/// How many disruptions a PDB must still allow after a new slot is stored. This is checked after the write, because other
/// evictions respect the pod's [`PdbReservation`] only from then on.
#[derive(Debug)]
pub(super) struct RequiredDisruptions {
    pub(super) reservation: PdbReservation,
    /// The pod's own disruption, plus those that other pods reserved earlier.
    pub(super) disruptions: usize,
}

/// The unfinished request of a pod.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct HookRequest {
    /// Empty without a request.
    pub(super) uid: String,
    pub(super) stage: HookStage,
    /// During the hook's turn, the interceptors that came before it.
    pub(super) passed: Vec<String>,
    /// The active interceptor.
    pub(super) active: String,
    /// Until when the request is expected to get past its active interceptor unaided. After that, the interceptor may be making
    /// this pod wait for another pod.
    pub(super) progresses_until: Timestamp,
    /// Whether all interceptors are done.
    pub(super) is_evicting: bool,
    /// Whether `ignoreBudgetsAfter` has passed.
    pub(super) is_escalated: bool,
    /// Set for a pod that is terminated whatever Drydock does, as in a node's shutdown: the time halfway to its deadline. From
    /// then on, the pod no longer waits for other members of the group.
    pub(super) halfway_to_kill: Option<Timestamp>,
    /// The time from which the pod's calls and Jobs need all the time that is left until the request's deadline.
    pub(super) latest_hook_start: Option<Timestamp>,
    /// Why a pre-eviction check keeps the pod, for example because an earlier `wait` hook is waiting again. No action starts
    /// meanwhile.
    pub(super) failed_check: Option<EvictionBlocked>,
    /// Whether the PDB will allow the disruption only after this hook, once a surge's replacement is ready.
    pub(super) will_surge: bool,
    /// Whether the pod is a DaemonSet's, which nothing evicts until its node is drained.
    pub(super) awaits_drain: bool,
    /// Whether a hook has forbidden its cancellation.
    pub(super) is_cancellation_forbidden: bool,
}

/// Where a request is, seen from the hook.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum HookStage {
    /// There is no request, or it does not have this hook.
    #[default]
    Unrequested,
    /// The hook's turn is still to come or to be resumed.
    Before,
    /// The hook has been the active interceptor since this time.
    Active(Timestamp),
    /// The hook has completed or was skipped.
    Past,
}

/// How far the Job or call of a slot is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ActionProgress {
    /// There is neither a Job nor a pod of it, or this process has not been able to send the POST.
    Absent,
    /// There is no Job, although this process has just tried to create it.
    StillAbsent,
    /// The Job has no running pod yet, or none between two of them.
    Starting,
    /// The Job has no running pod, for this reason, which is unlikely to change soon.
    Stuck(String),
    /// The Job has no running pod, and its next pod could start on a node whose drain began or finished after the Job was
    /// created.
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
    /// Whether the Job exists and is still to start a pod.
    pub(super) const fn awaits_pod(&self) -> bool {
        matches!(self, Self::Starting | Self::Stuck(_) | Self::Misplaced)
    }
}

/// What the hook reports in a pod's request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum HookVerdict {
    Wait {
        /// With a reason, the request is `Blocked`.
        reason: Option<Reason>,
        message: String,
        /// When the wait ends at the latest.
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
    /// Send POST until there is a result. The call is aborted by the first decision that lacks this effect.
    Post,
    /// Send DELETE until there is a result. The call is aborted in the same way as a POST.
    Delete,
}

/// What happened to an attempt, for Events and metrics.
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
    /// The pods whose [`HookEvaluation`] is missing. The decision is valid without them, and leaves these pods as they are.
    pub(super) unevaluated: Vec<String>,
    /// The names of Jobs to delete before the slots are stored, since the new slots no longer name them.
    pub(super) obsolete_jobs: Vec<String>,
    pub(super) slots: Vec<Slot>,
    /// The PDB reservations of the pods that have these slots.
    pub(super) pdb_reservations: Vec<PdbReservation>,
    /// What the PDBs must allow for the pods whose first call or Job is in `effects`.
    pub(super) required_disruptions: Vec<RequiredDisruptions>,
    /// How many pods wait for a slot.
    pub(super) waiting: usize,
    /// The verdicts, like the fields below, apply only once the slots are stored.
    pub(super) verdicts: BTreeMap<String, HookVerdict>,
    pub(super) effects: Vec<(String, Effect)>,
    pub(super) events: Vec<(String, AttemptEvent, String)>,
    /// When to decide again even if no object changes.
    pub(super) next: Option<Timestamp>,
}
