//! Durations as Vault's clients write them.

use std::time::Duration;

/// Parses a duration such as `1h30m`, `1.5m` or `7d`, or a number of seconds. An empty string is zero.
pub fn parse_duration(text: &str) -> Option<Duration> {
    if text.is_empty() { Some(Duration::ZERO) } else { conclave_duration::parse(text) }
}
