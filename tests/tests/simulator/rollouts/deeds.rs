//! What goes wrong, and how the operator steps in, at any time.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use drydock_machinery::rollout::selector_of;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::machines::{DEBUGGER, Power, is_member};
use super::objects::{entries, held_by, is_running, items, rollout_of};
use super::scene::{Action, Until};
use super::{NAMESPACE, World, is_due};
use crate::fixture::{Build as _, is_true, name, object, pod};
use crate::scenes::story::Fault;

/// The name of a maintenance that belongs to no rollout.
pub(super) const THEIRS: &str = "theirs";
/// How long a new process needs to get the Lease, and one that has lost its watches to resume them.
pub(super) const RECOVERY: Duration = Duration::from_secs(20);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Deed {
    Complete,
    DeleteMaintenance,
    Uncordon,
    Cancel,
    Pause,
    Skip,
    DeleteJob,
    DeletePod,
    /// Evicts the pod of a Job without asking the bridge, often while no controller runs.
    Evict,
    Debug,
    Reboot,
    CutPower,
    StopPlugin,
    Restore,
    Cordon,
    Hold,
    Replace,
    CutOff,
    FailMember,
    FailAction,
    /// Scripts may outlast their timeout.
    Dawdle,
    Stick,
    Inhibit,
    TroubleController,
}

impl Deed {
    /// Some are listed twice, so that more scenes have them.
    pub(super) const ALL: &[Self] = &[
        Self::Complete,
        Self::DeleteMaintenance,
        Self::Uncordon,
        Self::Cancel,
        Self::Cancel,
        Self::Pause,
        Self::Skip,
        Self::DeleteJob,
        Self::DeletePod,
        Self::Debug,
        Self::Reboot,
        Self::Reboot,
        Self::CutPower,
        Self::StopPlugin,
        Self::Restore,
        Self::Cordon,
        Self::Hold,
        Self::Replace,
        Self::CutOff,
        Self::FailAction,
        Self::FailAction,
        Self::Stick,
        Self::Inhibit,
        Self::TroubleController,
        Self::TroubleController,
    ];
}

#[derive(Default)]
pub(super) struct Troubles {
    /// Until when the controller cannot be expected to react.
    blind: Option<Instant>,
    /// When the watches of pods and of nodes next fall behind by a second.
    next_lags: [Option<Instant>; 2],
}

impl Troubles {
    pub(super) fn is_controller_fit(&self) -> bool {
        self.blind.is_none_or(is_due)
    }
}

