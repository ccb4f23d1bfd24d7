//! Durations in requests and responses.

/// A duration as Go prints it: `0s`, `1h30m0s`, `1.5s`.
pub fn format_duration(ms: u64) -> String {
    let (hours, minutes) = (ms / 3_600_000, ms / 60_000 % 60);
    let (seconds, fraction) = (ms / 1000 % 60, ms % 1000);
    let mut text = String::new();
    if hours > 0 {
        text.push_str(&format!("{hours}h"));
    }
    if hours > 0 || minutes > 0 {
        text.push_str(&format!("{minutes}m"));
    }
    text.push_str(&seconds.to_string());
    if fraction > 0 {
        text.push_str(format!(".{fraction:03}").trim_end_matches('0'));
    }
    text.push('s');
    text
}

/// Parses a duration such as `90`, `1h30m`, `1.5h` or `7d` into milliseconds, rounding down.
pub fn parse_duration(text: &str) -> Option<u64> {
    conclave_duration::parse(text)?.as_millis().try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_print_as_go_prints_them() {
        let cases =
            [(0, "0s"), (1500, "1.5s"), (61_000, "1m1s"), (12_319_000, "3h25m19s"), (5, "0.005s")];
        for (ms, text) in cases {
            assert_eq!(format_duration(ms), text);
        }
    }

    #[test]
    fn milliseconds_round_down_and_do_not_overflow() {
        assert_eq!(parse_duration("1999us"), Some(1));
        assert_eq!(parse_duration(&u64::MAX.to_string()), None);
    }

    #[test]
    fn formatted_durations_round_trip() {
        for ms in [0, 1, 1500, 59_000, 60_000, 3_599_010, 86_400_000, 1_000_000_007_000] {
            assert_eq!(parse_duration(&format_duration(ms)), Some(ms));
        }
    }
}
