//! The interceptor `deployment.apps.k8s.io`, which *surges* a pod: it starts the pod's replacement before the pod is evicted.
//!
//! The interceptor *detaches* the pod from its ReplicaSet, which then creates the replacement. The eviction proceeds once the
//! replacement is available. To undo a surge, the interceptor *reattaches* the pod, and the ReplicaSet deletes a surplus pod.
//!
//! It also handles Argo Rollouts, which these modules call Deployments where the two do not differ.

mod decide;
mod do_not_disrupt;
mod double_count;
mod hurry;
mod older;
mod opt_in;
mod prediction;
mod stranded;
mod surplus;
#[cfg(test)]
mod tests;
mod update;
mod view;

use std::sync::Arc;
use std::time::Duration;

use drydock_drain::autoscalers::karpenter::node_pool;
use drydock_drain::budgets::{EvictionHealth, rejection};
use drydock_drain::interceptors::RuleSource;
use drydock_drain::pods::controller;
use drydock_drain::surge::{
    self, Constraints, DEPLOYMENT_INTERCEPTOR, Deployment, Detachment, DoubleCount, NoSurgeReason, PodFacts,
    ReplicaSetOwner, SurgeMethod, SurgeOptIn, Topology, deletion_cost,
};
use jiff::SignedDuration;
use kube::{Resource, ResourceExt};

use self::decide::{Decision, decide};
use self::double_count::DoubleCounts;
pub(super) use self::opt_in::{has_opt_in, opt_in_source, seems_opted_in};
use self::opt_in::{identity, opt_in};
pub(super) use self::prediction::{
    awaits_replacement, protected_replicas, skip, without_opt_in, would_surge,
};
use self::update::Revision;
use self::view::{View, must_reattach_without_surge};
use super::cluster::WorkloadCaches;
use super::model::{
    SurgeTimer, Verdicts, WaitDescription, WorkloadPod, WorkloadStage, WorkloadVerdict, active,
};
use super::objects::{Rollout, Slim};
use super::reconciler::{Workload, WorkloadInterceptor, WorkloadPlan};
use super::write::{WorkloadChange, WorkloadWrite};
use crate::cache::index::Key;
use crate::cache::pod::Pod;
use crate::cache::pod::declarations::is_named;
use crate::cache::stores::is_ready;
use crate::last_checks::hand_over::HandOver;

/// How long a pod that has lost its owner waits for a ReplicaSet to adopt it.
const ADOPTION_TIMEOUT: Duration = Duration::from_mins(1);
/// How long a surplus pod keeps the lowered deletion cost that makes its ReplicaSet prefer to delete it. If the pod still exists
/// afterwards, its original cost is restored.
const SURPLUS_FOR: SignedDuration = SignedDuration::from_secs(10);

pub(super) static INTERCEPTOR: WorkloadInterceptor = WorkloadInterceptor {
    declaration: RuleSource {
        name: DEPLOYMENT_INTERCEPTOR,
        priority: 10_000,
        is_controller: true,
    },
    queue: "deployment",
    unavailable,
    key,
    applies,
    report_annotations,
    has_change_to_undo: surge::has_detachment_metadata,
    later_interceptor_adds_pod: Some(|cluster, name, pod| {
        name == surge::HPA_INTERCEPTOR && super::hpa::can_raise(cluster, pod)
    }),
    plan: |cluster, workload| {
        let (context, plan) = (&cluster.context, plan(cluster, workload));
        // Do not renew Karpenter's `do-not-disrupt` annotations while the watch of EvictionRequests fails, as when
        // drydock-apiserver is down. No surge can finish then. The bridge (Drydock's eviction webhook) may therefore remove the
        // annotation so that Karpenter can evict the pod, and a renewal would undo that.
        if context.stores.requests.failure().is_some() {
            return plan;
        }
        do_not_disrupt::with_renewals(plan, workload, context.clock.now())
    },
};

fn unavailable(cluster: &WorkloadCaches) -> Option<String> {
    cluster
        .deployments
        .unavailable()
        .or_else(|| cluster.replica_sets.unavailable())
}

fn key(cluster: &WorkloadCaches, pod: &Pod) -> Option<Key> {
    cluster
        .owners(pod)
        .find(|owner| ReplicaSetOwner::named(&owner.kind).is_some())
}

