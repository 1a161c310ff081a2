//! Advice for a pod whose eviction a PDB blocks. A *surge* is Drydock starting the pod's replacement before the eviction.

use drydock_client::evictionrequest::{DEPLOYMENT_INTERCEPTOR, HPA_INTERCEPTOR};
use drydock_client::reason::Reason;
use drydock_drain::budgets::{self, EvictionHealth, PdbVerdict};
use drydock_drain::pods::{self, pod_fields};
use drydock_drain::surge::{self, Detachment};
use drydock_drain::text::hints::DOCTOR;
use drydock_drain::text::shell;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use serde_json::{Value, json};

use super::order::is_drydock;
use super::steps::{Advice, LONG_WAIT, patch, text_only, with_command};
use super::{Facts, no_surge, scheduling};
use crate::workloads::owner;
use crate::{budget_operator, readiness};

fn pdb_arguments(budget: &PodDisruptionBudget) -> String {
    shell::object(
        "pdb",
        budgets::name(budget),
        budget.metadata.namespace.as_deref().unwrap_or_default(),
    )
}

fn patch_pdb(budget: &PodDisruptionBudget, text: &str, spec: &Value) -> Vec<Advice> {
    patch(text, &pdb_arguments(budget), &budget.metadata, &budget.spec, spec)
}

pub(super) fn advice(facts: &Facts<'_>, reason: Reason) -> Vec<Advice> {
    let Some(pod) = facts.pod else { return Vec::new() };
    let list = with_command(
        "See the PDBs:",
        format!("kubectl get pdb -n {}", pod_fields::namespace(pod)),
    );
    match budgets::of_pod(pod, facts.budgets).as_mut_slice() {
        [] => vec![list],
        all if !all.iter().all(|one| shell::can_print(budgets::name(one))) => {
            let text = "The name of a PDB cannot be printed in a command. Ask its owner to correct or delete that PDB.";
            vec![list, text_only(text)]
        }
        [budget] => advice_for_single_pdb(facts, pod, budget, reason),
        several => std::iter::once(list)
            .chain(overlapping(facts, pod, several))
            .collect(),
    }
}

/// Advice for a pod with several PDBs: keep the PDB that lets the fewest pods be unavailable, since it may guard a quorum, and
/// make the others stop selecting the pod. A PDB whose status has no pod counts is treated as the strictest.
fn overlapping(facts: &Facts<'_>, pod: &Pod, all: &mut [&PodDisruptionBudget]) -> Vec<Advice> {
    let counts = |budget: &PodDisruptionBudget| {
        let status = budget.status.as_ref()?;
        Some((
            status.desired_healthy.unwrap_or_default(),
            status.expected_pods.filter(|pods| *pods > 0)?,
        ))
    };
    // Among equally strict PDBs, keep one that a tool such as Helm manages, because the tool would revert a change.
    all.sort_by_key(|one| {
        let spare = counts(one).map(|(desired, expected)| expected.saturating_sub(desired));
        (
            spare,
            owner(&one.metadata).is_none(),
            one.metadata.creation_timestamp.clone(),
        )
    });
    let [kept, others @ ..] = all else {
        return Vec::new();
    };
    let rest = counts(kept).map_or_else(
        || "has no pod counts in its status yet, so check its spec first".to_owned(),
        |(desired, expected)| format!("keeps {desired} of its {expected} pods ready"),
    );
    let (text, kept) = (
        "Kubernetes does not evict a pod that several PDBs select.",
        budgets::name(kept),
    );
    let each = others.iter().flat_map(|one| match (owner(&one.metadata), budgets::name(one)) {
        _ if budget_operator::of_budget(one, pod, &facts.related.workloads).is_some() => vec![text_only(format!(
            "{text} Leave an operator's PDB as it is, and change your own PDB so that it does not select these pods."
        ))],
        (Some(owner), name) => vec![text_only(format!("{text} {owner} manages the PDB {name}: narrow the PDB's selector there."))],
        // Advise removing the selector: the PDB then selects no pod, and unlike deleting the PDB, that can be undone.
        (None, name) => patch_pdb(
            one,
            &format!(
                "{text} Keep the PDB {kept}, which {rest}, and narrow the selector of the PDB {name}. Or remove that \
                 selector: {name} then protects no pod at all, not even pods that have no other PDB:"
            ),
            &json!({"selector": null}),
        ),
    });
    each.collect()
}

