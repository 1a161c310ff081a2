//! Tracks a drain across successive snapshots: how many pods each node had, how fast they leave, and how long the rest may take.

use std::collections::{BTreeMap, VecDeque};

use jiff::Timestamp;

use super::DrainSnapshot;

/// The window of measurements to keep, in seconds. The rate of leaving pods is measured from the oldest kept measurement, which
/// can be much older than the window.
const WINDOW_SECONDS: i64 = 300;
/// At most this many measurements are kept.
const MAX_MEASUREMENTS: usize = 600;

/// What has been observed since the command began to follow the drain.
#[derive(Debug, Clone, Default)]
pub(crate) struct ProgressHistory {
    /// For each node, the highest number of pods that still had to leave it.
    peaks: BTreeMap<String, usize>,
    /// A measurement (a time, and the number of pods left) for each change of that number. Measurements from before the window
    /// are gradually dropped.
    measurements: VecDeque<(Timestamp, usize)>,
    /// When the number of pods left last went down. Until it has gone down, the time of the first snapshot.
    last_gone: Option<Timestamp>,
    /// How many snapshots were added.
    observations: usize,
}

/// How fast a drain is progressing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pace {
    /// There is no rate yet, as when the number of pods has not gone down.
    Unknown,
    /// At the measured rate, this many seconds are left.
    SecondsLeft(u64),
    /// The number of remaining pods has not gone down for this many seconds.
    Stalled(u64),
}

/// A drain counts as stalled if the number of remaining pods has not gone down for this long.
const STALLED_AFTER_SECONDS: i64 = 60;

impl ProgressHistory {
    /// Records a snapshot.
    pub(crate) fn add(&mut self, snapshot: &DrainSnapshot, now: Timestamp) {
        self.observations = self.observations.saturating_add(1);
        for node in &snapshot.nodes {
            let peak = self.peaks.entry(node.name.clone()).or_insert(0);
            *peak = (*peak).max(node.left);
        }
        let left = snapshot.left();
        let before = self.measurements.back().map(|(_, left)| *left);
        if self.last_gone.is_none() || before.is_some_and(|before| left < before) {
            self.last_gone = Some(now);
        }
        if before != Some(left) {
            self.measurements.push_back((now, left));
        }
        // Keep the last measurement from before the window: it gives the number of pods at the window's start.
        while self.measurements.len() > 2
            && (self.measurements.len() > MAX_MEASUREMENTS
                || self
                    .measurements
                    .get(1)
                    .is_some_and(|(at, _)| now.duration_since(*at).as_secs() > WINDOW_SECONDS))
        {
            self.measurements.pop_front();
        }
    }

    /// Whether more than one snapshot was added, so that there can be progress to show.
    pub(crate) const fn shows_progress(&self) -> bool {
        self.observations > 1
    }

    /// The highest number of pods that still had to leave this node, over all snapshots.
    pub(crate) fn peak(&self, node: &str) -> usize {
        self.peaks.get(node).copied().unwrap_or_default()
    }

    /// Estimates the remaining time from the rate at which pods have left since the oldest kept measurement, or reports a stall.
    pub(crate) fn pace(&self, now: Timestamp) -> Pace {
        let (Some((begin, first)), Some((_, left))) = (self.measurements.front(), self.measurements.back())
        else {
            return Pace::Unknown;
        };
        if *left == 0 {
            return Pace::SecondsLeft(0);
        }
        let stalled_seconds = self
            .last_gone
            .map_or(0, |last| now.duration_since(last).as_secs());
        if stalled_seconds >= STALLED_AFTER_SECONDS {
            return Pace::Stalled(u64::try_from(stalled_seconds).unwrap_or_default());
        }
        let gone = first.saturating_sub(*left);
        let elapsed = u64::try_from(now.duration_since(*begin).as_secs()).unwrap_or_default();
        if gone == 0 || elapsed == 0 {
            return Pace::Unknown;
        }
        let (gone, left) = (gone as u64, *left as u64);
        Pace::SecondsLeft((elapsed * left).div_ceil(gone))
    }
}
