//! Finds what blocks a pod's eviction. The main source is the `Blocked` condition of the pod's EvictionRequest (the *request*).
//! Without that condition, the NodeMaintenance's `status.blockers` are used, and then the state of the pod, its node and its
//! PDBs.

use drydock_client::evictionrequest::{
    BLOCKED, EvictionRequestStatus, IMPERATIVE_EVICTION, RESTORED_ANNOTATION,
};
use drydock_client::nodemaintenance::RESTORED;
use drydock_client::reason::Reason;
use drydock_drain::budgets::{self, EvictionHealth};
use drydock_drain::placement::is_node_ready;
use drydock_drain::pods::pod_fields;
use drydock_drain::text::hints::CONTROLLER_DOWN;
use drydock_drain::text::times::timestamp;
use jiff::Timestamp;
use serde::Serialize;

use super::hook_failure::blocked_since;
use super::{Facts, PodEvictionState, blocker, order};

/// What blocks a pod.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Blocked {
    /// The reason as one word, such as `Budget`.
    pub reason: String,
    /// Since when the pod has been blocked, if that is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// The cause as a sentence, with names and numbers.
    pub message: String,
}

/// What blocks the pod; `None` if no blocker is known.
pub(super) fn blocked(facts: &Facts<'_>, state: PodEvictionState) -> Option<Blocked> {
    // The statuses lag behind the pod's deletion, and stay as they are while the controller is down.
    let is_current = |reason: &str| state != PodEvictionState::Terminating || !is_before_deletion(reason);
    let reported = reported_by_maintenance(facts).filter(|one| is_current(&one.reason));
    if matches!(state, PodEvictionState::Evicted | PodEvictionState::Canceled) {
        // Keep the maintenance's blocker if the pod still runs: such a pod can block a drain although its request has finished.
        return reported.filter(|_| facts.pod.is_some_and(|pod| !pod_fields::is_terminal(pod)));
    }
    let status = facts.request.and_then(|request| request.status.as_ref());
    let is_wanted = facts.request.is_some() || facts.draining().next().is_some();
    // If no controller is running, report that first: the statuses that it wrote last may no longer be true.
    if is_wanted
        && !matches!(state, PodEvictionState::Terminating | PodEvictionState::LeftAlone)
        && let Some(why) = facts.controller_down
    {
        return Some(found(CONTROLLER_DOWN, None, why));
    }
    if is_restored(facts) {
        let message = "The pod's EvictionRequest was restored from a backup, and nobody has confirmed that the pod \
            should still be evicted.";
        return Some(found(RESTORED, None, message));
    }
    // Prefer the maintenance's `ComesBack` or `RequestObstructed` to the request's condition, which never has those reasons.
    if let Some(Reason::ComesBack | Reason::RequestObstructed) =
        reported.as_ref().and_then(|one| Reason::parse(&one.reason))
    {
        return reported;
    }
    if let Some(condition) = status.and_then(|status| {
        let mut conditions = status.conditions.iter();
        conditions.find(|one| one.type_ == BLOCKED && (one.status != "True" || is_current(&one.reason)))
    }) {
        return (condition.status == "True").then(|| Blocked {
            reason: condition.reason.clone(),
            since: status.map(|status| blocked_since(status, condition)),
            message: condition.message.clone(),
        });
    }
    reported.or_else(|| match state {
        PodEvictionState::LeftAlone => {
            order::stays(facts).map(|(reason, message)| found(reason, None, message))
        }
        // Work out here whether the pod is protected, or the drain waits for it to finish its work. A maintenance's status lists
        // only its oldest blockers, so it may omit this pod.
        PodEvictionState::NotRequested => order::unreported_protection(facts)
            .or_else(|| order::wait(facts).map(|wait| (wait.reason(), wait.describe())))
            .map(|(reason, message)| found(reason.as_str(), None, &message)),
        PodEvictionState::Terminating => terminating(facts),
        PodEvictionState::Evicting => eviction_rejection(facts, status?),
        _ => None,
    })
}

/// Whether the reason keeps a pod from being evicted, and so says nothing about a pod that is terminating.
fn is_before_deletion(reason: &str) -> bool {
    use Reason::{EvictionFailed, HookFailed, HookJobPending, HookSlot, NotDeleting, Throttled, Webhook};
    use Reason::{ReplacementNotReady, ReplacementUnschedulable};
    Reason::is_by_budget(reason)
        || matches!(
            Reason::parse(reason),
            Some(
                Webhook
                    | Throttled
                    | EvictionFailed
                    | NotDeleting
                    | HookSlot
                    | HookJobPending
                    | HookFailed
                    | ReplacementNotReady
                    | ReplacementUnschedulable
            )
        )
}

