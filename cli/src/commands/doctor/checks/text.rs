//! Renders `doctor`'s report as text.

use super::history::DATA;
use super::store::STORE;
use super::{Check, LOGIN, Report, Status, aggregation, opt_in, registration, resources};
use crate::terminal::{Colour, TextStyle, printable, wrap_untrusted};

/// The width of each of the first two columns: the status, and the name of the check.
const COLUMN: usize = 13;
const NOT_ALL_CHECKED: &str =
    "No check failed, but not everything was checked. A cluster administrator can run the remaining checks.";

/// Renders one entry per finding, and then a summary line. Commands are never wrapped.
pub(crate) fn render(report: &Report, columns: usize, colour: Colour) -> String {
    let indent = format!("\n{}", " ".repeat(2 * COLUMN));
    let width = columns.saturating_sub(2 * COLUMN);
    let mut entries = vec![printable(&format!("Drydock in namespace {}", report.namespace))];
    for finding in &report.findings {
        let (label, meaning) = match finding.status {
            Status::Skipped => ("skipped", TextStyle::Faint),
            Status::Ok if finding.check == opt_in::CHECK.0 => ("to do", TextStyle::Heading),
            Status::Ok => ("ok", TextStyle::Good),
            Status::Warning => ("WARNING", TextStyle::Warning),
            Status::NotChecked => ("not checked", TextStyle::Warning),
            // Label the finding "Drydock is not installed yet" as "to do", because nothing is wrong for a person who is about to
            // install. Its status stays `Failed`, since scripts rely on that status and on the exit code.
            Status::Failed if report.prerequisites.is_some() && finding.check == registration::CHECK.0 => {
                ("to do", TextStyle::Heading)
            }
            Status::Failed => ("FAILED", TextStyle::Bad),
        };
        let mut lines = wrap_untrusted(&finding.message, width);
        if let Some(fix) = &finding.fix {
            lines.extend(wrap_untrusted(&format!("Fix: {}", fix.text), width));
            lines.extend(
                fix.command
                    .iter()
                    .map(|command| format!("  {}", printable(command))),
            );
        }
        let label = colour.paint(meaning, &format!("{label:COLUMN$}"));
        entries.push(format!("{label}{:COLUMN$}{}", finding.check, lines.join(&indent)));
    }
    format!("{}\n{}\n", entries.join("\n"), summary(report))
}

/// The report's last line. It does not call Drydock healthy if a warning has `is_unprotected` set, if the bridge (Drydock's
/// eviction webhook) is off, or if something was not tried.
fn summary(report: &Report) -> String {
    let has = |check: Check, status: Status| {
        let mut findings = report.findings.iter();
        findings.any(|one| one.check == check.0 && one.status == status)
    };
    let failures = report
        .findings
        .iter()
        .filter(|one| one.status == Status::Failed)
        .count();
    let is_unprotected = report.findings.iter().any(|one| one.is_unprotected);
    let is_proven = report.idle_bridge.is_none() && report.untried.is_empty();
    let verdict = match (report.prerequisites, report.status) {
        (Some(Status::Failed), _) => {
            "Drydock is not installed, and cannot be installed yet. Fix the failures first."
        }
        (Some(Status::NotChecked), _) => {
            "Drydock is not installed yet. No prerequisite failed, but not all were checked."
        }
        (Some(_), _)
            if has(resources::CHECK, Status::Warning) || has(aggregation::CHECK, Status::Warning) =>
        {
            "Drydock is not installed yet, and may not start. Fix the warnings first."
        }
        (Some(_), _) => "Drydock is not installed yet, and can be installed.",
        (_, Status::Failed) if failures == 1 => "Drydock is not healthy.",
        (_, Status::Failed) => {
            "Drydock is not healthy. Start with the first failure: later ones often follow from it."
        }
        _ if has(LOGIN, Status::NotChecked) => {
            "Nothing was checked, because the cluster does not accept your login."
        }
        (_, Status::Warning) if has(STORE, Status::Warning) => {
            "Drydock runs, but a migration between its stores is unfinished."
        }
        (_, Status::Warning) if has(DATA, Status::Warning) => "Drydock runs, but has lost data.",
        (_, Status::NotChecked) if is_unprotected => {
            "Drydock does not protect every drain: see the warnings. A cluster administrator can run the remaining checks."
        }
        (_, Status::NotChecked) => NOT_ALL_CHECKED,
        _ if is_unprotected => "Drydock runs, but does not protect every drain: see the warnings.",
        (_, Status::Warning) if is_proven => "Drydock is healthy, with warnings.",
        (_, Status::Warning) => "Drydock runs, with warnings.",
        _ if is_proven => "Drydock is healthy.",
        _ => "Drydock runs.",
    };
    if report.prerequisites.is_some() {
        return verdict.to_owned();
    }
    let mut sentences = vec![verdict.to_owned()];
    sentences.extend(report.idle_bridge.map(|cause| {
        format!("{cause}, so drains by other programs, such as kubectl drain, are not protected.")
    }));
    if report.status != Status::Failed {
        if !report.untried.is_empty() {
            sentences.extend((verdict != NOT_ALL_CHECKED).then(|| "No check failed.".to_owned()));
            sentences.push(format!("Not tried: {}.", report.untried.join("; ")));
        }
        sentences.extend(report.reached_limit.clone());
    }
    sentences.join(" ")
}
