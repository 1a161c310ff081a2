//! The nodes that other programs have cordoned or are draining.

use std::collections::BTreeSet;

use drydock_drain::node_drain::{drainer_name, is_drained_by_other, signaled_at};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use serde::Serialize;

use crate::other_drains::{PodsLeft, is_under_way};
use crate::progress::DrainBlocker;

/// A node that another program has cordoned, tainted or deleted for a drain, or that has a preemption notice from its cloud.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct OtherDrain<'a> {
    pub(super) node: &'a str,
    drainer: &'a str,
    /// When the node was cordoned, tainted or deleted, if that time is known.
    pub(super) since: Option<Timestamp>,
    /// Whether the page shows the node as draining. A cordon alone is not enough: the drainer must be an autoscaler, or Drydock's
    /// eviction webhook must have annotated the node. False if the node is known to have no pods left to remove.
    pub(super) is_draining: bool,
    /// How many pods must still leave the node; 0 if its pods were not read.
    pub(super) pods_left: usize,
    #[serde(skip)]
    pub(super) is_blocked: bool,
}

impl<'a> OtherDrain<'a> {
    pub(super) fn all<'b>(
        nodes: &[&'a Node],
        left: &PodsLeft,
        blockers: impl Iterator<Item = &'b DrainBlocker>,
    ) -> Vec<Self> {
        let blocked = blockers.map(|one| &one.pod).collect();
        nodes
            .iter()
            .filter_map(|node| Self::of(node, left, &blocked))
            .collect()
    }

    fn of(node: &'a Node, left: &PodsLeft, blocked: &BTreeSet<&String>) -> Option<Self> {
        let drainer = drainer_name(node).filter(|_| is_drained_by_other(node))?;
        let name = node.metadata.name.as_deref()?;
        let pods = left.get(name);
        Some(Self {
            node: name,
            drainer,
            since: signaled_at(node),
            is_draining: is_under_way(node) && pods.is_none_or(|pods| !pods.is_empty()),
            pods_left: pods.map_or(0, Vec::len),
            is_blocked: pods.into_iter().flatten().any(|pod| blocked.contains(pod)),
        })
    }
}
