//! The flags of `check`.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use drydock_analysis::preflight::check::{Ignore, UpgradeOutcome};

use super::flags::{Format, check_format};
use crate::args::bool_flag::BoolFlag as _;

/// `check`.
#[derive(Debug, Clone, Default, Args)]
pub struct CheckFlags {
    /// The nodes to check. By default, all nodes are checked.
    #[arg(value_name = "NODE", conflicts_with = "selector")]
    pub nodes: Vec<String>,
    /// Select the nodes by label, such as pool=old.
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub selector: Option<String>,
    /// Check all namespaces, which is the default. As in kubectl, this flag overrides -n.
    #[arg(short = 'A', long, switch())]
    pub all_namespaces: bool,
    /// Assume that the upgrade replaces nodes, and adds this many empty nodes of the same kind before a drain, as a
    /// managed upgrade does.
    #[arg(long, default_value_t = 0, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(..=100))]
    pub spare_nodes: u8,
    /// Read manifests or a dump instead of the cluster: a JSON or YAML file, a directory, or - for standard input. For
    /// manifests, -n is the namespace of the objects that have none. Repeatable.
    #[arg(short = 'f', long, value_name = "FILE")]
    pub filename: Vec<PathBuf>,
    /// Predict with these values of Drydock's chart, such as surge.workloads, in place of the installed ones.
    #[arg(long, value_name = "FILE")]
    pub values: Option<PathBuf>,
    /// Exit with 8 on these findings. A blocked drain always counts, unless you pass never.
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "blocks",
        value_name = "OUTCOME"
    )]
    pub fail_on: Vec<FailOn>,
    /// Ignore the findings of one check, of one workload, or of one check for one workload: CHECK, NAMESPACE/WORKLOAD or
    /// NAMESPACE/WORKLOAD:CHECK. WORKLOAD can be *. Repeatable.
    #[arg(long, value_delimiter = ',', value_name = "FINDING")]
    pub ignore: Vec<Ignore>,
    /// The output format. wide lists the findings of each workload in detail. values prints a values file for Drydock's
    /// chart, with the proposed opt-ins; no finding then causes exit code 8.
    #[arg(short, long, value_parser = check_format(), value_name = "FORMAT")]
    pub output: Option<Format>,
}

/// What fails a pipeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum FailOn {
    /// A workload blocks a drain.
    Blocks,
    /// A workload may block a drain.
    MayBlock,
    /// A workload goes down, or its work is killed.
    Down,
    /// Any of the above, or a workload may go down.
    MayGoDown,
    /// Any of the above, or check prints a warning.
    Warning,
    /// Findings never cause exit code 8.
    Never,
}

impl FailOn {
    /// Whether a finding with this outcome fails the check. `--fail-on=down` does not include `MayBlock`, because that outcome is
    /// normal for the pods of a healthy operator.
    pub(crate) fn includes(self, outcome: UpgradeOutcome, is_warning: bool) -> bool {
        match self {
            Self::Blocks => outcome == UpgradeOutcome::Blocks,
            Self::MayBlock => outcome <= UpgradeOutcome::MayBlock,
            Self::Down => matches!(outcome, UpgradeOutcome::Blocks | UpgradeOutcome::Down),
            Self::MayGoDown => outcome != UpgradeOutcome::Unharmed,
            Self::Warning => outcome != UpgradeOutcome::Unharmed || is_warning,
            Self::Never => false,
        }
    }
}
