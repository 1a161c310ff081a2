//! Plays the acts of a story, and then returns the cluster to its first state.

use std::cell::RefCell;
use std::time::Duration;

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use futures_util::future::try_join_all;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::facts::{Drained, Facts, Period};
use super::waits::{REACTION, Watcher};
use super::{Act, Drain, Ending, Fault, Rule, Story, mishaps, report, rules};
use crate::fixture::{
    Build as _, SURGE, Scope, TIMEOUT, is_terminating, is_true, name, node, object, path_of,
};
use crate::scenes::downtime::Outage;
use crate::scenes::findings::Findings;
use crate::scenes::fragile::Fragile;
use crate::scenes::history::{Deed, State, uid};
use crate::scenes::moves;
use crate::scenes::play::{play, remove};
use crate::scenes::plot::Drainer;
use crate::scenes::rest::nothing_is_left;
use crate::scenes::scene::{App, Kind, Place};
use crate::scenes::setup::capacity;
use crate::scenes::trial::{Trial, is_finished, node_of, serves};
use crate::scenes::twins::twin::DEPLOYED;
use crate::stage::Stage;

/// As in kubectl.
const RETRY: Duration = Duration::from_secs(5);
/// How long open requests are watched after the last act.
const EPILOGUE: Duration = Duration::from_secs(80);
/// A request outlasts its drainer by up to 15 minutes.
const CLEAN_UP: Duration = Duration::from_mins(17);
/// The node that joins at the end, so that all pods fit.
const SPARE_NODE: usize = 9;
/// The other node in the zone of [`Place::Zone`].
const TAINTED_NODE: usize = 8;
/// What [`Act::NoLongerDown`] allows.
const EXTRA_DOWNTIME: Duration = Duration::from_secs(10);

pub(crate) struct Told {
    pub(crate) findings: Findings,
    pub(crate) timeline: String,
    /// The caller removes it.
    pub(crate) scope: Scope,
}

struct Narrator<'a> {
    story: &'a Story,
    /// Whether the bridge reviews the drainers' evictions.
    has_drydock: bool,
    trial: &'a Trial<'a>,
    facts: &'a RefCell<Facts>,
    watcher: Watcher<'a>,
    /// Maintenances take turns, since they have one name.
    maintenance: Mutex<()>,
}

/// Plays a story in a scope of this name. `inject` returns when a fault is over. The first wait in vain ends the story.
pub(crate) async fn tell(
    stage: &Stage,
    name: &str,
    story: &Story,
    inject: impl AsyncFn(Fault) -> Result<()>,
) -> Result<Told> {
    let scope = stage.cluster.scope(name).await?;
    let (trial, facts) = (
        &Trial::new(stage, &story.scene, scope.clone()),
        &RefCell::<Facts>::default(),
    );
    let narrator = Narrator::new(story, trial, facts, true);
    let script = async {
        if story.has_defaults() {
            let acts = timeout(story.length(), Box::pin(narrator.perform_all(&inject)));
            return acts.await.unwrap_or(Ok(()));
        }
        let whole = async {
            Box::pin(narrator.perform_all(&inject)).await?;
            Box::pin(narrator.end()).await
        };
        tokio::select! {
            ended = whole => ended,
            () = narrator.watcher.until_violation() => Ok(()),
        }
    };
    let played = Box::pin(play(trial, Box::pin(script))).await;
    let timeline = trial.history.print(&[]);
    let mut findings = if story.has_defaults() {
        Findings::default()
    } else {
        rules::judge(trial, &facts.borrow())
    };
    findings.add(facts.take().findings);
    played.map_err(|error| error.context(timeline.clone()))?;
    Ok(Told {
        findings,
        timeline,
        scope,
    })
}

impl<'a> Narrator<'a> {
    fn new(story: &'a Story, trial: &'a Trial<'a>, facts: &'a RefCell<Facts>, has_drydock: bool) -> Self {
        Self {
            story,
            has_drydock,
            trial,
            facts,
            watcher: Watcher::new(trial, facts),
            maintenance: Mutex::default(),
        }
    }

    fn note(&self, line: &str) {
        self.trial.history.note("story", format!("== {line}"));
    }

