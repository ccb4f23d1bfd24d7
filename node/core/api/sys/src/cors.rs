//! `sys/config/cors`: the CORS rules. The gateway reads them before authentication, because a
//! preflight request has no token.

use std::sync::{Arc, PoisonError, RwLock};

use conclave_barrier::Transaction;
use conclave_kernel::endpoint::Context;
use conclave_kernel::{Error, Kernel, Response, errors, rows};
use conclave_mount::fields::{Boolean, StringList, present};
use prost::Message;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

/// The maximum number of allowed origins.
pub const ORIGINS_MAX: usize = 256;

const ORIGIN_BYTES_MAX: usize = 512;

/// In addition to the standard headers.
const HEADERS_MAX: usize = 128;

const HEADER_BYTES_MAX: usize = 256;

const ANY: &str = "*";

/// Request headers that are always allowed.
pub const STANDARD_HEADERS: [&str; 12] = [
    "Content-Type",
    "X-Requested-With",
    "X-Vault-AWS-IAM-Server-ID",
    "X-Vault-MFA",
    "X-Vault-No-Request-Forwarding",
    "X-Vault-Wrap-Format",
    "X-Vault-Wrap-TTL",
    "X-Vault-Policy-Override",
    "X-Vault-Namespace",
    "Authorization",
    "X-Vault-Token",
    "Idempotency-Key",
];

/// Standard headers that Vault does not list. Terraform would take them for configured ones.
const UNREPORTED_HEADERS: [&str; 2] = ["X-Vault-Namespace", "Idempotency-Key"];

/// How many standard headers a read lists before the configured ones.
pub(crate) const REPORTED_HEADERS: usize = STANDARD_HEADERS.len() - UNREPORTED_HEADERS.len();

/// Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
struct CorsRecord {
    /// Never empty. If present, `*` is the only entry.
    #[prost(string, repeated, tag = "1")]
    origins: Vec<String>,
    /// In addition to the standard headers.
    #[prost(string, repeated, tag = "2")]
    headers: Vec<String>,
}

/// The allowed origins and headers. The default allows no origin.
#[derive(Debug, Default)]
pub struct CorsRules {
    origins: Vec<String>,
    headers: Vec<String>,
}

impl CorsRules {
    fn new(record: CorsRecord) -> Self {
        let mut headers = STANDARD_HEADERS.map(str::to_owned).to_vec();
        for header in record.headers {
            if !headers.iter().any(|known| known.eq_ignore_ascii_case(&header)) {
                headers.push(header);
            }
        }
        Self { origins: record.origins, headers }
    }

    /// Whether CORS is enabled.
    pub fn are_enabled(&self) -> bool {
        !self.origins.is_empty()
    }

    /// Whether this `Origin` header value is allowed.
    pub fn allows(&self, origin: &str) -> bool {
        self.origins.iter().any(|known| known == ANY || known == origin)
    }

    /// The allowed request headers: valid names, without duplicates.
    pub fn allowed_headers(&self) -> &[String] {
        &self.headers
    }
}

/// This node's cached CORS rules.
#[derive(Default)]
pub struct CorsCache {
    newest: RwLock<Cached>,
}

#[derive(Clone, Default)]
struct Cached {
    /// The view's epoch and revision; `None` before the first read.
    at: Option<(u64, u64)>,
    rules: Arc<CorsRules>,
}

impl CorsCache {
    /// The rules in this node's newest state. Unreadable rules allow nothing.
    pub fn rules(&self, kernel: &Kernel) -> Arc<CorsRules> {
        let view = kernel.barrier.ledger().view();
        let at = Some((view.epoch(), view.revision()));
        let cache = &self.newest;
        let seen = cache.read().unwrap_or_else(PoisonError::into_inner).clone();
        if seen.at == at {
            return seen.rules;
        }
        let rules = match load(&mut kernel.barrier.transaction(view)) {
            Ok(record) => Arc::new(record.map(CorsRules::new).unwrap_or_default()),
            Err(error) => {
                tracing::error!(%error, "cannot read the CORS configuration");
                return Arc::default();
            }
        };
        *cache.write().unwrap_or_else(PoisonError::into_inner) =
            Cached { at, rules: rules.clone() };
        rules
    }
}

