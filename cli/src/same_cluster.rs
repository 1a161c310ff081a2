//! Keeps suggested commands on the cluster that the command line chose.

use std::path::PathBuf;

use crate::terminal::quoted;

/// The flags that chose the cluster.
#[derive(Debug, Default)]
pub(crate) struct SameCluster {
    pub(crate) kubeconfig: Option<PathBuf>,
    pub(crate) context: Option<String>,
}

impl SameCluster {
    /// A suggested command with `--kubeconfig` and `--context` as given, so that it does not reach another cluster.
    pub(crate) fn command(&self, command: &str) -> String {
        let flag = |name: &str, value: Option<&str>| {
            value
                .map(|value| format!(" --{name}={}", quoted(value)))
                .unwrap_or_default()
        };
        let file = flag(
            "kubeconfig",
            self.kubeconfig.as_ref().and_then(|path| path.to_str()),
        );
        let flags = |context: &str| format!("{file}{}", flag(context, self.context.as_deref()));
        // kubectl accepts no flags before the name of a plugin.
        if command.starts_with("kubectl drydock ") {
            return format!("{command}{}", flags("context"));
        }
        // Programs start the line, follow a pipe or start a substitution.
        let kubectl = format!("kubectl{} ", flags("context"));
        let command = command
            .replace("| kubectl ", &format!("| {kubectl}"))
            .replace("$(kubectl ", &format!("$({kubectl}"));
        match command.split_once(' ') {
            Some(("kubectl", rest)) => format!("{kubectl}{rest}"),
            Some(("helm", rest)) => format!("helm{} {rest}", flags("kube-context")),
            _ => command,
        }
    }
}
