//! Renders the report on past drains as text, for the terminal and for the web page.
//!
//! A drainer is a program that drains nodes, such as kubectl or Karpenter. The eviction bridge is Drydock's admission webhook on
//! evictions. The history is the controller's record of drains, from which the report is computed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use drydock_client::noderollout::Counts;
use drydock_drain::history::{Outcome, RecordingGap, WorkloadEffect};
use drydock_drain::text::times;
use jiff::Timestamp;
use serde::Serialize;

use super::{DisruptionRow, NodeRow, Report, seconds};
use crate::output::{abridged, counted};
use crate::terminal::{Colour, TextStyle, printable, wrap};
use crate::views::rollout_counts;
use crate::views::table::table;

/// How many gaps in the recording a report lists without `-o wide`.
const MAX_GAPS: usize = 3;
/// The maximum number of drains that get a note on a delay by the eviction bridge, without `-o wide`.
const MAX_DELAYED_DRAINS: usize = 2;
/// The maximum number of drainers that the heading names.
const MAX_DRAINERS: usize = 4;
/// A disruption's cause begins on its workload's line if this many columns are free there, or if the whole cause fits.
const CAUSE_COLUMNS: usize = 40;

/// A report as printable sentences and cells.
#[derive(Debug, Serialize)]
pub(crate) struct Summary {
    heading: String,
    sections: Vec<Section>,
    totals: Vec<String>,
    /// Warnings, such as nodes that were not drained, and gaps in what the report knows.
    notes: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Section {
    title: &'static str,
    rows: Vec<Cells>,
    /// How many rows are left out.
    more: usize,
}

#[derive(Debug, Serialize)]
struct Cells {
    workload: String,
    length: String,
    node: String,
    time: String,
    cause: String,
}

/// Counts an occurrence of `key`, and returns how many came before it.
fn occurrence<K: Ord>(taken: &mut BTreeMap<K, usize>, key: K) -> usize {
    *taken.entry(key).and_modify(|count| *count += 1).or_default()
}

/// The clause `such as NAMES`, preceded by `lead`. Empty if there are no names.
fn such_as(lead: &str, names: &[String]) -> String {
    if names.is_empty() {
        return String::new();
    }
    format!("{lead} such as {}", abridged(names))
}

impl Report {
    /// Formats a time in UTC, with its date unless that is today. The plugin does not know the local time zone.
    fn time(&self, at: Timestamp, format: &str) -> String {
        let day = |at: Timestamp| at.strftime("%b %d ").to_string();
        let prefix = Some(day(at)).filter(|own| *own != day(self.now));
        format!("{}{}", prefix.unwrap_or_default(), at.strftime(format))
    }

    /// The sentence about nodes, such as `9 nodes drained, by karpenter (6) and kubectl (3).`
    fn nodes(&self) -> String {
        let mut by: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for drain in &self.drains {
            by.entry(&drain.drainer).or_default().insert(&drain.node);
        }
        let nodes = by.values().flatten().collect::<BTreeSet<_>>().len();
        let mut by: Vec<_> = by
            .into_iter()
            .map(|(name, nodes)| (Reverse(nodes.len()), name))
            .collect();
        by.sort_unstable();
        // Show a count for each drainer only if the counts add up. They do not if two drainers have drained the same node.
        let has_counts = by.len() > 1 && by.iter().map(|(count, _)| count.0).sum::<usize>() == nodes;
        let busiest = by.iter().take(MAX_DRAINERS).map(|(count, name)| {
            if has_counts {
                format!("{name} ({})", count.0)
            } else {
                (*name).to_owned()
            }
        });
        let mut names: Vec<_> = busiest.collect();
        names.extend((by.len() > MAX_DRAINERS).then(|| "others".to_owned()));
        let last = names.pop().unwrap_or_default();
        let and = if names.is_empty() { "" } else { " and " };
        let (all, by) = (counted(nodes, "node"), format!("{}{and}{last}", names.join(", ")));
        match self.unfinished(false).len() {
            0 => format!("{all} drained, by {by}."),
            count if count == nodes => format!("{all} taken out of service by {by}, and not drained."),
            count => format!(
                "{all} taken out of service by {by}, and {} of them drained.",
                nodes - count
            ),
        }
    }