/// Whether the request was restored from a backup, and is still unconfirmed. The status of such a request may be as old as the
/// backup.
///
/// Here the request counts as confirmed if a maintenance drains the pod's node, and does not report the blocker `Restored` for
/// that node. The controller is stricter: a maintenance must also be among the request's requesters.
fn is_restored(facts: &Facts<'_>) -> bool {
    let node = facts.pod.map(pod_fields::node);
    let mut annotations = facts.request.iter().flat_map(|one| &one.metadata.annotations);
    annotations.any(|all| all.contains_key(RESTORED_ANNOTATION))
        && facts.draining().all(|maintenance| {
            let mut blockers = maintenance.status.iter().flat_map(|status| &status.blockers);
            blockers.any(|one| one.reason == RESTORED && Some(one.node.as_str()) == node)
        })
}

/// The blocker that a NodeMaintenance reports for the pod or for its node.
fn reported_by_maintenance(facts: &Facts<'_>) -> Option<Blocked> {
    let (_, blocker) = blocker(facts)?;
    if !blocker.pod.is_empty() && blocker.pod != pod_fields::name(facts.pod?) {
        let message = format!(
            "Drydock needs the pod {}/{}, and this pod stays on the node as long as that pod does.",
            blocker.namespace, blocker.pod
        );
        return Some(found(&blocker.reason, None, &message));
    }
    Some(found(
        &blocker.reason,
        timestamp(blocker.since.as_ref()),
        &blocker.message,
    ))
}

fn found(reason: &str, since: Option<Timestamp>, message: &str) -> Blocked {
    Blocked {
        reason: reason.to_owned(),
        since,
        message: message.to_owned(),
    }
}

/// Why a terminating pod still exists after its grace period.
fn terminating(facts: &Facts<'_>) -> Option<Blocked> {
    let pod = facts.pod?;
    // The deletion timestamp is the end of the grace period.
    let deadline = timestamp(pod.metadata.deletion_timestamp.as_ref())?;
    if deadline > facts.now {
        return None;
    }
    if let Some(node) = facts.node.filter(|node| !is_node_ready(node)) {
        let name = node.metadata.name.as_deref().unwrap_or_default();
        let message = format!(
            "The pod is terminating, but its node {name} is not ready, so the kubelet cannot confirm that the \
                pod has stopped."
        );
        return Some(found(Reason::NodeUnreachable.as_str(), Some(deadline), &message));
    }
    let finalizers = pod.metadata.finalizers.as_deref().unwrap_or_default();
    (!finalizers.is_empty()).then(|| {
        let message = format!(
            "The pod is terminating, but these finalizers block its deletion: {}.",
            finalizers.join(", ")
        );
        found(Reason::Finalizers.as_str(), Some(deadline), &message)
    })
}

/// Why the eviction API rejects the pod's eviction; `None` if no attempt has failed.
fn eviction_rejection(facts: &Facts<'_>, status: &EvictionRequestStatus) -> Option<Blocked> {
    let attempts = status.pod_eviction_status.as_ref()?.failed_api_eviction_counter;
    if attempts == 0 {
        return None;
    }
    let mut reports = status.interceptors.iter();
    let report = reports.find(|report| report.name == IMPERATIVE_EVICTION);
    let since = report.and_then(|report| timestamp(report.activation_time.as_ref()));
    let message = report.map_or("", |report| &report.message);
    by_budgets(facts, since).or_else(|| Some(found(Reason::EvictionFailed.as_str(), since, message)))
}

/// Attributes a rejected eviction to the pod's PDBs; `None` if no PDB selects the pod.
pub(super) fn by_budgets(facts: &Facts<'_>, since: Option<Timestamp>) -> Option<Blocked> {
    let budgets = budgets::of_pod(facts.pod?, facts.budgets);
    if budgets.is_empty() {
        return None;
    }
    let reason = budgets::rejection(EvictionHealth::Ready, &budgets).unwrap_or(Reason::Budget);
    Some(found(reason.as_str(), since, &budgets::describe_all(&budgets)))
}
