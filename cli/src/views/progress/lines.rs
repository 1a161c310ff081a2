//! A drain's progress as plain lines, for logs and pipes. The lines report changes, so there are none while nothing changes.
//!
//! An interceptor is a step that runs before a pod's eviction, such as an EvictionHook.

use std::collections::BTreeMap;

use drydock_client::evictionhook::hook_name;
use drydock_client::evictionrequest::IMPERATIVE_EVICTION;
use drydock_client::nodemaintenance::Stage;
use drydock_drain::phrases;
use drydock_drain::text::plain_names;

use super::{ActiveInterceptor, DrainBlocker, DrainSnapshot, NodeProgress, is_routine};
use crate::output::counted;
use crate::terminal::printable;

/// The lines that describe what changed between two snapshots. Without `before`, they describe all of `after`.
pub(crate) fn changes(before: Option<&DrainSnapshot>, after: &DrainSnapshot) -> Vec<String> {
    let mut lines = Vec::new();
    if before.is_none_or(|before| before.stage != after.stage) {
        lines.push(format!("{}: stage {}", after.maintenance, after.stage));
    }
    lines.extend(nodes(before, after));
    let key = |blocker: &DrainBlocker| (blocker.node.clone(), blocker.pod.clone(), blocker.reason.clone());
    let blockers_before: Vec<_> = before
        .iter()
        .flat_map(|before| &before.blockers)
        .map(key)
        .collect();
    let blockers_after: Vec<_> = after.blockers.iter().map(key).collect();
    for blocker in &after.blockers {
        if !blockers_before.contains(&key(blocker)) {
            let what = if blocker.pod.is_empty() {
                &after.maintenance
            } else {
                &blocker.pod
            };
            let blocked = if is_routine(&blocker.reason) {
                ""
            } else {
                "blocked: "
            };
            let line = format!(
                "{what}: {blocked}{}: {}",
                blocker.reason,
                without_printed_prefix(before, blocker)
            );
            lines.push(printable(line.trim_end_matches([':', ' '])));
        }
    }
    for (_, pod, reason) in blockers_before {
        if !blockers_after
            .iter()
            .any(|(_, blocker, why)| *blocker == pod && *why == reason)
        {
            let what = if pod.is_empty() {
                after.maintenance.clone()
            } else {
                pod
            };
            let state = if is_routine(&reason) { "waiting" } else { "blocked" };
            lines.push(format!("{what}: no longer {state}: {reason}"));
        }
    }
    lines.extend(interceptors(before, after));
    let is_draining = after.stage == Stage::Drain;
    if is_draining && after.is_drained && before.is_none_or(|before| !before.is_drained) {
        lines.push(
            format!("{}: drained. {}", after.maintenance, after.outcome)
                .trim_end()
                .to_owned(),
        );
    }
    let known = before.map_or_default(|before| before.hints(usize::MAX));
    lines.extend(
        after
            .hints(usize::MAX)
            .into_iter()
            .filter(|line| !known.contains(line)),
    );
    lines
}

/// The blocker's message, without the leading sentences that were already printed. Those are the sentences that the pod's
/// interceptor reported in `before`.
fn without_printed_prefix<'a>(before: Option<&DrainSnapshot>, blocker: &'a DrainBlocker) -> &'a str {
    let known = before.iter().flat_map(|before| &before.intercepted);
    known
        .filter(|one| one.held.pod == blocker.pod && one.held.message.ends_with('.'))
        .find_map(|one| blocker.message.strip_prefix(&one.held.message))
        .map_or(blocker.message.as_str(), str::trim_start)
}

fn nodes(before: Option<&DrainSnapshot>, after: &DrainSnapshot) -> Vec<String> {
    let mut lines = Vec::new();
    let nodes: BTreeMap<&str, _> = before
        .iter()
        .flat_map(|before| &before.nodes)
        .map(|node| (node.name.as_str(), node))
        .collect();
    for node in &after.nodes {
        let known = nodes.get(node.name.as_str());
        let key = |one: &NodeProgress| (one.left, one.terminating, one.is_cordoned);
        if known.is_none_or(|known| key(known) != key(node)) {
            lines.push(pods_left_line(after, node));
        }
        if let Some(wait) = wait_without_pods(node)
            && known.and_then(|known| wait_without_pods(known)) != Some(wait)
        {
            lines.push(printable(&format!("{}: {wait}", node.name)));
        }
    }
    lines
}

/// What a node with no pods left still waits for, such as load balancers.
pub(crate) fn wait_without_pods(node: &NodeProgress) -> Option<&str> {
    (node.left == 0 && phrases::is_node_wait(&node.message)).then_some(&node.message)
}

fn pods_left_line(snapshot: &DrainSnapshot, node: &NodeProgress) -> String {
    let state = match (node.left, node.is_cordoned) {
        (0, true) if snapshot.staying.iter().any(|own| own.node == node.name) => "no pods left to evict",
        (0, true) if snapshot.stage == Stage::Drain => "no pods left",
        (_, true) => "cordoned",
        (_, false) => snapshot.returned(node).unwrap_or("not cordoned"),
    };
    match (node.left, node.terminating) {
        (0, _) => format!("{}: {state}", node.name),
        (left, 0) => format!("{}: {state}, {} left", node.name, counted(left, "pod")),
        (left, terminating) => format!(
            "{}: {state}, {} left, {terminating} terminating",
            node.name,
            counted(left, "pod")
        ),
    }
}

fn interceptors(before: Option<&DrainSnapshot>, after: &DrainSnapshot) -> Vec<String> {
    let mut lines = Vec::new();
    let waiting = || {
        after
            .intercepted
            .iter()
            .map(|one| &one.held)
            .chain(&after.blockers)
    };
    // Print a line when a pod stops waiting for an interceptor. Otherwise the pod's last line would blame the interceptor for the
    // whole termination grace period.
    for known in before.iter().flat_map(|before| &before.intercepted) {
        if waiting().all(|blocker| blocker.pod != known.held.pod) {
            let what = match known.held.reason.as_str() {
                // Name no interceptor: this step is the eviction itself, which the controller had postponed.
                IMPERATIVE_EVICTION => String::new(),
                name => format!(" for {}", plain_names::interceptor(name)),
            };
            lines.push(printable(&format!("{}: no longer waiting{what}", known.held.pod)));
        }
    }
    for one in &after.intercepted {
        let mut known = before.iter().flat_map(|before| &before.intercepted);
        if !known.any(|known| known.held == one.held) {
            lines.push(printable(&wait_line(
                one,
                without_printed_prefix(before, &one.held),
            )));
        }
    }
    lines
}

/// The pod, and what it waits for. `message` is the interceptor's message, or the part of it that is news.
pub(crate) fn wait_line(
    ActiveInterceptor {
        held,
        expected_finish,
    }: &ActiveInterceptor,
    message: &str,
) -> String {
    let timeout = expected_finish.filter(|_| hook_name(&held.reason).is_some());
    let until = timeout.map_or_default(|at| format!(", timeout at {at}"));
    let name = plain_names::interceptor(&held.reason);
    let wait = match plain_names::built_in(&held.reason) {
        _ if message.is_empty() => format!("waiting for {name}{until}"),
        // Print only the message: a built-in interceptor's message already says what the pod waits for.
        Some(_) => message.to_owned(),
        None => format!("{name}{until}: {message}"),
    };
    format!("{}: {wait}", held.pod)
}
