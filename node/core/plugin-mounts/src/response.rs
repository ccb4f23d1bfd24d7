//! Validates a plugin's responses, and converts them for the kernel.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use conclave_kernel::plugins::{PluginRequest, PluginResponse, Renewed};
use conclave_kernel::request::{ErrorReply, Wrap, WrapFormat, packed};
use conclave_kernel::{Error, Operation};
use conclave_mount::{Login, Networks, NewLease, Raw, TokenKind};
use prost::Message;
use serde_json::value::RawValue;

use crate::errors::{self, malformed};
use crate::headers;
use crate::wire::{self, to_ms};

/// The size limit of a token's internal data and aliases.
const LOGIN_BYTES_MAX: usize = 256 << 10;

/// The fields of a raw response that set a header.
const HEADER_FIELDS: [(&str, &str); 4] = [
    ("http_content_type", "content-type"),
    ("http_raw_cache_control", "cache-control"),
    ("http_raw_pragma", "pragma"),
    ("http_www_authenticate", "www-authenticate"),
];

/// The members of a JSON object. Their values stay unparsed.
struct Fields<'a>(BTreeMap<String, &'a RawValue>);

impl<'a> Fields<'a> {
    fn parse(json: &'a [u8]) -> Result<Self, Error> {
        let fields: Option<BTreeMap<String, &RawValue>> = serde_json::from_slice(json)
            .map_err(|_| malformed("data that is not a JSON object"))?;
        Ok(Self(fields.unwrap_or_default()))
    }

    fn json(&self, name: &str) -> Option<&'a str> {
        self.0.get(name).map(|value| value.get()).filter(|json| *json != "null")
    }

    fn text(&self, name: &str) -> Option<String> {
        serde_json::from_str(self.json(name)?).ok()
    }

    /// The message of an error response, which has only `error` and perhaps `data`.
    fn error(&self) -> Option<String> {
        self.text("error").filter(|_| self.0.len() == 1 + usize::from(self.json("data").is_some()))
    }
}

/// Returns the response of a successful call, which may have none.
pub(crate) fn check(reply: wire::Reply) -> Result<Option<wire::Response>, Error> {
    outcome(reply, &[]).map_err(packed::pack_error)
}

/// The response of a call, or its error with the allowed headers.
fn outcome(
    reply: wire::Reply,
    allowed_headers: &[String],
) -> Result<Option<wire::Response>, ErrorReply> {
    let status = reply.error.as_ref().map(|error| errors::status(error, reply.response.is_some()));
    let failure = reply.error.map(|error| error.message);
    let Some(response) = reply.response else {
        let error = |(status, text): (u16, String)| errors::with_status(status, &text, Vec::new());
        return status.zip(failure).map(error).map_or(Ok(None), Err);
    };
    let fields = Fields::parse(&response.data)?;
    let Some(message) = fields.error().or(failure) else { return Ok(Some(response)) };
    let headers = headers::of_response(&response.headers, allowed_headers);
    let error = errors::with_status(status.unwrap_or(400), &message, headers);
    Err(match fields.error().and(fields.json("data")) {
        Some(details) => errors::with_details(error, details),
        None => error,
    })
}

