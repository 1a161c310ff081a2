//! How long a running replacement gets to become available.

use std::fmt;
use std::time::Duration;

use super::startup::{MAX_STARTUP, Startup};
use crate::times;

/// What sets a [`Timeout`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Basis {
    /// The workload's `surge-timeout` annotation.
    Own,
    /// `--surge-timeout`.
    Flag,
    /// The startup probe allows this long.
    StartupProbe(Duration),
    /// The old pod took this long to become ready.
    EarlierStart(Duration),
    /// The old pod could not be read, so the slowest start is assumed.
    Unknown,
}

/// How long a surge waits for a running replacement. Displays as a clause that explains the length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timeout {
    /// How long.
    pub length: Duration,
    /// What determined the length.
    pub basis: Basis,
}

impl Timeout {
    /// The workload's `own` timeout. Without one, the longest of the flag, the startup probe's allowance, and twice the time
    /// that the `old` pod took.
    #[must_use]
    pub fn of(own: Option<Duration>, flag: Duration, old: Option<Startup>) -> Self {
        let (needed, basis) = match old {
            None => (MAX_STARTUP, Basis::Unknown),
            Some(Startup { probe, took, .. }) if probe >= took.saturating_mul(2) => {
                (probe, Basis::StartupProbe(probe))
            }
            Some(Startup { took, .. }) => (took.saturating_mul(2), Basis::EarlierStart(took)),
        };
        let (length, basis) = match (own, needed.min(MAX_STARTUP)) {
            (Some(own), _) => (own, Basis::Own),
            (None, needed) if needed > flag => (needed, basis),
            (None, _) => (flag, Basis::Flag),
        };
        Self { length, basis }
    }

    /// Whether the timeout is longer than `--surge-timeout` because the pod is expected to start slowly.
    #[must_use]
    pub const fn is_extended(self) -> bool {
        !matches!(self.basis, Basis::Own | Basis::Flag)
    }
}

impl fmt::Display for Timeout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |time: Duration| times::seconds(time.as_secs());
        let length = text(self.length);
        match self.basis {
            Basis::Own => write!(f, "the workload's surge-timeout is {length}"),
            Basis::Flag => write!(f, "the controller's --surge-timeout is {length}"),
            Basis::StartupProbe(probe) if probe == self.length => {
                write!(f, "the startup probe allows {length}")
            }
            Basis::StartupProbe(probe) => {
                write!(
                    f,
                    "the startup probe allows {}, of which {length} count",
                    text(probe)
                )
            }
            Basis::EarlierStart(took) => write!(
                f,
                "the old pod took {} to become ready, so a replacement gets {length}",
                text(took)
            ),
            Basis::Unknown => write!(f, "the old pod could not be read, so a replacement gets {length}"),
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
            let old = Startup {
                probe: Duration::from_mins(probe),
                took: Duration::from_mins(took),
                ..Startup::default()
            };
            let found = Timeout::of(own.map(Duration::from_mins), Duration::from_mins(flag), Some(old));
            assert_eq!(found.length, Duration::from_mins(expected), "{found}");
            assert!(found.to_string().contains(why), "{found}");
        }
        assert_eq!(Timeout::of(None, Duration::ZERO, None).length, MAX_STARTUP);
    }
}
