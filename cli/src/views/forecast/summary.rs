//! The summary of `check`, and how it is printed in a terminal. The web page gets it as JSON.

use drydock_analysis::preflight::check::UpgradeOutcome;
use serde::Serialize;

use crate::terminal::{Colour, TextStyle, printable, wrap, wrap_with};
use crate::views::table::table;

/// The prefix of each continuation line of a finding. A finding can contain text that tenants wrote, which without the prefix
/// could pass for a remedy or a command.
const CONTINUATION_PREFIX: &str = "... ";
/// The prefix of each continuation line of a note at the end of the summary.
const HANGING_INDENT: &str = "  ";

/// How much a summary says.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Detail {
    /// Like `Brief`, but without the state of the installation, and without the sections on outcomes that Drydock prevents.
    /// Printed before a rollout starts.
    Rollout,
    /// About one screen.
    Brief,
    /// The findings of each workload, in detail.
    Wide,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Summary {
    pub(super) heading: String,
    /// The titles of the table's columns of numbers.
    pub(super) columns: Vec<&'static str>,
    /// The table of counts. Each row has a label, and a number of workloads for each column.
    pub(super) rows: Vec<Vec<String>>,
    pub(super) sections: Vec<Section>,
    pub(super) notes: Vec<String>,
    pub(super) opt_in: Option<OptIn>,
}

#[derive(Debug, Serialize)]
pub(super) struct Section {
    pub(super) title: String,
    pub(super) outcome: UpgradeOutcome,
    pub(super) groups: Vec<CauseGroup>,
    pub(super) advice: Vec<String>,
}

/// The workloads with one cause.
#[derive(Debug, Serialize)]
pub(super) struct CauseGroup {
    pub(super) cause: String,
    pub(super) names: String,
    pub(super) remedy: Option<&'static str>,
    /// The lines that stand in for `names`: the messages for `-o wide`, each with its suggested command, or the files of
    /// manifests.
    #[serde(skip)]
    pub(super) details: Vec<(String, Option<String>)>,
}

#[derive(Debug, Serialize)]
pub(super) struct OptIn {
    pub(super) title: String,
    pub(super) sentences: Vec<String>,
    /// Those for the workloads with the worst outcome come first.
    pub(super) commands: Vec<String>,
}

impl OptIn {
    /// The commands are never wrapped, so that they can be pasted.
    fn lines(&self, columns: usize, colour: Colour) -> Vec<String> {
        let mut lines = vec![format!("\n{}", colour.paint(TextStyle::Good, &self.title))];
        lines.extend(
            self.sentences
                .iter()
                .flat_map(|text| indented(text, 2, "", columns)),
        );
        lines.extend((!self.commands.is_empty()).then(String::new));
        lines.extend(self.commands.iter().map(|command| format!("  {command}")));
        lines
    }
}

impl Summary {
    pub(crate) fn render(&self, columns: usize, colour: Colour) -> String {
        let mut lines = wrap(&self.heading, columns);
        let counts = table(&[&[""], self.columns.as_slice()].concat(), &self.rows);
        lines.push(format!("\n{}", counts.trim_end()));
        for section in &self.sections {
            let meaning = match section.outcome {
                UpgradeOutcome::Blocks | UpgradeOutcome::Down => TextStyle::Bad,
                UpgradeOutcome::MayBlock | UpgradeOutcome::MayGoDown => TextStyle::Warning,
                UpgradeOutcome::Unharmed => TextStyle::Heading,
            };
            lines.push(format!("\n{}", colour.paint(meaning, &section.title)));
            for group in &section.groups {
                if group.details.is_empty() {
                    lines.extend(indented(
                        &format!("{}: {}", group.cause, group.names),
                        2,
                        CONTINUATION_PREFIX,
                        columns,
                    ));
                } else {
                    lines.extend(indented(&group.cause, 2, CONTINUATION_PREFIX, columns));
                }
                for (message, command) in &group.details {
                    lines.extend(indented(message, 4, CONTINUATION_PREFIX, columns));
                    lines.extend(
                        command
                            .iter()
                            .map(|command| format!("      {}", printable(command))),
                    );
                }
                lines.extend(
                    group
                        .remedy
                        .iter()
                        .flat_map(|text| indented(text, 4, "", columns)),
                );
            }
            lines.extend(
                section
                    .advice
                    .iter()
                    .flat_map(|text| indented(text, 2, "", columns)),
            );
        }
        if !self.notes.is_empty() {
            lines.push(String::new());
            lines.extend(
                self.notes
                    .iter()
                    .flat_map(|note| indented(note, 0, HANGING_INDENT, columns)),
            );
        }
        lines.extend(
            self.opt_in
                .iter()
                .flat_map(|opt_in| opt_in.lines(columns, colour)),
        );
        lines.join("\n") + "\n"
    }
}

fn indented(text: &str, indent: usize, prefix: &str, columns: usize) -> Vec<String> {
    let lines = wrap_with(text, columns.saturating_sub(indent), prefix).into_iter();
    lines.map(|line| format!("{:indent$}{line}", "")).collect()
}
