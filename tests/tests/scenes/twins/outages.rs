//! The parts of an outage that are not held against Drydock.

use std::time::Duration;

use tokio::time::Instant;

use super::twin::Twin;
use crate::fixture::name;
use crate::scenes::downtime::Outage;
use crate::scenes::history::{Change as Event, uid};
use crate::scenes::moves::is_marked;
use crate::scenes::plot::Drainer;
use crate::scenes::trial::{is_unschedulable, node_of};

/// The scheduler's longest backoff for a pod that found no node.
const BACKOFF: Duration = Duration::from_secs(10);

/// The length of an outage, without the time that Kubernetes took to schedule a pod after an uncordon. That depends on the load.
pub(super) fn length_without_scheduling(twin: &Twin<'_>, outage: &Outage) -> Duration {
    let during = |kind| {
        let mut events = twin.trial.history.changes(kind);
        events.retain(|one| outage.since < one.seen && outage.until.is_none_or(|end| one.seen <= end));
        events
    };
    let (pods, nodes) = (during("Pod"), during("Node"));
    let waited = pods.iter().filter(|one| {
        one.object["metadata"]["labels"]["app"] == outage.pod["metadata"]["labels"]["app"]
            && is_unschedulable(&one.object)
    });
    let delays = waited.filter_map(|one| {
        let bound = twin
            .trial
            .history
            .first(&one.object, |it| node_of(&it.object).is_some())?;
        let node = node_of(&bound.object);
        let mut own: Vec<_> = nodes
            .iter()
            .filter(|it| Some(name(&it.object)) == node && it.seen <= bound.seen)
            .collect();
        own.dedup_by_key(|it| is_marked(&it.object));
        let returned = own.pop().filter(|it| !is_marked(&it.object))?;
        // A wait for another pod to make room may be Drydock's fault.
        let made_room = |it: &Event| {
            it.is_removal && node_of(&it.object) == node && (returned.seen..=bound.seen).contains(&it.seen)
        };
        (!pods.iter().any(made_room)).then(|| bound.seen.saturating_duration_since(returned.seen))
    });
    outage
        .length()
        .saturating_sub(delays.min().unwrap_or_default().min(BACKOFF))
}

/// An outage that a hook has begun lasts until its pod leaves. Under a notice, the PDB may keep another one that has handed over.
pub(super) fn length_in_hooks(twin: &Twin<'_>, outage: &Outage) -> Duration {
    let (history, mut hand_overs) = (&twin.trial.history, twin.trial.hand_overs());
    hand_overs.retain(|one| one.hook.ends_readiness);
    let Some(own) = hand_overs.iter().find(|one| one.pod == uid(&outage.pod)) else {
        return Duration::ZERO;
    };
    let (ever, is_under_notice) = (history.ever(), matches!(twin.plot.drainer, Drainer::Spot(_)));
    let down = hand_overs.iter().filter(|one| {
        one.pod == own.pod
            || (is_under_notice && one.hook.name == own.hook.name && one.at.time <= outage.since)
    });
    let left = down.filter_map(|one| ever.get(&one.pod)).map(|pod| {
        history
            .first(pod, Event::is_deletion)
            .map_or_else(Instant::now, |event| event.seen)
    });
    left.max().map_or(Duration::ZERO, |left| {
        left.saturating_duration_since(outage.since)
    })
}
