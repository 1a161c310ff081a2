//! Durations such as `1h30m`: [`parse`] for what people type, [`parse_go_duration`] where Kubernetes defines the format.

mod go;
mod human;

use std::str::FromStr;
use std::time::Duration;

use jiff::{SignedDuration, Span, SpanRelativeTo};

pub use self::go::{DurationError, parse_go_duration};
pub(crate) use self::human::human_duration;

/// Why the value of a flag or an annotation is rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidDuration {
    /// The text is not a duration.
    #[error("{0:?} is not a duration such as 90s or 10m")]
    Syntax(String),
    /// The duration is below zero.
    #[error("a duration cannot be negative")]
    Negative,
}

/// Parses a duration in Go's format, or spelled out as in `2 hours`, `1d12h` and `PT2H`. A day has 24 hours.
pub fn parse(text: &str) -> Result<Duration, InvalidDuration> {
    let parsed = parse_go_duration(text)
        .map(SignedDuration::from_nanos)
        .ok()
        .or_else(|| {
            text.parse::<Span>()
                .ok()?
                .to_duration(SpanRelativeTo::days_are_24_hours())
                .ok()
        })
        // Go's limit of 292 years, so that adding it to a time cannot overflow.
        .filter(|parsed| i64::try_from(parsed.as_nanos()).is_ok())
        .ok_or_else(|| InvalidDuration::Syntax(text.to_owned()))?;
    Duration::try_from(parsed).map_err(|_| InvalidDuration::Negative)
}

/// The value of a flag, read by [`parse`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GoDuration(pub Duration);

impl FromStr for GoDuration {
    type Err = InvalidDuration;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        parse(text).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_take_go_durations_and_spelled_out_ones() {
        for text in [
            "90s",
            "1m30s",
            "30s1m",
            "1.5m",
            ".025h",
            "1m 30s",
            "90 seconds",
            "PT1M30S",
        ] {
            assert_eq!(parse(text), Ok(Duration::from_secs(90)), "{text}");
        }
        assert_eq!(parse("0"), Ok(Duration::ZERO));
        for (text, hours) in [("1d", 24), ("1d12h", 36), ("2 days", 48), ("1w", 168)] {
            assert_eq!(parse(text), Ok(Duration::from_hours(hours)), "{text}");
        }
        for text in ["-5s", "-1d"] {
            assert_eq!(parse(text), Err(InvalidDuration::Negative));
        }
        for text in ["", "10", "soon", "1 month", "1y", "999999d", "3000000h"] {
            assert_eq!(parse(text), Err(InvalidDuration::Syntax(text.to_owned())));
        }
    }
}
