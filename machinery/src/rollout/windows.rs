//! `spec.windows`: the weekly periods in which nodes may start.
//!
//! A window opens and closes when the local clock first reaches its time. So a time that daylight saving skips is the moment
//! of the change, and a time that it repeats is its first occurrence.

use std::ops::Range;

use drydock_client::noderollout::{MAX_WINDOWS, Window};
use jiff::Timestamp;
use jiff::civil::{Date, Time, Weekday};
use jiff::tz::{AmbiguousOffset, TimeZone, TimeZoneDatabase};

use crate::field_error::{ErrorList, FieldError, FieldPath};

const DAYS: [&str; 7] = ["Mon", "Tue", "Wed", "Thu", "Fri", "Sat", "Sun"];
/// From yesterday to two weeks ahead: daylight saving can skip one opening of a weekly window.
const DAYS_SEARCHED: usize = 16;

/// The parsed windows of a rollout. Without any, nodes may always start.
#[derive(Debug, Clone, Default)]
pub struct Windows(Vec<Weekly>);

#[derive(Debug, Clone)]
struct Weekly {
    /// Empty for every day.
    days: Vec<Weekday>,
    start: Time,
    end: Time,
    zone: TimeZone,
}

impl Windows {
    /// Parses the windows, with the time zones that this program carries.
    ///
    /// # Errors
    /// All errors, with paths below `spec.windows`.
    pub fn parse(windows: &[Window]) -> Result<Self, ErrorList> {
        let path = FieldPath::new("spec").child("windows");
        if windows.len() > MAX_WINDOWS {
            return Err(FieldError::too_many(&path, windows.len(), MAX_WINDOWS).into());
        }
        let (mut parsed, mut errors) = (Vec::new(), ErrorList::new());
        for (index, window) in windows.iter().enumerate() {
            let path = path.index(index);
            let days = parse_days(&window.days, &path.child("days"), &mut errors);
            let start = parse_time(&window.start, &path.child("start"));
            let end = parse_time(&window.end, &path.child("end"));
            match (start, end, parse_zone(&window.time_zone, &path.child("timeZone"))) {
                (Ok(start), Ok(end), Ok(zone)) => parsed.push(Weekly {
                    days,
                    start,
                    end,
                    zone,
                }),
                (start, end, zone) => {
                    errors.extend([start.err(), end.err(), zone.err()].into_iter().flatten());
                }
            }
        }
        if errors.is_empty() {
            Ok(Self(parsed))
        } else {
            Err(errors)
        }
    }

    /// Whether a node may start.
    pub fn is_open(&self, now: Timestamp) -> bool {
        self.0.is_empty() || self.periods(now).any(|period| period.contains(&now))
    }

    /// When the next window opens; `None` while one is open.
    pub fn next_opening(&self, now: Timestamp) -> Option<Timestamp> {
        self.opening(now).filter(|start| *start > now)
    }

    /// The start of the window that is open at this time, or else of the next one; `None` without windows.
    pub fn opening(&self, at: Timestamp) -> Option<Timestamp> {
        self.periods(at).map(|period| period.start).min()
    }

    /// Of each window, the first period that has not ended.
    fn periods(&self, now: Timestamp) -> impl Iterator<Item = Range<Timestamp>> {
        self.0.iter().filter_map(move |window| window.period(now))
    }
}

impl Weekly {
    fn period(&self, now: Timestamp) -> Option<Range<Timestamp>> {
        let yesterday = self.zone.to_datetime(now).date().yesterday().ok();
        std::iter::successors(yesterday, |day| day.tomorrow().ok())
            .take(DAYS_SEARCHED)
            .filter(|day| self.days.is_empty() || self.days.contains(&day.weekday()))
            .filter_map(|day| {
                let last = if self.end > self.start {
                    day
                } else {
                    day.tomorrow().ok()?
                };
                Some(self.reaches(day, self.start)?..self.reaches(last, self.end)?)
            })
            .find(|period| !period.is_empty() && period.end > now)
    }

    /// When the local clock first shows this time or a later one.
    fn reaches(&self, day: Date, time: Time) -> Option<Timestamp> {
        let local = self.zone.to_ambiguous_timestamp(day.to_datetime(time));
        let is_skipped = matches!(local.offset(), AmbiguousOffset::Gap { .. });
        let earlier = local.earlier().ok()?;
        if is_skipped {
            return self
                .zone
                .following(earlier)
                .next()
                .map(|change| change.timestamp());
        }
        Some(earlier)
    }
}

fn parse_days(names: &[String], path: &FieldPath, errors: &mut ErrorList) -> Vec<Weekday> {
    let mut days = Vec::new();
    for (index, name) in names.iter().enumerate() {
        let mut week = DAYS.into_iter().zip(Weekday::Monday.cycle_forward());
        match week.find(|(known, _)| *known == name.as_str()) {
            None => errors.push(FieldError::not_supported(
                &path.index(index),
                name.as_str(),
                &DAYS,
            )),
            Some((_, day)) if days.contains(&day) => {
                errors.push(FieldError::duplicate(&path.index(index), name.as_str()));
            }
            Some((_, day)) => days.push(day),
        }
        if errors.is_full() {
            break;
        }
    }
    days
}

