//! Decides what a program other than Drydock is doing to a node: draining it, or only keeping it cordoned. The controller's metric
//! and Events, the plugin's commands and the web page all ask here.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;

use super::drainers::{self, DRYDOCK, DrainerTimeout, RetryBehavior};
use super::{Attempts, DeadlineSetting, DrainEvidence, NodeDrain, drainer_name};

/// The pods that a drain has yet to remove from a node. DaemonSet pods, static pods and pods that have ended do not count.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RemainingPods {
    /// How many there are.
    pub count: usize,
    /// Whether all of them are terminating.
    pub are_terminating: bool,
    /// Whether the eviction of one of them is known to be blocked.
    pub is_any_blocked: bool,
}

impl RemainingPods {
    /// Sums up these pods.
    pub fn of<P>(pods: &[P], is_terminating: impl Fn(&P) -> bool, is_blocked: impl Fn(&P) -> bool) -> Self {
        Self {
            count: pods.len(),
            are_terminating: pods.iter().all(is_terminating),
            is_any_blocked: pods.iter().any(is_blocked),
        }
    }
}

/// What the other program is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DrainActivity {
    /// It evicts pods, or waits for evicted pods to end.
    Draining,
    /// It keeps trying, and a pod is blocked.
    Stuck,
    /// Its attempts have stopped, and pods are left.
    Stopped {
        /// Whether this may be only a pause, because the cordon does not tell which program made the attempts.
        may_resume: bool,
    },
    /// The node is only cordoned or tainted: no attempt is recorded, or no pod is left.
    Cordoned,
}

impl DrainActivity {
    /// Whether the drain is under way, blocked or not.
    pub const fn is_draining(self) -> bool {
        matches!(self, Self::Draining | Self::Stuck)
    }
}

/// A node that another program has cordoned, tainted or deleted, or from which such a program evicts pods.
#[derive(Debug, Clone)]
pub struct OtherDrain<'a> {
    pub node: &'a Node,
    /// The drainer's name, for messages.
    pub drainer: &'a str,
    /// The drainer and its time limits.
    pub drain: NodeDrain,
    /// What the drainer is doing.
    pub activity: DrainActivity,
    /// The user who last tried to evict a pod, and that user's attempts.
    pub latest: Option<(String, Attempts)>,
    /// `None` if the node's pods were not read.
    pub pods: Option<RemainingPods>,
}

impl<'a> OtherDrain<'a> {
    /// `None` if the node is in service, or only Drydock acts on it. Without `pods`, some are assumed to be left.
    pub fn of(
        node: &'a Node,
        pods: Option<RemainingPods>,
        deadline: Option<DeadlineSetting>,
        now: Timestamp,
    ) -> Option<Self> {
        let name = drainer_name(node)?;
        let attempts = Attempts::all(node, now);
        let evidence = DrainEvidence {
            deadline,
            first_attempt: attempts.values().map(|one| one.since).min(),
            ..DrainEvidence::default()
        };
        let drain = NodeDrain::of(node, &evidence, now)?;
        let is_own_cordon = *drain.drainer == DRYDOCK;
        if is_own_cordon && attempts.is_empty() {
            return None;
        }
        // A record can outlive any pause: the descheduler's lasts for hours.
        let is_prompt = drain.drainer.retries == RetryBehavior::Promptly;
        let longest_pause = SignedDuration::from_mins(if is_prompt { 5 } else { 15 });
        let may_resume = attempts.iter().any(|(user, one)| {
            let caller = drainers::of_user(user);
            now.duration_since(one.last) < longest_pause
                && !one.has_given_up(node, &DrainEvidence { caller, ..evidence }, now)
        });
        let is_at_work = match drain.drainer.timeout {
            // Karpenter does not give up, and makes no attempt for a pod that it has to wait for.
            DrainerTimeout::NodeClaim => true,
            DrainerTimeout::Postpones(_) => drain.postponement.is_some_and(|span| now < span.end()),
            DrainerTimeout::Configured(_) => {
                may_resume && drain.drainer.retries == RetryBehavior::Eventually && !is_own_cordon
            }
        };
        let is_trying = attempts.values().any(|one| !one.has_paused(now));
        // A drainer makes no attempts while it waits for the pods that it has evicted.
        let is_waiting = !attempts.is_empty() && pods.is_some_and(|pods| pods.are_terminating);
        let activity = match (is_at_work || is_trying || is_waiting, pods) {
            (_, Some(pods)) if pods.count == 0 => DrainActivity::Cordoned,
            (true, Some(pods)) if pods.is_any_blocked => DrainActivity::Stuck,
            (true, _) => DrainActivity::Draining,
            (false, _) if attempts.is_empty() => DrainActivity::Cordoned,
            (false, _) => DrainActivity::Stopped { may_resume },
        };
        Some(Self {
            node,
            drainer: if is_own_cordon && activity.is_draining() {
                "another program"
            } else {
                name
            },
            drain,
            activity,
            latest: attempts.into_iter().max_by_key(|(_, one)| one.last),
            pods,
        })
    }

    pub fn node_name(&self) -> &'a str {
        self.node.metadata.name.as_deref().unwrap_or_default()
    }
}
