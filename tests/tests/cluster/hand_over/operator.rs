//! Whoever disrupts a scene: predicts, begins, escalates while it is blocked, and returns the nodes.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::calls::MERGE_PATCH;
use drydock_tests::clients::eventually;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use crate::fixture::{
    Build as _, Scope, TIMEOUT, is_terminating, maintenance, name, node_selector, object, path_of, pod, texts,
};
use crate::scenes::application::TICK;
use crate::scenes::history::{Deed, State, uid};
use crate::scenes::rest::{self, Rest};
use crate::scenes::scene::SPOT;
use crate::scenes::scene::{Disruption, Kind, Moment, Room, Step, Twist};
use crate::scenes::setup::{capacity, containers, cpu_of};
use crate::scenes::trial::{Trial, is_finished};

/// A state counts only when it has lasted this long, so that what would undo it has a chance. No check relies on that.
const QUIET: Duration = Duration::from_secs(2);
/// A wait fails when nothing has happened for this long, which exceeds every timer of a scene.
const STALLED: Duration = Duration::from_secs(75);
/// It also fails when things go on happening for this long.
const ENDLESS: Duration = Duration::from_mins(4);
const BUSY_SECONDS: u8 = 5;
const EVICT_AGAIN_AFTER: Duration = Duration::from_secs(2);

pub(super) struct Operator<'a> {
    trial: &'a Trial<'a>,
    last_eviction: Option<Instant>,
}

impl<'a> Operator<'a> {
    pub(super) fn new(trial: &'a Trial<'a>) -> Self {
        Self {
            trial,
            last_eviction: None,
        }
    }

    /// Takes the scene from the prediction to the point where nothing is left. Returns how it first came to rest.
    pub(super) async fn play(&mut self) -> Result<Option<Rest>> {
        let (trial, scene) = (self.trial, self.trial.scene);
        let prediction = self.predict().await?;
        self.record(Deed::Disrupts).await?;
        self.disrupt().await?;
        if let Some((twist, moment)) = scene.twist {
            self.reach(moment).await?;
            match twist {
                Twist::Cancellation => return self.release().await.map(|()| None),
                Twist::Escalation => self.record(Deed::Escalates(scene.escalation[0])).await?,
                Twist::Restart => trial.stage.restart_controller(scene.has_gate).await?,
            }
        }
        let first = self.come_to_rest(prediction).await?;
        let mut rest = first;
        for step in scene.escalation.map(Deed::Escalates) {
            if rest != Rest::Ended && scene.disruption.has_maintenance() && !trial.history.has(step) {
                self.record(step).await?;
                rest = self.come_to_rest(None).await?;
            }
        }
        self.release().await.map(|()| Some(first))
    }

    async fn record(&self, deed: Deed) -> Result<()> {
        self.trial.history.add_deed(deed, self.trial.now().await?);
        Ok(())
    }

    /// Whether `preflight` finds something that blocks, if it can know.
    async fn predict(&self) -> Result<Option<bool>> {
        let (trial, scene) = (self.trial, self.trial.scene);
        // Which pod gets the only free place is chance.
        let options = match scene.disruption {
            _ if scene.room == Room::One => return Ok(None),
            Disruption::Drain => format!("--busy-pod-timeout={BUSY_SECONDS}s"),
            Disruption::Rollout if scene.targets == 1 => {
                format!("--busy-pod-timeout={BUSY_SECONDS}s --daemonset-pods=ignore")
            }
            Disruption::Bridge => "--busy-pod-timeout=0s --daemonset-pods=ignore".to_owned(),
            _ => return Ok(None),
        };
        let line = format!("preflight {} {options} -o json", trial.targets().join(" "));
        let _controller = trial.stage.controller_runs().await;
        let findings: Vec<Value> = eventually(&line, TIMEOUT, async || {
            let output = timeout(TIMEOUT, trial.stage.plugin.command(&line).output()).await??;
            ensure!(
                output.stderr.is_empty(),
                "{}",
                String::from_utf8_lossy(&output.stderr)
            );
            Ok(Some(serde_json::from_slice(&output.stdout)?))
        })
        .await?;
        for one in findings.iter().filter(|one| one["severity"] != "Notes") {
            trial.history.add_preface(format!(
                "preflight: {} {} {} {}",
                one["severity"], one["check"], one["pods"], one["message"]
            ));
        }
        Ok(Some(findings.iter().any(|one| one["severity"] == "Blocks")))
    }

