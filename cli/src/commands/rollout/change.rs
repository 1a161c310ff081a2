//! `rollout pause`, `resume`, `retry`, `skip` and `cancel`.
//!
//! Each changes or deletes a NodeRollout, which drains nodes a few at a time and runs an action on each. A rollout can have a
//! trigger: a condition that a node must match to be drained. It can also have a circuit breaker (`spec.breaker`), which stops
//! the rollout if too many nodes match the trigger, or too many drains start within a period.

use std::collections::{BTreeMap, BTreeSet};

use drydock_analysis::node_state;
use drydock_client::noderollout::{ActionResult, NodeRollout, Phase, Retry};
use drydock_drain::nodes::NodeSelection;
use drydock_drain::rollout::{RolloutNodeMetadata, entries, is_retried, uses_exec};
use drydock_drain::text::times::timestamp;
use drydock_machinery::clock::Clock;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::follow::{RolloutGoal, follow};
use crate::args::{RolloutTarget, WaitFlags, node_name};
use crate::cluster::read;
use crate::cluster::rollouts::{record, strip_kind_prefix};
use crate::connection::api::{Session, typed};
use crate::connection::concurrent::try_each;
use crate::error::Error;
use crate::output::{abridged, print_as_or};
use crate::terminal::{note, printable, quoted};
use crate::views::rollout::progress::{RolloutProgress, RolloutState};

/// How many times a patch is retried after a conflict. Each status update by the controller can cause one.
const TRIES: usize = 10;

/// Patches the rollout's spec with what `changes` returns for the current rollout, and returns the patched rollout.
pub(super) async fn update(
    session: &Session,
    name: &str,
    changes: impl AsyncFn(&NodeRollout) -> Result<Value, Error>,
) -> Result<Value, Error> {
    let mut tries = 0;
    loop {
        let rollout: NodeRollout = session.get(None, name).await?;
        match RolloutProgress::of(&rollout).state {
            RolloutState::Complete => return Err(Error::Refused(format!("the rollout {name} is complete"))),
            RolloutState::Canceling => {
                return Err(Error::Refused(format!("the rollout {name} is being canceled")));
            }
            _ => {}
        }
        let spec = changes(&rollout).await?;
        // A merge patch replaces a whole list. So a patch with a list requires the resourceVersion, or it could drop an entry that
        // somebody else has just added.
        let has_list = spec
            .as_object()
            .into_iter()
            .flatten()
            .any(|(_, value)| value.is_array());
        let metadata = if has_list {
            json!({"resourceVersion": rollout.metadata.resource_version})
        } else {
            json!({"uid": rollout.metadata.uid})
        };
        match session
            .patch::<NodeRollout>(name, &json!({"metadata": metadata, "spec": spec}))
            .await
        {
            Err(Error::Conflict(_)) if tries < TRIES => tries += 1,
            result => return result,
        }
    }
}

fn report(target: &RolloutTarget, object: &Value, done: &str) -> Result<(), Error> {
    print_as_or(target.output, object, || {
        format!("noderollout/{} {done}\n", strip_kind_prefix(&target.name))
    })
}

/// Prints the result of a change that may let the rollout start more nodes. Also prints [`exec_reminder`], if it applies.
fn report_change(target: &RolloutTarget, object: &Value, done: &str) -> Result<(), Error> {
    report(target, object, done)?;
    if let Some(reminder) = exec_reminder(&typed(object)?) {
        note(reminder);
    }
    Ok(())
}

/// The reminder that `rollout start --exec` must be running, if the rollout uses `--exec` and is not paused.
fn exec_reminder(rollout: &NodeRollout) -> Option<&'static str> {
    (uses_exec(rollout) && rollout.spec.paused != Some(true)).then_some(
        "If rollout start --exec is no longer running, run it again. Drained nodes wait for its command until --action-timeout.",
    )
}

