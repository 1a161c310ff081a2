//! The parts of timestamps and durations.

use jiff::{SignedDuration, Timestamp};

use super::cel_crate;
use super::signature::{Function, Style, no_overload};
use crate::policy_expression::meter::{Failure, Meter, Outcome};
use crate::policy_expression::value::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    ("getDate", Style::Member, 0, 1),
    ("getDayOfMonth", Style::Member, 0, 1),
    ("getDayOfWeek", Style::Member, 0, 1),
    ("getDayOfYear", Style::Member, 0, 1),
    ("getFullYear", Style::Member, 0, 1),
    ("getHours", Style::Member, 0, 1),
    ("getMilliseconds", Style::Member, 0, 1),
    ("getMinutes", Style::Member, 0, 1),
    ("getMonth", Style::Member, 0, 1),
    ("getSeconds", Style::Member, 0, 1),
];

pub(super) fn call(name: &str, arguments: &[Value], _: &mut Meter<'_>) -> Outcome {
    let (time, zone) = match arguments {
        [Value::Duration(duration)] => return of_duration(name, *duration, arguments),
        [Value::Timestamp(time)] => (time, "UTC"),
        [Value::Timestamp(time), Value::String(zone)] => (time, zone.as_ref()),
        _ => return Err(no_overload(name, arguments)),
    };
    part(name, *time, zone)
        .map(Value::Int)
        .ok_or_else(|| Failure::Error(format!("unknown time zone {zone}")))
}

/// The zone is a name, or an offset such as `+02:00`, whose numbers Kubernetes does not limit.
fn part(name: &str, time: Timestamp, zone: &str) -> Option<i64> {
    let Some((hours, minutes)) = zone.split_once(':') else {
        return cel_crate::in_zone(time, name, zone);
    };
    let number = |text: &str| text.parse::<i32>().ok().map(i64::from);
    let sign = if hours.starts_with('-') { -1 } else { 1 };
    let offset = SignedDuration::from_mins(number(hours)? * 60 + sign * number(minutes)?);
    cel_crate::in_zone(time.checked_add(offset).ok()?, name, "UTC")
}

fn of_duration(name: &str, duration: SignedDuration, arguments: &[Value]) -> Outcome {
    Ok(Value::Int(match name {
        "getHours" => duration.as_hours(),
        "getMinutes" => duration.as_mins(),
        "getSeconds" => duration.as_secs(),
        "getMilliseconds" => {
            i64::try_from(duration.as_millis()).map_err(|_| Failure::error("integer overflow"))?
        }
        _ => return Err(no_overload(name, arguments)),
    }))
}
