//! The command line.

mod bool_flag;
mod check;
pub mod connection;
mod duration;
mod flags;
mod gates;
mod options;
mod plan;
mod rollout;
pub(crate) mod selectors;
pub(crate) mod short_triggers;
mod trigger;
mod window;

use std::ffi::OsString;
use std::time::Duration;

use clap::error::ErrorKind;
use clap::{Args, CommandFactory as _, Parser, Subcommand};

pub use self::check::{CheckFlags, FailOn};
use self::duration::parse_duration;
pub use self::flags::{DryRunFlag, Format, NodesFlags, WaitFlags};
pub(crate) use self::flags::{maintenance_name, node_name, pod_name};
pub(crate) use self::options::COMPATIBLE_TTL_SECONDS;
pub use self::options::{DrainOptions, KubectlFlags};
pub use self::rollout::{RolloutCommand, RolloutStatusFlags, RolloutTarget, StartFlags};
use crate::args::bool_flag::BoolFlag as _;
use crate::args::connection::ConnectionFlags;

/// Drains nodes, shows progress, and explains what blocks an eviction.
///
/// Each drain is a NodeMaintenance object, or "maintenance" for short. Drydock's controller cordons the nodes and evicts
/// their pods, and continues after this program exits. Use status to see a drain, and complete or cancel to end it.
#[derive(Debug, Parser)]
#[command(
    name = "kubectl-drydock",
    bin_name = "kubectl drydock",
    version,
    disable_help_subcommand = true,
    max_term_width = 100,
    after_help = "Exit codes: 0 success, 1 error, 2 wrong command line, 3 not found, 4 forbidden, 5 Drydock is not \
                  installed, 6 timed out, 7 rejected by the server, 8 a drain would be blocked, 9 the awaited drain, \
                  rollout or eviction failed or was ended early, 10 cluster unreachable, 11 doctor found a failure, 12 doctor could not check everything. \
                  cordon, uncordon and drain --kubectl-compatible exit with 1 on any failure."
)]
pub struct ParsedArgs {
    /// The command.
    #[command(subcommand)]
    pub command: Command,
    /// kubectl's flags.
    #[command(flatten)]
    pub connection: ConnectionFlags,
}

impl ParsedArgs {
    /// Parses a command line, applies what one flag implies for another, and rejects the conflicts that clap does not check.
    pub(crate) fn read(arguments: &[OsString]) -> Result<Self, clap::Error> {
        let mut program = Self::try_parse_from(arguments)?;
        if matches!(&program.command, Command::Check(flags) if flags.all_namespaces) {
            program.connection.namespace = None;
        }
        match program.command.conflict() {
            Some(conflict) => Err(Self::command().error(ErrorKind::ArgumentConflict, conflict)),
            None => Ok(program),
        }
    }
}

/// Whether a command line that does not parse seems to be written for kubectl's `drain`, `cordon` or `uncordon`. If so, the
/// plugin exits with 1, as kubectl would.
pub(crate) fn resembles_kubectl(arguments: &[OsString]) -> bool {
    let words = arguments
        .iter()
        .filter_map(|word| word.to_str()?.split('=').next());
    let has = |wanted: &str| words.clone().any(|word| word == wanted);
    let kubectl = KubectlFlags::augment_args(clap::Command::new("drain"));
    let mut flags = kubectl
        .get_arguments()
        .filter_map(clap::Arg::get_long)
        .chain(["kubectl-compatible"]);
    let has_flag = flags.any(|flag| has(&format!("--{flag}")));
    has("cordon") || has("uncordon") || (has("drain") && has_flag)
}

