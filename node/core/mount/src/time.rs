//! Timestamps in responses.

/// Formats Unix milliseconds as RFC 3339 in UTC. 0 means "never" and gives an empty string.
pub fn format_time(ms: u64) -> String {
    if ms == 0 { String::new() } else { conclave_duration::rfc3339(ms) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_rfc_3339() {
        assert_eq!(format_time(0), "");
        assert_eq!(format_time(1_521_685_466_945), "2018-03-22T02:24:26.945Z");
        assert_eq!(format_time(1_521_685_466_000), "2018-03-22T02:24:26Z");
        assert!(format_time(u64::MAX).starts_with("9999-12-30"));
    }
}
