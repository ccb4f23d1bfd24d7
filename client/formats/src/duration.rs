//! Formats seconds as durations such as `768h`, `1h30m` and `45s`.

pub use conclave_sdk::parse_duration as parse;
use serde_json::Value;

/// Formats hours, minutes and seconds, omitting the parts that are zero.
pub fn format(seconds: u64) -> String {
    let (hours, minutes, rest) = (seconds / 3600, seconds / 60 % 60, seconds % 60);
    let mut text = String::new();
    if hours > 0 {
        text += &format!("{hours}h");
    }
    if minutes > 0 {
        text += &format!("{minutes}m");
    }
    if rest > 0 || text.is_empty() {
        text += &format!("{rest}s");
    }
    text
}

/// Whether a field of this name holds a duration in seconds.
pub fn is_duration_field(field: &str) -> bool {
    let suffixes = ["period", "ttl", "duration"];
    let is = |suffix: &str| {
        field.strip_suffix(suffix).is_some_and(|rest| rest.is_empty() || rest.ends_with('_'))
    };
    suffixes.into_iter().any(is) || ["lease_max", "ttl_max"].contains(&field)
}

/// Formats a field's value if it is a duration.
pub fn of_field(field: &str, value: &Value) -> Option<String> {
    value.as_u64().filter(|_| is_duration_field(field)).map(format)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::time::Duration;

    #[test]
    fn durations_omit_zero_parts_and_round_trip() {
        for (seconds, text) in [
            (0, "0s"),
            (45, "45s"),
            (60, "1m"),
            (90, "1m30s"),
            (3600, "1h"),
            (3601, "1h1s"),
            (5400, "1h30m"),
            (2_764_800, "768h"),
        ] {
            assert_eq!(format(seconds), text);
            assert_eq!(parse(text), Some(Duration::from_secs(seconds)));
        }
        let ms = |text| parse(text).map(|time| time.as_millis());
        assert_eq!(["90", "1.5m", "1s500ms"].map(ms), [Some(90_000), Some(90_000), Some(1500)]);
        assert_eq!(["1m30", "s", "-1s", "5x"].map(ms), [None; 4]);
    }

    #[test]
    fn only_duration_fields_are_formatted() {
        for field in ["ttl", "token_ttl", "creation_ttl", "period", "lease_duration", "ttl_max"] {
            assert_eq!(of_field(field, &json!(60)).as_deref(), Some("1m"), "{field}");
        }
        assert_eq!(of_field("subttl", &json!(60)), None);
        assert_eq!(of_field("num_uses", &json!(60)), None);
        assert_eq!(of_field("ttl", &json!("60")), None);
    }
}
