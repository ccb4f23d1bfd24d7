//! Parses the request line and headers. Ambiguous input is rejected.

use std::collections::BTreeMap;

use conclave_mount::fields::parse_bool;
use conclave_proto::ErrorCode;
use http::header::{self, HeaderMap};
use http::{Method, Uri};

use crate::config::TOKEN_BYTES_MAX;
use crate::core::{
    HeaderSelection, Idempotency, IdempotencyKey, KEY_NOT_KEPT, Operation, PassCodes, ReadLevel,
    Token, Wrap, check_namespace,
};
use crate::error::ApiError;
use crate::path::percent_decode;

/// Query parameters, decoded.
pub(crate) type Query = BTreeMap<String, String>;

/// The operation for the method and the `list` and `scan` parameters, which it removes.
pub(crate) fn operation(method: &Method, query: &mut Query) -> Result<Operation, ApiError> {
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
        _ => Err(ApiError::unsupported()),
    }
}

/// Whether the request is a LIST or SCAN, by method or by query parameter.
pub(crate) fn lists(method: &Method, uri: &Uri) -> bool {
    query(uri).and_then(|mut query| operation(method, &mut query)).is_ok_and(Operation::lists)
}

fn list_or_read(query: &mut Query) -> Result<Operation, ApiError> {
    match (flag(query, "list")?, flag(query, "scan")?) {
        (false, false) => Ok(Operation::Read),
        (true, false) => Ok(Operation::List),
        (false, true) => Ok(Operation::Scan),
        (true, true) => {
            Err(ApiError::invalid("the list and scan parameters are mutually exclusive"))
        }
    }
}

fn flag(query: &mut Query, name: &str) -> Result<bool, ApiError> {
    let Some(value) = query.remove(name) else { return Ok(false) };
    parse_bool(&value).filter(|_| !value.is_empty()).ok_or_else(|| {
        ApiError::invalid(format!("the query parameter {name} must be true or false"))
    })
}

/// The `method` metric label.
pub(crate) fn method_label(method: &Method) -> &'static str {
    const LABELS: [&str; 9] =
        ["GET", "PUT", "POST", "DELETE", "LIST", "SCAN", "PATCH", "HEAD", "OPTIONS"];
    LABELS.into_iter().find(|label| *label == method.as_str()).unwrap_or("other")
}

/// Parses the query. A repeated parameter is rejected, because parsers disagree on which wins.
pub(crate) fn query(uri: &Uri) -> Result<Query, ApiError> {
    let mut query = Query::new();
    for pair in pairs(uri.query().unwrap_or_default()) {
        let (key, value) = pair.ok_or_else(|| {
            ApiError::invalid("the query contains an invalid percent escape or is not UTF-8")
        })?;
        if query.insert(key, value).is_some() {
            return Err(ApiError::invalid("a query parameter is repeated"));
        }
    }
    Ok(query)
}

/// Decodes the pairs of a query or form. A malformed pair yields `None`.
pub(crate) fn pairs(text: &str) -> impl Iterator<Item = Option<(String, String)>> {
    let decode = |text: &str| percent_decode(&text.replace('+', " ")).ok();
    text.split('&').filter(|pair| !pair.is_empty()).map(move |pair| {
        let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
        Some((decode(key)?, decode(value)?))
    })
}

/// The selected headers, for the audit log and plugins. Values that are not UTF-8 are omitted.
pub(crate) fn audited(
    headers: &HeaderMap,
    selection: HeaderSelection,
) -> BTreeMap<String, Vec<String>> {
    let mut names = selection.names;
    if selection.includes_passthrough {
        let sent = headers.keys().map(http::HeaderName::as_str);
        let is_own = |name: &str| matches!(name, "host" | "x-vault-token" | "x-vault-mfa");
        names.extend(sent.filter(|name| !is_own(name)).map(str::to_owned));
    }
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
pub(crate) fn token(headers: &HeaderMap) -> Result<Option<Token>, ApiError> {
    if headers.keys().any(|name| name.as_str().starts_with(INLINE_AUTH)) {
        return Err(ApiError::invalid(
            "inline authentication (X-Vault-Inline-Auth-*) is not supported; log in and send the token",
        ));
    }
    let text = match single(headers, "x-vault-token")? {
        Some(text) if !text.is_empty() => text,
        _ => credentials(headers, "bearer")?.unwrap_or_default(),
    };
    if text.len() > TOKEN_BYTES_MAX {
        let error = ApiError::invalid(format!("the token exceeds {TOKEN_BYTES_MAX} bytes"));
        return Err(error.with_http_status(431));
    }
    Ok((!text.is_empty()).then(|| Token::new(text.to_owned())))
}

/// The credentials in `Authorization`, if it uses this scheme. Other schemes are ignored.
pub(crate) fn credentials<'h>(
    headers: &'h HeaderMap,
    expected_scheme: &str,
) -> Result<Option<&'h str>, ApiError> {
    let Some(value) = single(headers, "authorization")? else { return Ok(None) };
    let of_scheme =
        value.split_once(' ').filter(|(scheme, _)| scheme.eq_ignore_ascii_case(expected_scheme));
    Ok(of_scheme.map(|(_, credentials)| credentials.trim()))
}

/// The namespace as sent; empty for the root.
pub(crate) fn namespace(headers: &HeaderMap) -> Result<&str, ApiError> {
    Ok(single(headers, "x-vault-namespace")?.unwrap_or_default())
}

/// Whether the client wants a redirect to the leader instead of request forwarding.
pub(crate) fn disables_forwarding(headers: &HeaderMap) -> Result<bool, ApiError> {
    Ok(single(headers, NO_FORWARDING)?.is_some_and(|value| !value.is_empty()))
}

