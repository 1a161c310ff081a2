//! Describes the drain of a node: whether there is one, who runs it (the *drainer*), since when, until when, and whether the
//! machine is about to be shut down.
//!
//! [`NodeDrain::of`] derives the drain from the Node, and from [`DrainEvidence`] that the caller looks up. The table in
//! [`drainers`] describes the known drainers. [`deadlines`] has the resulting deadlines for one pod's EvictionRequest.
//! [`OtherDrain::of`] says whether another program is still at work, and [`cordoned_label`] keeps Drydock's controllers off
//! such a node.
//!
//! A *notice* is a cloud provider's warning before it reclaims a spot instance. The *bridge* is our eviction webhook.

mod activity;
mod attempts;
pub mod cordoned_label;
pub mod deadlines;
pub mod drainers;
mod node_claim;
mod signs;
#[cfg(test)]
mod tests;

use std::fmt;
use std::str::FromStr;

use drydock_machinery::duration::GoDuration;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;

pub use self::activity::{DrainActivity, OtherDrain, RemainingPods};
pub use self::attempts::{Attempts, PAUSE};
pub use self::drainers::Drainer;
use self::drainers::{
    AWS_NOTICE, AWS_NOTICE_TAINT, AZURE_NOTICE, DRAINERS, DRYDOCK, DrainSign, DrainerTimeout, UNKNOWN,
};
pub use self::node_claim::NodeClaim;
pub use self::signs::{
    cordon_fields, cordon_manager, cordon_time, is_cordoned_or_tainted_after, is_drainer_taint,
    preemption_condition,
};
use crate::text::times::{is_far_future, timestamp};

/// The chart value `bridge.deadline`: how long a drainer other than a node autoscaler waits for a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DeadlineSetting {
    /// Use the timeout that the table in [`drainers`] has for the drainer.
    Auto,
    /// Use this timeout for every such drainer.
    Fixed(SignedDuration),
}

/// The error for a text that is not a valid [`DeadlineSetting`].
#[derive(Debug, thiserror::Error)]
#[error("must be auto or a duration, such as 15m")]
pub struct InvalidDeadline;

impl FromStr for DeadlineSetting {
    type Err = InvalidDeadline;

    fn from_str(text: &str) -> Result<Self, InvalidDeadline> {
        if text == "auto" {
            return Ok(Self::Auto);
        }
        let length = text.parse::<GoDuration>().ok();
        let length = length.and_then(|length| SignedDuration::try_from(length.0).ok());
        length.map(Self::Fixed).ok_or(InvalidDeadline)
    }
}

impl fmt::Display for DeadlineSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Auto => f.write_str("auto"),
            Self::Fixed(length) => write!(f, "{}ms", length.as_millis()),
        }
    }
}

impl DeadlineSetting {
    fn for_drainer(self, drainer: &Drainer) -> Option<SignedDuration> {
        match (drainer.timeout, self) {
            (DrainerTimeout::Configured(known), Self::Auto) => known,
            (DrainerTimeout::Configured(_), Self::Fixed(length)) => Some(length),
            (DrainerTimeout::NodeClaim | DrainerTimeout::Postpones(_), _) => None,
        }
    }

    /// The time limit that would apply if the cloud provider began to drain this node for an upgrade.
    pub fn for_upgrade_of(self, node: &Node) -> Option<SignedDuration> {
        self.for_drainer(upgrader_of(node).unwrap_or(&UNKNOWN))
    }
}

/// Facts about a drain that the caller of [`NodeDrain::of`] has to look up. By default none is known.
#[derive(Debug, Clone, Copy, Default)]
pub struct DrainEvidence {
    /// The configured `bridge.deadline`.
    pub deadline: Option<DeadlineSetting>,
    /// The node's `NodeClaim`, if Karpenter drains the node.
    pub node_claim: Option<NodeClaim>,
    /// When the node got the Event [`SPOT_INTERRUPTED`](drainers::SPOT_INTERRUPTED).
    pub interrupted: Option<Timestamp>,
    /// When the drainer first tried to evict a pod: see [`Attempts`].
    pub first_attempt: Option<Timestamp>,
    /// When the drainer resumed its evictions after a pause: see [`Attempts::resumed`].
    pub resumed: Option<Timestamp>,
    /// The drainer, if [the evicting user's name](drainers::of_user) identifies it.
    pub caller: Option<&'static Drainer>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeSpan {
    /// Its start.
    pub since: Timestamp,
    pub length: SignedDuration,
}

impl TimeSpan {
    pub fn end(self) -> Timestamp {
        self.since.checked_add(self.length).unwrap_or(Timestamp::MAX)
    }
}

