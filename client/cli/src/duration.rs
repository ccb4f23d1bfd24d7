//! Seconds as people read them: `768h`, `1h30m`, `45s`.

use std::time::Duration;

use serde_json::Value;

/// Hours, minutes and seconds; parts that are nought are left out behind the first.
pub(crate) fn in_words(seconds: u64) -> String {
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

/// A time from such words, also `1.5m` and `500ms`, or from a number of seconds alone.
pub(crate) fn parse(text: &str) -> Option<Duration> {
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

/// Whether the field's name says that its number is a time in seconds.
pub(crate) fn is_named_so(field: &str) -> bool {
    let ends = ["period", "ttl", "duration"];
    let is = |end: &str| {
        field.strip_suffix(end).is_some_and(|rest| rest.is_empty() || rest.ends_with('_'))
    };
    ends.into_iter().any(is) || ["lease_max", "ttl_max"].contains(&field)
}

/// The field's value in words if it is a time.
pub(crate) fn of_field(field: &str, value: &Value) -> Option<String> {
    value.as_u64().filter(|_| is_named_so(field)).map(in_words)
}

/// With their seconds. `ms` stands before `m`, with which it begins.
const UNITS: [(&str, f64); 4] = [("ms", 0.001), ("h", 3600.0), ("m", 60.0), ("s", 1.0)];

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn times_are_short() {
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
            assert_eq!(in_words(seconds), text);
            assert_eq!(parse(text), Some(Duration::from_secs(seconds)));
        }
        let ms = |text| parse(text).map(|time| time.as_millis());
        assert_eq!(["90", "1.5m", "1s500ms"].map(ms), [Some(90_000), Some(90_000), Some(1500)]);
        assert_eq!(["1m30", "s", "-1s", "5x"].map(ms), [None; 4]);
    }

    #[test]
    fn only_fields_that_hold_times_are_changed() {
        for field in ["ttl", "token_ttl", "creation_ttl", "period", "lease_duration", "ttl_max"] {
            assert_eq!(of_field(field, &json!(60)).as_deref(), Some("1m"), "{field}");
        }
        assert_eq!(of_field("subttl", &json!(60)), None);
        assert_eq!(of_field("num_uses", &json!(60)), None);
        assert_eq!(of_field("ttl", &json!("60")), None);
    }
}