pub(super) async fn pause(session: &Session, target: &RolloutTarget) -> Result<(), Error> {
    let object = update(session, strip_kind_prefix(&target.name), async |_| {
        Ok(json!({"paused": true}))
    })
    .await?;
    report(target, &object, "paused")
}

pub(super) async fn resume(
    session: &Session,
    target: &RolloutTarget,
    clock: &dyn Clock,
) -> Result<(), Error> {
    let changes = async |rollout: &NodeRollout| Ok(resumption(rollout, session.cluster_time(clock)));
    let object = update(session, strip_kind_prefix(&target.name), changes).await?;
    let done = if trip_time(&typed(&object)?).is_some() {
        "resumed, and its breaker was reset"
    } else {
        "resumed"
    };
    report_change(target, &object, done)
}

/// When the breaker tripped, if it has.
fn trip_time(rollout: &NodeRollout) -> Option<Timestamp> {
    timestamp(rollout.status.as_ref()?.breaker.as_ref()?.trip_time.as_ref())
}

/// The spec patch of `rollout resume`. It resets the breaker only if the breaker has tripped. A user who merely ends a pause has
/// not approved draining more nodes than the breaker allows.
fn resumption(rollout: &NodeRollout, now: Timestamp) -> Value {
    match trip_time(rollout) {
        // Never set the reset time before the trip time, which comes from the controller's clock and may be ahead of `now`.
        Some(tripped) => json!({"paused": false, "breaker": {"resetTime": Time(now.max(tripped))}}),
        None => json!({"paused": false}),
    }
}

pub(super) async fn retry(session: &Session, target: &RolloutTarget, nodes: &[String]) -> Result<(), Error> {
    let changes = async |rollout: &NodeRollout| Ok(json!({"retries": retries(rollout, nodes)?}));
    report_change(
        target,
        &update(session, strip_kind_prefix(&target.name), changes).await?,
        "retried",
    )
}

/// The new `spec.retries`: the named failed nodes (all failed nodes if none is named), plus earlier retries that have not started
/// yet or are still running.
fn retries(rollout: &NodeRollout, words: &[String]) -> Result<Vec<Retry>, Error> {
    let progress = RolloutProgress::of(rollout);
    let failed: BTreeMap<&str, _> = progress
        .in_phase(Phase::Failed)
        .map(|node| (node.name.as_str(), node))
        .collect();
    let named: BTreeSet<&str> = words.iter().map(|word| node_name(word)).collect();
    if let Some(name) = named.iter().find(|name| !failed.contains_key(*name)) {
        return Err(Error::Refused(format!(
            "{name} is not a failed node of {}",
            progress.name
        )));
    }
    if failed.is_empty() {
        return Err(Error::Refused(format!("no node of {} has failed", progress.name)));
    }
    let wanted = failed
        .into_iter()
        .filter(|(name, node)| named.is_empty() || named.contains(name) || is_retried(rollout, node));
    let wanted = wanted.map(|(_, node)| Retry {
        name: node.name.clone(),
        start_time: node.start_time.clone(),
    });
    // Keep the retries that are running. If the rollout is canceled, the controller looks here for the nodes that have
    // failed before, and leaves those nodes cordoned.
    let running: BTreeSet<&str> = [Phase::Draining, Phase::Acting, Phase::Verifying]
        .into_iter()
        .flat_map(|phase| progress.in_phase(phase))
        .map(|node| node.name.as_str())
        .collect();
    let earlier = rollout.spec.retries.iter();
    Ok(wanted
        .chain(
            earlier
                .filter(|retry| running.contains(retry.name.as_str()))
                .cloned(),
        )
        .collect())
}

