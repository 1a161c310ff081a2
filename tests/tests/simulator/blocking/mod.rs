//! One pod whose data a hook or an interceptor saves, while any program tries to evict it. The scene plays the pod and the backup,
//! and so knows whether the backup has really run. A seed draws the [`plot`], and the [`rules`] judge it.

mod plot;
mod rules;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, Result};
use drydock_tests::calls::MERGE_PATCH;
use futures_util::future::{select_all, try_join_all};
use jiff::SignedDuration;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use self::plot::{BLOCK, Backup, Change, Evictor, LAST_ACT, Life, Loss, Plot, Setup};
pub(crate) use self::rules::Rule;
use self::rules::Truth;
use crate::fixture::{
    Build as _, POOL, eviction_request, maintenance, name, node, now, object, pod, request_of,
};
use crate::scenes::application::{readiness, serve};
use crate::scenes::findings::Findings;
use crate::scenes::history::{self, uid};
use crate::scenes::moves;
use crate::scenes::plot::{Drainer, plain_hook};
use crate::scenes::scene::{App, Outcome, Room};
use crate::scenes::story::named::{app, scene};
use crate::scenes::trial::{Trial, active_interceptor};
use crate::scenes::twins::change::patch_pod;
use crate::stage::Stage;

const POD: &str = "db";
/// How many seeds share a cluster, whose start takes most of the time. They also suffer each other's faults.
pub(crate) const BATCH: u64 = 20;
const SAVED: &str = "saved";
const RETRY: Duration = Duration::from_secs(5);
/// When everything is repaired. Every deadline has passed by then.
const REPAIR: Duration = Duration::from_secs(LAST_ACT + 50);
/// Longer than the backoff of a hook that has failed until then.
const PATIENCE: Duration = Duration::from_mins(7);

struct World<'a> {
    trial: &'a Trial<'a>,
    plot: &'a Plot,
    pod: Value,
    /// The name of the interceptor, if a program saves the data.
    program: String,
    is_repaired: Cell<bool>,
    truth: RefCell<Truth>,
}

