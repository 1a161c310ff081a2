//! Formats times and durations for messages, and tells whether a time on an object is recent.

use drydock_machinery::table::time_since;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// No clock of a working cluster is further ahead of another.
const MAX_CLOCK_SKEW: SignedDuration = SignedDuration::from_hours(24);

/// Whether `moment` lies further in the future than a difference of clocks can explain. Whoever writes an object can choose its
/// times, and such a time says nothing about when something has happened.
pub fn is_far_future(moment: Timestamp, now: Timestamp) -> bool {
    moment.duration_since(now) > MAX_CLOCK_SKEW
}

/// The moment, unless it [is in the far future](is_far_future).
pub fn plausible(moment: Option<Timestamp>, now: Timestamp) -> Option<Timestamp> {
    moment.filter(|at| !is_far_future(*at, now))
}

/// Whether `moment` was less than `limit` ago. A time in the far future is not recent, or it would stay so for ever.
pub fn is_recent(moment: Timestamp, now: Timestamp, limit: SignedDuration) -> bool {
    now.duration_since(moment) < limit && !is_far_future(moment, now)
}

/// How long ago `moment` was, as `kubectl` prints ages; `?` if `moment` is `None`.
pub fn ago(moment: Option<Timestamp>, now: Timestamp) -> String {
    match moment {
        Some(moment) => time_since(Some(moment.min(now)), now),
        None => "?".to_owned(),
    }
}

/// The time left until `moment`, as `kubectl` prints ages; `None` once `moment` has come.
pub fn until(moment: Timestamp, now: Timestamp) -> Option<String> {
    (moment > now).then(|| time_since(Some(now), moment))
}

/// A number of seconds, as `kubectl` prints ages.
pub fn seconds(seconds: u64) -> String {
    let seconds = i64::try_from(seconds).unwrap_or(i64::MAX / 4);
    let end = Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX);
    time_since(Some(Timestamp::UNIX_EPOCH), end)
}

/// Converts an optional Kubernetes `Time` to a `Timestamp`.
pub fn timestamp(time: Option<&Time>) -> Option<Timestamp> {
    time.map(|time| time.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_recent_despite_clock_skew_but_not_in_the_far_future() {
        let now = Timestamp::from_second(1000).unwrap();
        for (age, expected) in [(60, false), (59, true), (-3600, true), (-90_000, false)] {
            let moment = now - SignedDuration::from_secs(age);
            assert_eq!(
                is_recent(moment, now, SignedDuration::from_mins(1)),
                expected,
                "{age}"
            );
        }
    }

    #[test]
    fn times_are_told_from_now() {
        let now = Timestamp::from_second(1000).unwrap();
        let at = |second| Timestamp::from_second(second).unwrap();
        assert_eq!(ago(Some(at(940)), now), "60s");
        assert_eq!(ago(Some(at(1500)), now), "0s", "clocks differ");
        assert_eq!(ago(None, now), "?");
        assert_eq!(until(at(1040), now).as_deref(), Some("40s"));
        assert_eq!(until(at(1000), now), None);
        assert_eq!(seconds(150), "2m30s");
    }
}