/// The pods that the PDB selects and that have not ended, among those that the user may read.
fn selected_pods<'a>(facts: &Facts<'a>, budget: &PodDisruptionBudget) -> Vec<&'a Pod> {
    let selector = budgets::selector_of(budget);
    let selected = facts.related.neighbours.iter().filter(|one| {
        one.metadata.namespace == budget.metadata.namespace
            && !pod_fields::is_terminal(one)
            && selector
                .iter()
                .any(|selector| selector.matches(|key| pod_fields::label(one, key)))
    });
    selected.collect()
}

/// Whether the pod's only PDB seems about to count one more healthy pod.
pub(super) fn is_recovering(facts: &Facts<'_>) -> bool {
    facts
        .pod
        .is_some_and(|pod| match budgets::of_pod(pod, facts.budgets).as_slice() {
            [budget] => {
                interrupted_eviction(facts, budget).is_some() || recovery(facts, pod, budget).is_some()
            }
            _ => false,
        })
}

/// The advice to wait, if the PDB is about to regain a healthy pod. Relaxing the PDB meanwhile would let a further pod be
/// evicted.
fn recovery(facts: &Facts<'_>, pod: &Pod, budget: &PodDisruptionBudget) -> Option<Advice> {
    if scheduling::spread_advice(facts).is_some() {
        return None;
    }
    let (selected, now) = (selected_pods(facts, budget), facts.now);
    let wait = |cause: &str| Some(text_only(format!("Wait, and do not lower the PDB: {cause}.")));
    if let Some(starting) = selected
        .iter()
        .copied()
        .chain([pod])
        .find(|one| readiness::is_starting(one, now))
    {
        let name = pod_fields::name(starting);
        let state = if pod_fields::unschedulable(starting).is_some() {
            "is new and waits for a node, which an autoscaler may be adding"
        } else {
            "is starting"
        };
        return wait(&format!(
            "{name} {state}, and the PDB counts that pod once it is ready"
        ));
    }
    // The remaining cases wait for a replacement pod. That helps only if the PDB is temporarily exhausted, and a DaemonSet pod is
    // not replaced during a drain.
    if !matches!(budgets::verdict(budget), PdbVerdict::Exhausted { .. })
        || pods::is_daemon_set_pod(&pod.metadata)
    {
        return None;
    }
    let is_leaving =
        |one: &Pod| one.metadata.deletion_timestamp.is_some() && !readiness::is_stuck_terminating(one, now);
    if let Some(leaving) = selected.iter().find(|one| is_leaving(one)) {
        let name = pod_fields::name(leaving);
        return wait(&format!(
            "{name} is terminating, and the PDB waits for a ready replacement"
        ));
    }
    // No pod is known to be starting or leaving. Still advise waiting if no known pod is unready, and the PDB stopped allowing
    // disruptions only recently. The replacement may not exist yet, the PDB's status may lag, or the user may not be allowed to
    // list pods.
    let mut conditions = budget.status.as_ref()?.conditions.iter().flatten();
    let is_new = conditions.any(|one| {
        one.type_ == "DisruptionAllowed"
            && drydock_drain::text::times::is_recent(one.last_transition_time.0, now, LONG_WAIT)
    });
    wait("the PDB lost a healthy pod only in the last few minutes, and a replacement may be on its way")
        .filter(|_| is_new && selected.iter().all(|one| pod_fields::is_ready(one)))
}

