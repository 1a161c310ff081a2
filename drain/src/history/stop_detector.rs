//! Detects a *drainer*, such as `kubectl drain`, that gave up while the *bridge*, our eviction webhook, was delaying its
//! evictions.
//!
//! A drainer does not tell the bridge that it gives up. It uncordons the node, or stops retrying while the bridge still blocks
//! pods. Once all pods are terminating, a drainer makes no attempts anyway, so then only the elapsed time suggests a failure.

use std::collections::HashMap;

use jiff::{SignedDuration, Timestamp};

use super::drained_node::DrainedNode;
use super::occupancy::NodeOccupancy;
use super::progress::NodeDrainProgress;
use super::record::History;
use super::stop::DrainerStop;
use crate::node_drain::drainers::RetryBehavior;

/// After this long without a recorded eviction attempt, a drainer that retries every few seconds (*promptly*) counts as stopped.
/// The bridge records an attempt only if it has recorded none for 10 s, so such a drainer's recorded attempts can be 20 s apart.
const STOPPED_AFTER: SignedDuration = SignedDuration::from_secs(25);
/// The timeout that many drainers have for a node. A drainer that is not known to retry promptly may pause for almost as long.
const COMMON_DRAINER_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);
/// After this many short pauses between recorded attempts, and no long one, any drainer counts as retrying promptly. A pause is
/// short if it is below `STOPPED_AFTER`.
const MIN_SHORT_PAUSES: u32 = 2;
/// An uncordon makes Drydock withdraw the node's EvictionRequests. The watch of nodes is assumed to show the uncordon at most
/// this much later than the watch of EvictionRequests shows the withdrawal.
const MAX_UNCORDON_LAG: SignedDuration = SignedDuration::from_secs(3);

/// One drainer's series of eviction attempts on one node, which the bridge delays or has delayed.
#[derive(Debug)]
struct DelayedDrainerRun {
    drained_node: DrainedNode,
    /// The time of the first eviction attempt. If none was recorded, `NodeDrainProgress::delayed_since`.
    since: Timestamp,
    /// The time of the last attempt that the bridge has recorded.
    last: Option<Timestamp>,
    /// When this controller replica first saw the record of the last attempt.
    last_seen_at: Timestamp,
    /// Counts the drainer's short pauses between attempts; `None` once a pause was long. It starts at `MIN_SHORT_PAUSES` for a
    /// drainer that is known to retry promptly.
    short_pauses: Option<u32>,
    delayed_until: Timestamp,
    has_deadline: bool,
    is_reported: bool,
}

impl DelayedDrainerRun {
    fn new(progress: &NodeDrainProgress, since: Timestamp, now: Timestamp) -> Self {
        let is_prompt = progress.drainer.retries == RetryBehavior::Promptly;
        Self {
            drained_node: progress.drained_node.clone(),
            since,
            last: None,
            last_seen_at: now,
            short_pauses: Some(if is_prompt { MIN_SHORT_PAUSES } else { 0 }),
            delayed_until: now,
            has_deadline: false,
            is_reported: false,
        }
    }

    fn record_attempt(&mut self, last: Option<Timestamp>, now: Timestamp) {
        if last <= self.last {
            return;
        }
        if self.last.is_some() {
            let is_short = now.duration_since(self.last_seen_at) < STOPPED_AFTER;
            let count = self.short_pauses.filter(|_| is_short);
            self.short_pauses = count.map(|count| count.saturating_add(1));
        }
        (self.last, self.last_seen_at, self.is_reported) = (last, now, false);
    }

    /// The time of the last recorded attempt, if the drainer has since been silent for long enough to count as stopped.
    fn stopped_at(&self, now: Timestamp) -> Option<Timestamp> {
        let is_prompt = self.short_pauses >= Some(MIN_SHORT_PAUSES);
        let timeout = if is_prompt {
            STOPPED_AFTER
        } else {
            COMMON_DRAINER_TIMEOUT
        };
        self.last
            .filter(|_| now.duration_since(self.last_seen_at) >= timeout)
    }

