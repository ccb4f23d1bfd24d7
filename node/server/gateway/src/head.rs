//! What the request line and the headers say, read strictly: what could be read in two ways is
//! refused.

use std::collections::BTreeMap;

use conclave_core::{
    Idempotency, IdempotencyKey, KEY_NOT_KEPT, Operation, PassCodes, ReadLevel, Token, Wrap,
    check_namespace,
};
use conclave_proto::ErrorCode;
use http::header::{self, HeaderMap};
use http::{Method, Uri};

use crate::config::TOKEN_BYTES_MAX;
use crate::error::Refusal;
use crate::lenient::is_true;
use crate::path::percent_decode;

/// Query parameters, decoded.
pub(crate) type Query = BTreeMap<String, String>;

/// What the method and `?list=` or `?scan=` ask for.
pub(crate) fn operation(method: &Method, query: &mut Query) -> Result<Operation, Refusal> {
    match method.as_str() {
        "GET" => list_or_read(query),
        "LIST" => {
            query.remove("list");
            Ok(Operation::List)
        }
        "SCAN" => {
            query.remove("scan");
            Ok(Operation::Scan)
        }
        "PUT" | "POST" => Ok(Operation::Write),
        "DELETE" => Ok(Operation::Delete),
        "PATCH" => Ok(Operation::Patch),
        _ => Err(Refusal::unsupported()),
    }
}

/// Whether it is a LIST or a SCAN, in any spelling.
pub(crate) fn lists(method: &Method, uri: &Uri) -> bool {
    query(uri).and_then(|mut query| operation(method, &mut query)).is_ok_and(Operation::lists)
}

fn list_or_read(query: &mut Query) -> Result<Operation, Refusal> {
    match (flag(query, "list")?, flag(query, "scan")?) {
        (false, false) => Ok(Operation::Read),
        (true, false) => Ok(Operation::List),
        (false, true) => Ok(Operation::Scan),
        (true, true) => {
            Err(Refusal::invalid("the list and scan parameters are mutually exclusive"))
        }
    }
}

fn flag(query: &mut Query, name: &str) -> Result<bool, Refusal> {
    match query.remove(name) {
        None => Ok(false),
        Some(value) if is_true(&value) => Ok(true),
        Some(value) if is_false(&value) => Ok(false),
        Some(_) => {
            Err(Refusal::invalid(format!("the query parameter {name} must be true or false")))
        }
    }
}

fn is_false(value: &str) -> bool {
    matches!(value, "0" | "f" | "F" | "false" | "False" | "FALSE")
}

/// The fixed word for a method in metrics.
pub(crate) fn method_label(method: &Method) -> &'static str {
    const LABELS: [&str; 9] =
        ["GET", "PUT", "POST", "DELETE", "LIST", "SCAN", "PATCH", "HEAD", "OPTIONS"];
    LABELS.into_iter().find(|label| *label == method.as_str()).unwrap_or("other")
}

/// The query's parameters. One that stands twice is refused: two readers could pick differently.
pub(crate) fn query(uri: &Uri) -> Result<Query, Refusal> {
    let mut query = Query::new();
    for pair in pairs(uri.query().unwrap_or_default()) {
        let (key, value) = pair.ok_or_else(|| {
            Refusal::invalid("the query contains an invalid percent escape or is not UTF-8")
        })?;
        if query.insert(key, value).is_some() {
            return Err(Refusal::invalid("a query parameter is repeated"));
        }
    }
    Ok(query)
}

/// The pairs of a query or a form, decoded; `None` for one that does not decode.
pub(crate) fn pairs(text: &str) -> impl Iterator<Item = Option<(String, String)>> {
    let decode = |text: &str| percent_decode(&text.replace('+', " ")).ok();
    text.split('&').filter(|pair| !pair.is_empty()).map(move |pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        Some((decode(key)?, decode(value)?))
    })
}