/// A command.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Predict which workloads would block a node-by-node upgrade, and which would go down. Changes nothing, and works
    /// without Drydock.
    #[command(after_help = "Examples:
  # Check the whole cluster; the exit code is 8 if a drain would be blocked
  kubectl drydock check

  # Check a pool whose upgrade adds a node first, and list every finding
  kubectl drydock check -l pool=old --spare-nodes 1 -o wide

  # Check one namespace; you need only the role view in that namespace
  kubectl drydock check -n shop

  # In a pipeline: also fail if any workload but shop/reports would go down
  kubectl drydock check --fail-on down --ignore shop/reports

  # Check a chart before it is merged, without a cluster
  helm template shop chart/ | kubectl drydock check -f -

  # Propose opt-ins as values for Drydock's chart; uncomment some, and predict their effect
  kubectl drydock check -o values > opt-in.yaml
  kubectl drydock check --values opt-in.yaml

  # Check a dump, without access to the cluster
  kubectl get -A -o json --show-managed-fields \\
    no,ns,po,pdb,deploy,sts,hpa,svc,pvc,pv,quota,limits,validatingwebhookconfigurations,mutatingwebhookconfigurations,apiservices,leases > dump.json
  kubectl drydock check -f dump.json")]
    Check(CheckFlags),
    /// Take nodes out of service: cordon them and evict their pods.
    #[command(after_help = "Examples:
  # Drain a node, and watch until it is empty
  kubectl drydock drain node-a --reason 'replace a disk'

  # Drain all nodes of a pool at once, and wait for at most an hour
  kubectl drydock drain -l pool=old --timeout 1h

  # Evict the pods in the order of a plan, print the object, and return at once
  kubectl drydock drain node-a --plan plan.yaml -o yaml --wait=false

  # Replace kubectl drain in a script; kubectl uncordon ends this drain
  kubectl drydock drain node-a --ignore-daemonsets --delete-emptydir-data")]
    Drain(DrainFlags),
    /// Drain a pool a few nodes at a time, and run an action such as a reboot on each drained node.
    #[command(
        subcommand,
        after_help = "Examples:
  # Reboot every node of a pool, one at a time
  kubectl drydock rollout start -l pool=old --reboot

  # Show all rollouts, and why one of them waits
  kubectl drydock rollout status
  kubectl drydock explain nr/kernel"
    )]
    Rollout(RolloutCommand),
    /// Mark nodes as unschedulable, as kubectl cordon does.
    #[command(after_help = "Examples:
  kubectl drydock cordon node-a --reason 'a disk reports errors'")]
    Cordon {
        /// Which nodes.
        #[command(flatten)]
        flags: CordonFlags,
        /// A human-readable reason, shown in events and by status.
        #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
        reason: String,
    },
    /// End the drains of nodes, and mark the nodes as schedulable.
    #[command(after_help = "Examples:
  kubectl drydock uncordon -l pool=old")]
    Uncordon(CordonFlags),
    /// List all drains, or show the nodes of one drain and what blocks it.
    #[command(after_help = "Examples:
  # All maintenances
  kubectl drydock status

  # Watch one maintenance until its nodes are drained
  kubectl drydock status drain-node-a --watch")]
    Status(StatusFlags),
    /// Explain why pods have not been evicted yet: who requested each eviction, what blocks it, and what you can do.
    #[command(after_help = "Examples:
  # A pod, or the pods of a Deployment
  kubectl drydock explain database-0 -n shop
  kubectl drydock explain deploy/web -n shop

  # Every pod that is left on a node, or in a maintenance
  kubectl drydock explain node/node-a
  kubectl drydock explain drain-node-a

  # Why a rollout waits, or has stopped
  kubectl drydock explain nr/kernel

  # Watch a drain until Ctrl-C
  kubectl drydock explain drain-node-a --watch")]
    Explain(ExplainFlags),
    /// Show what past drains did to workloads: what was down, for how long, and why. Works while Drydock is down.
    #[command(after_help = "Examples:
  # Every drain of the last 24 hours, by any program
  kubectl drydock report

  # One rollout, with every workload and node
  kubectl drydock report nr/kernel -o wide

  # One namespace, for a week
  kubectl drydock report -n shop --since 7d")]
    Report(ReportFlags),
    /// End a drain: return its nodes to service, and keep its NodeMaintenance as a record.
    #[command(after_help = "Examples:
  # End the drain of node-a
  kubectl drydock complete drain-node-a --wait

  # End drains by the name or the labels of their nodes
  kubectl drydock complete node-a
  kubectl drydock complete -l pool=old")]
    Complete(EndFlags),
    /// Cancel a drain: withdraw its eviction requests, return its nodes to service, and delete its NodeMaintenance.
    #[command(after_help = "Examples:
  # Stop the drain of node-a
  kubectl drydock cancel drain-node-a --wait")]
    Cancel(EndFlags),
    /// Return a node to service whose NodeMaintenance no longer exists. With --force, this also works while Drydock is
    /// down.
    #[command(after_help = "Examples:
  # The maintenance of node-a was deleted by force, and the node is still cordoned
  kubectl drydock release node-a

  # Drydock's server is unavailable, and the node is needed
  kubectl drydock release node-a --force")]
    Release(ReleaseFlags),
    /// Request the eviction of pods.
    #[command(after_help = "Examples:
  # Request the eviction, and wait until the pod is gone
  kubectl drydock evict database-0 -n shop --wait --timeout 10m

  # Withdraw that request
  kubectl drydock evict database-0 -n shop --withdraw")]
    Evict(EvictFlags),
    /// List a pod's interceptors in order: the steps, such as a surge or a hook, that run before its eviction.
    #[command(after_help = "Examples:
  # Show what runs before the pod is evicted, and where each step is configured
  kubectl drydock interceptors database-0 -n shop")]
    Interceptors(PodFlags),
    /// Check what would block a drain or cause downtime, without draining.
    #[command(after_help = "Examples:
  # Check a node; the exit code is 8 when something would block
  kubectl drydock preflight node-a

  # Check a pool
  kubectl drydock preflight -l pool=old -o json

  # Watch until nothing blocks the drain
  kubectl drydock preflight node-a --watch")]
    Preflight(PreflightFlags),
    /// Check Drydock's installation, and name the fix for each problem. Works while Drydock is down.
    #[command(after_help = "Examples:
  # The exit code is 0 when Drydock is healthy
  kubectl drydock doctor

  # For scripts
  kubectl drydock doctor -o json")]
    Doctor(DoctorFlags),
    /// Serve a live, read-only web page of nodes, rollouts, maintenances and blockers on 127.0.0.1.
    #[command(after_help = "Examples:
  # Print the URL, and serve until Ctrl-C
  kubectl drydock ui

  # Watch the eviction requests of one namespace only
  kubectl drydock ui -n shop")]
    Ui {
        /// The port to listen on; 0 picks a free one.
        #[arg(long, default_value_t = 0)]
        port: u16,
    },
}

