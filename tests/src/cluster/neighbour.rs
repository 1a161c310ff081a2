//! A third-party controller, unchanged. Such programs listen on all addresses, so each gets a network namespace of its own, and
//! reaches kube-apiserver through a relay.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use tokio::net::TcpListener;
use tokio::sync::oneshot;

use super::balancer::balance_on;
use super::control_plane::ControlPlane;
use super::kubeconfig::Kubeconfig;
use super::namespaces::Namespaces;
use super::process::{Lifetime, Process, Processes};

const START_DEADLINE: Duration = Duration::from_mins(1);

/// A running program. Dropping it ends it.
pub struct Neighbour {
    processes: Processes<String>,
    name: String,
    program: PathBuf,
    flags: Vec<String>,
    kubeconfig: PathBuf,
    folder: PathBuf,
    namespaces: Namespaces,
    _relay: oneshot::Sender<()>,
}

impl Neighbour {
    /// Creates the CRDs of a file or a folder, and waits until they are served.
    ///
    /// # Errors
    /// One of them exists or is invalid.
    pub async fn install_crds(plane: &ControlPlane, path: &Path) -> Result<()> {
        let (admin, files) = (plane.admin(), format!("--filename={}", path.display()));
        admin.ok(&["create", &files]).await?;
        admin.ok(&["wait", "--for=condition=Established", &files]).await?;
        Ok(())
    }

    /// Starts a program as the admin, in the folder of the control plane. There its log is `NAME.log`, and `KUBECONFIG` names
    /// `NAME.kubeconfig`.
    ///
    /// # Errors
    /// It cannot be started, or [namespaces are not possible](Namespaces::are_possible).
    pub async fn start(plane: &ControlPlane, name: &str, program: &Path, flags: &[&str]) -> Result<Self> {
        let (folder, apiserver, pki) = (plane.folder(), plane.apiserver_address(), plane.pki());
        let namespaces = Namespaces::new(1, folder.path()).await?;
        // Nothing else has this address, so any port is free.
        let address = SocketAddr::new(namespaces.own_address(), apiserver.port());
        let url = format!("https://{address}");
        let kubeconfig = Kubeconfig::with_certificate(&url, &pki.cluster.certificate(), &pki.admin)
            .with_server_name("localhost")
            .to_text();
        let relay = relay(address, apiserver)?;
        let this = Self {
            processes: Processes::default(),
            name: name.to_owned(),
            program: program.to_owned(),
            flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
            kubeconfig: folder.write(&format!("{name}.kubeconfig"), kubeconfig)?,
            folder: folder.path().to_owned(),
            namespaces,
            _relay: relay,
        };
        this.restart().await?;
        Ok(this)
    }

    /// Kills the program, and starts it again.
    ///
    /// # Errors
    /// It cannot be started.
    pub async fn restart(&self) -> Result<()> {
        self.processes.kill(&self.name);
        let mut command = self.namespaces.command(0, &self.program)?;
        command.args(&self.flags).env("KUBECONFIG", &self.kubeconfig);
        let mut process = Process::spawn(command, &self.name, &self.folder, Lifetime::WithParent)?;
        let log = process.log().to_owned();
        let has_logged = async || Ok(std::fs::metadata(&log)?.len() > 0);
        process.ready(START_DEADLINE, has_logged).await?;
        self.processes.insert(self.name.clone(), process);
        Ok(())
    }
}

/// Forwards connections until the result is dropped. It has a thread, so that it can outlive the test that starts it.
fn relay(listen: SocketAddr, to: SocketAddr) -> Result<oneshot::Sender<()>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let (runtime, (end, ended)) = (runtime.context("make a runtime")?, oneshot::channel());
    // Bound before the program starts, which may not try twice.
    let listener = std::net::TcpListener::bind(listen).with_context(|| format!("listen on {listen}"))?;
    listener.set_nonblocking(true)?;
    std::thread::spawn(move || {
        runtime.block_on(async {
            tokio::select! {
                failed = balance_on(TcpListener::from_std(listener)?, vec![to]) => failed,
                _ = ended => Ok(()),
            }
        })
    });
    Ok(end)
}
