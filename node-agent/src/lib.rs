//! What only a program on the node can do for its maintenance: stop static pods, delay a shutdown, and reboot.
//!
//! Every duty follows the `record` that the controller keeps on the agent's Node, and reads other objects by name only.
//! `publish` tells the cluster what the agent does. `logind` is the only way to the machine's power state.

mod agent;
mod args;
mod error;
#[cfg(test)]
mod fixtures;
mod inhibitors;
mod logind;
mod publish;
mod reboot;
mod record;
mod shutdown;
mod static_pods;

use std::future::pending;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use drydock_client::nodeagent::Duty;
use drydock_connect::{Options, Protocol, Target};
use tokio::signal::unix::{SignalKind, signal};

use self::agent::Agent;
pub use self::args::Arguments;
pub use self::error::Error;
use self::logind::Bus;
use self::static_pods::Manifests;

const CLIENT: Options = Options {
    names_server: true,
    ..Options::new(concat!("drydock-node-agent/", env!("CARGO_PKG_VERSION")))
};
/// A proxy can keep a dead connection open. Pings reveal that within 30 s.
const WATCHES: Options = Options {
    protocol: Protocol::Http2 {
        ping: Duration::from_secs(15),
    },
    ..CLIENT
};
const RECONNECT_DELAY: Duration = Duration::from_secs(5);

/// Runs the duties that are turned on, until SIGTERM or SIGINT.
///
/// # Errors
/// A file that a flag names cannot be read. Failures of the API and of logind are logged and retried.
pub async fn execute(arguments: &Arguments) -> Result<(), Error> {
    let mut terminate = signal(SignalKind::terminate()).map_err(Error::Signal)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(Error::Signal)?;
    let node = &arguments.node_name;
    let manifests = arguments
        .static_pod_dir
        .as_deref()
        .map(|directory| Manifests::open(directory, node, &arguments.stop_control_plane_pod))
        .transpose()?;
    let bus = arguments.dbus_socket.as_deref();
    let boot_id = match bus {
        Some(_) => boot_id(&arguments.boot_id_file)?,
        None => String::new(),
    };
    let target = Target::load(arguments.kubeconfig.as_deref()).await?;
    let agent = Arc::new(Agent::new(
        target.client(CLIENT),
        target.client(WATCHES),
        node,
        &boot_id,
    ));
    tracing::info!(node, version = env!("CARGO_PKG_VERSION"), "starting");
    let stop_pods = async {
        match manifests {
            Some(manifests) => static_pods::run(&agent, manifests).await,
            None => pending().await,
        }
    };
    let delay_shutdown = with_logind(
        &agent,
        Duty::Shutdown,
        bus.filter(|_| arguments.shutdown),
        async |bus| shutdown::run(&agent, bus, arguments.complete_after_boot).await,
    );
    let reboot = with_logind(
        &agent,
        Duty::Reboot,
        bus.filter(|_| arguments.reboot),
        async |bus| reboot::run(&agent, bus).await,
    );
    tokio::select! {
        never = Box::pin(agent.watch_node()) => match never {},
        never = Box::pin(publish::run(&agent, &arguments.pod, arguments.sentinel_file.as_deref())) => match never {},
        never = Box::pin(stop_pods) => match never {},
        never = Box::pin(delay_shutdown) => match never {},
        never = Box::pin(reboot) => match never {},
        _ = terminate.recv() => {}
        _ = interrupt.recv() => {}
    }
    publish::withdraw(&agent, &arguments.pod).await;
    Ok(())
}

/// Reads the kernel's file, because the Node's status shows the old ID for a while after a reboot.
fn boot_id(path: &Path) -> Result<String, Error> {
    let text = drydock_connect::file::read_text(path).map_err(Error::file("read", path))?;
    match text.trim() {
        "" => Err(Error::NoBootId(path.to_owned())),
        id => Ok(id.to_owned()),
    }
}

/// Runs a duty, and publishes it, whenever logind responds. Without a socket the duty is off.
async fn with_logind(
    agent: &Agent,
    duty: Duty,
    socket: Option<&Path>,
    run: impl AsyncFn(&Bus) -> Result<!, Error>,
) -> ! {
    let Some(socket) = socket else { pending().await };
    loop {
        let Err(error) = async {
            let bus = Bus::connect(socket).await?;
            agent.publish(|offer| &mut offer.userspace_start, bus.userspace_start().await?);
            agent.set_duty(&duty, true);
            run(&bus).await
        }
        .await;
        agent.set_duty(&duty, false);
        tracing::warn!(duty = duty.as_str(), %error, "the duty is unavailable; retrying");
        tokio::time::sleep(RECONNECT_DELAY).await;
    }
}
