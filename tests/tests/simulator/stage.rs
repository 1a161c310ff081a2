//! The simulated cluster, as the scenes see it. It has the methods of the cluster suite's stage that they use.

use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_drain::history::{CONFIG_MAP, History, WorkloadEffect};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::NAMESPACE;
use drydock_tests::lock;
use futures_util::future::try_join_all;
use http::Method;
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::io::DuplexStream;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use crate::fixture::{Api, Build as _, TIMEOUT, now, path, path_of, pod};
use crate::front::{Front, Target};
use crate::model;
use crate::network::Network;
use crate::replicas;
use crate::scenes::story::{Calls, Fault};
use crate::server::Server;
use crate::service::pod_name;

const POD_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
/// How long the last Events and the history may take to be written, and how long the rest is watched after that.
const SETTLING: Duration = Duration::from_secs(20);
const REST: Duration = Duration::from_secs(65);
/// How long kube-apiserver takes to reach a server that has become ready.
const ROUTING: Duration = Duration::from_secs(5);

pub(crate) struct Stage {
    pub(crate) cluster: Api,
    pub(crate) network: Arc<Network>,
}

/// Where the pods of a scene are called.
pub(crate) struct Listener {
    port: u16,
    connections: tokio::sync::Mutex<mpsc::Receiver<DuplexStream>>,
}

impl Listener {
    #[expect(clippy::unnecessary_wraps, reason = "as a TcpListener")]
    pub(crate) fn local_addr(&self) -> io::Result<SocketAddr> {
        Ok(SocketAddr::new(POD_ADDRESS, self.port))
    }

    pub(crate) async fn accept(&self) -> Result<(DuplexStream, SocketAddr)> {
        Ok((
            self.connections
                .lock()
                .await
                .recv()
                .await
                .context("the network is gone")?,
            self.local_addr()?,
        ))
    }
}

impl Stage {
    /// `chart` is what `ChartDefaults::describe` returns.
    pub(crate) async fn new(chart: &Value) -> Result<Self> {
        let front = Front::new(Server::start().await?, chart["webhook"].clone());
        let cluster = Api::of(front.admin());
        for namespace in ["default", NAMESPACE] {
            eventually(namespace, TIMEOUT, async || {
                cluster.namespace(namespace).await.map(Some)
            })
            .await?;
        }
        Ok(Self {
            cluster,
            network: Arc::new(Network {
                front,
                conditions: Mutex::default(),
                trouble: watch::Sender::default(),
            }),
        })
    }

    /// Awaits the script while Kubernetes and the controller run.
    pub(crate) async fn run<T>(&self, chart: &Value, script: impl Future<Output = Result<T>>) -> Result<T> {
        let mut flags: Vec<String> = serde_json::from_value(chart["flags"].clone())?;
        // The simulated kube-apiserver reviews no eviction of the controller, and would take a probe for a real one.
        flags.retain(|flag| !flag.starts_with("--eviction-bridge-self-test-namespace="));
        let count = chart["replicas"].as_u64().context("the replicas")?;
        for replica in 0..count {
            self.cluster
                .create(pod(&pod_name(replica)).namespace(NAMESPACE).on("elsewhere"))
                .await?;
        }
        let replicas =
            (0..count).map(|replica| replicas::run(Arc::clone(&self.network), replica, flags.clone()));
        let ready = eventually("the controller", TIMEOUT, async || {
            Ok((lock(&self.network.front.settings).service.endpoints.len() as u64 == count).then_some(()))
        });
        // Tasks of their own, so that a wake-up of one does not poll all others.
        let replicas = tokio::task::spawn_local(try_join_all(replicas));
        let model = tokio::task::spawn_local(model::run(self.cluster.caller.clone()));
        tokio::select! {
            result = async { ready.await?; script.await } => result,
            ended = replicas => Err(ended?.err().context("no replica runs")?),
            ended = model => Err(ended?.err().context("the model has ended")?),
        }
    }

    /// Returns when the fault is over.
    pub(crate) async fn inject(&self, fault: Fault) -> Result<()> {
        tokio::join!(self.network.inject(fault), self.show_server_pod(fault)).1
    }

