//! Finds out for the bridge (our eviction webhook) who drains a pod's node and until when, and computes the pod's deadlines in
//! that drain.
//!
//! The *drainer* is the program that drains the node, and the *caller* is the user who sent this eviction. A *request* is an
//! EvictionRequest. A *surge* starts a pod's replacement before its eviction. A *shutdown notice* says that the machine will be
//! shut down, as for a spot instance.

use std::sync::Arc;

use drydock_drain::node_drain::deadlines::DrainDeadlines;
use drydock_drain::node_drain::drainers::{self, DaemonSetOrder, RetryBehavior};
use drydock_drain::node_drain::{
    DrainEvidence, NodeDrain, ShutdownNotice, drainer_of, listed_manager, may_be_unlabeled_spot,
};
use drydock_drain::text::times::timestamp;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt;

use super::deadline::{self, ReservedTime, grace_period};
use super::observe::ReviewReads;
use super::verdict::InterceptorVerdict;
use super::{Bridge, ReviewedEviction, is_bridged};
use crate::cache::pod::Pod;
use crate::last_checks::hand_over::{HandOver, surge_end};
use crate::last_checks::last_replica::ReplicaScope;
use crate::last_checks::worth_waiting::is_drain_under_way;
use crate::runtime::events::{EventContent, node_reference};

/// The drain of a pod's node.
#[derive(Debug, Clone)]
pub(super) struct BridgedDrain {
    pub(super) node: String,
    pub(super) of_node: NodeDrain,
    /// Whether aws-node-termination-handler drains the node, and no label says whether it is a spot instance. See
    /// [`may_be_unlabeled_spot`].
    pub(super) may_be_spot: bool,
    /// When the caller first tried to evict a pod in this drain; `None` if the node's annotation already records too many other
    /// users.
    pub(super) first_attempt: Option<Timestamp>,
    /// The field manager that cordoned the node, if it is listed as a drainer that does not retry a rejected eviction, and no
    /// autoscaler drains the node.
    pub(super) unprotected_by: Option<String>,
    /// What the pod's request stores about the drain. Deadlines are added only for a pod whose eviction may have to wait.
    pub(super) deadlines: DrainDeadlines,
}

impl Bridge {
    /// Records the eviction attempt on the node, and returns the node's drain; `None` if the node is not being drained. Without
    /// `reads`, Karpenter's `NodeClaim` is not read.
    pub(super) async fn drain(
        &self,
        eviction: &ReviewedEviction<'_>,
        node: &Node,
        reads: Option<&mut ReviewReads>,
    ) -> Option<BridgedDrain> {
        let drainer = drainer_of(node)?;
        let mut evidence = DrainEvidence {
            // Do not apply the configured deadline to the descheduler's evictions: that deadline stands for the time limit of a
            // node upgrade.
            deadline: self
                .options
                .deadline
                .filter(|_| !eviction.review.is_by_descheduler),
            caller: drainers::of_user(&eviction.review.user),
            ..DrainEvidence::default()
        };
        if let Some(reads) = reads.filter(|_| drainer.order == DaemonSetOrder::Tiers) {
            let now = self.context.clock.now();
            match self
                .node_claims
                .of(&self.clients.host, node, now, reads.until)
                .await
            {
                Some(known) => (evidence.node_claim, evidence.interrupted) = (known.claim, known.interrupted),
                None => {
                    reads.failed_read =
                        Some(format!("the NodeClaim of node {} is being read", node.name_any()));
                }
            }
        }
        let first_attempt = self.record_attempt(eviction, node, &mut evidence);
        let requested = eviction.request.filter(|request| is_bridged(request));
        evidence.first_attempt =
            first_attempt.or_else(|| timestamp(requested?.metadata.creation_timestamp.as_ref()));
        let of_node = NodeDrain::of(node, &evidence, self.context.clock.now())?;
        let is_announced = matches!(of_node.notice, Some(ShutdownNotice::Announced(_)));
        let asks_once = is_announced || drainer.retries == RetryBehavior::UnlessDoNotDisrupt;
        Some(BridgedDrain {
            node: node.name_any(),
            of_node,
            may_be_spot: may_be_unlabeled_spot(node, evidence.caller),
            first_attempt,
            unprotected_by: listed_manager(node, &self.options.unprotected_managers).map(str::to_owned),
            deadlines: DrainDeadlines {
                asks_once,
                ..deadline::drain_deadlines(&of_node, None)
            },
        })
    }

    /// Adds the pod's deadlines to `drain`, unless `verdict` lets the eviction pass. `is_held` says whether an interceptor with
    /// `onFailure: Block` keeps the pod, so that the controller enforces the deadline of the others.
    pub(super) fn with_deadlines(
        &self,
        mut drain: BridgedDrain,
        eviction: &ReviewedEviction<'_>,
        verdict: &InterceptorVerdict,
        is_held: bool,
    ) -> BridgedDrain {
        let is_only_surged = match verdict {
            InterceptorVerdict::Pass(_) => return drain,
            InterceptorVerdict::Reject(_) => false,
            InterceptorVerdict::Wait(wait) => wait.is_only_for_workload(),
        };
        let reserved_time = self.reserved_time(
            eviction,
            &drain.of_node,
            is_only_surged,
            drain.deadlines.asks_once || is_held,
        );
        let times = deadline::drain_deadlines(&drain.of_node, Some(&reserved_time));
        drain.deadlines = DrainDeadlines {
            asks_once: drain.deadlines.asks_once,
            leaves_last_since: drain.deadlines.leaves_last_since,
            is_unpinned: drain.deadlines.is_unpinned,
            stays_because: drain.deadlines.stays_because.take(),
            ..deadline::end_surge_by(times, &reserved_time, self.awaited_until(eviction, &drain))
        };
        drain
    }