/// Rejects a request outside the root namespace, for endpoints that concern the node itself.
pub(crate) fn require_root_namespace(headers: &HeaderMap) -> Result<(), ApiError> {
    if check_namespace(namespace(headers)?)?.is_empty() {
        return Ok(());
    }
    Err(ApiError::invalid("operation only available in root namespace; omit X-Vault-Namespace"))
}

/// The requested response wrapping.
pub(crate) fn wrapping(headers: &HeaderMap) -> Result<Option<Wrap>, ApiError> {
    let text = |name| single(headers, name).map(Option::unwrap_or_default);
    Ok(Wrap::parse(text("x-vault-wrap-ttl")?, text("x-vault-wrap-format")?)?)
}

/// The MFA passcodes of a login, from one or more `X-Vault-MFA` headers.
pub(crate) fn pass_codes(headers: &HeaderMap) -> Result<PassCodes, ApiError> {
    let texts = headers.get_all(MFA).iter().map(|value| std::str::from_utf8(value.as_bytes()));
    let texts: Result<Vec<_>, _> = texts.collect();
    let texts = texts.map_err(|_| ApiError::invalid("the header X-Vault-MFA is not UTF-8"))?;
    Ok(PassCodes::new(texts)?)
}

/// Rejects wrapping on endpoints that do not support it. Ignoring the header would expose a
/// response that the client must not see.
pub(crate) fn reject_wrapping(headers: &HeaderMap) -> Result<(), ApiError> {
    match wrapping(headers)? {
        None => Ok(()),
        Some(_) => Err(ApiError::invalid(WRAPPING_UNSUPPORTED)),
    }
}

/// The error message for an endpoint that does not support response wrapping.
pub(crate) const WRAPPING_UNSUPPORTED: &str =
    "this response cannot be wrapped; omit X-Vault-Wrap-TTL";

/// The idempotency key of a mutating request. Reads ignore the header.
pub(crate) fn idempotency(
    headers: &HeaderMap,
    operation: Operation,
) -> Result<Option<Idempotency>, ApiError> {
    match operation {
        Operation::Read | Operation::List | Operation::Scan => return Ok(None),
        Operation::Write | Operation::Delete | Operation::Patch => {}
    }
    let Some(text) = single(headers, IDEMPOTENCY_KEY)? else { return Ok(None) };
    Ok(Some(Idempotency::Keyed(IdempotencyKey::new(text)?)))
}

/// Rejects an idempotency key on the node's own endpoints. They store no keys, and the client would
/// rely on deduplication.
pub(crate) fn reject_idempotency(method: &Method, headers: &HeaderMap) -> Result<(), ApiError> {
    let changes = [Method::PUT, Method::POST, Method::PATCH, Method::DELETE].contains(method);
    if changes && headers.contains_key(IDEMPOTENCY_KEY) {
        return Err(ApiError::invalid(KEY_NOT_KEPT));
    }
    Ok(())
}

/// The requested read consistency.
pub(crate) fn read_level(headers: &HeaderMap) -> Result<ReadLevel, ApiError> {
    for name in ["x-conclave-revision", "x-vault-index"] {
        if let Some(text) = single(headers, name)?.filter(|text| !text.is_empty()) {
            let revision = text.parse().map_err(|_| {
                ApiError::invalid(format!("the header {name} must be a revision, in decimal"))
            })?;
            return Ok(ReadLevel::AtRevision(revision));
        }
    }
    Ok(ReadLevel::Linearizable)
}

/// Rejects a compressed body, because decompressing it would be unbounded work.
pub(crate) fn require_identity_encoding(headers: &HeaderMap) -> Result<(), ApiError> {
    match single(headers, header::CONTENT_ENCODING.as_str())? {
        None => Ok(()),
        Some(encoding) if encoding.eq_ignore_ascii_case("identity") => Ok(()),
        Some(_) => Err(ApiError::new(
            ErrorCode::UnsupportedMediaType,
            "compressed request bodies are not supported",
        )),
    }
}

/// Requires the content type of a JSON merge patch.
pub(crate) fn require_merge_patch(headers: &HeaderMap) -> Result<(), ApiError> {
    if is_media_type(headers, "application/merge-patch+json")? {
        return Ok(());
    }
    Err(ApiError::new(
        ErrorCode::UnsupportedMediaType,
        "PATCH requires Content-Type application/merge-patch+json",
    ))
}

/// Whether `Content-Type` names this media type.
pub(crate) fn is_media_type(headers: &HeaderMap, media_type: &str) -> Result<bool, ApiError> {
    let content_type = single(headers, header::CONTENT_TYPE.as_str())?.unwrap_or_default();
    let declared = content_type.split(';').next().unwrap_or_default().trim();
    Ok(declared.eq_ignore_ascii_case(media_type))
}

/// A header's value. A repeated header is rejected, because parsers disagree on which wins.
pub(crate) fn single<'h>(headers: &'h HeaderMap, name: &str) -> Result<Option<&'h str>, ApiError> {
    // A request has few headers, so comparing their names is cheaper than parsing and hashing one.
    let sent = headers.keys().find(|sent| sent.as_str().eq_ignore_ascii_case(name));
    let mut values = sent.into_iter().flat_map(|sent| headers.get_all(sent));
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(ApiError::invalid(format!("the header {name} is repeated")));
    }
    std::str::from_utf8(value.as_bytes())
        .map(|text| Some(text.trim()))
        .map_err(|_| ApiError::invalid(format!("the header {name} is not UTF-8")))
}

const IDEMPOTENCY_KEY: &str = "idempotency-key";
const INLINE_AUTH: &str = "x-vault-inline-auth-";
const MFA: &str = "x-vault-mfa";
const NO_FORWARDING: &str = "x-vault-no-request-forwarding";
