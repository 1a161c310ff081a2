//! Explains why a pod gets no surge, that is, why Drydock does not start its replacement before the eviction.
//!
//! Normally the surge's interceptor gives the reason in its message. But the pod may have no EvictionRequest, or one that does
//! not list that interceptor.

use drydock_client::reason::Reason;
use drydock_drain::autoscalers::karpenter;
use drydock_drain::pods::pod_fields;
use drydock_drain::settings::Settings;
use drydock_drain::surge::{
    self, ALWAYS, Constraints, DEPLOYMENT_INTERCEPTOR, Deployment, NoSurgeReason, PodChoice, PodFacts,
    SURGE_ANNOTATION, SurgeMethod, SurgeMode, SurgeOptIn, Topology,
};
use drydock_drain::text::shell;
use drydock_drain::{budgets, role};
use k8s_openapi::api::core::v1::Pod;
use serde_json::json;

use super::steps::{Advice, text_only, with_undo};
use super::{Explanation, Facts, opt_in, scheduling};
use crate::surge_advice::{self, Evidence, SurgeChange};
use crate::workloads;
use crate::workloads::{WorkloadSummary, owner};

/// How the pod's Deployment or Argo Rollout has opted in to surges, or why it has not.
fn consent(
    facts: &Facts<'_>,
    pod: &Pod,
    workload: &WorkloadSummary,
) -> Option<Result<SurgeOptIn, NoSurgeReason>> {
    let related = facts.related;
    let mut namespaces = related.namespaces.iter().map(|one| &one.metadata);
    let namespace = namespaces.find(|one| one.name == pod.metadata.namespace);
    // The request is better evidence than the mode, which is a guess for a user who may not read the controller's Lease.
    let statuses = facts.request.iter().flat_map(|request| &request.status);
    let mut listed = statuses.flat_map(|status| &status.target_interceptors);
    let surging = Settings {
        surge: SurgeMode::All,
        ..Settings::default()
    };
    let is_listed = listed.any(|one| one.name == DEPLOYMENT_INTERCEPTOR);
    let settings = if is_listed { &surging } else { &related.settings };
    let is_named = surge::is_named_on(&json!({"metadata": pod.metadata}));
    let choice = PodChoice::new(&pod.metadata, is_named);
    workload.surge_opt_in(settings, choice, namespace)
}

/// A sentence that names the source of the workload's opt-in, or says that it is unknown.
pub(super) fn opt_in_source(facts: &Facts<'_>) -> Option<String> {
    let pod = facts
        .pod
        .filter(|pod| !role::is_worker_of_workload(&pod.metadata))?;
    // A request shows that the workload had opted in, but not how.
    let present = Facts {
        request: None,
        ..*facts
    };
    match consent(&present, pod, facts.related.workloads.of(pod)?)? {
        Ok(source) => Some(format!("Opted in by {source}.")),
        Err(NoSurgeReason::NotAnnotated(_)) if facts.related.settings.surge_workloads.is_none() => Some(
            "Not checked: whether the chart's surge.workloads opts the workload in. The controller's Lease cannot be read."
                .to_owned(),
        ),
        Err(_) => None,
    }
}

/// The inputs of the surge rules that do not change during a drain.
fn lasting_facts<'a>(
    facts: &Facts<'a>,
    pod: &Pod,
    workload: &WorkloadSummary,
    deployment: &'a Deployment,
) -> PodFacts<'a> {
    let mut lasting = workload.configured_facts(&deployment.template, &facts.related.claims);
    lasting.never_allowing_budget = surge::never_allowing_budget(budgets::of_pod(pod, facts.budgets));
    let own = Some((pod_fields::namespace(pod), workload.name.clone()));
    let mut unfinished = facts
        .related
        .neighbours
        .iter()
        .filter(|other| !pod_fields::is_terminal(other));
    lasting.is_coordinator |= unfinished.any(|other| workloads::coordinator_of(&other.metadata) == own);
    lasting
}

