//! Describes *indirect losses* for the history of drains, and finds the drains that may be to blame.
//!
//! An indirect loss is a pod that was preempted, or the last ready pod of a workload or Service that stopped serving. A pod that
//! left its node as part of that node's drain is recorded as a departure instead.

use std::cell::OnceCell;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use drydock_drain::history::{
    AffectedWorkload, AvailabilityTracker, DrainedNode, IndirectLoss, Outcome, WorkloadRef,
};
use drydock_drain::text::times;
use jiff::{SignedDuration, Timestamp};

use super::drained_nodes::DrainedNodes;
use super::leaving::{LeavingPod, drained_node, has_begun_hand_over, is_own, is_replica};
use crate::cache::pod::Pod;
use crate::cache::stores::{Stores, is_ready};

/// For how long after its binding a pod still counts as a possible preemptor. If the victim ends at once, the preemptor can be
/// bound before the observer handles the victim's change. Also, the time of a binding has only whole seconds.
const JUST_BOUND: SignedDuration = SignedDuration::from_secs(5);
/// How many pods are considered as possible preemptors of one victim.
const MAX_PREEMPTORS: usize = 8;
/// For this long after one of Drydock's own pods has left a drained node, any other pod of Drydock is taken to be its
/// replacement. A preemption by that replacement is blamed on the drain.
const OWN_REPLACEMENT_WINDOW: SignedDuration = SignedDuration::from_mins(10);

/// What one pass over all pods finds.
#[derive(Default)]
struct PodScan {
    /// By the ID of a workload, the nodes of its pods. Only nodes with a current or recent drain are listed.
    drained: HashMap<u32, BTreeSet<String>>,
    /// By node, the pods that are nominated for it or have just been bound to it; under `None`, other pods without a node.
    /// The highest priority comes first.
    arriving: HashMap<Option<String>, Vec<Arc<Pod>>>,
}

/// The cluster state that is used to describe the losses in one tick of the observer.
pub(super) struct ClusterSnapshot<'a> {
    pub(super) stores: &'a Stores,
    pub(super) availability: &'a AvailabilityTracker,
    pub(super) drained_nodes: &'a DrainedNodes,
    /// Drydock's namespace, and the node and time of the latest departure of one of Drydock's pods from a drained node.
    pub(super) own: (&'a str, Option<&'a (DrainedNode, Timestamp)>),
    pub(super) now: Timestamp,
}