/// Converts the reply to a client's request. Only a public path of an auth method `may_log_in`.
pub(crate) fn for_client(
    reply: wire::Reply,
    request: &PluginRequest<'_>,
    may_log_in: bool,
) -> Result<PluginResponse, ErrorReply> {
    let (allowed, operation) = (&request.mount.allowed_response_headers, request.sent.operation);
    let mut converted = PluginResponse::default();
    let Some(response) = outcome(reply, allowed)? else {
        return if operation.reads() { Err(Error::not_found().into()) } else { Ok(converted) };
    };
    let fields = Fields::parse(&response.data)?;
    if is_empty_list(operation, &fields, &response.warnings) {
        return Err(Error::not_found().into());
    }
    let headers = headers::of_response(&response.headers, allowed);
    // As in Vault, a response that has only headers counts as none.
    let has_content = headers.is_empty()
        || !fields.0.is_empty()
        || !response.warnings.is_empty()
        || response.secret.is_some()
        || response.auth.is_some();
    if let Some(mut raw) = raw(&fields, &response.redirect)? {
        raw.headers.extend(headers);
        converted.response = unless_deleted(raw)?.into_unchecked_response()?;
    } else if !has_content && operation.reads() {
        return Err(errors::with_status(404, "", headers));
    } else {
        if !headers.is_empty() {
            converted.head.get_or_insert_default().headers = headers;
        }
        // `null` stays: a response without data has the status 200, unlike no response.
        converted.response.data = has_content.then(|| response.data.clone());
        converted.response.warnings = response.warnings;
    }
    converted.wrap = response.wrap.filter(|wrap| wrap.ttl_ns > 0).map(|wrap| Wrap {
        ttl_ms: to_ms(wrap.ttl_ns),
        format: if wrap.format == "jwt" { WrapFormat::Jwt } else { WrapFormat::Token },
    });
    if let Some(secret) = response.secret {
        add_lease(&mut converted.response, secret, response.data);
    }
    match response.auth {
        Some(auth) if may_log_in => add_login(&mut converted, auth)?,
        Some(_) => {
            return Err(malformed("a login outside an auth method's unauthenticated paths").into());
        }
        None => {}
    }
    Ok(converted)
}

/// Converts the reply to the renewal of a lease.
pub(crate) fn renewed_lease(reply: wire::Reply, issued_data: Bytes) -> Result<Renewed, Error> {
    let response = check(reply)?.unwrap_or_default();
    let secret = response.secret.ok_or_else(not_renewed)?;
    let mut renewed = renewed(secret.terms.clone());
    renewed.data = Some(response.data).filter(|data| data != "null");
    renewed.private = lease_private(secret, renewed.data.clone().unwrap_or(issued_data));
    renewed.warnings = response.warnings;
    Ok(renewed)
}

/// Converts the reply to the renewal of a token.
pub(crate) fn renewed_login(reply: wire::Reply) -> Result<Renewed, Error> {
    let auth = check(reply)?.and_then(|response| response.auth).ok_or_else(not_renewed)?;
    let mut renewed = renewed(auth.terms.clone());
    renewed.period_ms = to_ms(auth.period_ns);
    renewed.explicit_max_ttl_ms = to_ms(auth.explicit_max_ttl_ns);
    renewed.private = login_private(&auth)?;
    renewed.groups = names(auth.groups);
    Ok(renewed)
}

fn renewed(terms: Option<wire::Terms>) -> Renewed {
    let (terms, mut renewed) = (terms.unwrap_or_default(), Renewed::default());
    (renewed.ttl_ms, renewed.max_ttl_ms) = (to_ms(terms.ttl_ns), to_ms(terms.max_ttl_ns));
    renewed.is_renewable = terms.is_renewable;
    renewed
}

fn not_renewed() -> Error {
    Error::invalid("the plugin declined the renewal")
}

fn is_empty_list(operation: Operation, fields: &Fields<'_>, warnings: &[String]) -> bool {
    operation.lists()
        && (fields.json("keys") == Some("[]") || (fields.0.is_empty() && warnings.is_empty()))
}

/// The response that replaces the JSON envelope, if the plugin has specified one.
fn raw(fields: &Fields<'_>, redirect: &str) -> Result<Option<Raw>, Error> {
    let mut raw = match fields.json("http_status_code").map(str::parse) {
        _ if !redirect.is_empty() => Raw::empty(307).with_header("location", redirect),
        Some(Ok(status @ 200..600)) => Raw::empty(status),
        Some(_) => return Err(malformed("an invalid 'http_status_code'")),
        None => return Ok(None),
    };
    if let Some(body) = fields.text("http_raw_body").filter(|_| raw.status != 204) {
        // Go encodes bytes in base64, and a string as it is.
        let is_text = fields.json("http_raw_body_already_json_decoded") == Some("true");
        let decoded = BASE64_STANDARD.decode(&body).ok().filter(|_| !is_text);
        raw.body = decoded.unwrap_or_else(|| body.into_bytes()).into();
    }
    for (field, name) in HEADER_FIELDS {
        raw.headers.extend(fields.text(field).map(|value| (name.to_owned(), value)));
    }
    if !raw.headers.iter().all(|(_, value)| headers::is_value(value)) {
        return Err(malformed("a header with a control character"));
    }
    // A plugin may return what a user has stored. It must not run with the web console's origin.
    Ok(Some(raw.with_header("content-security-policy", "sandbox allow-scripts allow-forms")))
}