    async fn disrupt(&self) -> Result<()> {
        let (trial, scope, targets) = (self.trial, &self.trial.scope, self.trial.targets());
        let targets: Vec<&str> = targets.iter().map(String::as_str).collect();
        let options = json!({"busyPodTimeoutSeconds": BUSY_SECONDS, "unmanagedPods": "Evict"});
        match trial.scene.disruption {
            Disruption::Drain => {
                trial
                    .apply(maintenance(&scope.name, &targets).spec(options))
                    .await
            }
            Disruption::Rollout => {
                // Members are older than their rollout, and creation times are whole seconds.
                let nodes = json!(scope.nodes().await?);
                let youngest = texts(&nodes, "/metadata/creationTimestamp")
                    .pop()
                    .context("a node")?;
                let is_later = async || {
                    Ok((scope.caller.get("/livez").await?.time()?.as_str() > youngest).then_some(()))
                };
                eventually("the next second", TIMEOUT, is_later).await?;
                let selector = node_selector("kubernetes.io/hostname", &targets);
                let spec = json!({"nodeSelector": selector, "template": options});
                trial.apply(object("NodeRollout", &scope.name).spec(spec)).await
            }
            Disruption::Bridge => self.change_targets(json!({"unschedulable": true})).await,
            Disruption::NoticeTaint => {
                let taints = json!([Scope::taints()[0], {"key": SPOT, "effect": "NoExecute"}]);
                self.change_targets(json!({"unschedulable": true, "taints": taints}))
                    .await
            }
            Disruption::Preemption => {
                let wait = "evictionrequest.coordination.k8s.io/preemption-wait";
                let class = object("PriorityClass", &scope.name).with(json!({"value": 1000}));
                trial.apply(class.annotation(wait, "20s")).await?;
                let spec = json!({
                    "priorityClassName": scope.name, "nodeSelector": {"kubernetes.io/hostname": targets[0]},
                    "containers": containers(cpu_of(trial.scene, 0)),
                });
                trial.apply(pod(rest::PREEMPTOR).spec(spec)).await
            }
        }
    }

    async fn change_targets(&self, spec: Value) -> Result<()> {
        let scope = &self.trial.scope;
        for node in self.trial.targets() {
            scope
                .patch(&scope.path("Node", &node), json!({"spec": spec}))
                .await?;
        }
        Ok(())
    }

    /// Waits for the moment, or for a state from which it will not come.
    async fn reach(&mut self, moment: Moment) -> Result<()> {
        let trial = self.trial;
        self.until("the twist", |state| {
            let is_reached = match moment {
                Moment::FirstRequest => !state.all("EvictionRequest").is_empty(),
                Moment::FirstHandOver => !trial.hand_overs().is_empty(),
            };
            if !is_reached {
                rest::of(trial, state)?;
                ensure!(trial.history.silence() >= QUIET, "things still change");
            }
            Ok(())
        })
        .await
    }

    /// Waits until the disruption has ended or is held for a true reason, and compares that with the prediction.
    async fn come_to_rest(&mut self, prediction: Option<bool>) -> Result<Rest> {
        let trial = self.trial;
        let is_escalated = trial.history.has(Deed::Escalates(trial.scene.escalation[0]));
        let blocks = || prediction.filter(|_| !is_escalated && !trial.has_daemon_come_back());
        let rest = self
            .until("the end or a true blocker", |state| {
                let rest = rest::of(trial, state)?;
                ensure!(
                    rest != Rest::Foreseeable || blocks() != Some(false),
                    "preflight found nothing that blocks, and it is blocked"
                );
                ensure!(trial.history.silence() >= QUIET, "things still change");
                Ok(rest)
            })
            .await?;
        let mut apps = trial.scene.apps.iter();
        let leaves_by_itself = apps.any(|app| matches!(app.kind, Kind::Job { finishes: true, .. }));
        ensure!(
            rest != Rest::Ended || blocks() != Some(true) || leaves_by_itself,
            "preflight found something that blocks, and it ended"
        );
        trial.history.note("rest", format!("== At rest: {rest:?}"));
        Ok(rest)
    }

