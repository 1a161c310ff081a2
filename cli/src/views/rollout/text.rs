//! Renders NodeRollouts as text: a live screen, lines for a log, the output of `explain`, and a table.
//!
//! A rollout's trigger is a condition that a node must match to be drained. A gate is a check that must pass before or after each
//! node.

use std::collections::BTreeMap;

use drydock_analysis::explain::Blocked;
use drydock_client::noderollout::{Counts, NodeReason, Phase, RolloutNode};
use drydock_drain::text::times::{ago, timestamp, until};
use jiff::Timestamp;

use super::advice::RolloutExplanation;
use super::progress::{RolloutProgress, RolloutState};
use crate::terminal::{Colour, TextStyle, cut, cut_middle, printable};
use crate::views::explanation::FieldWriter;
use crate::views::rollout_counts::{counts, done_and_untriggered};
use crate::views::table::table;

const BAR: usize = 20;
/// The width to which the table's `WAITS FOR` cell is cut when it shows a trigger, or the nodes that still match the trigger.
const WIDEST_TRIGGER: usize = 40;

/// Renders the live screen of a rollout: at most `rows` lines, each at most `columns` wide. Without a limit on rows, messages
/// are not cut, since they may end in a remedy or a command.
pub(crate) fn screen(
    progress: &RolloutProgress,
    now: Timestamp,
    (columns, rows): (usize, Option<usize>),
    colour: Colour,
) -> Vec<String> {
    let line = |style, text: &str| colour.paint(style, &cut(text, columns));
    let (quoted_width, rows) = rows.map_or((usize::MAX, usize::MAX), |rows| (columns, rows));
    let quote = |text: &str| (!text.is_empty()).then(|| cut(&format!("      | {text}"), quoted_width));
    let mut heading = format!(
        "{} ({}, created {} ago)",
        progress.name,
        progress.display_state,
        ago(progress.since, now)
    );
    if !progress.reason.is_empty() {
        heading = format!("{heading}: {}", progress.reason);
    }
    let mut lines = vec![
        line(TextStyle::Heading, &heading),
        cut(
            &format!("[{}] {}", bar(&progress.counts), counts(&progress.counts)),
            columns,
        ),
    ];
    let waits = progress.awaited().map(|what| format!("Waits: for {what}"));
    let trigger = waits.or_else(|| progress.trigger().map(|text| format!("Trigger: {text}")));
    lines.extend(trigger.map(|text| cut(&text, columns)));
    lines.extend(
        progress
            .describe_still_triggered()
            .map(|text| line(TextStyle::Warning, &format!("Not fixed: {text}"))),
    );
    let mut below = Vec::new();
    if let Some(blocked) = &progress.blocked {
        below.push(line(
            style(progress.state),
            &format!("Waits: {}", blocked_for(blocked, now)),
        ));
        below.extend(quote(&blocked.message));
    }
    below.extend(
        progress
            .next_window
            .map(|at| cut(&format!("Next window: {}", opening(at, now)), columns)),
    );

    let free_rows = rows.saturating_sub(lines.len() + below.len() + 1) / 2;
    let shown = || progress.nodes.iter().take(free_rows);
    let widest = shown()
        .map(|node| node.name.chars().count())
        .max()
        .unwrap_or_default()
        .min(columns / 2);
    for node in shown() {
        let age = ago(timestamp(node.phase_time.as_ref()), now);
        let name = cut_middle(&node.name, widest);
        let text = format!(
            "{name:widest$}  {:9} {age:>6}  {}",
            node.phase.as_str(),
            reason_of(node)
        );
        lines.push(match node.phase {
            Phase::Failed => line(TextStyle::Bad, text.trim_end()),
            _ => cut(text.trim_end(), columns),
        });
        lines.extend(quote(&node.message));
    }
    if progress.nodes.len() > free_rows {
        lines.push(cut(
            &format!("and {} more", progress.nodes.len() - free_rows),
            columns,
        ));
    }
    lines.extend(below);
    lines.truncate(rows);
    lines
}

