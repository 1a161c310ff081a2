//! The prediction of a drain as text.

use std::collections::BTreeMap;

use drydock_drain::preflight::{Finding, Prediction, Severity, UNKNOWN};
use drydock_drain::surge::COSTS;

use crate::output::counted;
use crate::terminal::{Colour, Meaning, printable, wrap};

/// How many pods a finding names.
const MOST_NAMES: usize = 5;
/// Where the text of a finding begins.
const INDENT: usize = 10;
/// How many findings `drain` prints.
const MOST_WARNINGS: usize = 20;
/// The checks that find lost data or service.
const LOSSES: [&str; 6] = [
    "Unmanaged",
    "EmptyDir",
    "SingleReplica",
    "AllReplicas",
    "NoRoom",
    "PinnedVolume",
];
/// The name of PDBs among what is not checked.
pub(crate) const BUDGETS: &str = "PDBs";

#[derive(Debug, Default)]
pub(crate) struct Checked {
    pub(crate) prediction: Prediction,
    /// What could not be read, and so is not checked.
    pub(crate) unread: Vec<String>,
}

impl Checked {
    pub(crate) fn lacks_budgets(&self) -> bool {
        self.unread.iter().any(|what| what.starts_with(BUDGETS))
    }

    pub(crate) fn count(&self, severity: Severity) -> usize {
        self.prediction
            .findings
            .iter()
            .filter(|one| one.severity == severity)
            .count()
    }

    /// The findings, node by node, and a summary.
    pub(crate) fn render(&self, columns: usize, colour: Colour) -> String {
        let mut lines = Vec::new();
        let mut findings = self.prediction.findings.iter().peekable();
        for (node, counts) in &self.prediction.nodes {
            let heading = colour.paint(Meaning::Heading, &printable(node));
            lines.push(format!(
                "{heading}: {} to evict, {} {}",
                counted(counts.leaving, "pod"),
                counts.staying,
                if counts.staying == 1 { "stays" } else { "stay" }
            ));
            while let Some(finding) = findings.next_if(|one| one.node == *node) {
                lines.extend(finding_lines(finding, columns, colour));
            }
        }
        if self.prediction.findings.iter().any(|one| one.check == "Surged") {
            lines.extend(wrap(COSTS, columns));
        }
        lines.extend(self.unread.iter().map(|unread| format!("not checked: {unread}")));
        lines.extend(wrap(&format!("cannot be predicted: {UNKNOWN}"), columns));
        lines.push(self.summary());
        lines.join("\n") + "\n"
    }

    /// One line: what was found in all.
    fn summary(&self) -> String {
        let warnings = match self.count(Severity::Warns) {
            0 => String::new(),
            warns => format!("; {}", counted(warns, "warning")),
        };
        let hurts = self
            .prediction
            .findings
            .iter()
            .any(|one| one.severity == Severity::Warns && LOSSES.contains(&one.check));
        let limit = if self.unread.is_empty() {
            ""
        } else {
            ", as far as checked"
        };
        match self.count(Severity::Blocks) {
            0 if self.lacks_budgets() => format!("It is unknown whether a PDB blocks a drain{warnings}."),
            0 if hurts => {
                format!("A drain can finish{limit}, but workloads will be down or short of pods{warnings}.")
            }
            0 => format!("Nothing blocks a drain{limit}{warnings}."),
            1 => format!("1 finding blocks a drain{warnings}."),
            blocks => format!("{blocks} findings block a drain{warnings}."),
        }
    }

