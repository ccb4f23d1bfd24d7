//! `Last-Modified` and `If-Modified-Since` (RFC 9110, section 13.1.3).

use conclave_mount::{Context, Raw};
use jiff::Timestamp;
use jiff::fmt::rfc2822::{DateTimeParser, DateTimePrinter};

use crate::error::{Cause, Result};
use crate::fields::now;

/// A change gets its time before it commits, and from another node's clock. A copy from shortly
/// after that time may therefore lack it, and must not be confirmed as current.
const SETTLING_SECONDS: u64 = 60;

/// Responds with 304 if the client's copy includes the change made at `changed_at`.
pub(super) fn respond(
    cx: &Context<'_>,
    changed_at: u64,
    full: impl FnOnce() -> Raw,
) -> Result<Raw> {
    let settled_at = changed_at + SETTLING_SECONDS;
    let since = cx.header("if-modified-since").and_then(|text| {
        u64::try_from(DateTimeParser::new().parse_timestamp(text).ok()?.as_second()).ok()
    });
    let is_current = since.is_some_and(|since| (settled_at..=now(cx)).contains(&since));
    let modified = Timestamp::from_second(settled_at.min(now(cx)) as i64).internal()?;
    let modified = DateTimePrinter::new().timestamp_to_rfc9110_string(&modified).internal()?;
    Ok(if is_current { Raw::empty(304) } else { full() }.with_header("last-modified", modified))
}
