//! Advice for a pod whose workload could be surged, but has not opted in, or has opted in too late for this eviction.
//!
//! The interceptors of an EvictionRequest (a *request*) are fixed when it is created, so an opt-in needs a new request.

use drydock_client::evictionhook::hook_name;
use drydock_client::reason::Reason;
use drydock_drain::surge::{DEPLOYMENT_INTERCEPTOR, NoSurgeReason};
use drydock_drain::text::shell;

use super::steps::{Advice, text_only, with_command};
use super::{Explanation, Facts, PodEvictionState};
use crate::workloads::{WorkloadSummary, owner};

/// The advice for a workload that has not opted in. `objection` says why it should not, as a clause.
pub(super) fn missing(
    facts: &Facts<'_>,
    explanation: &Explanation,
    workload: &WorkloadSummary,
    skip: &NoSurgeReason,
    objection: Option<&str>,
) -> Vec<Advice> {
    let cause = format!("Drydock does not start a replacement before the eviction: {skip}.");
    if let Some(why) = objection {
        return vec![text_only(format!("{cause} No opt-in is proposed, since {why}."))];
    }
    let lead = format!("{cause} If two instances may run at once,");
    let entry = workload.opt_in_entry().filter(|_| workload.is_managed());
    let mut advice = vec![match (entry, workload.opt_in_command()) {
        (Some(entry), _) => text_only(format!(
            "{lead} add {entry} to surge.workloads in the values of Drydock's chart."
        )),
        (None, Some(command)) => with_command(format!("{lead} opt in. No pod restarts:"), command),
        (None, None) => return vec![text_only(cause)],
    }];
    advice.extend(after_annotation(facts, explanation));
    advice
}

/// The steps that follow the advice to annotate the workload.
pub(super) fn after_annotation(facts: &Facts<'_>, explanation: &Explanation) -> Vec<Advice> {
    new_request(facts, explanation, "That does not affect this eviction, so next")
}

/// The advice for a workload that has opted in since its pod's request was created.
pub(super) fn late(facts: &Facts<'_>, explanation: &Explanation) -> Vec<Advice> {
    let lead = "The workload gets a replacement first in later evictions, but this one was requested without that. So";
    new_request(facts, explanation, lead)
}

/// The steps that replace the pod's request, if a PDB blocks the pod and a new request would get the surge that this one lacks.
/// Any other request ends by itself.
fn new_request(facts: &Facts<'_>, explanation: &Explanation, lead: &str) -> Vec<Advice> {
    let Explanation { namespace, node, .. } = explanation;
    let Some(name) = explanation
        .request
        .as_ref()
        .filter(|_| lacks_surge(facts, explanation))
    else {
        return Vec::new();
    };
    if let [maintenance] = facts.draining().collect::<Vec<_>>()[..]
        && owner(&maintenance.metadata).is_none()
        && maintenance
            .status
            .as_ref()
            .and_then(|status| status.selected_nodes)
            == Some(1)
    {
        let maintenance = shell::quoted(maintenance.metadata.name.as_deref().unwrap_or_default());
        return vec![
            with_command(
                format!("{lead} cancel the drain:"),
                format!("kubectl drydock cancel nodemaintenance/{maintenance} --wait"),
            ),
            with_command(
                "And drain again, with the same options as before:",
                format!("kubectl drydock drain {}", shell::quoted(node)),
            ),
        ];
    }
    // Do not cancel a drain that has other nodes, which would return to service, or that a rollout or a tool manages.
    let request = shell::object("evictionrequests.coordination.k8s.io", name, namespace);
    vec![with_command(
        format!("{lead} cancel the pod's eviction. A drain that is running requests it again:"),
        format!("kubectl delete {request}"),
    )]
}

fn lacks_surge(facts: &Facts<'_>, explanation: &Explanation) -> bool {
    let is_blocked = explanation
        .blocked
        .as_ref()
        .is_some_and(|one| one.reason == Reason::Budget.as_str());
    // An interceptor of the application may have the role `controller`, and then takes the place of the surge.
    let rules_out_surge = |name: &str| {
        name == DEPLOYMENT_INTERCEPTOR
            || (drydock_drain::pods::is_application_interceptor(name) && hook_name(name).is_none())
    };
    let deadline = facts.request.and_then(|request| request.spec.deadline());
    is_blocked
        && explanation.state != PodEvictionState::Canceled
        && !explanation.cancellation_forbidden
        && deadline.is_none_or(|deadline| facts.now < deadline)
        && !explanation.turns.iter().any(|turn| rules_out_surge(&turn.name))
}
