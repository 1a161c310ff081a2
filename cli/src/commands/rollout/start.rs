//! `rollout start`: creates a NodeRollout, or updates the unfinished one of the same name. With `--wait` or `--exec`, the
//! command then follows the rollout.
//!
//! A rollout's trigger is a condition that a node must match to be drained. Its circuit breaker stops the rollout if too many
//! nodes match, or too many drains start within a period. Its gates are checks that must pass before a node's drain, or after the
//! node has returned to service. A gate examines the node, other objects, or Prometheus alerts.

use std::collections::BTreeSet;

use drydock_analysis::preflight::{ClusterFacts, protected_pods};
use drydock_client::noderollout::{
    Action, Gate, NodeRollout, NodeRolloutSpec, Timeouts, USES_EXEC_ANNOTATION,
};
use drydock_drain::plan::custom_entries;
use drydock_drain::rollout::{PostponedNodes, uses_exec};
use drydock_machinery::clock::Clock;
use drydock_machinery::rollout::{Gates, child_spec, immutable_options, mutable_options};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::change::update;
use super::create::create;
use super::exec::ExecRunner;
use super::follow::{RolloutGoal, follow};
use super::preview::Preview;
use super::{gates, waits};
use crate::args::{Format, StartFlags};
use crate::cluster::maintenance::{hashed_name, until};
use crate::cluster::rollouts::{job, own_nodes, postponed};
use crate::cluster::{predictions, read};
use crate::connection::api::{DryRun, Session, merged, optional, typed};
use crate::error::Error;
use crate::output::{print, print_as};
use crate::terminal::{note, printable, quoted};
use crate::views::protected;
use crate::views::rollout::progress::{RolloutProgress, RolloutState, describe};
use crate::wait::interrupt::interruptible;

pub(super) async fn run(session: &Session, flags: &StartFlags, clock: &dyn Clock) -> Result<(), Error> {
    let (name, given, output) = (name(flags)?, flags.given()?, flags.nodes.output);
    Gates::compile(&given.gates).map_err(|errors| Error::Usage(errors.to_string()))?;
    let nodes = read::nodes(session, &flags.nodes).await?;
    let facts = Box::pin(predictions::before_rollout(session, &nodes, &given, clock)).await;
    let (object, done) = start(session, flags, &name, &given, &nodes, facts.as_ref()).await?;
    let rollout: NodeRollout = typed(&object)?;
    if flags.exec.is_some() && session.dry_run == DryRun::None {
        record_exec(session, &rollout).await?;
    }
    let is_text = !print_as(output, &object)?;
    if is_text {
        print(&format!(
            "noderollout/{name} {done}{}\n",
            session.dry_run.suffix()
        ))?;
    }
    // Use the stored spec, since a repeated command need not give every option again.
    let facts = facts.map(|mut facts| {
        facts.spec = child_spec(&rollout.spec.template, "");
        facts
    });
    if let Some(facts) = &facts {
        waits::warn(facts, &rollout.spec);
    }
    let preview = Preview::new(&rollout, &nodes);
    for warning in preview.warnings() {
        note(&printable(&warning));
    }
    if let Some(job) = &rollout.spec.action.job {
        let is_skipped = |node: &Node| rollout.spec.skipped_nodes.contains(&node.name_any());
        let members: Vec<_> = nodes.iter().filter(|node| !is_skipped(node)).collect();
        for warning in Box::pin(job::warnings(session, job, &members)).await {
            note(&printable(&warning));
        }
    }
    let progress = RolloutProgress::of(&rollout);
    if matches!(progress.state, RolloutState::Stopped | RolloutState::Paused) {
        let explain = session.for_same_cluster(&format!("kubectl drydock explain nr/{name}"));
        note(&format!(
            "Its state is {}. See: {explain}",
            printable(&progress.display_state)
        ));
    }
    if session.dry_run != DryRun::None {
        let mut postponed = Box::pin(postponed(session, &rollout, &nodes, clock)).await;
        let now = session.cluster_time(clock);
        if let Some(facts) = &facts {
            postpone_protected(facts, &mut postponed, now);
        }
        let mut text = preview.render(&own_nodes(session).await, &postponed, now);
        text += &Box::pin(gates::states(session, &rollout.spec)).await;
        if is_text {
            return print(&text);
        }
        note(text.trim_end());
        return Ok(());
    }
    let (goal, timeout) = (RolloutGoal::Complete, flags.timeout);
    if let Some(command) = &flags.exec {
        let is_quiet = output.is_some_and(|format| format != Format::Wide);
        let mut runner = ExecRunner::new(session, &rollout, command, is_quiet, timeout, clock);
        let following = follow(session, &name, goal, timeout, output, Some(&mut runner), clock);
        let ended = interruptible(Box::pin(following)).await;
        return runner.finish(ended).await;
    }
    if flags.waits() {
        return follow(session, &name, goal, timeout, output, None, clock).await;
    }
    if is_text {
        let status = session.for_same_cluster(&format!(
            "kubectl drydock rollout status {} --watch",
            quoted(&name)
        ));
        note(&format!("To watch its progress:\n  {status}"));
    }
    Ok(())
}

