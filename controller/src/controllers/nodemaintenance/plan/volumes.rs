//! The wait for volumes to detach. It delays the end of the last Default entry, because the DaemonSet pod that unstages a volume
//! must still be running.

use drydock_drain::plan::after;
use jiff::Timestamp;

use super::cluster::Node;
use super::timer::Timer;
use crate::controllers::nodemaintenance::model::ClusterState;

/// A node's wait for its volumes.
#[derive(Debug, Clone)]
pub(super) struct DetachWait<'a> {
    pub(super) since: Timestamp,
    pub(super) has_timed_out: bool,
    /// The volumes, or why they are not known.
    pub(super) attached: Result<&'a [String], &'a str>,
}

/// The longest timeout among the maintenances that drain the node.
pub(super) fn timeout(node: &Node<'_>) -> Option<i32> {
    let timeouts = node
        .rules()
        .filter_map(|rules| rules.spec.volume_detach_timeout_seconds);
    timeouts.max().filter(|seconds| *seconds > 0)
}

/// The wait for attached volumes that no pod uses; `None` if there is nothing to wait for. The node's Default pods must be gone.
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
