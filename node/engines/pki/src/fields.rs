//! Values that many requests and responses share.

use std::net::IpAddr;

use conclave_mount::fields::Boolean;
use conclave_mount::{Context, EngineError, Response, format_time, parse_duration};
use conclave_ports::internal::is_future;
use ipnet::IpNet;
use serde_json::{Map, Value, json};

use crate::error::{Result, ensure, invalid};
use crate::syntax;

/// 9999-12-31T23:59:59Z, which RFC 5280 uses for "no expiry".
pub(crate) const TIME_MAX: u64 = 253_402_300_799;
const TIME_MAX_TEXT: &str = "9999-12-31T23:59:59Z";

/// Wall time in Unix seconds.
pub(crate) fn now(cx: &Context<'_>) -> u64 {
    cx.wall_time_ms() / 1000
}

/// The time by which to treat something as expired for good, in Unix seconds. It is [`now`], unless
/// this node's clock is ahead of the cluster time, or that has jumped.
pub(crate) fn erasure_time(cx: &mut Context<'_>) -> Result<u64> {
    let cluster_ms = cx.request.now_ms;
    let erasure_ms = cx.storage().erasure_ms(cluster_ms)?;
    let is_doubtful = erasure_ms < cluster_ms || is_future(cx.wall_time_ms(), cluster_ms);
    Ok(if is_doubtful { now(cx).min(erasure_ms / 1000) } else { now(cx) })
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
    ensure!(!text.starts_with('-'), "invalid value for '{field}': cannot provide negative value");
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
    let bad = |text| invalid!("{field} must hold IP addresses or CIDR blocks, not \"{text:.64}\"");
    texts.iter().map(|text| network(text).map_err(|_| bad(text))).collect()
}

pub(crate) fn check_url(text: &str, field: &str) -> Result<()> {
    let is_plain = text.is_ascii() && !text.contains(char::is_control) && !text.contains("{{");
    ensure!(is_plain && url::Url::parse(text).is_ok(), "invalid URL found in {field}");
    Ok(())
}

/// Stricter than [`check_url`], which URLs that are already stored must keep passing.
pub(crate) fn check_new_url(text: &str, field: &str) -> Result<()> {
    // Active Directory's `ldap:///CN=…` means the client's own domain controller.
    let lacks_host = text.split_once("://").is_some_and(|(scheme, rest)| {
        rest.starts_with('/') && !scheme.eq_ignore_ascii_case("ldap")
    });
    ensure!(!lacks_host, "invalid URL found in {field}: it has no host");
    let is_plain = text.contains("://") && !text.contains(char::is_control);
    let url = syntax::uri(text).filter(|_| is_plain);
    check_url(&url.ok_or_else(|| invalid!("invalid URL found in {field}"))?, field)
}

pub(crate) fn make_id(cx: &Context<'_>) -> String {
    uuid::Builder::from_random_bytes(cx.random()).into_uuid().to_string()
}

/// A response without data.
pub(crate) fn warning(text: impl Into<String>) -> Response {
    Response { warnings: vec![text.into()], ..Response::default() }
}

/// A warning for each of the fields that the request sets.
pub(crate) fn no_effect<const N: usize>(fields: [(&str, bool); N], reason: &str) -> Vec<String> {
    let set = fields.into_iter().filter(|(_, is_set)| *is_set);
    set.map(|(field, _)| format!("{field} has no effect: {reason}")).collect()
}

/// The first items for a message, unless there are none.
pub(crate) fn enumerate(items: Vec<String>) -> Option<String> {
    const SHOWN_MAX: usize = 16;
    let mut shown = Vec::from_iter(items.iter().take(SHOWN_MAX).map(|item| format!("{item:.200}")));
    if items.len() > SHOWN_MAX {
        shown.push(format!("and {} more", items.len() - SHOWN_MAX));
    }
    (!shown.is_empty()).then(|| shown.join(", "))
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
