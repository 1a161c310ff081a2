//! When the control plane can do without one of its nodes: only while all the others are healthy. The size of the cluster's etcd
//! is unknown, so assume that it survives the loss of only one member.
//!
//! A rollout waits for that, and `preflight` and `drain` warn if it is not so.

use k8s_openapi::api::core::v1::Node;

use super::activity::{NodeActivity, UnavailableReason};
use super::pool::is_control_plane;
use super::state::name_of;

/// The other control-plane nodes, by name. Empty unless `node` is in the control plane.
pub fn peers<'a>(node: &Node, all: impl IntoIterator<Item = &'a Node>) -> Vec<&'a Node> {
    if !is_control_plane(node) {
        return Vec::new();
    }
    let is_peer = |other: &&Node| is_control_plane(other) && name_of(other) != name_of(node);
    let mut peers: Vec<_> = all.into_iter().filter(is_peer).collect();
    peers.sort_unstable_by_key(|other| name_of(other));
    peers
}

/// Why a node may be down now or soon; `None` if it is up. A cordon alone does not count, because some clusters keep their
/// control plane cordoned.
pub fn outage<'a>(activity: &NodeActivity<'a>, node: &Node) -> Option<UnavailableReason<'a>> {
    let cause = activity.unavailable(node);
    cause.filter(|cause| *cause != UnavailableReason::Cordoned)
}

/// Whether a static pod in this state makes its control-plane node unhealthy.
pub fn is_broken(is_ready: bool, phase: Option<&str>) -> bool {
    !is_ready && phase != Some("Succeeded")
}
