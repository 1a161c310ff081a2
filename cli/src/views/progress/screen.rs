//! A drain's progress as a terminal screen: a bar for each node, the oldest blockers, and the estimated time left.

use drydock_client::evictionhook::hook_name;
use drydock_client::nodemaintenance::Stage;
use drydock_drain::text::plain_names;
use drydock_drain::text::times::{ago, seconds, until};
use jiff::Timestamp;

use super::history::{Pace, ProgressHistory};
use super::{DrainBlocker, DrainSnapshot, NodeProgress, is_routine};
use crate::output::counted;
use crate::terminal::{Colour, TextStyle, cut, cut_middle, printable};

/// The maximum width of a progress bar, in columns.
const WIDEST_BAR: usize = 30;
/// A node's name is shortened to at most this many columns.
const WIDEST_NAME: usize = 40;
/// At most this many blockers are shown. The same limit applies to the interceptors (steps before an eviction) that pods wait
/// for.
const MOST_BLOCKERS: usize = 5;

/// Renders a screen of at most `rows` lines. Lines are cut or wrapped at `columns`, except those with a command.
pub(crate) fn render(
    snapshot: &DrainSnapshot,
    history: &ProgressHistory,
    now: Timestamp,
    (columns, rows): (usize, usize),
    colour: Colour,
) -> Vec<String> {
    let mut lines = vec![heading(snapshot, now, columns, colour)];
    lines.push(cut(&summary(snapshot, history, now), columns));
    if snapshot.stage == Stage::Drain
        && !snapshot.is_ending
        && let Some(after) = snapshot.ignore_budgets_after_seconds.map(seconds)
    {
        lines.push(cut(
            &format!("From {after} after the drain's start, pods are deleted regardless of PDBs."),
            columns,
        ));
    }
    let blockers = snapshot.blockers.len().min(MOST_BLOCKERS);
    // Reserve two rows for each blocker, plus a blank row, the heading, and the row "and N more".
    let for_blockers = if blockers == 0 { 0 } else { 2 * blockers + 3 };
    let mut hints = snapshot.hints(columns);
    hints.extend(interceptors(snapshot, now, columns, colour));
    let free_rows = rows
        .saturating_sub(lines.len() + hints.len() + for_blockers + 2)
        .max(1);
    lines.extend(nodes(snapshot, history, free_rows, columns, colour));
    if blockers > 0 {
        lines.push(String::new());
        let title = if snapshot
            .blockers
            .iter()
            .all(|blocker| is_routine(&blocker.reason))
        {
            "Waiting, oldest first"
        } else {
            "Blockers, oldest first"
        };
        lines.push(colour.paint(TextStyle::Heading, title));
        for blocker in snapshot.blockers.iter().take(blockers) {
            lines.extend(blocker_lines(blocker, now, columns, colour));
        }
        let more = snapshot.blockers.len() - blockers;
        if more > 0 {
            let explain = printable(&format!("kubectl drydock explain {}", snapshot.maintenance));
            lines.push(format!(
                "  and {more} more: {}",
                snapshot.same_cluster.command(&explain)
            ));
        }
    }
    lines.extend(hints);
    lines.truncate(rows);
    lines
}

fn interceptors(snapshot: &DrainSnapshot, now: Timestamp, columns: usize, colour: Colour) -> Vec<String> {
    let mut lines = Vec::new();
    for one in snapshot.intercepted.iter().take(MOST_BLOCKERS) {
        if lines.is_empty() {
            lines.extend([String::new(), colour.paint(TextStyle::Heading, "Waiting for")]);
        }
        let mut blocker = one.held.clone();
        blocker.reason = plain_names::interceptor(&blocker.reason);
        if let Some(left) = one.expected_finish.and_then(|finish| until(finish, now)) {
            blocker.reason = if hook_name(&one.held.reason).is_some() {
                format!("{} (timeout in {left})", blocker.reason)
            } else {
                format!("{} ({left} to go)", blocker.reason)
            };
        }
        let shown = if blocker.message.is_empty() { 1 } else { 2 };
        lines.extend(
            blocker_lines(&blocker, now, columns, Colour::Off)
                .into_iter()
                .take(shown),
        );
    }
    lines
}

fn heading(snapshot: &DrainSnapshot, now: Timestamp, columns: usize, colour: Colour) -> String {
    let age = ago(snapshot.since, now);
    let mut text = format!("{} ({}, created {age} ago)", snapshot.maintenance, snapshot.stage);
    if !snapshot.reason.is_empty() {
        text = format!("{text}: {}", snapshot.reason);
    }
    colour.paint(TextStyle::Heading, &cut(&text, columns))
}

