//! Values that many requests and responses share.

use std::net::IpAddr;

use conclave_mount::fields::Boolean;
use conclave_mount::{Context, EngineError, Response, format_time, parse_duration};
use ipnet::IpNet;
use serde_json::{Map, Value, json};

use crate::error::{Result, ensure, invalid};

/// 9999-12-31T23:59:59Z, which RFC 5280 uses for "no expiry".
pub(crate) const TIME_MAX: u64 = 253_402_300_799;
const TIME_MAX_TEXT: &str = "9999-12-31T23:59:59Z";

/// Wall time in Unix seconds.
pub(crate) fn now(cx: &Context<'_>) -> u64 {
    cx.wall_time_ms() / 1000
}

pub(crate) fn rfc3339(seconds: u64) -> String {
    if seconds >= TIME_MAX { TIME_MAX_TEXT.into() } else { format_time(seconds * 1000) }
}

pub(crate) fn time(text: &str, field: &str) -> Result<u64> {
    // It lies a day beyond the range of `jiff`.
    if text == TIME_MAX_TEXT {
        return Ok(TIME_MAX);
    }
    let seconds = text.parse().ok().and_then(|at: jiff::Timestamp| at.as_second().try_into().ok());
    seconds.ok_or_else(|| invalid!("{field} must be a time such as 2030-01-31T12:00:00Z"))
}

pub(crate) fn seconds(text: &str, field: &str) -> Result<u64> {
    let ms =
        parse_duration(text).ok_or_else(|| invalid!("{field} must be a duration such as 72h"))?;
    Ok(ms.div_ceil(1000))
}

/// A field that is present and not empty.
pub(crate) fn given(field: &Option<String>) -> Option<&str> {
    field.as_deref().filter(|text| !text.is_empty())
}

pub(crate) fn is_set(flag: Option<Boolean>) -> bool {
    flag == Some(Boolean(true))
}

pub(crate) fn networks(texts: &[String], field: &str) -> Result<Vec<IpNet>> {
    let network = |text: &String| text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    let parsed: Option<_> = texts.iter().map(|text| network(text).ok()).collect();
    parsed.ok_or_else(|| invalid!("{field} must hold IP addresses or CIDR blocks"))
}

pub(crate) fn check_url(text: &str, field: &str) -> Result<()> {
    let is_plain = text.is_ascii() && !text.contains(char::is_control) && !text.contains("{{");
    ensure!(is_plain && url::Url::parse(text).is_ok(), "invalid URL found in {field}");
    Ok(())
}

pub(crate) fn make_id(cx: &Context<'_>) -> String {
    uuid::Builder::from_random_bytes(cx.random()).into_uuid().to_string()
}

/// A response without data.
pub(crate) fn warning(text: impl Into<String>) -> Response {
    Response { warnings: vec![text.into()], ..Response::default() }
}

/// A LIST response with `key_info`.
pub(crate) fn listing(key_info: Map<String, Value>) -> Result<Response> {
    if key_info.is_empty() {
        return Err(EngineError::not_found());
    }
    let mut keys: Vec<_> = key_info.keys().collect();
    keys.sort();
    Response::json(&json!({"keys": keys, "key_info": key_info}))
}