impl Command {
    /// Whether this command replaces a command of kubectl, and so must exit with 1 on any failure.
    pub(crate) fn is_compatible(&self) -> bool {
        match self {
            Self::Drain(flags) => flags.options.is_compatible(),
            other => matches!(other, Self::Cordon { .. } | Self::Uncordon(_)),
        }
    }

    fn conflict(&self) -> Option<&'static str> {
        let (output, watches) = match self {
            Self::Drain(flags) if self.is_compatible() => {
                return (flags.wait == Some(false))
                    .then_some("--wait=false cannot be used with the flags of kubectl drain");
            }
            Self::Evict(flags) => {
                return (flags.withdraw && flags.wait.wait)
                    .then_some("--withdraw cannot be used with --wait");
            }
            Self::Status(flags) if flags.watch => (flags.output, true),
            Self::Rollout(RolloutCommand::Status(flags)) if flags.watch => (flags.output, true),
            Self::Explain(flags) => (flags.output, flags.watch),
            Self::Interceptors(flags) => (flags.output, flags.watch),
            Self::Preflight(flags) => (flags.nodes.output, flags.watch),
            _ => return None,
        };
        match output? {
            _ if watches => Some("--watch cannot be used with --output"),
            Format::Name => Some("this command prints no objects: use -o json or -o yaml"),
            _ => None,
        }
    }
}

/// `cordon` and `uncordon`.
#[derive(Debug, Clone, Args)]
pub struct CordonFlags {
    /// Which nodes.
    #[command(flatten)]
    pub nodes: NodesFlags,
    /// `--dry-run`.
    #[command(flatten)]
    pub dry_run: DryRunFlag,
}

/// `drain`.
#[derive(Debug, Clone, Default, Args)]
pub struct DrainFlags {
    /// Which nodes.
    #[command(flatten)]
    pub nodes: NodesFlags,
    /// The name of the NodeMaintenance. By default, the name is derived from the nodes.
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// A human-readable reason, shown in events and messages.
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true)]
    pub reason: String,
    /// Wait until the nodes are drained. With --wait=false, the command returns while pods may still be running [default: true].
    #[arg(long, optional_switch())]
    pub wait: Option<bool>,
    /// How long the command waits, such as 90s or 1h; 0 waits forever. The drain continues when the time is up. In a
    /// kubectl-compatible drain, each node gets this much time, and then its drain is stopped.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, overrides_with = "timeout")]
    pub timeout: Option<Duration>,
    /// `--dry-run`.
    #[command(flatten)]
    pub dry_run: DryRunFlag,
    /// The options of the drain.
    #[command(flatten)]
    pub options: DrainOptions,
}

