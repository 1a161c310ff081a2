//! How long a surge, which starts a pod's replacement before the eviction, waits for a running replacement to become available.

use std::fmt;
use std::time::Duration;

use super::startup::{MAX_STARTUP, StartupTimes};
use crate::text::times;

/// What sets a [`SurgeTimeout`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeoutBasis {
    /// The `surge-timeout` annotation of the workload or of its HPA.
    Annotation,
    /// `--surge-timeout`.
    Flag,
    /// The startup probe allows this long.
    StartupProbe(Duration),
    /// The old pod took this long to become ready.
    EarlierStart(Duration),
    /// The old pod's startup times have not been read, so the slowest start is assumed.
    Unknown,
}

/// How long a surge waits for a running replacement. Displays as a clause that explains the length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SurgeTimeout {
    /// How long the surge waits.
    pub length: Duration,
    /// What determined the length.
    pub basis: TimeoutBasis,
}

impl SurgeTimeout {
    /// Chooses the timeout. If the workload's annotation sets its `own` timeout, that applies.
    ///
    /// Otherwise, the longer of `flag` (`--surge-timeout`) and the expected startup time applies. The expected time is what the
    /// `old` pod's startup probes allow, or twice what that pod took, whichever is longer. It is capped at 45 minutes, and is 45
    /// minutes if `old` is `None`.
    pub fn of(own: Option<Duration>, flag: Duration, old: Option<StartupTimes>) -> Self {
        let (needed, basis) = match old {
            None => (MAX_STARTUP, TimeoutBasis::Unknown),
            Some(StartupTimes { probe, took, .. }) if probe >= took.saturating_mul(2) => {
                (probe, TimeoutBasis::StartupProbe(probe))
            }
            Some(StartupTimes { took, .. }) => (took.saturating_mul(2), TimeoutBasis::EarlierStart(took)),
        };
        let (length, basis) = match (own, needed.min(MAX_STARTUP)) {
            (Some(own), _) => (own, TimeoutBasis::Annotation),
            (None, needed) if needed > flag => (needed, basis),
            (None, _) => (flag, TimeoutBasis::Flag),
        };
        Self { length, basis }
    }

    /// Whether the timeout is longer than `--surge-timeout` because the pod is expected to start slowly.
    pub const fn is_extended(self) -> bool {
        !matches!(self.basis, TimeoutBasis::Annotation | TimeoutBasis::Flag)
    }
}

impl fmt::Display for SurgeTimeout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |time: Duration| times::seconds(time.as_secs());
        let length = text(self.length);
        match self.basis {
            TimeoutBasis::Annotation => write!(f, "the workload's surge-timeout is {length}"),
            TimeoutBasis::Flag => write!(f, "the controller's --surge-timeout is {length}"),
            TimeoutBasis::StartupProbe(probe) if probe == self.length => {
                write!(f, "the startup probe allows {length}")
            }
            TimeoutBasis::StartupProbe(probe) => {
                write!(
                    f,
                    "the startup probe allows {}, of which {length} count",
                    text(probe)
                )
            }
            TimeoutBasis::EarlierStart(took) => write!(
                f,
                "the old pod took {} to become ready, so a replacement gets {length}",
                text(took)
            ),
            TimeoutBasis::Unknown => {
                write!(f, "the old pod could not be read, so a replacement gets {length}")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_of_flag_probe_and_twice_the_start_applies_unless_the_workload_has_its_own() {
        for (own, flag, probe, took, expected, why) in [
            (None, 10, 10, 5, 10, "the controller's --surge-timeout is 10m"),
            (None, 10, 20, 9, 20, "probe allows 20m"),
            (
                None,
                10,
                20,
                15,
                30,
                "took 15m to become ready, so a replacement gets 30m",
            ),
            (None, 10, 60, 0, 45, "allows 60m, of which 45m count"),
            (None, 10, 0, 40, 45, "took 40m"),
            (None, 90, 120, 120, 90, "the controller's --surge-timeout is 90m"),
            (Some(1), 10, 20, 15, 1, "the workload's surge-timeout is 60s"),
            (Some(120), 10, 0, 0, 120, "the workload's surge-timeout is 120m"),
        ] {
            let old = StartupTimes {
                probe: Duration::from_mins(probe),
                took: Duration::from_mins(took),
                ..StartupTimes::default()
            };
            let found = SurgeTimeout::of(own.map(Duration::from_mins), Duration::from_mins(flag), Some(old));
            assert_eq!(found.length, Duration::from_mins(expected), "{found}");
            assert!(found.to_string().contains(why), "{found}");
        }
        assert_eq!(SurgeTimeout::of(None, Duration::ZERO, None).length, MAX_STARTUP);
    }
}