/// Turns a 404 with enveloped data, as for a deleted KV version, into the error that the built-in
/// engine returns. It is then not wrapped, and gRPC clients get its data.
fn unless_deleted(raw: Raw) -> Result<Raw, Error> {
    if raw.status == 404
        && let Ok(envelope) = Fields::parse(&raw.body)
        && let [Some(_), Some(data), None] =
            ["request_id", "data", "warnings"].map(|name| envelope.json(name))
        && conclave_mount::packed::error_head(data.as_bytes()).is_none()
    {
        return Err(Error::not_found().with_data(data.to_owned().into()));
    }
    Ok(raw)
}

fn add_lease(response: &mut conclave_mount::Response, secret: wire::Secret, data: Bytes) {
    let terms = secret.terms.clone().unwrap_or_default();
    if secret.internal == "null" && !terms.is_renewable {
        // Nothing can be revoked. KV version 1 uses this to say how long a value may be cached.
        response.keep_ms = to_ms(terms.ttl_ns);
        return;
    }
    response.lease = Some(Box::new(NewLease {
        ttl_ms: to_ms(terms.ttl_ns),
        max_ttl_ms: to_ms(terms.max_ttl_ns),
        renewable: terms.is_renewable,
        private: lease_private(secret, data),
        effect: None,
    }));
}

fn lease_private(secret: wire::Secret, data: Bytes) -> Bytes {
    wire::StoredLease { secret: Some(secret), data }.encode_to_vec().into()
}

fn add_login(converted: &mut PluginResponse, auth: wire::Auth) -> Result<(), Error> {
    Networks::parse(&auth.bound_cidrs).map_err(|_| malformed("an invalid bound CIDR"))?;
    if auth.alias.as_ref().is_some_and(|alias| alias.name.is_empty()) {
        return Err(malformed("an alias without a name"));
    }
    converted.details.private = login_private(&auth)?;
    let (terms, alias) = (auth.terms.unwrap_or_default(), auth.alias.unwrap_or_default());
    converted.is_renewable = terms.is_renewable;
    converted.details.alias_metadata = Some(alias.metadata);
    converted.details.alias_custom_metadata = alias.custom_metadata;
    converted.response.data.take_if(|data| *data == "null");
    converted.response.login = Some(Box::new(Login {
        alias: alias.name,
        groups: names(auth.groups),
        display_name: auth.display_name,
        policies: auth.policies,
        metadata: auth.metadata,
        ttl_ms: to_ms(terms.ttl_ns),
        max_ttl_ms: to_ms(terms.max_ttl_ns),
        period_ms: to_ms(auth.period_ns),
        explicit_max_ttl_ms: to_ms(auth.explicit_max_ttl_ns),
        num_uses: auth.num_uses.try_into().map_err(|_| malformed("a negative number of uses"))?,
        bound_cidrs: auth.bound_cidrs,
        no_default_policy: auth.no_default_policy,
        kind: match auth.token_type {
            1 => TokenKind::Service,
            2 => TokenKind::Batch,
            _ => TokenKind::Default,
        },
    }));
    Ok(())
}

/// The parts of a login that its renewal needs, and the token's record lacks.
fn login_private(auth: &wire::Auth) -> Result<Bytes, Error> {
    let wire::Auth { terms, internal, alias, groups, .. } = auth.clone();
    let private = wire::Auth { terms, internal, alias, groups, ..Default::default() };
    if private.encoded_len() > LOGIN_BYTES_MAX {
        return Err(malformed(&format!("a login of more than {LOGIN_BYTES_MAX} bytes")));
    }
    Ok(private.encode_to_vec().into())
}

fn names(aliases: Vec<wire::Alias>) -> Vec<String> {
    aliases.into_iter().map(|alias| alias.name).filter(|name| !name.is_empty()).collect()
}
