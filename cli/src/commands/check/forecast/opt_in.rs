//! The end of the summary of `check`: the commands that opt workloads in to surges, and what running one means.

use drydock_drain::preflight::check::{Assumption, UpgradeOutcome, WorkloadPrediction};

use super::bridge::InstallationState;
use super::summary::{Detail, OptIn};
use crate::output::counted;
use crate::terminal::printable;

/// How many commands are printed without `-o wide`.
const MAX_COMMANDS: usize = 50;

impl OptIn {
    /// `None` if no workload is proposed.
    pub(super) fn of(
        workloads: &[WorkloadPrediction],
        installation: InstallationState,
        detail: Detail,
    ) -> Option<Self> {
        let proposed = workloads
            .iter()
            .filter_map(|one| Some((one.drydock, one.opt_in_command.as_ref()?)));
        let mut proposed: Vec<_> = proposed.collect();
        proposed.sort_by_key(|(outcome, _)| *outcome);
        let (count, limit) = match (proposed.len(), detail) {
            (0, _) => return None,
            (count, Detail::Wide) => (count, count),
            (count, Detail::Brief | Detail::Rollout) => (count, MAX_COMMANDS),
        };
        let when = match installation {
            InstallationState::NotInstalled => "Once installed, Drydock",
            InstallationState::Installed => "In its own drains, Drydock",
            InstallationState::Bridged | InstallationState::Unknown => "Drydock",
        };
        let mut sentences = vec![
            format!("{when} starts a replacement before it evicts a pod of such a workload. Opting in restarts no pod."),
            "By running a command, you confirm that two instances of that workload may run at once, as in a rolling \
             update. Leave out any that must run alone, such as a scheduler or a queue consumer without a lock."
                .to_owned(),
            "If you deploy a workload from Git or a chart, put the annotation there too.".to_owned(),
        ];
        sentences.extend((detail != Detail::Wide).then(|| Assumption::ReadyBesideOldPod.to_string()));
        let is_doubtful = |one: &WorkloadPrediction| {
            one.opt_in_command.is_some() && one.after_opt_in != UpgradeOutcome::Unharmed
        };
        let proviso = if workloads.iter().any(is_doubtful) {
            ", if replacements can start"
        } else {
            ""
        };
        sentences.extend(
            (count > limit).then(|| format!("These are the first {limit} commands; -o wide lists all.")),
        );
        let commands = proposed.into_iter().take(limit);
        Some(Self {
            title: format!(
                "Opt in, and {} will stay up and block no drain{proviso}",
                counted(count, "more workload")
            ),
            sentences,
            commands: commands.map(|(_, command)| printable(command)).collect(),
        })
    }
}
