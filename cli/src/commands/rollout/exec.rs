//! `rollout start --exec`: runs a local command for each node that a NodeRollout has drained, at most once per attempt.
//!
//! The rollout creates one NodeMaintenance for each attempt on a node. Before this process starts the command, it reserves that
//! maintenance by annotating it with a conditional write. The process later records the command's outcome in an annotation of the
//! same maintenance. No other process takes over a reservation if this process dies. The node then stays cordoned, and fails when
//! the rollout's action times out, unless a person records the command's success.

use std::collections::{BTreeMap, BTreeSet};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use drydock_client::nodemaintenance::{NodeMaintenance, Stage};
use drydock_client::noderollout::{
    EXEC_ANNOTATION, EXEC_SUCCEEDED, FAILED_ANNOTATION, NodeReason, NodeRollout, Phase, RolloutNode,
    UID_LABEL, Until,
};
use drydock_drain::nodes::reboots::userspace_boot_id;
use drydock_drain::rollout::{entries, until};
use drydock_machinery::clock::Clock;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::cluster::maintenance::has_ended;
use crate::connection::api::{Session, optional};
use crate::error::Error;
use crate::follow::{DrainGoal, observe};
use crate::terminal::note;
use crate::views::rollout::advice::report_success;
use crate::wait::interrupt::interruptible;
use crate::wait::{Poller, REPEAT};

const INTERVAL: Duration = Duration::from_millis(200);

/// Runs the command for the nodes of one rollout.
pub(super) struct ExecRunner<'a> {
    session: &'a Session,
    clock: &'a dyn Clock,
    command: &'a str,
    rollout: &'a NodeRollout,
    /// Whether `-o` reserves standard output for objects, so that the command's output goes to standard error.
    is_quiet: bool,
    /// This process's value of [`EXEC_ANNOTATION`]. It is unique, so the process recognises its own write even if the response was
    /// lost.
    process_token: String,
    /// The commands whose outcome is not recorded yet, by node.
    runs: BTreeMap<String, CommandRun>,
    /// The UIDs of the maintenances for which this process has already tried to start the command, or has decided not to.
    handled: BTreeSet<String>,
    /// From then on, the write of an outcome is tried only once.
    deadline: Option<Instant>,
}

struct CommandRun {
    maintenance: NodeMaintenance,
    process: Option<Child>,
    failure: Option<String>,
}

/// What to do about the maintenance of a node in the phase `Acting`, in which the drained node waits for its action.
#[derive(Debug, PartialEq, Eq)]
enum ExecStep {
    Reserve,
    Start,
    /// Another process has started the command, and has recorded no outcome.
    StartedElsewhere,
    Nothing,
}

fn next_step(rollout: &NodeRollout, maintenance: &NodeMaintenance, process_token: &str) -> ExecStep {
    let annotations = maintenance.annotations();
    if maintenance.labels().get(UID_LABEL) != rollout.metadata.uid.as_ref()
        || has_ended(maintenance)
        || annotations.contains_key(FAILED_ANNOTATION)
    {
        return ExecStep::Nothing;
    }
    match annotations.get(EXEC_ANNOTATION).map(String::as_str) {
        None => ExecStep::Reserve,
        Some(EXEC_SUCCEEDED) => ExecStep::Nothing,
        Some(found) if found == process_token => ExecStep::Start,
        Some(_) => ExecStep::StartedElsewhere,
    }
}

fn acting(rollout: &NodeRollout) -> impl Iterator<Item = &RolloutNode> {
    let nodes = entries(rollout).iter();
    nodes.filter(|node| node.phase == Phase::Acting && !node.maintenance.is_empty())
}

