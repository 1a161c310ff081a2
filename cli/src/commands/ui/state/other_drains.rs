//! The nodes that other programs have cordoned or are draining.

use std::collections::BTreeSet;

use drydock_drain::node_drain::{self, DrainActivity, RemainingPods, signaled_at};
use drydock_drain::nodes::is_cordoned;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use serde::Serialize;

use crate::commands::ui::cache::Cache;
use crate::views::progress::DrainBlocker;

/// A node that another program has cordoned, tainted or deleted for a drain, or that has a preemption notice from its cloud.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct OtherDrain<'a> {
    pub(super) node: &'a str,
    drainer: &'a str,
    /// When the node was cordoned, tainted or deleted, if that time is known.
    pub(super) since: Option<Timestamp>,
    pub(super) is_draining: bool,
    is_cordoned: bool,
    last_attempt: Option<Timestamp>,
    /// How many pods must still leave the node; 0 if its pods were not read.
    pub(super) pods_left: usize,
    #[serde(skip)]
    pub(super) is_blocked: bool,
}

impl<'a> OtherDrain<'a> {
    pub(super) fn all<'b>(
        cache: &'a Cache,
        blockers: impl Iterator<Item = &'b DrainBlocker>,
        now: Timestamp,
    ) -> Vec<Self> {
        let blocked: BTreeSet<&String> = blockers.map(|one| &one.pod).collect();
        let is_terminating = |pod: &String| cache.other_blockers.terminating.contains(pod);
        let of_node = |node: &'a Node| {
            let pods = cache.left_by_others.get(node.metadata.name.as_ref()?);
            let pods = pods.map(|pods| RemainingPods::of(pods, is_terminating, |pod| blocked.contains(pod)));
            let drain = node_drain::OtherDrain::of(node, pods, cache.bridge_deadline, now)?;
            Some(Self {
                node: drain.node_name(),
                drainer: drain.drainer,
                since: signaled_at(node),
                is_draining: drain.activity.is_draining(),
                is_cordoned: is_cordoned(node),
                last_attempt: drain.latest.map(|(_, attempts)| attempts.last),
                pods_left: pods.map_or(0, |pods| pods.count),
                is_blocked: drain.activity == DrainActivity::Stuck,
            })
        };
        cache.nodes.values().filter_map(of_node).collect()
    }
}