fn summary(snapshot: &DrainSnapshot, history: &ProgressHistory, now: Timestamp) -> String {
    let mut text = format!(
        "{} of {} drained, {} left",
        snapshot.drained_nodes,
        counted(snapshot.selected_nodes, "node"),
        counted(snapshot.left(), "pod"),
    );
    if snapshot.stage == Stage::Drain && !snapshot.is_drained {
        let pace = match history.pace(now) {
            Pace::SecondsLeft(0) | Pace::Unknown => String::new(),
            // Give no estimate while there is a blocker or a pod waits for an interceptor. The rate at which other pods have left
            // says nothing about how long those waits take.
            Pace::SecondsLeft(_) if !snapshot.blockers.is_empty() || !snapshot.intercepted.is_empty() => {
                String::new()
            }
            Pace::SecondsLeft(left) => format!(", about {} to go", seconds(left)),
            Pace::Stalled(stalled_seconds) => format!(", unchanged for {}", seconds(stalled_seconds)),
        };
        text.push_str(&pace);
    }
    text
}

fn nodes(
    snapshot: &DrainSnapshot,
    history: &ProgressHistory,
    free_rows: usize,
    columns: usize,
    colour: Colour,
) -> Vec<String> {
    let shown = if snapshot.nodes.len() > free_rows {
        free_rows.saturating_sub(1)
    } else {
        snapshot.nodes.len()
    };
    let names = snapshot
        .nodes
        .iter()
        .take(shown)
        .map(|node| node.name.chars().count());
    let widest_name = names.max().unwrap_or_default().min(WIDEST_NAME).min(columns / 2);
    let bar_width = columns.saturating_sub(widest_name + 34).clamp(8, WIDEST_BAR);
    let mut lines: Vec<String> = snapshot
        .nodes
        .iter()
        .take(shown)
        .map(|node| node_line(snapshot, node, history, (widest_name, bar_width), columns, colour))
        .collect();
    let hidden = snapshot.nodes.len() - shown;
    if hidden > 0 {
        let left: usize = snapshot.nodes.iter().skip(shown).map(|node| node.left).sum();
        lines.push(cut(
            &format!(
                "and {}, {} left",
                counted(hidden, "more node"),
                counted(left, "pod")
            ),
            columns,
        ));
    }
    lines
}

fn node_line(
    snapshot: &DrainSnapshot,
    node: &NodeProgress,
    history: &ProgressHistory,
    (widest_name, bar_width): (usize, usize),
    columns: usize,
    colour: Colour,
) -> String {
    let name = cut_middle(&node.name, widest_name);
    let mut state = snapshot
        .returned(node)
        .map_or_else(|| node.message.clone(), str::to_owned);
    if state.is_empty() {
        (if node.is_cordoned { "cordoned" } else { "" }).clone_into(&mut state);
    }
    let peak = history.peak(&node.name).max(node.left);
    if !history.shows_progress() {
        let line = cut(
            &format!("{name:widest_name$}  {:>4} left  {state}", node.left),
            columns,
        );
        return line.trim_end().to_owned();
    }
    let gone = peak - node.left;
    let filled = (gone * bar_width).checked_div(peak).unwrap_or(bar_width);
    let bar = format!("{}{}", "#".repeat(filled), ".".repeat(bar_width - filled));
    let counts = format!("{gone}/{peak}");
    let line = cut(
        &format!("{name:widest_name$}  [{bar}] {counts:>7}  {state}"),
        columns,
    );
    if node.left > 0 || peak == 0 {
        return line.trim_end().to_owned();
    }
    colour.paint(TextStyle::Good, line.trim_end())
}

fn blocker_lines(blocker: &DrainBlocker, now: Timestamp, columns: usize, colour: Colour) -> [String; 2] {
    let what = match (blocker.pod.is_empty(), blocker.node.is_empty()) {
        (true, true) => String::new(),
        (true, false) => format!(" on {}", blocker.node),
        (false, true) => format!(" {}", blocker.pod),
        (false, false) => format!(" {} on {}", blocker.pod, blocker.node),
    };
    let first = cut(
        &format!("  {:>5} {}{what}", ago(blocker.since, now), blocker.reason),
        columns,
    );
    let colour = if is_routine(&blocker.reason) {
        Colour::Off
    } else {
        colour
    };
    [
        colour.paint(TextStyle::Bad, &first),
        cut(&format!("      | {}", blocker.message), columns),
    ]
}