/// The merge patch that records the command's outcome. Success also completes the maintenance, but only if the rollout still
/// waits for the maintenance to be completed: a node that has failed meanwhile stays cordoned.
fn outcome(rollout: Option<&NodeRollout>, maintenance: &NodeMaintenance, failure: Option<&str>) -> Value {
    let (key, value) = failure.map_or((EXEC_ANNOTATION, EXEC_SUCCEEDED), |why| (FAILED_ANNOTATION, why));
    let metadata = json!({"uid": maintenance.metadata.uid, "annotations": {key: value}});
    let waits = |rollout: &NodeRollout| {
        until(rollout) == Some(Until::Completed)
            && acting(rollout).any(|node| node.maintenance == maintenance.name_any())
    };
    if failure.is_none() && rollout.is_some_and(waits) {
        json!({"metadata": metadata, "spec": {"stage": Stage::Complete}})
    } else {
        json!({"metadata": metadata})
    }
}

impl<'a> ExecRunner<'a> {
    /// `timeout` is the value of `--timeout`, where zero means none.
    pub(super) fn new(
        session: &'a Session,
        rollout: &'a NodeRollout,
        command: &'a str,
        is_quiet: bool,
        timeout: Duration,
        clock: &'a dyn Clock,
    ) -> Self {
        Self {
            session,
            clock,
            command,
            rollout,
            is_quiet,
            process_token: format!("started {}", uuid::Uuid::new_v4()),
            runs: BTreeMap::new(),
            handled: BTreeSet::new(),
            deadline: Instant::now().checked_add(timeout).filter(|_| !timeout.is_zero()),
        }
    }

    /// Records the outcomes of the commands that have exited, and starts the command for each newly drained node.
    pub(super) async fn step(&mut self, rollout: &NodeRollout) -> Result<(), Error> {
        self.record().await?;
        if rollout.uid() != self.rollout.uid() || rollout.metadata.deletion_timestamp.is_some() {
            return Ok(());
        }
        // With another reason, the node waits for the control plane or for Drydock's store.
        for node in acting(rollout).filter(|node| node.reason == NodeReason::Action.as_str()) {
            // Skip a node whose command is still running: a retry must wait for the command of the attempt that timed out.
            if !self.runs.contains_key(&node.name) && !self.handled.contains(&node.maintenance_uid) {
                self.start(node).await?;
            }
        }
        Ok(())
    }

    /// Whether the rollout knows the node's current boot ID, if it waits for a reboot. It would otherwise take somebody else's
    /// reboot for the command's.
    async fn is_boot_known(&self, entry: &RolloutNode) -> Result<bool, Error> {
        if until(self.rollout) != Some(Until::Rebooted) {
            return Ok(true);
        }
        let node = self.session.find::<Node>(None, &entry.name).await?;
        Ok(node.is_some_and(|node| userspace_boot_id(&node) == entry.boot_id))
    }

    async fn start(&mut self, node: &RolloutNode) -> Result<(), Error> {
        let Some((maintenance, snapshot)) = observe(self.session, &node.maintenance, self.clock).await?
        else {
            return Ok(());
        };
        // Like `drain --wait`, check the maintenance's `Drained` condition against the actual node and pods, because the
        // condition can be stale.
        if maintenance.metadata.uid.as_ref() != Some(&node.maintenance_uid)
            || !DrainGoal::Drained
                .is_reached(&maintenance, &snapshot)
                .unwrap_or(false)
        {
            return Ok(());
        }
        match next_step(self.rollout, &maintenance, &self.process_token) {
            ExecStep::Nothing => {
                self.handled.insert(node.maintenance_uid.clone());
                return Ok(());
            }
            ExecStep::StartedElsewhere => {
                note(&format!(
                    "Another process has started the command for {}, so it is not repeated. If that process is gone, the node \
                     fails when its action times out. If you know that the command has succeeded:\n  {}",
                    node.name,
                    self.session.for_same_cluster(&report_success(node))
                ));
                self.handled.insert(node.maintenance_uid.clone());
                return Ok(());
            }
            ExecStep::Reserve if !self.is_boot_known(node).await? => return Ok(()),
            ExecStep::Reserve => {
                let patch = json!({"metadata": {
                    "resourceVersion": maintenance.metadata.resource_version,
                    "annotations": {EXEC_ANNOTATION: self.process_token},
                }});
                match self
                    .session
                    .patch::<NodeMaintenance>(&node.maintenance, &patch)
                    .await
                {
                    Err(Error::Conflict(_) | Error::NotFound(_)) => return Ok(()),
                    reserved => reserved?,
                };
            }
            ExecStep::Start => {}
        }
        self.handled.insert(node.maintenance_uid.clone());
        note(&format!("Running the command for {}.", node.name));
        let (process, failure) = match self.spawn(&node.name) {
            Ok(process) => (Some(process), None),
            Err(error) => (None, Some(format!("the command could not be started: {error}."))),
        };
        self.runs.insert(
            node.name.clone(),
            CommandRun {
                maintenance,
                process,
                failure,
            },
        );
        Ok(())
    }