/// Adds the nodes that have protected pods.
fn postpone_protected(facts: &ClusterFacts, postponed: &mut PostponedNodes, now: Timestamp) {
    for pod in protected_pods(facts) {
        if pod.has_wait_hook || pod.busy.is_some_and(|busy| busy.lasts(now)) {
            postponed.finishing.insert(pod.node);
        } else {
            postponed.protected.insert(pod.node);
        }
    }
}

/// Annotates the rollout as using `--exec`, so that only the command's success makes a node done.
async fn record_exec(session: &Session, rollout: &NodeRollout) -> Result<(), Error> {
    if !uses_exec(rollout) {
        let metadata = json!({"uid": rollout.metadata.uid, "annotations": {USES_EXEC_ANNOTATION: "true"}});
        let patch = json!({"metadata": metadata});
        session.patch::<NodeRollout>(&rollout.name_any(), &patch).await?;
    }
    Ok(())
}

/// Creates or updates the rollout. Returns it, and the words that tell the user what was done.
async fn start(
    session: &Session,
    flags: &StartFlags,
    name: &str,
    given: &NodeRolloutSpec,
    nodes: &[Node],
    facts: Option<&ClusterFacts>,
) -> Result<(Value, &'static str), Error> {
    let found: Option<NodeRollout> = session.find(None, name).await?;
    // The default breaker is added only when the rollout first gets a trigger, so a repeated command does not restore a removed
    // breaker.
    let is_running = |found: &&NodeRollout| RolloutProgress::of(found).state != RolloutState::Complete;
    let mut spec = given.clone();
    if found
        .as_ref()
        .filter(is_running)
        .is_none_or(|found| found.spec.trigger.is_none())
    {
        spec.breaker = flags.first_breaker();
    }
    Ok(match found {
        Some(found) if is_running(&&found) => {
            let patch =
                async |found: &NodeRollout| changes(name, &found.spec, &spec, flags.removes_breaker());
            let object = update(session, name, patch).await?;
            let is_same = typed::<NodeRollout>(&object)?.spec == found.spec;
            (
                object,
                if is_same {
                    "exists already"
                } else {
                    "exists already, and was updated"
                },
            )
        }
        // Refuse to restart a complete rollout when the command waits, because users repeat the command to resume a wait.
        Some(_) if flags.waits() => {
            let cancel = session.for_same_cluster(&format!("kubectl drydock rollout cancel {name} --wait"));
            return Err(Error::Refused(format!(
                "the rollout {name} is complete. To run it on its nodes again, choose another --name, or delete it with its record:\n  {cancel}"
            )));
        }
        _ if nodes.is_empty() && given.continuous != Some(true) => {
            return Err(Error::NotFound("the selector matches no node".to_owned()));
        }
        old => {
            check_min_ready(&spec)?;
            facts.map_or(Ok(()), |facts| protected::refuse(facts, nodes.len() > 1))?;
            let mut done = "created";
            if let Some(old) = &old {
                remove(session, old).await?;
                done = "created, replacing a completed rollout";
            }
            (Box::pin(create(session, name, spec)).await?, done)
        }
    })
}