    /// The time by which this pod should have left, if a *pinned* pod on the same node has had to wait for other pods in this
    /// drain. By that time the pinned pod stops waiting, and is evicted or starts its hook. Once this pod's request stores the
    /// time, the time applies even after the pinned pod is gone.
    ///
    /// A pinned pod is the last replica of its workload, and can run on no other node. A last replica that is not pinned will
    /// probably start elsewhere, so its deadline does not justify cutting this pod's surge short.
    fn awaited_until(&self, eviction: &ReviewedEviction<'_>, drain: &BridgedDrain) -> Option<Timestamp> {
        let stores = &self.context.stores;
        let limit = drain
            .of_node
            .limit
            .filter(|_| drain.deadlines.leaves_last_since.is_none())?;
        let neighbors = stores.pods_on(&drain.node);
        let ends = neighbors.iter().filter_map(|other| {
            let request = stores.request_of(other)?;
            DrainDeadlines::of(&request)
                .filter(|deadlines| !deadlines.is_unpinned)?
                .leaves_last_since?;
            surge_end(stores, &request, other)
        });
        let earlier = eviction
            .request
            .and_then(|request| DrainDeadlines::of(request)?.awaited_until);
        ends.chain(earlier).filter(|end| *end > limit.since).min()
    }

    /// How much of the drain's time must be left after the pod's eviction.
    fn reserved_time(
        &self,
        eviction: &ReviewedEviction<'_>,
        drain: &NodeDrain,
        is_only_surged: bool,
        is_enforced: bool,
    ) -> ReservedTime {
        let (pod, stores) = (eviction.pod, &self.context.stores);
        // If the controller itself will act at the deadline, use the review's grace period only if client certificates
        // are required. Otherwise a forged review with a long grace period could bring that deadline forward.
        let controller_acts = is_enforced || HandOver::of(stores, pod).has_ended_readiness();
        let is_trusted = !controller_acts || self.options.client_names.is_some();
        let grace = grace_period(pod, eviction.review.grace_period_seconds.filter(|_| is_trusted));
        let mut reserved_time = ReservedTime {
            grace,
            pdb_batches: SignedDuration::ZERO,
            later_tiers: SignedDuration::ZERO,
            is_only_surged,
            is_last_replica: true,
        };
        if drain.limit.is_none() && drain.notice.is_none() {
            return reserved_time;
        }
        if let Some(budget) = stores.budgets_of(pod).first() {
            let pods = stores.pods_of_budget(budget);
            let is_drained_peer = |peer: &&Arc<Pod>| {
                peer.spec.node_name == pod.spec.node_name
                    || is_drain_under_way(stores, peer, self.context.clock.now())
            };
            let peers: Vec<&Pod> = pods.iter().filter(is_drained_peer).map(Arc::as_ref).collect();
            let overhead = drain
                .notice
                .map_or(SignedDuration::ZERO, |_| deadline::PDB_BATCH_OVERHEAD);
            reserved_time.pdb_batches = deadline::pdb_batch_time(pod, grace, overhead, budget, &peers);
        }
        if drain.notice.is_some() {
            reserved_time.is_last_replica =
                ReplicaScope::UnderNotice.is_last(stores, pod, self.context.clock.now());
        }
        if drain.notice.is_some() && drain.drainer.order == DaemonSetOrder::Tiers {
            let neighbors = stores.pods_on(pod.spec.node_name.as_deref().unwrap_or_default());
            reserved_time.later_tiers = deadline::later_tiers_time(pod, &neighbors);
        }
        reserved_time
    }

    /// For a DaemonSet pod whose drainer evicts all pods at once: another pod on the node that still waits for its eviction, and
    /// may need the DaemonSet. After an announced shutdown notice the result is `None`, since waiting would cost the DaemonSet
    /// pod its grace period.
    pub(super) async fn pod_needing_daemon_set(
        &self,
        pod: &Pod,
        drain: Option<&BridgedDrain>,
        reads: &ReviewReads,
    ) -> Option<Arc<Pod>> {
        let drain = drain.filter(|drain| drain.deadlines.notice.is_none());
        drain.filter(|drain| {
            pod.is_daemon_set_pod() && drain.of_node.drainer.order == DaemonSetOrder::AllAtOnce
        })?;
        let mut pods = self.context.stores.pods_on(pod.spec.node_name.as_ref()?);
        pods.retain(|other| !other.is_daemon_set_pod());
        self.first_waiting(pods, reads).await
    }

    pub(super) fn warn_unprotected(&self, drain: &BridgedDrain) {
        let manager = drain.unprotected_by.as_deref().unwrap_or_default();
        let note = format!(
            "Pods are evicted without surge and hooks: the node was cordoned by {manager}, which is listed in \
             bridge.unprotectedManagers because it does not retry a rejected eviction. To protect them, drain with \
             kubectl drain or kubectl drydock drain."
        );
        let warning = EventContent::warning("DrainUnprotected", "Evict", note);
        self.context.events.publish(&node_reference(&drain.node), warning);
    }
}