/// The notice period before a machine is expected to be shut down.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShutdownNotice {
    /// The cloud provider has announced the shutdown.
    Announced(TimeSpan),
    /// A shutdown is assumed, because an AWS spot instance is being drained for no known reason.
    Guessed(TimeSpan),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeDrain {
    /// Who drains the node.
    pub drainer: &'static Drainer,
    /// When the drain began, according to the Node or Karpenter's `NodeClaim`: for example, the time of the cordon. If that is
    /// unknown, the time of the first eviction attempt, or else the current time.
    pub since: Timestamp,
    /// The drain's time limit, if one is known. What happens at its end depends on the drainer: for example, the drain fails, or
    /// the drainer deletes the remaining pods.
    pub limit: Option<TimeSpan>,
    /// How long the drainer waits before it gives up on removing the node for now. Set only for a drainer that tries again later.
    pub postponement: Option<TimeSpan>,
    /// Set if the cloud provider has announced that it will shut down the machine, or Drydock guesses so.
    pub notice: Option<ShutdownNotice>,
}

impl NodeDrain {
    /// The drain of the node; `None` if it is in service.
    pub fn of(node: &Node, evidence: &DrainEvidence, now: Timestamp) -> Option<Self> {
        let drainer = drainer_of(node)?;
        let signaled = signal_time(node, drainer, evidence.node_claim).filter(|at| !is_far_future(*at, now));
        let attempted = evidence.first_attempt.unwrap_or(now);
        let since = signaled.unwrap_or(attempted);
        let from = |since, length| TimeSpan { since, length };
        let (limit, postponement) = match drainer.timeout {
            DrainerTimeout::NodeClaim => {
                let length = evidence
                    .node_claim
                    .zip(signaled)
                    .and_then(|(claim, at)| claim.limit(at));
                (length.map(|length| from(since, length)), None)
            }
            DrainerTimeout::Postpones(length) => (None, Some(from(since, length))),
            // The limit counts from the first attempt, because an upgrade may cordon all nodes long before it drains this one.
            DrainerTimeout::Configured(_) => {
                let length = evidence
                    .deadline
                    .and_then(|setting| setting.for_drainer(evidence.caller.unwrap_or(drainer)));
                (length.map(|length| from(attempted, length)), None)
            }
        };
        Some(Self {
            drainer,
            since,
            limit,
            postponement,
            notice: notice(node, drainer, evidence, since, now),
        })
    }
}

/// The announced or guessed shutdown of the node's machine. `since` is when its drain began.
fn notice(
    node: &Node,
    drainer: &Drainer,
    evidence: &DrainEvidence,
    since: Timestamp,
    now: Timestamp,
) -> Option<ShutdownNotice> {
    // If the notice has no time of its own, use the start of the evictions, which the notice triggers. The cordon may be much
    // older, as when an earlier rebalance recommendation from AWS caused it.
    let evicting = evidence.resumed.or(evidence.first_attempt).unwrap_or(now);
    if let Some((at, length)) = announcement(node, evidence.interrupted) {
        let at = at.filter(|at| !is_far_future(*at, now)).unwrap_or(evicting);
        // If the drain began shortly before the notice's time, assume that the notice caused it, and count the notice period from
        // the start of the drain. A drain that began a whole period earlier had another cause.
        let since = if at.duration_since(since) < length {
            at.min(since)
        } else {
            at
        };
        return Some(ShutdownNotice::Announced(TimeSpan { since, length }));
    }
    let (is_voluntary, since) = match (evidence.caller, drainer.timeout) {
        (Some(caller), _) => (caller.is_voluntary, evicting),
        // Karpenter deletes the `NodeClaim` as soon as it learns of a notice, so the drain's start stands for the notice's time.
        (None, DrainerTimeout::NodeClaim) => (
            evidence.node_claim.is_some_and(|claim| claim.is_voluntary(since)),
            since,
        ),
        (None, _) => (drainer.is_voluntary || signs::has_planned_cordon(node), evicting),
    };
    let guess = TimeSpan {
        since,
        length: AWS_NOTICE,
    };
    (!is_voluntary && signs::is_aws_spot(node) && now < guess.end()).then_some(ShutdownNotice::Guessed(guess))
}

/// Whether aws-node-termination-handler drains a node whose labels do not say if it is spot or on-demand. That is too little
/// evidence for a [`ShutdownNotice`], which would needlessly shorten the wait for replacement pods on an on-demand node. `caller`
/// is [`DrainEvidence::caller`].
pub fn may_be_unlabeled_spot(node: &Node, caller: Option<&Drainer>) -> bool {
    [caller, drainer_of(node)].contains(&Some(&drainers::TERMINATION_HANDLER))
        && drainers::SPOT_LABELS
            .iter()
            .all(|(key, _)| signs::label(node, key).is_none())
}