fn deployment_of(cluster: &WorkloadCaches, pod: &Pod) -> Option<Arc<Slim<Deployment>>> {
    cluster.owner(&key(cluster, pod)?)
}

fn has_replica_set(pod: &Pod) -> bool {
    surge::controller_of(&pod.metadata).is_some_and(|owner| owner.kind == "ReplicaSet")
}

fn applies(cluster: &WorkloadCaches, pod: &Pod) -> bool {
    has_replica_set(pod)
        && match deployment_of(cluster, pod) {
            Some(deployment) => opt_in(cluster, identity(&deployment), pod).is_ok(),
            // If Deployments or ReplicaSets cannot be watched, the failing watch is reported on the pods that would probably have
            // been surged.
            None => unavailable(cluster).is_some() && seems_opted_in(cluster, pod),
        }
}

fn report_annotations(cluster: &WorkloadCaches, pod: &Pod) {
    if !has_replica_set(pod) {
        return;
    }
    let namespace = cluster.context.stores.namespaces.get("", pod.namespace());
    cluster.report_annotations(namespace.as_deref());
    let Some(key) = key(cluster, pod) else {
        return;
    };
    match ReplicaSetOwner::named(&key.kind).unwrap_or_default() {
        ReplicaSetOwner::Deployment => {
            if let Some(deployment) = cluster.deployments.get(&key) {
                report_owner(cluster, pod, &*deployment);
            }
        }
        ReplicaSetOwner::Rollout => match cluster.rollouts.get(&key) {
            Some(rollout) => report_owner(cluster, pod, &*rollout),
            None => report_unwatched_rollout(cluster, pod),
        },
    }
}

fn report_owner<K: Resource<DynamicType = ()>>(cluster: &WorkloadCaches, pod: &Pod, owner: &K) {
    cluster.report_workload(Some(owner), pod);
    for note in surge::misplaced_annotations(&pod.metadata, owner.meta()) {
        cluster.warn(owner, "InvalidSurgeAnnotation", note);
    }
}

/// Publishes a warning if a Rollout asks for a surge, but the watch of Rollouts is turned off or has never synced. The opt-in is
/// read from the ReplicaSet, to which Argo copies the Rollout's annotations.
fn report_unwatched_rollout(cluster: &WorkloadCaches, pod: &Pod) {
    let Some(set) = cluster.replica_set(pod) else {
        return;
    };
    // Check the API group: other projects also have a kind named Rollout.
    let Some(owner) = controller(&set.metadata).filter(|owner| ReplicaSetOwner::of(owner).is_some()) else {
        return;
    };
    if !cluster.rollouts.is_watched() && set.has_opted_in_with(&pod.metadata) {
        let mut rollout = Slim::<Rollout>::default();
        rollout.metadata.namespace = set.namespace();
        (rollout.metadata.name, rollout.metadata.uid) = (Some(owner.name.clone()), Some(owner.uid.clone()));
        cluster.warn(&rollout, "InvalidSurgeAnnotation", surge::ignored_opt_in());
    } else if let Some(cause) = cluster.rollouts.unavailable()
        && seems_opted_in(cluster, pod)
    {
        cluster.warn(pod, "SurgeFailed", format!("Skipped: {cause}."));
    }
}

/// The inputs of [`method`] that are the same for all pods of a ReplicaSet.
struct ReplicaSetSurgeFacts {
    has_schedulable_node: bool,
    topology: Topology,
    has_soft_spread: bool,
    is_coordinator: bool,
    detached: usize,
}

impl ReplicaSetSurgeFacts {
    fn new(
        cluster: &WorkloadCaches,
        workload: &Workload,
        deployment: &Slim<Deployment>,
        view: &View<'_>,
        constraints: Option<&Constraints>,
    ) -> Self {
        let (stores, mut turns) = (&cluster.context.stores, active(view.members).into_iter());
        let next = turns.find(|(member, _)| member.owner == view.source.uid);
        let next = next.and_then(|(member, _)| workload.pods.get(&member.uid));
        let topology = constraints
            .zip(next)
            .map_or_default(|(constraints, pod)| stores.topology(constraints, pod, workload.pods.values()));
        let host = next.and_then(|pod| stores.node_of(pod));
        let keeps_soft_spread = next
            .is_some_and(|pod| opt_in(cluster, identity(deployment), pod).is_ok_and(SurgeOptIn::is_guarded));
        Self {
            has_schedulable_node: constraints
                .filter(|_| view.needs_node())
                .is_none_or(|constraints| stores.has_schedulable_node(constraints, workload.pods.values())),
            has_soft_spread: keeps_soft_spread && host.is_some_and(|host| topology.has_soft_spread(&host)),
            topology,
            is_coordinator: cluster.is_coordinator(&workload.key),
            detached: view
                .members
                .iter()
                .filter(|member| member.detachment.is_some())
                .count(),
        }
    }
}

