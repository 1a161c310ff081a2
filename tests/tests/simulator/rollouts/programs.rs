//! The programs that act on a node in the phase Acting: the node agent, `rollout start --exec`, and an external program.

use std::collections::BTreeSet;

use anyhow::Result;
use drydock_client::noderollout::{EXEC_ANNOTATION, FAILED_ANNOTATION, REBOOT_ANNOTATION};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::objects::{annotation, entries, is_ended, is_restored, word};
use super::scene::{Action, Until};
use super::{World, is_due};
use crate::fixture::{Build as _, is_cordoned, is_terminating, is_true, name};
use crate::scenes::history::uid;

/// A command of `--exec`, or the work of the external program.
struct Work {
    rollout: String,
    action: Action,
    node: Value,
    maintenance: Value,
    until: Instant,
    /// Whether its plugin has been killed, so that nobody records the outcome.
    is_orphan: bool,
}

#[derive(Default)]
pub(super) struct Programs {
    works: Vec<Work>,
    /// The UIDs of the maintenances for which the work has begun.
    handled: BTreeSet<String>,
    /// When the operator starts the plugin again.
    plugin_returns: Option<Instant>,
}

impl Programs {
    /// Whether a command of `--exec` runs on the machine of this name.
    pub(super) fn has_command_on(&self, node: &str) -> bool {
        let mut works = self.works.iter();
        works.any(|work| name(&work.node) == node && matches!(work.action, Action::Exec(_)))
    }

    /// Lets the commands on a machine that is being reinstalled run until this time.
    pub(super) fn prolong_commands(&mut self, node: &str, until: Instant) {
        let works = self.works.iter_mut().filter(|work| name(&work.node) == node);
        for work in works.filter(|work| matches!(work.action, Action::Exec(_))) {
            work.until = until;
        }
    }

    pub(super) fn works_on(&self, node: &str) -> Option<&str> {
        let mut works = self.works.iter();
        works
            .find(|work| name(&work.node) == node)
            .map(|work| work.rollout.as_str())
    }
}

