//! Shell completion. kubectl (in bash, zsh or fish) [runs `kubectl_complete-drydock`][plugin], and expects cobra's protocol: one
//! candidate per line, with a description after a tab, and then a directive.
//!
//! [plugin]: https://github.com/kubernetes/kubernetes/blob/v1.37.2/staging/src/k8s.io/kubectl/pkg/cmd/plugin/plugin_completion.go

use std::time::Duration;

use clap::{Command, CommandFactory as _, Parser as _};
use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::noderollout::NodeRollout;
use k8s_openapi::api::core::v1::{Namespace, Node, Pod};
use kube::api::ListParams;
use serde_json::Value;

use crate::args::ParsedArgs;
use crate::connection::api::Session;
use crate::error::Error;
use crate::output::print;

/// The first word of a command line that asks for completion.
pub(crate) const COMMAND: &str = "__complete";
/// The directive that tells the shell not to complete file names.
const NO_FILES: &str = ":4";
/// The directive that tells the shell to complete file names.
const FILES: &str = ":0";
/// How long a completion waits for object names from the cluster.
const DEADLINE: Duration = Duration::from_secs(3);

/// A resource whose names are completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Resource {
    Namespaces,
    NodeMaintenances,
    NodeRollouts,
    Nodes,
    Pods,
}

/// The candidates for the last word of the command line.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Completions {
    /// Fixed words, such as commands or flags, each with a description that may be empty.
    Words(Vec<(String, String)>),
    /// Names of objects of these resources.
    Names(Vec<Resource>),
    /// File names, which the shell completes itself.
    File,
}

/// Prints the completions of the last of `words`. Offers no object names if the cluster cannot be read.
pub(crate) async fn run(words: &[String]) -> Result<(), Error> {
    let (last, before) = words
        .split_last()
        .map_or(("", &[] as &[String]), |(last, before)| (last.as_str(), before));
    let words = match wanted(before, last) {
        Completions::File => return print(&format!("{FILES}\n")),
        Completions::Words(words) => words,
        Completions::Names(resources) => tokio::time::timeout(DEADLINE, names(before, &resources))
            .await
            .ok()
            .and_then(Result::ok)
            .unwrap_or_default(),
    };
    let mut text = String::new();
    for (word, description) in words.iter().filter(|(word, _)| word.starts_with(last)) {
        text.push_str(word);
        if !description.is_empty() {
            text.push('\t');
            text.push_str(description);
        }
        text.push('\n');
    }
    print(&format!("{text}{NO_FILES}\n"))
}

/// Decides which completions fit `last`, given the words `before` it.
fn wanted(before: &[String], last: &str) -> Completions {
    let program = ParsedArgs::command();
    let outer = before.iter().find_map(|word| program.find_subcommand(word));
    let inner = before.iter().find_map(|word| outer?.find_subcommand(word));
    let command = inner.or(outer);
    if let Some(flag) = before.last().and_then(|word| flag_of(&program, command, word)) {
        return value_of(flag);
    }
    if last.starts_with('-') {
        return Completions::Words(flags(&program, command));
    }
    match command {
        Some(command) if inner.is_some() => rollout_arguments(command.get_name(), before),
        Some(command) if !command.has_subcommands() => arguments(command.get_name()),
        parent => Completions::Words(
            parent
                .unwrap_or(&program)
                .get_subcommands()
                .filter(|command| !command.is_hide_set())
                .map(|command| (command.get_name().to_owned(), about(command)))
                .collect(),
        ),
    }
}

fn about(command: &Command) -> String {
    command.get_about().map_or_default(ToString::to_string)
}

/// The flag that `word` names, if that flag takes the next word as its value.
fn flag_of<'a>(program: &'a Command, command: Option<&'a Command>, word: &str) -> Option<&'a clap::Arg> {
    let all = program
        .get_arguments()
        .chain(command.into_iter().flat_map(Command::get_arguments));
    let mut named = all.filter(|flag| is_named(flag, word));
    named.find(|flag| flag.get_action().takes_values() && !flag.is_require_equals_set())
}

fn is_named(flag: &clap::Arg, word: &str) -> bool {
    let long = flag
        .get_long()
        .is_some_and(|long| word.strip_prefix("--") == Some(long));
    let short = flag.get_short();
    long || short.is_some_and(|short| word.strip_prefix('-') == Some(short.to_string().as_str()))
}

fn value_of(flag: &clap::Arg) -> Completions {
    match flag.get_id().as_str() {
        "plan"
        | "filename"
        | "kubeconfig"
        | "certificate_authority"
        | "client_certificate"
        | "client_key" => Completions::File,
        "skip_node" => Completions::Names(vec![Resource::Nodes]),
        "namespace" => Completions::Names(vec![Resource::Namespaces]),
        _ => Completions::Words(
            flag.get_possible_values()
                .iter()
                .map(|value| (value.get_name().to_owned(), String::new()))
                .collect(),
        ),
    }
}

fn flags(program: &Command, command: Option<&Command>) -> Vec<(String, String)> {
    let all = command
        .into_iter()
        .flat_map(Command::get_arguments)
        .chain(program.get_arguments());
    all.filter(|flag| !flag.is_hide_set())
        .filter_map(|flag| {
            let help = flag.get_help().map_or_default(ToString::to_string);
            Some((
                format!("--{}", flag.get_long()?),
                help.lines().next().unwrap_or_default().to_owned(),
            ))
        })
        .collect()
}

