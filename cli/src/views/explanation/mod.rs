//! Renders the output of `explain` for one pod: what its eviction waits for, and what the user can do.
//!
//! An interceptor is a step that runs before the eviction, such as a hook (an EvictionHook). The eviction itself is the last
//! step.

use drydock_analysis::explain::{
    Advice, Explanation, InterceptorPhase, InterceptorProgress, PodEvictionState,
};
use drydock_client::evictionrequest::IMPERATIVE_EVICTION;
use drydock_client::reason::Reason;
use drydock_drain::phrases;
use drydock_drain::text::plain_names;
use drydock_drain::text::times::{ago, until};
use jiff::Timestamp;

use crate::terminal::{Colour, TextStyle, printable, wrap};
use crate::views::standing::Standing;

/// The column at which the value of a field begins, after its label.
const INDENT: usize = 13;
/// The prefix of lines that may begin with text written by users, so that such text cannot be mistaken for the plugin's advice.
const QUOTE: &str = "| ";

/// The explanation as text, with its sentences wrapped at `columns`. The heading and commands are never wrapped.
pub(crate) fn render(explanation: &Explanation, now: Timestamp, columns: usize, colour: Colour) -> String {
    let mut text = FieldWriter {
        lines: Vec::new(),
        columns,
        colour,
    };
    text.heading(explanation);
    let blocked = explanation.blocked.as_ref();
    if let Some(blocked) = blocked {
        let since = blocked
            .since
            .map(|since| format!(", for {}", ago(Some(since), now)));
        let reason = format!("{}{}", blocked.reason, since.unwrap_or_default());
        if Standing::of_explanation(explanation) == Standing::Blocked {
            text.field("Blocked", &colour.paint(TextStyle::Bad, &printable(&reason)));
        } else {
            text.field("Why", &printable(&reason));
        }
        // Omit the blocker's message if it only gives the numbers of the pod's one PDB. The field "PDB" below has the current
        // numbers.
        let is_repeated = explanation.budgets.len() == 1 && phrases::is_shortfall(&blocked.message);
        if !is_repeated {
            text.quote(&blocked.message);
        }
    }
    if let Some(cause) = &explanation.stays_because {
        text.wrapped(
            "Why",
            &format!("The pod stays on the node for now, since {cause}."),
        );
    }
    for sentence in &explanation.budgets {
        if blocked.is_none_or(|blocked| blocked.message != *sentence) {
            text.wrapped("PDB", sentence);
        }
    }
    for (index, sentence) in explanation.hook.iter().enumerate() {
        text.wrapped(if index == 0 { "Hook" } else { "" }, sentence);
    }
    if let Some(sentence) = &explanation.opt_in {
        text.wrapped("Surge", sentence);
    }
    if let Some(outcome) = &explanation.outcome {
        text.wrapped("Outcome", outcome);
    }
    text.requesters(explanation, now);
    text.interceptors(explanation, now);
    if let Some(at) = explanation.ignore_budgets_after {
        let when = until(at, now).map_or_else(|| "now".to_owned(), |left| format!("in {left}"));
        text.wrapped(
            "Note",
            &format!("A requester bypasses PDBs {when}: the pod is deleted instead of evicted."),
        );
    }
    if let Some(note) = explanation.cancellation_note {
        text.wrapped("Note", note);
    }
    if explanation.failed_attempts > 0
        && !matches!(
            explanation.state,
            PodEvictionState::Terminating | PodEvictionState::Evicted | PodEvictionState::Canceled
        )
    {
        let next = explanation.next_attempt.map(|next| match until(next, now) {
            Some(until) => format!(", the next one in {until}"),
            None => ", the next one now".to_owned(),
        });
        let failed = explanation.failed_attempts;
        text.field(
            "Attempts",
            &format!("{failed} rejected{}", next.unwrap_or_default()),
        );
    }
    let is_awaited = blocked.is_some_and(|blocked| blocked.reason == Reason::BusyPod.as_str());
    for habit in explanation.habits.iter().filter(|_| !is_awaited) {
        text.wrapped(
            "Note",
            &format!("The pod has the annotation {habit}, which does not block this eviction."),
        );
    }
    text.advice(&explanation.advice);
    text.lines.join("\n") + "\n"
}

fn describe_interceptor(turn: &InterceptorProgress, is_final: bool, now: Timestamp) -> String {
    match turn.state {
        InterceptorPhase::Waiting if is_final => "was not needed".to_owned(),
        InterceptorPhase::Waiting => "later".to_owned(),
        InterceptorPhase::Done => format!("done {} ago", ago(turn.ended, now)),
        InterceptorPhase::Failed => format!("failed {} ago", ago(turn.ended, now)),
        InterceptorPhase::PassedOver => "skipped".to_owned(),
        InterceptorPhase::Canceled => "stopped by the cancellation".to_owned(),
        InterceptorPhase::Active if is_final => "was the last active step".to_owned(),
        InterceptorPhase::Active => format!("active for {}", ago(turn.since, now)),
    }
}

/// The heartbeat and the expected finish that this interceptor has reported. `None` if it has reported neither, or is not active.
fn details(turn: &InterceptorProgress, has_failed: bool, now: Timestamp) -> Option<String> {
    let heartbeat = turn
        .heartbeat
        .map(|at| format!("heartbeat {} ago", ago(Some(at), now)));
    // Omit the expected finish after a hook has failed, because that field then usually holds the time of the next attempt.
    let finish = turn.expected_finish.filter(|_| !has_failed);
    let finish = finish.map(|finish| match until(finish, now) {
        Some(until) if turn.is_hook => format!("this attempt times out in {until}, at {finish}"),
        Some(until) => format!("expects to be done in {until}"),
        None => "expected to be done by now".to_owned(),
    });
    let parts: Vec<String> = heartbeat.into_iter().chain(finish).collect();
    (turn.state == InterceptorPhase::Active && !parts.is_empty()).then(|| parts.join(", "))
}