    /// The nodes whose latest drain has left pods behind, each with the number of pods removed. If `was_emptied` is true, returns
    /// only the nodes that an earlier drain had emptied. If it is false, returns only the other nodes.
    fn unfinished(&self, was_emptied: bool) -> Vec<String> {
        let emptied = self.drains.iter().filter(|drain| drain.is_drained);
        let emptied: BTreeSet<_> = emptied.map(|drain| &drain.node).collect();
        let latest: BTreeMap<_, _> = self.drains.iter().map(|drain| (&drain.node, drain)).collect();
        latest
            .into_iter()
            .filter(|(node, drain)| !drain.is_drained && emptied.contains(node) == was_emptied)
            .map(|(node, drain)| match drain.pods {
                0 => format!("{node} (no pod removed)"),
                pods => format!("{node} ({} removed)", counted(pods, "pod")),
            })
            .collect()
    }

    /// Notes on drains whose drainer gave up, or may have, because the eviction bridge delayed its evictions. The latest `limit`
    /// such drains get a note each, and one more note counts the rest.
    fn stops(&self, limit: usize) -> Vec<String> {
        let mut emptied = BTreeSet::new();
        let described = |drain: &NodeRow| {
            emptied.extend(drain.is_drained.then(|| drain.node.clone()));
            Some(
                drain
                    .stop
                    .as_ref()?
                    .message(&drain.node, &drain.drainer, emptied.contains(&drain.node)),
            )
        };
        let mut notes: Vec<_> = self.drains.iter().rev().filter_map(described).collect();
        let more = notes.len().saturating_sub(limit);
        notes.truncate(limit);
        notes.extend((more > 0).then(|| {
            format!(
                "The eviction bridge also delayed {}: see -o wide",
                counted(more, "earlier drain")
            )
        }));
        notes
    }

    /// The sentence about pods, such as `131 pods of 104 workloads removed; 3 workloads were down.`
    fn pods(&self, is_partial: bool) -> String {
        let down = match self.workloads.get(&WorkloadEffect::Down) {
            None if is_partial => "no workload is known to have been down".to_owned(),
            None => "no workload was down".to_owned(),
            Some(1) => "1 workload was down".to_owned(),
            Some(count) => format!("{count} workloads were down"),
        };
        if let Some(namespace) = &self.namespace {
            return format!("In namespace {namespace}, {down}.");
        }
        let pods = match self.drains.iter().map(|drain| drain.pods).sum() {
            0 => return format!("No pod was removed; {down}."),
            count => counted(count, "pod"),
        };
        match self.departed {
            0 => format!("{pods} removed; {down}."),
            workloads => format!("{pods} of {} removed; {down}.", counted(workloads, "workload")),
        }
    }

    fn heading(&self) -> String {
        let length = seconds(self.since, self.now);
        let period = match (length / 3600, length % 3600) {
            (hours @ 2..=48, 0) => format!("{hours} hours"),
            (hours @ 49.., 0) if hours % 24 == 0 => format!("{} days", hours / 24),
            _ => times::seconds(length),
        };
        // If the history begins within the requested period, name the history's start instead of the period. The heading must not
        // claim anything about the time before that start.
        let (word, period) = match self.history_begins {
            Some(at) => ("Since", self.time(at, "%H:%M:%SZ")),
            None => ("Last", period),
        };
        let period = match &self.subject {
            Some(subject) => format!("{}, {} {period}", subject.name(), word.to_lowercase()),
            None => format!("{word} {period}"),
        };
        if self.drains.is_empty() {
            return format!("{period}: no drain is recorded.");
        }
        format!(
            "{period}: {} {}",
            self.nodes(),
            self.pods(self.may_miss_disruptions())
        )
    }

    fn cells(&self, row: &DisruptionRow, is_wide: bool) -> Cells {
        let DisruptionRow {
            workload,
            pod,
            outcome,
            message,
            ..
        } = row;
        let opt_in = row
            .opted_in_by
            .map_or_default(|source| format!("Opted in by {source}. "));
        let cause = match workload.kind.as_str() {
            _ if !is_wide => row.cause.clone(),
            "Pod" => format!("{} ({outcome:?}). {message}", row.cause),
            kind => format!("{} ({kind} pod {pod}, {outcome:?}). {opt_in}{message}", row.cause),
        };
        Cells {
            workload: printable(&workload.to_string()),
            length: match row.seconds {
                Some(seconds) if row.is_still_down() && self.is_stale => {
                    format!("at least {}", times::seconds(seconds))
                }
                _ if row.is_still_down() => "still down".to_owned(),
                Some(0) => "<1s".to_owned(),
                seconds => seconds.map_or_default(times::seconds),
            },
            node: printable(&row.node),
            time: self.time(row.since, if is_wide { "%H:%M:%SZ" } else { "%H:%MZ" }),
            cause: printable(cause.trim_end()),
        }
    }

