//! Explains why a pod gets no surge. The bridge starts no surge for such a pod, so no interceptor's message gives the reason.

use drydock_client::reason::Reason;
use drydock_machinery::interceptors::Declarations;
use serde_json::json;

use super::steps::{Advice, says, with_undo};
use super::{Explanation, Facts};
use crate::surge::{self, Consent, DEPLOYMENT_INTERCEPTOR, Method, SURGE_ANNOTATION, Skip};
use crate::workloads::owner;
use crate::{budgets, pod_fields, shell};

/// What the pod's Deployment or Rollout allows. `None` if it has none, or if no surge is wanted.
fn method(facts: &Facts<'_>) -> Option<Result<Method, Skip>> {
    if facts.surroundings.is_surge_off {
        return None;
    }
    let pod = facts.pod.filter(|pod| !surge::is_marked(&pod.metadata))?;
    let workload = facts.surroundings.workloads.of(pod);
    let workload = workload.filter(|one| surge::opt_in(&one.metadata) != Ok(Some(false)))?;
    let deployment = workload.deployment.as_ref()?;
    let is_named = Declarations::of_pod(&json!({"metadata": pod.metadata})).names(DEPLOYMENT_INTERCEPTOR);
    let mut lasting = workload.lasting_facts(&deployment.template, is_named, &facts.surroundings.claims);
    lasting.closed_budget = surge::closed_budget(budgets::of_pod(pod, facts.budgets));
    let has_opted_in = is_named || surge::opt_in(&workload.metadata) == Ok(Some(true));
    let consent = if has_opted_in {
        Consent::Explicit
    } else {
        Consent::Implied
    };
    Some(surge::method(consent, deployment, &lasting))
}

pub(super) fn allows_surge(facts: &Facts<'_>) -> bool {
    facts.pod.is_some_and(pod_fields::is_ready) && matches!(method(facts), Some(Ok(Method::Surge)))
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
        Skip::SecondWriter(..) => opt_in(facts, &skip).unwrap_or_default(),
        // The blocker's message already explains the PDB.
        Skip::ClosedBudget(_) => Vec::new(),
        _ if !is_unexplained => Vec::new(),
        // With a volume, another strategy would not suffice.
        Skip::Recreate if pod.spec.as_ref().and_then(surge::shared_volume).is_none() => vec![says(format!(
            "Drydock does not start a replacement before the eviction: {skip}. If two instances may run at once, \
             change the strategy to RollingUpdate."
        ))],
        _ => vec![says(format!(
            "Drydock does not start a replacement before the eviction: {skip}."
        ))],
    }
}

fn opt_in(facts: &Facts<'_>, skip: &Skip) -> Option<Vec<Advice>> {
    let pod = facts.pod?;
    let workload = facts.surroundings.workloads.of(pod)?;
    let text = "A second writer can corrupt the data. Only if two instances may write to the volume at once, opt in to surges";
    let [name, namespace] = [workload.name.as_str(), pod_fields::namespace(pod)].map(shell::quoted);
    let annotate = format!("kubectl annotate {name} -n {namespace}");
    let mut advice = vec![says(format!(
        "Drydock does not start a replacement before the eviction (a surge): {skip}."
    ))];
    advice.extend(match owner(&workload.metadata) {
        Some(owner) => vec![says(format!("{text} through {owner}.")).risky()],
        None => with_undo(
            format!("{text}:"),
            format!("{annotate} --overwrite {SURGE_ANNOTATION}=true"),
            format!("{annotate} {SURGE_ANNOTATION}-"),
        ),
    });
    Some(advice)
}
