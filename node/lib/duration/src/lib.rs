//! Parses the durations of requests, flags and configuration files, and formats timestamps.
//! The server and the clients share this crate. It never reads a clock.

mod timestamp;

use std::time::Duration;

pub use timestamp::{checked_rfc3339, rfc3339, timestamp};

/// Parses a Go duration such as `1h30m` or `1.5s`, a number of days such as `7d`, or an integer
/// number of seconds. Returns `None` if the text is empty, malformed, negative or out of range.
pub fn parse(text: &str) -> Option<Duration> {
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let (mut rest, mut total) = (text, 0_u128);
    while !rest.is_empty() {
        let (number, tail) = rest.split_at(rest.find(char::is_alphabetic)?);
        rest = tail.trim_start_matches(char::is_alphabetic);
        total = total.checked_add(nanoseconds(number, tail.strip_suffix(rest)?)?)?;
    }
    (!text.is_empty() && total <= Duration::MAX.as_nanos())
        .then(|| Duration::from_nanos_u128(total))
}

/// Multiplies a decimal number by its unit, without floating-point rounding.
fn nanoseconds(number: &str, unit: &str) -> Option<u128> {
    let unit: u128 = match unit {
        "ns" => 1,
        "us" | "µs" => 1000,
        "ms" => 1_000_000,
        "s" => 1_000_000_000,
        "m" => 60_000_000_000,
        "h" => 3_600_000_000_000,
        "d" => 86_400_000_000_000,
        _ => return None,
    };
    let number = number.strip_prefix('+').unwrap_or(number);
    let (integer, fraction) = number.split_once('.').unwrap_or((number, ""));
    let scaled = |digit: char| Some(u128::from(digit.to_digit(10)?) * unit);
    let integer = integer
        .chars()
        .try_fold(0_u128, |sum, digit| sum.checked_mul(10)?.checked_add(scaled(digit)?))?;
    let fraction = fraction.chars().try_rfold(0, |sum, digit| Some((sum + scaled(digit)?) / 10))?;
    integer.checked_add(fraction).filter(|_| !matches!(number, "" | "."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_valid_durations() {
        for (text, expected) in [
            ("90", Duration::from_secs(90)),
            ("+7d", Duration::from_hours(168)),
            // Spring Vault's format.
            ("7200s0ns", Duration::from_hours(2)),
            ("1.h.5h", Duration::from_mins(90)),
            ("1m0.25s", Duration::from_millis(60_250)),
            ("1ms2us3µs4ns", Duration::from_nanos(1_005_004)),
            (&format!("0.{}s", "3".repeat(60)), Duration::from_nanos(333_333_333)),
        ] {
            assert_eq!(parse(text), Some(expected), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_durations() {
        for text in ["", "h", ".s", "+s", "1x", "-1s", "1.5", "1..5s", "1m30", "1h 2m", "1é2s"] {
            assert_eq!(parse(text), None, "{text:?}");
        }
        for (digits, unit) in [(20, ""), (19, "h"), (60, "ns")] {
            assert_eq!(parse(&("9".repeat(digits) + unit)), None, "{digits} {unit}");
        }
    }
}
