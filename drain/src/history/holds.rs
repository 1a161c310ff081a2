//! Detects a drainer that gave up while the eviction bridge was delaying its evictions.
//!
//! No drainer announces that it gives up. It uncordons the node, or stops retrying while the bridge still blocks pods. Once all
//! pods are terminating, a drainer makes no attempts anyway, so then only the elapsed time suggests a failure.

use std::collections::HashMap;

use jiff::{SignedDuration, Timestamp};

use super::occupancy::Occupancy;
use super::progress::Progress;
use super::record::History;
use super::site::Site;
use super::stop::Stop;
use crate::node_drain::drainers::Retries;

/// After this long without a recorded attempt, a drainer that retries promptly counts as stopped. The bridge records an attempt
/// only if the last record is 10 s old, so such a drainer's records are up to 20 s apart.
const SILENCE: SignedDuration = SignedDuration::from_secs(25);
/// The timeout that many drainers have for a node. A drainer that is not known to retry promptly may pause for almost as long.
const COMMON_LIMIT: SignedDuration = SignedDuration::from_mins(5);
/// How many short pauses show that an unknown drainer retries promptly.
const PROOF: u32 = 2;
/// An uncordon causes the withdrawal of the requests, but may be seen up to this much later than the withdrawal.
const LAG: SignedDuration = SignedDuration::from_secs(3);

/// One run of a drainer whose evictions the bridge delays, or has delayed.
#[derive(Debug)]
struct Run {
    site: Site,
    /// The first attempt, and the last that was recorded.
    since: Timestamp,
    last: Option<Timestamp>,
    /// When this replica first saw the record of the last attempt.
    heard: Timestamp,
    /// How many pauses the drainer has made between attempts; `None` once a pause was long.
    short_pauses: Option<u32>,
    held_until: Timestamp,
    has_deadline: bool,
    is_told: bool,
}

impl Run {
    fn new(progress: &Progress, since: Timestamp, now: Timestamp) -> Self {
        let is_prompt = progress.drainer.retries == Retries::Promptly;
        Self {
            site: progress.site.clone(),
            since,
            last: None,
            heard: now,
            short_pauses: Some(if is_prompt { PROOF } else { 0 }),
            held_until: now,
            has_deadline: false,
            is_told: false,
        }
    }

    fn hear(&mut self, last: Option<Timestamp>, now: Timestamp) {
        if last <= self.last {
            return;
        }
        if self.last.is_some() {
            let is_short = now.duration_since(self.heard) < SILENCE;
            let count = self.short_pauses.filter(|_| is_short);
            self.short_pauses = count.map(|count| count.saturating_add(1));
        }
        (self.last, self.heard, self.is_told) = (last, now, false);
    }

    /// The drainer's last attempt, if it has since been silent for longer than it normally pauses.
    fn fell_silent(&self, now: Timestamp) -> Option<Timestamp> {
        let is_prompt = self.short_pauses >= Some(PROOF);
        let patience = if is_prompt { SILENCE } else { COMMON_LIMIT };
        self.last.filter(|_| now.duration_since(self.heard) >= patience)
    }

    /// Whether the drainer has probably timed out while waiting for pods that the bridge let it evict late. An attempt after
    /// `COMMON_LIMIT` would show that the drainer has no such timeout.
    fn is_overdue(&self, now: Timestamp) -> bool {
        !self.has_deadline
            && now.duration_since(self.since) >= COMMON_LIMIT
            && now.duration_since(self.heard) >= SILENCE
            && self.held_until.duration_since(self.since) >= SILENCE
            && self
                .last
                .is_some_and(|last| last.duration_since(self.since) < COMMON_LIMIT)
    }

    fn seconds(&self, until: Timestamp) -> u64 {
        until
            .duration_since(self.since)
            .as_secs()
            .try_into()
            .unwrap_or_default()
    }

    fn tell(&mut self, at: Timestamp, is_presumed: bool) -> Option<(Site, Stop)> {
        let stop = Stop {
            since: self.since,
            seconds: self.seconds(at),
            held_seconds: is_presumed.then(|| self.seconds(self.held_until)),
        };
        (!std::mem::replace(&mut self.is_told, true)).then(|| (self.site.clone(), stop))
    }
}

/// The runs of drainers, by node.
#[derive(Debug, Default)]
pub struct Holds(HashMap<String, Run>);

impl Holds {
    /// Updates the runs from all nodes that are being drained; call it about once a second. Returns the drainers newly found to
    /// have stopped.
    pub fn observe(
        &mut self,
        nodes: &[Progress],
        occupancy: &Occupancy,
        now: Timestamp,
    ) -> Vec<(Site, Stop)> {
        let (mut before, mut stops) = (std::mem::take(&mut self.0), Vec::new());
        for progress in nodes {
            let (node, attempts) = (&progress.site.node, progress.attempts.as_ref());
            let known = before.remove(node).filter(|run| {
                let is_same = run.last.is_some() && attempts.is_some_and(|one| one.since == run.since);
                run.site.drainer == progress.site.drainer && (is_same || attempts.is_none())
            });
            let begun = progress
                .held_since
                .map(|held| attempts.map_or(held, |one| one.since));
            let Some(mut run) = known.or_else(|| Some(Run::new(progress, begun?, now))) else {
                continue;
            };
            run.hear(attempts.and_then(|one| one.last), now);
            if progress.held_since.is_some() {
                (run.held_until, run.has_deadline) = (now, progress.has_deadline);
                stops.extend(run.fell_silent(now).and_then(|last| run.tell(last, false)));
            } else if occupancy.has_terminating(node) && run.is_overdue(now) {
                stops.extend(run.tell(now, true));
            }
            self.0.insert(node.clone(), run);
        }
        // These nodes are back in service, or deleted.
        for (node, mut run) in before {
            if now.duration_since(run.held_until) <= LAG && !occupancy.was_empty(&node, run.held_until) {
                let was_silent = now.duration_since(run.heard) >= SILENCE;
                stops.extend(run.tell(run.last.filter(|_| was_silent).unwrap_or(now), false));
            }
        }
        stops
    }
}

impl History {
    /// Records that a drainer has stopped. Returns whether that is new, since the previous recorder may have seen it too.
    pub fn add_stop(&mut self, site: &Site, stop: &Stop, now: Timestamp) -> bool {
        let drain = self.drain_at(site, now);
        drain.is_some_and(|drain| drain.stop.replace(stop.clone()).as_ref() != Some(stop))
    }
}
