//! Decides which watch events queue a *round* (one reconcile of all rollouts).
//!
//! While no rollout is running, a round is queued only for a change of a rollout, of a node with a rollout's leftover taint or
//! annotations, or of the maintenance or the pod of a rollout's Job.

use std::collections::HashSet;
use std::sync::{Arc, Mutex};

use drydock_client::nodemaintenance::NodeMaintenance;
use drydock_client::noderollout::{NodeRollout, Phase};
use drydock_drain::rollout::{RolloutNodeMetadata, entries, is_complete, node_to_verify};
use k8s_openapi::api::core::v1::Node;

use super::changes::Changes;
use super::children::{name_of, rollout_of};
use super::job_pods::JobPods;
use super::workloads::{WorkloadKey, WorkloadPodCounts, key_of, workload_of};
use crate::cache::pod::Pod;
use crate::cache::stores::{Cached, drop_bookkeeping};
use crate::registry::Registry;
use crate::runtime::informer::{Change, Store};
use crate::runtime::sync::lock;
use crate::runtime::work_queue::WorkQueue;

impl Cached for NodeRollout {
    const IS_OURS: bool = true;

    fn trim(&mut self) {
        drop_bookkeeping(self);
    }
}

/// Which nodes and workloads the rollouts wait for. The handler for rollouts updates this value before it queues a round, so no
/// later event about those objects is missed.
#[derive(Debug, Default)]
struct AwaitedObjects {
    is_running: bool,
    has_node_checks: bool,
    /// The nodes that rollouts are working on.
    nodes: HashSet<String>,
    /// The workloads that have to regain the ready pods that a drain has evicted.
    workloads: HashSet<WorkloadKey>,
}

impl AwaitedObjects {
    fn of(rollouts: &Store<NodeRollout>) -> Self {
        let mut awaited = Self::default();
        for rollout in rollouts.all().iter().filter(|rollout| !is_complete(rollout)) {
            awaited.is_running = true;
            let has_node_gate = rollout
                .spec
                .gates
                .iter()
                .any(|gate| gate.is_on_node() && !gate.is_guard());
            awaited.has_node_checks |= has_node_gate || rollout.spec.trigger.is_some();
            for entry in entries(rollout)
                .iter()
                .filter(|entry| entry.phase != Phase::Failed)
            {
                awaited.nodes.insert(node_to_verify(entry).to_owned());
                if entry.phase == Phase::Verifying {
                    awaited.workloads.extend(entry.workloads.iter().map(key_of));
                }
            }
        }
        awaited
    }

    /// If a node's change can affect a rollout, records it in `changes` and returns true.
    fn record_node_change(&self, change: &Change<Node>, changes: &mut Changes) -> bool {
        let Some(node) = change.latest() else { return false };
        if self.needs_round(change, node) {
            changes.require_round();
        } else if self.has_node_checks {
            // Have the node read again: the cache drops most of the fields that the rollouts' gates and triggers check, so any
            // update may change their results.
            changes.add_heartbeat(name_of(&**node));
        } else {
            return false;
        }
        true
    }

    fn needs_round(&self, change: &Change<Node>, node: &Node) -> bool {
        if !self.is_running {
            // Queue a round only to clean up taints or annotations that an earlier rollout has left on the node.
            return RolloutNodeMetadata::of(node) != RolloutNodeMetadata::default();
        }
        let is_unchanged = matches!((&change.old, &change.new), (Some(old), Some(new))
            if old.spec == new.spec
                && old.status == new.status
                && old.metadata.uid == new.metadata.uid
                && old.metadata.labels == new.metadata.labels
                && old.metadata.annotations == new.metadata.annotations);
        // If a rollout is working on the node, every update needs a round. The update may show a reboot, and the cache does not
        // keep boot IDs.
        !is_unchanged || self.nodes.contains(name_of(node))
    }

    fn is_relevant_pod(&self, pod: &Pod, is_recounted: bool) -> bool {
        if self.nodes.is_empty() {
            return false;
        }
        let is_awaited = |(namespace, kind, name): (&str, &str, &str)| {
            let key = (namespace.to_owned(), kind.to_owned(), name.to_owned());
            self.workloads.contains(&key)
        };
        let is_on_node = pod
            .spec
            .node_name
            .as_ref()
            .is_some_and(|node| self.nodes.contains(node));
        (is_on_node && (pod.is_daemon_set_pod() || pod.is_mirror()))
            || (is_recounted && workload_of(pod).is_some_and(is_awaited))
    }
}

/// Whether the change of a maintenance can affect a rollout. New counts of pods in the maintenance's status, for example, cannot.
fn is_relevant_change(change: &Change<NodeMaintenance>) -> bool {
    let (Some(old), Some(new)) = (&change.old, &change.new) else {
        return true;
    };
    let (Some(before), Some(after)) = (&old.status, &new.status) else {
        return true;
    };
    old.spec != new.spec
        || old.metadata.annotations != new.metadata.annotations
        || old.metadata.finalizers != new.metadata.finalizers
        || old.metadata.deletion_timestamp != new.metadata.deletion_timestamp
        || before.conditions != after.conditions
        || before.blockers != after.blockers
}

/// Adds the watch of rollouts and the handlers. Returns the store of rollouts.
pub(super) fn add_handlers(
    registry: &mut Registry,
    queue: &Arc<WorkQueue<()>>,
    pod_counts: &Arc<WorkloadPodCounts>,
    job_pods: &Arc<JobPods>,
    changes: &Arc<Mutex<Changes>>,
) -> Store<NodeRollout> {
    let awaited = Arc::new(Mutex::new(AwaitedObjects::default()));
    let shared = || {
        let (queue, changes) = (Arc::clone(queue), Arc::clone(changes));
        let queue_round = move || {
            lock(&changes).require_round();
            queue.add(());
        };
        (queue_round, Arc::clone(&awaited))
    };
    let informer = registry.watch::<NodeRollout>();
    let store = informer.store();
    informer.add_handler({
        let ((queue_round, awaited), store) = (shared(), store.clone());
        move |_: &Change<NodeRollout>| {
            *lock(&awaited) = AwaitedObjects::of(&store);
            queue_round();
        }
    });
    registry.informers.nodes.add_handler({
        let (queue, awaited, changes) = (Arc::clone(queue), Arc::clone(&awaited), Arc::clone(changes));
        move |change: &Change<Node>| {
            let matters = lock(&awaited).record_node_change(change, &mut lock(&changes));
            if matters {
                queue.add(());
            }
        }
    });
    registry.informers.maintenances.add_handler({
        let (queue_round, awaited) = shared();
        move |change: &Change<NodeMaintenance>| {
            let is_child = change.states().any(|one| rollout_of(&**one).is_some());
            if (is_child || lock(&awaited).is_running) && is_relevant_change(change) {
                queue_round();
            }
        }
    });
    registry.informers.pods.add_handler({
        let ((queue_round, awaited), pod_counts) = (shared(), Arc::clone(pod_counts));
        let job_pods = Arc::clone(job_pods);
        move |change: &Change<Pod>| {
            let is_recounted = pod_counts.pod_changed(change);
            if job_pods.pod_changed(change)
                || change
                    .states()
                    .any(|pod| lock(&awaited).is_relevant_pod(pod, is_recounted))
            {
                queue_round();
            }
        }
    });
    store
}