    /// Starts the command. The child stays in the terminal's process group, so that ssh and sudo can prompt.
    fn spawn(&self, node: &str) -> std::io::Result<Child> {
        Command::new("sh")
            .args(["-c", self.command])
            .env("NODE", node)
            .env("DRYDOCK_ROLLOUT", self.rollout.name_any())
            .stdin(Stdio::null())
            .stdout(if self.is_quiet {
                std::io::stderr().into()
            } else {
                Stdio::inherit()
            })
            .spawn()
    }

    async fn record(&mut self) -> Result<(), Error> {
        self.runs.iter_mut().for_each(|(node, run)| run.reap(node));
        while let Some((node, run)) = self.runs.iter().find(|(_, run)| run.process.is_none()) {
            let rollout = self
                .session
                .find::<NodeRollout>(None, &self.rollout.name_any())
                .await?;
            let patch = outcome(rollout.as_ref(), &run.maintenance, run.failure.as_deref());
            match optional(
                self.session
                    .patch::<NodeMaintenance>(&run.maintenance.name_any(), &patch)
                    .await,
            ) {
                Ok(Some(_)) => {}
                // The write conflicts only if the UID differs.
                Err(Error::Conflict(_)) | Ok(None) => note(&format!(
                    "The outcome of the command for {node} does not count, because the node's maintenance was deleted."
                )),
                Err(error) => return Err(error),
            }
            let node = node.clone();
            self.runs.remove(&node);
        }
        Ok(())
    }

    /// Waits for the running commands and records their outcomes, even if the wait for the rollout has failed or was interrupted.
    pub(super) async fn finish(mut self, ended: Result<(), Error>) -> Result<(), Error> {
        let mut result = ended;
        if !matches!(result, Err(Error::Interrupted)) {
            // If the wait has already given up on an outage, do not tolerate that outage for another five minutes.
            let has_given_up = matches!(result, Err(Error::WaitEnded { .. } | Error::TimedOut(_)));
            if has_given_up {
                self.deadline = Some(Instant::now());
            }
            result = match interruptible(self.settle()).await {
                Err(error) if !has_given_up || matches!(error, Error::Interrupted) => Err(error),
                _ => result,
            };
        }
        if matches!(result, Err(Error::Interrupted)) {
            // Ctrl-C has reached the commands too. Count them as failed, since a script that handles the signal can exit with 0
            // before its work is done.
            for run in self.runs.values_mut() {
                run.failure
                    .get_or_insert_with(|| "the command was interrupted.".to_owned());
            }
            // `settle` prints its own failures.
            drop(interruptible(self.settle()).await);
        }
        for (node, run) in &self.runs {
            run.note_unrecorded(node, &Error::Interrupted);
        }
        result
    }

