//! Reads NodeRollouts and their nodes, for `rollout` and `explain`.
//!
//! A busy pod runs to completion, and has a do-not-evict annotation or label. A surge starts a pod's replacement before the
//! eviction. A hook is an EvictionHook.

pub(crate) mod job;
mod job_selector;

use std::collections::BTreeSet;

use drydock_analysis::installation::components::{SERVER, component};
use drydock_analysis::preflight;
use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::noderollout::{NodeRollout, Phase};
use drydock_drain::budgets::{PdbVerdict, verdict};
use drydock_drain::pods::{PodProfile, pod_fields};
use drydock_drain::rollout::{LastPods, OwnNodes, PostponedNodes, is_stateful, waits_for_busy_pods};
use drydock_machinery::clock::Clock;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::ResourceExt as _;
use kube::api::ListParams;

use super::{facts, predictions};
use crate::cluster::intercepted::intercepted;
use crate::cluster::{installation, read};
use crate::connection::api::Session;
use crate::connection::concurrent::each;
use crate::error::Error;
use crate::output::counted;
use crate::terminal::{note, printable};
use crate::views::progress::DrainSnapshot;
use crate::views::progress::lines::{wait_line, wait_without_pods};
use crate::views::rollout::progress::RolloutProgress;
use crate::views::rollout::record::RolloutRecord;

/// For how many nodes [`describe_drains`] reads what they wait for, at each poll.
const MOST_DESCRIBED: usize = 3;

/// The name in `nr/NAME`, or after a longer form of that prefix. `None` if the word has no such prefix.
pub(crate) fn prefixed(word: &str) -> Option<&str> {
    [
        "nr/",
        "noderollout/",
        "noderollouts/",
        "noderollout.coordination.k8s.io/",
    ]
    .iter()
    .find_map(|prefix| word.strip_prefix(prefix))
}

/// Strips a prefix such as `nr/` from a rollout's name.
pub(crate) fn strip_kind_prefix(word: &str) -> &str {
    prefixed(word).unwrap_or(word)
}

/// Reads a rollout, and computes its progress.
pub(crate) async fn observe(
    session: &Session,
    name: &str,
    clock: &dyn Clock,
) -> Result<(NodeRollout, RolloutProgress), Error> {
    let rollout: NodeRollout = session.get(None, name).await?;
    let controller = installation::controller(session, clock).await;
    let progress =
        RolloutProgress::of(&rollout).with_controller(&rollout, &controller, session.cluster_time(clock));
    Ok((rollout, progress))
}

/// Says in the message of the first few draining nodes what they wait for, as `drain` would. The rollout's status names only
/// blockers. Failed reads are ignored, since the messages are only displayed.
pub(crate) async fn describe_drains(session: &Session, progress: &mut RolloutProgress) {
    let silent = progress
        .nodes
        .iter_mut()
        .filter(|node| node.phase == Phase::Draining && node.reason.is_empty());
    for node in silent.take(MOST_DESCRIBED) {
        let Ok(maintenance) = session.get::<NodeMaintenance>(None, &node.maintenance).await else {
            continue;
        };
        let waits = Box::pin(intercepted(session, &maintenance)).await;
        let wait = waits.first().map(|one| wait_line(one, &one.held.message));
        node.message = match DrainSnapshot::from_status(&maintenance).nodes.first() {
            Some(own) if own.left > 0 => {
                format!(
                    "{} left{}",
                    counted(own.left, "pod"),
                    wait.map_or_default(|wait| format!("; {wait}"))
                )
            }
            own => own.and_then(wait_without_pods).unwrap_or_default().to_owned(),
        };
    }
}

/// What has become of the rollout's nodes. If nodes cannot be read, says so, and leaves out what only they show.
pub(crate) async fn record(session: &Session, rollout: &NodeRollout) -> RolloutRecord {
    let nodes = read::list_nodes(session, &ListParams::default()).await;
    let nodes = nodes.unwrap_or_else(|error| {
        note(&printable(&format!(
            "Warning: it is unknown which nodes are cordoned, or have joined too late: {error}"
        )));
        Vec::new()
    });
    RolloutRecord::of(rollout, &nodes)
}

/// The nodes that run drydock-apiserver. Empty if the user may not read its pods.
pub(crate) async fn own_nodes(session: &Session) -> OwnNodes {
    let mut pods = installation::own_pods(session).await.unwrap_or_default();
    pods.retain(|pod| component(pod) == Some(SERVER));
    OwnNodes {
        servers: pods.iter().map(|pod| pod_fields::node(pod).to_owned()).collect(),
        ..OwnNodes::default()
    }
}

fn has_claim(pod: &Pod) -> bool {
    let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    volumes.any(|volume| volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some())
}

/// The nodes with a pod whose PDB allows no disruption, unless a surge would unblock the pod. Reads pods only if such a PDB exists.
async fn blocked_nodes(session: &Session, clock: &dyn Clock) -> BTreeSet<String> {
    let closed = |budget| (!matches!(verdict(&budget), PdbVerdict::Allows(_))).then_some(());
    let closed = session.list_trimmed(None, &ListParams::default(), closed).await;
    if closed.unwrap_or_default().is_empty() {
        return BTreeSet::new();
    }
    let reading = Box::pin(facts::read(session, predictions::all_nodes(None), clock)).await;
    let facts = reading.unwrap_or_default().facts;
    preflight::blocked_nodes(&facts, session.cluster_time(clock))
}

/// The nodes that the rollout drains later than the others. May be incomplete if the user may not read pods, PDBs or hooks.
pub(crate) async fn postponed(
    session: &Session,
    rollout: &NodeRollout,
    nodes: &[Node],
    clock: &dyn Clock,
) -> PostponedNodes {
    let names: Vec<String> = nodes.iter().map(Node::name_any).collect();
    let mut postponed = PostponedNodes {
        blocked: blocked_nodes(session, clock).await,
        ..PostponedNodes::default()
    };
    let (now, waits) = (session.cluster_time(clock), waits_for_busy_pods(rollout));
    let node_of = |pod: &Pod| (!pod_fields::is_terminal(pod)).then(|| pod_fields::node(pod).to_owned());
    let classify = |pod: Pod| {
        Some((
            node_of(&pod)?,
            is_stateful(&pod.metadata, has_claim(&pod)),
            PodProfile::of(&pod).is_busy(now),
        ))
    };
    for (node, is_stateful, is_busy) in read::pods_on_as(session, &names, classify)
        .await
        .unwrap_or_default()
    {
        postponed.stateful.extend(is_stateful.then(|| node.clone()));
        postponed.busy.extend((waits && is_busy).then_some(node));
    }
    let hooks = session.all(None).await.unwrap_or_default();
    let last = LastPods::of(&hooks);
    let found = each(last.namespaces(), async |namespace| {
        let keep = |pod: Pod| node_of(&pod).filter(|_| last.contains(namespace, pod.labels()));
        session
            .list_trimmed(Some(namespace), &ListParams::default(), keep)
            .await
    });
    postponed.last.extend(found.await.into_iter().flatten().flatten());
    postponed
}
