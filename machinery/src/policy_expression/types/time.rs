//! The range and the syntax of timestamps.

use std::sync::LazyLock;

use jiff::Timestamp;
use jiff::civil::Date;
use regex::Regex;

const NANOS: i128 = 1_000_000_000;
/// The start of the year 1, which is the zero value of timestamps.
pub(in crate::policy_expression) const FIRST: Timestamp = Timestamp::constant(-62_135_596_800, 0);
/// The start of the year 10000, in seconds since the epoch.
const END: i128 = 253_402_300_800;

/// The timestamp at these nanoseconds since the epoch, if CEL has it. jiff ends 26 hours before CEL does; the rest counts as
/// its last instant, since `9999-12-31T23:59:59Z` commonly stands for "never".
pub(in crate::policy_expression) fn from_nanos(nanos: i128) -> Option<Timestamp> {
    if !(FIRST.as_nanosecond()..END * NANOS).contains(&nanos) {
        return None;
    }
    Timestamp::from_nanosecond(nanos.min(Timestamp::MAX.as_nanosecond())).ok()
}

/// Seconds since the epoch, rounded down.
pub(in crate::policy_expression) fn seconds(time: Timestamp) -> i64 {
    time.as_second() - i64::from(time.subsec_nanosecond() < 0)
}

/// Parses RFC 3339 as Go does.
pub(in crate::policy_expression) fn parse(text: &str) -> Option<Timestamp> {
    static SYNTAX: LazyLock<Result<Regex, regex::Error>> = LazyLock::new(|| {
        Regex::new(concat!(
            r"(?-u)^(\d{4}-\d\d-\d\d)T([01]?\d|2[0-3]):([0-5]\d):([0-5]\d)(?:[.,](\d{1,9})\d*)?",
            r"(?:Z|([+-])([01]\d|2[0-4]):([0-5]\d|60))$"
        ))
    });
    let parts = SYNTAX.as_ref().ok()?.captures(text)?;
    let part = |index| parts.get(index).map_or("", |part| part.as_str());
    let number = |index| part(index).parse::<i128>().unwrap_or_default();
    let day = part(1)
        .parse::<Date>()
        .ok()?
        .duration_since(Date::constant(1970, 1, 1));
    let offset = (number(7) * 60 + number(8)) * if part(6) == "-" { -1 } else { 1 };
    let seconds = (number(2) * 60 + number(3) - offset) * 60 + number(4);
    let fraction: i128 = format!("{:0<9}", part(5)).parse().ok()?;
    from_nanos(day.as_nanos() + seconds * NANOS + fraction)
}
