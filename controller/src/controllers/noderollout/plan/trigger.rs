//! Finds out which nodes of a rollout are triggered, and when they may start. The *trigger* (`spec.trigger`) says whether a node
//! needs the rollout's action, such as a reboot.
//!
//! A node becomes a *member*, which the rollout will process, once an annotation on the Node records that the trigger is true.
//! Before the node starts, the Node is read from kube-apiserver and the trigger is evaluated again. After an action, a node has
//! to wait out a *backoff* before its next action.

use drydock_client::noderollout::{BlockedReason, NodeRollout};
use drydock_drain::rollout::{RolloutMember, RolloutNodeMetadata, RolloutPool, TriggerRecord};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::limits::StartObstacle;
use super::pass::{NeedsRead, PlannerPass};
use crate::controllers::noderollout::children::{name_of, uid_of};
use crate::controllers::noderollout::evaluator::TriggerEvaluation;
use crate::runtime::conditions::whole_seconds;

/// The most nodes of one rollout that a pass of the planner reads to evaluate the trigger. The limit is there so that a new
/// rollout of a large pool does not delay the nodes that are already in progress.
const READ_BATCH: usize = 256;

/// The results of the trigger on all nodes of a pool, except the skipped nodes.
#[derive(Debug, Default)]
pub(super) struct TriggerResults<'a> {
    /// The triggered nodes, each with the time since which it has been triggered. The time is `None` until the node's annotation
    /// is written.
    pub(super) triggered: Vec<(&'a str, Option<&'a Time>)>,
    /// The first node by name on which the trigger cannot be evaluated, and why.
    error: Option<(&'a str, &'a str)>,
}

/// Why a member does not start yet.
enum Delay {
    /// The trigger is not known to be true any more, or the node's annotation does not record it yet.
    Unconfirmed,
    ForSeconds(i32),
    Backoff(Timestamp),
}

pub(super) fn evaluation<'a>(
    pass: &PlannerPass<'a>,
    rollout: &NodeRollout,
    node: &Node,
) -> Result<&'a TriggerEvaluation, NeedsRead> {
    let mut all = pass.details(node)?.triggers.iter();
    all.find(|one| one.rollout == uid_of(rollout)).ok_or(NeedsRead)
}

/// Collects the trigger's results, and requests reads of the nodes that have changed. No node may start until all results are
/// known, since any of them could trip the rollout's circuit breaker (`spec.breaker`).
pub(super) fn collect_results<'a>(
    pass: &PlannerPass<'a>,
    pool: &RolloutPool<'a>,
) -> Result<TriggerResults<'a>, NeedsRead> {
    let (rollout, mut results, mut unread) = (pool.rollout, TriggerResults::default(), 0);
    if rollout.spec.trigger.is_none() {
        return Ok(results);
    }
    for node in pool.selected.iter().copied() {
        let Ok(TriggerEvaluation { result, record, .. }) = evaluation(pass, rollout, node) else {
            unread += 1;
            if unread == READ_BATCH {
                break;
            }
            continue;
        };
        let name = name_of(node);
        if *result == Ok(false) || rollout.spec.skipped_nodes.iter().any(|one| one == name) {
            continue;
        }
        if let Err(cause) = result {
            results.error = results.error.into_iter().chain([(name, cause.as_str())]).min();
        }
        if result.is_ok() || record.since.is_some() {
            results.triggered.push((name, record.since.as_ref()));
        }
    }
    if unread > 0 {
        pass.poll(1);
        return Err(NeedsRead);
    }
    Ok(results)
}

