//! What all scenes share: the control plane, its controller, and the address of every pod.
//!
//! The simulator compiles the scenes with a stage of its own.

use std::cell::RefCell;
use std::net::IpAddr;

use anyhow::Result;
use drydock_tests::calls::Caller;
use drydock_tests::clients::{Protocol, eventually};
use drydock_tests::cluster::{Component, NAMESPACE, Namespaces, Part};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::{RwLock, RwLockReadGuard};
use tokio::time::Instant;

use crate::fixture::{Answer, Cluster, TIMEOUT, Webhook, path};
use crate::plugin::Plugin;
use crate::report::report;
use crate::scenes::scene::{SIMULATED, SPOT};

/// Where the pods of a scene are called.
pub(crate) type Listener = TcpListener;

pub(crate) struct Stage {
    pub(crate) cluster: Cluster,
    pub(crate) plugin: Plugin,
    network: Namespaces,
    /// Locked while the controller is replaced.
    controller: RwLock<()>,
    restarts: RefCell<Vec<Instant>>,
}

impl Stage {
    pub(crate) async fn new() -> Result<Self> {
        let cluster = Cluster::exclusive().await?;
        let plane = cluster.control_plane();
        let flag = format!("--disregard-status-with-label-selector={SIMULATED}");
        plane.kill_component(Component::Kwok);
        plane.start_component_with(Component::Kwok, &[&flag]).await?;
        Ok(Self {
            plugin: Plugin::new(&cluster).await?,
            network: Namespaces::new(0, plane.folder().path()).await?,
            controller: RwLock::default(),
            restarts: RefCell::default(),
            cluster,
        })
    }

    /// An address of this process that a hook may call.
    pub(crate) fn pod_address(&self) -> IpAddr {
        self.network.own_address()
    }

    pub(crate) async fn listen(&self) -> Result<Listener> {
        Ok(TcpListener::bind((self.pod_address(), 0)).await?)
    }

    /// No story takes the controller down here, so nothing excuses an eviction without a review.
    #[expect(clippy::unused_self, reason = "as on the simulator's stage")]
    pub(crate) fn has_failed_open(&self, _pod: &str) -> bool {
        false
    }

    /// The JSON of the report on a namespace.
    pub(crate) async fn report(&self, namespace: &str) -> Result<Value> {
        report(&self.plugin, namespace).await
    }

    /// Awaits the script while it takes over a second to create a request in the namespace.
    pub(crate) async fn slowly(
        &self,
        namespace: &str,
        script: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let webhook = Webhook::start_for_requests(&self.cluster, namespace, Answer::AllowLate).await?;
        script.await?;
        webhook.remove(&self.cluster).await
    }

    /// Kills the controller, and starts the next one. That affects every scene that runs.
    pub(crate) async fn restart_controller(&self, has_gate: bool) -> Result<()> {
        let flags = [
            "--surge=all",
            "--preemption-bridge",
            &format!("--notice-taints={SPOT}"),
            &format!("--daemonset-gate={has_gate}"),
        ];
        self.restart_controller_with(&flags).await
    }

    pub(crate) async fn restart_controller_with(&self, flags: &[&str]) -> Result<()> {
        let (_down, drydock) = (self.controller.write().await, &self.cluster.drydock);
        drydock.kill_part(Part::Controller);
        self.restarts.borrow_mut().push(Instant::now());
        // The Lease is long, so that a busy machine does not lose it. Nobody waits for it to expire.
        let lease = path("Lease", NAMESPACE, "drydock-controller");
        let free = json!({"spec": {"holderIdentity": ""}});
        self.cluster.patch(&lease, free).await?;
        let recorder = path("Lease", NAMESPACE, "drydock-recorder");
        self.cluster.caller.delete(&recorder).await?;
        let long = [
            "--leader-elect-lease-duration=2m",
            "--leader-elect-renew-deadline=90s",
        ];
        let flags = [&long, flags].concat();
        drydock.start_part_with(Part::Controller, &flags).await?;
        let probe = Caller::new(drydock.controller_client(None, Protocol::Http1)?);
        eventually("the controller to be ready", TIMEOUT, async || {
            Ok((probe.get("/readyz").await?.status == 200).then_some(()))
        })
        .await
    }

    /// The controller runs as long as the result is kept.
    pub(crate) async fn controller_runs(&self) -> RwLockReadGuard<'_, ()> {
        self.controller.read().await
    }

    pub(crate) fn restarts(&self) -> Vec<Instant> {
        self.restarts.borrow().clone()
    }

    /// Undoes what concerns the whole cluster. The next test starts the usual controller.
    pub(crate) async fn remove(self) -> Result<()> {
        let plane = self.cluster.control_plane();
        plane.kill_component(Component::Kwok);
        plane.start_component(Component::Kwok).await?;
        self.cluster.drydock.stop_part(Part::Controller).await.map(drop)
    }
}