    /// Whether the drainer has probably timed out while it waited for pods to terminate, after the bridge had delayed their
    /// eviction. The drainer's timeout is assumed to be `COMMON_DRAINER_TIMEOUT`. So the result is false if the drainer made an
    /// attempt after that time, or if the bridge had a deadline for the drain.
    fn is_overdue(&self, now: Timestamp) -> bool {
        !self.has_deadline
            && now.duration_since(self.since) >= COMMON_DRAINER_TIMEOUT
            && now.duration_since(self.last_seen_at) >= STOPPED_AFTER
            && self.delayed_until.duration_since(self.since) >= STOPPED_AFTER
            && self
                .last
                .is_some_and(|last| last.duration_since(self.since) < COMMON_DRAINER_TIMEOUT)
    }

    fn seconds(&self, until: Timestamp) -> u64 {
        until
            .duration_since(self.since)
            .as_secs()
            .try_into()
            .unwrap_or_default()
    }

    fn report_once(&mut self, at: Timestamp, is_presumed: bool) -> Option<(DrainedNode, DrainerStop)> {
        let stop = DrainerStop {
            since: self.since,
            seconds: self.seconds(at),
            held_seconds: is_presumed.then(|| self.seconds(self.delayed_until)),
        };
        (!std::mem::replace(&mut self.is_reported, true)).then(|| (self.drained_node.clone(), stop))
    }
}

/// Tracks, by node name, the eviction attempts of drainers that the bridge has delayed. Node autoscalers are not tracked.
#[derive(Debug, Default)]
pub struct DrainerStopDetector(HashMap<String, DelayedDrainerRun>);

impl DrainerStopDetector {
    /// Returns the drainers that are newly found to have stopped. Call it about once a second, with all nodes that are being
    /// drained.
    pub fn observe(
        &mut self,
        nodes: &[NodeDrainProgress],
        occupancy: &NodeOccupancy,
        now: Timestamp,
    ) -> Vec<(DrainedNode, DrainerStop)> {
        let (mut before, mut stops) = (std::mem::take(&mut self.0), Vec::new());
        for progress in nodes {
            let (node, attempts) = (&progress.drained_node.node, progress.attempts.as_ref());
            let known = before.remove(node).filter(|run| {
                let is_same = run.last.is_some() && attempts.is_some_and(|one| one.since == run.since);
                run.drained_node.drainer == progress.drained_node.drainer && (is_same || attempts.is_none())
            });
            let begun = progress
                .delayed_since
                .map(|delayed_since| attempts.map_or(delayed_since, |one| one.since));
            let Some(mut run) = known.or_else(|| Some(DelayedDrainerRun::new(progress, begun?, now))) else {
                continue;
            };
            run.record_attempt(attempts.map(|one| one.last), now);
            if progress.delayed_since.is_some() {
                (run.delayed_until, run.has_deadline) = (now, progress.has_deadline);
                stops.extend(run.stopped_at(now).and_then(|last| run.report_once(last, false)));
            } else if occupancy.has_terminating(node) && run.is_overdue(now) {
                stops.extend(run.report_once(now, true));
            }
            self.0.insert(node.clone(), run);
        }
        // The nodes left in `before` have returned to service or been deleted since the last call. Report a stop if the bridge
        // was delaying evictions until just now, and the node was not emptied.
        for (node, mut run) in before {
            if now.duration_since(run.delayed_until) <= MAX_UNCORDON_LAG
                && !occupancy.was_empty(&node, run.delayed_until)
            {
                let was_silent = now.duration_since(run.last_seen_at) >= STOPPED_AFTER;
                stops.extend(run.report_once(run.last.filter(|_| was_silent).unwrap_or(now), false));
            }
        }
        stops
    }
}

impl History {
    /// Records that a drainer has stopped. Returns `false` if this stop is already recorded, for example by another controller
    /// replica.
    pub fn add_stop(&mut self, drained_node: &DrainedNode, stop: &DrainerStop, now: Timestamp) -> bool {
        let drain = self.drain_entry(drained_node, now);
        drain.is_some_and(|drain| drain.stop.replace(stop.clone()).as_ref() != Some(stop))
    }
}