fn method(
    cluster: &WorkloadCaches,
    deployment: &Slim<Deployment>,
    pod: &Pod,
    set_facts: &ReplicaSetSurgeFacts,
    double_counts: &DoubleCounts,
) -> Result<SurgeMethod, NoSurgeReason> {
    let opt_in = opt_in(cluster, identity(deployment), pod)?;
    method_with(opt_in, cluster, deployment, pod, set_facts, double_counts)
}

/// Like [`method`], as if the workload had opted in like this.
fn method_with(
    opt_in: SurgeOptIn,
    cluster: &WorkloadCaches,
    deployment: &Slim<Deployment>,
    pod: &Pod,
    set_facts: &ReplicaSetSurgeFacts,
    double_counts: &DoubleCounts,
) -> Result<SurgeMethod, NoSurgeReason> {
    let stores = &cluster.context.stores;
    let node = pod.spec.node_name.as_ref().map(|name| stores.nodes.get("", name));
    let set = cluster.replica_set(pod);
    let template = set
        .as_ref()
        .map_or(&deployment.facts.template, |set| &set.facts.template);
    let budgets = cluster.budgets(pod);
    // Consider only an HPA that targets the Deployment itself. If a custom resource owns the Deployment, an HPA that targets that
    // resource may be scaling another of the resource's Deployments.
    let autoscaler = cluster.autoscalers.index.get(key(cluster, pod).iter()).pop();
    let facts = PodFacts {
        is_ready: pod.is_ready() || HandOver::of(stores, pod).has_ended_readiness(),
        is_terminating: pod.is_terminating(),
        is_node_ready: node
            .as_ref()
            .is_none_or(|node| node.as_deref().is_some_and(is_ready)),
        has_schedulable_node: set_facts.has_schedulable_node,
        is_in_pool: node.iter().flatten().any(|node| node_pool(node).is_some()),
        template,
        is_routed_canary: deployment.facts.is_routed_canary(&pod.metadata),
        double_counting_budget: double_counts.find(&budgets, DoubleCount::would_block),
        exclusive_claim: cluster.exclusive_claim(pod.namespace(), template),
        allows_second_writer: surge::allows_second_writer(
            &deployment.metadata,
            deployment.facts.replicas,
            autoscaler.is_some_and(|hpa| surge::is_meant_to_scale_out(&hpa.metadata, hpa.facts.max_replicas)),
        ),
        is_coordinator: set_facts.is_coordinator,
        never_allowing_budget: surge::never_allowing_budget(budgets.iter().map(Arc::as_ref)),
        is_needed_by_budget: budgets
            .iter()
            .any(|budget| surge::needs_every_replica(budget, deployment.facts.replicas, set_facts.detached)),
        obstacle: node.flatten().and_then(|node| set_facts.topology.obstacle(&node)),
    };
    surge::method(opt_in, &deployment.facts, &facts)
}

/// Whether the PDBs allow the eviction of a ready pod. Only one pod is checked, on the assumption that a Deployment's pods share
/// their PDBs.
fn budget_allows(cluster: &WorkloadCaches, workload: &Workload) -> bool {
    let turns = active(&workload.members);
    let pod = turns
        .first()
        .and_then(|(member, _)| workload.pods.get(&member.uid));
    pod.is_none_or(|pod| allows_eviction(cluster, pod))
}

fn allows_eviction(cluster: &WorkloadCaches, pod: &Pod) -> bool {
    let budgets = cluster.budgets(pod);
    let budgets: Vec<_> = budgets.iter().map(Arc::as_ref).collect();
    rejection(EvictionHealth::Ready, &budgets).is_none()
}

