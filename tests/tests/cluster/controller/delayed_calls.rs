//! The controller behind a proxy on loopback that delays some of its calls, as an overloaded kube-apiserver does.

use std::process::Command;

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{Component, Part, Process};
use rustix::process::Signal;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::fixture::{Build as _, Cluster, TIMEOUT, is_true, maintenance, node, path_of, pod, rollout};

/// Enough for the head of a request to arrive in one read.
const BUFFER_BYTES: usize = 16 * 1024;

/// Selects calls by their request line.
type Filter = fn(&str) -> bool;

#[derive(Clone, Copy, Default)]
struct State {
    is_delaying: bool,
    /// Whether the filter has selected a call.
    has_matched: bool,
}

/// A controller under its shipped roles. It speaks plain HTTP through the proxy to `kubectl proxy`, which has its credentials.
struct Proxied {
    controller: Process,
    state: watch::Sender<State>,
    _kubectl: Process,
    _serving: JoinSet<()>,
}

impl Proxied {
    /// Replaces the controller of the cluster, and waits until the new one works.
    async fn start(cluster: &Cluster, name: &str, filter: Filter) -> Result<Self> {
        cluster.drydock.stop_part(Part::Controller).await?;
        let (plane, credentials) = (
            cluster.control_plane(),
            cluster.drydock.kubeconfig(Part::Controller),
        );
        let (folder, lifetime) = (plane.folder(), plane.options().lifetime);
        let mut command = Command::new(cluster.kubectl().binary);
        command
            .args(["proxy", "--port=0", "--kubeconfig"])
            .arg(&credentials);
        command.env("HOME", folder.path());
        let kubectl = Process::spawn(command, &format!("{name}-kubectl"), folder.path(), lifetime)?;
        let upstream = logged(&kubectl, "Starting to serve on ").await?;

        let listener = TcpListener::bind(("127.0.0.1", 0)).await?;
        let kubeconfig = json!({
            "apiVersion": "v1", "kind": "Config", "current-context": "proxy",
            "clusters": [{"name": "proxy", "cluster": {"server": format!("http://{}", listener.local_addr()?)}}],
            "users": [{"name": "proxy", "user": {}}],
            "contexts": [{"name": "proxy", "context": {"cluster": "proxy", "user": "proxy"}}],
        });
        let kubeconfig = folder.write(&format!("{name}.kubeconfig"), kubeconfig.to_string())?;
        let state = watch::Sender::new(State::default());
        let mut serving = JoinSet::new();
        serving.spawn(serve(listener, upstream, filter, state.clone()));

        let usual = cluster.drydock.command_of(Part::Controller);
        let mut command = Command::new(usual.get_program());
        let arguments = usual.get_args();
        command.args(arguments.map(|one| {
            if one == credentials {
                kubeconfig.as_os_str()
            } else {
                one
            }
        }));
        let controller = Process::spawn(command, &format!("{name}-controller"), folder.path(), lifetime)?;
        logged(&controller, "controllers started").await?;
        Ok(Self {
            controller,
            state,
            _kubectl: kubectl,
            _serving: serving,
        })
    }

    fn delay(&self, is_delaying: bool) {
        self.state.send_modify(|state| state.is_delaying = is_delaying);
    }
}

/// Waits until the process logs the text, and returns the rest of that line.
async fn logged(process: &Process, text: &str) -> Result<String> {
    eventually(text, TIMEOUT, async || {
        let log = std::fs::read_to_string(process.log())?;
        let rest = log.split_once(text).and_then(|(_, rest)| rest.split_once('\n'));
        Ok(rest.map(|(line, _)| line.to_owned()))
    })
    .await
}

async fn serve(listener: TcpListener, upstream: String, filter: Filter, state: watch::Sender<State>) {
    let mut connections = JoinSet::new();
    while let Ok((client, _)) = listener.accept().await {
        connections.spawn(forward(client, upstream.clone(), filter, state.clone()));
    }
}

/// Forwards one connection. A delayed call is lost when the client hangs up, as in kube-apiserver.
async fn forward(
    mut client: TcpStream,
    upstream: String,
    filter: Filter,
    state: watch::Sender<State>,
) -> Result<()> {
    let mut server = TcpStream::connect(upstream).await?;
    let mut changes = state.subscribe();
    let (mut requests, mut responses) = (Vec::with_capacity(BUFFER_BYTES), Vec::with_capacity(BUFFER_BYTES));
    let mut is_selected = false;
    loop {
        let read = tokio::select! {
            read = client.read_buf(&mut requests) => read?,
            read = server.read_buf(&mut responses) => read?,
            _ = changes.changed() => 1,
        };
        if read == 0 {
            return Ok(());
        }
        if let Some((line, _)) = String::from_utf8_lossy(&requests).split_once(" HTTP/1.1\r\n") {
            is_selected = filter(line);
            state.send_if_modified(|state| is_selected && !std::mem::replace(&mut state.has_matched, true));
        }
        let is_delayed = is_selected && changes.borrow().is_delaying;
        if !is_delayed {
            server.write_all(&requests).await?;
            client.write_all(&responses).await?;
            requests.clear();
            responses.clear();
        }
    }
}

