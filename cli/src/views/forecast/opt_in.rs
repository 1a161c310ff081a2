//! What the summary of `check` says about opt-ins to surges: where the present ones come from, and how to add the proposed ones.

use std::collections::BTreeMap;

use drydock_analysis::installation::bridge::InstallationState;
use drydock_analysis::preflight::check::{Assumption, UpgradeOutcome, WorkloadPrediction};
use drydock_drain::surge::{SURGE_ANNOTATION, WorkloadList};

use super::Forecast;
use super::summary::{Detail, OptIn};
use crate::output::{by_namespace, counted};
use crate::terminal::printable;

/// How many `kubectl annotate` commands are printed without `-o wide`.
const MAX_COMMANDS: usize = 10;

/// What it takes to opt workloads in through the values of Drydock's chart.
#[derive(Debug, Default)]
pub(crate) struct ChartValues {
    /// The `surge.workloads` of the prediction. `None` if the list is unknown.
    pub(crate) listed: Option<WorkloadList>,
    /// Drydock's namespace, if it is known.
    pub(crate) namespace: Option<String>,
    /// Whether `--values` names a file.
    pub(crate) has_file: bool,
    /// The command that prints the values.
    pub(crate) command: String,
}

/// For each source of opt-ins, a line with its workloads.
pub(super) fn sources(workloads: &[WorkloadPrediction], detail: Detail) -> Vec<String> {
    let mut by_source: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for one in workloads.iter().filter(|_| detail != Detail::Rollout) {
        if let Some(source) = one.opted_in_by {
            let name = one.name.split_once('/').map_or(&*one.name, |(_, name)| name);
            by_source
                .entry(source)
                .or_default()
                .push(format!("{}/{name}", one.namespace));
        }
    }
    let lines = by_source.into_iter().map(|(source, names)| {
        let names = if detail == Detail::Wide {
            names.join(", ")
        } else {
            by_namespace(&names)
        };
        format!("Opted in to surges by {source}: {names}.")
    });
    lines.collect()
}

impl OptIn {
    /// `None` if no workload is proposed.
    pub(super) fn of(forecast: &Forecast, detail: Detail) -> Option<Self> {
        let workloads = &forecast.upgrade.workloads;
        let mut proposed: Vec<_> = workloads.iter().filter(|one| one.proposal.is_some()).collect();
        if proposed.is_empty() {
            return None;
        }
        proposed.sort_by_key(|one| one.drydock);
        let unmanaged = proposed
            .iter()
            .flat_map(|one| &one.proposal)
            .filter(|one| !one.is_managed);
        let limit = if detail == Detail::Wide {
            usize::MAX
        } else {
            MAX_COMMANDS
        };
        let annotations = unmanaged.filter_map(|one| one.command.as_deref()).take(limit);
        let mut commands: Vec<_> = annotations.map(printable).collect();
        let when = match forecast.installation {
            InstallationState::NotInstalled => "Once installed, Drydock",
            InstallationState::Installed => "In its own drains, Drydock",
            InstallationState::Bridged | InstallationState::Unknown => "Drydock",
        };
        let mut sentences = vec![
            format!("{when} starts a replacement before it evicts a pod of such a workload. Opting in restarts none of its pods."),
            "By opting a workload in, you confirm that two instances of it may run at once, as in a rolling update. Leave \
             out any that must run alone, such as a scheduler or a queue consumer without a lock."
                .to_owned(),
        ];
        sentences.extend((detail != Detail::Wide).then(|| Assumption::ReadyBesideOldPod.to_string()));
        if forecast.manifests.is_some() {
            commands.clear();
            sentences.push(format!(
                "Give the workload or its pod template the annotation {SURGE_ANNOTATION}: \"true\". Or list it in \
                 surge.workloads of Drydock's chart, and name that file with --values."
            ));
        } else if let others @ 1.. = proposed.len() - commands.len() {
            let which = if commands.is_empty() {
                format!("For the {}, this command", counted(others, "workload"))
            } else {
                format!("For the {}, the last command", counted(others, "other workload"))
            };
            sentences.push(format!(
                "{which} prints values for Drydock's chart. Use those wherever Helm, a GitOps tool or an operator manages a workload."
            ));
            commands.push(printable(&forecast.values.command));
        }
        let proviso = if proposed
            .iter()
            .any(|one| one.after_opt_in != UpgradeOutcome::Unharmed)
        {
            ", if replacements can start"
        } else {
            ""
        };
        Some(Self {
            title: format!(
                "Opt in, and {} will stay up and block no drain{proviso}",
                counted(proposed.len(), "more workload")
            ),
            sentences,
            commands,
        })
    }
}