/// The surge method that the pod's Deployment or Argo Rollout allows, or why it allows none. A missing opt-in is the reason only
/// if an opt-in would bring a surge.
///
/// `None` if the pod is no replica of such a workload, the workload has opted out, a surge has already detached the pod from its
/// ReplicaSet, or surges are turned off.
fn method(facts: &Facts<'_>) -> Option<Result<SurgeMethod, NoSurgeReason>> {
    let pod = facts.pod.filter(|pod| {
        !surge::has_detachment_metadata(&pod.metadata) && !role::is_worker_of_workload(&pod.metadata)
    })?;
    let workload = facts.related.workloads.of(pod)?;
    let deployment = workload.deployment.as_ref()?;
    let lasting = lasting_facts(facts, pod, workload, deployment);
    match consent(facts, pod, workload)? {
        Ok(consent) => Some(surge::method(consent, deployment, &lasting)),
        Err(skip @ NoSurgeReason::NotAnnotated(_)) => {
            Some(surge::method(SurgeOptIn::Ordinary, deployment, &lasting).and(Err(skip)))
        }
        Err(_) => None,
    }
}

/// Why the opt-in and this change are not advised, as a clause.
fn why_not_advised(facts: &Facts<'_>, workload: &WorkloadSummary, change: SurgeChange) -> Option<String> {
    let evidence = obstacle(facts, workload, change).map_or(Evidence::Helps, Evidence::Objection);
    surge_advice::decide(workload, change, evidence).err()
}

/// What the live state shows in place of a trial: why a surge would do harm, or would not free the pod.
fn obstacle(facts: &Facts<'_>, workload: &WorkloadSummary, change: SurgeChange) -> Option<String> {
    let (pod, mut deployment) = (facts.pod?, workload.deployment.clone()?);
    if let Some(harm) = surge_advice::objection_of_pod(pod) {
        return Some(harm.to_owned());
    }
    deployment.is_recreated = false;
    let consent = if change == SurgeChange::LiftGuards {
        SurgeOptIn::Always
    } else {
        SurgeOptIn::Ordinary
    };
    let mut present = lasting_facts(facts, pod, workload, &deployment);
    let pdbs = budgets::of_pod(pod, facts.budgets);
    present.allows_second_writer |= !consent.is_guarded();
    present.is_needed_by_budget = pdbs
        .iter()
        .any(|one| surge::needs_every_replica(one, deployment.replicas, 0));
    present.is_in_pool = facts.node.and_then(karpenter::node_pool).is_some();
    present.has_schedulable_node = !scheduling::lacks_node(facts, pod);
    let constraints = pod
        .spec
        .as_ref()
        .map(Constraints::of)
        .filter(Constraints::depend_on_pods);
    present.obstacle = constraints.zip(facts.node).and_then(|(constraints, host)| {
        Topology::new(&constraints, &pod.metadata, &scheduling::layout(facts)).obstacle(host)
    });
    let is_short = pdbs
        .iter()
        .flat_map(|one| &one.status)
        .any(|status| status.current_healthy < status.desired_healthy);
    let why = match surge::method(consent, &deployment, &present) {
        Err(skip) => return Some(skip.to_string()),
        Ok(SurgeMethod::EvictFirst(obstacle)) => return Some(obstacle.to_string()),
        _ if let Some(quota) = pod
            .metadata
            .uid
            .as_ref()
            .and_then(|uid| facts.related.full_quotas.get(uid)) =>
        {
            return Some(format!("the ResourceQuota {quota} allows no further pod"));
        }
        _ if scheduling::pending_sibling(facts).is_some() => {
            "the scheduler finds no node for another pod of the workload"
        }
        _ if pdbs.len() > 1 || is_short => "one extra pod would not make Kubernetes allow the eviction",
        _ => return None,
    };
    Some(why.to_owned())
}

/// Whether the pod is surged once it is ready.
pub(super) fn is_surgeable(facts: &Facts<'_>) -> bool {
    matches!(method(facts), Some(Ok(SurgeMethod::Surge)))
}

