//! `rollout`: starts, shows and changes NodeRollouts.

mod change;
mod create;
mod exec;
mod follow;
mod gates;
mod preview;
mod start;
mod status;
#[cfg(test)]
mod tests;
mod waits;

use drydock_machinery::clock::Clock;

use crate::args::RolloutCommand;
use crate::cluster::rollouts;
use crate::connection::api::Session;
use crate::error::Error;
use crate::terminal::quoted;
use crate::terminal::same_cluster::SameCluster;

pub(super) async fn run(session: &Session, command: &RolloutCommand, clock: &dyn Clock) -> Result<(), Error> {
    match command {
        RolloutCommand::Start(flags) => Box::pin(start::run(session, flags, clock)).await,
        RolloutCommand::Status(flags) => Box::pin(status::run(session, flags, clock)).await,
        RolloutCommand::Pause(target) => change::pause(session, target).await,
        RolloutCommand::Resume(target) => change::resume(session, target, clock).await,
        RolloutCommand::Retry { target, nodes } => change::retry(session, target, nodes).await,
        RolloutCommand::Skip { target, nodes } => change::skip(session, target, nodes).await,
        RolloutCommand::Cancel { target, wait } => {
            Box::pin(change::cancel(session, target, *wait, clock)).await
        }
    }
}

/// The message after Ctrl-C: the rollout continues, and these commands pause or cancel it.
pub(super) fn what_continues(command: &RolloutCommand, same_cluster: &SameCluster) -> Option<String> {
    let (name, more) = match command {
        RolloutCommand::Start(flags) if flags.exec.is_some() => (
            start::name(flags).ok()?,
            ", and its drained nodes wait until you repeat this command",
        ),
        RolloutCommand::Start(flags) => (start::name(flags).ok()?, ""),
        RolloutCommand::Status(flags) if flags.watch => {
            (rollouts::strip_kind_prefix(flags.name.as_ref()?).to_owned(), "")
        }
        _ => return None,
    };
    let command = |verb| same_cluster.command(&format!("kubectl drydock rollout {verb} {}", quoted(&name)));
    Some(format!(
        "The rollout continues after Ctrl-C{more}. To pause or end it:\n  {}\n  {}",
        command("pause"),
        command("cancel")
    ))
}
