//! Computes the condition `Blocked` of an EvictionRequest ("request"): what blocks the pod's eviction, and since when. Pure
//! functions.
//!
//! To save writes, the message about a rejected eviction is not refreshed between attempts. So a PDB's numbers in that message
//! are those of the last attempt, and may be outdated.

use std::time::Duration;

use drydock_client::evictionrequest::RESTORED_ANNOTATION;
use drydock_client::reason::{self, Reason};
use drydock_drain::pods::STUCK_TERMINATING_AFTER;
use jiff::Timestamp;

use super::refusal::truncate_cause;
use super::snapshot::{EvictionExemption, InterceptorState, PodDeletion, StoredCondition};

/// How long an active interceptor may take to send its first heartbeat before the request is `Blocked`.
pub(crate) const UNRESPONSIVE_AFTER: Duration = Duration::from_mins(2);
/// How long after an accepted eviction the pod may still lack a deletion timestamp before the request is `Blocked`.
pub(crate) const NOT_DELETING_AFTER: Duration = Duration::from_secs(30);
/// How long finalizers may keep a pod after its grace period before the request is `Blocked`.
const FINALIZERS_AFTER: Duration = Duration::from_secs(10);
/// How long a DaemonSet pod's request waits for a NodeMaintenance to evict the pod before the request is `Blocked`.
pub(crate) const DAEMON_SET_POD_AFTER: Duration = Duration::from_secs(30);

/// What blocks the pod's eviction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Blocked {
    /// The condition's reason.
    pub reason: Reason,
    /// The condition's message.
    pub message: String,
    /// When the cause began.
    pub since: Timestamp,
}

/// The desired state of the condition `Blocked`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum BlockedUpdate {
    /// Leave the stored condition unchanged. A rejected eviction, for example, stays reported until the next attempt.
    Keep,
    /// Nothing blocks the eviction, so the condition must not be True.
    Clear,
    /// The condition is True, for this cause.
    Set(Blocked),
    /// The condition is True, with a reason that the active interceptor has made up.
    Copy(StoredCondition),
}

impl BlockedUpdate {
    /// Whether applying this update would change the stored condition.
    pub(crate) fn differs_from(&self, stored: Option<&StoredCondition>) -> bool {
        match (self, stored) {
            (Self::Keep, _) | (Self::Clear, None) => false,
            (Self::Clear, Some(_)) | (Self::Set(_) | Self::Copy(_), None) => true,
            (Self::Copy(reported), Some(stored)) => {
                reported.reason != stored.reason || reported.message != stored.message
            }
            (Self::Set(blocked), Some(stored)) => {
                blocked.reason.as_str() != stored.reason || blocked.message != stored.message
            }
        }
    }
}

/// The desired state of `Blocked`, and when the passing of time alone may change that state.
pub(crate) type TimedBlockedUpdate = (BlockedUpdate, Option<Timestamp>);

/// The condition `Blocked` for a terminating pod.
pub(crate) fn by_deletion(deletion: &PodDeletion, now: Timestamp) -> TimedBlockedUpdate {
    if let Some(node) = &deletion.unready_node {
        let blocked = Blocked {
            reason: Reason::NodeUnreachable,
            message: format!("The pod cannot finish terminating, because its node {node} is not ready."),
            since: deletion.ends_at.min(now),
        };
        return (BlockedUpdate::Set(blocked), None);
    }
    let (delay, reason, message) = if deletion.finalizers.is_empty() {
        let message = format!(
            "The pod's grace period ended at {}, and the kubelet has not finished terminating it.",
            deletion.ends_at
        );
        (STUCK_TERMINATING_AFTER, Reason::StuckTerminating, message)
    } else {
        let message = format!(
            "The pod's deletion is blocked by its finalizers: {}.",
            truncate_cause(&deletion.finalizers.join(", "))
        );
        (FINALIZERS_AFTER, Reason::Finalizers, message)
    };
    let since = deletion.ends_at;
    match since.checked_add(delay) {
        Ok(due) if due > now => (BlockedUpdate::Clear, Some(due)),
        _ => (
            BlockedUpdate::Set(Blocked {
                reason,
                message,
                since,
            }),
            None,
        ),
    }
}

/// Converts the active interceptor's condition `InterceptorBlocked` to `Blocked`.
pub(crate) fn by_interceptor(reported: &StoredCondition) -> BlockedUpdate {
    let reason = reason::of_interceptor(&reported.reason);
    let (message, since) = (truncate_cause(&reported.message).to_owned(), reported.since);
    match Reason::parse(reason) {
        Some(reason) => BlockedUpdate::Set(Blocked {
            reason,
            message,
            since,
        }),
        None => BlockedUpdate::Copy(StoredCondition {
            reason: reason.to_owned(),
            message,
            since,
        }),
    }
}

