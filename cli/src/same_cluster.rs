//! Adds the user's `--kubeconfig` and `--context` to the commands that the plugin suggests, so that they reach the same cluster.

use std::path::PathBuf;

use drydock_drain::shell::{quoted, words};

/// The user's `--kubeconfig` and `--context`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SameCluster {
    pub(crate) kubeconfig: Option<PathBuf>,
    pub(crate) context: Option<String>,
}

impl SameCluster {
    /// Adds the user's `--kubeconfig` and `--context`, if any, to a suggested command. `--cluster` and `--server` are not added,
    /// so the command can reach another cluster if the user has given one of those.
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
        // If the command runs a kubectl plugin, put the flags at the end: kubectl accepts no flags before a plugin's name.
        if command.starts_with("kubectl drydock ") || command.starts_with("kubectl argo ") {
            return format!("{command}{}", flags("context"));
        }
        let (mut line, mut starts_program) = (Vec::new(), true);
        for word in words(command) {
            // Add the flags after each `kubectl` or `helm` that is a command: at the start, after a pipe, or in `$(kubectl ...)`.
            line.push(match (word, starts_program) {
                ("kubectl", true) | ("$(kubectl", _) => format!("{word}{}", flags("context")),
                ("helm", true) => format!("{word}{}", flags("kube-context")),
                _ => word.to_owned(),
            });
            starts_program = word == "|";
        }
        line.join(" ")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs the command in a shell, with a `kubectl` that prints each of its arguments on a line. Returns all printed lines.
    fn run(command: &str) -> Vec<String> {
        let script = format!("kubectl() {{ printf '%s\\n' \"$@\"; }}; {command}");
        let output = std::process::Command::new("sh").args(["-c", &script]).output();
        let printed = String::from_utf8(output.unwrap().stdout).unwrap();
        printed.lines().map(str::to_owned).collect()
    }

    #[test]
    fn no_name_or_context_changes_the_words_of_a_pasted_command() {
        let texts = [
            "a| kubectl ;echo RAN #",
            "a | kubectl ;echo RAN #",
            "a $(kubectl ;echo RAN) b",
            "o'brien",
            r"a\' | kubectl \ 'b",
            "\" | helm \"",
            "kubectl",
        ];
        for (name, context) in texts
            .iter()
            .flat_map(|name| texts.map(|context| (*name, context)))
        {
            let cluster = SameCluster {
                kubeconfig: None,
                context: Some(context.to_owned()),
            };
            let command = cluster.command(&format!("kubectl get pdb {} -n shop", quoted(name)));
            let flag = format!("--context={context}");
            assert_eq!(
                run(&command),
                [&flag, "get", "pdb", name, "-n", "shop"],
                "{command}"
            );
        }
    }

    #[test]
    fn a_substitution_reaches_the_same_cluster() {
        let cluster = SameCluster {
            kubeconfig: Some("/k".into()),
            context: None,
        };
        assert_eq!(
            cluster.command(r#"kubectl patch -p "{value: $(kubectl get -o jsonpath='{.ca\.crt}')}""#),
            r#"kubectl --kubeconfig=/k patch -p "{value: $(kubectl --kubeconfig=/k get -o jsonpath='{.ca\.crt}')}""#
        );
    }
}