pub(super) async fn skip(session: &Session, target: &RolloutTarget, words: &[String]) -> Result<(), Error> {
    let name = strip_kind_prefix(&target.name);
    let names = || words.iter().map(|word| node_name(word));
    let old: NodeRollout = session.get(None, name).await?;
    let before = RolloutProgress::of(&old);
    let changes = async |rollout: &NodeRollout| {
        try_each(names(), |node| check_skippable(session, rollout, node)).await?;
        let mut all = BTreeSet::from_iter(rollout.spec.skipped_nodes.clone());
        all.extend(names().map(str::to_owned));
        Ok(json!({"skippedNodes": all}))
    };
    let object = update(session, name, changes).await?;
    report_change(
        target,
        &object,
        &format!("skips {}", printable(&names().collect::<Vec<_>>().join(", "))),
    )?;
    if old.spec.continuous == Some(true) {
        let patch = json!({"spec": {"skippedNodes": old.spec.skipped_nodes}}).to_string();
        let undo = format!(
            "kubectl patch noderollouts.coordination.k8s.io {name} --type=merge -p {}",
            quoted(&patch)
        );
        note(&format!(
            "A continuous rollout never processes a skipped node again. To undo this skip:\n  {}",
            session.for_same_cluster(&undo)
        ));
    }
    note_cordoned(session, &before, |node| names().any(|name| name == node)).await;
    Ok(())
}

async fn check_skippable(session: &Session, rollout: &NodeRollout, node: &str) -> Result<(), Error> {
    match entries(rollout).iter().find(|one| one.name == node) {
        Some(one) if one.phase == Phase::Failed => return Ok(()),
        Some(one) => {
            return Err(Error::Refused(format!(
                "{node} is {}: only pending and failed nodes can be skipped",
                one.phase
            )));
        }
        None => {}
    }
    let found = read::node(session, node).await?;
    if rollout.spec.continuous != Some(true)
        && RolloutNodeMetadata::is_done(&found, &rollout.uid().unwrap_or_default())
    {
        return Err(Error::Refused(format!(
            "{node} is Done: only pending and failed nodes can be skipped"
        )));
    }
    // A continuous rollout may skip a node that its selector does not match yet, because the node may match later.
    if rollout.spec.continuous == Some(true)
        || NodeSelection::of(rollout.spec.node_selector.as_ref()).contains(&found)
    {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "{} does not select {node}",
        rollout.name_any()
    )))
}

pub(super) async fn cancel(
    session: &Session,
    target: &RolloutTarget,
    wait: WaitFlags,
    clock: &dyn Clock,
) -> Result<(), Error> {
    let name = strip_kind_prefix(&target.name);
    let rollout: NodeRollout = session.get(None, name).await?;
    // The record is deleted with the rollout.
    let record = record(session, &rollout).await;
    note(&record.heading());
    for line in record.loose_ends() {
        note(&line);
    }
    session.delete(&rollout).await?;
    report(target, &json!(rollout), "canceled")?;
    let progress = RolloutProgress::of(&rollout);
    note_cordoned(session, &progress, |_| true).await;
    let acting: Vec<String> = progress
        .in_phase(Phase::Acting)
        .map(|node| node.name.clone())
        .collect();
    if rollout.spec.action.external.is_some() && !uses_exec(&rollout) {
        for node in progress.in_phase(Phase::Acting) {
            let complete = format!("kubectl drydock complete nm/{}", node.maintenance);
            note(&format!(
                "The rollout waits for the work on {}, and leaves the node cordoned if the wait times out. If nobody is \
                 working on the node:\n  {}",
                node.name,
                session.for_same_cluster(&complete)
            ));
        }
    } else if !acting.is_empty() {
        let explain = session.for_same_cluster(&format!("kubectl drydock explain nr/{name}"));
        note(&format!(
            "An action that has not begun is withdrawn, and one that has begun runs to its end. The rollout waits for that on {}. \
             See: {explain}",
            abridged(&acting)
        ));
    }
    if wait.wait {
        return follow(
            session,
            name,
            RolloutGoal::Gone,
            wait.timeout,
            target.output,
            None,
            clock,
        )
        .await;
    }
    Ok(())
}

