//! Helps one of Drydock's own pods that a NodeMaintenance keeps from being scheduled or from starting.
//!
//! The *drain taint* keeps DaemonSet pods off a node. A pod is helped only if too few other pods of its workload are serving:
//!
//! - An unschedulable pod gets tolerations for the cordon and the drain taint.
//! - A pod that is scheduled but not ready may be waiting for a CSI or CNI DaemonSet pod, so its node loses the drain taint.
//!
//! Every controller replica runs this code, without the leader's Lease and using only kube-apiserver, because no replica can
//! become the leader once drydock-apiserver has been down for several seconds.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use drydock_client::nodemaintenance::{DRAIN_TAINT, DRAIN_TAINT_EFFECT};
use drydock_connect::objects::Api;
use drydock_drain::node_drain::is_being_drained;
use drydock_drain::placement::{CORDON_TAINT, Pinned, Placement, is_node_ready, node_name, tolerates};
use drydock_drain::pods::own_pods::{is_serving, other_replicas};
use drydock_drain::text::times;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use kube::{Client, ResourceExt};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::inventory::{MAX_AGE, OwnPodLookup, is_dns};
use crate::cache::context::Context;
use crate::cache::node_state;
use crate::runtime::api::merge_patch;
use crate::runtime::events::{EventContent, object_reference};
use crate::runtime::sync::lock;

const INTERVAL: Duration = Duration::from_secs(2);
/// How long to wait before adding tolerations to an unschedulable pod that seems to fit on a node in service. The scheduler may
/// be preempting other pods for it.
const SCHEDULING_GRACE: SignedDuration = SignedDuration::from_secs(45);
/// When deciding whether an unscheduled pod needs tolerations, another replica of its workload still counts as serving for this
/// long after turning unready.
const READINESS_GRACE: SignedDuration = SignedDuration::from_secs(20);

/// The nodes on which a pod that Drydock needs may be waiting for a CSI or CNI DaemonSet pod.
#[derive(Debug, Default)]
pub(crate) struct RescuedNodes(Mutex<BTreeSet<String>>);

impl RescuedNodes {
    /// Whether a pod that Drydock needs may be waiting for a DaemonSet pod on this node.
    pub(crate) fn contains(&self, node: &str) -> bool {
        lock(&self.0).contains(node)
    }
}

/// Checks Drydock's pods periodically, until `cancel` fires. `host` must be a client that may write without the leader's Lease.
pub(crate) async fn run(
    context: Arc<Context>,
    host: Client,
    lookup: Arc<OwnPodLookup>,
    rescued: Arc<RescuedNodes>,
    cancel: CancellationToken,
) {
    let rounds = async {
        loop {
            let delay = round(&context, &host, &lookup, &rescued).await;
            tokio::time::sleep(delay).await;
        }
    };
    cancel.run_until_cancelled(Box::pin(rounds)).await;
}

/// Makes one pass over Drydock's pods, and adds tolerations or removes drain taints where needed. Returns the delay before the
/// next pass.
async fn round(context: &Context, host: &Client, lookup: &OwnPodLookup, rescued: &RescuedNodes) -> Duration {
    let mut delay = INTERVAL;
    let nodes = context.stores.nodes.all();
    let nodes: Vec<&Node> = nodes.iter().map(Arc::as_ref).collect();
    if !nodes.iter().copied().any(is_in_maintenance) {
        lock(&rescued.0).clear();
        return delay;
    }
    let inventory = lookup.read().await;
    let placement = inventory.placement(&nodes, &[]);
    let waiting = inventory.pods.iter().filter_map(|pod| waits_on(pod, &placement));
    *lock(&rescued.0) = waiting.map(ResourceExt::name_any).collect();
    for pod in &inventory.pods {
        let (written, action, reason, note) =
            if let Some(patch) = tolerations_patch(pod, &placement, context.clock.now()) {
                let pods: Api<Pod> = Api::namespaced(host.clone(), &pod.namespace().unwrap_or_default());
                let written = merge_patch(&pods, &pod.name_any(), &patch).await.map(drop);
                let note = "Drydock needs this pod, so it may now run on a node under maintenance.";
                (written, "add tolerations", "TolerationsAdded", note)
            } else if let Some((node, patch)) = untaint_patch(pod, &placement) {
                let written = merge_patch(&Api::<Node>::all(host.clone()), &node, &patch)
                    .await
                    .map(drop);
                let note = "Drydock needs this pod, so DaemonSet pods may run on its node again.";
                (written, "remove the drain taint", "DrainTaintRemoved", note)
            } else {
                continue;
            };
        let event = match written {
            Ok(()) => EventContent::normal(reason, "Recover", note),
            // Skip the Event: the object has changed or is gone, usually because another controller replica has patched it first.
            Err(error) if error.is_conflict() || error.is_not_found() => continue,
            Err(error) => {
                tracing::warn!(pod = pod.name_any(), %error, "cannot {action} for a pod of Drydock");
                delay = MAX_AGE;
                let note = format!(
                    "Cannot {action}: {error}. To take a node out of maintenance for this pod, run: \
                     kubectl drydock release NODE --force"
                );
                EventContent::warning("RecoveryFailed", "Recover", note)
            }
        };
        context.events.publish(&object_reference(pod), event);
    }
    delay
}

fn is_in_maintenance(node: &Node) -> bool {
    node_state::is_under_maintenance(node) || node_state::is_tainted(node)
}

/// Whether Drydock needs the pod. A drain may deliberately keep an unneeded pod out of service.
///
/// The pod is not needed if at least two other pods of its workload are serving, and those are a majority of the other pods. A
/// terminating pod is not needed either.
fn is_needed(pod: &Pod, placement: &Placement<'_>) -> bool {
    is_needed_counting(pod, placement, |other| is_serving(other, placement))
}