/// Writes labelled fields below a heading.
pub(crate) struct FieldWriter {
    pub(crate) lines: Vec<String>,
    pub(crate) columns: usize,
    pub(crate) colour: Colour,
}

impl FieldWriter {
    fn requesters(&mut self, explanation: &Explanation, now: Timestamp) {
        for (index, requester) in explanation.asked_by.iter().enumerate() {
            let mut line = plain_names::requester(&requester.name).to_owned();
            if !requester.maintenances.is_empty() {
                line = format!("{line} ({})", requester.maintenances.join("; "));
            }
            if let Some(user) = &requester.user {
                line = format!("{line} (evictions by {user})");
            }
            if let Some(cause) = &requester.cause {
                let deadline = requester.deadline.filter(|_| explanation.outcome.is_none());
                let deadline = deadline.map(|at| format!("; the pod is deleted by {at:.0}"));
                line = format!("{line} ({cause}{})", deadline.unwrap_or_default());
            }
            if index == 0 && explanation.requested_at.is_some() {
                line = format!("{line}, {} ago", ago(explanation.requested_at, now));
            }
            self.wrapped(if index == 0 { "Requester" } else { "" }, &line);
        }
    }

    fn heading(&mut self, explanation: &Explanation) {
        let mut line = match explanation.pod.as_str() {
            "" => "maintenance".to_owned(),
            pod => format!("pod {}/{pod}", explanation.namespace),
        };
        if !explanation.node.is_empty() {
            line = format!("{line} on node {}", explanation.node);
        }
        if let Some(workload) = &explanation.workload {
            line = format!("{line}, of {workload}");
        }
        let standing = Standing::of_explanation(explanation);
        let meaning = match standing {
            Standing::Stays | Standing::NotRequested | Standing::Requested => TextStyle::Faint,
            Standing::Blocked => TextStyle::Bad,
            Standing::Ended | Standing::Gone => TextStyle::Good,
            _ => TextStyle::Warning,
        };
        let heading = self.colour.paint(TextStyle::Heading, &printable(&line));
        let state = self.colour.paint(meaning, standing.words());
        self.lines.push(format!("{heading}: {state}"));
    }

    fn interceptors(&mut self, explanation: &Explanation, now: Timestamp) {
        let blocked = explanation.blocked.as_ref();
        let names = explanation
            .turns
            .iter()
            .map(|turn| plain_names::interceptor(&turn.name).chars().count());
        let has_failed = blocked.is_some_and(|one| one.reason == Reason::HookFailed.as_str());
        let widest = names.max().unwrap_or_default();
        for (index, turn) in explanation.turns.iter().enumerate() {
            let label = if index == 0 { "Order" } else { "" };
            let is_final = matches!(
                explanation.state,
                PodEvictionState::Evicted | PodEvictionState::Canceled
            );
            let state = describe_interceptor(turn, is_final, now);
            self.wrapped(
                label,
                &format!(
                    "{}. {:widest$}  {state}",
                    index + 1,
                    plain_names::interceptor(&turn.name)
                ),
            );
            if let Some(details) = details(turn, has_failed, now).filter(|_| !is_final) {
                self.wrapped("", &format!("   {details}"));
            }
            let is_repeated = blocked.is_some_and(|blocked| {
                blocked.message.starts_with(&turn.message) || turn.name == IMPERATIVE_EVICTION
            });
            if !is_repeated {
                self.quote(&turn.message);
            }
        }
    }

    pub(crate) fn field(&mut self, label: &str, value: &str) {
        let label = if label.is_empty() {
            String::new()
        } else {
            format!("{label}:")
        };
        self.lines
            .push(format!("  {label:width$}{value}", width = INDENT - 2));
    }

    pub(crate) fn wrapped(&mut self, label: &str, value: &str) {
        self.lines(label, value, QUOTE);
    }

    /// Writes a field, and wraps its value if necessary. `prefix` begins every line but the first.
    fn lines(&mut self, label: &str, value: &str, prefix: &str) {
        let columns = self.columns.saturating_sub(INDENT);
        let clean = printable(value);
        if clean.chars().count() <= columns {
            // The text fits, so skip `wrap`, which would collapse the spaces that align it.
            self.field(label, &clean);
            return;
        }
        let mut lines = wrap(value, columns.saturating_sub(prefix.len())).into_iter();
        self.field(label, &lines.next().unwrap_or_default());
        for line in lines {
            self.field("", &format!("{prefix}{line}"));
        }
    }

    pub(crate) fn quote(&mut self, value: &str) {
        for line in wrap(value, self.columns.saturating_sub(INDENT + QUOTE.len())) {
            self.field("", &format!("{QUOTE}{line}"));
        }
    }

    pub(crate) fn advice(&mut self, all: &[Advice]) {
        for (index, advice) in all.iter().enumerate() {
            self.lines(if index == 0 { "To do" } else { "" }, &advice.text, "");
            if let Some(command) = &advice.command {
                self.command(command);
            }
        }
    }

    fn command(&mut self, command: &str) {
        self.field("", &format!("  {}", printable(command)));
    }
}

#[cfg(test)]
mod tests;