#[tokio::test]
async fn a_node_is_not_drained_while_the_watch_of_pods_hides_a_pod() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    let is_watch_of_pods = |line: &str| line.starts_with("GET /api/v1/pods?") && line.contains("watch=true");
    let proxied = Proxied::start(&cluster, "lagging-watch", is_watch_of_pods).await?;
    let scope = cluster.scope("lagging-watch").await?;
    scope.add_node(node("lagging-watch-0")).await?;
    proxied.delay(true);
    scope.create(pod("web")).await?;
    scope.ready_pods(1).await?;

    let drain = path_of(
        &scope
            .create(maintenance("lagging-watch", &["lagging-watch-0"]))
            .await?,
    );
    let names_pod = |it: &serde_json::Value| {
        it["status"]["conditions"]
            .to_string()
            .contains("lagging-watch/web")
    };
    let waiting = scope
        .until(&drain, |it| is_true(it, "Drained") || names_pod(it))
        .await?;
    ensure!(!is_true(&waiting, "Drained"), "{waiting}");

    proxied.delay(false);
    scope.until(&drain, |it| is_true(it, "Drained")).await?;
    ensure!(scope.pods().await?.is_empty());
    scope.remove().await?;
    proxied.controller.terminate(TIMEOUT).await.map(drop)
}

#[tokio::test]
async fn an_eviction_in_flight_is_finished_after_sigterm() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    let proxied = Proxied::start(&cluster, "in-flight", |line| line.contains("/pods/web/eviction")).await?;
    let scope = cluster.scope("in-flight").await?;
    scope.add_node(node("in-flight-0")).await?;
    let web = scope.create(pod("web")).await?;
    scope.ready_pods(1).await?;
    proxied.delay(true);
    scope.request_eviction(&web).await?;
    let has_matched = async || Ok(proxied.state.borrow().has_matched.then_some(()));
    eventually("the eviction", TIMEOUT, has_matched).await?;

    proxied.controller.signal(Signal::TERM)?;
    logged(&proxied.controller, "shutdown requested").await?;
    proxied.delay(false);
    let status = proxied.controller.ended(TIMEOUT).await?;
    ensure!(status.success(), "{status}");
    scope.gone(&path_of(&web)).await?;
    scope.remove().await
}

#[tokio::test]
async fn a_rollout_starts_no_node_while_the_watch_of_nodes_hides_one_that_is_down() -> Result<()> {
    let cluster = Cluster::exclusive().await?;
    let is_watch_of_nodes =
        |line: &str| line.starts_with("GET /api/v1/nodes?") && line.contains("watch=true");
    let proxied = Proxied::start(&cluster, "lagging-nodes", is_watch_of_nodes).await?;
    let scope = cluster.scope("lagging-nodes").await?;
    for name in ["lagging-nodes-0", "lagging-nodes-1"] {
        scope.add_node(node(name)).await?;
    }
    let spec = json!({"paused": true, "continuous": true});
    let path = path_of(
        &scope
            .create(rollout("lagging-nodes", &scope.name).spec(spec))
            .await?,
    );
    scope
        .until(&path, |it| it["status"]["counts"]["pending"] == 2)
        .await?;

    proxied.delay(true);
    // kwok would make the node ready again.
    cluster.control_plane().kill_component(Component::Kwok);
    let down = json!({"status": {"conditions": [{"type": "Ready", "status": "False"}]}});
    scope
        .patch(&format!("{}/status", scope.path("Node", "lagging-nodes-1")), down)
        .await?;
    scope.patch(&path, json!({"spec": {"paused": false}})).await?;
    let resumed = scope
        .until(&path, |it| it["status"]["observedGeneration"] == 2)
        .await;
    proxied.delay(false);
    // The node that is down uses the only slot, so it is the one that may start.
    let started = scope
        .until(&path, |it| it["status"]["nodes"][0].is_object())
        .await;
    cluster.control_plane().start_component(Component::Kwok).await?;
    let (resumed, started) = (resumed?, started?);
    ensure!(resumed["status"]["counts"]["active"] == 0, "{resumed}");
    ensure!(
        started["status"]["nodes"][0]["name"] == "lagging-nodes-1",
        "{started}"
    );

    scope.patch(&path, json!({"spec": {"paused": true}})).await?;
    let acting = scope
        .until(&path, |it| it["status"]["nodes"][0]["phase"] == "Acting")
        .await?;
    let child = acting["status"]["nodes"][0]["maintenance"]
        .as_str()
        .unwrap_or_default();
    scope.delete(&scope.path("NodeMaintenance", child)).await?;
    scope.remove().await?;
    proxied.controller.terminate(TIMEOUT).await.map(drop)
}