fn advice_for_single_pdb(
    facts: &Facts<'_>,
    pod: &Pod,
    budget: &PodDisruptionBudget,
    reason: Reason,
) -> Vec<Advice> {
    let (ready, mut unready): (Vec<&Pod>, Vec<&Pod>) = selected_pods(facts, budget)
        .into_iter()
        .partition(|one| pod_fields::is_ready(one));
    unready.retain(|one| {
        one.metadata.deletion_timestamp.is_none() || readiness::is_stuck_terminating(one, facts.now)
    });
    let lower = |healthy: usize| advice_to_lower_pdb(pod, budget, healthy, healthy + unready.len());
    let healthy = count_healthy(pod, budget, &ready);
    let mut advice = vec![with_command(
        "See the PDB:",
        format!("kubectl get {}", pdb_arguments(budget)),
    )];
    if let Some(waiting) = interrupted_eviction(facts, budget).or_else(|| for_own_pod(pod, budget, &unready))
    {
        advice.extend(waiting);
        return advice;
    }
    let operator = budget_operator::of_budget(budget, pod, &facts.related.workloads);
    if let (
        Some(operator),
        PdbVerdict::Never { .. } | PdbVerdict::Exhausted { .. } | PdbVerdict::NotComputable(_),
    ) = (operator, budgets::verdict(budget))
    {
        advice.extend(unhealthy_pod_advice(&unready));
        advice.push(text_only(format!(
            "Do not edit the PDB: {operator} may relax the PDB once the pod is safe to evict. If the pod stays \
             blocked, read that operator's log, and what its manual says about node maintenance. If this is the only \
             instance, the operator has no other instance to fail over to."
        )));
        return advice;
    }
    let verdict = budgets::verdict(budget);
    if !matches!(verdict, PdbVerdict::Allows(_) | PdbVerdict::NotObserved) {
        advice.splice(0..0, recovery(facts, pod, budget));
    }
    match verdict {
        PdbVerdict::Allows(_) if reason != Reason::BudgetNotObserved => advice.push(text_only(
            "The PDB allows a disruption \
            now, so the next eviction attempt should succeed.",
        )),
        PdbVerdict::Allows(_) | PdbVerdict::NotObserved => advice.push(text_only(
            "The PDB's status may be out of date. If the pod stays blocked, check kube-controller-manager's \
             disruption controller, and drydock-controller's permission to watch PDBs.",
        )),
        _ if EvictionHealth::of(pod) == EvictionHealth::Unready => {
            advice.extend(unhealthy_pod_advice(&[pod]));
            let text = "Or let the PDB allow the eviction of every pod that is not ready, even one that is about to \
                recover:";
            advice.extend(patch_pdb(
                budget,
                text,
                &json!({"unhealthyPodEvictionPolicy": "AlwaysAllow"}),
            ));
        }
        PdbVerdict::NotComputable(_) | PdbVerdict::Never { expected: 0 } => {
            advice.push(text_only(
                "Give the PDB a whole number in minAvailable, and remove any maxUnavailable. Kubernetes can evaluate \
                 maxUnavailable or a percentage only if every selected pod has a controller with a scale \
                 subresource.",
            ));
            if !ready.is_empty() {
                advice.extend(lower(ready.len()));
            }
        }
        verdict @ (PdbVerdict::Never { .. } | PdbVerdict::Exhausted { .. }) => {
            advice.extend(shortfall_advice(facts, pod, &unready));
            // Do not advise scaling up if a surge was tried and has not completed. Whatever holds up its replacement, such as a
            // full quota, would hold up a further replica too.
            if let (PdbVerdict::Never { .. }, [], false) =
                (verdict, unready.as_slice(), has_tried_surge(facts))
            {
                advice.extend(scale(facts, pod, budget));
            }
            advice.extend(lower(healthy));
        }
    }
    advice
}