    /// The server has a pod only in a story in which calls to it fail. Its readiness tells the replicas who is to blame.
    async fn show_server_pod(&self, fault: Fault) -> Result<()> {
        let Fault::Broken {
            calls: calls @ (Calls::Server | Calls::PendingServer),
            seconds,
        } = fault
        else {
            return Ok(());
        };
        let server = pod("server")
            .namespace(NAMESPACE)
            .label("app.kubernetes.io/name", "drydock-apiserver");
        let server = self.cluster.create(server.on("elsewhere")).await?;
        let since = if calls == Calls::PendingServer {
            sleep(Duration::from_secs(seconds).saturating_sub(ROUTING)).await;
            now()
        } else {
            Timestamp::UNIX_EPOCH
        };
        let ready = json!({"type": "Ready", "status": "True", "lastTransitionTime": format!("{since:.0}")});
        let status = json!({"status": {"phase": "Running", "conditions": [ready]}});
        self.cluster
            .patch(&(path_of(&server) + "/status"), status)
            .await
            .map(drop)
    }

    #[expect(clippy::unused_self, reason = "as on the real stage")]
    pub(crate) fn pod_address(&self) -> IpAddr {
        POD_ADDRESS
    }

    #[expect(clippy::unused_async, reason = "as on the real stage")]
    pub(crate) async fn listen(&self) -> Result<Listener> {
        let ((sender, connections), mut conditions) = (mpsc::channel(16), lock(&self.network.conditions));
        conditions.pods.push(sender);
        Ok(Listener {
            port: conditions.pods.len().try_into()?,
            connections: connections.into(),
        })
    }

    /// Whether the last review of the pod with this UID came when the manual lets the bridge fail open.
    pub(crate) fn has_failed_open(&self, pod: &str) -> bool {
        lock(&self.network.front.settings)
            .service
            .failed_open
            .contains(pod)
    }

    /// The history that the plugin would read.
    pub(crate) async fn history(&self) -> Result<History> {
        let mut stored = self
            .cluster
            .get(&path("ConfigMap", NAMESPACE, CONFIG_MAP))
            .await?;
        Ok(History::from_data(Some(&serde_json::from_value(
            stored["data"].take(),
        )?))?)
    }

    /// The parts of the report that the checks read.
    pub(crate) async fn report(&self, namespace: &str) -> Result<Value> {
        let history = self.history().await?;
        let rows = |effect: WorkloadEffect| -> Value {
            let harms = history.drains.iter().flat_map(|drain| &drain.harms);
            let own = harms.filter(|harm| {
                harm.effect == effect && !harm.is_unconfirmed && harm.workload.namespace == namespace
            });
            own.map(|harm| {
                let length = harm.until.unwrap_or_else(now).duration_since(harm.since);
                json!({
                    "name": harm.workload.name, "pod": harm.pod, "outcome": harm.pod_outcome.outcome,
                    "since": harm.since, "until": harm.until, "seconds": length.as_secs_f64(),
                })
            })
            .collect()
        };
        Ok(
            json!({"down": rows(WorkloadEffect::Down), "interrupted": rows(WorkloadEffect::Interrupted), "notObserved": history.gaps}),
        )
    }

    /// Awaits the script while it takes over a second to create a request in the namespace.
    pub(crate) async fn slowly(
        &self,
        namespace: &str,
        script: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let settings = &self.network.front.settings;
        lock(settings).slow = Some(namespace.to_owned());
        let result = script.await;
        lock(settings).slow = None;
        result
    }

    /// Fails if the controller goes on writing, other than Leases and the history's heartbeat, or to delete finished requests.
    pub(crate) async fn rests(&self) -> Result<()> {
        sleep(SETTLING).await;
        lock(&self.network.conditions).writes.clear();
        sleep(REST).await;
        let mut writes = std::mem::take(&mut lock(&self.network.conditions).writes);
        writes.retain(|(method, path)| {
            (method, Target::of(path).resource) != (&Method::DELETE, "evictionrequests")
        });
        let heartbeats = writes
            .iter()
            .filter(|(_, path)| path.ends_with(CONFIG_MAP))
            .count();
        ensure!(writes.len() == heartbeats && heartbeats <= 2, "{writes:?}");
        Ok(())
    }
}
