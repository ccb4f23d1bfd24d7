//! Durations as Vault's clients write them.

use std::time::Duration;

/// Parses a duration such as `1h30m`, `1.5m` or `500ms`, or a number of seconds.
pub fn parse_duration(text: &str) -> Option<Duration> {
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let (mut rest, mut sum) = (text, 0.0);
    while !rest.is_empty() {
        let (count, behind) = rest.split_at(rest.find(char::is_alphabetic)?);
        let (unit, seconds) = UNITS.into_iter().find(|(unit, _)| behind.starts_with(unit))?;
        sum += count.parse::<f64>().ok().filter(|count| count.is_sign_positive())? * seconds;
        rest = &behind[unit.len()..];
    }
    Duration::try_from_secs_f64(sum).ok()
}

/// Units in seconds. `ms` precedes its prefix `m`.
const UNITS: [(&str, f64); 4] = [("ms", 0.001), ("h", 3600.0), ("m", 60.0), ("s", 1.0)];
