//! A drain's wait for the node's volumes to detach after its ordinary (`Default`) pods have left. The drain does not go on to the
//! DaemonSet pods meanwhile, because the CSI pod that unstages a volume must still be running.

use drydock_drain::plan::{after, volume_detach_timeout_seconds};
use jiff::Timestamp;

use super::cluster::Node;
use super::timer::Timer;
use crate::controllers::nodemaintenance::model::ClusterState;

/// A node's wait for its volumes.
#[derive(Debug, Clone)]
pub(super) struct DetachWait<'a> {
    pub(super) since: Timestamp,
    pub(super) has_timed_out: bool,
    /// The names of the volumes that are still attached, or why they are not known.
    pub(super) attached: Result<&'a [String], &'a str>,
}

/// How long the maintenances that drain the node wait for its volumes; `None` if they do not.
pub(super) fn timeout(node: &Node<'_>) -> Option<i32> {
    volume_detach_timeout_seconds(node.rules())
}

/// The wait for attached volumes that no pod uses; `None` if there is nothing to wait for. Call it only once the node's `Default`
/// pods are gone.
pub(super) fn detach<'a>(
    state: &'a ClusterState,
    node: &Node<'a>,
    had_pvcs: bool,
    timer: &Timer,
) -> Option<DetachWait<'a>> {
    let seconds = timeout(node)?;
    let attached = match &state.volumes_unknown {
        Some(cause) if had_pvcs => Err(cause.as_str()),
        None if !node.unused_volumes.is_empty() => Ok(node.facts.unused_volumes.as_slice()),
        _ => return None,
    };
    let recorded = node
        .record
        .as_ref()
        .and_then(|record| record.detaching_since.as_ref());
    let since = recorded.map_or(timer.now, |since| since.0);
    Some(DetachWait {
        since,
        has_timed_out: timer.is_due(after(since, Some(seconds))),
        attached,
    })
}
