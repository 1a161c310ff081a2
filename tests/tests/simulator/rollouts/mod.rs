//! Rollouts on a few machines, while things go wrong and a person steps in. Afterwards the rollouts have to come to their end.
//!
//! | module | has |
//! | --- | --- |
//! | [`scene`] | what a seed draws: the nodes, the workloads, the rollouts, and which deeds can happen |
//! | [`machines`] | the machines with their kubelets |
//! | [`jobs`], [`programs`] | the actions: Jobs, the node agent, `--exec`, and the manual's external program |
//! | [`deeds`] | what goes wrong, and how the operator steps in |
//! | [`fragile`] | pods that a drain must not destroy, and their rule |
//! | [`operator`] | how the operator helps the rollouts on, also after a restore |
//! | [`rules`], [`changes`], [`deadlock`] | what must hold for the machines, and for each change of a rollout's status |
//!
//! All of these act in *ticks* of a random length, on the objects as they were when the tick began.

mod changes;
mod deadlock;
mod deeds;
mod fragile;
mod jobs;
mod machines;
mod objects;
mod operator;
mod programs;
mod rules;
mod scene;

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, ensure};
use drydock_tests::calls::{MERGE_PATCH, STRATEGIC_PATCH};
use fastrand::Rng;
use futures_util::future::select_all;
use http::header::CONTENT_TYPE;
use http::{Method, Request};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

pub(crate) use self::rules::Rule;
use self::scene::Scene;
use crate::fixture::{Build as _, collection_of, path, path_of};
use crate::scenes::findings::Findings;
use crate::scenes::history::{History, State, uid};
use crate::stage::Stage;

/// The length of a tick, in milliseconds. Short ones let a deed come between two steps of the controller.
const TICK: Range<u64> = 20..900;
/// How long things go wrong, and how long the rollouts may take after that.
const CHAOS: Duration = Duration::from_secs(50);
const CALM: Duration = Duration::from_mins(10);
const NAMESPACE: &str = "default";

struct World<'a> {
    stage: &'a Stage,
    scene: Rc<Scene>,
    history: &'a History,
    /// The objects when this tick began.
    state: State,
    rng: Rng,
    /// Whether things still go wrong.
    is_chaos: bool,
    machines: BTreeMap<String, machines::Machine>,
    /// By the UID of a pod that is no Job's, when its kubelet will have started or stopped it.
    kubelet_due: BTreeMap<(String, bool), Instant>,
    jobs: jobs::Jobs,
    programs: programs::Programs,
    troubles: deeds::Troubles,
    stays: fragile::Stays,
    operator: operator::Operator,
    judge: rules::Judge,
}

fn is_due(time: Instant) -> bool {
    time <= Instant::now()
}

impl World<'_> {
    fn one_in(&mut self, n: u32) -> bool {
        self.rng.u32(..n) == 0
    }

    /// A time so many seconds from now.
    fn after(&mut self, seconds: Range<u64>) -> Instant {
        Instant::now() + Duration::from_millis(self.rng.u64(seconds.start * 1000..seconds.end * 1000))
    }

    fn log(&self, line: &str) {
        self.history.note("world", format!("== {line}"));
    }

    /// Returns whether the write has succeeded. Its object may have changed or gone since the tick began.
    async fn send(&self, method: Method, path: &str, media_type: &str, body: &Value) -> Result<bool> {
        let request = Request::builder()
            .method(&method)
            .uri(path)
            .header(CONTENT_TYPE, media_type);
        let request = request.body(body.to_string().into())?;
        let reply = Box::pin(self.stage.network.front.send("admin", request)).await;
        let status = reply.status();
        if !status.is_success() && ![404, 409].contains(&status.as_u16()) {
            let text = reply.into_body().collect().await.unwrap_or_default().to_bytes();
            let text = String::from_utf8_lossy(&text);
            ensure!(text.contains("metadata.uid"), "{method} {path}: {text}");
        }
        Ok(status.is_success())
    }

    async fn create(&self, object: &Value) -> Result<bool> {
        self.send(Method::POST, &collection_of(object), "application/json", object)
            .await
    }

    async fn patch(&self, object: &Value, patch: Value) -> Result<bool> {
        let patch = patch.with(json!({"metadata": {"uid": uid(object)}}));
        self.send(Method::PATCH, &path_of(object), MERGE_PATCH, &patch)
            .await
    }

    /// Keeps the conditions that the status does not name.
    async fn set_status(&self, object: &Value, status: Value) -> Result<bool> {
        let patch = Value::from_iter([("status", status)]);
        self.send(
            Method::PATCH,
            &(path_of(object) + "/status"),
            STRATEGIC_PATCH,
            &patch,
        )
        .await
    }

    async fn delete(&self, object: &Value, grace_seconds: Option<u64>) -> Result<bool> {
        let options = json!({"gracePeriodSeconds": grace_seconds, "preconditions": {"uid": uid(object)}});
        self.send(Method::DELETE, &path_of(object), "application/json", &options)
            .await
    }

    async fn pause(&mut self) -> Duration {
        let length = Duration::from_millis(self.rng.u64(TICK));
        sleep(length).await;
        self.state = self.history.present();
        length
    }

    async fn tick(&mut self) -> Result<()> {
        let length = self.pause().await;
        self.observe(length);
        self.judge_changes();
        self.judge_drains();
        self.run_programs().await?;
        self.run_jobs().await?;
        self.run_machines().await?;
        self.run_fragile_pods().await?;
        self.disturb().await?;
        self.operate().await
    }

    async fn live(&mut self) -> Result<()> {
        Box::pin(self.build()).await?;
        let began = Instant::now();
        self.is_chaos = true;
        loop {
            Box::pin(self.tick()).await?;
            self.is_chaos = began.elapsed() < CHAOS;
            let left = self.leftovers();
            if left.is_empty() || began.elapsed() > CHAOS + CALM {
                self.check(Rule::NothingIsLeft, left.is_empty(), || left.join(", "));
                return Ok(());
            }
            // What follows a violation would only lengthen the timeline.
            if !self.judge.findings.violations.is_empty() {
                return Ok(());
            }
        }
    }
}

/// The findings and the timeline.
pub(crate) async fn play(stage: &Stage, seed: u64) -> Result<(Findings, String)> {
    let (history, mut rng) = (History::new(), Rng::with_seed(seed));
    let scene = Rc::new(Scene::draw(&mut rng));
    history.add_preface(format!("{scene:?}"));
    let stays = fragile::Stays::draw(seed, &scene);
    stays.describe().for_each(|line| history.add_preface(line));
    let mut world = World {
        stage,
        scene,
        history: &history,
        state: State::default(),
        rng,
        is_chaos: false,
        machines: BTreeMap::new(),
        kubelet_due: BTreeMap::new(),
        jobs: jobs::Jobs::default(),
        programs: programs::Programs::default(),
        troubles: deeds::Troubles::default(),
        stays,
        operator: operator::Operator::default(),
        judge: rules::Judge::default(),
    };
    let watches = ["Pod", "Node", "NodeMaintenance", "NodeRollout"]
        .map(|kind| Box::pin(history.follow(&stage.cluster.caller, path(kind, "", "") + "?labelSelector=")));
    let lived = tokio::select! {
        lived = Box::pin(world.live()) => lived,
        (Err(error), ..) = select_all(watches) => Err(error.context("a watch")),
    };
    world.judge_fragile_pods();
    let timeline = history.print(&[]);
    match lived {
        Ok(()) => Ok((world.judge.findings, timeline)),
        Err(error) => Err(error.context(timeline)),
    }
}
