//! The machines, which take time to reboot, and their kubelets for all pods but those of Jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Result;
use drydock_client::nodeagent::{DUTIES_ANNOTATION, POD_ANNOTATION};
use drydock_drain::nodes::reboots::BLOCKED_ANNOTATION;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::objects::{annotation, rollout_of, word};
use super::scene::{Action, Until};
use super::{NAMESPACE, World, is_due};
use crate::fixture::{Build as _, is_terminating, is_true, name, node, now, object, pod};
use crate::scenes::application::readiness;
use crate::scenes::history::uid;

/// The name of a pod that somebody runs on a node for a few seconds.
pub(super) const DEBUGGER: &str = "debugger";

/// How long a command of `--exec` goes on after its Node is deleted. The new machine joins well before that.
const REINSTALL: Duration = Duration::from_secs(16);

/// Each state but the first has the time of its end.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Power {
    On,
    /// The Node still looks ready.
    ShuttingDown(Instant),
    Off(Instant),
    /// A new machine then gets the name.
    Deleted(Instant),
}

pub(super) struct Machine {
    pub(super) power: Power,
    pub(super) is_replacement: bool,
    /// Since when the kubelet reports the states of pods. After a boot, that is later than its report of the node.
    pub(super) reports_from: Instant,
    /// Until when it has no network, its member of a quorum fails, its pods do not stop, and an inhibitor blocks a reboot.
    pub(super) cut_off: Instant,
    pub(super) member_fails: Instant,
    pub(super) stuck: Instant,
    pub(super) inhibited: Instant,
    /// The rollouts whose action the next boot completes.
    pub(super) awaits_boot: BTreeSet<String>,
    /// The rollout whose action has shut it down.
    pub(super) rebooted_by: Option<String>,
    /// The rollout whose script has scheduled a reboot, and the time of that.
    pub(super) scheduled: Option<(String, Instant)>,
    /// The rollouts whose script has installed its kernel, each with the time since which that kernel runs.
    pub(super) kernels: BTreeMap<String, Option<Instant>>,
}

impl Machine {
    /// Whether the kubelet does as kube-apiserver says.
    pub(super) fn obeys(&self) -> bool {
        self.power == Power::On && self.reports()
    }

    pub(super) fn reports(&self) -> bool {
        self.is_reachable() && is_due(self.reports_from)
    }

    fn is_reachable(&self) -> bool {
        matches!(self.power, Power::On | Power::ShuttingDown(_)) && is_due(self.cut_off)
    }
}

pub(super) fn timestamp() -> String {
    format!("{:.0}", now())
}

fn node_status(is_ready: bool) -> Value {
    let status = if is_ready { "True" } else { "Unknown" };
    json!({"conditions": [{"type": "Ready", "status": status, "lastHeartbeatTime": timestamp(), "lastTransitionTime": timestamp()}]})
}

/// Whether the pod belongs to the control plane's etcd or to Drydock's.
pub(super) fn is_member(pod: &Value) -> bool {
    pod["metadata"]["namespace"] != NAMESPACE
}

