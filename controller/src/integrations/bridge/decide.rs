//! Whether an eviction passes or waits. Pure functions.

use jiff::{SignedDuration, Timestamp};

use super::Mode;
use super::drains::Drain;
use super::server::Outage;
use super::verdict::{Pass, Verdict, Wait};

/// How long the pods of `kube-system` wait for a server that may need them. A restart of its pod takes less.
const SYSTEM_PATIENCE: SignedDuration = SignedDuration::from_secs(30);

/// What is known about an eviction.
#[derive(Debug)]
pub(super) struct Facts<'a> {
    pub(super) mode: Mode,
    /// What the pod's interceptors say.
    pub(super) verdict: Verdict,
    /// `None` on a node in service.
    pub(super) drain: Option<&'a Drain>,
    /// For a DaemonSet's pod that its drainer evicts too early: a pod on its node that still waits.
    pub(super) dependent: Option<String>,
    pub(super) now: Timestamp,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Decision {
    Pass(Pass),
    /// A 429 without a request: its outcome in metrics, and the words that follow the pod's name.
    Reject(&'static str, String),
    /// A 429 with a request.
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

/// What becomes of an eviction that would wait, while drydock-apiserver is away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InOutage {
    Pass(Pass),
    Wait,
    /// The webhook's failure policy applies, so that nothing is held up for ever.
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
