//! Renders the result of `preflight`, which predicts what a drain would do, as text.

use std::collections::{BTreeMap, BTreeSet};

use drydock_analysis::preflight::{Check, DrainPodCounts, Finding, Prediction, Severity, UNKNOWN};
use drydock_drain::surge::SIDE_EFFECTS_NOTICE;

use crate::output::{abridged, by_namespace, counted};
use crate::terminal::{Colour, TextStyle, printable, wrap};
use crate::views::unread::{UnreadResource, UnreadResources};

/// The maximum number of pods that a finding's line names.
const MOST_NAMES: usize = 5;
/// Up to this many findings with the same cause are printed separately. A larger group is combined into one entry, with the
/// exceptions that `render` gives.
const MAX_SAME_CAUSE: usize = 3;
/// The column at which the text of a finding begins.
const INDENT: usize = 10;
/// The maximum number of findings that `drain` prints before it starts.
const MOST_WARNINGS: usize = 20;
/// The checks whose findings mean that a quorum or data would be lost, or a workload would be down or short of pods.
const LOSSES: [Check; 9] = [
    Check::ControlPlane,
    Check::Unmanaged,
    Check::EmptyDir,
    Check::SingleReplica,
    Check::AllReplicas,
    Check::LastEndpoint,
    Check::NoRoom,
    Check::PinnedVolume,
    Check::HostPathData,
];

#[derive(Debug, Default)]
pub(crate) struct PreflightResult {
    pub(crate) prediction: Prediction,
    /// What could not be read, and so is not checked.
    pub(crate) unread: UnreadResources,
}

impl PreflightResult {
    pub(crate) fn count(&self, severity: Severity) -> usize {
        self.prediction
            .findings
            .iter()
            .filter(|one| one.severity == severity)
            .count()
    }

    /// Renders a line for each node, then the findings grouped by cause, and then a summary.
    pub(crate) fn render(&self, columns: usize, colour: Colour) -> String {
        let nodes = &self.prediction.nodes;
        let mut lines: Vec<_> = nodes
            .iter()
            .map(|(node, counts)| node_line(node, *counts, colour))
            .collect();
        let mut causes: BTreeMap<_, Vec<&Finding>> = BTreeMap::new();
        for one in &self.prediction.findings {
            causes
                .entry((one.severity, one.check, one.summary()))
                .or_default()
                .push(one);
        }
        let mut is_abridged = false;
        for ((severity, check, cause), alike) in causes {
            let merged = merged(&alike, nodes.len() > 1);
            // Print the findings one by one if they are few, or if one of them names no pods. Do the same for findings that block
            // the drain, since each needs its own remedy.
            if merged.len() <= MAX_SAME_CAUSE
                || severity == Severity::Blocks
                || merged.iter().any(|one| one.pods.is_empty())
            {
                lines.extend(merged.iter().flat_map(|one| finding_lines(one, columns, colour)));
                continue;
            }
            let pods: Vec<String> = merged.into_iter().flat_map(|one| one.pods).collect();
            let text = format!(
                "{check}: {cause} ({}): {}",
                counted(pods.len(), "pod"),
                by_namespace(&pods)
            );
            lines.extend(labelled(severity, &text, columns, colour));
            is_abridged = true;
        }
        if is_abridged {
            lines.push("-o wide lists every finding, by node.".to_owned());
        }
        self.finish(lines, columns)
    }

    /// Renders every finding under its node, and then a summary.
    pub(crate) fn render_by_node(&self, columns: usize, colour: Colour) -> String {
        let mut lines = Vec::new();
        let mut findings = self.prediction.findings.iter().peekable();
        for (node, counts) in &self.prediction.nodes {
            lines.push(node_line(node, *counts, colour));
            while let Some(finding) = findings.next_if(|one| one.node == *node) {
                lines.extend(finding_lines(finding, columns, colour));
            }
        }
        self.finish(lines, columns)
    }

