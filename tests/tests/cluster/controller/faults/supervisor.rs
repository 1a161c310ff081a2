//! A cluster with two controllers that are started again when they end, as the kubelet would.

use std::ops::Deref;
use std::sync::Mutex;

use anyhow::{Result, ensure};
use drydock_tests::clients::eventually;
use drydock_tests::cluster::{Options, Part, Process};
use drydock_tests::lock;
use serde_json::Value;

use crate::fixture::{Cluster, Shared, TIMEOUT};

static CLUSTER: Shared = Shared::new();

pub(super) struct Supervisor {
    // Before the cluster, so that they end before the next test has its turn.
    controllers: Mutex<[Option<Process>; 2]>,
    cluster: Cluster,
}

impl Deref for Supervisor {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl Supervisor {
    /// Takes the cluster of these tests. Its controllers start with the first wait.
    pub(super) async fn take() -> Result<Self> {
        let cluster = CLUSTER
            .take(async || Cluster::start(Options::default()).await)
            .await?;
        cluster.drydock.stop_part(Part::Controller).await?;
        Ok(Self {
            controllers: Mutex::default(),
            cluster,
        })
    }

    /// Starts a controller that gives up its Lease four seconds after its last renewal; others wait for six.
    pub(super) fn start_controller(&self, name: &str, flags: &[&str]) -> Result<Process> {
        let short = [
            "--secure-port=0",
            "--leader-elect-lease-duration=6s",
            "--leader-elect-renew-deadline=4s",
            "--leader-elect-retry-period=500ms",
        ];
        self.controller(name, &[&short, flags].concat())
    }

    /// Starts the controllers that do not run.
    pub(super) fn tend(&self) -> Result<()> {
        for (number, slot) in lock(&self.controllers).iter_mut().enumerate() {
            if slot.as_mut().map_or(Ok(true), Process::has_ended)? {
                *slot = Some(self.start_controller(&format!("controller-{number}"), &[])?);
            }
        }
        Ok(())
    }

    /// Starts the controllers, and returns the process ID of the leader when one of them leads.
    pub(super) async fn leading_process(&self) -> Result<u32> {
        self.eventually("a leader", async || {
            let holder = self.leader().await?;
            let controllers = lock(&self.controllers);
            let mut ids = controllers.iter().flatten().map(Process::id);
            Ok(ids.find(|id| holder.contains(&format!("_{id}_"))))
        })
        .await
    }

    /// Waits for a condition, and starts controllers that end meanwhile.
    pub(super) async fn eventually<T>(
        &self,
        what: &str,
        mut condition: impl AsyncFnMut() -> Result<Option<T>>,
    ) -> Result<T> {
        eventually(what, TIMEOUT * 2, async || {
            self.tend()?;
            condition().await
        })
        .await
    }

    /// The same for a condition of an object or a list.
    pub(super) async fn until(&self, path: &str, holds: impl Fn(&Value) -> bool) -> Result<Value> {
        self.eventually(path, async || {
            let object = self.get(path).await?;
            ensure!(holds(&object), "{object}");
            Ok(Some(object))
        })
        .await
    }
}
