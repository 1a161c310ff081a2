//! `deployment.apps.k8s.io`: releases a pod from its ReplicaSet, and lets it go when the replacement is available.

mod decide;
#[cfg(test)]
mod tests;

use std::time::Duration;

use drydock_drain::interceptors::RuleSource;
use drydock_drain::pods::controller;
use drydock_drain::surge::{
    self, Consent, DEPLOYMENT_INTERCEPTOR, Deployment, Method, PodFacts, Release, Skip,
};
use kube::ResourceExt;

use self::decide::{View, decide, is_obsolete};
use super::cluster::Cluster;
use super::index::Key;
use super::model::{Awaited, Member, Stage, Timer, Verdict, Verdicts, active};
use super::objects::Slim;
use super::reconciler::{Interceptor, Plan, Workload};
use super::write::{Change, Write};
use crate::cache::pod::Pod;
use crate::cache::stores::is_ready;
use crate::controllers::evictionrequest::interceptors::is_named;

/// How long a pod that has lost its owner waits for a ReplicaSet to adopt it.
const ADOPTION_TIMEOUT: Duration = Duration::from_mins(1);

pub(super) static INTERCEPTOR: Interceptor = Interceptor {
    declaration: RuleSource {
        name: DEPLOYMENT_INTERCEPTOR,
        priority: 10_000,
        is_controller: true,
    },
    queue: "deployment",
    unavailable,
    key,
    applies,
    is_marked: surge::is_marked,
    plan,
};

fn unavailable(cluster: &Cluster) -> Option<String> {
    cluster
        .deployments
        .unavailable()
        .or_else(|| cluster.replica_sets.unavailable())
}

fn key(cluster: &Cluster, pod: &Pod) -> Option<Key> {
    cluster.owners(pod).find(|owner| owner.kind == "Deployment")
}

fn applies(cluster: &Cluster, pod: &Pod) -> bool {
    let owner = surge::controller_of(&pod.metadata);
    if owner.is_none_or(|owner| owner.kind != "ReplicaSet") {
        return false;
    }
    if let Some(namespace) = cluster.context.stores.namespaces.get("", pod.namespace()) {
        cluster.report_annotations(&*namespace);
    }
    match key(cluster, pod).and_then(|key| cluster.deployments.get(&key)) {
        Some(deployment) => {
            cluster.report_annotations(&*deployment);
            consent(cluster, &deployment, pod).is_ok()
        }
        // So that a missing permission is reported for the pods that it probably affects.
        None => unavailable(cluster).is_some() && consent(cluster, &Slim::default(), pod).is_ok(),
    }
}

fn consent(cluster: &Cluster, deployment: &Slim<Deployment>, pod: &Pod) -> Result<Consent, Skip> {
    let namespace = cluster.context.stores.namespaces.get("", pod.namespace());
    let namespace = namespace.as_ref().map(|namespace| &namespace.metadata);
    // Another interceptor with the role controller displaces this one when the order is merged.
    surge::select(
        cluster.mode,
        is_named(pod, DEPLOYMENT_INTERCEPTOR),
        false,
        &deployment.metadata,
        namespace,
    )
}

fn method(
    cluster: &Cluster,
    deployment: &Slim<Deployment>,
    pod: &Pod,
    has_schedulable_node: bool,
) -> Result<Method, Skip> {
    let stores = &cluster.context.stores;
    let consent = consent(cluster, deployment, pod)?;
    let node = pod.spec.node_name.as_ref().map(|name| stores.nodes.get("", name));
    let exclusive_claim = deployment.facts.claims.iter().find(|name| {
        let claim = cluster.claims.get(pod.namespace(), name);
        claim.is_some_and(|claim| surge::is_exclusive(&claim))
    });
    let closed_budget = cluster.closed_budget(pod);
    let facts = PodFacts {
        is_ready: pod.is_ready(),
        is_terminating: pod.is_terminating(),
        is_node_ready: node.is_none_or(|node| node.is_some_and(|node| is_ready(&node))),
        has_schedulable_node,
        exclusive_claim: exclusive_claim.map(String::as_str),
        closed_budget: closed_budget.as_deref(),
    };
    surge::method(consent, &deployment.facts, &facts)
}

/// What keeps the controller from knowing whether a surge is safe.
fn unknown(cluster: &Cluster, deployment: &Deployment) -> Option<String> {
    let budgets = cluster.context.stores.budgets.unavailable();
    let claims = cluster
        .claims
        .unavailable()
        .filter(|_| !deployment.claims.is_empty());
    let mut watches = [
        ("poddisruptionbudgets", budgets),
        ("persistentvolumeclaims", claims),
    ]
    .into_iter();
    unavailable(cluster).or_else(|| {
        watches.find_map(|(kind, cause)| Some(format!("the controller cannot watch {kind}: {}", cause?)))
    })
}