impl World<'_> {
    fn setup(&self) -> Setup {
        self.truth
            .borrow()
            .setups
            .last()
            .map_or(Setup::Absent, |(_, setup)| *setup)
    }

    async fn set_up(&self, setup: Setup) -> Result<()> {
        let selector = json!({"podSelector": {"matchLabels": {"plot": self.trial.scope.name}}});
        let hook = |action| {
            object("EvictionHook", "backup")
                .spec(json!({"timeoutSeconds": 10}))
                .spec(action)
        };
        let step = match self.plot.backup {
            Backup::Call(path) => {
                let path = if self.is_repaired.get() { "succeeds" } else { path };
                hook(json!({"http": {"port": "admin", "path": format!("/{path}")}}))
            }
            Backup::Wait => hook(json!({"wait": {"until": format!("'{SAVED}' in pod.metadata.labels")}})),
            Backup::Program => {
                object("EvictionInterceptor", &self.program).spec(json!({"interceptorName": self.program}))
            }
        };
        match setup {
            Setup::With(policy) => {
                self.trial
                    .apply(step.spec(selector).spec(json!({"onFailure": policy})))
                    .await?;
            }
            Setup::Absent => {
                let path = self
                    .trial
                    .scope
                    .path(step["kind"].as_str().context("a kind")?, name(&step));
                self.trial.scope.caller.delete(&path).await?;
            }
        }
        if self.setup() != setup || self.truth.borrow().setups.is_empty() {
            self.truth.borrow_mut().setups.push((Instant::now(), setup));
        }
        Ok(())
    }

    async fn live(&self, life: Life) -> Result<()> {
        let waiting = json!({"waiting": {"reason": "PodInitializing"}});
        let (phase, state, last) = match life {
            Life::Running => (
                "Running",
                json!({"running": {"startedAt": format!("{:.0}", now())}}),
                Value::Null,
            ),
            Life::Rebooted => (
                "Pending",
                waiting,
                json!({"terminated": {"exitCode": 255, "reason": "Unknown"}}),
            ),
            Life::NeverStarted => ("Pending", waiting, Value::Null),
        };
        let container = json!({
            "name": "main", "image": "main", "imageID": "", "ready": life == Life::Running, "restartCount": 0,
            "state": state, "lastState": last,
        });
        let address = self.trial.stage.pod_address();
        let status = readiness(life == Life::Running)
            .with(json!({"phase": phase, "containerStatuses": [container], "podIP": address, "podIPs": [{"ip": address}]}));
        patch_pod(self.trial, &self.pod, "/status", json!({"status": status})).await?;
        self.truth.borrow_mut().lives.push((Instant::now(), life));
        Ok(())
    }

    async fn change(&self, change: Change) -> Result<()> {
        self.trial.history.note("change", format!("== {change:?}"));
        match change {
            Change::Repair => {
                self.is_repaired.set(true);
                self.set_up(self.setup()).await
            }
            Change::Setup(setup) => self.set_up(setup).await,
            Change::Life(life) => self.live(life).await,
            Change::Fault(fault) => self.trial.stage.inject(fault).await,
        }
    }

    /// Saves the data for a `wait` hook or as the program, once that works and is asked for.
    async fn save(&self) -> Result<!> {
        loop {
            sleep(Duration::from_secs(1)).await;
            let state = self.trial.history.present();
            let Some(request) = state.request(&self.pod).filter(|_| self.is_repaired.get()) else {
                continue;
            };
            match (self.plot.backup, active_interceptor(request)) {
                (Backup::Wait, "backup.hook.drydock") => {
                    self.truth.borrow_mut().saved.get_or_insert_with(Instant::now);
                    patch_pod(self.trial, &self.pod, "", json!({}).label(SAVED, "yes")).await?;
                }
                (Backup::Program, active) if active == self.program => {
                    self.truth.borrow_mut().saved.get_or_insert_with(Instant::now);
                    let (mut reports, now) =
                        (request["status"]["interceptors"].clone(), format!("{:.0}", now()));
                    for own in reports
                        .as_array_mut()
                        .into_iter()
                        .flatten()
                        .filter(|one| one["name"] == active)
                    {
                        *own = own
                            .take()
                            .with(json!({"startTime": now, "heartbeatTime": now, "completionTime": now}));
                    }
                    let version = &request["metadata"]["resourceVersion"];
                    let patch = json!({"metadata": {"resourceVersion": version}, "status": {"interceptors": reports}});
                    let path = request_of(&self.pod) + "/status";
                    self.trial.scope.caller.patch(&path, MERGE_PATCH, &patch).await?;
                }
                _ => {}
            }
        }
    }

    async fn evict(&self, evictor: Evictor) -> Result<()> {
        let (trial, nodes) = (self.trial, self.trial.targets());
        trial.history.note("evictor", format!("== {evictor:?}"));
        let drainer = match evictor {
            Evictor::Maintenance { skips, ignores } => {
                let escalation =
                    json!({"skipInterceptorsAfterSeconds": skips, "ignoreBudgetsAfterSeconds": ignores});
                let options = json!({"unmanagedPods": null, "escalation": escalation});
                return trial
                    .apply(maintenance(&trial.scope.name, &[&nodes[0]]).spec(options))
                    .await;
            }
            Evictor::Requester { deadline } => {
                let deadline = deadline.map(|after| {
                    format!(
                        "{:.0}",
                        now() + SignedDuration::from_secs(after.cast_signed() + 1)
                    )
                });
                let requester = json!({"name": "person.example.com", "deadline": deadline});
                let request = eviction_request(&trial.scope.name, POD, uid(&self.pod));
                return trial
                    .apply(request.spec(json!({"requesters": [requester]})))
                    .await;
            }
            Evictor::Drainer(drainer) => {
                moves::label(trial, drainer, &nodes).await?;
                moves::mark(trial, drainer, &nodes).await?;
                drainer
            }
            Evictor::InService => Drainer::Patient,
        };
        loop {
            moves::evict_all(trial, drainer, &[&self.pod], true).await?;
            sleep(RETRY).await;
        }
    }

    /// Plays the plot, and ends when the pod has been evicted or should have been long ago.
    async fn run(&self) -> Result<()> {
        let evictors = self.plot.evictors.iter().map(async |(second, evictor)| {
            sleep(Duration::from_secs(*second)).await;
            self.evict(*evictor).await
        });
        let changes = self.plot.changes.iter().map(async |(second, change)| {
            sleep(Duration::from_secs(*second)).await;
            self.change(*change).await
        });
        let repair = async {
            sleep(REPAIR).await;
            for change in [Change::Life(Life::Running), Change::Repair, Change::Setup(BLOCK)] {
                self.change(change).await?;
            }
            Ok(())
        };
        let eviction = async {
            while self
                .trial
                .history
                .first(&self.pod, history::Change::is_deletion)
                .is_none()
            {
                self.trial.history.next_change(PATIENCE).await;
            }
        };
        let acts =
            async { tokio::try_join!(try_join_all(evictors), try_join_all(changes), repair, self.save()) };
        tokio::select! {
            Err(error) = Box::pin(acts) => Err(error),
            _ = timeout(REPAIR + PATIENCE, eviction) => Ok(()),
        }
    }
}