/// Describes a failing watch without which the controller cannot tell whether a surge is safe. `None` while the caches of
/// those watches are usable, which they can be even during an outage.
fn failing_watch(cluster: &WorkloadCaches, deployment: &Deployment) -> Option<String> {
    let budgets = cluster.context.stores.unusable_budgets();
    let claims = cluster
        .claims
        .unavailable()
        .filter(|_| !deployment.template.claims.is_empty());
    let mut watches = [
        ("poddisruptionbudgets", budgets),
        ("persistentvolumeclaims", claims),
    ]
    .into_iter();
    unavailable(cluster).or_else(|| {
        watches.find_map(|(kind, cause)| Some(format!("the controller cannot watch {kind}: {}", cause?)))
    })
}

fn plan(cluster: &WorkloadCaches, workload: &Workload) -> WorkloadPlan {
    let reattach_all = |verdicts| {
        let obsolete = workload
            .members
            .iter()
            .filter(|member| must_reattach_without_surge(member));
        WorkloadPlan::new(reattach(cluster, workload, obsolete), verdicts)
    };
    let without_surge = |verdict: WorkloadVerdict| reattach_all(verdict.for_all(&workload.members));
    // A pod that does not declare this interceptor itself normally got it because it belonged to a Deployment. If such a pod has
    // no controller now, wait for a ReplicaSet to adopt it.
    let is_orphan = |pod: &Pod| controller(&pod.metadata).is_none() && !is_named(pod, DEPLOYMENT_INTERCEPTOR);
    if workload.pods.values().any(|pod| is_orphan(pod)) {
        let timer = SurgeTimer {
            timeout: ADOPTION_TIMEOUT,
            ..cluster.timer(None)
        };
        return reattach_all(all_wait(
            workload,
            timer,
            "a ReplicaSet to adopt the pod".to_owned(),
        ));
    }
    let deployment = cluster.owner(&workload.key);
    let Some(deployment) = deployment.filter(|found| found.metadata.deletion_timestamp.is_none()) else {
        return without_surge(without_owner(cluster, &workload.key));
    };
    if let Some(cause) = failing_watch(cluster, &deployment.facts) {
        let was_known = cluster.context.stores.budgets.is_synced()
            && (deployment.facts.template.claims.is_empty() || cluster.claims.is_synced());
        if !was_known {
            return without_surge(WorkloadVerdict::failed(cause));
        }
        let mut canceled = workload
            .members
            .iter()
            .filter(|member| member.is_canceled())
            .collect();
        older::exclude_unsafe_reattachments(&workload.members, &mut canceled, |member| {
            replicas_of(cluster, workload, member)
        });
        let timer = cluster.timer(Some(&deployment.metadata));
        let verdicts = all_wait(workload, timer, format!("a watch to recover: {cause}"));
        return WorkloadPlan::new(reattach(cluster, workload, canceled.into_iter()), verdicts);
    }
    let namespace = cluster.context.stores.namespaces.get("", &workload.key.namespace);
    let namespace = namespace.as_ref().map(|namespace| &namespace.metadata);
    let deployment = Slim {
        metadata: deployment.metadata.clone(),
        facts: hurry::with_current_max_surge(cluster, workload, &deployment, namespace),
    };
    let kind = deployment.facts.kind;
    plan_surge(cluster, workload, &deployment)
        .unwrap_or_else(|| without_surge(WorkloadVerdict::skipped(format!("the {kind} has no ReplicaSet"))))
}

/// The verdict if the Deployment or Rollout with this key is unknown, or is being deleted.
fn without_owner(cluster: &WorkloadCaches, key: &Key) -> WorkloadVerdict {
    let kind = ReplicaSetOwner::named(&key.kind).unwrap_or_default();
    match (kind, cluster.rollouts.unavailable()) {
        (ReplicaSetOwner::Rollout, _) if !cluster.rollouts.is_watched() => {
            WorkloadVerdict::skipped(NoSurgeReason::RolloutsOff)
        }
        (ReplicaSetOwner::Rollout, Some(cause)) => WorkloadVerdict::failed(cause),
        (ReplicaSetOwner::Rollout, None) | (ReplicaSetOwner::Deployment, _) => {
            WorkloadVerdict::skipped(format!("the pod has no {kind}"))
        }
    }
}

