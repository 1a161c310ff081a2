//! Whether an eviction passes or waits. Pure functions.

use jiff::{SignedDuration, Timestamp};

use super::Mode;
use super::drains::Drain;
use super::server::Outage;
use super::verdict::{Pass, Verdict, Wait};

/// How long evictions in `kube-system` wait for an unreachable drydock-apiserver, which may need those pods to move before it can
/// start. An ordinary restart of the server's pod takes less time.
const SYSTEM_PATIENCE: SignedDuration = SignedDuration::from_secs(30);

/// What is known about an eviction.
#[derive(Debug)]
pub(super) struct Facts<'a> {
    pub(super) mode: Mode,
    /// What the pod's interceptors say.
    pub(super) verdict: Verdict,
    /// The drain of the pod's node; `None` if the node is not being drained.
    pub(super) drain: Option<&'a Drain>,
    /// Set if the pod belongs to a DaemonSet, and its drainer evicts it too early: the name of another pod on the node that still
    /// waits for its eviction.
    pub(super) dependent: Option<String>,
    pub(super) now: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    Pass(Pass),
    /// Reject with 429, and write no EvictionRequest. Holds the outcome for metrics, and the message that follows the pod's name.
    Reject(&'static str, String),
    /// Reject with 429, and write an EvictionRequest so that the interceptors run.
    Wait(Wait),
}

pub(super) fn decide(facts: Facts<'_>) -> Decision {
    let drain = facts.drain;
    let is_due = drain.is_some_and(|drain| drain.terms.deadline.is_some_and(|at| at <= facts.now));
    if let Some(dependent) = facts.dependent.filter(|_| !is_due) {
        let cause = format!(
            "belongs to a DaemonSet, and stays while pod {dependent} on its node waits for its eviction"
        );
        return Decision::Reject("agent_needed", cause);
    }
    match (facts.verdict, drain) {
        (Verdict::Pass(pass), _) => Decision::Pass(pass),
        (_, None) if facts.mode == Mode::Drains => Decision::Pass(Pass::NotDraining),
        (_, Some(drain)) if drain.unprotected_by.is_some() => Decision::Pass(Pass::Unprotected),
        _ if is_due => Decision::Pass(Pass::Deadline),
        (Verdict::Reject(cause), _) => {
            Decision::Reject("refused", format!("cannot be evicted now, since {cause}"))
        }
        (Verdict::Wait(wait), _) => Decision::Wait(wait),
    }
}

/// What happens to an eviction that would have to wait, while drydock-apiserver is unavailable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InOutage {
    Pass(Pass),
    Wait,
    /// The review fails and the webhook's failure policy applies, so that no eviction is blocked for ever.
    Fail,
}

/// `is_replaced` says that the pod waits only for its surge, and that its replacement is ready.
pub(super) fn in_outage(outage: &Outage, namespace: &str, is_replaced: bool) -> InOutage {
    if is_replaced {
        InOutage::Pass(Pass::Done)
    } else if namespace == "kube-system" && !outage.is_answering && outage.lasting >= SYSTEM_PATIENCE {
        InOutage::Pass(Pass::NeededByServer)
    } else if outage.is_too_long() {
        InOutage::Fail
    } else {
        InOutage::Wait
    }
}
