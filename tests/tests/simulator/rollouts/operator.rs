//! How the operator helps the rollouts on: by retries, by ending what is left to a person, and by the manual's review of a
//! restored backup.

use std::collections::BTreeSet;

use anyhow::Result;
use drydock_client::evictionrequest;
use drydock_client::nodemaintenance::RESTORED_ANNOTATION;
use drydock_drain::maintenance::node_release::{Mark, release};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::deeds::{Deed, RECOVERY, THEIRS};
use super::machines::Power;
use super::objects::{
    annotation, entries, held_by, is_ended, is_restored, is_running, items, rollout_of, skips, word,
};
use super::{World, is_due};
use crate::backup::Backup;
use crate::fixture::{is_blocked_by, is_cordoned, is_true, name, path, record};
use crate::scenes::history::uid;
use crate::scenes::story::{Calls, Fault};

/// How long the server is down for a restore, in seconds.
const RESTORE_SECONDS: u64 = 4;

#[derive(Default)]
enum Restore {
    #[default]
    NoBackup,
    BackedUp(Backup),
    /// The server is down, and the backup replaces its store at this time.
    Begun(Backup, Instant),
    /// The operator reviews the objects at this time.
    Unreviewed(Instant),
    Reviewed,
}

#[derive(Default)]
pub(super) struct Operator {
    restore: Restore,
    /// The rollouts that had ended or were canceled when the backup was restored.
    ended: BTreeSet<String>,
}