/// How many healthy pods the PDB of `pod` has. `ready` holds the ready pods that the PDB selects.
fn count_healthy(pod: &Pod, budget: &PodDisruptionBudget, ready: &[&Pod]) -> usize {
    let counted = budget
        .status
        .as_ref()
        .and_then(|status| usize::try_from(status.current_healthy?).ok())
        .unwrap_or_default();
    // Just after an eviction, the PDB's status still counts the evicted pod, so cap its count at the number of ready pods. If
    // `ready` lacks `pod`, the list of pods may not have been readable, so use the status alone.
    let is_listed = ready.iter().any(|one| one.metadata.name == pod.metadata.name);
    if is_listed {
        counted.min(ready.len())
    } else {
        counted
    }
}

/// Whether a surge interceptor was activated and has not completed, as when it is still active or was skipped at a deadline.
pub(super) fn has_tried_surge(facts: &Facts<'_>) -> bool {
    let statuses = facts.request.iter().flat_map(|request| &request.status);
    statuses.flat_map(|status| &status.interceptors).any(|entry| {
        [DEPLOYMENT_INTERCEPTOR, HPA_INTERCEPTOR].contains(&entry.name.as_str())
            && entry.activation_time.is_some()
            && entry.completion_time.is_none()
    })
}

/// Why one extra pod will not make the pod's PDB allow the eviction, as a clause. `None` if it may.
pub(super) fn why_no_surge_opens(facts: &Facts<'_>) -> Option<&'static str> {
    let pod = facts.pod?;
    let budget = *budgets::of_pod(pod, facts.budgets).first()?;
    let detachment = Detachment::of(&pod.metadata);
    if surge::never_allows(budget) && detachment.is_none() && !no_surge::is_surgeable(facts) {
        return Some("it forbids every disruption, so Drydock starts no extra pod");
    }
    let mut others = facts.related.neighbours.iter();
    let has_extra = detachment.is_some_and(|one| others.any(|other| one.is_replacement(&other.metadata)));
    let status = budget.status.as_ref()?;
    let with_extra = status.expected_pods?.saturating_add((!has_extra).into());
    (with_extra <= status.desired_healthy?)
        .then_some("it requires so many pods that one extra pod is not enough")
}

/// The advice to lower the PDB so that one of its `healthy` pods can be evicted. The text says how many pods then stay ready.
/// `seen` is the number of healthy and unready pods together.
fn advice_to_lower_pdb(pod: &Pod, budget: &PodDisruptionBudget, healthy: usize, seen: usize) -> Vec<Advice> {
    let expected = budget
        .status
        .as_ref()
        .and_then(|status| usize::try_from(status.expected_pods?).ok());
    let (left, total) = (healthy.saturating_sub(1), seen.max(expected.unwrap_or_default()));
    let rest = match left {
        0 => "no pod ready, so the application goes down".to_owned(),
        _ if left * 2 <= total => format!("{left} of {total} pods ready, which is too few for a quorum"),
        _ => format!("{left} of {total} pods ready"),
    };
    let loss = if pods::workload(&pod.metadata).is_none() {
        " Nothing recreates the pod."
    } else {
        ""
    };
    let text = format!(
        "If you lower the PDB, the eviction leaves {rest}.{loss} Only if that is acceptable, lower the PDB until the \
         pod is evicted:"
    );
    // Use an integer `minAvailable`, the only form that also works for pods whose controller has no scale subresource.
    patch_pdb(
        budget,
        &text,
        &json!({"maxUnavailable": null, "minAvailable": left}),
    )
}

/// The advice to wait if the PDB's `disruptedPods` lists a pod that still runs. The eviction API writes that entry before it
/// deletes the pod, so an interrupted eviction leaves the entry behind. A hook's call or Job has such an entry too. See
/// `checkAndDecrement` in
/// <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/registry/core/pod/storage/eviction.go>.
pub(super) fn interrupted_eviction(facts: &Facts<'_>, budget: &PodDisruptionBudget) -> Option<Vec<Advice>> {
    let disrupted = budget.status.as_ref()?.disrupted_pods.as_ref()?;
    let mut pods = facts.pod.into_iter().chain(&facts.related.neighbours);
    let pod = pods.find(|one| {
        one.metadata.namespace == budget.metadata.namespace
            && one.metadata.deletion_timestamp.is_none()
            && disrupted.contains_key(pod_fields::name(one))
    })?;
    Some(vec![text_only(format!(
        "Wait: the PDB lists {name} in disruptedPods, and so does not count it as healthy. Either a hook is preparing that \
         pod's eviction, or an earlier eviction of {name} was interrupted, which Kubernetes clears within 2 minutes.",
        name = pod_fields::name(pod)
    ))])
}

/// The advice to wait or repair, if a PDB blocks one of Drydock's own pods. Such a PDB must not be lowered: it keeps Drydock
/// available, and may protect the quorum of Drydock's etcd.
fn for_own_pod(pod: &Pod, budget: &PodDisruptionBudget, unready: &[&Pod]) -> Option<Vec<Advice>> {
    let is_closed = matches!(
        budgets::verdict(budget),
        PdbVerdict::Never { .. } | PdbVerdict::Exhausted { .. }
    );
    (is_closed && is_drydock(pod)).then(|| {
        let repair = with_command(
            "This PDB keeps Drydock available: do not lower it. Wait until all replicas are ready, or repair them:",
            DOCTOR,
        );
        unhealthy_pod_advice(unready).into_iter().chain([repair]).collect()
    })
}

/// The advice to describe one of the `unready` pods, which the PDB does not count as healthy.
fn unhealthy_pod_advice(unready: &[&Pod]) -> Option<Advice> {
    let pod = unready.iter().min_by_key(|one| {
        (
            pod_fields::unschedulable(one).is_none(),
            readiness::stuck_after(one),
        )
    })?;
    let state = if pod_fields::unschedulable(pod).is_some() {
        "cannot be scheduled until a node returns or is added, as by an autoscaler"
    } else if pod.metadata.deletion_timestamp.is_some() {
        "is stuck terminating"
    } else {
        "is not ready"
    };
    let name = pod_fields::name(pod);
    Some(with_command(
        format!("The PDB waits for {name}, which {state}. See why:"),
        format!("kubectl describe pod {name} -n {}", pod_fields::namespace(pod)),
    ))
}

/// Advice that explains why the PDB has no healthy pod to spare, or will not get one.
fn shortfall_advice(facts: &Facts<'_>, pod: &Pod, unready: &[&Pod]) -> Vec<Advice> {
    if pods::is_daemon_set_pod(&pod.metadata) {
        return vec![text_only(
            "An evicted DaemonSet pod runs again only when its node returns to service. Drain fewer nodes at a time.",
        )];
    }
    let is_explained = scheduling::spread_advice(facts).is_some();
    let mut advice = Vec::from_iter(unhealthy_pod_advice(unready).filter(|_| !is_explained));
    if scheduling::lacks_node(facts, pod) {
        advice.push(with_command(
            "No schedulable node can run a replacement. First add a node, or complete a maintenance whose work is done:",
            "kubectl drydock status",
        ));
    }
    advice
}

fn scale(facts: &Facts<'_>, pod: &Pod, budget: &PodDisruptionBudget) -> Option<Advice> {
    let workload = facts
        .related
        .workloads
        .of(pod)
        .filter(|_| !scheduling::lacks_node(facts, pod))?;
    let replicas = workload.replicas_to_unblock(budget)?;
    if let Some(command) = workload.scale(replicas) {
        return Some(with_command(
            "Run more replicas, so that the PDB allows an eviction:",
            command,
        ));
    }
    let condition = if workload.supports_replicas() {
        "With"
    } else {
        "If the application supports several replicas, run more. With"
    };
    let setter = workload.scaled_by().map(|owner| {
        format!(
            " {owner} sets the replicas of {}: raise them there.",
            workload.name
        )
    });
    Some(text_only(format!(
        "{condition} {replicas} replicas, the PDB allows an eviction.{}",
        setter.unwrap_or_default()
    )))
}