    fn names(&self, nodes: &[usize]) -> Vec<String> {
        nodes.iter().map(|node| self.trial.node_name(*node)).collect()
    }

    async fn patch_app(&self, name: &str, patch: Value) -> Result<()> {
        let is_set = |app: &App| app.name == name && app.kind == Kind::StatefulSet;
        let kind = if self.trial.scene.apps.iter().any(is_set) {
            "StatefulSet"
        } else {
            "Deployment"
        };
        let scope = &self.trial.scope;
        scope.patch(&scope.path(kind, name), patch).await.map(drop)
    }

    async fn begin(&self) -> Result<()> {
        if self.trial.scene.database().and_then(App::place) == Some(Place::Zone) {
            let taints = json!({"taints": [{"key": "dedicated", "effect": "NoSchedule"}]});
            let node = node(&self.trial.node_name(TAINTED_NODE)).label("zone", "0");
            self.trial.scope.add_node(node.spec(taints)).await?;
        }
        // The set-up has shortened the timeout of surges.
        for app in &self.trial.scene.apps {
            let patch = json!({"metadata": {"annotations": {format!("{SURGE}-timeout"): null}}});
            self.patch_app(app.name, patch).await?;
        }
        self.trial
            .history
            .add_deed(Deed::Disrupts, self.trial.now().await?);
        Ok(())
    }

    async fn perform_all(&self, inject: &impl AsyncFn(Fault) -> Result<()>) -> Result<()> {
        self.begin().await?;
        let began = Instant::now();
        let acts = self.story.acts.iter().map(async |(at, act)| {
            sleep_until(began + Duration::from_secs(*at)).await;
            Box::pin(self.perform(act, inject)).await
        });
        try_join_all(acts).await.map(drop)
    }

    fn downtime(&self, app: &str) -> Duration {
        self.trial.outages(app).iter().map(Outage::length).sum()
    }

    fn fewest_serving(&self, app: &str) -> Option<usize> {
        let history = &self.trial.history;
        let states = history.states("Pod", history.when(Deed::Disrupts)?.time, u64::MAX);
        let counts = |pod: &&Value| pod["metadata"]["labels"]["app"] == app && serves(pod);
        states
            .iter()
            .map(|(state, _)| state.all("Pod").into_iter().filter(counts).count())
            .min()
    }

    /// Repeats the story's quota and drains in a copy of its scene, one after the other and with kubectl.
    async fn downtime_without_drydock(&self, app: &str) -> Result<Duration> {
        let Trial {
            stage, scene, scope, ..
        } = self.trial;
        let scope = stage.cluster.scope(&format!("{}-without", scope.name)).await?;
        let (trial, facts) = (Trial::new(stage, scene, scope), RefCell::default());
        let copy = Narrator::new(self.story, &trial, &facts, false);
        let script = async {
            copy.begin().await?;
            for (_, act) in &self.story.acts {
                match act {
                    Act::QuotaSparesOne => copy.spare_one_pod().await?,
                    Act::Drain(drain) => {
                        Box::pin(copy.drain(&Drain {
                            by: Drainer::Patient,
                            ..drain.clone()
                        }))
                        .await?;
                    }
                    _ => {}
                }
            }
            trial
                .shows(1, "Pod", |pod| {
                    pod["metadata"]["labels"]["app"] == app && serves(pod)
                })
                .await?;
            Ok(copy.downtime(app))
        };
        let downtime = Box::pin(play(&trial, Box::pin(script))).await;
        remove(&trial.scope).await?;
        downtime
    }