/// The headers with these names, for the audit log. A value that is no text is left out.
pub(crate) fn audited(headers: &HeaderMap, names: Vec<String>) -> BTreeMap<String, Vec<String>> {
    let mut found = BTreeMap::new();
    for name in names {
        let values = headers.get_all(name.as_str()).iter();
        let texts = values.filter_map(|value| std::str::from_utf8(value.as_bytes()).ok());
        let texts: Vec<_> = texts.map(str::to_owned).collect();
        if !texts.is_empty() {
            found.insert(name, texts);
        }
    }
    found
}

/// The token: `X-Vault-Token` first, else `Authorization: Bearer`.
pub(crate) fn token(headers: &HeaderMap) -> Result<Option<Token>, Refusal> {
    if headers.keys().any(|name| name.as_str().starts_with(INLINE_AUTH)) {
        return Err(Refusal::invalid(
            "inline authentication (X-Vault-Inline-Auth-*) is not supported; log in and send the token",
        ));
    }
    let text = match single(headers, "x-vault-token")? {
        Some(text) if !text.is_empty() => text,
        _ => credentials(headers, "bearer")?.unwrap_or_default(),
    };
    if text.len() > TOKEN_BYTES_MAX {
        let refusal = Refusal::invalid(format!("the token exceeds {TOKEN_BYTES_MAX} bytes"));
        return Err(refusal.with_http_status(431));
    }
    Ok((!text.is_empty()).then(|| Token::new(text.to_owned())))
}

/// What `Authorization` says in this scheme. What it says in another is not meant for who asks.
pub(crate) fn credentials<'h>(
    headers: &'h HeaderMap,
    wanted: &str,
) -> Result<Option<&'h str>, Refusal> {
    let Some(value) = single(headers, "authorization")? else { return Ok(None) };
    let of_scheme = value.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case(wanted));
    Ok(of_scheme.map(|(_, credentials)| credentials.trim()))
}

/// The namespace as sent; empty for the root.
pub(crate) fn namespace(headers: &HeaderMap) -> Result<&str, Refusal> {
    Ok(single(headers, "x-vault-namespace")?.unwrap_or_default())
}

/// Whether the caller wants to be told where the leader is, rather than have its request handed on.
pub(crate) fn refuses_forwarding(headers: &HeaderMap) -> Result<bool, Refusal> {
    Ok(single(headers, NO_FORWARDING)?.is_some_and(|value| !value.is_empty()))
}

/// Refuses a request to another namespace than the root: the node is of no namespace.
pub(crate) fn require_root_namespace(headers: &HeaderMap) -> Result<(), Refusal> {
    if check_namespace(namespace(headers)?)?.is_empty() {
        return Ok(());
    }
    Err(Refusal::invalid("operation only available in root namespace; omit X-Vault-Namespace"))
}

/// Whether the answer is to be wrapped.
pub(crate) fn wrapping(headers: &HeaderMap) -> Result<Option<Wrap>, Refusal> {
    let text = |name| single(headers, name).map(Option::unwrap_or_default);
    Ok(Wrap::parse(text("x-vault-wrap-ttl")?, text("x-vault-wrap-format")?)?)
}

/// The codes of second factors that a login brings along: a header for each, or one.
pub(crate) fn pass_codes(headers: &HeaderMap) -> Result<PassCodes, Refusal> {
    let texts = headers.get_all(MFA).iter().map(|value| std::str::from_utf8(value.as_bytes()));
    let texts: Result<Vec<_>, _> = texts.collect();
    let texts = texts.map_err(|_| Refusal::invalid("the header X-Vault-MFA is not UTF-8"))?;
    Ok(PassCodes::new(texts)?)
}

/// For what is answered in a way of its own: who asks for a wrapped answer relies on not seeing it.
pub(crate) fn refuse_wrapping(headers: &HeaderMap) -> Result<(), Refusal> {
    match wrapping(headers)? {
        None => Ok(()),
        Some(_) => Err(Refusal::invalid(NOT_WRAPPED)),
    }
}