fn parse_time(text: &str, path: &FieldPath) -> Result<Time, FieldError> {
    if text.is_empty() {
        return Err(FieldError::required(path, ""));
    }
    let number = |digits: &str| {
        let has_two = digits.len() == 2 && digits.bytes().all(|byte| byte.is_ascii_digit());
        digits.parse::<i8>().ok().filter(|_| has_two)
    };
    text.split_once(':')
        .and_then(|(hour, minute)| Time::new(number(hour)?, number(minute)?, 0, 0).ok())
        .ok_or_else(|| FieldError::invalid(path, text, "must be a time as HH:MM, from 00:00 to 23:59"))
}

fn parse_zone(name: &str, path: &FieldPath) -> Result<TimeZone, FieldError> {
    if name.is_empty() {
        return Ok(TimeZone::UTC);
    }
    let zone = TimeZoneDatabase::bundled().get(name).ok();
    zone.filter(|zone| !zone.is_unknown())
        .ok_or_else(|| FieldError::invalid(path, name, "must be an IANA time zone, such as Europe/Berlin"))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn parse(windows: Value) -> Result<Windows, ErrorList> {
        Windows::parse(&from_value::<Vec<Window>>(windows).unwrap())
    }

    fn berlin(day: &str, start: &str, end: &str) -> Windows {
        parse(json!([{"days": [day], "start": start, "end": end, "timeZone": "Europe/Berlin"}])).unwrap()
    }

    /// Each case is a time in UTC of 2026, and `open` or the next opening.
    fn check(windows: &Windows, cases: &[(&str, &str)]) {
        let at = |text: &str| format!("2026-{text}:00Z").parse::<Timestamp>().unwrap();
        for (now, expected) in cases {
            let next = (*expected != "open").then(|| at(expected));
            let found = (windows.is_open(at(now)), windows.next_opening(at(now)));
            assert_eq!(found, (next.is_none(), next), "at {now}");
        }
    }

    #[test]
    fn a_window_crosses_midnight_from_the_day_on_which_it_opens() {
        let cases = [
            ("01-03T01:00", "01-03T21:00"),
            ("01-03T20:59", "01-03T21:00"),
            ("01-03T21:00", "open"),
            ("01-04T02:59", "open"),
            ("01-04T03:00", "01-10T21:00"),
        ];
        check(&berlin("Sat", "22:00", "04:00"), &cases);
    }

    #[test]
    fn skipped_times_are_the_moment_of_the_change() {
        // On 29 March at 01:00 UTC, 02:00 becomes 03:00.
        let night = [("03-29T01:59", "open"), ("03-29T02:00", "04-04T20:00")];
        check(&berlin("Sat", "22:00", "04:00"), &night);
        let opens = [("03-29T00:59", "03-29T01:00"), ("03-29T01:14", "open")];
        check(&berlin("Sun", "02:30", "03:15"), &opens);
        let closes = [("03-29T00:59", "open"), ("03-29T01:00", "04-04T23:00")];
        check(&berlin("Sun", "01:00", "02:30"), &closes);
        check(
            &berlin("Sun", "02:00", "02:30"),
            &[("03-22T01:30", "04-05T00:00")],
        );
    }

    #[test]
    fn repeated_times_are_their_first_occurrence() {
        // On 25 October at 01:00 UTC, 03:00 becomes 02:00.
        let opens = [
            ("10-25T00:29", "10-25T00:30"),
            ("10-25T01:15", "open"),
            ("10-25T02:59", "open"),
        ];
        check(&berlin("Sun", "02:30", "04:00"), &opens);
        let closes = [("10-25T00:29", "open"), ("10-25T01:15", "11-01T00:00")];
        check(&berlin("Sun", "01:00", "02:30"), &closes);
    }

    #[test]
    fn the_earliest_window_counts_and_the_defaults_are_every_day_in_utc() {
        let windows = parse(
            json!([{"days": ["Sun"], "start": "00:00", "end": "00:00"}, {"start": "12:00", "end": "13:00"}]),
        );
        let cases = [
            ("01-02T13:00", "01-03T12:00"),
            ("01-03T13:00", "01-04T00:00"),
            ("01-04T23:59", "open"),
            ("01-05T00:00", "01-05T12:00"),
        ];
        check(&windows.unwrap(), &cases);
        check(&Windows::default(), &[("01-01T00:00", "open")]);
    }

    #[test]
    fn every_fault_has_its_path() {
        let errors = parse(json!([
            {"days": ["Sat", "Saturday", "Sat"], "start": "24:00", "end": "4:00", "timeZone": "Berlin"},
            {"start": "+1:00", "timeZone": "Etc/Unknown"},
        ]))
        .unwrap_err();
        let paths = errors
            .iter()
            .map(|error| error.field().trim_start_matches("spec.windows"));
        assert_eq!(
            paths.collect::<Vec<_>>().join(" "),
            "[0].days[1] [0].days[2] [0].start [0].end [0].timeZone [1].start [1].end [1].timeZone"
        );
    }
}