    async fn perform(&self, act: &Act, inject: &impl AsyncFn(Fault) -> Result<()>) -> Result<()> {
        let trial = self.trial;
        self.note(&format!("{act:?}"));
        match *act {
            Act::Drain(ref drain) => Box::pin(self.drain(drain)).await?,
            Act::Cordon(ref nodes) => moves::mark(trial, Drainer::Patient, &self.names(nodes)).await?,
            Act::Uncordon(ref nodes) => moves::unmark(trial, Drainer::Patient, &self.names(nodes)).await?,
            Act::AddNode(index) => self.add_node(index).await?,
            Act::Pulls(can_pull) => trial.can_pull.set(can_pull),
            Act::Quota(is_on) => self.set_quota(is_on.then_some(0)).await?,
            Act::QuotaSparesOne => self.spare_one_pod().await?,
            Act::Unready { app, node, seconds } => {
                if let Some(pod) = mishaps::victim(trial, app, node) {
                    mishaps::fail_probe(trial, &pod, seconds).await?;
                }
            }
            Act::Crash { app, after, seconds } => mishaps::crash(trial, app, after, seconds).await?,
            Act::Task {
                node,
                seconds,
                has_hook,
            } => {
                let name = format!("task-{}", self.facts.borrow().tasks.len());
                self.facts.borrow_mut().tasks.insert(name.clone(), has_hook);
                Box::pin(mishaps::run_task(trial, &name, node, seconds, has_hook)).await?;
            }
            Act::Fragile {
                node,
                ref pod,
                seconds,
                ends_with_consent,
            } => {
                Box::pin(self.run_fragile(pod, node, seconds, ends_with_consent)).await?;
            }
            Act::Evict { app, node } => {
                if let Some(pod) = mishaps::victim(trial, app, node) {
                    self.evict(&pod).await?;
                }
            }
            Act::Deploy { app } => self.deploy(app).await?,
            Act::Scale { app, replicas } => self.scale(app, replicas).await?,
            Act::Annotate(app, name, value) => self.annotate(app, name, value).await?,
            Act::Fault(fault) => self.inject_fault(fault, inject).await?,
            Act::Has { node, pods } => {
                let (state, node) = (trial.history.present(), trial.node_name(node));
                let own = state
                    .all("Pod")
                    .into_iter()
                    .filter(|pod| node_of(pod) == Some(&node));
                self.expect(act, own.count() == pods);
            }
            Act::WasDown { app, at_most } => {
                let outages = trial.outages(app);
                self.expect(
                    act,
                    matches!(&outages[..], [one] if one.length().as_secs() <= at_most),
                );
            }
            Act::NoLongerDown(app) => {
                let without = Box::pin(self.downtime_without_drydock(app)).await?;
                let with = self.downtime(app);
                self.note(&format!(
                    "{app} was down for {with:.1?}, and without Drydock for {without:.1?}"
                ));
                self.expect(act, !with.is_zero() && with <= without + EXTRA_DOWNTIME);
            }
            Act::StayedUp(app) => self.expect(act, trial.outages(app).is_empty()),
            Act::Kept(app, pods) => self.expect(act, self.fewest_serving(app) >= Some(pods)),
        }
        Ok(())
    }

    async fn run_fragile(&self, pod: &Fragile, node: usize, seconds: u64, consents: bool) -> Result<()> {
        let name = format!("fragile-{}", self.facts.borrow().fragile_pods);
        self.facts.borrow_mut().fragile_pods += 1;
        mishaps::run_fragile(self.trial, (&name, pod), node, seconds, consents).await
    }

    async fn deploy(&self, app: &'static str) -> Result<()> {
        self.facts
            .borrow_mut()
            .deploys
            .entry(app)
            .or_default()
            .push(Instant::now());
        let version = self.facts.borrow().deploys[app].len().to_string();
        let template = json!({}).label(DEPLOYED, &version);
        self.patch_app(app, json!({"spec": {"template": template}})).await
    }

    async fn inject_fault(&self, fault: Fault, inject: &impl AsyncFn(Fault) -> Result<()>) -> Result<()> {
        let (index, began) = (self.facts.borrow().faults.len(), Instant::now());
        self.facts.borrow_mut().faults.push(Period::begin());
        inject(fault).await?;
        let mut facts = self.facts.borrow_mut();
        facts.faults[index].end();
        if let Fault::Lag {
            resource: resource @ ("pods" | "nodes"),
            ..
        } = fault
        {
            facts.lags.push((resource, began..Instant::now()));
        }
        self.note(&format!("{fault:?} is over"));
        Ok(())
    }

    fn expect(&self, act: &Act, holds: bool) {
        let findings = &mut self.facts.borrow_mut().findings;
        findings.expect(Rule::AsWritten, holds, &format!("{act:?} does not hold"));
    }

