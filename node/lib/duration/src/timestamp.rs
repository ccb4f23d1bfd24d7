//! Formats wall times, which are milliseconds since the Unix epoch.

use jiff::Timestamp;

/// Formats a time as RFC 3339 in UTC, without trailing zeros in the fraction. A time beyond
/// [`Timestamp::MAX`] is clamped to it.
pub fn rfc3339(unix_ms: u64) -> String {
    timestamp(unix_ms).to_string()
}

/// Like [`rfc3339`], but returns `None` for a time that is out of range.
pub fn checked_rfc3339(unix_ms: u64) -> Option<String> {
    checked_timestamp(unix_ms).map(|time| time.to_string())
}

/// Converts a time for use with other formats. A time beyond [`Timestamp::MAX`] is clamped to it.
pub fn timestamp(unix_ms: u64) -> Timestamp {
    checked_timestamp(unix_ms).unwrap_or(Timestamp::MAX)
}

fn checked_timestamp(unix_ms: u64) -> Option<Timestamp> {
    Timestamp::from_millisecond(unix_ms.try_into().ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fraction_has_no_trailing_zeros() {
        for (unix_ms, expected) in [
            (0, "1970-01-01T00:00:00Z"),
            (1_521_685_466_945, "2018-03-22T02:24:26.945Z"),
            (1_521_685_466_900, "2018-03-22T02:24:26.9Z"),
        ] {
            assert_eq!(rfc3339(unix_ms), expected);
            assert_eq!(checked_rfc3339(unix_ms).as_deref(), Some(expected));
        }
    }

    #[test]
    fn a_time_out_of_range_is_clamped_or_rejected() {
        for unix_ms in [u64::MAX / 2, u64::MAX] {
            assert!(rfc3339(unix_ms).starts_with("9999-12-30"));
            assert_eq!(checked_rfc3339(unix_ms), None);
        }
    }
}