impl World<'_> {
    pub(super) fn machine(&mut self, node: &str) -> &mut Machine {
        let now = Instant::now();
        self.machines.entry(node.to_owned()).or_insert_with(|| Machine {
            power: Power::On,
            is_replacement: false,
            reports_from: now,
            cut_off: now,
            member_fails: now,
            stuck: now,
            inhibited: now,
            awaits_boot: BTreeSet::new(),
            rebooted_by: None,
            scheduled: None,
            kernels: BTreeMap::new(),
        })
    }

    /// The kernel's version has the name of each rollout that has patched it.
    fn booted(&mut self, node: &str) -> Value {
        let mut version = "6-".to_owned();
        for (rollout, since) in &mut self.machine(node).kernels {
            since.get_or_insert_with(Instant::now);
            version += rollout;
        }
        let info = json!({"bootID": format!("{:08x}", self.rng.u32(..)), "kernelVersion": version});
        node_status(true).with(json!({"nodeInfo": info}))
    }

    /// Adds a new machine, with its node agent and its etcd.
    pub(super) async fn join(&mut self, name: &str, is_replacement: bool) -> Result<()> {
        self.machines.remove(name);
        self.machine(name).is_replacement = is_replacement;
        // A new machine is up to date.
        let patches = self.scene.rollouts.iter().filter(|_| is_replacement);
        self.machine(name).kernels = patches.map(|one| (one.name.to_owned(), None)).collect();
        let (mut new, mut pods) = (node(name).with(json!({"status": self.booted(name)})), Vec::new());
        if self.scene.has_agents() {
            let agent = format!("agent-{name}");
            new = new
                .annotation(DUTIES_ANNOTATION, "Reboot")
                .annotation(POD_ANNOTATION, &format!("{NAMESPACE}/{agent}"));
            let owner = object("DaemonSet", "agent").with(json!({"metadata": {"uid": "agent"}}));
            pods.push(pod(&agent).namespace(NAMESPACE).owned_by(&owner));
        }
        if self.scene.control_plane.iter().any(|one| one == name) {
            new = new.label("node-role.kubernetes.io/etcd", "true");
            let etcd = pod(&format!("etcd-{name}")).namespace("kube-system");
            pods.push(etcd.annotation("kubernetes.io/config.mirror", "etcd"));
        }
        self.create(&new).await?;
        for pod in pods {
            self.create(&pod.on(name)).await?;
        }
        Ok(())
    }

    /// Returns whether a shutdown has begun. `rollout` is the one whose action asks for it.
    pub(super) fn shut_down(&mut self, node: &str, rollout: Option<&str>) -> bool {
        if self.machine(node).power != Power::On {
            return false;
        }
        self.log(&format!("{node} shuts down"));
        let (off, is_abrupt) = (self.after(0..4), self.rng.bool());
        let machine = self.machine(node);
        machine.power = Power::ShuttingDown(off);
        machine.rebooted_by = rollout.map(str::to_owned);
        machine.scheduled = None;
        // logind grants no inhibitor during a shutdown.
        machine.inhibited = Instant::now();
        if is_abrupt {
            machine.reports_from = off;
        }
        self.kill_job_pods(node);
        true
    }

    pub(super) fn cut_power(&mut self, node: &str) {
        let until = self.after(1..10);
        let machine = self.machine(node);
        (machine.power, machine.scheduled, machine.inhibited) = (Power::Off(until), None, Instant::now());
        self.kill_job_pods(node);
    }

    /// Deletes the machine with its Node and its pods.
    pub(super) async fn replace(&mut self, node: &str) -> Result<()> {
        let state = self.state.clone();
        let Some(object) = state.named("Node", node) else {
            return Ok(());
        };
        self.log(&format!("{node} is deleted"));
        self.machine(node).power = Power::Deleted(self.after(2..6));
        self.judge_deletion(object);
        self.programs.prolong_commands(node, Instant::now() + REINSTALL);
        self.kill_job_pods(node);
        self.delete(object, None).await.map(drop)
    }

    pub(super) async fn run_machines(&mut self) -> Result<()> {
        let (scene, state) = (self.scene.clone(), self.state.clone());
        for node in &scene.nodes {
            let pods = state.pods_on(node);
            match (self.machine(node).power, state.named("Node", node)) {
                (Power::Deleted(until), _) => {
                    for pod in &pods {
                        self.delete(pod, Some(0)).await?;
                    }
                    if is_due(until) && pods.is_empty() {
                        self.join(node, true).await?;
                    }
                }
                (_, Some(object)) => {
                    self.run_machine(object).await?;
                    for pod in pods.into_iter().filter(|pod| rollout_of(pod).is_none()) {
                        self.run_pod(node, pod).await?;
                    }
                }
                (_, None) => {}
            }
        }
        Ok(())
    }

    async fn run_machine(&mut self, object: &Value) -> Result<()> {
        let node = name(object);
        if let Some((rollout, _)) = self.machine(node).scheduled.take_if(|(_, at)| is_due(*at)) {
            self.shut_down(node, Some(&rollout));
        }
        match self.machine(node).power {
            Power::ShuttingDown(until) if is_due(until) => {
                self.machine(node).power = Power::Off(self.after(1..5));
            }
            Power::Off(until) if is_due(until) => {
                self.log(&format!("{node} has booted"));
                let (reports_from, status) = (self.after(0..2), self.booted(node));
                let machine = self.machine(node);
                (machine.power, machine.cut_off, machine.reports_from) =
                    (Power::On, Instant::now(), reports_from);
                let is_unasked = machine.rebooted_by.take().is_none();
                for rollout in std::mem::take(&mut machine.awaits_boot) {
                    self.judge.has_acted(&rollout, object);
                    // A command may wait for its own reboot, and an external program reports nothing. So whoever reboots their node
                    // ends the action.
                    let action = self.scene.rollout(&rollout).map(|one| one.action);
                    if is_unasked
                        && matches!(
                            action,
                            Some(Action::External(Until::Rebooted) | Action::Exec(Until::Rebooted))
                        )
                    {
                        self.judge.take_over(node);
                    }
                }
                self.judge_gates(object);
                return self.set_status(object, status).await.map(drop);
            }
            _ => {}
        }
        let machine = &self.machines[node];
        if machine.is_reachable() != is_true(object, "Ready") {
            self.set_status(object, node_status(machine.is_reachable()))
                .await?;
        }
        let inhibitor = (!is_due(machine.inhibited)).then_some("APT");
        if machine.is_reachable() && inhibitor != annotation(object, BLOCKED_ANNOTATION) {
            self.patch(
                object,
                json!({"metadata": {"annotations": {BLOCKED_ANNOTATION: inhibitor}}}),
            )
            .await?;
        }
        Ok(())
    }

    async fn run_pod(&mut self, node: &str, pod: &Value) -> Result<()> {
        let (machine, is_debugger) = (&self.machines[node], name(pod).starts_with(DEBUGGER));
        let is_well = machine.is_reachable() && (is_due(machine.member_fails) || !is_member(pod));
        if !is_well && is_true(pod, "Ready") {
            return self.set_status(pod, readiness(false)).await.map(drop);
        }
        let stops = is_terminating(pod) || (is_debugger && is_true(pod, "Ready"));
        let is_held = if stops {
            !is_due(machine.stuck)
        } else {
            !is_well || is_true(pod, "Ready")
        };
        if !machine.obeys() || is_held {
            return Ok(());
        }
        let (key, drawn) = (
            (uid(pod).to_owned(), stops),
            self.after(0..if stops { 4 } else { 2 }),
        );
        if !is_due(*self.kubelet_due.entry(key.clone()).or_insert(drawn)) {
            return Ok(());
        }
        self.kubelet_due.remove(&key);
        if stops {
            return self.delete(pod, Some(0)).await.map(drop);
        }
        let container = json!({
            "name": word(&pod["spec"]["containers"][0]["name"]), "image": "main", "imageID": "", "ready": true,
            "restartCount": 0, "state": {"running": {"startedAt": timestamp()}},
        });
        let status = readiness(true).with(json!({"phase": "Running", "containerStatuses": [container]}));
        self.set_status(pod, status).await.map(drop)
    }
}
