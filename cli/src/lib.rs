//! The kubectl plugin `kubectl-drydock`: drains nodes, shows progress, and explains what blocks an eviction.
//!
//! Start at [`run`]. A command reads objects, hands them to `drydock_analysis`, and prints what comes back.
//!
//! A module imports only from those below it in this table, and no command imports another.
//!
//! | module | contains |
//! | --- | --- |
//! | `commands` | a file or a folder for each command |
//! | `follow` | the wait for a drain, with its progress |
//! | `files` | reading dumps, manifests and the chart's values |
//! | `cluster` | the reads and writes that commands share |
//! | `wait` | polling, and Ctrl-C |
//! | `views` | text and data for the terminal, JSON and the web page |
//! | `output` | standard output, in each format |
//! | [`args`] | the flags |
//! | [`connection`] | the calls to kube-apiserver |
//! | [`error`] | errors and exit codes |
//! | [`terminal`] | sizes, colours, wrapping, and the flags of suggested commands |
//!
//! The plugin is an ordinary client: it uses only the cluster's public APIs, so every change that it makes there can also be made
//! with kubectl.

pub mod args;
mod cluster;
mod commands;
pub mod connection;
pub mod error;
mod files;
mod follow;
mod output;
pub mod terminal;
#[cfg(test)]
mod testing;
mod views;
mod wait;

use std::ffi::OsString;
use std::process::ExitCode;

pub use self::files::dump::fuzz_read as fuzz_read_dump;
use crate::args::{Command, ParsedArgs};
use crate::commands::completion;
use crate::error::{Error, ExitStatus};

/// Runs the command, prints its output and any error, and returns an exit code from [`ExitStatus`].
pub fn run(arguments: &[OsString]) -> ExitCode {
    if let Some((_, [command, words @ ..])) = arguments.split_first()
        && command == completion::COMMAND
    {
        // Do not parse the words with clap: they are an unfinished command line.
        let words: Vec<String> = words
            .iter()
            .map(|word| word.to_string_lossy().into_owned())
            .collect();
        return exit_code(execute(Box::pin(completion::run(&words))), None);
    }
    let program = match ParsedArgs::read(arguments) {
        Ok(program) => program,
        Err(error) => {
            // clap returns `--help` and `--version` as errors. A failure to print, such as a closed pipe, is ignored.
            drop(error.print());
            let is_help = !error.use_stderr();
            return ExitCode::from(
                if is_help {
                    ExitStatus::Success
                } else if args::resembles_kubectl(arguments) {
                    ExitStatus::Failure
                } else {
                    ExitStatus::Usage
                }
                .code(),
            );
        }
    };
    let result = execute(Box::pin(commands::run(&program)));
    if let (Err(Error::Interrupted), Some(continues)) = (&result, commands::what_continues(&program)) {
        terminal::note(&format!("\n{continues}"));
    }
    exit_code(result, Some(&program))
}

fn exit_code(result: Result<(), Error>, program: Option<&ParsedArgs>) -> ExitCode {
    let Err(error) = result else {
        return ExitCode::SUCCESS;
    };
    let command = program.map(|program| &program.command);
    if !matches!(
        error,
        Error::OutputClosed | Error::Blocked | Error::Unhealthy | Error::NotChecked | Error::NotDrained
    ) {
        let same_cluster = program.map_or_default(|program| program.connection.same_cluster());
        let text = match command {
            Some(Command::Check(_) | Command::Preflight(_)) => {
                error.with_advice_for_prediction(&same_cluster)
            }
            _ => error.with_advice(&same_cluster),
        };
        terminal::note(&format!("error: {text}"));
    }
    if command.is_some_and(Command::is_compatible) && !matches!(error, Error::Interrupted) {
        return ExitCode::FAILURE;
    }
    ExitCode::from(error.exit_status().code())
}

fn execute(command: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
    // Ignore the result: this fails only if a crypto provider is already installed, which is just as good.
    drop(rustls::crypto::aws_lc_rs::default_provider().install_default());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Error::io("the runtime", error))?;
    runtime.block_on(command)
}