/// The pod, which listens at this port.
fn subject(node: &str, loss: Loss, port: u16) -> Value {
    let mut container =
        json!({"name": "main", "image": "main", "ports": [{"name": "admin", "containerPort": port}]});
    let mut subject = pod(POD).on(node);
    if loss == Loss::EmptyDir {
        container["volumeMounts"] = json!([{"name": "pgdata", "mountPath": "/var/lib/postgresql/data"}]);
        subject = subject.pod_spec(json!({"volumes": [{"name": "pgdata", "emptyDir": {}}]}));
    }
    if loss != Loss::Pod {
        subject = subject.owned_by(&json!({"apiVersion": "db.example.com/v1", "kind": "Database", "metadata": {"name": POD, "uid": POD}}));
    }
    subject.pod_spec(json!({"containers": [container]}))
}

/// Sets the plot up, plays it, and returns what has really happened.
async fn find_truth(trial: &Trial<'_>, plot: &Plot, port: u16) -> Result<Truth> {
    let node_name = trial.node_name(0);
    trial.scope.add_node(node(&node_name)).await?;
    let world = World {
        trial,
        plot,
        pod: trial
            .scope
            .create(subject(&node_name, plot.loss, port).label("plot", &trial.scope.name))
            .await?,
        program: format!("{}.example.com", trial.scope.name),
        is_repaired: Cell::new(false),
        truth: RefCell::new(Truth::new()),
    };
    world.live(plot.life).await?;
    world.set_up(plot.setup).await?;
    if let Some(priority) = plot.other_hook_priority {
        let delay = json!({"podSelector": {"matchLabels": {"app": POD}}, "wait": {}, "timeoutSeconds": 20, "priority": priority});
        trial.apply(object("EvictionHook", "delay").spec(delay)).await?;
    }
    sleep(RETRY).await;
    world.truth.borrow_mut().began = Instant::now();
    world.run().await?;

    let calls = trial.history.calls_of(&world.pod);
    let success = calls
        .iter()
        .find(|call| call.method == "POST" && call.status == 200);
    let requests = trial.history.changes("EvictionRequest");
    let requests: BTreeSet<_> = requests.iter().map(|change| uid(&change.object)).collect();
    let truth = world.truth.into_inner();
    Ok(Truth {
        saved: truth.saved.or(success.map(|call| call.at.time)),
        evicted: trial
            .history
            .first(&world.pod, history::Change::is_deletion)
            .map(|change| change.seen),
        has_failed_open: trial.stage.has_failed_open(uid(&world.pod)),
        requests: requests.len(),
        ..truth
    })
}

/// Plays the batch of this seed. Returns its findings, and the timeline of that seed.
pub(crate) async fn play(stage: &Stage, seed: u64) -> Result<(Findings, String)> {
    let seeds = (0..BATCH).map(|index| seed - seed % BATCH + index);
    let played = try_join_all(seeds.clone().map(|one| Box::pin(play_seed(stage, one)))).await?;
    let (mut all, mut shown) = (Findings::default(), String::new());
    for (one, (mut findings, timeline)) in seeds.zip(played) {
        for violation in &mut findings.violations {
            *violation = format!("{violation} (SEED=blocking-{one})");
        }
        all.add(findings);
        if one == seed {
            shown = timeline;
        }
    }
    Ok((all, shown))
}

async fn play_seed(stage: &Stage, seed: u64) -> Result<(Findings, String)> {
    let plot = Plot::draw(seed);
    // A call is answered by the outcome of the scene's hook with the name of its path. The scene itself is not built.
    let answers = [
        ("succeeds", Outcome::Succeeds),
        ("fails-once", Outcome::FailsOnce),
        ("fails", Outcome::Fails),
        ("hangs", Outcome::Hangs),
    ];
    let hooks = answers.map(|(path, outcome)| plain_hook(path, outcome)).into();
    let scene = scene(
        Room::Plenty,
        vec![App {
            hooks,
            ..app("answers", &[])
        }],
    );
    let (trial, listener) = (
        Trial::new(stage, &scene, stage.cluster.scope(&format!("n{seed}")).await?),
        stage.listen().await?,
    );
    trial.history.add_preface(format!("{plot:?}"));
    let watches = ["Pod", "Node", "EvictionRequest"].map(|kind| {
        let pool = (kind == "Node").then(|| format!("{POOL}%3D{}", trial.scope.name));
        let path = format!(
            "{}?labelSelector={}",
            trial.scope.path(kind, ""),
            pool.unwrap_or_default()
        );
        Box::pin(trial.history.follow(&trial.scope.caller, path))
    });
    let truth = tokio::select! {
        truth = Box::pin(find_truth(&trial, &plot, listener.local_addr()?.port())) => truth,
        (Err(error), ..) = select_all(watches) => Err(error),
        Err(error) = Box::pin(serve(&trial, &listener)) => Err(error),
    };
    let truth = truth.with_context(|| trial.history.print(&[]))?;
    Ok((rules::judge(&plot, &truth), trial.history.print(&[])))
}