    fn finish(&self, mut lines: Vec<String>, columns: usize) -> String {
        if self
            .prediction
            .findings
            .iter()
            .any(|one| one.check == Check::Surged)
        {
            lines.extend(wrap(SIDE_EFFECTS_NOTICE, columns));
        }
        lines.extend(self.unread.iter().map(|unread| format!("not checked: {unread}")));
        lines.extend(wrap(&format!("preflight cannot predict: {UNKNOWN}"), columns));
        lines.push(self.summary());
        lines.join("\n") + "\n"
    }

    /// The last line: whether anything blocks a drain, and how many warnings there are.
    fn summary(&self) -> String {
        let warnings = match self.count(Severity::Warns) {
            0 => String::new(),
            warns => format!("; {}", counted(warns, "warning")),
        };
        let has_losses = self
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
            0 if self.unread.has(UnreadResource::Budgets) => {
                format!("It is unknown whether a PDB blocks a drain{warnings}.")
            }
            0 if self
                .prediction
                .findings
                .iter()
                .any(|one| one.check == Check::ControlPlane) =>
            {
                format!("A drain can finish{limit}, but the control plane could lose its quorum{warnings}.")
            }
            0 if has_losses => {
                format!("A drain can finish{limit}, but workloads will be down or short of pods{warnings}.")
            }
            0 => format!("Nothing blocks a drain{limit}{warnings}."),
            1 => format!("1 finding blocks a drain{warnings}."),
            blocks => format!("{blocks} findings block a drain{warnings}."),
        }
    }

    /// The lines that `drain` prints before it starts: the findings of the [`LOSSES`] checks, then the other blockers and
    /// warnings. Findings that differ only in their nodes and pods share a line. At most [`MOST_WARNINGS`] such lines are shown.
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
            .map(|((.., check, message), pods)| {
                // Label the eviction of a pod that Drydock needs, such as its server or controller, as a note. It is routine,
                // since a cluster upgrade has to drain those pods' nodes too.
                let label = if *check == Check::OwnServer {
                    "Note"
                } else {
                    "Warning"
                };
                format!("{label}: {}", sentence(*check, message, pods))
            })
            .collect();
        if merged.len() > MOST_WARNINGS {
            lines.push(format!(
                "Warning: {}; kubectl drydock preflight shows all findings.",
                counted(merged.len() - MOST_WARNINGS, "more finding")
            ));
        }
        lines.extend(
            self.unread
                .served()
                .map(|what| format!("Warning: not checked: {what}")),
        );
        lines
    }
}

fn node_line(node: &str, counts: DrainPodCounts, colour: Colour) -> String {
    format!(
        "{}: {} to evict, {} {}",
        colour.paint(TextStyle::Heading, &printable(node)),
        counted(counts.leaving, "pod"),
        counts.staying,
        if counts.staying == 1 { "stays" } else { "stay" }
    )
}

/// Merges findings that differ only in their nodes and pods. If `names_nodes` is set, a merged finding without pods gets its
/// nodes appended to its message.
fn merged(alike: &[&Finding], names_nodes: bool) -> Vec<Finding> {
    let mut equal: BTreeMap<_, Vec<&Finding>> = BTreeMap::new();
    for one in alike {
        // Merge findings without pods even if their commands differ, as when each command names its finding's node. The first
        // command then serves as an example.
        let command = if one.pods.is_empty() {
            None
        } else {
            one.command.as_ref()
        };
        equal.entry((&one.message, command)).or_default().push(one);
    }
    let merge = |equal: Vec<&Finding>| {
        let mut finding = Finding::clone(equal.first()?);
        finding.pods = equal.iter().flat_map(|one| one.pods.iter().cloned()).collect();
        if finding.pods.is_empty() && names_nodes {
            let nodes: BTreeSet<String> = equal.iter().map(|one| one.node.clone()).collect();
            finding.message = format!("{} ({})", finding.message, abridged(&Vec::from_iter(nodes)));
        }
        Some(finding)
    };
    equal.into_values().filter_map(merge).collect()
}

