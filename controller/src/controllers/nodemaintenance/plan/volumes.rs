//! The wait for volumes to detach. It holds the last Default entry, since a volume is unstaged by a DaemonSet pod.

use drydock_drain::plan::after;
use jiff::Timestamp;

use super::progress::DrainProgress;
use super::report::first_names;

/// The volumes that a node waits for.
#[derive(Debug, Clone)]
pub(super) struct Detach {
    pub(super) since: Timestamp,
    pub(super) has_timed_out: bool,
    pub(super) message: String,
}

/// The longest timeout among the maintenances that drain the node.
pub(super) fn timeout(progress: &DrainProgress<'_>, node: usize) -> Option<i32> {
    let timeouts = progress
        .plans_of(node)
        .filter_map(|rules| rules.spec.volume_detach_timeout_seconds);
    timeouts.max().filter(|seconds| *seconds > 0)
}

/// What is attached to the node without a pod that uses it, once its Default pods are gone.
pub(super) fn detach(progress: &DrainProgress<'_>, index: usize) -> Option<Detach> {
    let seconds = timeout(progress, index)?;
    let node = progress.nodes.get(index).filter(|node| !node.has_default_pods)?;
    let facts = progress.state.nodes.get(index)?;
    let name = &facts.name;
    let message = match &progress.state.volumes_unknown {
        Some(cause) if node.had_claims => {
            format!("It is unknown whether volumes are still attached to node {name}: {cause}")
        }
        None if !facts.unused_volumes.is_empty() => {
            format!(
                "Volumes are still attached to node {name}: {}.",
                first_names(&facts.unused_volumes)
            )
        }
        _ => return None,
    };
    let recorded = facts
        .record
        .as_ref()
        .and_then(|record| record.detaching_since.as_ref());
    let since = recorded.map_or(progress.now, |since| since.0);
    Some(Detach {
        since,
        has_timed_out: progress.is_due(after(since, Some(seconds))),
        message,
    })
}