/// Log lines that describe the progress from `before` to `after`. The lines can contain control characters from users, so the
/// caller must sanitize them.
pub(crate) fn changes(
    before: Option<&RolloutProgress>,
    after: &RolloutProgress,
    now: Timestamp,
) -> Vec<String> {
    let known: BTreeMap<&str, &RolloutNode> = before
        .iter()
        .flat_map(|one| &one.nodes)
        .map(|node| (node.name.as_str(), node))
        .collect();
    let is_new = |node: &&RolloutNode| {
        let key = |one: &RolloutNode| (one.phase.clone(), one.reason.clone(), one.start_time.clone());
        // A drain without a blocker has no reason, so only its message shows its progress.
        let is_described =
            node.phase == Phase::Draining && node.reason.is_empty() && !node.message.is_empty();
        known
            .get(node.name.as_str())
            .is_none_or(|old| key(old) != key(node) || (is_described && old.message != node.message))
    };
    let mut lines: Vec<String> = after
        .nodes
        .iter()
        .filter(is_new)
        .map(|node| {
            joined(&[
                &format!("node/{} {}", node.name, node.phase),
                reason_of(node),
                &node.message,
            ])
        })
        .collect();
    // Compare the `Blocked` message as well as the reason, because a wait for another gate or another unavailable node keeps the
    // same reason. Ignore the message while a node is in progress: that node's line already shows what blocks its drain.
    let reason = |one: &RolloutProgress| {
        let blocked = one.blocked.as_ref()?;
        Some((
            blocked.reason.clone(),
            (one.counts.active == 0).then(|| blocked.message.clone()),
        ))
    };
    if let Some(blocked) = &after.blocked
        && before.and_then(reason) != reason(after)
    {
        lines.push(joined(&["waits", &blocked.reason, &blocked.message]));
    }
    if let Some(what) = after.awaited()
        && before.and_then(RolloutProgress::awaited).as_ref() != Some(&what)
    {
        lines.push(format!("waits for {what}"));
    }
    if let Some(text) = after.describe_still_triggered()
        && before.is_none_or(|one| one.still_triggered_nodes != after.still_triggered_nodes)
    {
        lines.push(format!("not fixed: {text}"));
    }
    if let Some(at) = after.next_window
        && before.and_then(|one| one.next_window) != Some(at)
    {
        lines.push(format!("next window: {}", opening(at, now)));
    }
    // Print the counts whenever they or the state change. The first call prints them only if the total is above 0, because a new
    // rollout has no status yet.
    if before.map_or(after.counts.total > 0, |one| {
        (one.counts, &one.display_state) != (after.counts, &after.display_state)
    }) {
        lines.push(format!(
            "{} {}: {}",
            after.name,
            after.display_state,
            counts(&after.counts)
        ));
    }
    lines
}

/// What `explain` prints.
pub(crate) fn explanation(
    RolloutExplanation { progress, advice, .. }: &RolloutExplanation,
    now: Timestamp,
    columns: usize,
    colour: Colour,
) -> String {
    let heading = colour.paint(
        TextStyle::Heading,
        &printable(&format!("rollout {}", progress.name)),
    );
    let state = colour.paint(style(progress.state), &printable(&progress.display_state));
    let mut text = FieldWriter {
        lines: vec![format!("{heading}: {state}")],
        columns,
        colour,
    };
    text.wrapped("Action", &progress.action);
    for setting in &progress.settings {
        text.wrapped(setting.name, &setting.text);
    }
    text.wrapped("Progress", &counts(&progress.counts));
    if let Some(still_triggered) = progress.describe_still_triggered() {
        text.wrapped("Not fixed", &still_triggered);
    }
    if let Some(blocked) = &progress.blocked {
        text.wrapped("Waits", &blocked_for(blocked, now));
        text.quote(&blocked.message);
    }
    if let Some(what) = progress.awaited() {
        text.wrapped("Waits", &format!("for {what}"));
    }
    if let Some(at) = progress.next_window {
        text.wrapped("Window", &format!("opens {}", opening(at, now)));
    }
    for node in &progress.nodes {
        let age = ago(timestamp(node.phase_time.as_ref()), now);
        text.wrapped(
            "Node",
            &joined(&[
                &format!("{} {}, for {age}", node.name, node.phase),
                reason_of(node),
            ]),
        );
        text.quote(&node.message);
    }
    text.advice(advice);
    text.lines.join("\n") + "\n"
}