/// The rollout's name. The default is a hash of the parsed selector and not of its text, so that a repeated command finds the
/// rollout even if the selector differs in details such as spaces.
pub(super) fn name(flags: &StartFlags) -> Result<String, Error> {
    match &flags.name {
        Some(name) => Ok(name.clone()),
        None => Ok(hashed_name(
            "rollout",
            &json!(flags.nodes.node_selector()?).to_string(),
        )),
    }
}

/// Deletes a complete rollout, and waits until it is gone.
async fn remove(session: &Session, old: &NodeRollout) -> Result<(), Error> {
    let name = old.name_any();
    optional(session.delete(old).await)?;
    until(
        session,
        &format!("the rollout {name} is still being deleted"),
        async || {
            let found = session.find::<NodeRollout>(None, &name).await?;
            Ok(found.is_none_or(|found| found.uid() != old.uid()))
        },
    )
    .await
}

/// Rejects a `--min-ready` that is not less than `--return-timeout`. The server checks this too, but cannot name the flags, and
/// never sees a client-side dry run.
fn check_min_ready(spec: &NodeRolloutSpec) -> Result<(), Error> {
    let limit = spec.timeouts.return_seconds.unwrap_or(Timeouts::RETURN_SECONDS);
    match spec.min_ready_seconds {
        Some(seconds @ 1..) if seconds >= limit => Err(Error::Refused(format!(
            "--min-ready ({seconds}s) must be less than --return-timeout ({limit}s), which includes it: raise --return-timeout"
        ))),
        _ => Ok(()),
    }
}

/// The merge patch that updates an existing rollout when the command is repeated. Options that are not given keep their stored
/// values, except the action and `--continuous`: those fall back to their defaults, and this fails if they then differ.
fn changes(
    name: &str,
    found: &NodeRolloutSpec,
    given: &NodeRolloutSpec,
    removes_breaker: bool,
) -> Result<Value, Error> {
    if let Some(difference) = difference(found, given)? {
        return Err(Error::Refused(format!(
            "the rollout {name} exists with {difference}, which cannot change: cancel it, or choose another name with --name"
        )));
    }
    let mut spec = given.clone();
    if !given.gates.is_empty() {
        // A new gate replaces the old gate of the same name. A new gate that examines the node also replaces the old gates that
        // examine the node and have the same `when`, except guards. (A guard is a gate that Drydock 0.11 and earlier
        // added.) All other gates stay, so that adding a gate for a change freeze does not drop a gate on alerts.
        let replaces = |new: &Gate, old: &Gate| {
            new.name == old.name
                || (new.is_on_node() && old.is_on_node() && new.when == old.when && !old.is_guard())
        };
        let is_kept = |old: &&Gate| given.gates.iter().all(|new| !replaces(new, old));
        spec.gates.extend(found.gates.iter().filter(is_kept).cloned());
    }
    if !given.skipped_nodes.is_empty() {
        let known: BTreeSet<&String> = found.skipped_nodes.iter().chain(&given.skipped_nodes).collect();
        spec.skipped_nodes = known.into_iter().cloned().collect();
    }
    let mut patch = json!(spec);
    if let Some(fields) = patch.as_object_mut() {
        fields.retain(|field, _| {
            !["nodeSelector", "template", "action", "continuous"].contains(&field.as_str())
        });
        let options = mutable_options(&given.template);
        if !options.is_empty() {
            fields.insert("template".to_owned(), options.into());
        }
        if removes_breaker {
            fields.insert("breaker".to_owned(), Value::Null);
        }
    }
    check_min_ready(&typed(merged(&json!(found), &patch)?)?)?;
    Ok(patch)
}

