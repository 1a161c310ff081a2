//! Finds the pods that a PDB keeps on the nodes that other programs drain. No object records such a rejected eviction, so
//! `status` and the web page ask `explain`.

use std::collections::BTreeSet;

use drydock_analysis::installation::liveness::ControllerLiveness;
use drydock_drain::budgets::{self, EvictionHealth};
use drydock_drain::pods::pod_fields;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::ListParams;

use crate::cluster::explain::explain_pods;
use crate::cluster::read::{FEW_NODES, pods_on};
use crate::connection::api::Session;
use crate::connection::concurrent::try_flat;
use crate::error::Error;
use crate::views::other_drains::OtherBlockers;
use crate::views::progress::DrainBlocker;
use crate::views::standing::Standing;

/// Callers poll this, so it reads only the first [`FEW_NODES`] of `nodes`, and explains only the pods whose PDBs are closed.
/// `cached_nodes` has all nodes of the cluster, or is empty.
pub(crate) async fn other_blockers(
    session: &Session,
    nodes: &[String],
    cached_nodes: Vec<Node>,
    now: Timestamp,
) -> OtherBlockers {
    let few = nodes.get(..FEW_NODES).unwrap_or(nodes);
    let found = Box::pin(read(session, few, cached_nodes, now)).await;
    let has_failed = found.is_err();
    let (pods, terminating) = found.unwrap_or_default();
    OtherBlockers {
        pods,
        terminating,
        is_partial: has_failed || few.len() < nodes.len(),
        has_failed,
    }
}

async fn read(
    session: &Session,
    nodes: &[String],
    cached_nodes: Vec<Node>,
    now: Timestamp,
) -> Result<(Vec<DrainBlocker>, BTreeSet<String>), Error> {
    let mut pods = pods_on(session, nodes).await?;
    let terminating = pods.extract_if(.., |pod| pod.metadata.deletion_timestamp.is_some());
    let terminating = terminating.map(|pod| pod_fields::full_name(&pod)).collect();
    let (namespaces, all) = (
        pods.iter().map(pod_fields::namespace).collect::<BTreeSet<_>>(),
        ListParams::default(),
    );
    let pdbs: Vec<PodDisruptionBudget> = try_flat(namespaces, |namespace| {
        session.list_trimmed(Some(namespace), &all, Some)
    })
    .await?;
    pods.retain(|pod| budgets::rejection(EvictionHealth::of(pod), &budgets::of_pod(pod, &pdbs)).is_some());
    if pods.is_empty() {
        return Ok((Vec::new(), terminating));
    }
    // A PDB rejects another program's eviction whether or not Drydock's controller runs.
    let controller = ControllerLiveness::Running(String::new());
    let explained = explain_pods(
        session,
        pods.into(),
        &[],
        &controller,
        usize::MAX,
        cached_nodes,
        now,
    )
    .await?;
    let all = explained.explanations.into_iter();
    let blocked = all.filter(|one| Standing::of_explanation(one) == Standing::Blocked);
    let blockers = blocked
        .filter_map(|one| {
            let blocked = one.blocked?;
            Some(DrainBlocker {
                node: one.node,
                pod: format!("{}/{}", one.namespace, one.pod),
                reason: blocked.reason,
                message: blocked.message,
                since: blocked.since,
            })
        })
        .collect();
    Ok((blockers, terminating))
}
