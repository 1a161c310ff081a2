//! What the decision about one hook takes and returns.

use std::collections::{BTreeMap, HashMap};

use drydock_client::evictionhook::{EvictionHook, Slot};
use drydock_client::reason::Reason;
pub(super) use drydock_drain::hooks::Evaluation;
use drydock_machinery::interceptors::hook::Selection;
use jiff::Timestamp;

/// The input of a decision.
#[derive(Debug, Clone, Copy)]
pub(super) struct View<'a> {
    /// Its status has the slots.
    pub(super) hook: &'a EvictionHook,
    pub(super) selection: &'a Selection,
    pub(super) members: &'a [Member],
    /// How many pods each owner wants, by UID, where that is known.
    pub(super) replicas: &'a HashMap<String, usize>,
    /// By the pod's UID. The decision asks for those that it needs.
    pub(super) evaluations: &'a HashMap<String, Evaluation>,
    /// Of the Job or call of each slot, by the pod's UID. Absent if nothing is known.
    pub(super) progress: &'a HashMap<String, Progress>,
    pub(super) now: Timestamp,
}

/// A pod that has not ended, and that the hook selects, intercepts, or that has the same owner as such a pod.
#[derive(Debug, Clone, Default)]
pub(super) struct Member {
    pub(super) name: String,
    pub(super) uid: String,
    /// The UID of the controller that would replace it; empty if none would.
    pub(super) owner: String,
    pub(super) node: String,
    /// Its node's value of the topology key; `None` without a node.
    pub(super) zone: Option<String>,
    pub(super) created: Timestamp,
    pub(super) health: Health,
    pub(super) is_selected: bool,
    pub(super) is_last: bool,
    /// The Job of this hook that it claims to belong to.
    pub(super) job: Option<String>,
    /// The PDBs that protect it, with the disruptions that each allows.
    pub(super) budgets: Vec<(String, usize)>,
    pub(super) request: Request,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Health {
    Pending,
    Unready,
    #[default]
    Ready,
    Terminating,
}

/// The unfinished request of a pod.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(super) struct Request {
    /// Empty without a request.
    pub(super) uid: String,
    pub(super) stage: Stage,
    /// Whether no interceptor came before the hook, so that no other pod can be waiting for this one.
    pub(super) is_first: bool,
    /// Whether all interceptors are done.
    pub(super) is_evicting: bool,
    /// Whether `ignoreBudgetsAfter` has passed.
    pub(super) is_escalated: bool,
    /// Whether a later interceptor starts a replacement, which makes room in the PDB.
    pub(super) will_surge: bool,
    /// Whether a hook has forbidden its cancellation.
    pub(super) is_locked: bool,
}

/// Where a request is, seen from the hook.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Stage {
    /// There is no request, or it does not have this hook.
    #[default]
    Unrequested,
    /// The hook's turn is still to come or to be resumed.
    Before,
    /// It has been active since then.
    Active(Timestamp),
    /// The hook has completed or was skipped.
    Past,
}

/// How far the Job or call of a slot is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Progress {
    /// There is neither a Job nor a pod of it.
    Absent,
    /// The Job has no running pod, for this reason.
    Stuck(String),
    /// With what there is to say about it.
    Running(String),
    Succeeded,
    /// With a whole sentence.
    Failed(String),
}

/// What the hook reports in a pod's request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    Wait {
        /// With a reason, the request is `Blocked`.
        reason: Option<Reason>,
        message: String,
        /// When the wait ends at the latest.
        until: Option<Timestamp>,
    },
    Complete(String),
}

/// What is to be done once the slots are stored. Each can be repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Effect {
    /// Forbid the cancellation of the request, and create the slot's Job.
    StartJob,
    /// Delete the slot's Job.
    StopJob,
    /// Allow the cancellation of the request again.
    Unlock,
    /// Send POST until there is a result. It ends with the first decision that lacks this effect.
    Post,
    /// The same with DELETE.
    Delete,
}

/// What happened to an attempt, for Events and metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Happening {
    Started,
    Succeeded,
    Skipped,
    Failed,
    TimedOut,
}

/// The output of a decision. Maps and lists have the UIDs of pods.
#[derive(Debug, Default)]
pub(super) struct Decision {
    /// The pods whose [`Evaluation`] is missing. The decision is valid without them, and leaves these pods as they are.
    pub(super) unevaluated: Vec<String>,
    /// The names of Jobs to delete before the slots are stored, since the new slots no longer name them.
    pub(super) obsolete_jobs: Vec<String>,
    pub(super) slots: Vec<Slot>,
    /// How many pods wait for a slot.
    pub(super) waiting: usize,
    /// These and all that follows hold only once the slots are stored.
    pub(super) verdicts: BTreeMap<String, Verdict>,
    pub(super) effects: Vec<(String, Effect)>,
    pub(super) happenings: Vec<(String, Happening, String)>,
    /// When the decision changes by itself.
    pub(super) next: Option<Timestamp>,
}