/// The condition `Blocked` for an interceptor that has missed its heartbeat deadline under `onFailure: Block`.
pub(crate) fn by_failed_interceptor(name: &str, since: Timestamp) -> BlockedUpdate {
    BlockedUpdate::Set(Blocked {
        reason: Reason::InterceptorSilent,
        message: format!(
            "Interceptor {name} has sent no heartbeat since {since}. The pod stays until the interceptor returns, because its \
             EvictionInterceptor has onFailure: Block."
        ),
        since,
    })
}

/// Reports `Blocked` if the active interceptor is overdue with its first heartbeat.
pub(crate) fn by_missing_heartbeat(active: &InterceptorState, now: Timestamp) -> TimedBlockedUpdate {
    let (None, None, Some(activated_at)) = (active.heartbeat_at, active.completed_at, active.activated_at)
    else {
        return (BlockedUpdate::Clear, None);
    };
    match activated_at.checked_add(UNRESPONSIVE_AFTER) {
        Ok(due) if due > now => (BlockedUpdate::Clear, Some(due)),
        _ => {
            let blocked = Blocked {
                reason: Reason::InterceptorSilent,
                message: format!(
                    "Interceptor {} has sent no heartbeat since its activation at {activated_at}.",
                    active.name
                ),
                since: activated_at,
            };
            (BlockedUpdate::Set(blocked), None)
        }
    }
}

/// The condition `Blocked` for a static pod or a DaemonSet pod, which this controller never evicts.
///
/// A DaemonSet pod that a NodeMaintenance can evict is reported only after [`DAEMON_SET_POD_AFTER`], because that eviction
/// usually comes soon. Such a pod is not reported once the active interceptor has sent a heartbeat, because the interceptor then
/// reports its own state.
pub(crate) fn by_exemption(
    exemption: EvictionExemption,
    active: &InterceptorState,
    now: Timestamp,
) -> TimedBlockedUpdate {
    let since = active.activated_at.unwrap_or(now);
    if exemption == EvictionExemption::DaemonSetPod {
        if active.heartbeat_at.is_some() {
            return (BlockedUpdate::Clear, None);
        }
        if let Ok(due) = since.checked_add(DAEMON_SET_POD_AFTER)
            && due > now
        {
            return (BlockedUpdate::Clear, Some(due));
        }
    }
    let reason = match exemption {
        EvictionExemption::StaticPod => Reason::StaticPod,
        EvictionExemption::DaemonSetPod | EvictionExemption::TolerantDaemonSetPod => Reason::DaemonSetPod,
    };
    let blocked = Blocked {
        reason,
        message: exemption.message().to_owned(),
        since,
    };
    (BlockedUpdate::Set(blocked), None)
}

/// The condition `Blocked` for a pod that is not terminating, although its eviction at `attempt` was accepted or has an unknown
/// result.
pub(crate) fn by_missing_deletion(
    attempt: Timestamp,
    stored: Option<&StoredCondition>,
    now: Timestamp,
) -> TimedBlockedUpdate {
    let before = stored.filter(|stored| stored.reason == Reason::NotDeleting.as_str());
    match attempt.checked_add(NOT_DELETING_AFTER) {
        // The pod's deletion is not overdue yet, so leave the stored condition as it is.
        Ok(due) if due > now => (BlockedUpdate::Keep, Some(due)),
        _ => {
            let blocked = Blocked {
                reason: Reason::NotDeleting,
                message: before.map_or_else(
                    || format!("The eviction was attempted at {attempt}, and the pod is not being deleted."),
                    |before| before.message.clone(),
                ),
                since: before.map_or(attempt, |before| before.since),
            };
            (BlockedUpdate::Set(blocked), None)
        }
    }
}

/// The condition `Blocked` for a request that was restored from a backup.
pub(crate) fn by_restore(now: Timestamp) -> BlockedUpdate {
    BlockedUpdate::Set(Blocked {
        reason: Reason::Restored,
        message: format!(
            "The request was restored from a backup. Delete it, or remove its annotation {RESTORED_ANNOTATION} to confirm it."
        ),
        since: now,
    })
}

/// The condition `Blocked` for a pod whose interceptors are unknown, as when an EvictionInterceptor cannot be evaluated.
pub(crate) fn by_rule(
    cause: &impl ToString,
    stored: Option<&StoredCondition>,
    now: Timestamp,
) -> BlockedUpdate {
    BlockedUpdate::Set(Blocked {
        reason: Reason::InterceptorRule,
        message: cause.to_string(),
        since: stored.map_or(now, |stored| stored.since),
    })
}

/// The condition `Blocked` for a pod that declares an interceptor in a way that cannot be parsed. Between `since` and
/// `until`, the eviction waits for a user to correct the declaration.
pub(crate) fn by_annotation(faults: &[String], since: Timestamp, until: Timestamp) -> BlockedUpdate {
    BlockedUpdate::Set(Blocked {
        reason: Reason::InterceptorAnnotation,
        message: format!(
            "Faulty {}. Correct it on the pod before {until:.0}. After that, the eviction continues \
             without that interceptor.",
            faults.join("; ")
        ),
        since,
    })
}