pub(super) fn allows_surge(facts: &Facts<'_>) -> bool {
    facts.pod.is_some_and(pod_fields::is_ready) && is_surgeable(facts)
}

pub(super) fn advice(facts: &Facts<'_>, explanation: &Explanation) -> Vec<Advice> {
    if allows_surge(facts) {
        return opt_in::late(facts, explanation);
    }
    let (Some(pod), Some(Err(skip))) = (facts.pod, method(facts)) else {
        return Vec::new();
    };
    let mut blocked = explanation.blocked.iter();
    let has_message = explanation
        .turns
        .iter()
        .any(|turn| turn.name == DEPLOYMENT_INTERCEPTOR);
    let is_unexplained = !has_message && blocked.any(|one| one.reason == Reason::Budget.as_str());
    match (&skip, facts.related.workloads.of(pod)) {
        // An unready pod is not surged, so an opt-in would not free it.
        (NoSurgeReason::NotAnnotated(_), Some(workload)) if pod_fields::is_ready(pod) => {
            let objection = why_not_advised(facts, workload, SurgeChange::OnlyOptIn);
            opt_in::missing(facts, explanation, workload, &skip, objection.as_deref())
        }
        (NoSurgeReason::SecondWriter(_), Some(workload))
            if why_not_advised(facts, workload, SurgeChange::LiftGuards).is_none() =>
        {
            second_writer_advice(facts, explanation, &skip).unwrap_or_default()
        }
        // Add nothing: the blocker's message already explains the PDB.
        (NoSurgeReason::BudgetNeverAllows(_), _) => Vec::new(),
        _ if !is_unexplained => Vec::new(),
        // Do not suggest `RollingUpdate` if the replacement would share a volume with the pod. That volume may still prevent
        // the surge.
        (NoSurgeReason::Recreate, Some(workload))
            if pod.spec.as_ref().and_then(surge::shared_volume).is_none()
                && why_not_advised(facts, workload, SurgeChange::RollingUpdate).is_none() =>
        {
            let and_opt_in = match consent(facts, pod, workload) {
                Some(Ok(_)) => "",
                _ => ", and opt in to surges",
            };
            vec![text_only(format!(
                "Drydock does not start a replacement before the eviction: {skip}. If two instances may run at once, \
             change the strategy to RollingUpdate{and_opt_in}."
            ))]
        }
        _ => vec![text_only(format!(
            "Drydock does not start a replacement before the eviction: {skip}."
        ))],
    }
}

fn second_writer_advice(
    facts: &Facts<'_>,
    explanation: &Explanation,
    skip: &NoSurgeReason,
) -> Option<Vec<Advice>> {
    let pod = facts.pod?;
    let workload = facts.related.workloads.of(pod)?;
    let text = "A second writer can corrupt the data. Only if two instances may write to the volume at once, lift that guard";
    let [name, namespace] = [workload.name.as_str(), pod_fields::namespace(pod)].map(shell::quoted);
    let annotate = format!("kubectl annotate {name} -n {namespace}");
    let mut advice = vec![text_only(format!(
        "Drydock does not start a replacement before the eviction (a surge): {skip}."
    ))];
    let undo = if surge::opt_in(&workload.metadata) == Ok(Some(true)) {
        format!("{annotate} --overwrite {SURGE_ANNOTATION}=true")
    } else {
        format!("{annotate} {SURGE_ANNOTATION}-")
    };
    advice.extend(match owner(&workload.metadata) {
        Some(owner) => vec![
            text_only(format!(
                "{text} through {owner}, with {SURGE_ANNOTATION}={ALWAYS}."
            ))
            .risky(),
        ],
        None => with_undo(
            format!("{text}:"),
            format!("{annotate} --overwrite {SURGE_ANNOTATION}={ALWAYS}"),
            undo,
        ),
    });
    advice.extend(
        opt_in::after_annotation(facts, explanation)
            .into_iter()
            .map(Advice::risky),
    );
    Some(advice)
}