fn sentence(check: Check, message: &str, pods: &[String]) -> String {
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
    let text = sentence(finding.check, &finding.message, &finding.pods);
    let mut lines = labelled(finding.severity, &text, columns, colour);
    let remedy = finding
        .remedy
        .iter()
        .flat_map(|remedy| wrap(remedy, columns.saturating_sub(INDENT)));
    lines.extend(remedy.map(|line| format!("{:INDENT$}{line}", "")));
    if let Some(command) = &finding.command {
        lines.push(format!("{}  {}", " ".repeat(INDENT), printable(command)));
    }
    lines
}

fn labelled(severity: Severity, text: &str, columns: usize, colour: Colour) -> Vec<String> {
    let (label, meaning) = match severity {
        Severity::Blocks => ("BLOCKS", TextStyle::Bad),
        Severity::Warns => ("WARNS", TextStyle::Warning),
        Severity::Notes => ("NOTES", TextStyle::Faint),
    };
    let mut lines = Vec::new();
    for (index, line) in wrap(text, columns.saturating_sub(INDENT)).into_iter().enumerate() {
        let label = if index == 0 {
            format!("{label:8}")
        } else {
            // Prefix wrapped lines, so that text written by users cannot pass for a suggested command.
            "      | ".to_owned()
        };
        lines.push(format!("  {}{line}", colour.paint(meaning, &label)));
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::golden;

    fn checked(found: &[(Severity, Check, &str)]) -> PreflightResult {
        let finding = |&(severity, check, node): &(Severity, Check, &str)| Finding {
            severity,
            check,
            node: node.to_owned(),
            pods: vec![format!("shop/on-{node}")],
            message: "A message that quotes a user, and is longer than a line:\n  kubectl get \u{202e}ns"
                .to_owned(),
            command: (severity == Severity::Blocks).then(|| "kubectl describe pdb web -n shop".to_owned()),
            cause: String::new(),
            remedy: None,
            doubt: None,
            surge_change: None,
            objection: None,
            outlasts_deadline: false,
        };
        let nodes = ["a", "b"]
            .map(|name| {
                (
                    name.to_owned(),
                    DrainPodCounts {
                        leaving: 2,
                        staying: 1,
                    },
                )
            })
            .into();
        PreflightResult {
            prediction: Prediction {
                nodes,
                findings: found.iter().map(finding).collect(),
            },
            unread: UnreadResources::default(),
        }
    }

    #[test]
    fn findings_are_printed_by_cause_or_by_node_and_merged_for_a_drain() {
        let mut checked = checked(&[
            (Severity::Blocks, Check::BudgetNever, "a"),
            (Severity::Notes, Check::EmptyDir, "a"),
            (Severity::Notes, Check::EmptyDir, "b"),
            (Severity::Notes, Check::Surged, "b"),
        ]);
        checked.unread.explain("volumes", "forbidden");
        let texts = [
            checked.render(80, Colour::Off),
            checked.render_by_node(120, Colour::Off),
            checked.warnings().join("\n") + "\n",
        ];
        golden::check("preflight.txt", &texts.join("---\n"));
    }

    #[test]
    fn like_findings_of_many_workloads_are_one_line() {
        let mut checked = checked(&[(Severity::Warns, Check::SingleReplica, "a"); 12]);
        for (index, one) in checked.prediction.findings.iter_mut().enumerate() {
            one.pods = vec![format!("team-{}/web-{index}", index % 2)];
            (one.message, one.cause) = (
                format!("deployment/web-{index} will be down."),
                "one replica".to_owned(),
            );
        }
        let text = checked.render(120, Colour::Off);
        assert!(
            text.contains("SingleReplica: one replica (12 pods): in team-0 (6), team-1 (6)\n"),
            "{text}"
        );
        assert_eq!(
            checked
                .render_by_node(120, Colour::Off)
                .matches("deployment/web-")
                .count(),
            12
        );
    }

    #[test]
    fn a_drain_that_leaves_replacements_pending_is_not_called_harmless() {
        assert!(
            checked(&[(Severity::Warns, Check::NoRoom, "a")])
                .summary()
                .contains("will be down")
        );
        assert_eq!(checked(&[]).summary(), "Nothing blocks a drain.");
    }
}
