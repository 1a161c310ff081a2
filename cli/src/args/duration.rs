//! Durations on the command line.

pub(crate) use drydock_machinery::duration::parse as parse_duration;

/// Parses a duration to whole seconds. It rounds up, so that a short duration does not become 0, which for several flags means
/// "do not wait".
pub(crate) fn seconds(text: &str) -> Result<i32, String> {
    let seconds = parse_duration(text)
        .map_err(|error| error.to_string())?
        .as_nanos()
        .div_ceil(1_000_000_000);
    i32::try_from(seconds).map_err(|_| "the duration is too long".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_day_has_24_hours() {
        for (text, hours) in [("1d", 24), ("1d12h", 36), ("2 days", 48), ("1w", 168), ("3h", 3)] {
            assert_eq!(seconds(text), Ok(hours * 3600), "{text}");
        }
        for text in ["1", "-1d", "1 month", "1y", "999999d"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
