//! Runs the plugin's commands. Each submodule is a command, or a pair of them. In a folder, `mod.rs` runs the command.
//! No command imports another.

mod check;
pub(crate) mod completion;
mod cordon;
mod doctor;
mod drain;
mod end;
mod evict;
mod explain;
mod interceptors;
mod preflight;
mod release;
mod report;
mod rollout;
mod status;
mod ui;

use drydock_machinery::clock::SystemClock;

use crate::args::{Command, ParsedArgs, RolloutCommand};
use crate::connection::api::Session;
use crate::error::Error;
use crate::follow::DrainGoal;
use crate::terminal::quoted;
use crate::wait::interrupt::interruptible;

/// Runs a command to its end.
pub(crate) async fn run(program: &ParsedArgs) -> Result<(), Error> {
    let command = &program.command;
    if let Command::Check(flags) = command
        && !flags.filename.is_empty()
    {
        return Box::pin(check::run_on_dump(&program.connection, flags, &SystemClock)).await;
    }
    let mut session = program.connection.connect().await?;
    match command {
        Command::Check(_) => session.retry_reads(),
        Command::Drain(flags) => {
            session.dry_run = flags.dry_run.mode;
            session.chunk_size = flags.options.kubectl.chunk_size.unwrap_or(session.chunk_size);
        }
        Command::Cordon { flags, .. } | Command::Uncordon(flags) => session.dry_run = flags.dry_run.mode,
        Command::Rollout(RolloutCommand::Start(flags)) => session.dry_run = flags.dry_run.mode,
        // The page outlasts a change of kubectl's current context.
        Command::Ui { .. } => session.name_context_in_commands(),
        _ => {}
    }
    let result = match command {
        // These commands handle Ctrl-C themselves, since they must clean up afterwards.
        Command::Drain(flags) if command.is_compatible() => {
            drain::compatible::run(&session, flags, &SystemClock).await
        }
        Command::Rollout(RolloutCommand::Start(flags)) if flags.exec.is_some() => {
            Box::pin(dispatch(&session, program)).await
        }
        _ => interruptible(Box::pin(dispatch(&session, program))).await,
    };
    match result {
        Ok(()) if program.connection.warnings_as_errors && session.warnings() > 0 => {
            Err(Error::Warnings(session.warnings()))
        }
        Err(Error::Forbidden(why)) => Err(Error::Forbidden(format!(
            "{why}\nThis command needs {}.",
            roles(command)
        ))),
        Err(Error::OutputClosed) if waits_for_goal(command) => Err(Error::Io {
            what: "stopped waiting, since standard output was closed".to_owned(),
            source: std::io::ErrorKind::BrokenPipe.into(),
        }),
        result => result,
    }
}

pub(crate) async fn dispatch(session: &Session, program: &ParsedArgs) -> Result<(), Error> {
    let clock = &SystemClock;
    match &program.command {
        Command::Check(flags) => {
            check::run(session, program.connection.namespace.as_deref(), flags, clock).await
        }
        Command::Doctor(flags) => {
            doctor::run(session, program.connection.namespace.as_deref(), flags, clock).await
        }
        Command::Drain(flags) => drain::run(session, flags, clock).await,
        Command::Rollout(command) => Box::pin(rollout::run(session, command, clock)).await,
        Command::Cordon { flags, reason } => cordon::cordon(session, flags, reason).await,
        Command::Uncordon(flags) => cordon::uncordon(session, flags, clock).await,
        Command::Status(flags) => status::run(session, flags, clock).await,
        Command::Explain(flags) => Box::pin(explain::run(session, flags, clock)).await,
        Command::Report(flags) => {
            Box::pin(report::run(
                session,
                program.connection.namespace.as_deref(),
                flags,
                clock,
            ))
            .await
        }
        Command::Complete(flags) => end::run(session, flags, DrainGoal::Completed, clock).await,
        Command::Cancel(flags) => end::run(session, flags, DrainGoal::Gone, clock).await,
        Command::Release(flags) => release::run(session, flags, clock).await,
        Command::Evict(flags) => evict::run(session, flags, clock).await,
        Command::Interceptors(flags) => interceptors::run(session, flags, clock).await,
        Command::Preflight(flags) => preflight::run(session, flags, clock).await,
        Command::Ui { port } => ui::run(session, program.connection.namespace.as_deref(), *port, clock).await,
    }
}

/// Whether the command waits for a goal, such as drained nodes, and stops waiting when its standard output is closed. It must
/// then fail, because exit code 0 would wrongly say that the goal is reached.
fn waits_for_goal(command: &Command) -> bool {
    match command {
        Command::Drain(flags) => flags.waits(),
        Command::Status(flags) => flags.watch && flags.name.is_some(),
        Command::Complete(flags) | Command::Cancel(flags) => flags.wait.wait,
        Command::Evict(flags) => flags.wait.wait,
        Command::Preflight(flags) => flags.watch,
        Command::Rollout(RolloutCommand::Cancel { wait, .. }) => wait.wait,
        Command::Rollout(RolloutCommand::Start(flags)) => flags.waits(),
        Command::Rollout(RolloutCommand::Status(flags)) => flags.watch && flags.name.is_some(),
        _ => false,
    }
}

