//! Go's time layouts, such as `2006-01-02T15:04:05Z07:00`.

mod parse;

use jiff::tz::TimeZone;
use jiff::{Timestamp, ZonedDateTime};

pub use parse::parse;

/// Formats a Unix time in milliseconds by a Go layout, in UTC.
pub fn format(layout: &str, now_ms: u64) -> String {
    let time = i64::try_from(now_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    format_zoned(layout, &time.unwrap_or(Timestamp::MAX).to_zoned_datetime(TimeZone::UTC))
}

/// Formats a time by a Go layout. Text that is not part of Go's reference time is copied.
pub fn format_zoned(layout: &str, time: &ZonedDateTime) -> String {
    let zone = time.time_zone();
    let is_unnamed = *zone != TimeZone::UTC && zone.to_fixed_offset().is_ok();
    let text = |token: Token<'_>| match token {
        Token::Literal(character) => character.to_string(),
        Token::Field("MST", _) if is_unnamed => offset("-0700", time.offset().seconds()),
        Token::Field(_, format) => time.strftime(format).to_string(),
        Token::Offset(pattern) => offset(pattern, time.offset().seconds()),
        Token::Fraction(pattern) => fraction(pattern, time.subsec_nanosecond()),
    };
    tokens(layout).map(text).collect()
}

fn offset(pattern: &str, seconds: i32) -> String {
    if seconds == 0 && pattern.starts_with('Z') {
        return "Z".to_owned();
    }
    let (sign, all) = (if seconds < 0 { '-' } else { '+' }, seconds.abs());
    let colon = if pattern.contains(':') { ":" } else { "" };
    let text = format!("{sign}{:02}{colon}{:02}{colon}{:02}", all / 3600, all / 60 % 60, all % 60);
    text[..pattern.len()].to_owned()
}

/// `.000` keeps trailing zeros and `.999` removes them.
fn fraction(pattern: &str, nanoseconds: i32) -> String {
    let mut text = format!("{}{nanoseconds:09}", &pattern[..1]);
    text.truncate(pattern.len());
    if pattern.ends_with('0') {
        return text;
    }
    text.trim_end_matches('0').trim_end_matches(['.', ',']).to_owned()
}

#[derive(Clone, Copy)]
enum Token<'a> {
    Literal(char),
    /// A row of [`ELEMENTS`].
    Field(&'static str, &'static str),
    /// Such as `-0700` or `Z07:00`.
    Offset(&'a str),
    /// Such as `.000` or `,99`.
    Fraction(&'a str),
}

fn tokens(mut rest: &str) -> impl Iterator<Item = Token<'_>> {
    std::iter::from_fn(move || {
        let first = rest.chars().next()?;
        let (length, token) = element(rest).unwrap_or((first.len_utf8(), Token::Literal(first)));
        rest = &rest[length..];
        Some(token)
    })
}

/// The element at the start of `rest`, with its length.
fn element(rest: &str) -> Option<(usize, Token<'_>)> {
    if let Some(after) = rest.strip_prefix(['Z', '-']) {
        let length = 1 + OFFSETS.iter().find(|pattern| after.starts_with(**pattern))?.len();
        return Some((length, Token::Offset(&rest[..length])));
    }
    if let Some(after) = rest.strip_prefix(['.', ',']) {
        let digit = after.chars().next().filter(|digit| matches!(digit, '0' | '9'))?;
        let beyond = after.trim_start_matches(digit);
        let length = rest.len() - beyond.len();
        let is_number = beyond.starts_with(|next: char| next.is_ascii_digit());
        return (!is_number).then(|| (length, Token::Fraction(&rest[..length])));
    }
    let &(name, format) = ELEMENTS.iter().find(|(name, _)| rest.starts_with(name))?;
    let inside_a_word = rest[name.len()..].starts_with(|next: char| next.is_ascii_lowercase());
    let is_text = (inside_a_word && matches!(name, "Jan" | "Mon")) || rest.starts_with("_2006");
    (!is_text).then_some((name.len(), Token::Field(name, format)))
}

/// Each element of a layout with its `strftime` format. An element precedes its prefixes.
const ELEMENTS: &[(&str, &str)] = &[
    ("January", "%B"),
    ("Jan", "%b"),
    ("Monday", "%A"),
    ("Mon", "%a"),
    ("MST", "%Z"),
    ("2006", "%Y"),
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
];

/// What follows `Z` or `-` in an offset. An element precedes its prefixes.
const OFFSETS: [&str; 5] = ["07:00:00", "070000", "07:00", "0700", "07"];