fn is_needed_counting(pod: &Pod, placement: &Placement<'_>, counts: impl Fn(&Pod) -> bool) -> bool {
    let replicas = || other_replicas(pod, placement.pods);
    let serving = replicas().filter(|other| counts(other)).count();
    pod.metadata.deletion_timestamp.is_none() && (serving < 2 || 2 * serving <= replicas().count())
}

/// Whether the pod's readiness changed so recently that it may be ready again soon, as after a leader election in etcd.
fn may_recover(pod: &Pod, placement: &Placement<'_>, now: Timestamp) -> bool {
    let conditions = pod
        .status
        .iter()
        .flat_map(|status| status.conditions.iter().flatten());
    let mut changes = conditions
        .filter(|one| one.type_ == "Ready")
        .filter_map(|one| one.last_transition_time.as_ref());
    pod.metadata.deletion_timestamp.is_none()
        && placement.node_of(pod).is_some_and(is_node_ready)
        && changes.any(|since| (SignedDuration::ZERO..READINESS_GRACE).contains(&now.duration_since(since.0)))
}

/// Whether Drydock needs the pod, and the pod has no node. False for the pods of cluster DNS.
pub(super) fn is_needed_and_unscheduled(pod: &Pod, placement: &Placement<'_>) -> bool {
    node_name(pod).is_none()
        && !is_dns(&pod.namespace().unwrap_or_default(), pod.labels())
        && is_needed(pod, placement)
}

/// The pod's node, if Drydock needs the pod, and the node is ready but the pod is not. The pod may then be waiting for a CSI or
/// CNI DaemonSet pod.
fn waits_on<'a>(pod: &'a Pod, placement: &'a Placement<'_>) -> Option<&'a Node> {
    let node = placement.node_of(pod)?;
    (is_node_ready(node) && !is_serving(pod, placement) && is_needed(pod, placement)).then_some(node)
}

/// If the pod may be waiting for a DaemonSet pod on a tainted node: the node's name, and the patch that removes the drain taint.
pub(super) fn untaint_patch(pod: &Pod, placement: &Placement<'_>) -> Option<(String, Value)> {
    let node = waits_on(pod, placement)?;
    node_state::is_tainted(node).then(|| {
        let patch = json!({
            "metadata": {"resourceVersion": node.metadata.resource_version},
            "spec": {"taints": node_state::patched_taints(node, false)},
        });
        (node.name_any(), patch)
    })
}

/// Whether tolerations would start a loop of evictions. A topology spread constraint could force the pod onto a node that another
/// program drains. That program would evict the pod, and each replacement would be forced onto the same node.
fn would_keep_returning(pod: &Pod, placement: &Placement<'_>) -> bool {
    let specs = pod.spec.iter();
    let mut spreads = specs.flat_map(|spec| spec.topology_spread_constraints.iter().flatten());
    let mut nodes = placement.nodes.values();
    spreads.any(|spread| spread.when_unsatisfiable == "DoNotSchedule")
        && other_replicas(pod, placement.pods)
            .any(|other| placement.node_of(other).is_some_and(is_in_maintenance))
        && nodes.any(|node| {
            is_being_drained(node) && !is_in_maintenance(node) && placement.fits(pod, node).is_ok()
        })
}

/// The patch that adds tolerations for the cordon and the drain taint, if the pod needs them.
pub(super) fn tolerations_patch(pod: &Pod, placement: &Placement<'_>, now: Timestamp) -> Option<Value> {
    let mut conditions = pod.status.as_ref()?.conditions.iter().flatten();
    let rejected = conditions
        .find(|one| one.type_ == "PodScheduled" && one.reason.as_deref() == Some("Unschedulable"))?;
    let is_recent = rejected
        .last_transition_time
        .as_ref()
        .is_some_and(|since| times::is_recent(since.0, now, SCHEDULING_GRACE));
    let mut in_maintenance = placement.nodes.values().filter(|node| is_in_maintenance(node));
    let would_help = in_maintenance
        .any(|node| matches!(placement.fits(pod, node), Ok(()) | Err(Pinned::UnknownVolume(_))));
    if !would_help
        || !is_needed_and_unscheduled(pod, placement)
        || (is_recent && placement.elsewhere(pod).is_ok())
    {
        return None;
    }
    // Check again whether the pod is needed, now also counting the replicas that may be ready again soon. Tolerations cannot be
    // removed, so a needlessly patched pod could start on a node that was reported as drained.
    // <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/apis/core/validation/validation.go>
    let counts = |other: &Pod| is_serving(other, placement) || may_recover(other, placement, now);
    if !is_needed_counting(pod, placement, counts) || would_keep_returning(pod, placement) {
        return None;
    }
    let missing: Vec<Value> = [CORDON_TAINT, DRAIN_TAINT]
        .into_iter()
        .map(|key| Taint {
            key: key.to_owned(),
            effect: DRAIN_TAINT_EFFECT.to_owned(),
            ..Taint::default()
        })
        .filter(|taint| !tolerates(pod, taint))
        .map(|taint| json!({"key": taint.key, "operator": "Exists", "effect": taint.effect}))
        .collect();
    if missing.is_empty() {
        return None;
    }
    let present = pod.spec.as_ref()?.tolerations.iter().flatten();
    let tolerations: Vec<Value> = present.map(|one| json!(one)).chain(missing).collect();
    Some(json!({
        "metadata": {"resourceVersion": pod.metadata.resource_version},
        "spec": {"tolerations": tolerations},
    }))
}
