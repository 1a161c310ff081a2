//! How the drain plans of a pod's node treat the pod: whether it is evicted, and after which other pods.

use drydock_client::nodemaintenance::{MAX_BLOCKERS, NodeMaintenance, NodeMaintenanceSpec, PodType, Stage};
use drydock_client::reason::Reason;
use drydock_drain::hooks::{ExpressionBudget, wait_hooks};
use drydock_drain::interceptors::{self, DeclaredInterceptors, ProtectionLift, Rules};
use drydock_drain::maintenance::agent;
use drydock_drain::plan::{self, CompletionWait, DrainRules, Exemption, PodTreatment, Protection};
use drydock_drain::pods::own_pods::PART_OF;
use drydock_drain::pods::start::PodStart;
use drydock_drain::pods::{self, PodProfile, pod_fields};
use drydock_machinery::names::AllowedNames;
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

use super::Facts;
use super::steps::LONG_WAIT;
use crate::checks::Check;

/// Why a drain does not wait for the pod, as a `Check` and a sentence; `None` if the drain does wait. `has_agent` says whether
/// this is a static pod that Drydock's node agent stops.
///
/// This assumes that the controller runs without `--static-pods=required`, which makes a drain wait for other static pods too.
pub(crate) fn why_it_stays(
    pod: &Pod,
    treatment: PodTreatment,
    has_agent: bool,
) -> Option<(Check, &'static str)> {
    if pods::is_static(&pod.metadata) && !has_agent {
        return Some((
            Check::StaticPod,
            "Static pods stay on the node: only the node's kubelet can stop them.",
        ));
    }
    let PodTreatment::Stay(exemption) = treatment else {
        return None;
    };
    Some(match exemption {
        Exemption::Finished => (
            Check::Finished,
            "The drain does not evict pods that have finished.",
        ),
        Exemption::NotSelected => (
            Check::NotSelected,
            "The drain does not evict pods that its pod selector does not match.",
        ),
        Exemption::Skipped | Exemption::NoEntry => (
            Check::NotSelected,
            "The drain does not evict pods that the drain plan leaves out.",
        ),
        Exemption::Ignored if has_agent => (Check::StaticPod, "The drain ignores static pods."),
        Exemption::Ignored => (Check::DaemonSetPod, "The drain ignores pods of DaemonSets."),
        Exemption::EmptyDir => (
            Check::DaemonSetPod,
            "The drain leaves DaemonSet pods running whose emptyDir data would be lost.",
        ),
        Exemption::Tolerant => (
            Check::DaemonSetPod,
            "The drain does not evict DaemonSet pods that tolerate the drain taint.",
        ),
    })
}

/// Why the drains of the pod's node do not wait for the pod, as a check's name and a sentence; `None` if any of them waits. If no
/// NodeMaintenance drains the node, this assumes a NodeMaintenance with default options.
pub(super) fn stays(facts: &Facts<'_>) -> Option<(&'static str, &'static str)> {
    let pod = facts.pod?;
    let has_agent = agent::stops(pod, facts.node, &facts.related.on_nodes)
        && !facts.request.is_some_and(agent::has_missed_request);
    let has_gate = facts
        .node
        .is_some_and(drydock_drain::maintenance::node_record::uses_gate);
    let under = |rules: DrainRules| {
        let rules = rules.with_gate(has_gate);
        let (check, message) = why_it_stays(pod, rules.treat(&PodProfile::of(pod)), has_agent)?;
        Some((check.as_str(), message))
    };
    let each = facts.draining().map(|one| under(DrainRules::of_maintenance(one)));
    each.reduce(Option::and)
        .unwrap_or_else(|| under(DrainRules::of(&NodeMaintenanceSpec::default())))
}

/// The NodeMaintenances that refuse to evict the pod because it or its data would be lost, once for each option that protects
/// the pod. The pod's owner can lift that protection with a hook or an interceptor, but this function does not check for that.
pub(super) fn protections<'a>(facts: &'a Facts<'_>) -> Vec<(&'a NodeMaintenance, Protection)> {
    let Some(profile) = facts.pod.map(PodProfile::of) else {
        return Vec::new();
    };
    let drains: Vec<_> = facts
        .draining()
        .map(|one| (DrainRules::of_maintenance(one), one))
        .collect();
    let mut all = Vec::new();
    for ((rules, one), _) in plan::protectors(&profile, drains.iter().map(|drain| (&drain.0, drain))) {
        all.extend(rules.protections(&profile).map(|protection| (*one, protection)));
    }
    all
}