/// Why the trigger delays the member's start. A retry is never delayed, because a user has asked for it.
fn delay(pass: &PlannerPass<'_>, rollout: &NodeRollout, member: &RolloutMember<'_>) -> Option<Delay> {
    let trigger = rollout.spec.trigger.as_ref().filter(|_| member.entry.is_none())?;
    let known = member.node.and_then(|node| evaluation(pass, rollout, node).ok());
    let confirmed = known.filter(|one| one.result == Ok(true) && one.record.since.is_some());
    let Some(TriggerEvaluation { record, .. }) = confirmed else {
        return Some(Delay::Unconfirmed);
    };
    if let Some(end) = record.backoff_end().filter(|end| *end > pass.now) {
        pass.wake(Some(end));
        return Some(Delay::Backoff(end));
    }
    let seconds = trigger.for_seconds.unwrap_or_default();
    (!pass.has_passed(record.since.as_ref(), seconds)).then_some(Delay::ForSeconds(seconds))
}

/// Whether the trigger lets a waiting member start. True if the rollout has no trigger.
pub(super) fn is_due(pass: &PlannerPass<'_>, rollout: &NodeRollout, member: &RolloutMember<'_>) -> bool {
    delay(pass, rollout, member).is_none()
}

/// Why the trigger keeps nodes from starting: an evaluation error, `forSeconds` or a backoff.
pub(super) fn obstacle(
    pass: &PlannerPass<'_>,
    pool: &RolloutPool<'_>,
    results: &TriggerResults<'_>,
) -> Option<StartObstacle> {
    let error = results
        .error
        .map(|(name, cause)| format!("On node {name}, the trigger cannot be evaluated: {cause}."));
    let message = error.or_else(|| {
        let waiting = pool.members.iter().filter(|member| pool.is_waiting(member));
        let delayed = waiting.filter_map(|member| Some((member.name, delay(pass, pool.rollout, member)?)));
        match delayed.min_by_key(|(name, _)| *name)? {
            (_, Delay::Unconfirmed) => None,
            (name, Delay::ForSeconds(seconds)) => Some(format!(
                "Node {name} starts once its trigger has been true for {seconds} s."
            )),
            (name, Delay::Backoff(end)) => Some(format!(
                "Node {name} is triggered again, and is in backoff until {end}."
            )),
        }
    })?;
    Some((BlockedReason::Trigger, message.into()))
}

/// Whether the trigger is known to be false for the node.
pub(super) fn has_recovered(
    pass: &PlannerPass<'_>,
    rollout: &NodeRollout,
    node: &Node,
) -> Result<bool, NeedsRead> {
    Ok(evaluation(pass, rollout, node)?.result == Ok(false))
}

/// Updates the node's trigger annotation (a `TriggerRecord`) in `metadata`. Returns true if the node does not match the selector,
/// or its trigger is false.
///
/// `is_verified` says that the node has passed verification. The action is then counted for the backoff in the same patch that
/// annotates the node as done, so it is counted only once.
pub(super) fn update_trigger_record<'a>(
    pass: &PlannerPass<'_>,
    pool: &RolloutPool<'a>,
    node: &Node,
    is_verified: bool,
    metadata: &mut RolloutNodeMetadata<'a>,
) -> bool {
    let (rollout, now) = (pool.rollout, whole_seconds(pass.now));
    let is_selected = pool.selection.contains(node);
    if rollout.spec.trigger.is_none() {
        return !is_selected;
    }
    let uid = uid_of(rollout);
    let (old, is_true) = if is_selected {
        let mut known = pass
            .known_details(node)
            .into_iter()
            .flat_map(|details| &details.triggers);
        match known.find(|one| one.rollout == uid) {
            Some(one) => (one.record.clone(), one.result.as_ref().ok().copied()),
            None => (TriggerRecord::of(node, uid), None),
        }
    } else {
        (TriggerRecord::of(node, uid), Some(false))
    };
    let mut new = old.observed(is_true, &now);
    if is_verified && !metadata.finished.contains(uid) {
        new.finish(&now);
    }
    if new != old || new == TriggerRecord::default() {
        metadata.triggers.remove(uid);
        metadata
            .triggers
            .extend(new.to_annotation().map(|text| (uid, text.into())));
    }
    is_true == Some(false)
}