    /// Waits until every command has exited, and its outcome is recorded or given up. Returns the first failure.
    async fn settle(&mut self) -> Result<(), Error> {
        if self.runs.values().any(|run| run.process.is_some()) {
            note("Waiting for the commands that have started. Press Ctrl-C to interrupt them.");
        }
        let (mut wait, mut result) = (
            Poller::new(self.session, REPEAT).give_up_when_unreachable(),
            Ok(()),
        );
        while !self.runs.is_empty() {
            // Sleep first, so that a pending Ctrl-C is seen before a command's exit code.
            tokio::time::sleep(INTERVAL).await;
            let recorded = if self.deadline.is_some_and(|deadline| deadline <= Instant::now()) {
                Box::pin(self.record()).await
            } else {
                wait.poll(Box::pin(self.record())).await.map(drop)
            };
            // `record` stops at the first outcome that it cannot write. The outcomes of the other nodes may still be accepted.
            if let Err(error) = recorded {
                if let Some((node, run)) = self.runs.extract_if(.., |_, run| run.process.is_none()).next() {
                    run.note_unrecorded(&node, &error);
                }
                result = result.and(Err(error));
            }
        }
        result
    }
}

impl CommandRun {
    fn note_unrecorded(&self, node: &str, error: &Error) {
        note(&format!(
            "{node} stays cordoned by the maintenance {}, because the outcome of its command is not recorded: {error}",
            self.maintenance.name_any()
        ));
    }