impl World<'_> {
    pub(super) async fn run_programs(&mut self) -> Result<()> {
        let state = self.state.clone();
        let ended: Vec<_> = self
            .programs
            .works
            .extract_if(.., |work| is_due(work.until))
            .collect();
        for work in ended {
            self.end_work(&work).await?;
        }
        for rollout in state.all("NodeRollout") {
            let Some(action) = self.scene.rollout(name(rollout)).map(|one| one.action) else {
                continue;
            };
            for entry in entries(rollout) {
                let node = state.get(word(&entry["uid"]));
                let Some((node, child)) =
                    node.zip(state.named("NodeMaintenance", word(&entry["maintenance"])))
                else {
                    continue;
                };
                let is_acting = entry["phase"] == "Acting";
                let begins = match action {
                    Action::Exec(_) => self.claim(rollout, entry, child).await?,
                    // As in the manual, and no more careful than that.
                    Action::External(_) => {
                        is_acting && !is_terminating(rollout) && !self.programs.handled.contains(uid(child))
                    }
                    Action::Reboot if is_acting && !is_restored(rollout) => {
                        self.run_agent(name(rollout), node, child);
                        false
                    }
                    _ => false,
                };
                if begins {
                    self.begin_work(name(rollout), action, node, child);
                }
            }
        }
        Ok(())
    }

    /// The agent does not look for a cancellation, so the controller alone has to stop it.
    fn run_agent(&mut self, rollout: &str, node: &Value, child: &Value) {
        let machine = &self.machines[name(node)];
        let is_asked = annotation(child, REBOOT_ANNOTATION) == node["status"]["nodeInfo"]["bootID"].as_str();
        let is_drained = !is_ended(child) && is_cordoned(node) && is_true(child, "Drained");
        if is_asked && is_drained && machine.obeys() && is_due(machine.inhibited) && self.rng.bool() {
            self.judge_action(rollout, name(node), None);
            self.shut_down(name(node), Some(rollout));
        }
    }

    /// One step of the plugin for a node. Returns whether it starts the command.
    async fn claim(&mut self, rollout: &Value, entry: &Value, child: &Value) -> Result<bool> {
        let is_free = !is_ended(child)
            && [EXEC_ANNOTATION, FAILED_ANNOTATION]
                .iter()
                .all(|key| annotation(child, key).is_none());
        if !is_free
            || is_terminating(rollout)
            || !self.programs.plugin_returns.is_none_or(is_due)
            || self.one_in(3)
        {
            return Ok(false);
        }
        let (node, phase) = (word(&entry["name"]), word(&entry["phase"]));
        let unchanged = json!({"metadata": {"resourceVersion": child["metadata"]["resourceVersion"]}});
        let is_new = !self.programs.handled.contains(uid(child)) && self.programs.works_on(node).is_none();
        if phase != "Acting"
            || entry["reason"] != "Action"
            || !is_new
            || !is_true(child, "Drained")
            || !self.is_drained(node)
        {
            return Ok(false);
        }
        self.patch(child, unchanged.annotation(EXEC_ANNOTATION, "started"))
            .await
    }

    fn begin_work(&mut self, rollout: &str, action: Action, node: &Value, child: &Value) {
        self.programs.handled.insert(uid(child).to_owned());
        self.judge_action(rollout, name(node), None);
        if action == Action::Exec(Until::Rebooted) {
            self.machine(name(node)).awaits_boot.insert(rollout.to_owned());
        }
        let until = self.after(0..if self.is_chaos { 6 } else { 1 });
        self.programs.works.push(Work {
            rollout: rollout.to_owned(),
            action,
            node: node.clone(),
            maintenance: child.clone(),
            until,
            is_orphan: false,
        });
    }

    async fn end_work(&mut self, work: &Work) -> Result<()> {
        let (Action::Exec(until) | Action::External(until), node) = (work.action, name(&work.node)) else {
            return Ok(());
        };
        // A command that needs no reboot of the old machine may have reinstalled it.
        let is_there =
            self.state.get(uid(&work.node)).is_some() || work.action == Action::Exec(Until::Completed);
        let succeeds = !self.action_fails(node)
            && is_there
            && (until != Until::Rebooted || self.shut_down(node, Some(&work.rollout)));
        // The work also fails on a machine that is still rebooting for an earlier attempt.
        if !succeeds {
            self.judge.disturb(node);
        }
        self.log(&format!(
            "the work of {} on {node} has ended; success: {succeeds}",
            work.rollout
        ));
        let mut outcome = match work.action {
            _ if !succeeds => json!({}).annotation(FAILED_ANNOTATION, "exit code 1"),
            Action::Exec(_) => json!({}).annotation(EXEC_ANNOTATION, "succeeded"),
            _ => json!({}),
        };
        if succeeds && until == Until::Deleted {
            self.replace(node).await?;
        } else if succeeds && until == Until::Completed {
            self.judge.has_acted(&work.rollout, &work.node);
            let rollout = self.state.named("NodeRollout", &work.rollout);
            let mut listed = rollout.into_iter().flat_map(entries);
            let waits =
                listed.any(|one| one["phase"] == "Acting" && one["maintenance"] == name(&work.maintenance));
            if waits || matches!(work.action, Action::External(_)) {
                outcome = outcome.spec(json!({"stage": "Complete"}));
            }
        }
        if !work.is_orphan && outcome != json!({}) {
            self.patch(&work.maintenance, outcome).await?;
        }
        Ok(())
    }

    /// Ends the plugin for a while. Ctrl-C also interrupts its commands, which outlive a plugin that is killed.
    pub(super) async fn stop_plugin(&mut self) -> Result<()> {
        self.programs.plugin_returns = Some(self.after(5..25));
        let is_killed = self.one_in(3);
        for mut work in std::mem::take(&mut self.programs.works) {
            if matches!(work.action, Action::Exec(_)) && !work.is_orphan {
                self.judge.disturb(name(&work.node));
                if !is_killed {
                    let failure = json!({}).annotation(FAILED_ANNOTATION, "the command was interrupted.");
                    self.patch(&work.maintenance, failure).await?;
                    continue;
                }
                work.is_orphan = true;
            }
            self.programs.works.push(work);
        }
        Ok(())
    }
}
