//! The methods of numbers, times, durations and versions.

use conclave_template::format_zoned_time;
use jiff::tz::TimeZone;
use jiff::{Span, ZonedDateTime};

use super::times::{self, LOCAL, OUT_OF_RANGE};
use super::{Args, Outcome, Value, ok};
use crate::template::value::Integer;
use crate::template::version::Version;

pub(in crate::template) fn method(receiver: &Value, name: &str, args: Args) -> Outcome {
    let own = Args(std::slice::from_ref(receiver));
    let order = || receiver.compare(args.any(0)?);
    let result = match (receiver, name) {
        (_, "String") => receiver.description().map(Value::from),
        (Value::Number(_), "Int64") => Some(Value::int64(own.int(0)?)),
        (Value::Number(_), "Float64") => Some(own.float(0)?.into()),
        (Value::Time(_) | Value::Version(_), "Compare") => Some((order()? as i64).into()),
        (Value::Time(_) | Value::Version(_), "Equal") => Some(order()?.is_eq().into()),
        (Value::Time(_), "Before") | (Value::Version(_), "LessThan") => {
            Some(order()?.is_lt().into())
        }
        (Value::Time(_), "After") | (Value::Version(_), "GreaterThan") => {
            Some(order()?.is_gt().into())
        }
        (Value::Version(_), "LessThanEqual") => Some(order()?.is_le().into()),
        (Value::Version(_), "GreaterThanEqual") => Some(order()?.is_ge().into()),
        (Value::Version(version), _) => of_version(version, name),
        (Value::Time(time), _) if args.0.is_empty() => of_time(time, name),
        (Value::Time(time), _) => return calculate(time, name, args),
        (Value::Typed(Integer::Duration, nanoseconds), _) => of_duration(*nanoseconds, name),
        _ => None,
    };
    result.ok_or_else(|| format!("a {} has no field {name}", receiver.type_name()))
}

fn of_version(version: &Version, name: &str) -> Option<Value> {
    let position = |name| ["Major", "Minor", "Patch"].into_iter().position(|known| known == name);
    Some(match (name, name.strip_prefix("Inc")) {
        ("Prerelease", _) => version.prerelease.as_str().into(),
        ("Metadata", _) => version.metadata.as_str().into(),
        ("Original", _) => version.original.as_str().into(),
        (_, Some(name)) => version.increment(position(name)?).into(),
        (_, None) => version.numbers[position(name)?].into(),
    })
}

fn of_time(time: &ZonedDateTime, name: &str) -> Option<Value> {
    let since_1970 =
        |unit: i128| Value::int64(time.timestamp().as_nanosecond().div_euclid(unit) as i64);
    Some(match name {
        "Year" => Value::Int(time.year().into()),
        "Month" => Value::Typed(Integer::Month, time.month().into()),
        "Day" => Value::Int(time.day().into()),
        "YearDay" => Value::Int(time.day_of_year().into()),
        "Weekday" => Value::Typed(Integer::Weekday, time.weekday().to_sunday_zero_offset().into()),
        "Hour" => Value::Int(time.hour().into()),
        "Minute" => Value::Int(time.minute().into()),
        "Second" => Value::Int(time.second().into()),
        "Nanosecond" => Value::Int(time.subsec_nanosecond().into()),
        "Unix" => since_1970(1_000_000_000),
        "UnixMilli" => since_1970(1_000_000),
        "UnixMicro" => since_1970(1000),
        "UnixNano" => since_1970(1),
        "UTC" => time.with_time_zone(TimeZone::UTC).into(),
        "Local" => time.with_time_zone(LOCAL.clone()).into(),
        "IsZero" => (time.timestamp() == times::ZERO).into(),
        _ => return None,
    })
}

fn calculate(time: &ZonedDateTime, name: &str, args: Args) -> Outcome {
    match name {
        "Format" => ok(format_zoned_time(args.text(0)?, time)),
        "Add" => times::add(time, args.int(0)?.into()),
        "AddDate" => {
            let months = args.int(0)?.saturating_mul(12).saturating_add(args.int(1)?);
            ok(add_date(time, months, args.int(2)?).map_err(|_| OUT_OF_RANGE)?)
        }
        "Sub" => {
            let difference = time.timestamp().duration_since(args.time(0)?.timestamp());
            Ok(Value::Typed(Integer::Duration, difference.as_nanos()))
        }
        "Truncate" | "Round" => {
            let unit = i128::from(args.int(0)?).max(1);
            let excess = time.timestamp().duration_since(times::ZERO).as_nanos().rem_euclid(unit);
            times::add(time, if name == "Round" && 2 * excess >= unit { unit } else { 0 } - excess)
        }
        _ => Err(format!("a time has no method {name} with arguments")),
    }
}

/// As in Go, a day beyond the end of the new month carries over into the next.
fn add_date(time: &ZonedDateTime, months: i64, days: i64) -> Result<ZonedDateTime, jiff::Error> {
    let month = time.date().first_of_month().checked_add(Span::new().try_months(months)?)?;
    let days = Span::new().try_days(days.saturating_add(i64::from(time.day()) - 1))?;
    time.time_zone().to_zoned_datetime(month.checked_add(days)?.to_datetime(time.time()))
}

fn of_duration(nanoseconds: i128, name: &str) -> Option<Value> {
    Some(match name {
        "Hours" => (nanoseconds as f64 / 3600e9).into(),
        "Minutes" => (nanoseconds as f64 / 60e9).into(),
        "Seconds" => (nanoseconds as f64 / 1e9).into(),
        "Milliseconds" => Value::Typed(Integer::Int64, nanoseconds / 1_000_000),
        "Microseconds" => Value::Typed(Integer::Int64, nanoseconds / 1000),
        "Nanoseconds" => Value::Typed(Integer::Int64, nanoseconds),
        _ => return None,
    })
}