    async fn evict(&self, pod: &Value) -> Result<()> {
        let state = self.trial.history.present();
        self.facts.borrow_mut().ask(pod);
        if moves::evict(self.trial, "second-evictor", pod, true).await? {
            self.facts.borrow_mut().pass(&[uid(pod).to_owned()], Some(&state));
        }
        Ok(())
    }

    async fn annotate(&self, app: Option<&str>, name: &str, value: &str) -> Result<()> {
        let scope = &self.trial.scope;
        let key = format!("evictionrequest.coordination.k8s.io/{name}");
        let patch = json!({"metadata": {"annotations": {key: (!value.is_empty()).then_some(value)}}});
        match app {
            Some(app) => self.patch_app(app, patch).await,
            None => scope
                .patch(&scope.path("Namespace", &scope.name), patch)
                .await
                .map(drop),
        }
    }

    async fn scale(&self, app: &'static str, replicas: usize) -> Result<()> {
        self.facts
            .borrow_mut()
            .scales
            .push((app, Instant::now(), replicas));
        self.patch_app(app, json!({"spec": {"replicas": replicas}})).await
    }

    async fn add_node(&self, index: usize) -> Result<()> {
        let node = node(&self.trial.node_name(index)).label("zone", &index.to_string());
        self.trial.scope.add_node(node.with(capacity(20))).await.map(drop)
    }

    async fn spare_one_pod(&self) -> Result<()> {
        let pods: usize = self.trial.scene.apps.iter().map(App::replicas).sum();
        self.set_quota(Some(pods + 1)).await
    }

    async fn set_quota(&self, pods: Option<usize>) -> Result<()> {
        let scope = &self.trial.scope;
        let quota = object("ResourceQuota", "full")
            .namespace(&scope.name)
            .spec(json!({"hard": {"pods": pods.unwrap_or_default().to_string()}}));
        let was_on = self.facts.borrow().has_quota();
        match (was_on, pods.is_some()) {
            (false, true) => {
                self.facts.borrow_mut().quotas.push(Period::begin());
                self.trial.apply(quota).await
            }
            (true, false) => {
                if let Some(last) = self.facts.borrow_mut().quotas.last_mut() {
                    last.end();
                }
                scope.caller.delete(&path_of(&quota)).await.map(drop)
            }
            _ => Ok(()),
        }
    }

    fn note_asks(&self, drained: &Drained, pods: &[&Value]) {
        for pod in pods {
            let mut facts = self.facts.borrow_mut();
            // A maintenance asks for a pod as soon as it arrives, not at the next round.
            if drained.by.is_drydock()
                && let Some(arrival) = self
                    .trial
                    .history
                    .first(pod, |one| drained.has_node_of(&one.object))
                && arrival.seen >= drained.period.since
            {
                let asks = facts.asks.entry(uid(pod).to_owned()).or_default();
                if asks.first().is_none_or(|first| arrival.seen < *first) {
                    asks.insert(0, arrival.seen);
                }
            }
            facts.ask(pod);
        }
    }