fn plan(cluster: &Cluster, workload: &Workload) -> Plan {
    let undo_all = |verdicts| {
        let obsolete = workload.members.iter().filter(|member| is_obsolete(member, None));
        Plan {
            writes: undo(workload, obsolete),
            verdicts,
        }
    };
    let without_surge = |verdict: Verdict| undo_all(verdict.for_all(&workload.members));
    // Unless it names the interceptor, the pod had a Deployment when it was requested.
    let is_orphan = |pod: &Pod| controller(&pod.metadata).is_none() && !is_named(pod, DEPLOYMENT_INTERCEPTOR);
    if workload.pods.values().any(|pod| is_orphan(pod)) {
        let timer = Timer {
            timeout: ADOPTION_TIMEOUT,
            ..cluster.timer(None)
        };
        return undo_all(all_wait(
            workload,
            timer,
            "a ReplicaSet to adopt the pod".to_owned(),
        ));
    }
    let deployment = cluster.deployments.get(&workload.key);
    let Some(deployment) = deployment.filter(|found| found.metadata.deletion_timestamp.is_none()) else {
        return without_surge(Verdict::skipped("the pod has no Deployment"));
    };
    if let Some(cause) = unknown(cluster, &deployment.facts) {
        let was_known = cluster.context.stores.budgets.is_synced()
            && (deployment.facts.claims.is_empty() || cluster.claims.is_synced());
        if !was_known {
            return without_surge(Verdict::failed(cause));
        }
        let canceled = workload
            .members
            .iter()
            .filter(|member| member.stage == Stage::Unrequested && member.release.is_some());
        let timer = cluster.timer(Some(&deployment.metadata));
        return Plan {
            writes: undo(workload, canceled),
            verdicts: all_wait(workload, timer, format!("a watch to recover: {cause}")),
        };
    }
    let mut sets = cluster.replica_sets.index.get([&workload.key]);
    sets.retain(|set| controller(&set.metadata).map(|owner| &owner.uid) == deployment.metadata.uid.as_ref());
    sets.sort_by_key(|set| set.facts.revision);
    let Some((current, older)) = sets.split_last() else {
        return without_surge(Verdict::skipped("the Deployment has no ReplicaSet"));
    };
    let view = View {
        deployment: &deployment.facts,
        current: current.metadata.uid.as_deref().unwrap_or_default(),
        is_rolled_out: current.facts.replicas == deployment.facts.replicas
            && older.iter().all(|set| set.facts.replicas == 0),
        failure: current.facts.failure.as_deref(),
        members: &workload.members,
        timer: cluster.timer(Some(&deployment.metadata)),
    };
    let has_node =
        !view.needs_node() || cluster.has_schedulable_node(&deployment.facts, workload.pods.values());
    let decision = decide(&view, |member| {
        let pod = workload.pods.get(&member.uid).ok_or(Skip::Terminating)?;
        method(cluster, &deployment, pod, has_node)
    });
    let mut writes = undo(workload, decision.undo.into_iter());
    writes.extend(decision.release.into_iter().filter_map(|member| {
        let pod = &workload.pods.get(&member.uid)?.metadata;
        let release = Release {
            replica_set: current.name_any(),
            replica_set_uid: member.owner.clone(),
            request_uid: member.request_uid.clone(),
            time: view.timer.now,
        };
        let change = Change::Pod(release.patch(pod, &deployment.metadata));
        Some(Write::new(pod, change, vec![member.uid.clone()]))
    }));
    Plan {
        writes,
        verdicts: decision.verdicts,
    }
}

fn all_wait(workload: &Workload, timer: Timer, what: String) -> Verdicts {
    let awaited = Awaited(None, what);
    let turns = active(&workload.members).into_iter();
    turns
        .map(|(member, since)| (member.uid.clone(), timer.wait(since, &awaited)))
        .collect()
}

/// Undoes these releases, those of finished pods, and those whose record or owner somebody has changed.
fn undo<'a>(workload: &Workload, members: impl Iterator<Item = &'a Member>) -> Vec<Write> {
    let remains = workload.pods.values().filter(|pod| {
        surge::is_marked(&pod.metadata) && (pod.is_terminal() || Release::of(&pod.metadata).is_none())
    });
    let pods = members
        .filter_map(|member| workload.pods.get(&member.uid))
        .chain(remains);
    pods.map(|pod| Write::new(&pod.metadata, Change::UndoRelease, Vec::new()))
        .collect()
}