    fn reap(&mut self, node: &str) {
        let failure = match self.process.as_mut().map(Child::try_wait) {
            None | Some(Ok(None)) => return,
            Some(Ok(Some(status))) => {
                (!status.success()).then(|| format!("the command ended with {status}."))
            }
            Some(Err(error)) => Some(format!("the outcome of the command is unknown: {error}.")),
        };
        self.process = None;
        self.failure = self.failure.take().or(failure);
        note(&format!(
            "{node}: {}",
            self.failure.as_deref().unwrap_or("the command has succeeded.")
        ));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;
    use crate::connection::api::{merged, typed};

    fn rollout(until: &str, phase: &str, maintenance: &str) -> NodeRollout {
        let node = json!({"name": "a", "phase": phase, "maintenance": maintenance});
        typed(json!({"metadata": {"uid": "r"}, "spec": {"action": {"external": {"until": until}}}, "status": {"nodes": [node]}})).unwrap()
    }

    fn maintenance(changes: &Value) -> NodeMaintenance {
        let plain =
            json!({"metadata": {"name": "m", "labels": {UID_LABEL: "r"}}, "spec": {"stage": "Drain"}});
        typed(merged(&plain, changes).unwrap()).unwrap()
    }

    #[test]
    fn a_command_starts_only_under_the_claim_of_this_process() {
        let annotated = |annotations: Value| json!({"metadata": {"annotations": annotations}});
        for (changes, expected) in [
            (json!({}), ExecStep::Reserve),
            (annotated(json!({EXEC_ANNOTATION: "ours"})), ExecStep::Start),
            (
                annotated(json!({EXEC_ANNOTATION: "theirs"})),
                ExecStep::StartedElsewhere,
            ),
            (
                annotated(json!({EXEC_ANNOTATION: EXEC_SUCCEEDED})),
                ExecStep::Nothing,
            ),
            (
                annotated(json!({EXEC_ANNOTATION: "ours", FAILED_ANNOTATION: ""})),
                ExecStep::Nothing,
            ),
            (json!({"spec": {"stage": "Complete"}}), ExecStep::Nothing),
            (
                json!({"metadata": {"labels": {UID_LABEL: "other"}}}),
                ExecStep::Nothing,
            ),
        ] {
            let rollout = rollout("Completed", "Acting", "m");
            assert_eq!(
                next_step(&rollout, &maintenance(&changes), "ours"),
                expected,
                "{changes}"
            );
        }
    }

    #[test]
    fn only_a_success_that_the_rollout_waits_for_returns_the_node() {
        for (rollout, failure, stage) in [
            (Some(rollout("Completed", "Acting", "m")), None, Stage::Complete),
            (
                Some(rollout("Completed", "Acting", "m")),
                Some("exit status: 1"),
                Stage::Drain,
            ),
            (Some(rollout("Completed", "Failed", "m")), None, Stage::Drain),
            (
                Some(rollout("Completed", "Acting", "of-a-retry")),
                None,
                Stage::Drain,
            ),
            (Some(rollout("Rebooted", "Acting", "m")), None, Stage::Drain),
            (None, None, Stage::Drain),
        ] {
            let after = maintenance(&outcome(rollout.as_ref(), &maintenance(&json!({})), failure));
            assert_eq!(after.spec.stage, stage, "{rollout:?} {failure:?}");
            assert_eq!(
                after.annotations().get(FAILED_ANNOTATION).map(String::as_str),
                failure
            );
            let again = next_step(&self::rollout("Completed", "Acting", "m"), &after, "next");
            assert_eq!(again, ExecStep::Nothing, "no outcome lets the command run again");
        }
    }

    /// Records the successes of the nodes `a` and `b`, while `respond` may reject the write for a maintenance, given the seconds
    /// that have passed. Returns the result, the maintenances that were written, and the seconds that it took.
    async fn record_two(
        timeout: u64,
        respond: impl Fn(&str, u64) -> Option<Value> + Send + Sync + 'static,
    ) -> (Result<(), Error>, String, u64) {
        let (began, written) = (Instant::now(), Arc::new(Mutex::new(String::new())));
        let log = Arc::clone(&written);
        let session = crate::testing::mock::session_with_bodies(move |_, body| {
            if let Some(name) = body["metadata"]["uid"].as_str() {
                if let Some(status) = respond(name, began.elapsed().as_secs()) {
                    return (typed(&status["code"]).unwrap(), status);
                }
                log.lock().unwrap().push_str(name);
            }
            (200, json!(rollout("Completed", "Acting", "m")))
        });
        let mut rollout = rollout("Completed", "Acting", "m");
        rollout.metadata.name = Some("r".to_owned());
        let clock = drydock_machinery::clock::SystemClock;
        let mut runner = ExecRunner::new(&session, &rollout, "", true, Duration::from_secs(timeout), &clock);
        for node in ["a", "b"] {
            let run = CommandRun {
                maintenance: maintenance(&json!({"metadata": {"name": node, "uid": node}})),
                process: None,
                failure: None,
            };
            runner.runs.insert(node.to_owned(), run);
        }
        let result = runner.settle().await;
        let written = written.lock().unwrap().clone();
        (result, written, began.elapsed().as_secs())
    }

    #[tokio::test(start_paused = true)]
    async fn an_outcome_is_written_once_kube_apiserver_has_started() {
        for (code, seconds, expected) in [
            (401, 200, "ab"),
            (403, 200, "ab"),
            (404, 200, "ab"),
            (503, 400, ""),
        ] {
            let (result, written, _) =
                record_two(0, move |_, now| (now < seconds).then(|| json!({"code": code}))).await;
            assert_eq!(
                (result.is_ok(), written.as_str()),
                (!expected.is_empty(), expected),
                "{code}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_webhook_that_rejects_an_outcome_is_shown_at_once_and_loses_no_other_outcome() {
        let message = "admission webhook \"guard.example.com\" denied the request: no ticket";
        for code in [400, 401, 403, 404, 409, 503] {
            for details in [json!({}), json!({"name": "a"})] {
                let status = json!({"code": code, "message": message, "details": details});
                let (result, written, seconds) =
                    record_two(0, move |name, _| (name == "a").then(|| status.clone())).await;
                let error = result.unwrap_err().to_string();
                assert!(error.contains(message), "{code}: {error}");
                assert_eq!((written.as_str(), seconds), ("b", 0), "{code}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_timeout_bounds_the_wait_to_record_an_outcome() {
        for code in [404, 503] {
            let (result, _, seconds) = record_two(20, move |_, _| Some(json!({"code": code}))).await;
            assert!(
                result.is_err() && (20..=26).contains(&seconds),
                "{code}: {seconds} s"
            );
        }
    }
}