/// Plans the surges of a Deployment. `None` if the Deployment has no ReplicaSet.
fn plan_surge(
    cluster: &WorkloadCaches,
    workload: &Workload,
    deployment: &Slim<Deployment>,
) -> Option<WorkloadPlan> {
    let mut sets = cluster.replica_sets.index.get([&workload.key]);
    sets.retain(|set| controller(&set.metadata).map(|owner| &owner.uid) == deployment.metadata.uid.as_ref());
    sets.sort_by_key(|set| set.facts.revision);
    let revisions: Vec<_> = sets.iter().map(|set| Revision::of(set)).collect();
    let timer = cluster
        .timer(Some(&deployment.metadata))
        .for_starts(&workload.members);
    let (source, update) =
        update::source_replica_set(&deployment.facts, &revisions, &workload.members, timer.now)?;
    let set = sets
        .iter()
        .find(|set| set.metadata.uid.as_deref() == Some(source.uid))?;
    let constraints = set.facts.constraints.as_deref();
    let mut view = View {
        deployment: &deployment.facts,
        source,
        update,
        scaled_up: revisions
            .iter()
            .filter(|set| set.replicas > 0)
            .map(|set| (set.uid.to_owned(), set.replicas))
            .collect(),
        has_spread: constraints.is_some_and(Constraints::has_spread),
        awaits_soft_spread: false,
        budget_allows: budget_allows(cluster, workload),
        members: &workload.members,
        timer,
    };
    let set_facts = ReplicaSetSurgeFacts::new(cluster, workload, deployment, &view, constraints);
    view.awaits_soft_spread = set_facts.has_soft_spread && hurry::deadline(cluster, workload).is_none();
    let unknown = ReplicaSetSurgeFacts {
        has_schedulable_node: true,
        topology: Topology::default(),
        ..set_facts
    };
    let requested = workload
        .members
        .iter()
        .filter(|one| one.stage != WorkloadStage::Unrequested);
    let requested = requested.filter_map(|member| workload.pods.get(&member.uid));
    let double_counts = DoubleCounts::new(cluster, deployment, requested);
    let decision = decide(&view, |member| {
        let pod = workload.pods.get(&member.uid).ok_or(NoSurgeReason::Terminating)?;
        // `set_facts` describes only the ReplicaSet that creates the replacements now. For a pod of another ReplicaSet, whose
        // template may have other scheduling rules, use `unknown`.
        let is_of_source = member.source() == source.uid;
        method(
            cluster,
            deployment,
            pod,
            if is_of_source { &set_facts } else { &unknown },
            &double_counts,
        )
    });
    Some(plan_of(
        cluster,
        workload,
        deployment,
        &set.name_any(),
        &view,
        &double_counts,
        decision,
    ))
}

/// Turns a decision into writes. `set` is the name of the ReplicaSet that creates the replacements.
fn plan_of<'a>(
    cluster: &WorkloadCaches,
    workload: &'a Workload,
    deployment: &Slim<Deployment>,
    set: &str,
    view: &View<'a>,
    double_counts: &DoubleCounts,
    decision: Decision<'a>,
) -> WorkloadPlan {
    let (source, timer) = (view.source, view.timer);
    let mut reattached = decision.reattach;
    if reattached.is_empty() {
        reattached.extend(blocked_by_double_count(cluster, workload, double_counts));
        // The PDB counts the Rollout's replicas twice, and rejects these pods' evictions, for as long as they are detached. So
        // after the surge's timeout, reattach them even if the ReplicaSet may then delete an unready replica that is older than
        // the surge.
        let unsafe_to_reattach = view.exclude_unsafe_reattachments(&mut reattached);
        reattached.extend(
            unsafe_to_reattach
                .into_iter()
                .filter(|member| view.is_overdue(member)),
        );
    }
    let mut writes = reattach(cluster, workload, reattached.into_iter());
    let resumed = decision.resumed.into_iter();
    writes.extend(
        resumed.filter_map(|one| stranded::resume(one, workload.pods.get(&one.uid)?, identity(deployment))),
    );
    let lease_holders = decision.lease_holders.into_iter();
    writes.extend(lease_holders.filter_map(|member| record_lease(workload, member, deployment)));
    writes.extend(decision.detach.into_iter().filter_map(|member| {
        let pod = workload.pods.get(&member.uid)?;
        let detachment = Detachment {
            replica_set: set.to_owned(),
            replica_set_uid: member.owner.clone(),
            replicas: Some(source.replicas),
            request_uid: member.request_uid.clone(),
            time: timer.now,
            unavailable: decision.unavailable,
            lease: None,
            was_unmarked: member.had_no_do_not_evict,
        };
        let change = WorkloadChange::Pod(detachment.first_patch(
            &pod.metadata,
            do_not_disrupt::started(pod),
            identity(deployment),
        ));
        Some(WorkloadWrite::new(
            &pod.metadata,
            change,
            vec![member.uid.clone()],
        ))
    }));
    WorkloadPlan {
        writes,
        verdicts: decision.verdicts,
        deferred: decision.deferred,
    }
}

