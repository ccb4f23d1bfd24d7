//! Selects the HTTP headers that pass between a client and a plugin.

use std::collections::BTreeMap;

use conclave_kernel::Request;
use conclave_mount::pattern::matches_glob;

use crate::wire::Texts;

/// No setting lets a plugin read or set these: they carry credentials, or frame the message.
const RESERVED: &[&str] = &[
    "connection",
    "content-length",
    "keep-alive",
    "transfer-encoding",
    "upgrade",
    "x-vault-mfa",
    "x-vault-token",
];

/// The allowed headers of a request, without any value that contains its token.
pub(crate) fn of_request(request: &Request, allowed: &[String]) -> BTreeMap<String, Texts> {
    let has_token =
        |value: &str| request.token.as_ref().is_some_and(|it| value.contains(it.expose()));
    let sent = request.headers.iter().filter(|(name, _)| is_allowed(name, allowed));
    sent.filter_map(|(name, values)| {
        let values: Vec<_> = values.iter().filter(|value| !has_token(value)).cloned().collect();
        (!values.is_empty()).then(|| (capitalize(name), Texts { values }))
    })
    .collect()
}

/// The allowed headers of a response, with lower-case names.
pub(crate) fn of_response(
    set: &BTreeMap<String, Texts>,
    allowed: &[String],
) -> Vec<(String, String)> {
    let all = set.iter().flat_map(|(name, texts)| {
        texts.values.iter().map(|value| (name.to_ascii_lowercase(), value.clone()))
    });
    all.filter(|(name, value)| is_allowed(name, allowed) && is_value(value)).collect()
}

/// Whether a header can have this value.
pub(crate) fn is_value(value: &str) -> bool {
    !value.contains(char::is_control)
}

fn is_allowed(name: &str, allowed: &[String]) -> bool {
    allowed.iter().any(|pattern| matches_glob(&pattern.to_ascii_lowercase(), name))
        && !name.is_empty()
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
        && !RESERVED.contains(&name)
}

/// The form under which Go programs look a header up: `X-Request-Id`.
fn capitalize(name: &str) -> String {
    let letters = name.chars().zip("-".chars().chain(name.chars()));
    letters.map(|(c, previous)| if previous == '-' { c.to_ascii_uppercase() } else { c }).collect()
}