impl DrainFlags {
    /// Whether the command waits until the nodes are drained.
    pub(crate) fn waits(&self) -> bool {
        self.wait != Some(false)
    }
}

/// `status`.
#[derive(Debug, Clone, Default, Args)]
pub struct StatusFlags {
    /// The NodeMaintenance to show. Without a name, all are listed.
    #[arg(value_name = "NAME")]
    pub name: Option<String>,
    /// Watch until the nodes are drained. Without a name, watch until Ctrl-C.
    #[arg(short, long, switch())]
    pub watch: bool,
    /// The output format.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    pub output: Option<Format>,
}

/// `explain`.
#[derive(Debug, Clone, Args)]
pub struct ExplainFlags {
    /// The name of a pod, node, maintenance or rollout. If the name is ambiguous, write pod/NAME, node/NAME, nm/NAME,
    /// nr/NAME, or er/NAME for an EvictionRequest. For the pods of a workload, write deploy/NAME or sts/NAME.
    #[arg(value_name = "POD|NODE|NAME")]
    pub what: String,
    /// Explain at most this many pods; 0 explains all. Blocked pods come first.
    #[arg(long, default_value_t = 20, value_name = "COUNT")]
    pub limit: usize,
    /// Watch for changes.
    #[arg(short, long, switch())]
    pub watch: bool,
    /// The output format.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    pub output: Option<Format>,
}

/// `report`.
#[derive(Debug, Clone, Args)]
pub struct ReportFlags {
    /// Report only on this node, maintenance or rollout. If the name is ambiguous, write node/NAME, nm/NAME or nr/NAME.
    #[arg(value_name = "NODE|NAME")]
    pub name: Option<String>,
    /// How far to look back, such as 90m or 3d. Drydock keeps up to one week of history. The default is 24h, or the whole
    /// week if you give a name.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub since: Option<Duration>,
    /// The output format. wide lists every workload and node.
    #[arg(short, long, value_parser = self::flags::report_format(), value_name = "FORMAT")]
    pub output: Option<Format>,
}

/// `complete` and `cancel`.
#[derive(Debug, Clone, Args)]
pub struct EndFlags {
    /// The NodeMaintenances to end. You can also name nodes, to end their maintenances.
    #[arg(
        value_name = "NAME|NODE",
        required_unless_present = "selector",
        conflicts_with = "selector"
    )]
    pub names: Vec<String>,
    /// Select the nodes by label, such as pool=old.
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub selector: Option<String>,
    /// The output format.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    pub output: Option<Format>,
    /// Waiting.
    #[command(flatten)]
    pub wait: WaitFlags,
}

/// `release`.
#[derive(Debug, Clone, Args)]
pub struct ReleaseFlags {
    /// The nodes.
    #[arg(value_name = "NODE", required = true)]
    pub nodes: Vec<String>,
    /// Change the node directly, without Drydock's server. The node's current maintenances will not cordon it again.
    #[arg(long, switch())]
    pub force: bool,
}

/// `doctor`.
#[derive(Debug, Clone, Args)]
pub struct DoctorFlags {
    /// The output format. With wide, long lines are not wrapped.
    #[arg(short, long, value_parser = self::flags::report_format(), value_name = "FORMAT")]
    pub output: Option<Format>,
    /// Do not rehearse a surge. The rehearsal sends dry runs as Drydock's controller and as Kubernetes' own controllers,
    /// which audit logs and policy engines see.
    #[arg(long, switch())]
    pub no_rehearsal: bool,
}

/// `evict`.
#[derive(Debug, Clone, Args)]
pub struct EvictFlags {
    /// The pods.
    #[arg(value_name = "POD", required = true)]
    pub pods: Vec<String>,
    /// Withdraw an earlier evict, if the eviction can still be canceled. The eviction continues if another requester, such
    /// as a drain, still wants it.
    #[arg(long, switch())]
    pub withdraw: bool,
    /// Waiting.
    #[command(flatten)]
    pub wait: WaitFlags,
    /// The output format.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    pub output: Option<Format>,
}