    async fn drain(&self, drain: &Drain) -> Result<()> {
        let (trial, by, nodes) = (self.trial, drain.by, self.names(&drain.nodes));
        let _turn = if by.is_drydock() {
            Some(self.maintenance.lock().await)
        } else {
            None
        };
        let mark = Drained {
            by,
            nodes: nodes.clone(),
            period: Period::begin(),
        };
        self.facts.borrow_mut().marks.push(mark);
        moves::label(trial, by, &nodes).await?;
        moves::mark(trial, by, &nodes).await?;
        sleep(Duration::from_secs(drain.lead)).await;
        let drained = Drained {
            by,
            nodes,
            period: Period::begin(),
        };
        let index = self.facts.borrow().drains.len();
        self.facts.borrow_mut().drains.push(drained.clone());
        let end = drained.period.since + Duration::from_secs(drain.patience);
        let left = loop {
            let end = end + self.facts.borrow().allowed_delay(&drained);
            let state = trial.history.present();
            let mut pods = state.all("Pod");
            pods.retain(|pod| drained.wants(trial, pod));
            self.note_asks(&drained, &pods);
            let awaits_condition = by.is_drydock()
                && !state
                    .all("NodeMaintenance")
                    .iter()
                    .any(|one| is_true(one, "Drained"));
            let is_over = (pods.is_empty() && !awaits_condition) || Instant::now() >= end || {
                let round = moves::evict_all(trial, by, &pods, self.has_drydock).await?;
                // At first, the state may not show this drain's own mark.
                let is_current = drain.lead > 0 || drained.period.since.elapsed() >= RETRY;
                self.facts
                    .borrow_mut()
                    .pass(&round.passed, is_current.then_some(&state));
                round.has_failed
            };
            if is_over {
                break pods
                    .into_iter()
                    .filter(|pod| !is_terminating(pod))
                    .cloned()
                    .collect::<Vec<_>>();
            }
            sleep_until(end.min(Instant::now() + RETRY)).await;
        };
        self.watcher.drain_ends(&drained, &left);
        self.facts.borrow_mut().drains[index].period.end();
        let left: Vec<_> = left.iter().map(name).collect();
        self.note(&format!("{by:?} stops, leaves {left:?}, and {:?}", drain.then));
        match drain.then {
            Ending::Returns => moves::unmark(trial, by, &drained.nodes).await?,
            Ending::Abandons => {}
            Ending::Reboots => {
                mishaps::reboot(trial, &drained.nodes).await?;
                moves::unmark(trial, by, &drained.nodes).await?;
            }
            Ending::Removes => moves::remove(trial, &drained.nodes).await?,
        }
        if by.is_drydock() {
            self.until(CLEAN_UP, |state| state.all("NodeMaintenance").is_empty())
                .await;
        }
        Ok(())
    }

    /// Waits until the state passes the test, but no longer than this.
    async fn until(&self, patience: Duration, holds: impl Fn(&State) -> bool) {
        let (history, began) = (&self.trial.history, Instant::now());
        while !holds(&history.present()) && began.elapsed() < patience {
            sleep(Duration::from_secs(1)).await;
            history.next_change(RETRY).await;
        }
    }

    /// Also fails during a deploy, which may have come too late to have changed a pod yet.
    fn nothing_is_left(&self, state: &State) -> Result<()> {
        for app in &self.trial.scene.apps {
            for pod in state.members(app) {
                let is_outdated = self.facts.borrow().is_outdated(app, pod);
                ensure!(!is_outdated, "{} outlives a deploy", name(pod));
            }
        }
        nothing_is_left(self.trial, state)
    }

    async fn end(&self) -> Result<()> {
        let trial = self.trial;
        let last_fault = self
            .facts
            .borrow()
            .faults
            .iter()
            .filter_map(|fault| fault.until)
            .max();
        sleep_until(last_fault.map_or_else(Instant::now, |end| end + REACTION)).await;
        self.until(EPILOGUE, |state| {
            state.all("EvictionRequest").into_iter().all(is_finished)
        })
        .await;
        trial.history.add_deed(Deed::Releases, trial.now().await?);
        trial.can_pull.set(true);
        self.set_quota(None).await?;
        for node in trial.scope.nodes().await? {
            let patch = json!({"spec": {"unschedulable": null, "taints": Scope::taints()}});
            trial.scope.patch(&path_of(&node), patch).await?;
        }
        self.add_node(SPARE_NODE).await?;
        for app in &trial.scene.apps {
            self.scale(app.name, app.replicas()).await?;
        }
        self.until(CLEAN_UP, |state| self.nothing_is_left(state).is_ok())
            .await;
        let left = self.nothing_is_left(&trial.history.present());
        let report = eventually("the report", TIMEOUT, async || {
            let report = trial.stage.report(&trial.scope.name).await?;
            report::is_true_to(trial, &self.facts.borrow(), &report).map(Some)
        });
        let report = report.await;
        let findings = &mut self.facts.borrow_mut().findings;
        let cause = |error: anyhow::Error| error.root_cause().to_string();
        match left {
            Ok(()) => findings.tally.count(Rule::NothingIsLeft, None),
            Err(error) => findings.expect(Rule::NothingIsLeft, false, &cause(error)),
        }
        match report {
            Ok(tally) => findings.tally.add(&tally),
            Err(error) => findings.expect(Rule::ReportIsTrue, false, &cause(error)),
        }
        Ok(())
    }
}
