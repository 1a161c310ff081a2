//! Checks the health of a node after a rollout's action on it, such as a reboot. The node is healthy when the DaemonSet pods and
//! static pods that were ready before its drain are ready again.

use std::collections::BTreeSet;
use std::sync::Arc;

use drydock_client::noderollout::{NodeReason, ReadyAtStart, RolloutNode};
use drydock_drain::autoscalers::karpenter::node_pool;
use drydock_drain::rollout::is_control_plane;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;

use super::pass::CheckFailure;
use crate::cache::pod::Pod;
use crate::controllers::noderollout::children::name_of;
use crate::controllers::noderollout::workloads::{DAEMON_SET, MAX_RECORDED, workload_of};

/// Whether the node was part of the control plane when its drain started.
pub(super) fn was_control_plane(entry: &RolloutNode) -> bool {
    entry
        .ready_at_start
        .as_ref()
        .is_some_and(|before| before.control_plane)
}

/// The DaemonSet of the pod, as `NAMESPACE/NAME`.
fn daemon_set(pod: &Pod) -> Option<String> {
    let (namespace, kind, name) = workload_of(pod)?;
    (kind == DAEMON_SET).then(|| format!("{namespace}/{name}"))
}

/// The static pod behind a mirror pod, as `NAMESPACE/NAME`. The suffix with the node's name, which the kubelet appends, is
/// removed so that the name also matches on a replacement node.
/// <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/kubelet/config/common.go#L56-L58>
pub(super) fn static_pod(pod: &Pod) -> Option<String> {
    let node = pod.spec.node_name.as_deref().unwrap_or_default();
    let stem = pod
        .name()
        .strip_suffix(node)
        .and_then(|stem| stem.strip_suffix('-'));
    (pod.is_mirror() && !pod.is_terminating())
        .then(|| format!("{}/{}", pod.namespace(), stem.unwrap_or(pod.name())))
}

/// Records which pods are ready on a node whose drain starts. A retry adds to the record of the `failed` attempt, so that a pod
/// which that attempt has broken still has to become ready again.
pub(super) fn record(node: &Node, pods: &[Arc<Pod>], failed: Option<&RolloutNode>) -> ReadyAtStart {
    let mut record = failed
        .and_then(|entry| entry.ready_at_start.clone())
        .unwrap_or_default();
    let add = |known: &mut Vec<String>, name: fn(&Pod) -> Option<String>| {
        let ready = pods
            .iter()
            .filter(|pod| pod.is_ready())
            .filter_map(|pod| name(pod));
        let all: BTreeSet<String> = known.drain(..).chain(ready).collect();
        known.extend(all.into_iter().take(MAX_RECORDED));
    };
    add(&mut record.daemon_sets, daemon_set);
    add(&mut record.static_pods, static_pod);
    record.control_plane |= is_control_plane(node);
    record.autoscaled |= node_pool(node).is_some();
    record
}

/// The pods that decide whether a node is healthy after its action.
pub(super) struct NodePods<'a> {
    entry: &'a RolloutNode,
    pub(super) pods: Vec<Arc<Pod>>,
}

impl<'a> NodePods<'a> {
    /// Keeps only the DaemonSet pods and static pods that were ready when the node's drain started. A status entry from an older
    /// release does not record which were ready, so then all DaemonSet pods are kept.
    pub(super) fn of(entry: &'a RolloutNode, mut pods: Vec<Arc<Pod>>) -> Self {
        pods.retain(|pod| match &entry.ready_at_start {
            Some(before) => {
                daemon_set(pod).is_some_and(|name| before.daemon_sets.contains(&name))
                    || static_pod(pod).is_some_and(|name| before.static_pods.contains(&name))
            }
            None => daemon_set(pod).is_some(),
        });
        Self { entry, pods }
    }

    /// Checks that each pod is ready, and became ready at `earliest` or later.
    pub(super) fn check_ready(
        &self,
        earliest: Option<Timestamp>,
        now: Timestamp,
    ) -> Result<(), CheckFailure<NodeReason>> {
        let unready = self
            .pods
            .iter()
            .filter(|pod| !pod.is_ready() || pod.plausible_ready_since(now) < earliest);
        let Some(pod) = unready.min_by_key(|pod| (pod.namespace(), pod.name())) else {
            return Ok(());
        };
        let (reason, kind) = if pod.is_mirror() {
            (NodeReason::StaticPodNotReady, "Static")
        } else {
            (NodeReason::DaemonSetNotReady, DAEMON_SET)
        };
        let message = format!("{kind} pod {}/{} is not ready.", pod.namespace(), pod.name());
        Err(CheckFailure::because(reason, message))
    }

    /// Describes a static pod that was ready before and is missing now. The replacement of a worker node is not checked, because
    /// it may rightly have other static pods.
    pub(super) fn missing_static_pod(&self, node: &Node) -> Option<String> {
        let before = self.entry.ready_at_start.as_ref()?;
        if !self.entry.replacement.is_empty() && !before.control_plane {
            return None;
        }
        let present: BTreeSet<String> = self.pods.iter().filter_map(|pod| static_pod(pod)).collect();
        let missing = before.static_pods.iter().find(|name| !present.contains(*name))?;
        Some(format!("Static pod {missing}-{} is missing.", name_of(node)))
    }

    /// Describes a DaemonSet that had a ready pod on the node before the drain, and has no pod there now.
    pub(super) fn missing_daemon_set(&self) -> Option<String> {
        let recorded = self
            .entry
            .ready_at_start
            .iter()
            .flat_map(|before| before.daemon_sets.iter().cloned());
        let evicted = self.entry.workloads.iter().filter(|one| one.kind == DAEMON_SET);
        let mut expected = recorded.chain(evicted.map(|one| format!("{}/{}", one.namespace, one.name)));
        let present: BTreeSet<String> = self.pods.iter().filter_map(|pod| daemon_set(pod)).collect();
        let missing = expected.find(|name| !present.contains(name))?;
        Some(format!("DaemonSet {missing} has no pod on the node."))
    }
}