/// The detached pods whose eviction a PDB rejects only because it counts a Rollout's replicas twice. That can happen if the PDB
/// changes, or another pod fails, after this interceptor has let the evictions proceed.
fn blocked_by_double_count<'a>(
    cluster: &WorkloadCaches,
    workload: &'a Workload,
    counts: &DoubleCounts,
) -> Vec<&'a WorkloadPod> {
    let is_blocked_by_count = |pod: &Arc<Pod>| {
        counts
            .find(&cluster.budgets(pod), DoubleCount::is_blocking)
            .is_some()
    };
    let is_blocked = |member: &&WorkloadPod| {
        member.stage == WorkloadStage::Rejected
            && member.detachment.is_some()
            && workload.pods.get(&member.uid).is_some_and(is_blocked_by_count)
    };
    workload.members.iter().filter(is_blocked).collect()
}

/// Records in the pod's detachment annotation which of its Leases the replacement needs. That tells the pod's EvictionHooks to
/// run without waiting for the PDB, since the replacement may need their call or Job to become ready.
fn record_lease(
    workload: &Workload,
    member: &WorkloadPod,
    deployment: &Slim<Deployment>,
) -> Option<WorkloadWrite> {
    let pod = &workload.pods.get(&member.uid)?.metadata;
    let detachment = Detachment {
        lease: Some(member.lease.as_ref()?.name.clone()),
        ..member.detachment.clone()?
    };
    let change = WorkloadChange::Pod(detachment.patch(pod, identity(deployment)));
    Some(WorkloadWrite::new(pod, change, vec![member.uid.clone()]))
}

fn all_wait(workload: &Workload, timer: SurgeTimer, what: String) -> Verdicts {
    let awaited = WaitDescription(None, what);
    let turns = active(&workload.members).into_iter();
    turns
        .map(|(member, since)| (member.uid.clone(), timer.wait(since, &awaited)))
        .collect()
}

/// How many pods the pod's ReplicaSet wants.
fn replicas_of(cluster: &WorkloadCaches, workload: &Workload, member: &WorkloadPod) -> Option<usize> {
    Some(
        cluster
            .replica_set(workload.pods.get(&member.uid)?)?
            .facts
            .replicas,
    )
}

/// The writes that reattach `members`. Their ReplicaSet may then have too many pods. If `surplus::surplus` chooses pods for the
/// ReplicaSet to delete, as after a cancellation, the first writes lower the deletion cost of the chosen pods.
///
/// The writes also reattach any detached pod that has finished. And they remove a detachment's label and annotation from any pod
/// that no longer counts as detached, as after somebody else changed the pod's owner.
fn reattach<'a>(
    cluster: &WorkloadCaches,
    workload: &'a Workload,
    members: impl Iterator<Item = &'a WorkloadPod>,
) -> Vec<WorkloadWrite> {
    let (members, now): (Vec<_>, _) = (members.collect(), cluster.context.clock.now());
    let pod_of = |member: &WorkloadPod| workload.pods.get(&member.uid);
    let replicas = |member: &WorkloadPod| replicas_of(cluster, workload, member);
    let surplus = surplus::surplus(&workload.members, &members, replicas)
        .into_iter()
        .filter_map(pod_of);
    let lowered = surplus
        .filter(|pod| !deletion_cost::is_surplus(&pod.metadata, now))
        .map(|pod| {
            let patch =
                deletion_cost::lower_until(&pod.metadata, now.checked_add(SURPLUS_FOR).unwrap_or(now));
            WorkloadWrite::new(&pod.metadata, WorkloadChange::Surplus(patch), Vec::new())
        });
    let remains = workload.pods.values().filter(|pod| {
        surge::has_detachment_metadata(&pod.metadata)
            && (pod.is_terminal() || Detachment::of(&pod.metadata).is_none())
    });
    let returning = members.iter().copied().filter_map(pod_of).chain(remains);
    let reattached =
        returning.map(|pod| WorkloadWrite::new(&pod.metadata, WorkloadChange::Reattach, Vec::new()));
    lowered.chain(reattached).collect()
}