impl World<'_> {
    pub(super) async fn cancel(&mut self, rollout: &Value) -> Result<()> {
        self.log(&format!("the operator cancels {}", name(rollout)));
        self.judge_cancellation(name(rollout));
        self.delete(rollout, None).await.map(drop)
    }

    /// Takes a backup, or restores the one that there is.
    pub(super) async fn back_up_or_restore(&mut self) -> Result<()> {
        self.operator.restore = match std::mem::take(&mut self.operator.restore) {
            Restore::NoBackup => {
                self.log("the operator takes a backup");
                Restore::BackedUp(Backup::take(&self.stage.network.front.server).await?)
            }
            Restore::BackedUp(backup) if self.troubles.is_controller_fit() => {
                let (calls, seconds) = (Calls::Server, RESTORE_SECONDS);
                self.trouble(Fault::Broken { calls, seconds }, RECOVERY);
                Restore::Begun(backup, self.after(1..2))
            }
            other => other,
        };
        Ok(())
    }

    pub(super) fn is_restoring(&self) -> bool {
        matches!(self.operator.restore, Restore::Begun(..) | Restore::Unreviewed(_))
    }

    pub(super) async fn operate(&mut self) -> Result<()> {
        let state = self.state.clone();
        self.operator.restore = match std::mem::take(&mut self.operator.restore) {
            Restore::Begun(backup, at) if is_due(at) => {
                self.log("the operator restores the backup");
                let names = self.scene.rollouts.iter().map(|one| one.name);
                let ended = names.filter(|one| !state.named("NodeRollout", one).is_some_and(is_running));
                self.operator.ended = ended.map(str::to_owned).collect();
                self.judge_restore();
                backup.restore(&self.stage.network.front.server).await?;
                self.operator.restore = Restore::Unreviewed(self.after(0..15) + RECOVERY);
                return Ok(());
            }
            Restore::Unreviewed(at) if is_due(at) => {
                self.review().await?;
                self.operator.restore = Restore::Reviewed;
                return Ok(());
            }
            other => other,
        };
        if self.is_restoring() || !self.one_in(if self.is_chaos { self.scene.patience } else { 2 }) {
            return Ok(());
        }
        for rollout in state.all("NodeRollout").into_iter().filter(|one| is_running(one)) {
            self.help(rollout).await?;
        }
        if let Some(theirs) = state.named("NodeMaintenance", THEIRS) {
            self.delete(theirs, None).await?;
        }
        for child in state.children() {
            let (node, owner) = (held_by(child), rollout_of(child).unwrap_or_default());
            let rollout = state.named("NodeRollout", owner);
            let mut listed = rollout.into_iter().flat_map(entries);
            let is_left =
                rollout.is_none_or(|one| skips(one, node) || !is_running(one) || self.judge.was_restored);
            if is_left
                && self.judge.may_be_left(owner, node)
                && !listed.any(|one| one["name"] == node || one["replacement"] == node)
                && self.is_idle(node)
            {
                self.end_maintenance(child, true).await?;
            }
        }
        // A maintenance that outlives its rollout is like any other: it stays after its completion, until somebody deletes it.
        for child in state
            .all("NodeMaintenance")
            .into_iter()
            .filter(|one| is_ended(one))
        {
            if let Some(owner) = rollout_of(child)
                && state
                    .named("NodeRollout", owner)
                    .is_none_or(|one| is_true(one, "Complete"))
                && self.judge.may_be_left(owner, held_by(child))
            {
                self.delete(child, None).await?;
            }
        }
        // A plain uncordon leaves the record of a lost maintenance, which keeps rollouts from the node.
        let is_held = |node: &&Value| is_cordoned(node) || !record(node).is_null();
        for node in state.all("Node").into_iter().filter(is_held) {
            self.return_to_service(node).await?;
        }
        Ok(())
    }

    /// Whether no action is at work on the node.
    pub(super) fn is_idle(&self, node: &str) -> bool {
        self.machines[node].power == Power::On
            && self.machines[node].scheduled.is_none()
            && self.jobs.working_on(node).is_none()
            && self.programs.works_on(node).is_none()
    }

    /// Retries the failed nodes and resumes the rollout, or cancels one that would run for ever.
    async fn help(&mut self, rollout: &Value) -> Result<()> {
        let (spec, counts) = (&rollout["spec"], &rollout["status"]["counts"]);
        let rests = spec["continuous"] == true && counts["pending"] == 0 && entries(rollout).is_empty();
        if rests || is_blocked_by(rollout, "NoNodeSelected") {
            return self.cancel(rollout).await;
        }
        let mut retries = items(&spec["retries"]).to_vec();
        for entry in entries(rollout) {
            let (node, retry) = (
                word(&entry["name"]),
                json!({"name": entry["name"], "startTime": entry["startTime"]}),
            );
            if entry["phase"] == "Failed" && !skips(rollout, node) && !retries.contains(&retry) {
                if self.jobs.working_on(node).is_some() && self.one_in(2) {
                    let deed = if self.one_in(3) { Deed::Cancel } else { Deed::Skip };
                    return self.change_rollout(rollout, deed, node).await;
                }
                self.log(&format!("the operator retries {node} in {}", name(rollout)));
                self.judge.allow_repeat(name(rollout), word(&entry["uid"]));
                retries.retain(|old| old["name"] != node);
                retries.push(retry);
            }
        }
        if spec["paused"] == true || retries != items(&spec["retries"]) {
            self.patch(rollout, json!({"spec": {"paused": false, "retries": retries}}))
                .await?;
        }
        Ok(())
    }

    /// Lifts a cordon by hand, or releases a node whose maintenances the restore has lost.
    async fn return_to_service(&mut self, node: &Value) -> Result<()> {
        let record = record(node);
        let is_lost = |holder: &Value| self.state.get(word(&holder["uid"])).is_none();
        if record.is_null() {
            // A node that was cordoned already may get its record only after its drain.
            let present = self.history.present();
            let is_held = present
                .children()
                .into_iter()
                .any(|one| held_by(one) == name(node));
            if !is_held && (!self.is_chaos || self.one_in(3)) {
                let version = &node["metadata"]["resourceVersion"];
                self.patch(
                    node,
                    json!({"metadata": {"resourceVersion": version}, "spec": {"unschedulable": null}}),
                )
                .await?;
            }
            return Ok(());
        }
        let holders = items(&record["maintenances"]);
        if !(self.judge.was_restored && holders.iter().any(is_lost) && self.is_idle(name(node))) {
            return Ok(());
        }
        // The maintenance that keeps a failed node cordoned has to end first.
        let mut present = holders
            .iter()
            .filter_map(|one| self.state.get(word(&one["uid"])))
            .cloned();
        if let Some(holder) = present.next() {
            if holder["spec"]["stage"] == "Cordon" && rollout_of(&holder).is_some() {
                self.end_maintenance(&holder, false).await?;
            }
        } else if let Some(released) = release(&serde_json::from_value(node.clone())?, Mark::Keep) {
            self.log(&format!("the operator releases {}", name(node)));
            self.judge.take_over(name(node));
            self.patch(node, released.patch).await?;
        }
        Ok(())
    }

    /// Confirms what is still going on, and ends the rest.
    async fn review(&mut self) -> Result<()> {
        let state = self.state.clone();
        let confirmation = json!({"metadata": {"annotations": {RESTORED_ANNOTATION: null}}});
        for child in state
            .all("NodeMaintenance")
            .into_iter()
            .filter(|one| is_restored(one))
        {
            let record = state.named("Node", held_by(child)).map_or_default(record);
            if items(&record["maintenances"])
                .iter()
                .any(|one| one["uid"] == uid(child))
            {
                self.patch(child, confirmation.clone()).await?;
            } else {
                self.end_maintenance(child, rollout_of(child).is_none()).await?;
            }
        }
        for rollout in state
            .all("NodeRollout")
            .into_iter()
            .filter(|one| is_restored(one))
        {
            if self.operator.ended.contains(name(rollout)) {
                self.cancel(rollout).await?;
            } else {
                self.log(&format!("the operator confirms {}", name(rollout)));
                self.patch(rollout, confirmation.clone()).await?;
            }
        }
        for request in self.stage.cluster.list(&path("EvictionRequest", "", "")).await? {
            if annotation(&request, evictionrequest::RESTORED_ANNOTATION).is_some() {
                self.delete(&request, None).await?;
            }
        }
        Ok(())
    }
}
