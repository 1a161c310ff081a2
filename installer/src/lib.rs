//! What manifests cannot do for an installation: issue and rotate certificates, write the webhooks' secret paths, register the API
//! once it works, stand in for it during an outage, label drained nodes, and clean up.
//!
//! It is a program of its own so that neither the server nor the controller has permissions on Secrets or API registration.

mod args;
mod certificates;
mod controller_upgrade;
mod error;
mod failover;
mod health;
mod host;
mod listener;
mod node_labels;
mod registered;
mod registration;
mod run;
mod stand_in;
mod uninstall;
mod webhook_paths;

pub use self::args::Arguments;
use self::args::Command;
pub use self::error::Error;
use self::host::Host;

// The names of the workloads, and of their Services and Lease.
const SERVER: &str = drydock_drain::stand_in::SERVER_SERVICE;
const CONTROLLER: &str = "drydock-controller";
const INSTALLER: &str = "drydock-installer";

/// Runs a command to its end.
///
/// # Errors
/// Why it failed or was refused.
pub async fn execute(arguments: &Arguments) -> Result<(), Error> {
    let connect = |namespace| Host::connect(arguments.kubeconfig.as_deref(), namespace);
    match &arguments.command {
        Command::Run(flags) => run::run(&connect(&flags.namespace).await?, flags).await,
        Command::Uninstall(flags) => Box::pin(uninstall::run(&connect(&flags.namespace).await?, flags)).await,
    }
}
