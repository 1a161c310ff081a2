//! The command line.

use std::path::PathBuf;

use clap::{ArgGroup, Parser};

/// Runs on a node: stops static pods during a drain, delays a shutdown until the node is drained, and reboots the node
/// for a rollout.
#[derive(Debug, Parser)]
#[command(name = "drydock-node-agent", version)]
#[command(group = ArgGroup::new("duty").required(true).multiple(true))]
#[command(group = ArgGroup::new("logind").args(["shutdown", "reboot"]).multiple(true).requires("dbus_socket"))]
pub struct Arguments {
    /// The kubeconfig of the cluster. Default: the pod's service account.
    #[arg(long)]
    pub(crate) kubeconfig: Option<PathBuf>,
    /// The name of the agent's node.
    #[arg(long, value_parser = name)]
    pub(crate) node_name: String,
    /// The agent's own pod. The controller relies on the agent only while this pod is ready.
    #[arg(long, value_name = "NAMESPACE/NAME", value_parser = pod)]
    pub(crate) pod: String,
    /// The kubelet's staticPodPath. If this flag is set, the agent stops static pods during a drain.
    #[arg(long, group = "duty")]
    pub(crate) static_pod_dir: Option<PathBuf>,
    /// A static pod to stop although it has not opted in, by the name in its manifest. May be repeated.
    #[arg(long, value_name = "NAMESPACE/NAME", value_parser = pod, requires = "static_pod_dir")]
    pub(crate) stop_control_plane_pod: Vec<String>,
    /// Delay a shutdown until the node is drained.
    #[arg(long, group = "duty")]
    pub(crate) shutdown: bool,
    /// After a shutdown, return the node to service once it has booted and is ready.
    #[arg(long, requires = "shutdown")]
    pub(crate) complete_after_boot: bool,
    /// Reboot the node for a NodeRollout with the action reboot.
    #[arg(long, group = "duty")]
    pub(crate) reboot: bool,
    /// Set the node's reboot-required label while this file exists.
    #[arg(long, group = "duty")]
    pub(crate) sentinel_file: Option<PathBuf>,
    /// The socket of the node's system bus, for --shutdown and --reboot.
    #[arg(long)]
    pub(crate) dbus_socket: Option<PathBuf>,
    /// The file with the node's boot ID.
    #[arg(long, default_value = "/proc/sys/kernel/random/boot_id")]
    pub(crate) boot_id_file: PathBuf,
}

/// Whether it can stand in a URL, a field selector and a list with commas.
pub(crate) fn is_name(text: &str) -> bool {
    let is_allowed = |one: char| one.is_ascii_lowercase() || one.is_ascii_digit() || "-.".contains(one);
    text.starts_with(char::is_alphanumeric) && text.chars().all(is_allowed)
}

fn name(text: &str) -> Result<String, &'static str> {
    is_name(text)
        .then(|| text.to_owned())
        .ok_or("expected lowercase letters, digits, '-' and '.'")
}

fn pod(text: &str) -> Result<String, &'static str> {
    text.split_once('/')
        .filter(|(namespace, name)| is_name(namespace) && is_name(name))
        .map(|_| text.to_owned())
        .ok_or("expected NAMESPACE/NAME")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(flags: &str) -> Result<Arguments, String> {
        let line = format!("agent --node-name=n1 --pod=agents/a {flags}");
        Arguments::try_parse_from(line.split_whitespace()).map_err(|error| error.to_string())
    }

    #[test]
    fn each_duty_names_what_it_needs_and_no_bus_is_assumed() {
        for (flags, missing) in [
            ("", "--sentinel-file"),
            ("--reboot", "--dbus-socket"),
            ("--shutdown", "--dbus-socket"),
            ("--reboot --dbus-socket=s --complete-after-boot", "--shutdown"),
            (
                "--sentinel-file=f --stop-control-plane-pod=a/b",
                "--static-pod-dir",
            ),
            (
                "--static-pod-dir=d --stop-control-plane-pod=etcd",
                "NAMESPACE/NAME",
            ),
        ] {
            let error = parse(flags).unwrap_err();
            assert!(error.contains(missing), "{flags}: {error}");
        }
        assert!(parse("--sentinel-file=f").unwrap().dbus_socket.is_none());
        parse("--static-pod-dir=d --shutdown --reboot --sentinel-file=f --dbus-socket=s").unwrap();
    }
}
