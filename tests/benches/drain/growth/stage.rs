//! Plays scenes on a cluster: creates the pool of each, runs its steps, and measures those that are rows.

use std::collections::BTreeSet;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{ChartDefaults, Part, own_binaries};
use drydock_tests::load::{Call, Usage, Watchers, show};
use drydock_tests::objects::ROOT;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::time::{Instant, sleep, timeout};

use super::Growth;
use super::cost::{self, Cost};
use super::shape::{Pool, Shape};
use crate::Bench;
use crate::calls::{get, send, send_all};
use crate::plugin::{CHECKED, DIAGNOSED};
use crate::workload::name_in;

/// The time limit of a step.
pub(super) const DEADLINE: Duration = Duration::from_mins(3);
/// Longer than the controller waits to collect changes.
const PAUSE: Duration = Duration::from_millis(300);
/// The chart's values that turn the optional controllers on.
const VALUES: [&str; 4] = [
    "balance.enabled=true",
    "daemonSetGate.enabled=true",
    "preemption.enabled=true",
    "noticeTaints={notice}",
];

/// A pool, and what happens to it.
pub(super) struct Scene {
    pub(super) name: &'static str,
    /// The usual nodes and pods.
    pub(super) size: (u64, u64),
    /// Gets the shape that the seed has drawn.
    pub(super) shape: fn(Shape) -> Shape,
    pub(super) steps: &'static [Step],
}

/// A name, a goal, the programs that get a row, and what is done. A step without programs prepares or cleans up.
pub(super) struct Step(
    pub(super) &'static str,
    pub(super) f64,
    pub(super) &'static [Program],
    pub(super) &'static [Action],
);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Program {
    Plugin,
    Controller,
    Server,
}

#[derive(Clone, Copy)]
pub(super) enum Count {
    Nodes,
    Pods,
    Times(u64),
}

/// In texts, `{nodes}` and `{pods}` are the size of the pool, `{node-names}` and `{pod-names}` list it, `{last}` is its last
/// node, and `{root}` is the path of Drydock's API. All calls go to kube-apiserver.
pub(super) enum Action {
    /// Runs the plugin, which must print the second text.
    Run(&'static str, &'static str),
    /// Runs `ui` until each of these queries has the pool's last node in its response.
    Browse(&'static [&'static str]),
    Create(Count, fn(&Pool, u64) -> Value),
    /// As `Create`, but so slowly that the controller sees each object alone.
    Trickle(Count, fn(&Pool, u64) -> Value),
    /// Calls that must succeed.
    Send(Count, fn(&Pool, u64) -> Call),
    /// Calls that must get this status.
    Rejected(Count, fn(&Pool, u64) -> Call, u16),
    /// Waits until the response for the path has the text that often.
    Await(&'static str, &'static str, Count),
    /// Each of ten watches must get that many events.
    Watch(&'static str, Count),
    /// Reads a list of that length in pages, and puts each item back with a new label if the flag is set.
    Page(&'static str, Count, bool),
    StopController,
    StartController,
}

impl Scene {
    pub(super) fn rows(&self) -> impl Iterator<Item = String> {
        let steps = self.steps.iter();
        steps.flat_map(|step| step.2.iter().map(|program| self.row(step, *program)))
    }

    fn row(&self, step: &Step, program: Program) -> String {
        let program = match program {
            Program::Plugin => "plugin",
            Program::Controller => "controller",
            Program::Server => "server",
        };
        format!("{}: {} ({program})", self.name, step.0)
    }
}

pub(super) async fn play(
    bench: &Bench<'_>,
    scenes: &[&Scene],
    scale: u64,
    growth: &mut Growth,
) -> Result<()> {
    let installed = ChartDefaults::install(bench.drydock, &VALUES, |_| ()).await?;
    let flags = installed.flags();
    for scene in scenes {
        // A scene without nodes measures the server alone.
        if scene.size.0 > 0 && bench.drydock.process_id(Part::Controller).is_none() {
            bench.drydock.start_part_with(Part::Controller, &flags).await?;
            installed.await_bridge().await?;
        }
        let pool = Pool {
            name: scene.name,
            nodes: growth.size(scene.size.0, scale),
            pods: growth.size(scene.size.1, scale),
            shape: (scene.shape)(growth.draw(scene.name)).within_limits(),
        };
        println!("{pool:?}");
        let (stage, started) = (
            Stage {
                bench,
                flags: &flags,
                pool,
            },
            Instant::now(),
        );
        if let Err(error) = within_deadline(stage.set_up()).await {
            growth.fail(scene.name, scale, &error);
            continue;
        }
        for step in scene.steps {
            match within_deadline(stage.measure(step)).await {
                Ok(costs) => {
                    for (program, cost) in costs {
                        growth.record(scene.row(step, program), step.1, cost);
                    }
                }
                Err(error) => growth.fail(&format!("{}: {}", scene.name, step.0), scale, &error),
            }
        }
        println!("{} took {}", scene.name, show(started.elapsed()));
    }
    Ok(())
}

/// A wait gives up at `DEADLINE` and says what for, so this limit is a little later.
async fn within_deadline<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    timeout(DEADLINE + DEADLINE / 4, Box::pin(work)).await?
}

