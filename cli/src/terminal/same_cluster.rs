//! Adds the user's connection flags to the commands that the plugin suggests, so that they reach the same cluster as the same
//! user.

use drydock_drain::text::shell::{quoted, words};

/// Stands for a Helm context that the user has to choose. Helm rejects it, so the command cannot reach a wrong cluster.
const UNKNOWN_CONTEXT: &str = "<CONTEXT>";
/// Stands for a URL in which a password cannot be told from the host.
const UNKNOWN_URL: &str = "<URL>";

/// The user's connection flags, as kubectl's names with their values. None of them is a secret.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SameCluster {
    /// The flags that choose the cluster.
    pub(crate) cluster: Vec<(&'static str, String)>,
    /// The flags that choose the user.
    pub(crate) user: Vec<(&'static str, String)>,
}

/// Helm's name for a flag of kubectl, if Helm has such a flag.
fn helm_name(flag: &str) -> Option<&'static str> {
    Some(match flag {
        "kubeconfig" => "kubeconfig",
        "context" => "kube-context",
        "server" => "kube-apiserver",
        "certificate-authority" => "kube-ca-file",
        "tls-server-name" => "kube-tls-server-name",
        "insecure-skip-tls-verify" => "kube-insecure-skip-tls-verify",
        "as" => "kube-as-user",
        "as-group" => "kube-as-group",
        _ => return None,
    })
}

fn flag(name: &str, value: &str) -> String {
    format!(" --{name}={}", quoted(value))
}

/// The URL without its login, query and fragment, any of which may contain a secret.
pub(crate) fn without_secrets(url: &str) -> String {
    let is_scheme = |(scheme, _): &(&str, &str)| scheme.chars().all(char::is_alphanumeric);
    let scheme_length = url
        .split_once("://")
        .filter(is_scheme)
        .map_or(0, |(scheme, _)| scheme.len() + "://".len());
    let (scheme, rest) = url.split_at(scheme_length);
    let (login, address) = rest.rsplit_once('@').unwrap_or(("", rest));
    if login.contains(['/', '?', '#']) {
        return UNKNOWN_URL.to_owned();
    }
    format!("{scheme}{}", address.split(['?', '#']).next().unwrap_or_default())
}

impl SameCluster {
    /// As if the user had given only `--context`.
    #[cfg(test)]
    pub(crate) fn of_context(name: &str) -> Self {
        Self {
            cluster: vec![("context", name.to_owned())],
            user: Vec::new(),
        }
    }

    /// Only the flags that choose the cluster, for a command that somebody with more permissions has to run.
    pub(crate) fn for_another_user(&self) -> Self {
        Self {
            cluster: self.cluster.clone(),
            user: Vec::new(),
        }
    }

    fn kubectl_flags(&self) -> String {
        let all = self.cluster.iter().chain(&self.user);
        all.map(|(name, value)| flag(name, value)).collect()
    }

    /// Helm lacks some flags, such as `--cluster`. The user then has to name a context that has the same effect.
    fn helm_flags(&self) -> String {
        let all = self.cluster.iter().chain(&self.user);
        let needs_context = all.clone().any(|(name, _)| helm_name(name).is_none());
        all.filter(|(name, _)| !needs_context || *name != "context")
            .filter_map(|(name, value)| Some(flag(helm_name(name)?, value)))
            .chain(needs_context.then(|| flag("kube-context", UNKNOWN_CONTEXT)))
            .collect()
    }

    /// Adds the user's connection flags, if any, to a suggested command.
    pub(crate) fn command(&self, command: &str) -> String {
        // An administrator creates a binding for the user. Besides, kubectl would take `--user` for one more subject to bind.
        if !self.user.is_empty() && command.starts_with("kubectl create clusterrolebinding ") {
            return self.for_another_user().command(command);
        }
        // If the command runs a kubectl plugin, put the flags at the end: kubectl accepts no flags before a plugin's name.
        if command.starts_with("kubectl drydock ") || command.starts_with("kubectl argo ") {
            return format!("{command}{}", self.kubectl_flags());
        }
        let (mut line, mut starts_program) = (Vec::new(), true);
        for word in words(command) {
            // Add the flags after each `kubectl` or `helm` that is a command: at the start, after a pipe, or in `$(kubectl ...)`.
            line.push(match (word, starts_program) {
                ("kubectl", true) | ("$(kubectl", _) => format!("{word}{}", self.kubectl_flags()),
                ("helm", true) => format!("{word}{}", self.helm_flags()),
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
            let cluster = SameCluster::of_context(context);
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
            cluster: vec![("kubeconfig", "/k".to_owned())],
            user: Vec::new(),
        };
        assert_eq!(
            cluster.command(r#"kubectl patch -p "{value: $(kubectl get -o jsonpath='{.ca\.crt}')}""#),
            r#"kubectl --kubeconfig=/k patch -p "{value: $(kubectl --kubeconfig=/k get -o jsonpath='{.ca\.crt}')}""#
        );
    }
}