    /// One line for each thing that blocks or hurts, over all nodes; losses first.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let mut merged: BTreeMap<_, Vec<String>> = BTreeMap::new();
        for one in &self.prediction.findings {
            let loss = LOSSES.iter().position(|check| *check == one.check);
            if loss.is_some() || one.severity != Severity::Notes {
                let key = (
                    loss.unwrap_or(LOSSES.len()),
                    one.severity,
                    one.check,
                    &one.message,
                );
                merged.entry(key).or_default().extend_from_slice(&one.pods);
            }
        }
        let shown = merged.iter().take(MOST_WARNINGS);
        let mut lines: Vec<String> = shown
            .map(|((.., check, message), pods)| format!("Warning: {}", sentence(check, message, pods)))
            .collect();
        if merged.len() > MOST_WARNINGS {
            lines.push(format!(
                "Warning: {}; preflight shows all.",
                counted(merged.len() - MOST_WARNINGS, "more finding")
            ));
        }
        // What is not served does not exist.
        let unread = self.unread.iter().filter(|what| !what.ends_with("(not served)"));
        lines.extend(unread.map(|what| format!("Warning: not checked: {what}")));
        lines
    }
}

fn sentence(check: &str, message: &str, pods: &[String]) -> String {
    let mut names: Vec<String> = pods.iter().take(MOST_NAMES).cloned().collect();
    if pods.len() > names.len() {
        names.push(format!("{} more", pods.len() - names.len()));
    }
    let names = if names.is_empty() {
        String::new()
    } else {
        format!(" ({})", names.join(", "))
    };
    printable(&format!("{check}: {message}{names}"))
}

fn finding_lines(finding: &Finding, columns: usize, colour: Colour) -> Vec<String> {
    let (label, meaning) = match finding.severity {
        Severity::Blocks => ("BLOCKS", Meaning::Bad),
        Severity::Warns => ("WARNS", Meaning::Warning),
        Severity::Notes => ("NOTES", Meaning::Faint),
    };
    let text = sentence(finding.check, &finding.message, &finding.pods);
    let mut lines = Vec::new();
    for (index, line) in wrap(&text, columns.saturating_sub(INDENT))
        .into_iter()
        .enumerate()
    {
        let label = if index == 0 {
            format!("{label:8}")
        } else {
            // Wrapped text of users must not pass for a command.
            "      | ".to_owned()
        };
        lines.push(format!("  {}{line}", colour.paint(meaning, &label)));
    }
    if let Some(command) = &finding.command {
        lines.push(format!("{}  {}", " ".repeat(INDENT), printable(command)));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::golden;
    use drydock_drain::preflight::Counts;

    fn checked(found: &[(Severity, &'static str, &str)]) -> Checked {
        let finding = |&(severity, check, node): &(Severity, &'static str, &str)| Finding {
            severity,
            check,
            node: node.to_owned(),
            pods: vec![format!("shop/on-{node}")],
            message: "A message that quotes a user, and is longer than a line:\n  kubectl get \u{202e}ns"
                .to_owned(),
            command: (severity == Severity::Blocks).then(|| "kubectl describe pdb web -n shop".to_owned()),
        };
        let nodes = ["a", "b"]
            .map(|name| {
                (
                    name.to_owned(),
                    Counts {
                        leaving: 2,
                        staying: 1,
                    },
                )
            })
            .into();
        Checked {
            prediction: Prediction {
                nodes,
                findings: found.iter().map(finding).collect(),
            },
            unread: Vec::new(),
        }
    }

    #[test]
    fn findings_are_printed_by_node_and_merged_for_a_drain() {
        let mut checked = checked(&[
            (Severity::Blocks, "BudgetNever", "a"),
            (Severity::Notes, "EmptyDir", "a"),
            (Severity::Notes, "EmptyDir", "b"),
            (Severity::Notes, "Surged", "b"),
        ]);
        checked.unread = vec!["volumes (forbidden)".to_owned()];
        let texts = [
            checked.render(80, Colour::Off),
            checked.render(120, Colour::Off),
            checked.warnings().join("\n") + "\n",
        ];
        golden::check("preflight.txt", &texts.join("---\n"));
    }

    #[test]
    fn a_drain_that_leaves_replacements_pending_is_not_called_harmless() {
        assert!(
            checked(&[(Severity::Warns, "NoRoom", "a")])
                .summary()
                .contains("will be down")
        );
        assert_eq!(checked(&[]).summary(), "Nothing blocks a drain.");
    }
}