/// What is said where an answer cannot be wrapped.
pub(crate) const NOT_WRAPPED: &str = "this response cannot be wrapped; omit X-Vault-Wrap-TTL";

/// The caller's key for a request that changes something; reads have no use for one.
pub(crate) fn idempotency(
    headers: &HeaderMap,
    operation: Operation,
) -> Result<Option<Idempotency>, Refusal> {
    match operation {
        Operation::Read | Operation::List | Operation::Scan => return Ok(None),
        Operation::Write | Operation::Delete | Operation::Patch => {}
    }
    let Some(text) = single(headers, IDEMPOTENCY_KEY)? else { return Ok(None) };
    Ok(Some(Idempotency::Keyed(IdempotencyKey::new(text)?)))
}

/// Refuses a key where the node itself acts, which remembers none: who sends one relies on it.
pub(crate) fn refuse_idempotency(method: &Method, headers: &HeaderMap) -> Result<(), Refusal> {
    let changes = [Method::PUT, Method::POST, Method::PATCH, Method::DELETE].contains(method);
    if changes && headers.contains_key(IDEMPOTENCY_KEY) {
        return Err(Refusal::invalid(KEY_NOT_KEPT));
    }
    Ok(())
}

/// The freshness that the caller asks for.
pub(crate) fn read_level(headers: &HeaderMap) -> Result<ReadLevel, Refusal> {
    for name in ["x-conclave-revision", "x-vault-index"] {
        if let Some(text) = single(headers, name)?.filter(|text| !text.is_empty()) {
            let revision = text.parse().map_err(|_| {
                Refusal::invalid(format!("the header {name} must be a revision, in decimal"))
            })?;
            return Ok(ReadLevel::AtRevision(revision));
        }
    }
    Ok(ReadLevel::Linearizable)
}

/// A compressed body is refused: unpacking it would be work before any limit.
pub(crate) fn require_identity_encoding(headers: &HeaderMap) -> Result<(), Refusal> {
    match single(headers, header::CONTENT_ENCODING.as_str())? {
        None => Ok(()),
        Some(encoding) if encoding.eq_ignore_ascii_case("identity") => Ok(()),
        Some(_) => Err(Refusal::new(
            ErrorCode::UnsupportedMediaType,
            "compressed request bodies are not supported",
        )),
    }
}

/// A patch must say how it is to be merged.
pub(crate) fn require_merge_patch(headers: &HeaderMap) -> Result<(), Refusal> {
    if is_media_type(headers, "application/merge-patch+json")? {
        return Ok(());
    }
    Err(Refusal::new(
        ErrorCode::UnsupportedMediaType,
        "PATCH requires Content-Type application/merge-patch+json",
    ))
}

/// Whether the body is said to be of this type.
pub(crate) fn is_media_type(headers: &HeaderMap, media_type: &str) -> Result<bool, Refusal> {
    let content_type = single(headers, header::CONTENT_TYPE.as_str())?.unwrap_or_default();
    let said = content_type.split(';').next().unwrap_or_default().trim();
    Ok(said.eq_ignore_ascii_case(media_type))
}

/// The header's value. Two of them are refused, as two readers could pick differently.
fn single<'h>(headers: &'h HeaderMap, name: &str) -> Result<Option<&'h str>, Refusal> {
    let mut values = headers.get_all(name).iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(Refusal::invalid(format!("the header {name} is repeated")));
    }
    std::str::from_utf8(value.as_bytes())
        .map(|text| Some(text.trim()))
        .map_err(|_| Refusal::invalid(format!("the header {name} is not UTF-8")))
}

const IDEMPOTENCY_KEY: &str = "idempotency-key";
const INLINE_AUTH: &str = "x-vault-inline-auth-";
const MFA: &str = "x-vault-mfa";
const NO_FORWARDING: &str = "x-vault-no-request-forwarding";