    /// The sections for down, interrupted and degraded workloads, each cut to its limit.
    ///
    /// Rows are picked round-robin by namespace, so that a namespace with many rows does not crowd out the others. A workload
    /// gets a second row only when all workloads have one.
    fn sections(&self, limits: [usize; 3], is_wide: bool) -> Vec<Section> {
        let all = [
            ("Down", &self.down),
            ("Interrupted", &self.interrupted),
            ("Short of a replica", &self.degraded),
        ];
        let section = |((title, rows), limit): ((&'static str, &Vec<DisruptionRow>), usize)| {
            let (mut of_workload, mut of_namespace) = (BTreeMap::new(), BTreeMap::new());
            let ranked = rows.iter().enumerate().map(|(index, row)| {
                let repeat = occurrence(&mut of_workload, &row.workload);
                let rank = occurrence(&mut of_namespace, (&row.workload.namespace, repeat));
                ((repeat, rank), index)
            });
            let ranked: BTreeSet<_> = ranked.collect();
            let shown: BTreeSet<_> = ranked.into_iter().take(limit).map(|(_, index)| index).collect();
            (!rows.is_empty()).then(|| Section {
                title,
                more: rows.len() - shown.len(),
                rows: shown
                    .into_iter()
                    .filter_map(|index| Some(self.cells(rows.get(index)?, is_wide)))
                    .collect(),
            })
        };
        all.into_iter().zip(limits).filter_map(section).collect()
    }

    fn totals(&self) -> Vec<String> {
        let labels = [
            (WorkloadEffect::Replaced, "Replaced before eviction"),
            (WorkloadEffect::HandedOver, "Removed after a hook"),
            (WorkloadEffect::Finished, "Allowed to finish"),
            (WorkloadEffect::Served, "Other replicas kept serving"),
        ];
        let counts = labels
            .iter()
            .filter_map(|(effect, label)| Some((label, *self.workloads.get(effect)?)));
        let counts = counts.enumerate().map(|(index, (label, count))| match index {
            0 => format!("{label}: {}.", counted(count, "workload")),
            _ => format!("{label}: {count}."),
        });
        let slowest = self
            .drains
            .iter()
            .filter(|drain| drain.is_drained && drain.seconds() > 0 && drain.pods > 0)
            .max_by_key(|drain| drain.seconds());
        let slowest = slowest.filter(|_| self.namespace.is_none()).map(|drain| {
            let length = times::seconds(drain.seconds());
            // Say "began to terminate", because the history does not record when the last pod was gone. The whole drain took
            // longer than `length`.
            format!(
                "Slowest to evict: {}, {length} until its last application pod ({}) began to terminate.",
                drain.node, drain.last
            )
        });
        let counts = Some(counts.collect::<Vec<_>>().join(" ")).filter(|line| !line.is_empty());
        let sources = self.surged_pods.iter();
        let sources = sources
            .map(|(source, pods)| format!("Opted in by {source}: {} replaced.", counted(*pods, "pod")));
        counts.into_iter().chain(sources).chain(slowest).collect()
    }

    fn gaps(&self, limit: usize) -> Option<String> {
        let mut gaps = self.not_observed.clone();
        gaps.sort_by_key(|gap| Reverse(gap.until.duration_since(gap.from)));
        let more = gaps.len().saturating_sub(limit);
        gaps.truncate(limit);
        gaps.sort_by_key(|gap| gap.from);
        let describe = |gap: &RecordingGap| {
            let (from, length) = (
                self.time(gap.from, "%H:%M:%SZ"),
                seconds(gap.from, gap.until).max(1),
            );
            let end = if gap.until == self.now { " until now" } else { "" };
            format!("{} from {from}{end}", times::seconds(length))
        };
        let mut parts: Vec<_> = gaps.iter().map(describe).collect();
        parts.extend((more > 0).then(|| format!("and {more} shorter")));
        (!parts.is_empty()).then(|| {
            format!(
                "Not observed: {}. No controller was recording then, or its watch lagged, so outages may be missing.",
                parts.join(", ")
            )
        })
    }

    fn notes(&self, is_wide: bool) -> Vec<String> {
        let (cut, time) = (&self.cut, |at| self.time(at, "%H:%MZ"));
        let [unconfirmed, handing_over] = [true, false].map(|is_whole| {
            let rows = self
                .unconfirmed
                .iter()
                .filter(|row| row.services.is_empty() == is_whole);
            rows.map(|row| row.workload.to_string()).collect::<Vec<_>>()
        });
        let (undrained, refilled) = (self.unfinished(false), self.unfinished(true));
        let lacks_opt_in = self.rows().any(|row| row.outcome == Outcome::NotOptedIn);
        let notes = [
            lacks_opt_in.then(|| "A workload that opts in gets its replacement pod first. For the commands, run kubectl drydock check.".to_owned()),
            (!undrained.is_empty()).then(|| format!("Not drained: {}.", abridged(&undrained))),
            (!refilled.is_empty()).then(|| format!("Drained once, but pods remain after a later drain: {}.", abridged(&refilled))),
            self.is_behind.then(|| {
                format!("The recorder is behind: what happened after {} is missing.", self.time(self.recorded_until, "%H:%M:%SZ"))
            }),
            self.store_loss.as_ref().map(drydock_drain::history::StoreLoss::message),
            (!unconfirmed.is_empty())
                .then(|| format!("These workloads have no pods, and may be down or removed by their owners: {}.", abridged(&unconfirmed))),
            (!handing_over.is_empty()).then(|| {
                format!("A Service of these workloads lost its last endpoint, which may yet prove harmless, as in a hook's hand-over: {}.", abridged(&handing_over))
            }),
            self.services_not_observed.then(|| {
                "The controller could not watch Services for some of this period, so their outages may be missing.".to_owned()
            }),
            self.are_services_forbidden.then(|| "The controller has no permission to watch Services: run kubectl drydock doctor.".to_owned()),
            self.operator_managed.as_ref().map(|names| {
                let names = such_as(",", names);
                format!("The report cannot see a change of leader in an operator's workload{names}. Writes may have failed while pods were ready.")
            }),
            self.gaps(if is_wide { usize::MAX } else { MAX_GAPS }),
            self.was_corrupted.then(|| "The earlier history was corrupted, so older drains are missing.".to_owned()),
            (cut.harms > 0).then(|| {
                let (harms, namespaces) = (counted(cut.harms, "harmed workload"), such_as(" in namespaces", &cut.namespaces));
                format!("The history is full, and has lost the names of {harms}{namespaces}.")
            }),
            (cut.has_inexact_counts && self.namespace.is_none())
                .then(|| "The history has dropped details to save space, so a workload may be counted once for each node.".to_owned()),
            cut.drains_until.map(|at| format!("The history is full, and has lost drains up to {}.", time(at))),
        ];
        let stops = self.stops(if is_wide { usize::MAX } else { MAX_DELAYED_DRAINS });
        stops.into_iter().chain(notes.into_iter().flatten()).collect()
    }

    /// The report as printable text. `limits` has the maximum number of rows for each of the three sections.
    pub(crate) fn summary(&self, limits: [usize; 3], is_wide: bool) -> Summary {
        let printables = |texts: Vec<String>| texts.iter().map(|text| printable(text)).collect();
        Summary {
            heading: printable(&self.heading()),
            sections: self.sections(limits, is_wide),
            totals: printables(self.totals()),
            notes: printables(self.notes(is_wide)),
        }
    }

    /// One sentence on a disruption.
    pub(crate) fn sentence(&self, row: &DisruptionRow) -> String {
        let Cells {
            workload,
            length,
            node,
            time,
            cause,
        } = self.cells(row, false);
        let effect = match length.as_str() {
            "" => String::new(),
            _ if row.is_still_down() && !self.is_stale => format!(", and {workload} is still down"),
            _ => format!(", and {workload} was down for {length}"),
        };
        let event = if row.outcome.is_indirect() {
            format!("was lost at {time}, during or after a drain of {node}")
        } else {
            format!("was removed from {node} at {time}, in a drain")
        };
        let text = format!(
            "Pod {} {event} by {}{effect}: {cause}. {}",
            row.pod, row.drainer, row.message
        );
        text.trim_end().to_owned()
    }
}

impl Section {
    fn lines(&self, columns: usize) -> Vec<String> {
        let cells = |row: &Cells| [&row.workload, &row.length, &row.node, &row.time].map(String::clone);
        let mut widths = [0; 4];
        for (widest, cell) in self
            .rows
            .iter()
            .flat_map(|row| cells(row).into_iter().enumerate())
        {
            if let Some(widest) = widths.get_mut(widest) {
                *widest = cell.chars().count().max(*widest);
            }
        }
        let mut lines = Vec::new();
        for row in &self.rows {
            let used = cells(row).into_iter().zip(widths).filter(|(_, width)| *width > 0);
            let start = used.fold("  ".to_owned(), |line, (cell, width)| {
                format!("{line}{cell:width$}  ")
            });
            let mut indent = start.chars().count();
            let mut start = Some(start);
            if indent + row.cause.len().min(CAUSE_COLUMNS) > columns {
                lines.extend(start.take().map(|line| line.trim_end().to_owned()));
                indent = 4;
            }
            for part in wrap(&row.cause, columns.saturating_sub(indent)) {
                lines.push(start.take().unwrap_or_else(|| " ".repeat(indent)) + &part);
            }
        }
        lines.extend((self.more > 0).then(|| format!("  and {} more: see -o wide", self.more)));
        lines
    }
}

fn drains(report: &Report) -> Vec<String> {
    let row = |drain: &NodeRow| {
        let maintenances = drain.rollout.iter().chain(&drain.maintenances).next();
        let cells = [
            drain.node.clone(),
            drain.drainer.clone(),
            report.time(drain.started, "%H:%M:%SZ"),
            if drain.is_drained {
                times::seconds(drain.seconds())
            } else if drain.pods > 0 {
                "partly drained".to_owned()
            } else {
                "not drained".to_owned()
            },
            drain.pods.to_string(),
            if drain.pods > 0 { &drain.last } else { "-" }.to_owned(),
            maintenances.map_or("-", String::as_str).to_owned(),
        ];
        cells.iter().map(|cell| printable(cell)).collect()
    };
    let rows: Vec<_> = report.drains.iter().map(row).collect();
    let header = [
        "NODE",
        "DRAINER",
        "STARTED",
        "TO LAST EVICTION",
        "PODS",
        "LAST REMOVED",
        "ROLLOUT OR MAINTENANCE",
    ];
    table(&header, &rows).lines().map(str::to_owned).collect()
}

/// The report for a terminal. Without `is_wide`, the sections are shortened so that it fits on a screen.
pub(crate) fn render(report: &Report, is_wide: bool, columns: usize, colour: Colour) -> String {
    let (limits, columns) = if is_wide {
        ([usize::MAX; 3], usize::MAX)
    } else {
        ([6, 3, 2], columns)
    };
    let summary = report.summary(limits, is_wide);
    let wrapped = |texts: &[String]| {
        texts
            .iter()
            .flat_map(|text| wrap(text, columns))
            .collect::<Vec<_>>()
    };
    let sections = summary.sections.iter().flat_map(|section| {
        let meaning = if section.title == "Down" {
            TextStyle::Bad
        } else {
            TextStyle::Warning
        };
        std::iter::once(colour.paint(meaning, section.title)).chain(section.lines(columns))
    });
    let notes = wrapped(&summary.notes)
        .into_iter()
        .map(|line| colour.paint(TextStyle::Warning, &line));
    let blocks = [
        wrap(&summary.heading, columns),
        sections.collect(),
        if is_wide && !report.drains.is_empty() {
            drains(report)
        } else {
            Vec::new()
        },
        wrapped(&summary.totals).into_iter().chain(notes).collect(),
    ];
    let blocks = blocks
        .iter()
        .filter(|block| !block.is_empty())
        .map(|block| block.join("\n") + "\n");
    blocks.collect::<Vec<_>>().join("\n")
}

/// The lines about a rollout's progress that precede the report on it. They say why the report counts fewer nodes, if it does.
pub(crate) fn rollout(report: &Report, counts: &Counts) -> String {
    let drained: BTreeSet<_> = report.drains.iter().map(|drain| &drain.node).collect();
    let why = if usize::try_from(counts.done).is_ok_and(|done| done > drained.len()) {
        "A node counts below only if the history has an application's pod that had to leave it in this period.\n"
    } else {
        ""
    };
    format!("Rollout: {}.\n{why}", rollout_counts::counts(counts))
}

/// The lines to print at the end of a drain, if a workload was disrupted. Otherwise nothing is worth adding: the history lags by
/// some seconds, so its count of pods could contradict the drain's own progress lines.
pub(crate) fn epilogue(report: &Report, columns: usize) -> Vec<String> {
    if report.rows().next().is_none() {
        return Vec::new();
    }
    let until = report.time(report.recorded_until, "%H:%M:%SZ");
    let mut lines = wrap(&format!("Recorded until {until}: {}", report.pods(true)), columns);
    for section in report.sections([3, 2, 2], false) {
        lines.push(section.title.to_owned());
        lines.extend(section.lines(columns));
    }
    lines
}