impl World<'_> {
    /// Starts a fault, during which and for `blind` the controller need not react.
    pub(super) fn trouble(&mut self, fault: Fault, blind: Duration) {
        if !blind.is_zero() {
            self.log(&format!("{fault:?}"));
            self.troubles.blind = Some(Instant::now() + blind);
        }
        let network = Arc::clone(&self.stage.network);
        tokio::task::spawn_local(async move { network.inject(fault).await });
    }

    /// Whether the action that ends now fails.
    pub(super) fn action_fails(&mut self, node: &str) -> bool {
        let fails = self.is_chaos && self.scene.deeds.contains(&Deed::FailAction) && self.one_in(2);
        if fails {
            self.judge.disturb(node);
        }
        fails
    }

    pub(super) async fn disturb(&mut self) -> Result<()> {
        let scene = self.scene.clone();
        // Each watch has its own rhythm, so that either can be ahead of the other.
        for (index, resource) in ["pods", "nodes"].into_iter().enumerate() {
            if scene.lags
                && self.troubles.is_controller_fit()
                && self.troubles.next_lags[index].is_none_or(is_due)
            {
                self.troubles.next_lags[index] = Some(self.after(0..1) + Duration::from_secs(1));
                self.trouble(Fault::Lag { resource, seconds: 1 }, Duration::ZERO);
            }
        }
        if !self.is_chaos || !self.one_in(scene.patience) {
            return Ok(());
        }
        let (Some(&deed), state) = (self.rng.choice(&scene.deeds), self.state.clone()) else {
            return Ok(());
        };
        // Most deeds matter on a node that a rollout is working on.
        let child = self.rng.choice(state.children());
        let any = &scene.nodes[self.rng.usize(..scene.nodes.len())];
        let is_aimed = !matches!(deed, Deed::FailMember | Deed::Cordon | Deed::Hold) && !self.one_in(4);
        let node = child.filter(|_| is_aimed).map_or(any.as_str(), held_by);
        match (deed, child, state.named("Node", node)) {
            (Deed::FailAction | Deed::Dawdle, ..) | (Deed::Complete | Deed::DeleteMaintenance, None, _) => {
                Ok(())
            }
            (Deed::Complete | Deed::DeleteMaintenance, Some(child), _) => {
                self.end_maintenance(child, deed == Deed::DeleteMaintenance).await
            }
            (Deed::Cancel | Deed::Pause | Deed::Skip, ..) => {
                match self.rng.choice(state.all("NodeRollout")) {
                    Some(rollout) if is_running(rollout) => self.change_rollout(rollout, deed, node).await,
                    _ => Ok(()),
                }
            }
            (Deed::Restore, ..) => self.back_up_or_restore().await,
            (Deed::TroubleController, ..) => {
                self.trouble_controller();
                Ok(())
            }
            (.., Some(node)) => self.change_node(deed, node).await,
            _ => Ok(()),
        }
    }

    fn trouble_controller(&mut self) {
        if !self.troubles.is_controller_fit() {
            return;
        }
        let (seconds, calls) = (self.rng.u64(2..9), self.rng.usize(..12));
        let resource = ["pods", "nodes", "nodemaintenances", "noderollouts"][self.rng.usize(..4)];
        let (fault, blind) = match self.rng.u32(..4) {
            0 => (
                Fault::Kill {
                    after_calls: calls,
                    seconds,
                },
                RECOVERY * 2,
            ),
            1 => (Fault::LostResponse { after_writes: calls }, RECOVERY),
            _ => (Fault::Lag { resource, seconds }, Duration::from_secs(seconds)),
        };
        self.judge.is_disturbed = true;
        self.trouble(fault, blind);
    }

    async fn evict(&mut self, pod: &Value) -> Result<()> {
        if self.troubles.is_controller_fit() && self.rng.bool() {
            let (after_calls, seconds) = (0, self.rng.u64(2..9));
            self.trouble(Fault::Kill { after_calls, seconds }, RECOVERY * 2);
        }
        self.jobs.evict(name(pod));
        let condition =
            json!({"type": "DisruptionTarget", "status": "True", "reason": "EvictionByEvictionAPI"});
        self.set_status(pod, json!({"conditions": [condition]})).await?;
        self.delete(pod, None).await.map(drop)
    }

    pub(super) async fn end_maintenance(&mut self, child: &Value, deletes: bool) -> Result<()> {
        let (node, rollout) = (held_by(child), rollout_of(child).unwrap_or_default());
        self.log(&format!("the operator ends {}", name(child)));
        self.judge.take_over(node);
        // For this action, that is how a person reports a success.
        let action = self.scene.rollout(rollout).map(|one| one.action);
        let mut listed = self
            .state
            .named("NodeRollout", rollout)
            .into_iter()
            .flat_map(entries);
        let has_begun = listed.any(|one| one["maintenance"] == name(child) && one["phase"] == "Acting");
        if action == Some(Action::External(Until::Completed))
            && (has_begun || is_true(child, "Drained"))
            && let Some(node) = self.state.named("Node", node)
        {
            self.judge.has_acted(rollout, node);
        }
        if deletes {
            self.delete(child, None).await.map(drop)
        } else {
            self.patch(child, json!({"spec": {"stage": "Complete"}}))
                .await
                .map(drop)
        }
    }

    pub(super) async fn change_rollout(&mut self, rollout: &Value, deed: Deed, node: &str) -> Result<()> {
        let mut skipped = items(&rollout["spec"]["skippedNodes"]).to_vec();
        let spec = match deed {
            Deed::Pause => json!({"paused": true}),
            // The plugin skips only pending and failed nodes, but a node may start at the same moment.
            Deed::Skip if skipped.iter().all(|one| one != node) => {
                skipped.push(node.into());
                json!({"skippedNodes": skipped})
            }
            Deed::Cancel => return self.cancel(rollout).await,
            _ => return Ok(()),
        };
        self.log(&format!("{} gets {spec}", name(rollout)));
        self.patch(rollout, json!({"spec": spec})).await.map(drop)
    }

    async fn change_node(&mut self, deed: Deed, target: &Value) -> Result<()> {
        let (state, node, until) = (self.state.clone(), name(target), self.after(3..25));
        if matches!(self.machine(node).power, Power::Deleted(_)) {
            return Ok(());
        }
        self.log(&format!("{deed:?} on {node}"));
        self.judge.is_disturbed = true;
        // The others must not fail a node, except by a timeout.
        if matches!(
            deed,
            Deed::Uncordon
                | Deed::DeleteJob
                | Deed::DeletePod
                | Deed::Evict
                | Deed::CutPower
                | Deed::Reboot
                | Deed::Replace
                | Deed::CutOff
        ) {
            self.judge.disturb(node);
        }
        match deed {
            Deed::Uncordon | Deed::Cordon => {
                if deed == Deed::Uncordon {
                    self.judge.take_over(node);
                }
                self.patch(target, json!({"spec": {"unschedulable": deed == Deed::Cordon}}))
                    .await?;
            }
            Deed::DeleteJob => self.delete_jobs_on(node),
            Deed::Evict => {
                for pod in state
                    .pods_on(node)
                    .into_iter()
                    .filter(|pod| rollout_of(pod).is_some())
                {
                    self.evict(pod).await?;
                }
            }
            Deed::DeletePod => {
                let mut pods = state.pods_on(node);
                pods.retain(|pod| !is_member(pod) && !name(pod).starts_with("agent"));
                if let Some(pod) = self.rng.choice(pods) {
                    self.jobs.excuse(name(pod));
                    self.delete(pod, None).await?;
                }
            }
            Deed::Debug => {
                self.create(&pod(&format!("{DEBUGGER}-{node}")).namespace(NAMESPACE).on(node))
                    .await?;
            }
            Deed::Hold => {
                let spec = json!({"stage": "Cordon", "nodeSelector": selector_of(node)});
                self.create(&object("NodeMaintenance", THEIRS).spec(spec)).await?;
            }
            // The controller cannot know of a control-plane node that is deleted before a rollout starts it.
            Deed::Replace if !self.scene.control_plane.iter().any(|one| one == node) => {
                self.replace(node).await?;
            }
            Deed::Reboot => drop(self.shut_down(node, None)),
            Deed::CutPower => self.cut_power(node),
            Deed::StopPlugin => self.stop_plugin().await?,
            Deed::CutOff => self.machine(node).cut_off = until,
            Deed::FailMember => self.machine(node).member_fails = until,
            Deed::Stick => self.machine(node).stuck = self.after(5..60),
            Deed::Inhibit if self.machine(node).power == Power::On => self.machine(node).inhibited = until,
            _ => {}
        }
        Ok(())
    }
}