fn arguments(command: &str) -> Completions {
    Completions::Names(match command {
        "check" | "drain" | "cordon" | "uncordon" | "preflight" | "release" => vec![Resource::Nodes],
        "status" => vec![Resource::NodeMaintenances],
        "complete" | "cancel" => vec![Resource::NodeMaintenances, Resource::Nodes],
        "explain" => vec![
            Resource::NodeMaintenances,
            Resource::NodeRollouts,
            Resource::Nodes,
            Resource::Pods,
        ],
        "report" => vec![
            Resource::NodeMaintenances,
            Resource::NodeRollouts,
            Resource::Nodes,
        ],
        "evict" | "interceptors" => vec![Resource::Pods],
        _ => Vec::new(),
    })
}

fn rollout_arguments(command: &str, before: &[String]) -> Completions {
    let is_first = before.last().is_some_and(|word| word == command);
    Completions::Names(match command {
        "start" => vec![Resource::Nodes],
        "retry" | "skip" if !is_first => vec![Resource::NodeRollouts, Resource::Nodes],
        _ => vec![Resource::NodeRollouts],
    })
}

/// Lists the names of the objects of these resources. Connects with those connection flags in `before` that have a value.
async fn names(before: &[String], resources: &[Resource]) -> Result<Vec<(String, String)>, Error> {
    let session = session(before).await?;
    let mut names = Vec::new();
    for resource in resources {
        let all = &ListParams::default();
        let found: Vec<Value> = match resource {
            Resource::Namespaces => session.list_as::<Namespace, _>(None, all).await?,
            Resource::NodeMaintenances => session.list_as::<NodeMaintenance, _>(None, all).await?,
            Resource::NodeRollouts => session.list_as::<NodeRollout, _>(None, all).await?,
            Resource::Nodes => session.list_as::<Node, _>(None, all).await?,
            Resource::Pods => session.list_as::<Pod, _>(Some(session.namespace()), all).await?,
        };
        names.extend(found.iter().filter_map(|object| {
            let name = object.pointer("/metadata/name")?.as_str()?;
            Some((name.to_owned(), String::new()))
        }));
    }
    Ok(names)
}

async fn session(before: &[String]) -> Result<Session, Error> {
    let program = ParsedArgs::try_parse_from(connection_line(before))
        .map_err(|error| Error::Usage(error.to_string()))?;
    program.connection.connect().await
}

/// Builds a valid command line from only the connection flags among the words, since the rest of an unfinished line may not parse.
fn connection_line(before: &[String]) -> Vec<String> {
    let program = ParsedArgs::command();
    let mut line = vec!["kubectl-drydock".to_owned(), "status".to_owned()];
    let mut words = before.iter();
    while let Some(word) = words.next() {
        let (name, has_value) = word
            .split_once('=')
            .map_or((word.as_str(), false), |(name, _)| (name, true));
        if has_value && program.get_arguments().any(|flag| is_named(flag, name)) {
            line.push(word.clone());
        } else if flag_of(&program, None, name).is_some()
            && let Some(value) = words.next()
        {
            line.extend([word.clone(), value.clone()]);
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(line: &str) -> Completions {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let (last, before) = words.split_last().unwrap();
        super::wanted(before, last)
    }

    fn words(line: &str) -> Vec<String> {
        match wanted(line) {
            Completions::Words(words) => words.into_iter().map(|(word, _)| word).collect(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn only_complete_connection_flags_are_used() {
        let line = |words: &str| {
            let words: Vec<String> = words.split(' ').map(str::to_owned).collect();
            connection_line(&words).join(" ")
        };
        let expected = "kubectl-drydock status --context=c -n shop";
        assert_eq!(line("--context=c drain a -o json -n shop --kubeconfig"), expected);
        assert_eq!(line("-n"), "kubectl-drydock status");
    }

    #[test]
    fn commands_flags_values_and_names_are_completed() {
        assert!(words("").contains(&"drain".to_owned()));
        assert!(!words("").contains(&"__complete".to_owned()));
        assert!(words("drain --").contains(&"--reason".to_owned()));
        assert!(words("drain --").contains(&"--context".to_owned()));
        assert_eq!(words("drain node-a -o "), ["json", "yaml", "wide", "name"]);
        assert_eq!(wanted("drain "), Completions::Names(vec![Resource::Nodes]));
        assert_eq!(
            wanted("drain a --wait "),
            Completions::Names(vec![Resource::Nodes])
        );
        assert_eq!(wanted("-n "), Completions::Names(vec![Resource::Namespaces]));
        assert_eq!(wanted("drain --plan "), Completions::File);
        assert_eq!(
            words("rollout "),
            ["start", "status", "pause", "resume", "retry", "skip", "cancel"]
        );
        assert!(words("rollout start --").contains(&"--reboot".to_owned()));
        assert!(!words("rollout start --").contains(&"--force".to_owned()));
        assert!(words("rollout start --until ").contains(&"rebooted".to_owned()));
        assert_eq!(
            wanted("rollout status "),
            Completions::Names(vec![Resource::NodeRollouts])
        );
        assert_eq!(
            wanted("rollout start "),
            Completions::Names(vec![Resource::Nodes])
        );
        assert_eq!(wanted("evict -n shop "), Completions::Names(vec![Resource::Pods]));
    }
}