/// The roles that the command needs, for the message after a 403.
const fn roles(command: &Command) -> &'static str {
    match command {
        Command::Check(_) => {
            "the ClusterRole view, bound cluster-wide or in the namespace given with --namespace. --selector also needs \
             permission to list nodes"
        }
        Command::Evict(_) => "the ClusterRole drydock-requester, bound in the pod's namespace",
        Command::Explain(_) | Command::Interceptors(_) => {
            "the ClusterRole drydock-node-operator or, for a pod, view in its namespace"
        }
        Command::Drain(_) => {
            "the ClusterRole drydock-node-operator, and also drydock-node-admin to override the grace period or to use \
             an escalation flag such as --ignore-pdbs-after"
        }
        Command::Rollout(_) => {
            "the ClusterRole drydock-node-operator; also drydock-node-admin to override the grace period or to use an \
             escalation flag such as --ignore-pdbs-after; and for a Job, permission to create Jobs in its namespace"
        }
        Command::Uncordon(_) => {
            "the ClusterRole drydock-node-operator, and drydock-node-admin for a cordon that is not Drydock's"
        }
        Command::Release(_) => "the ClusterRoles drydock-node-operator and drydock-node-admin",
        _ => "the ClusterRole drydock-node-operator",
    }
}

/// The message after Ctrl-C. It says what continues in the cluster, and which command stops that, if any. Users of
/// `kubectl drain` would expect Ctrl-C to stop the evictions.
pub(crate) fn what_continues(program: &ParsedArgs) -> Option<String> {
    let stop = match &program.command {
        Command::Drain(flags) if !flags.options.is_compatible() => match (&flags.name, &flags.nodes.selector)
        {
            (None, Some(selector)) => format!("cancel -l {}", quoted(selector)),
            _ => format!("cancel {}", drain::name(flags)),
        },
        Command::Status(flags) if flags.watch => format!("cancel {}", flags.name.as_ref()?),
        Command::Evict(flags) if !flags.withdraw => {
            let namespace = program.connection.namespace.as_ref();
            let namespace = namespace.map_or_default(|name| format!(" --namespace={name}"));
            format!("evict {}{namespace} --withdraw", flags.pods.join(" "))
        }
        Command::Rollout(command) => {
            return rollout::what_continues(command, &program.connection.same_cluster());
        }
        Command::Complete(_) | Command::Cancel(_) => {
            return Some(
                "Ctrl-C undoes nothing: if the maintenance was already ended, its nodes still return to service.".to_owned(),
            );
        }
        _ => return None,
    };
    let stop = program
        .connection
        .same_cluster()
        .command(&format!("kubectl drydock {stop}"));
    Some(format!(
        "Evictions continue after Ctrl-C. To stop them:\n  {stop}"
    ))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use clap::Parser as _;

    use super::*;

    #[test]
    fn an_interrupt_names_the_command_that_stops_the_evictions() {
        let after = |line: &str| what_continues(&ParsedArgs::parse_from(line.split(' ')));
        for (line, command) in [
            ("d drain node/a --wait", "cancel drain-a"),
            (
                "d drain a --name disk --context prod",
                "cancel disk --context=prod",
            ),
            ("d status disk -w", "cancel disk"),
            (
                "d evict a b -n shop --wait",
                "evict a b --namespace=shop --withdraw",
            ),
        ] {
            assert!(after(line).unwrap().ends_with(command), "{line}");
        }
        assert_eq!(after("d preflight a -w"), None);
    }

    #[test]
    fn a_closed_output_fails_every_wait_that_has_a_goal() {
        for (line, has_goal) in [
            ("d drain a", true),
            ("d status m --watch", true),
            ("d complete m --wait", true),
            ("d cancel m --wait", true),
            ("d preflight a --watch", true),
            ("d rollout cancel r --wait", true),
            ("d drain a --wait=false", false),
            ("d status m", false),
            ("d status --watch", false),
            ("d complete m", false),
            ("d rollout cancel r", false),
        ] {
            let command = ParsedArgs::parse_from(line.split(' ')).command;
            assert_eq!(waits_for_goal(&command), has_goal, "{line}");
        }
    }

    /// Each call takes one second of the paused clock, so the elapsed seconds count the sequential round trips.
    #[tokio::test(start_paused = true)]
    async fn commands_wait_for_few_round_trips_in_ten_namespaces() {
        use serde_json::json;
        // A command should take at most 30 round trips. Connecting (TCP, TLS and a proxy) takes five, which leaves 25. `check`
        // has a lower limit, since it should be about as fast as one list with kubectl.
        for (line, most) in [
            ("d check", 7),
            ("d preflight a", 25),
            ("d drain a --unmanaged-pods=evict --wait=false", 25),
            ("d explain node/a", 25),
        ] {
            let session = crate::testing::mock::distant_session(
                std::time::Duration::from_secs(1),
                |uri, body| {
                    let node = json!({"metadata": {"name": "a"}});
                    let pod = |number: usize| {
                        let metadata = json!({"name": "p", "uid": format!("{number}"), "namespace": format!("n{}", number % 10)});
                        json!({"metadata": metadata, "spec": {"nodeName": "a"}})
                    };
                    let service = json!({"namespace": "drydock", "name": "server"});
                    let object = match (uri.path().rsplit('/').next().unwrap(), uri.query()) {
                        _ if !body.is_null() => body,
                        ("a", _) => node,
                        ("nodes", _) => json!({"items": [node]}),
                        ("pods", _) => json!({"items": (0..40).map(pod).collect::<Vec<_>>()}),
                        ("v1alpha3", _) => json!({"resources": [{"name": "evictionhooks"}]}),
                        (drydock_machinery::names::API_SERVICE, _) => json!({"spec": {"service": service}}),
                        (name, None) => return (404, json!({"code": 404, "details": {"name": name}})),
                        _ => json!({"items": []}),
                    };
                    (200, object)
                },
            );
            let began = tokio::time::Instant::now();
            let result = Box::pin(dispatch(&session, &ParsedArgs::parse_from(line.split(' ')))).await;
            assert_matches!(result, Ok(()) | Err(Error::Blocked), "{line}: {result:?}");
            assert!(began.elapsed().as_secs() <= most, "{line}: {:?}", began.elapsed());
        }
    }
}
