//! Decides whether the bridge (our eviction webhook) allows an eviction, or rejects it so that it has to wait. Pure functions.

use jiff::{SignedDuration, Timestamp};

use super::Mode;
use super::drains::BridgedDrain;
use super::outages::server::ServerOutage;
use super::verdict::{InterceptorVerdict, InterceptorWait, PassReason};

/// How long at most evictions in `kube-system` wait for an unreachable drydock-apiserver. The limit is short because the server
/// may need those pods to move before it can start. An ordinary restart of the server's pod takes less time.
const KUBE_SYSTEM_FAIL_OPEN_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);

const GROUPED: &str = "has a hook or an interceptor with onFailure: Block, which only kubectl drydock drain runs for a pod of a PodGroup";

/// What is known about an eviction.
#[derive(Debug)]
pub(super) struct Facts<'a> {
    pub(super) mode: Mode,
    /// Whether the eviction has to wait for the pod's interceptors.
    pub(super) verdict: InterceptorVerdict,
    /// Whether a hook or an interceptor with `onFailure: Block` keeps the pod. The eviction then waits on any node and beyond
    /// the drainer's deadline, as it would for a PDB.
    pub(super) is_held: bool,
    /// The drain of the pod's node; `None` if the node is not being drained.
    pub(super) drain: Option<&'a BridgedDrain>,
    /// If the pod belongs to a DaemonSet: another pod on the node that still waits for its eviction, and may need the DaemonSet
    /// until then. The text is for the caller, who must not learn the names in other namespaces.
    pub(super) dependent: Option<String>,
    pub(super) now: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    Pass(PassReason),
    /// Reject with 429, and write no EvictionRequest. Holds the outcome for metrics, and the message that follows the pod's name.
    Reject(&'static str, String),
    /// Reject with 429, and write an EvictionRequest so that the interceptors run. A dry run is allowed with a warning instead.
    Wait(InterceptorWait),
}

pub(super) fn decide(facts: Facts<'_>) -> Decision {
    let drain = facts.drain;
    let is_due = drain.is_some_and(|drain| drain.deadlines.deadline.is_some_and(|at| at <= facts.now));
    if let Some(dependent) = facts.dependent.filter(|_| !is_due) {
        let cause =
            format!("belongs to a DaemonSet, and stays while {dependent} on its node waits for its eviction");
        return Decision::Reject("agent_needed", cause);
    }
    match (facts.verdict, drain) {
        (InterceptorVerdict::Pass(pass), _) if !(facts.is_held && pass == PassReason::NotApplicable) => {
            Decision::Pass(pass)
        }
        (_, None) if facts.mode == Mode::Drains && !facts.is_held => Decision::Pass(PassReason::NotDraining),
        (_, Some(drain)) if drain.unprotected_by.is_some() => Decision::Pass(PassReason::Unprotected),
        _ if is_due && !facts.is_held => Decision::Pass(PassReason::Deadline),
        // The pod can be evicted only with its pod group, so the bridge's request would be canceled.
        (InterceptorVerdict::Pass(_), _) => Decision::Reject("refused", GROUPED.to_owned()),
        (InterceptorVerdict::Reject(cause), _) => {
            Decision::Reject("refused", format!("cannot be evicted now, since {cause}"))
        }
        (InterceptorVerdict::Wait(wait), _) => Decision::Wait(wait),
    }
}

/// What happens to an eviction that would have to wait, while drydock-apiserver is unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OutageDecision {
    Pass(PassReason),
    Wait,
    /// The review fails and the webhook's failure policy applies, so that no eviction is blocked for ever.
    Fail,
}

/// Decides an eviction during an outage of drydock-apiserver. `is_replaced` says that the pod has nothing left to wait for, as
/// when it waited only for its replacement (a surge) and that replacement is available.
pub(super) fn decide_in_outage(outage: &ServerOutage, namespace: &str, is_replaced: bool) -> OutageDecision {
    if is_replaced {
        OutageDecision::Pass(PassReason::Done)
    } else if namespace == "kube-system"
        && !outage.is_answering
        && outage.lasting >= KUBE_SYSTEM_FAIL_OPEN_TIMEOUT
    {
        OutageDecision::Pass(PassReason::NeededByServer)
    } else if outage.is_too_long() {
        OutageDecision::Fail
    } else {
        OutageDecision::Wait
    }
}
