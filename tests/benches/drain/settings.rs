//! The settings of a benchmark run, from the environment.

use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use drydock_tests::cluster::Road;
use drydock_tests::environment::number;

/// The scenarios that `DRYDOCK_DRAIN` can select.
const SCENARIOS: [&str; 14] = [
    "small",
    "bridge",
    "upgrade",
    "drain",
    "tenant",
    "preemption",
    "rest",
    "moves",
    "quorums",
    "remote",
    "doctor",
    "large-plugin",
    "large-controller",
    "growth",
];
/// The roads that `DRYDOCK_DRAIN_ROADS` can select.
const ROADS: [(&str, Road); 2] = [("direct", Road::Direct), ("aggregator", Road::Aggregator)];

/// The settings of one run.
pub(crate) struct Settings {
    scenarios: Vec<String>,
    /// The roads of the controller on which a drain is measured, with their names.
    pub(crate) roads: Vec<(&'static str, Road)>,
    /// The pods of a drain.
    pub(crate) pods: u64,
    /// The nodes of a drain.
    pub(crate) nodes: u64,
    /// How often each road is measured.
    pub(crate) repeat: u64,
    /// The time of `kubectl drain`; zero leaves it out.
    pub(crate) kubectl: Duration,
    /// The finished requests at rest.
    pub(crate) finished: u64,
    /// The waiting requests at rest.
    pub(crate) live: u64,
    /// How long rest is measured.
    pub(crate) rest: Duration,
    /// How many groups of nodes with quorums are rolled out.
    pub(crate) groups: usize,
    /// The nodes of each generated cluster.
    pub(crate) sizes: Vec<u64>,
    /// The eviction reviews that the controller gets at once in those clusters.
    pub(crate) reviews: usize,
    /// An older plugin, whose `check` is compared with ours on loopback.
    pub(crate) old_plugin: Option<PathBuf>,
    /// The pods of that comparison.
    pub(crate) loopback_pods: u64,
    /// The namespaces in which `doctor` rehearses a surge.
    pub(crate) namespaces: u64,
}

impl Settings {
    /// Reads the settings.
    pub(crate) fn from_environment() -> Result<Self> {
        let scenarios = words("DRYDOCK_DRAIN", SCENARIOS.into_iter())?;
        let roads = words("DRYDOCK_DRAIN_ROADS", ROADS.into_iter().map(|(name, _)| name))?;
        let is_chosen = |name: &str| roads.is_empty() || roads.iter().any(|road| road == name);
        let old_plugin = std::env::var_os("DRYDOCK_DRAIN_OLD_PLUGIN").map(PathBuf::from);
        ensure!(
            old_plugin.iter().all(|path| path.is_absolute() && path.is_file()),
            "DRYDOCK_DRAIN_OLD_PLUGIN is not the absolute path of a file"
        );
        Ok(Self {
            roads: ROADS.into_iter().filter(|(name, _)| is_chosen(name)).collect(),
            scenarios,
            pods: number("DRYDOCK_DRAIN_PODS", 1000)?,
            nodes: number("DRYDOCK_DRAIN_NODES", 50)?,
            repeat: number("DRYDOCK_DRAIN_REPEAT", 1)?.max(1),
            kubectl: Duration::from_secs(number("DRYDOCK_DRAIN_KUBECTL", 60)?),
            finished: number("DRYDOCK_DRAIN_FINISHED", 2000)?,
            live: number("DRYDOCK_DRAIN_LIVE", 500)?,
            rest: Duration::from_secs(number("DRYDOCK_DRAIN_SECONDS", 30)?),
            groups: number("DRYDOCK_DRAIN_GROUPS", 24)?.max(1),
            sizes: sizes("DRYDOCK_DRAIN_SIZES")?,
            reviews: number("DRYDOCK_DRAIN_REVIEWS", 300)?.max(1),
            old_plugin,
            loopback_pods: number("DRYDOCK_DRAIN_LOOPBACK_PODS", 10_000)?,
            namespaces: number("DRYDOCK_DRAIN_NAMESPACES", 100)?.clamp(1, 100),
        })
    }

    /// Whether a scenario was selected; without a selection all are but `growth`, which has a target of its own.
    pub(crate) fn wants(&self, scenario: &str) -> bool {
        (self.scenarios.is_empty() && scenario != "growth")
            || self.scenarios.iter().any(|chosen| chosen == scenario)
    }

    /// Whether a scenario other than these was selected.
    pub(crate) fn wants_other_than(&self, scenarios: &[&str]) -> bool {
        SCENARIOS
            .iter()
            .any(|one| !scenarios.contains(one) && self.wants(one))
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} pods on {} nodes; at rest {} finished requests and {} waiting ones",
            self.pods, self.nodes, self.finished, self.live
        )
    }
}

/// The comma-separated numbers of nodes of an environment variable.
fn sizes(variable: &str) -> Result<Vec<u64>> {
    let text = std::env::var(variable).unwrap_or_else(|_| "500,5000".to_owned());
    let parse = |size: &str| {
        let nodes = size.parse().ok().filter(|nodes| (500..=10_000).contains(nodes));
        nodes.with_context(|| format!("{variable}: {size:?} is not a number from 500 to 10000"))
    };
    text.split(',').map(parse).collect()
}

/// The comma-separated words of an environment variable, each of which must be known.
fn words(variable: &str, known: impl Iterator<Item = &'static str>) -> Result<Vec<String>> {
    let text = std::env::var(variable).unwrap_or_default();
    let words: Vec<String> = text
        .split(',')
        .filter(|word| !word.is_empty())
        .map(str::to_owned)
        .collect();
    let known: Vec<_> = known.collect();
    for word in &words {
        ensure!(
            known.contains(&word.as_str()),
            "{variable}: no {word}: there are {}",
            known.join(", ")
        );
    }
    Ok(words)
}
