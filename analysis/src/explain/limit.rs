//! Tells the user when the wait for an EvictionRequest's active interceptor ends: at the interceptor's own timeout, at a
//! requester's deadline, or after a missed heartbeat, whichever comes first.

use drydock_client::evictionrequest::{DEPLOYMENT_INTERCEPTOR, HPA_INTERCEPTOR};
use drydock_client::reason::Reason;
use drydock_drain::node_drain::deadlines;
use drydock_drain::phrases::announced_end;
use drydock_drain::surge::TIMEOUT_ANNOTATION;
use drydock_drain::text::plain_names;
use drydock_drain::text::times::until;
use jiff::Timestamp;

use super::steps::{Advice, text_only};
use super::{Explanation, Facts, InterceptorPhase, hooks};

const BLOCKS: &str = "The active step has onFailure: Block, so the pod stays until the step succeeds, even beyond a drainer's \
    deadline. Only a spot notice, a shutdown or a person's decision, such as a change of onFailure, ends that wait.";

pub(super) fn advice(facts: &Facts<'_>, explanation: &Explanation) -> Option<Advice> {
    limit(facts, explanation).map(|(_, text)| text_only(text))
}

pub(super) fn end(facts: &Facts<'_>, explanation: &Explanation) -> Option<Timestamp> {
    limit(facts, explanation)?.0
}

/// When the wait for the active interceptor is expected to end, if that is known, and a sentence that says so.
fn limit(facts: &Facts<'_>, explanation: &Explanation) -> Option<(Option<Timestamp>, String)> {
    let request = facts.request?;
    let turn = explanation
        .turns
        .iter()
        .find(|turn| turn.state == InterceptorPhase::Active)?;
    let reason = explanation
        .blocked
        .as_ref()
        .and_then(|one| Reason::parse(&one.reason));
    let (deadline, left) = (deadlines::of_interceptor(request, &turn.name), |at| {
        until(at, facts.now)
    });
    // A built-in interceptor keeps sending heartbeats until its own timeout. So ignore its heartbeat deadline, unless the blocker
    // is `InterceptorSilent`.
    let is_built_in =
        plain_names::built_in(&turn.name).is_some() && reason != Some(Reason::InterceptorSilent);
    if deadline.is_none() && request.is_blocking(&turn.name) {
        return Some((None, BLOCKS.to_owned()));
    }
    if !is_built_in && !turn.is_hook {
        let next = left(turn.deadline?)?;
        return Some(if turn.deadline == deadline {
            (
                deadline,
                format!("The active step is skipped in {next}, at a requester's deadline."),
            )
        } else {
            let is_known = !facts.related.lacks_heartbeat_policies;
            let end = turn
                .deadline
                .filter(|_| is_known && reason == Some(Reason::InterceptorSilent));
            let unless = if is_known {
                ""
            } else {
                ", unless its EvictionInterceptor says otherwise"
            };
            (
                end,
                format!("Without a heartbeat from the interceptor, its step is skipped in {next}{unless}."),
            )
        });
    }
    let is_surge = [DEPLOYMENT_INTERCEPTOR, HPA_INTERCEPTOR].contains(&turn.name.as_str());
    let deadline = if is_surge {
        deadlines::surge_deadline(request)
    } else {
        deadline
    };
    let own = if turn.is_hook {
        // Use the hook's expected finish as the end of the wait only if the eviction then continues. If the hook retries,
        // the pod stays after the timeout. If the pod is still queued for the hook (`HookSlot`), the hook's action may have to
        // run first.
        let continues = hooks::active(facts).is_some_and(|hook| !hook.spec.retries_on_failure());
        turn.expected_finish
            .filter(|_| continues && reason != Some(Reason::HookSlot))
    } else {
        announced_end(&turn.message)
    };
    let own = own.filter(|own| deadline.is_none_or(|deadline| *own < deadline));
    let text = match (own, deadline.and_then(left)) {
        (Some(own), _) => format!("The active step times out in {}.", left(own)?),
        (None, Some(next)) => {
            format!("A requester's deadline ends the active step in {next} at the latest.")
        }
        (None, None) if is_surge => {
            format!("The annotation {TIMEOUT_ANNOTATION} limits the wait for the replacement.")
        }
        (None, None) => return None,
    };
    Some((own.or(deadline), text))
}