/// Tells the user which failed nodes stay cordoned, and how to return them to service. `is_included` selects the nodes to
/// consider.
async fn note_cordoned(session: &Session, progress: &RolloutProgress, is_included: impl Fn(&str) -> bool) {
    for failed in progress
        .in_phase(Phase::Failed)
        .filter(|node| is_included(&node.name))
    {
        if !failed.job.is_empty() && failed.action_result == Some(ActionResult::TimedOut) {
            let status =
                session.for_same_cluster(&format!("kubectl drydock rollout status {}", progress.name));
            note(&format!(
                "If the Job on {} is still working, the rollout waits for its end. See: {status}",
                failed.name
            ));
        }
        let node = read::node(session, &failed.name).await;
        if node.is_ok_and(|node| node_state::recorded_maintenances(&node).contains(&failed.maintenance)) {
            let complete =
                session.for_same_cluster(&format!("kubectl drydock complete nm/{}", failed.maintenance));
            note(&format!(
                "{} stays cordoned. Once it is fit to run pods, return it to service:\n  {complete}",
                failed.name
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_running_rollout_that_uses_exec_reminds_of_it() {
        let key = drydock_client::noderollout::USES_EXEC_ANNOTATION;
        for (key, paused, reminds) in [(key, false, true), (key, true, false), ("other", false, false)] {
            let spec = json!({"action": {"external": {}}, "paused": paused});
            let rollout = typed(json!({"metadata": {"annotations": {key: "true"}}, "spec": spec})).unwrap();
            assert_eq!(exec_reminder(&rollout).is_some(), reminds, "{key} {paused}");
        }
    }

    #[test]
    fn resuming_resets_a_tripped_breaker_to_no_earlier_than_its_trip() {
        let at = |minute: u8| format!("2026-01-01T00:0{minute}:00Z");
        for (tripped, reset) in [(None, None), (Some(1), Some(5)), (Some(7), Some(7))] {
            let status = json!({"breaker": {"tripTime": tripped.map(at)}});
            let rollout = typed(json!({"spec": {"breaker": {"maxStarts": 1}}, "status": status})).unwrap();
            let patch = resumption(&rollout, at(5).parse().unwrap());
            assert_eq!(patch["breaker"]["resetTime"], json!(reset.map(at)));
            assert_eq!(patch["paused"], false);
        }
    }

    #[test]
    fn a_retry_names_the_failed_attempt_and_keeps_those_that_have_yet_to_start() {
        let (old, new) = ("2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z");
        let node = |name: &str, phase: &str| json!({"name": name, "phase": phase, "startTime": new});
        let rollout = typed(json!({
            "spec": {"retries": [{"name": "a", "startTime": old}, {"name": "b", "startTime": new}]},
            "status": {"nodes": [node("a", "Failed"), node("b", "Failed"), node("c", "Failed"), node("d", "Acting")]},
        }))
        .unwrap();
        let of = |names: &[&str]| {
            names
                .iter()
                .map(|name| json!({"name": name, "startTime": new}))
                .collect::<Value>()
        };
        assert_eq!(
            json!(retries(&rollout, &["node/c".to_owned()]).unwrap()),
            of(&["b", "c"])
        );
        assert_eq!(json!(retries(&rollout, &[]).unwrap()), of(&["a", "b", "c"]));
        assert!(retries(&rollout, &["d".to_owned()]).is_err());
        assert!(retries(&NodeRollout::default(), &[]).is_err());
    }

    #[test]
    fn a_retry_keeps_the_earlier_retries_of_unfinished_nodes() {
        let (old, new) = ("2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z");
        let node = |name: &str, phase: &str| json!({"name": name, "phase": phase, "startTime": new});
        let retry = |name: &str, time: &str| json!({"name": name, "startTime": time});
        let rollout = typed(json!({
            "spec": {"retries": [retry("done", old), retry("draining", old), retry("acting", old)]},
            "status": {"nodes": [node("acting", "Acting"), node("draining", "Draining"), node("failed", "Failed")]},
        }))
        .unwrap();
        assert_eq!(
            json!(retries(&rollout, &[]).unwrap()),
            json!([retry("failed", new), retry("draining", old), retry("acting", old)])
        );
    }
}
