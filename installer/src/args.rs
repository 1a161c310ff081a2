//! The command line.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};
use jiff::SignedDuration;

/// 100 years.
pub(crate) const MAX_LIFETIME: SignedDuration = SignedDuration::from_hours(876_000);

/// Issues Drydock's certificates, registers its API, and removes both.
#[derive(Debug, Parser)]
#[command(name = "drydock-installer", version)]
pub struct Arguments {
    /// The kubeconfig of the cluster. Default: the pod's service account.
    #[arg(long, global = true)]
    pub(crate) kubeconfig: Option<PathBuf>,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Keep the certificates valid and the API registered.
    Run(RunFlags),
    /// Stop Drydock and remove what deleting its manifests would leave behind.
    Uninstall(UninstallFlags),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Mode {
    /// The installer issues and rotates the certificates.
    SelfManaged,
    /// cert-manager or you provide the Secrets, and the installer only reads their ca.crt.
    External,
}

#[derive(Debug, Args)]
pub(crate) struct RunFlags {
    /// The namespace of Drydock.
    #[arg(long, value_parser = namespace)]
    pub(crate) namespace: String,
    /// Where the certificates come from.
    #[arg(long, value_enum, default_value = "self-managed")]
    pub(crate) certificates: Mode,
    /// Also manage the certificate, the caBundle and the secret paths of the controller's webhooks.
    #[arg(long)]
    pub(crate) bridge: bool,
    /// Also issue certificates for this many members of the bundled etcd, and for its client.
    #[arg(long, default_value_t = 0)]
    pub(crate) etcd_members: u8,
    /// How long a certificate is valid. The installer renews it after half of that time.
    #[arg(long, default_value = "2160h", value_parser = duration::<60>)]
    pub(crate) certificate_lifetime: SignedDuration,
    /// How long a CA is valid. The installer replaces it after half of that time. Does not apply to etcd's CA.
    #[arg(long, default_value = "87600h", value_parser = duration::<120>)]
    pub(crate) ca_lifetime: SignedDuration,
    /// The cluster role that owns the API registration. Deleting this role also unregisters the API.
    #[arg(long, default_value = "drydock-installer")]
    pub(crate) owner_cluster_role: String,
    /// The port of the Service drydock-apiserver.
    #[arg(long, default_value_t = 443, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) service_port: u16,
    /// If the API is still unavailable this long after the installer registered it, the installer withdraws the
    /// registration. This is also the first backoff before the next attempt.
    #[arg(long, default_value = "30s", value_parser = duration::<1>)]
    pub(crate) registration_timeout: SignedDuration,
    /// While no server is available, respond for Drydock's API on this HTTPS port, so that namespaces can still be
    /// deleted. By default, this stand-in is off.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) stand_in_port: Option<u16>,
    /// The port of the Service drydock-stand-in.
    #[arg(long, default_value_t = 443, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) stand_in_service_port: u16,
    /// The name of the installer's own pod. The installer labels this pod to add it to the Service drydock-stand-in.
    #[arg(long, env = "POD_NAME")]
    pub(crate) pod_name: Option<String>,
    /// The port of /livez, /readyz and /metrics (plain HTTP, IPv4 and IPv6).
    #[arg(long, default_value_t = 8081)]
    pub(crate) health_port: u16,
}

#[derive(Debug, Args)]
pub(crate) struct UninstallFlags {
    /// The namespace of Drydock.
    #[arg(long, value_parser = namespace)]
    pub(crate) namespace: String,
    /// If nodes are under maintenance, complete the maintenances and wait until the nodes are back in service. Without
    /// this flag, the uninstall fails.
    #[arg(long)]
    pub(crate) return_nodes: bool,
    /// Return nodes to service without the help of the server or the controller, even while interceptors are active.
    #[arg(long)]
    pub(crate) force: bool,
    /// How long --return-nodes waits.
    #[arg(long, default_value = "2m", value_parser = duration::<1>)]
    pub(crate) timeout: SignedDuration,
}

fn duration<const MIN_SECONDS: i64>(text: &str) -> Result<SignedDuration, String> {
    let min = SignedDuration::from_secs(MIN_SECONDS);
    drydock_machinery::duration::parse(text)
        .ok()
        .and_then(|duration| SignedDuration::try_from(duration).ok())
        .filter(|duration| (min..=MAX_LIFETIME).contains(duration))
        .ok_or_else(|| format!("expected a duration in h, m or s from {min:#} to {MAX_LIFETIME:#}"))
}

fn namespace(text: &str) -> Result<String, String> {
    let errors = drydock_machinery::names::dns_label_errors(text);
    if errors.is_empty() {
        Ok(text.to_owned())
    } else {
        Err(errors.join("; "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_values_are_rejected_by_the_name_of_their_flag() {
        let parse = |line: &str| Arguments::try_parse_from(format!("installer run {line}").split(' '));
        parse("--namespace=a --certificate-lifetime=60s --ca-lifetime=1h30m").unwrap();
        for (line, flag) in [
            ("--namespace=a/b", "--namespace"),
            ("--namespace=", "--namespace"),
            (
                "--namespace=a --certificate-lifetime=59s",
                "--certificate-lifetime",
            ),
            ("--namespace=a --ca-lifetime=soon", "--ca-lifetime"),
            ("--namespace=a --ca-lifetime=-1h", "--ca-lifetime"),
            ("--namespace=a --ca-lifetime=99999999h", "--ca-lifetime"),
        ] {
            assert!(parse(line).unwrap_err().to_string().contains(flag), "{line}");
        }
    }
}