/// A table with one row for each rollout.
pub(crate) fn overview(all: &[RolloutProgress], now: Timestamp, is_wide: bool) -> String {
    let header = [
        "NAME",
        "STATE",
        "DONE",
        "ACTIVE",
        "FAILED",
        "WAITS FOR",
        "AGE",
        "ACTION",
        "REASON",
    ];
    let columns = header.len() - if is_wide { 0 } else { 2 };
    let row = |one: &RolloutProgress| {
        let reason = one.blocked.as_ref().map(|blocked| blocked.reason.clone());
        let waits = reason.or_else(|| {
            Some(cut(
                &one.describe_still_triggered().or_else(|| one.awaited())?,
                WIDEST_TRIGGER,
            ))
        });
        let cells = [
            one.name.clone(),
            one.display_state.clone(),
            format!("{}/{}", done_and_untriggered(&one.counts), one.counts.total),
            one.counts.active.to_string(),
            one.counts.failed.to_string(),
            waits.unwrap_or_else(|| "-".to_owned()),
            ago(one.since, now),
            one.action.clone(),
            one.reason.clone(),
        ];
        cells.iter().take(columns).map(|cell| printable(cell)).collect()
    };
    table(
        header.split_at(columns).0,
        &all.iter().map(row).collect::<Vec<_>>(),
    )
}

/// Formats the time at which a window (a period in which the rollout may start nodes) opens, and how long it is until then.
pub(crate) fn opening(at: Timestamp, now: Timestamp) -> String {
    let left = until(at, now).map_or_else(|| "now".to_owned(), |left| format!("in {left}"));
    format!("{}, {left}", at.strftime("%a %Y-%m-%d %H:%M UTC"))
}

/// The progress bar. It is full only when no node is left to process.
fn bar(counts: &Counts) -> String {
    let size = |count: i32| usize::try_from(count).unwrap_or_default();
    let finished = size(done_and_untriggered(counts)) + size(counts.skipped) + size(counts.gone);
    let filled = (finished * BAR)
        .checked_div(size(counts.total))
        .unwrap_or_default();
    format!("{:.<BAR$}", "#".repeat(filled.min(BAR)))
}

fn blocked_for(blocked: &Blocked, now: Timestamp) -> String {
    match blocked.since {
        Some(since) => format!("{}, for {}", blocked.reason, ago(Some(since), now)),
        None => blocked.reason.clone(),
    }
}

/// The node's reason, or an empty string if the reason only repeats the phase.
pub(crate) fn reason_of(node: &RolloutNode) -> &str {
    if node.reason == NodeReason::Action.as_str() {
        ""
    } else {
        &node.reason
    }
}

fn joined(parts: &[&str]) -> String {
    let parts: Vec<&str> = parts.iter().copied().filter(|part| !part.is_empty()).collect();
    parts.join(": ")
}

const fn style(state: RolloutState) -> TextStyle {
    match state {
        RolloutState::Stopped | RolloutState::Blocked => TextStyle::Bad,
        RolloutState::Canceling | RolloutState::Paused | RolloutState::Waiting => TextStyle::Warning,
        RolloutState::Running | RolloutState::Idle => TextStyle::Faint,
        RolloutState::Complete => TextStyle::Good,
    }
}