impl ClusterSnapshot<'_> {
    /// Returns a function that describes a pod's loss. It scans all pods lazily and at most once, since most ticks need no scan.
    pub(super) fn losses(&self) -> impl Fn(&LeavingPod) -> Option<IndirectLoss> {
        let scan = OnceCell::new();
        move |leaving| self.loss(leaving, || scan.get_or_init(|| self.scan_pods()))
    }

    fn scan_pods(&self) -> PodScan {
        let mut scan = PodScan::default();
        for pod in self.stores.pods.all() {
            let node = pod.spec.node_name.as_ref();
            if let Some(node) = node.filter(|name| self.drained_nodes.contains(name) && !pod.is_terminal()) {
                let id = WorkloadRef::of(&pod.metadata).id();
                scan.drained.entry(id).or_default().insert(node.clone());
            }
            let is_new = pod.bound_at.is_some_and(|at| {
                self.now.duration_since(at) <= JUST_BOUND && !times::is_far_future(at, self.now)
            });
            if (node.is_none() || is_new) && !pod.is_terminating() {
                let node = node
                    .cloned()
                    .or_else(|| Some(pod.status.nominated_node.as_deref()?.to_owned()));
                scan.arriving.entry(node).or_default().push(pod);
            }
        }
        for pods in scan.arriving.values_mut() {
            pods.sort_by_key(|pod| std::cmp::Reverse(priority(pod)));
        }
        scan
    }

    fn loss<'p>(&self, leaving: &LeavingPod, scan: impl Fn() -> &'p PodScan) -> Option<IndirectLoss> {
        let (pod, impact) = (&leaving.pod, leaving.impact);
        let is_preempted = leaving.is_preempted && !leaving.stays && !pod.is_pending();
        let is_outage = impact.down_since.is_some() || !leaving.services.is_empty();
        if leaving.has_finished || leaving.is_from_relist || !(is_outage || is_preempted) {
            return None;
        }
        let name = pod.spec.node_name.clone()?;
        let suspect = |pod: &Pod| {
            let workload = WorkloadRef::of(&pod.metadata);
            let nodes = (!self.drained_nodes.is_empty()).then(|| scan().drained.get(&workload.id()));
            // Try the pod's own node first: the pod may be gone by now, and so be missing from the scan.
            let mut nodes = pod
                .spec
                .node_name
                .iter()
                .chain(nodes.flatten().into_iter().flatten());
            let node = nodes.find_map(|node| self.drained_nodes.during(node, leaving.moment()));
            let (namespace, left) = self.own;
            let left = left.filter(|(_, at)| {
                is_own(pod, namespace) && self.now.duration_since(*at) < OWN_REPLACEMENT_WINDOW
            });
            let drain = node.and_then(|node| drained_node(self.stores, node));
            AffectedWorkload {
                drained_node: drain.or_else(|| Some(left?.0.clone())),
                unstable_since: if is_replica(pod) && !is_own(pod, namespace) {
                    self.availability.of(&workload).unstable_since
                } else {
                    leaving.at
                },
                workload,
            }
        };
        // Guess the preemptor: a pod of higher priority that is headed for this node, or else one without any node. The scheduler
        // does not name the preemptor on the victim, and may nominate a node for the preemptor only after it has deleted the
        // victim.
        // <https://github.com/kubernetes/kubernetes/blob/v1.37.2/pkg/scheduler/framework/preemption/executor.go>
        let preemptors = |node: Option<String>| {
            let arriving = scan().arriving.get(&node).into_iter().flatten();
            let stronger = arriving.take_while(|other| priority(other) > priority(pod));
            let found: Vec<_> = stronger
                .take(MAX_PREEMPTORS)
                .map(|other| suspect(other))
                .collect();
            Some(found).filter(|found| !found.is_empty())
        };
        let preemptors = is_preempted.then(|| preemptors(Some(name.clone())).or_else(|| preemptors(None)));
        // Use the node's current state to tell whether the node is to blame for an unready pod. The node lifecycle controller
        // marks a node's pods as unready right after the node becomes unready, so the cache should show the node's change by now.
        // <https://github.com/kubernetes/kubernetes/blob/v1.34.3/pkg/controller/nodelifecycle/node_lifecycle_controller.go#L746>
        let is_node_down = self
            .stores
            .nodes
            .get("", &name)
            .is_none_or(|node| !is_ready(&node));
        Some(IndirectLoss {
            at: leaving.at,
            revision: leaving.revision,
            pod: pod.name().to_owned(),
            victim: AffectedWorkload {
                unstable_since: if is_replica(pod) {
                    impact.unstable_since
                } else {
                    leaving.at
                },
                ..suspect(pod)
            },
            regarding: WorkloadRef::reference(&pod.metadata),
            owner: pod.other_owner.as_deref().map(str::to_owned),
            is_task: !is_replica(pod),
            impact,
            services: leaving.services.clone(),
            outcome: match () {
                () if is_preempted => Outcome::Preempted,
                () if is_node_down => Outcome::NodeDown,
                () if !leaving.stays => Outcome::Removed,
                () if leaving.is_relabeled => Outcome::Relabeled,
                () if has_begun_hand_over(self.stores, pod) => Outcome::HandingOver,
                () => Outcome::Unready,
            },
            preemptors: preemptors.flatten().unwrap_or_default(),
            node: name,
        })
    }
}

fn priority(pod: &Pod) -> i32 {
    pod.spec.priority.unwrap_or_default()
}
