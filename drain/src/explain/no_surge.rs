//! Explains why a pod gets no surge, that is, why Drydock does not start its replacement before the eviction.
//!
//! Normally the surge's interceptor gives the reason in its message. But the pod may have no EvictionRequest, or one that does
//! not list that interceptor.

use drydock_client::reason::Reason;

use super::steps::{Advice, text_only, with_undo};
use super::{Explanation, Facts};
use crate::surge::{
    self, ALWAYS, DEPLOYMENT_INTERCEPTOR, NoSurgeReason, SURGE_ANNOTATION, SurgeMethod, SurgeOptIn,
};
use crate::workloads::owner;
use crate::{budgets, pod_fields, role, shell};

/// The surge method that the pod's Deployment or Argo Rollout allows, or why it allows none. `None` if the pod is no replica of
/// such a workload, the workload has opted out, a surge has already detached the pod from its ReplicaSet, or surges are known to
/// be turned off.
fn method(facts: &Facts<'_>) -> Option<Result<SurgeMethod, NoSurgeReason>> {
    if facts.related.is_surge_off {
        return None;
    }
    let pod = facts.pod.filter(|pod| {
        !surge::has_detachment_metadata(&pod.metadata) && !role::is_worker_of_workload(&pod.metadata)
    })?;
    let workload = facts.related.workloads.of(pod);
    let workload = workload.filter(|one| surge::opt_in(&one.metadata) != Ok(Some(false)))?;
    let deployment = workload.deployment.as_ref()?;
    let mut lasting = workload.configured_facts(&deployment.template, &facts.related.claims);
    lasting.never_allowing_budget = surge::never_allowing_budget(budgets::of_pod(pod, facts.budgets));
    let own = Some((pod_fields::namespace(pod), workload.name.clone()));
    let mut unfinished = facts
        .related
        .neighbours
        .iter()
        .filter(|other| !pod_fields::is_terminal(other));
    lasting.is_coordinator |= unfinished.any(|other| role::coordinator_of(&other.metadata) == own);
    let consent = if surge::lifts_guards(&workload.metadata) {
        SurgeOptIn::Always
    } else {
        SurgeOptIn::Implied
    };
    Some(surge::method(consent, deployment, &lasting))
}

pub(super) fn allows_surge(facts: &Facts<'_>) -> bool {
    facts.pod.is_some_and(pod_fields::is_ready) && matches!(method(facts), Some(Ok(SurgeMethod::Surge)))
}

pub(super) fn advice(facts: &Facts<'_>, explanation: &Explanation) -> Vec<Advice> {
    let (Some(pod), Some(Err(skip))) = (facts.pod, method(facts)) else {
        return Vec::new();
    };
    let mut blocked = explanation.blocked.iter();
    let has_message = explanation
        .turns
        .iter()
        .any(|turn| turn.name == DEPLOYMENT_INTERCEPTOR);
    let is_unexplained = !has_message && blocked.any(|one| one.reason == Reason::Budget.as_str());
    match skip {
        NoSurgeReason::SecondWriter(..) => second_writer_advice(facts, &skip).unwrap_or_default(),
        // Add nothing: the blocker's message already explains the PDB.
        NoSurgeReason::BudgetNeverAllows(_) => Vec::new(),
        _ if !is_unexplained => Vec::new(),
        // Do not suggest `RollingUpdate` if the replacement would share a volume with the pod. That volume may still prevent
        // the surge.
        NoSurgeReason::Recreate if pod.spec.as_ref().and_then(surge::shared_volume).is_none() => {
            vec![text_only(format!(
                "Drydock does not start a replacement before the eviction: {skip}. If two instances may run at once, \
             change the strategy to RollingUpdate."
            ))]
        }
        _ => vec![text_only(format!(
            "Drydock does not start a replacement before the eviction: {skip}."
        ))],
    }
}

fn second_writer_advice(facts: &Facts<'_>, skip: &NoSurgeReason) -> Option<Vec<Advice>> {
    let pod = facts.pod?;
    let workload = facts.related.workloads.of(pod)?;
    let text = "A second writer can corrupt the data. Only if two instances may write to the volume at once, lift that guard";
    let [name, namespace] = [workload.name.as_str(), pod_fields::namespace(pod)].map(shell::quoted);
    let annotate = format!("kubectl annotate {name} -n {namespace}");
    let mut advice = vec![text_only(format!(
        "Drydock does not start a replacement before the eviction (a surge): {skip}."
    ))];
    advice.extend(match owner(&workload.metadata) {
        Some(owner) => vec![text_only(format!("{text} through {owner}.")).risky()],
        None => with_undo(
            format!("{text}:"),
            format!("{annotate} --overwrite {SURGE_ANNOTATION}={ALWAYS}"),
            format!("{annotate} {SURGE_ANNOTATION}-"),
        ),
    });
    Some(advice)
}