struct Stage<'a> {
    bench: &'a Bench<'a>,
    flags: &'a [&'a str],
    pool: Pool,
}

impl Stage<'_> {
    async fn set_up(&self) -> Result<()> {
        let pool = &self.pool;
        self.create((0..pool.nodes).map(|number| pool.node(number)))
            .await?;
        self.bench.pool_is_ready(pool.name).await?;
        let workloads = || 0..pool.workloads();
        let namespaces: BTreeSet<_> = workloads().chain([0]).map(|one| pool.namespace(one)).collect();
        let created = namespaces.iter().map(|name| self.bench.create_namespace(name));
        futures_util::future::try_join_all(created).await?;
        if pool.nodes == 0 {
            return Ok(());
        }
        if pool.shape.opt_in.is_some() {
            self.create(workloads().map(|one| pool.deployment(one))).await?;
        } else {
            self.create((0..pool.pods).map(|number| pool.pod(number))).await?;
            self.create((0..pool.pods).map(|number| pool.binding(number)))
                .await?;
        }
        let pods = format!("/api/v1/pods?labelSelector=scene%3D{}", pool.name);
        self.wait(&pods, r#""phase":"Running""#, pool.pods).await?;
        self.create(workloads().flat_map(|one| pool.protections(one)))
            .await
    }

    async fn measure(&self, Step(_, _, programs, actions): &Step) -> Result<Vec<(Program, Cost)>> {
        let awaits_controller = programs.contains(&Program::Controller);
        let (part, server) = if awaits_controller {
            self.controller_is_quiet().await?;
            (Part::Controller, Program::Controller)
        } else {
            (Part::ApiServer, Program::Server)
        };
        let work = async {
            let mut plugin = None;
            for action in *actions {
                plugin = Box::pin(self.act(action)).await?.or(plugin);
            }
            if awaits_controller {
                self.controller_is_quiet().await?;
            }
            Ok(plugin)
        };
        let (plugin, of_server) = cost::of_process(|| self.bench.drydock.process_id(part), work).await?;
        let costs = plugin
            .map(|cost| (Program::Plugin, cost))
            .into_iter()
            .chain([(server, of_server)]);
        Ok(costs.filter(|(program, _)| programs.contains(program)).collect())
    }

    /// Sooner than `Bench::controller_is_idle`, which would add minutes over all rows.
    async fn controller_is_quiet(&self) -> Result<()> {
        while let Some(process) = self.bench.drydock.process_id(Part::Controller) {
            let before = Usage::of(&[process])?;
            sleep(PAUSE).await;
            if Usage::of(&[process])?.since(before) < PAUSE / 10 {
                break;
            }
        }
        Ok(())
    }

    /// Returns the cost of the plugin, if it has run.
    async fn act(&self, action: &Action) -> Result<Option<Cost>> {
        let (Bench { host, drydock, .. }, pool) = (self.bench, &self.pool);
        match *action {
            Action::Run(line, expected) => return self.run(line, expected).await.map(Some),
            Action::Browse(queries) => return self.browse(queries).await.map(Some),
            Action::Create(count, object) => {
                self.create((0..self.count(count)).map(|number| object(pool, number)))
                    .await?;
            }
            Action::Trickle(count, object) => {
                for number in 0..self.count(count) {
                    self.create([object(pool, number)]).await?;
                    sleep(PAUSE).await;
                }
            }
            Action::Send(count, call) => {
                send_all(
                    host,
                    self.count(count),
                    |number| call(pool, number),
                    |_, _| Ok(()),
                )
                .await?;
            }
            Action::Rejected(count, call, status) => {
                let mut sender = host.pool().await?.sender(0)?;
                for number in 0..self.count(count) {
                    let response = sender.send(call(pool, number)).await?;
                    ensure!(response.status == status, "{response:?}");
                }
            }
            Action::Await(path, text, count) => self.wait(&self.fill(path), text, self.count(count)).await?,
            Action::Watch(path, count) => {
                let watchers = Watchers::open(&*host.pool().await?, 10, &self.fill(path)).await?;
                watchers.wait_for(10 * self.count(count), DEADLINE).await;
                let events = watchers.close().await?.events;
                ensure!(events == 10 * self.count(count), "{events} events");
            }
            Action::Page(path, count, updates) => {
                self.page(&self.fill(path), self.count(count), updates).await?;
            }
            Action::StopController => drop(drydock.stop_part(Part::Controller).await?),
            Action::StartController => drydock.start_part_with(Part::Controller, self.flags).await?,
        }
        Ok(None)
    }

    fn count(&self, count: Count) -> u64 {
        match count {
            Count::Nodes => self.pool.nodes,
            Count::Pods => self.pool.pods,
            Count::Times(times) => times,
        }
    }

    fn fill(&self, text: &str) -> String {
        let Pool {
            name, nodes, pods, ..
        } = self.pool;
        let node_names: Vec<_> = (0..nodes).map(|number| name_in(name, number)).collect();
        let pod_names: Vec<_> = (0..pods).map(|number| format!("pod-{number}")).collect();
        text.replace("{nodes}", &nodes.to_string())
            .replace("{pods}", &pods.to_string())
            .replace("{node-names}", &node_names.join(" "))
            .replace("{pod-names}", &pod_names.join(" "))
            .replace("{last}", node_names.last().map_or("", String::as_str))
            .replace("{root}", ROOT)
    }

    async fn create(&self, objects: impl IntoIterator<Item = Value>) -> Result<()> {
        let with_path = |object: Value| {
            let text = |pointer| object.pointer(pointer).and_then(Value::as_str);
            let version = text("/apiVersion").unwrap_or_default();
            let root = if version == "v1" { "api" } else { "apis" };
            let scope = text("/metadata/namespace").map(|name| format!("namespaces/{name}/"));
            let kind = text("/kind").unwrap_or_default().to_lowercase();
            let plural = if kind.ends_with('s') { "es" } else { "s" };
            (
                format!("/{root}/{version}/{}{kind}{plural}", scope.unwrap_or_default()),
                object,
            )
        };
        let objects: Vec<_> = objects.into_iter().map(with_path).collect();
        self.bench.host.create_all(&objects).await
    }

    async fn wait(&self, path: &str, text: &str, count: u64) -> Result<()> {
        eventually(&format!("{count} times {text} in {path}"), DEADLINE, async || {
            let body = send(&self.bench.host, Call::get(path)).await?.start;
            let found = String::from_utf8_lossy(&body).matches(text).count() as u64;
            ensure!(found == count, "found {found}");
            Ok(Some(()))
        })
        .await
    }

    async fn page(&self, path: &str, count: u64, updates: bool) -> Result<()> {
        let (host, mut token, mut found) = (&self.bench.host, Some(String::new()), 0);
        while let Some(next) = token {
            let page = get(host, &format!("{path}?limit=100&continue={next}")).await?;
            let items = page.get("items").and_then(Value::as_array).context("a list")?;
            found += items.len() as u64;
            let puts = items.iter().filter(|_| updates).map(|item| {
                let name = item.pointer("/metadata/name").and_then(Value::as_str);
                let labels = json!({"metadata": {"labels": {"updated": "yes"}}});
                let body = drydock_tests::objects::merged(item.clone(), labels).to_string();
                let call = Call::post(format!("{path}/{}", name.unwrap_or_default()), body.into());
                send(
                    host,
                    Call {
                        method: http::Method::PUT,
                        ..call
                    },
                )
            });
            futures_util::future::try_join_all(puts).await?;
            let next = page.pointer("/metadata/continue").and_then(Value::as_str);
            token = next.filter(|next| !next.is_empty()).map(str::to_owned);
        }
        ensure!(found == count, "{found} items");
        Ok(())
    }

    async fn plugin(&self, line: &str) -> Result<Command> {
        let admin = self.bench.drydock.control_plane().admin();
        let mut command = Command::new(own_binaries().await?.join("kubectl-drydock"));
        command.args(self.fill(line).split(' ')).kill_on_drop(true);
        command
            .env("KUBECONFIG", admin.kubeconfig)
            .env("HOME", admin.home);
        Ok(command)
    }

    async fn run(&self, line: &str, expected: &str) -> Result<Cost> {
        let codes = match line.split(' ').next() {
            Some("check" | "preflight") => CHECKED,
            Some("doctor") => DIAGNOSED,
            _ => &[0],
        };
        let (output, cost) = cost::of_command(&mut self.plugin(line).await?, codes).await?;
        let (output, expected) = (output.concat(), self.fill(expected));
        ensure!(
            output.contains(&expected),
            "{expected:?} is not in: {output:.2000}"
        );
        Ok(cost)
    }

    async fn browse(&self, queries: &[&str]) -> Result<Cost> {
        let mut command = self.plugin("ui").await?;
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let mut lines = BufReader::new(child.stdout.take().context("its output")?).lines();
        let work = async {
            let url = lines.next_line().await?.context("ui has printed no URL")?;
            let (address, token) = url
                .trim_start_matches("http://")
                .split_once('/')
                .context("a URL")?;
            for query in queries {
                eventually(&format!("the page's {query}"), DEADLINE, async || {
                    let (mut stream, mut response) = (TcpStream::connect(address).await?, String::new());
                    let request = format!("GET /{token}{query} HTTP/1.0\r\nHost: {address}\r\n\r\n");
                    stream.write_all(request.as_bytes()).await?;
                    stream.read_to_string(&mut response).await?;
                    ensure!(response.contains(&self.fill("{last}")), "{response:.2000}");
                    Ok(Some(()))
                })
                .await?;
            }
            Ok(())
        };
        Ok(cost::of_process(|| child.id(), work).await?.1)
    }
}
