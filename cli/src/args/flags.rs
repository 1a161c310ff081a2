//! Flags that several commands have.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::builder::{PossibleValue, PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum};
use drydock_client::nodemaintenance::NodeSelector;

use crate::args::bool_flag::BoolFlag as _;
use crate::args::duration::parse_duration;
use crate::args::selectors;
use crate::connection::api::DryRun;
use crate::error::Error;

/// The format of the output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// JSON.
    Json,
    /// YAML.
    Yaml,
    /// Text with more columns.
    Wide,
    /// The names of the objects.
    Name,
    /// A values file for Drydock's chart. Only `check` offers it.
    #[value(skip)]
    Values,
}

/// The parser of `-o` for a command that prints a report. It does not offer `name`, since a report has no objects to name.
pub(crate) fn report_format() -> impl TypedValueParser<Value = Format> {
    let formats = [Format::Json, Format::Yaml, Format::Wide];
    PossibleValuesParser::new(formats.iter().filter_map(ValueEnum::to_possible_value))
        .try_map(|name: String| <Format as ValueEnum>::from_str(&name, false))
}

/// The parser of `-o` for `check`, which also offers `values`.
pub(crate) fn check_format() -> impl TypedValueParser<Value = Format> {
    let values =
        PossibleValue::new("values").help("A values file for Drydock's chart, with the proposed opt-ins");
    let formats = [Format::Json, Format::Yaml, Format::Wide];
    PossibleValuesParser::new(
        formats
            .iter()
            .filter_map(ValueEnum::to_possible_value)
            .chain([values]),
    )
    .map(|name: String| <Format as ValueEnum>::from_str(&name, false).unwrap_or(Format::Values))
}

/// Which nodes.
#[derive(Debug, Clone, Default, Args)]
pub struct NodesFlags {
    /// The nodes.
    #[arg(
        value_name = "NODE",
        required_unless_present = "selector",
        conflicts_with = "selector"
    )]
    pub nodes: Vec<String>,
    /// Select the nodes by label, such as pool=old.
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub selector: Option<String>,
    /// The output format.
    #[arg(short, long, value_enum, value_name = "FORMAT")]
    pub output: Option<Format>,
}

impl NodesFlags {
    /// The named nodes, each once.
    pub(crate) fn names(&self) -> Vec<&str> {
        let mut seen = BTreeSet::new();
        self.nodes
            .iter()
            .map(|word| node_name(word))
            .filter(|name| seen.insert(*name))
            .collect()
    }

    /// The `nodeSelector` for a NodeMaintenance or NodeRollout of these nodes.
    pub(crate) fn node_selector(&self) -> Result<NodeSelector, Error> {
        match &self.selector {
            Some(text) => selectors::nodes_by_labels(text),
            None => Ok(selectors::nodes_by_name(self.names())),
        }
    }
}

/// Strips a prefix such as `node/` from a node's name.
pub(crate) fn node_name(word: &str) -> &str {
    ["node/", "nodes/", "no/"]
        .iter()
        .find_map(|prefix| word.strip_prefix(prefix))
        .unwrap_or(word)
}

/// `--dry-run`.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct DryRunFlag {
    /// Only print what would be changed.
    #[arg(long = "dry-run", value_enum, default_value = "none", num_args = 0..=1, require_equals = true,
        default_missing_value = "client")]
    pub mode: DryRun,
}

/// Waiting.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct WaitFlags {
    /// Wait until the operation has finished.
    #[arg(long, switch())]
    pub wait: bool,
    /// How long to wait, such as 90s or 1h; 0 waits forever. The operation continues after a timeout.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "0", requires = "wait")]
    pub timeout: Duration,
}

/// Strips a prefix such as `nm/` from a maintenance's name.
pub(crate) fn maintenance_name(name: &str) -> &str {
    [
        "nm/",
        "nodemaintenance/",
        "nodemaintenances/",
        "nodemaintenance.coordination.k8s.io/",
    ]
    .iter()
    .find_map(|prefix| name.strip_prefix(prefix))
    .unwrap_or(name)
}

/// Strips a prefix such as `pod/` from a pod's name.
pub(crate) fn pod_name(name: &str) -> &str {
    ["pod/", "pods/", "po/"]
        .iter()
        .find_map(|prefix| name.strip_prefix(prefix))
        .unwrap_or(name)
}