/// When the drainer cordoned, tainted or deleted the node, if that is known. For Karpenter, when the `NodeClaim` was deleted or
/// the node's reboot was requested.
fn signal_time(node: &Node, drainer: &Drainer, claim: Option<NodeClaim>) -> Option<Timestamp> {
    let deleted = timestamp(node.metadata.deletion_timestamp.as_ref());
    match drainer.timeout {
        // Fall back to the Node's deletion time: if the Node is deleted first, its drain can begin before the `NodeClaim` shows
        // anything.
        DrainerTimeout::NodeClaim => claim.and_then(|claim| claim.drained_since).or(deleted),
        DrainerTimeout::Postpones(_) => signs::scale_down_time(node),
        DrainerTimeout::Configured(_) => cordon_time(node).into_iter().chain(deleted).min(),
    }
}

/// If the machine's shutdown was announced: the time of the announcement, where known, and the length of the notice period.
fn announcement(node: &Node, interrupted: Option<Timestamp>) -> Option<(Option<Timestamp>, SignedDuration)> {
    if let Some(condition) = preemption_condition(node) {
        return Some((timestamp(condition.last_transition_time.as_ref()), AZURE_NOTICE));
    }
    let taint = signs::taint(node, AWS_NOTICE_TAINT);
    let at = interrupted.or_else(|| timestamp(taint?.time_added.as_ref()));
    (taint.is_some() || interrupted.is_some()).then_some((at, AWS_NOTICE))
}

/// Who drains the node; `None` if it is in service.
pub fn drainer_of(node: &Node) -> Option<&'static Drainer> {
    let mut drainers = DRAINERS.iter();
    let signaled = drainers.find(|drainer| drainer.signs.iter().any(|sign| sign.is_on(node)));
    signaled.or_else(|| announcement(node, None).map(|_| &UNKNOWN))
}

/// The program that would drain this node to replace or upgrade it, as far as the node's labels show: Karpenter, or else the
/// node's managed Kubernetes service (EKS, AKS or GKE).
pub fn upgrader_of(node: &Node) -> Option<&'static Drainer> {
    if crate::autoscalers::karpenter::node_pool(node).is_some() {
        return Some(&drainers::KARPENTER);
    }
    let is_provider = |sign: &DrainSign| matches!(sign, DrainSign::CordonWithLabel(key) if signs::label(node, key).is_some());
    DRAINERS
        .iter()
        .find(|drainer| drainer.signs.iter().any(is_provider))
}

/// When the node was cordoned, tainted or deleted for its drain, if the Node itself records that time.
pub fn signaled_at(node: &Node) -> Option<Timestamp> {
    signal_time(node, drainer_of(node)?, None)
}

/// The field manager of the node's cordon, if it is in `listed` and no autoscaler drains the node.
pub fn listed_manager<'a>(node: &'a Node, listed: &[String]) -> Option<&'a str> {
    let manager = cordon_manager(node).filter(|manager| listed.iter().any(|one| one == manager))?;
    (!drainer_of(node)?.is_autoscaler()).then_some(manager)
}

/// Whether any drainer, including Drydock, has cordoned, tainted or deleted the node, or its shutdown was announced.
pub fn is_being_drained(node: &Node) -> bool {
    drainer_of(node).is_some()
}

/// Whether the node is being drained, and [`drainer_of`] names a drainer other than Drydock.
pub fn is_drained_by_other(node: &Node) -> bool {
    drainer_of(node).is_some_and(|drainer| *drainer != DRYDOCK)
}

/// Whether the drainer of this name has called off its drain. An autoscaler's drain ends when its taint is removed, even if the
/// node stays cordoned. Any other drain ends when the node shows no sign of any drain.
pub fn is_called_off(node: &Node, drainer: &str) -> bool {
    let mut drainers = DRAINERS.iter();
    match drainers.find(|known| known.name == drainer && known.is_autoscaler()) {
        Some(autoscaler) => !autoscaler.signs.iter().any(|sign| sign.is_on(node)),
        None => !is_being_drained(node),
    }
}

/// The name of the node's drainer, for messages. For an unknown drainer, this is the field manager of the cordon, if there is
/// one.
pub fn drainer_name(node: &Node) -> Option<&str> {
    let drainer = drainer_of(node)?;
    let manager = cordon_manager(node).filter(|_| *drainer == UNKNOWN);
    Some(manager.unwrap_or(drainer.name))
}
