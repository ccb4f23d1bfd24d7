//! Go's time layouts, such as `2006-01-02T15:04:05Z07:00`, in UTC.

use jiff::Timestamp;

/// Formats a Unix time in milliseconds by a Go layout. Text that is not part of Go's reference time is copied.
pub fn format(layout: &str, now_ms: u64) -> String {
    let time = i64::try_from(now_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    let time = time.unwrap_or(Timestamp::MAX);
    let (mut output, mut rest) = (String::new(), layout);
    while let Some(first) = rest.chars().next() {
        let (used, text) = fraction(rest, now_ms % 1000)
            .or_else(|| element(rest, time))
            .unwrap_or_else(|| (first.len_utf8(), first.to_string()));
        output.push_str(&text);
        rest = &rest[used..];
    }
    output
}

fn element(rest: &str, time: Timestamp) -> Option<(usize, String)> {
    let (name, format) = ELEMENTS.iter().find(|(name, _)| rest.starts_with(name))?;
    let inside_a_word = rest[name.len()..].starts_with(|next: char| next.is_ascii_lowercase());
    if inside_a_word && matches!(*name, "Jan" | "Mon") {
        return None;
    }
    Some((name.len(), time.strftime(format).to_string()))
}

/// `.000` keeps trailing zeros and `.999` removes them.
fn fraction(rest: &str, ms: u64) -> Option<(usize, String)> {
    let after = rest.strip_prefix(['.', ','])?;
    let digit = after.chars().next().filter(|digit| matches!(digit, '0' | '9'))?;
    let beyond = after.trim_start_matches(digit);
    if beyond.starts_with(|next: char| next.is_ascii_digit()) {
        return None;
    }
    let count = after.len() - beyond.len();
    let text = format!("{}{}", &rest[..1], &format!("{ms:03}000000")[..count.min(9)]);
    let trimmed = text.trim_end_matches('0').trim_end_matches(['.', ',']);
    Some((count + 1, if digit == '9' { trimmed.to_owned() } else { text }))
}

/// Each element of a layout with its `strftime` format. An element precedes its prefixes.
const ELEMENTS: &[(&str, &str)] = &[
    ("January", "%B"),
    ("Jan", "%b"),
    ("Monday", "%A"),
    ("Mon", "%a"),
    ("MST", "UTC"),
    ("2006", "%Y"),
    ("_2006", "_%Y"),
    ("002", "%j"),
    ("__2", "%_j"),
    ("_2", "%e"),
    ("01", "%m"),
    ("02", "%d"),
    ("03", "%I"),
    ("04", "%M"),
    ("05", "%S"),
    ("06", "%y"),
    ("15", "%H"),
    ("1", "%-m"),
    ("2", "%-d"),
    ("3", "%-I"),
    ("4", "%-M"),
    ("5", "%-S"),
    ("PM", "%p"),
    ("pm", "%P"),
    ("Z07:00:00", "Z"),
    ("Z070000", "Z"),
    ("Z07:00", "Z"),
    ("Z0700", "Z"),
    ("Z07", "Z"),
    ("-07:00:00", "+00:00:00"),
    ("-070000", "+000000"),
    ("-07:00", "+00:00"),
    ("-0700", "+0000"),
    ("-07", "+00"),
];
