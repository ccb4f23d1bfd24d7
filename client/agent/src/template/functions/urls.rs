//! URLs, as Go's `net/url` splits and joins them. Unlike the `url` crate, it normalizes nothing.

use percent_encoding::percent_decode_str;

use super::{Args, Function, Outcome, Value, ok};

pub(super) const ALL: &[Function] = &[
    ("sprig_urlParse", 1, |a| Ok(parse(a.text(0)?).ok_or("the URL is invalid")?)),
    ("sprig_urlJoin", 1, join),
];

fn parse(url: &str) -> Option<Value> {
    let (rest, fragment) = url.split_once('#').unwrap_or((url, ""));
    let is_scheme = |text: &str| {
        text.starts_with(|it: char| it.is_ascii_alphabetic()) && consists_of(text, "+-.")
    };
    let has_control = rest.contains(|it: char| it.is_ascii_control());
    let (scheme, rest) = rest.split_once(':').filter(|it| is_scheme(it.0)).unwrap_or(("", rest));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (opaque, authority, path) = match rest.strip_prefix("//") {
        Some(after) if !scheme.is_empty() || !after.starts_with('/') => {
            let (authority, path) = after.split_at(after.find('/').unwrap_or(after.len()));
            ("", authority, path)
        }
        _ if !scheme.is_empty() && !rest.starts_with('/') => (rest, "", ""),
        _ => ("", "", rest),
    };
    if has_control || looks_like_scheme(path) {
        return None;
    }
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let fields = [
        ("scheme", scheme.to_lowercase().into_bytes()),
        ("userinfo", user_info(user)?.into_bytes()),
        ("host", unescape(host)?),
        ("hostname", unescape(host_name(host)?)?),
        ("path", unescape(path)?),
        ("query", query.into()),
        ("opaque", opaque.into()),
        ("fragment", unescape(fragment)?),
    ];
    Some(Value::map(fields.map(|(name, value)| (name.to_owned(), value.into()))))
}

fn join(args: Args) -> Outcome {
    let parts = Value::Map(args.map(0)?);
    let part = |name: &str| match parts.get(name) {
        None => Ok(String::new()),
        Some(value) if value.bytes().is_some() => Ok(value.to_string()),
        Some(_) => Err(format!("{name} must be a string")),
    };
    let suffix = |text: String, mark: &str| if text.is_empty() { text } else { text + mark };
    let prefix =
        |mark: &str, text: String| if text.is_empty() { text } else { [mark, &text].concat() };
    let user = suffix(user_info(&part("userinfo")?).ok_or("userinfo is invalid")?, "@");
    let host = escape(part("host")?.as_bytes(), "!$&'()*+,;=:[]<>\"");
    let path = escape(part("path")?.as_bytes(), "$&+,/:;=@");
    let (scheme, opaque) = (suffix(part("scheme")?, ":"), part("opaque")?);
    let middle = match format!("{user}{host}") {
        _ if !opaque.is_empty() => opaque,
        authority if authority.is_empty() && (scheme.is_empty() || path.is_empty()) => {
            prefix(if looks_like_scheme(&path) { "./" } else { "" }, path)
        }
        authority => {
            let slash = if host.is_empty() || path.starts_with('/') { "" } else { "/" };
            format!("//{authority}{}", prefix(slash, path))
        }
    };
    let fragment = escape(part("fragment")?.as_bytes(), "$&+,/:;=?@!()*");
    ok([scheme, middle, prefix("?", part("query")?), prefix("#", fragment)].concat())
}

/// Checks `user[:password]`, and escapes it anew.
fn user_info(text: &str) -> Option<String> {
    let parts = text.splitn(2, ':').map(|part| Some(escape(&unescape(part)?, "$&+,;=")));
    let parts: Vec<_> = parts.collect::<Option<_>>()?;
    consists_of(text, "-._:~!$&'()*+,;=%@").then(|| parts.join(":"))
}

/// The host without its port and brackets. `None` if the host or the port is malformed.
fn host_name(host: &str) -> Option<&str> {
    let (name, port) = match host.strip_prefix('[') {
        Some(inside) => inside.rsplit_once(']')?,
        None => host.split_at(host.rfind(':').unwrap_or(host.len())),
    };
    let digits = if port.is_empty() { port } else { port.strip_prefix(':')? };
    let is_invalid = |it: char| it.is_ascii_control() || " \\^`{|}".contains(it);
    (digits.bytes().all(|it| it.is_ascii_digit()) && !name.contains(is_invalid)).then_some(name)
}

fn looks_like_scheme(path: &str) -> bool {
    path.split('/').next().is_some_and(|segment| segment.contains(':'))
}

/// Percent-encodes all but the unreserved characters of RFC 3986 and those in `allowed`.
pub(super) fn escape(bytes: &[u8], allowed: &str) -> String {
    let mut text = String::new();
    for byte in bytes {
        match char::from(*byte) {
            it if it.is_ascii_alphanumeric() || "-_.~".contains(it) || allowed.contains(it) => {
                text.push(it)
            }
            _ => text += percent_encoding::percent_encode_byte(*byte),
        }
    }
    text
}

fn unescape(text: &str) -> Option<Vec<u8>> {
    let is_code = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    text.split('%').skip(1).all(is_code).then(|| percent_decode_str(text).collect())
}

fn consists_of(text: &str, punctuation: &str) -> bool {
    text.chars().all(|it| it.is_ascii_alphanumeric() || punctuation.contains(it))
}
