//! The Node annotation in which our eviction webhook records which users try to evict the node's pods, and since when. It is
//! stored on the Node so that every controller replica sees it, even after a restart or while drydock-apiserver is down.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use serde::{Deserialize, Serialize};

use super::drainers::{AWS_NOTICE, RetryBehavior};
use super::signs::cordon_time;
use super::{DrainEvidence, NodeDrain};
use crate::nodes::BRIDGED_DRAIN_ANNOTATION;
use crate::text::times::is_far_future;

/// A cordon counts as the start of a new drain only if its timestamp is more than this after a user's first attempt. The margin
/// is needed because the timestamp can be later than the actual cordon.
const CORDON_DELAY: SignedDuration = SignedDuration::from_secs(30);
/// If the first eviction follows the cordon within this time, the evicting user is assumed to be the program that cordoned the
/// node.
const SAME_PROGRAM_WINDOW: SignedDuration = SignedDuration::from_secs(10);
/// A user without a recorded eviction attempt for this long counts as having paused or stopped the drain.
pub const PAUSE: SignedDuration = SignedDuration::from_secs(30);

/// One user's eviction attempts on a node. Each user has a separate record, so that a user who keeps retrying one pod does not
/// make the time limit of another user's drain start early.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempts {
    /// The time of the first attempt.
    pub since: Timestamp,
    /// When the record expires, unless there is another attempt.
    pub until: Timestamp,
    /// The time of the last recorded attempt.
    #[serde(default)]
    pub last: Timestamp,
    /// The UID of the pod that the last recorded attempt was for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<String>,
    /// When the user last resumed its attempts after a pause, perhaps because AWS has announced a spot interruption.
    ///
    /// A resumption counts only if AWS's notice period (two minutes) has passed both since the first attempt and since the last
    /// resumption that counted. If a notice had caused the earlier attempts, the machine would be gone by then, so any notice
    /// must be new.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resumed: Option<Timestamp>,
}

impl Attempts {
    /// The records of the node by user, without those that have expired or belong to an earlier cordon.
    pub fn all(node: &Node, now: Timestamp) -> BTreeMap<String, Self> {
        let annotations = node.metadata.annotations.as_ref();
        let stored = annotations.and_then(|all| all.get(BRIDGED_DRAIN_ANNOTATION));
        let mut all: BTreeMap<String, Self> = stored
            .and_then(|text| serde_json::from_str(text).ok())
            .unwrap_or_default();
        all.retain(|_, attempts| attempts.is_current(node, now));
        all
    }

    /// Whether the record has not expired, and the node has not been cordoned anew since the user's first attempt.
    pub fn is_current(&self, node: &Node, now: Timestamp) -> bool {
        let cordoned = cordon_time(node).filter(|time| !is_far_future(*time, now));
        let is_cordoned_again = cordoned.is_some_and(|time| time.duration_since(self.since) > CORDON_DELAY);
        now < self.until && !is_cordoned_again
    }

    /// Whether the user's last recorded attempt is at least [`PAUSE`] old.
    pub fn has_paused(&self, now: Timestamp) -> bool {
        now.duration_since(self.last) >= PAUSE
    }

    /// Whether the user has abandoned its drain although pods are left. Its attempts must have paused. In addition, its time
    /// limit must be over, or it must be a drainer that is known to retry every few seconds.
    ///
    /// A pause alone is not enough: some drainers pause for minutes, and would never reach their deadline if each attempt began a
    /// new drain.
    pub fn has_given_up(&self, node: &Node, evidence: &DrainEvidence, now: Timestamp) -> bool {
        let evidence = DrainEvidence {
            first_attempt: Some(self.since),
            ..*evidence
        };
        self.has_paused(now)
            && NodeDrain::of(node, &evidence, now).is_some_and(|drain| {
                let never_pauses = drain.drainer.retries == RetryBehavior::Promptly
                    && self.since.duration_since(drain.since) < SAME_PROGRAM_WINDOW;
                never_pauses || drain.limit.is_some_and(|limit| limit.end() <= now)
            })
    }

    /// The value of [`Self::resumed`] after an attempt at this time.
    pub fn resumed_by(&self, now: Timestamp) -> Option<Timestamp> {
        let has_outlived = now.duration_since(self.resumed.unwrap_or(self.since)) >= AWS_NOTICE;
        (has_outlived && self.has_paused(now))
            .then_some(now)
            .or(self.resumed)
    }

    /// Whether the last recorded attempt is so old that the next attempt must be recorded. Otherwise the user would soon seem to
    /// have paused.
    pub fn is_stale(&self, now: Timestamp) -> bool {
        now.duration_since(self.last) >= PAUSE / 3
    }
}