/// Describes the first immutable field in which the stored and the given spec differ, if any.
fn difference(found: &NodeRolloutSpec, given: &NodeRolloutSpec) -> Result<Option<String>, Error> {
    let reboots = |action: &Action| action.job.iter().any(|job| job.expect_reboot == Some(true));
    let template = typed(merged(&json!(found.template), &json!(given.template))?)?;
    let (mut old, mut new) = (
        child_spec(&immutable_options(&found.template), ""),
        child_spec(&immutable_options(&template), ""),
    );
    let is_same_plan = custom_entries(&old) == custom_entries(&new);
    old.drain_plan.clear();
    new.drain_plan.clear();
    Ok(if found.node_selector != given.node_selector {
        Some("a different node selector".to_owned())
    } else if describe(&found.action) != describe(&given.action)
        || reboots(&found.action) != reboots(&given.action)
    {
        Some(format!("a different action ({})", describe(&found.action)))
    } else if found.continuous.unwrap_or_default() != given.continuous.unwrap_or_default() {
        Some("a different value of --continuous".to_owned())
    } else {
        (!is_same_plan || old != new).then(|| "a different reason or different drain options".to_owned())
    })
}

#[cfg(test)]
mod tests {
    use drydock_client::noderollout::TRIGGER_GUARD;

    use super::*;

    #[test]
    fn a_repeated_command_keeps_the_guard_and_the_gates_that_it_does_not_name() {
        let on_node = |name: &str| json!({"name": name, "expression": "false"});
        let on_alerts = |name: &str| json!({"name": name, "prometheus": {"source": "main", "query": "up"}});
        let gates = [
            on_node("a"),
            on_alerts("b"),
            on_alerts("c"),
            on_node(TRIGGER_GUARD),
        ];
        let found = typed(json!({"gates": gates, "breaker": {"maxStarts": 1}})).unwrap();
        let given = typed(json!({"gates": [on_node("d"), on_alerts("c")]})).unwrap();
        let changed: NodeRolloutSpec =
            typed(merged(&json!(found), &changes("r", &found, &given, true).unwrap()).unwrap()).unwrap();
        let names: Vec<&str> = changed.gates.iter().map(|gate| gate.name.as_str()).collect();
        assert_eq!(names, ["d", "c", "b", TRIGGER_GUARD]);
        assert_eq!(changed.breaker, None);
    }

    #[test]
    fn a_repeated_command_changes_only_what_it_gives_and_nothing_immutable() {
        let gate = |name: &str, when: &str| json!({"name": name, "when": when, "expression": "true"});
        let found = typed(json!({
            "action": {"reboot": {}}, "template": {"reason": "kernel", "daemonSetPods": "Ignore"}, "maxUnavailable": 3,
            "gates": [gate("a", "Before"), gate("b", "After")], "skippedNodes": ["x"],
        }))
        .unwrap();
        let check = |given: Value| {
            let given = merged(&json!({"action": {"reboot": {}}}), &given).unwrap();
            changes("r", &found, &typed(given).unwrap(), false).map_err(|error| error.to_string())
        };
        assert_eq!(
            check(json!({"template": {"reason": "kernel"}})),
            Ok(json!({"timeouts": {}}))
        );
        assert_eq!(
            check(json!({"maxFailed": 1, "gates": [gate("c", "Before")], "skippedNodes": ["y"]})),
            Ok(
                json!({"timeouts": {}, "maxFailed": 1, "gates": [gate("c", "Before"), gate("b", "After")], "skippedNodes": ["x", "y"]})
            )
        );
        let options = json!({"unmanagedPods": "Evict", "emptyDirPods": "Block", "busyPodTimeoutSeconds": 0});
        assert_eq!(
            check(json!({"template": options})),
            Ok(json!({"timeouts": {}, "template": options}))
        );
        for (given, cause) in [
            (json!({"nodeSelector": {}}), "a different node selector"),
            (json!({"action": {"reboot": null}}), "a different action (reboot)"),
            (json!({"continuous": true}), "--continuous"),
            (json!({"minReadySeconds": 1800}), "raise --return-timeout"),
            (json!({"template": {"daemonSetPods": "Drain"}}), "drain options"),
            (
                json!({"template": {"drainPlan": [{"podType": "Default", "podPriority": 5}]}}),
                "drain options",
            ),
        ] {
            assert!(check(given).unwrap_err().contains(cause), "{cause}");
        }
    }
}
