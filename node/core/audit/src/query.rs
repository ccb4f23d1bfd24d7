//! The query of a request, as an object and as `request_uri`.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use crate::object::write_string;
use crate::record::RequestPart;
use crate::values::Rules;

/// Writes a query that is not empty.
pub(crate) fn write_object(query: &BTreeMap<String, String>, rules: Rules<'_>, out: &mut Vec<u8>) {
    for (number, (name, value)) in query.iter().enumerate() {
        out.push(if number == 0 { b'{' } else { b',' });
        rules.write_name(name, rules.route.parameter(name).0, out);
        match rules.is_readable(name) {
            true => write_string(value, out),
            false => rules.key.write(value.as_bytes(), out),
        }
    }
    out.push(b'}');
}

/// The canonical URI, with only the parameters whose values may be readable. As in Vault, it is
/// empty for a request without a query.
pub(crate) fn uri(request: &RequestPart<'_>, rules: Rules<'_>) -> String {
    let listing =
        matches!(request.operation, "list" | "scan").then_some((request.operation, "true"));
    if listing.is_none() && request.query.is_none_or(BTreeMap::is_empty) {
        return String::new();
    }
    let sent = request.query.into_iter().flatten().map(|(name, value)| (&**name, &**value));
    let shown = sent.filter(|(name, value)| {
        let is_number = value.parse::<i64>().is_ok() || value.parse::<bool>().is_ok();
        rules.is_readable(name) || is_number && rules.route.parameter(name).1.shows_numbers()
    });
    let mut uri = String::from("/v1/");
    push_encoded(request.namespace.path, &mut uri);
    push_encoded(request.path.trim_end_matches('/'), &mut uri);
    for (number, (name, value)) in listing.into_iter().chain(shown).enumerate() {
        uri.push(if number == 0 { '?' } else { '&' });
        push_encoded(name, &mut uri);
        uri.push('=');
        push_encoded(value, &mut uri);
    }
    uri
}

fn push_encoded(text: &str, uri: &mut String) {
    for byte in text.bytes() {
        if byte.is_ascii_alphanumeric() || b"-._~/".contains(&byte) {
            uri.push(byte.into());
        } else {
            let _ = write!(uri, "%{byte:02X}");
        }
    }
}