    /// Ends the disruption, adds room for whatever is pending, and waits until nothing is left.
    async fn release(&mut self) -> Result<()> {
        let (trial, scope) = (self.trial, &self.trial.scope);
        self.record(Deed::Releases).await?;
        let delete = async |kind: &str, name: &str| {
            eventually(kind, TIMEOUT, async || {
                scope.delete(&scope.path(kind, name)).await.map(Some)
            })
            .await
        };
        match trial.scene.disruption {
            Disruption::Drain => delete("NodeMaintenance", &scope.name).await?,
            Disruption::Rollout => delete("NodeRollout", &scope.name).await?,
            Disruption::Bridge | Disruption::NoticeTaint => {
                let spec = json!({"unschedulable": null, "taints": Scope::taints()});
                self.change_targets(spec).await?;
            }
            Disruption::Preemption => {
                delete("Pod", rest::PREEMPTOR).await?;
                delete("PriorityClass", &scope.name).await?;
            }
        }
        for index in 0..trial.scene.nodes {
            let status = format!("{}/status", scope.path("Node", &trial.node_name(index)));
            scope.patch(&status, capacity(100)).await?;
        }
        self.until("nothing to be left", |state| {
            rest::nothing_is_left(trial, state)?;
            ensure!(trial.history.silence() >= QUIET, "things still change");
            Ok(())
        })
        .await
    }

    /// Does the operator's chores until the state passes the test.
    async fn until<T>(&mut self, what: &str, test: impl Fn(&State) -> Result<T>) -> Result<T> {
        let (history, began) = (&self.trial.history, Instant::now());
        loop {
            let state = history.present();
            let has_chores = self.do_chores(&state).await?;
            let is_late = history.silence().min(began.elapsed()) > STALLED || began.elapsed() > ENDLESS;
            match test(&state) {
                Ok(result) if !has_chores => return Ok(result),
                Err(error) if is_late => return Err(error.context(format!("waited in vain for {what}"))),
                _ => ensure!(!is_late, "a change by the operator is refused or undone"),
            }
            sleep(TICK).await;
        }
    }

    /// Returns whether a change is still to be seen. One that fails is repeated at the next tick.
    async fn do_chores(&mut self, state: &State) -> Result<bool> {
        let trial = self.trial;
        let patches = match (trial.scene.disruption, trial.history.has(Deed::Releases)) {
            (Disruption::Drain | Disruption::Rollout, false) => self.changes_of_maintenances(state),
            (Disruption::Bridge, false) => {
                self.evict(state).await?;
                Vec::new()
            }
            // The bridge would withdraw only after minutes.
            (Disruption::Bridge, true) => {
                let open = state
                    .all("EvictionRequest")
                    .into_iter()
                    .filter(|one| !is_finished(one));
                open.map(|one| (path_of(one), json!({"requesters": []})))
                    .collect()
            }
            _ => Vec::new(),
        };
        for (path, spec) in &patches {
            trial
                .scope
                .caller
                .patch(path, MERGE_PATCH, &json!({"spec": spec}))
                .await?;
        }
        Ok(!patches.is_empty())
    }

    /// Every maintenance gets the steps that have been taken. One of a rollout is completed when its node awaits the action.
    fn changes_of_maintenances(&self, state: &State) -> Vec<(String, Value)> {
        let (trial, mut patches) = (self.trial, Vec::new());
        let rollouts = state.all("NodeRollout");
        let nodes = rollouts
            .iter()
            .filter_map(|one| one["status"]["nodes"].as_array());
        let acting: Vec<_> = nodes.flatten().filter(|node| node["phase"] == "Acting").collect();
        let is_calm = rest::jobs_are_calm(state) && trial.history.silence() >= QUIET;
        for one in state.all("NodeMaintenance") {
            if one["spec"]["stage"] != "Drain" {
                continue;
            }
            for (step, field) in [
                (Step::SkipInterceptors, "skipInterceptorsAfterSeconds"),
                (Step::IgnoreBudgets, "ignoreBudgetsAfterSeconds"),
            ] {
                if trial.history.has(Deed::Escalates(step)) && one["spec"]["escalation"][field].is_null() {
                    patches.push((path_of(one), json!({"escalation": {field: 0}})));
                }
            }
            if is_calm && acting.iter().any(|node| node["maintenance"] == name(one)) {
                patches.push((path_of(one), json!({"stage": "Complete"})));
            }
        }
        patches
    }

    /// What `kubectl drain` does, but never while the controller is down and the bridge lets everything through.
    async fn evict(&mut self, state: &State) -> Result<()> {
        if self
            .last_eviction
            .is_some_and(|at| at.elapsed() < EVICT_AGAIN_AFTER)
        {
            return Ok(());
        }
        let trial = self.trial;
        let _controller = trial.stage.controller_runs().await;
        for (_, pod) in trial.remaining(state) {
            if !is_terminating(pod) {
                let eviction =
                    json!({"deleteOptions": {"preconditions": {"uid": uid(pod)}}}).named(name(pod));
                let path = format!("{}/eviction", path_of(pod));
                trial.scope.caller.post(&path, &eviction).await?;
            }
        }
        self.last_eviction = Some(Instant::now());
        Ok(())
    }
}