/// The reason and the message for a protected pod that its maintenance has no room to report.
pub(super) fn unreported_protection(facts: &Facts<'_>) -> Option<(Reason, String)> {
    let is_full = |one: &NodeMaintenance| {
        one.status
            .iter()
            .any(|status| status.blockers.len() >= MAX_BLOCKERS)
    };
    let (maintenance, protection) = protections(facts).into_iter().find(|(one, _)| is_full(one))?;
    let (pod, related) = (facts.pod?, facts.related);
    let namespace = pod.metadata.namespace.as_ref();
    let hooks = related
        .hooks
        .iter()
        .filter(|hook| hook.metadata.namespace.as_ref() == namespace);
    let DeclaredInterceptors { lift, .. } = interceptors::of_pod(
        (&json!(pod), PodStart::of(pod)),
        (
            &Rules::new(&related.rules),
            &Vec::from_iter(0..related.rules.len()),
        ),
        &Vec::from_iter(hooks),
        related
            .namespaces
            .iter()
            .find(|one| one.metadata.name.as_ref() == namespace),
        &[],
        &AllowedNames::default(),
    );
    let message = protection.describe(&maintenance.spec, &PodProfile::of(pod), &lift);
    (lift != ProtectionLift::Lifted).then_some((protection.reason(), message))
}

/// Another pod on the same node, as `NAMESPACE/NAME`, that a NodeMaintenance refuses to evict. No eviction starts there meanwhile.
pub(super) fn protected_neighbour(facts: &Facts<'_>) -> Option<String> {
    let node = pod_fields::node(facts.pod?);
    let statuses = facts.draining().filter_map(|one| one.status.as_ref());
    let blocker = statuses.flat_map(|status| &status.blockers).find(|one| {
        one.node == node
            && matches!(
                Reason::parse(&one.reason),
                Some(Reason::UnmanagedPod | Reason::EmptyDirPod)
            )
    })?;
    Some(format!("{}/{}", blocker.namespace, blocker.pod))
}

/// Why and until when the drains of the pod's node wait for the pod to finish its work. `None` if they do not, or that wait has
/// expired.
pub(super) fn wait(facts: &Facts<'_>) -> Option<CompletionWait> {
    let started = |one: &NodeMaintenance| {
        let mut stages = one.status.as_ref()?.stage_statuses.iter();
        let start = stages
            .find(|stage| stage.name == Stage::Drain)?
            .start_timestamp
            .as_ref()?;
        Some((DrainRules::of_maintenance(one), start.0))
    };
    let drains: Vec<_> = facts.draining().filter_map(started).collect();
    let wait = plan::wait(
        &wait_hooks::profile(facts.pod?, &facts.related.hooks, &ExpressionBudget::default()),
        drains.iter().map(|(rules, start)| (rules, *start)),
    );
    wait.filter(|wait| wait.until().is_none_or(|until| facts.now < until))
}

/// Looks for a possible deadlock that `entryTimeoutSeconds` would end: only PDBs block the drain, while other pods wait in a
/// later entry of the drain plan. Returns one of those other pods.
pub(super) fn pod_in_possible_deadlock<'a>(
    facts: &Facts<'a>,
    maintenance: &NodeMaintenance,
) -> Option<&'a Pod> {
    let blockers = maintenance.status.as_ref()?.blockers.iter();
    let mut blockers = blockers
        .filter(|one| one.reason != Reason::OwnPod.as_str())
        .peekable();
    blockers.peek()?;
    let rules = DrainRules::of_maintenance(maintenance);
    if rules.entry_timeout_seconds().is_some() || !blockers.all(|one| Reason::is_by_budget(&one.reason)) {
        return None;
    }
    let entry = |pod: &Pod| match rules.treat(&PodProfile::of(pod)) {
        PodTreatment::Evict(entry) if pods::pod_type(&pod.metadata) == PodType::Default => Some(entry),
        _ => None,
    };
    let own = entry(facts.pod?)?;
    if facts
        .request
        .is_none_or(drydock_client::evictionrequest::EvictionRequest::is_finished)
    {
        // This pod has no active EvictionRequest, so it may be the one that waits in a later entry. Report it only if no blocker
        // is recent: the pods of the blocking PDBs may just be starting, and this function does not check that.
        let mut blockers = maintenance.status.iter().flat_map(|status| &status.blockers);
        let is_new = blockers.any(|one| {
            one.since
                .iter()
                .any(|since| facts.now.duration_since(since.0) < LONG_WAIT)
        });
        return facts.pod.filter(|_| own > 0 && !is_new);
    }
    facts.related.on_nodes.iter().find(|other| {
        entry(other) > Some(own) && !is_drydock(other) && !stays_as_drydock_pod(maintenance, other)
    })
}

/// Whether the pod has the label of Drydock's components.
pub(crate) fn is_drydock(pod: &Pod) -> bool {
    pod_fields::label(pod, PART_OF.0) == Some(PART_OF.1)
}

fn stays_as_drydock_pod(maintenance: &NodeMaintenance, pod: &Pod) -> bool {
    let mut blockers = maintenance.status.iter().flat_map(|status| &status.blockers);
    blockers.any(|one| {
        one.reason == Reason::OwnPod.as_str()
            && one.namespace == pod_fields::namespace(pod)
            && one.pod == pod_fields::name(pod)
    })
}