pub(crate) fn read(cx: &mut Context<'_>) -> Result<Response, Error> {
    let Some(record) = load(cx.tx)? else { return Response::json(&json!({"enabled": false})) };
    let standard = STANDARD_HEADERS.iter().filter(|header| !UNREPORTED_HEADERS.contains(header));
    let headers: Vec<_> =
        standard.copied().chain(record.headers.iter().map(String::as_str)).collect();
    Response::json(&json!({
        "enabled": true,
        "allowed_origins": record.origins,
        "allowed_headers": headers,
    }))
}

pub(crate) fn write(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    if matches!(body.enable, Some(Boolean(false))) {
        return delete(cx);
    }
    let StringList(origins) = body.allowed_origins.unwrap_or_default();
    let StringList(headers) = body.allowed_headers.unwrap_or_default();
    check_origins(&origins)?;
    check_headers(&headers)?;
    let record = CorsRecord { origins, headers };
    rows::write(cx.tx, &rows::cors(), &record)?;
    Ok(Response::empty())
}

pub(crate) fn delete(cx: &mut Context<'_>) -> Result<Response, Error> {
    cx.tx.delete(&rows::cors()).map_err(errors::from_barrier)?;
    Ok(Response::empty())
}

fn load(tx: &mut Transaction) -> Result<Option<CorsRecord>, Error> {
    rows::read(tx, &rows::cors())
}

fn check_origins(origins: &[String]) -> Result<(), Error> {
    if origins.is_empty() {
        return Err(Error::invalid("at least one origin or the wildcard must be provided"));
    }
    if origins.len() > 1 && origins.iter().any(|origin| origin == ANY) {
        return Err(Error::invalid(
            "to allow all origins the '*' must be the only value for allowed_origins",
        ));
    }
    let fits = |origin: &String| {
        origin.len() <= ORIGIN_BYTES_MAX && origin.bytes().all(|byte| byte.is_ascii_graphic())
    };
    match origins.len() <= ORIGINS_MAX && origins.iter().all(fits) {
        true => Ok(()),
        false => Err(Error::invalid(format!(
            "at most {ORIGINS_MAX} origins of {ORIGIN_BYTES_MAX} bytes are allowed, in the form \
             https://ui.example.com"
        ))),
    }
}

fn check_headers(headers: &[String]) -> Result<(), Error> {
    let fits = |header: &String| header.len() <= HEADER_BYTES_MAX && crate::is_header_name(header);
    match headers.len() <= HEADERS_MAX && headers.iter().all(fits) {
        true => Ok(()),
        false => Err(Error::invalid(format!(
            "at most {HEADERS_MAX} headers of {HEADER_BYTES_MAX} letters, digits and hyphens are \
             allowed"
        ))),
    }
}

#[derive(Deserialize, JsonSchema)]
pub(crate) struct Body {
    /// Whether CORS is enabled.
    #[serde(alias = "enabled")]
    enable: Option<Boolean>,
    /// Alias of `enable`.
    #[serde(skip)] // Serde parses the alias. This field only documents it.
    #[schemars(!skip, rename = "enabled")]
    _enabled: Option<Boolean>,
    /// Allowed origins, or `*` for all.
    #[serde(default, deserialize_with = "present")]
    allowed_origins: Option<StringList>,
    /// Additional allowed request headers.
    #[serde(default, deserialize_with = "present")]
    allowed_headers: Option<StringList>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let record = CorsRecord { origins: vec!["o".into()], headers: vec!["h".into()] };
        assert_eq!(hex::encode(record.encode_to_vec()), "0a016f120168");
    }
}
