//! Finds out which other pods a drain can evict while Drydock delays the eviction of a workload's last replica.
//!
//! A *request* is a pod's EvictionRequest. The *bridge* is Drydock's eviction webhook, which turns the evictions of other
//! programs into requests.

use drydock_client::evictionrequest::{
    EVICTION_BRIDGE_REQUESTER, EvictionRequest, NODE_MAINTENANCE_REQUESTER,
};
use drydock_drain::node_drain::deadlines::DrainDeadlines;
use drydock_drain::node_drain::drainers::DaemonSetOrder;
use drydock_drain::node_drain::{drainer_of, may_be_unlabeled_spot};
use jiff::Timestamp;
use kube::ResourceExt;

use crate::cache::pod::Pod;
use crate::cache::stores::Stores;
use crate::last_checks::maintenances::{NodeDrainPlans, is_for_maintenance};
use crate::last_checks::worth_waiting::karpenter_tier;

/// The order in which a drain evicts the pods of a node.
#[derive(Debug)]
pub(crate) enum EvictionOrder {
    /// The order of another program that drains the node.
    Drainer(DaemonSetOrder),
    /// The order in the drain plans of the node's NodeMaintenances. The pods of one entry of a plan are evicted together.
    Plans(NodeDrainPlans),
}

/// The drain in which a pod may have to wait for other pods.
#[derive(Debug)]
pub(crate) struct CurrentDrain {
    /// Since when the drain can be expected to request the evictions of the other pods.
    pub since: Timestamp,
    /// The order in which the drain evicts pods.
    pub order: EvictionOrder,
    /// Whether the machine [may be a spot instance](may_be_unlabeled_spot), and so be gone before the other pods' replacements
    /// are ready. In that case, a last replica waits only if it can run on no other node.
    pub may_be_spot: bool,
}

impl CurrentDrain {
    /// The drain that has made the request.
    ///
    /// `None` if the request has a requester other than a NodeMaintenance or the bridge. If the bridge is the only requester,
    /// also `None` until the bridge has recorded on the request that the pod must wait for other pods.
    pub(super) fn of(stores: &Stores, request: &EvictionRequest, pod: &Pod, now: Timestamp) -> Option<Self> {
        let drains = [NODE_MAINTENANCE_REQUESTER, EVICTION_BRIDGE_REQUESTER];
        if !request
            .spec
            .requesters
            .iter()
            .all(|one| drains.contains(&one.name.as_str()))
        {
            return None;
        }
        let (since, order) = if is_for_maintenance(request) {
            (
                request.creation_timestamp()?.0,
                NodeDrainPlans::of(stores, pod, now).map(EvictionOrder::Plans),
            )
        } else {
            let node = stores.node_of(pod)?;
            (
                DrainDeadlines::of(request)?.leaves_last_since?,
                drainer_of(&node).map(|one| EvictionOrder::Drainer(one.order)),
            )
        };
        Some(match order {
            Some(order) => Self {
                since,
                order,
                may_be_spot: stores
                    .node_of(pod)
                    .is_some_and(|node| may_be_unlabeled_spot(&node, None)),
            },
            // The node shows no drain, as when the drain was called off. Return a drain that starts now, so that the pod keeps
            // waiting. Otherwise the pod could be evicted just because the other pods' requests are withdrawn before its own.
            None => Self {
                since: now,
                order: EvictionOrder::Drainer(DaemonSetOrder::AllAtOnce),
                may_be_spot: false,
            },
        })
    }

    /// Whether `other` comes no later than `pod` in the drain's order. The drain may still refuse to evict `other`.
    pub(super) fn can_evict_before(&self, other: &Pod, pod: &Pod) -> bool {
        match &self.order {
            EvictionOrder::Drainer(order) => {
                *order != DaemonSetOrder::Tiers || karpenter_tier(other) <= karpenter_tier(pod)
            }
            EvictionOrder::Plans(plans) => plans.evict_no_later(other, pod),
        }
    }
}