/// `preflight`.
#[derive(Debug, Clone, Args)]
pub struct PreflightFlags {
    /// Which nodes.
    #[command(flatten)]
    pub nodes: NodesFlags,
    /// Watch until nothing blocks the drain.
    #[arg(short, long, switch())]
    pub watch: bool,
    /// The options of the drain.
    #[command(flatten)]
    pub options: DrainOptions,
}

/// `interceptors`.
#[derive(Debug, Clone, Args)]
pub struct PodFlags {
    /// The pod.
    #[arg(value_name = "POD")]
    pub pod: String,
    /// Watch for changes.
    #[arg(short, long, switch())]
    pub watch: bool,
    /// The output format.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    pub output: Option<Format>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        ParsedArgs::command().debug_assert();
    }

    #[test]
    fn every_command_has_examples() {
        for command in ParsedArgs::command()
            .get_subcommands()
            .filter(|command| !command.is_hide_set())
        {
            let examples = command.get_after_help().map_or_default(ToString::to_string);
            let name = format!("kubectl drydock {}", command.get_name());
            assert!(examples.contains(&name), "{name}: {examples}");
        }
    }

    #[test]
    fn the_help_names_every_exit_code() {
        let help = ParsedArgs::command()
            .get_after_help()
            .map_or_default(ToString::to_string);
        for (status, _) in crate::error::ExitStatus::ALL {
            let code = status.code();
            assert!(
                code == 130 || help.contains(&format!(" {code} ")),
                "{code}: {help}"
            );
        }
    }

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').map(OsString::from).collect()
    }

    #[test]
    fn only_flags_of_kubectl_drain_imply_its_behaviour() {
        for (line, is_compatible) in [
            ("drain a", false),
            ("drain --wait a --timeout 5m", false),
            ("drain -l a=b --dry-run=server", false),
            ("drain --dry-run a --only-pods a=b", false),
            ("release --force a", false),
            ("drain a --timeout=0", false),
            ("drain a --timeout 4h", false),
            ("drain a --timeout 4h --kubectl-compatible", true),
            ("drain --force a --wait", true),
            ("drain a --ignore-daemonsets=false", true),
            ("drain a --chunk-size 500", true),
            ("uncordon a", true),
        ] {
            let words = words(&format!("d {line}"));
            assert_eq!(
                ParsedArgs::read(&words).unwrap().command.is_compatible(),
                is_compatible,
                "{line}"
            );
            assert_eq!(resembles_kubectl(&words), is_compatible, "{line}");
        }
    }

    #[test]
    fn flags_that_belong_together_are_checked() {
        let parse = |line: &str| ParsedArgs::read(&words(line));
        for good in [
            "kubectl-drydock drain a b --wait --timeout 5m",
            "kubectl-drydock drain -l pool=old -o yaml",
            "kubectl-drydock -n shop explain pod/web-1 --as ann --as-group ops",
            "kubectl-drydock status -w",
            "kubectl-drydock status -wn shop",
            "kubectl-drydock status --watch=false -o name",
            "kubectl-drydock --insecure-skip-tls-verify cancel -l a=b --wait=true -v=6",
            "kubectl-drydock preflight -l pool=old --watch",
            "kubectl-drydock interceptors web-1 -w",
            "kubectl-drydock doctor -o wide",
            "kubectl-drydock check -n shop -l pool=old --spare-nodes 2 -o json",
        ] {
            assert!(parse(good).is_ok(), "{good}");
        }
        for bad in [
            "kubectl-drydock drain",
            "kubectl-drydock drain a -l pool=old",
            "kubectl-drydock complete a --timeout 5m",
            "kubectl-drydock drain a --force --wait=false",
            "kubectl-drydock explain a -o name",
            "kubectl-drydock doctor -o name",
            "kubectl-drydock check -o name",
            "kubectl-drydock check --spare-nodes 101",
            "kubectl-drydock status -w -o json",
            "kubectl-drydock preflight node-a -w -o json",
            "kubectl-drydock interceptors web-1 -w -o json",
            "kubectl-drydock evict web-1 --withdraw --wait",
        ] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn all_namespaces_overrides_the_namespace_of_check() {
        for (flags, expected) in [
            ("-A", None),
            ("-n shop -A", None),
            ("-n shop --all-namespaces=false", Some("shop")),
        ] {
            let line = format!("kubectl-drydock check {flags}");
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            let program = ParsedArgs::read(&words).unwrap();
            assert_eq!(program.connection.namespace.as_deref(), expected, "{flags}");
        }
    }
}
