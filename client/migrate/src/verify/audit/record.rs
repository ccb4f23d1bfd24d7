//! One record of Vault's audit log, and the request that it describes.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

#[derive(Deserialize)]
pub(super) struct Record<'a> {
    #[serde(rename = "type")]
    pub(super) kind: Kind,
    #[serde(borrow)]
    pub(super) request: Request<'a>,
    /// Parsed only for a response.
    auth: Option<&'a RawValue>,
    response: Option<Response<'a>>,
    error: Option<String>,
}

#[derive(Deserialize, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    Request,
    Response,
}

#[derive(Deserialize)]
pub(super) struct Request<'a> {
    #[serde(default)]
    pub(super) id: &'a str,
    pub(super) operation: &'a str,
    #[serde(borrow)]
    pub(super) path: Cow<'a, str>,
    namespace: Option<Namespace>,
    client_token: Option<&'a str>,
    data: Option<&'a RawValue>,
    headers: Option<Headers>,
    remote_address: Option<&'a str>,
    wrap_ttl: Option<u64>,
}

#[derive(Deserialize)]
struct Namespace {
    path: Option<String>,
}

#[derive(Deserialize)]
struct Headers {
    #[serde(rename = "content-length")]
    content_length: Option<Vec<String>>,
}

#[derive(Deserialize)]
struct Response<'a> {
    auth: Option<IgnoredAny>,
    #[serde(borrow)]
    data: Option<&'a RawValue>,
    warnings: Option<Vec<String>>,
}

#[derive(Default, Deserialize)]
struct Auth {
    display_name: Option<String>,
    entity_id: Option<String>,
    metadata: Option<Metadata>,
    policies: Option<Vec<String>>,
    token_policies: Option<Vec<String>>,
    identity_policies: Option<Vec<String>>,
    policy_results: Option<PolicyResults>,
}

#[derive(Deserialize)]
struct Metadata {
    role: Option<String>,
    role_name: Option<String>,
}

#[derive(Deserialize)]
struct PolicyResults {
    granting_policies: Option<Vec<GrantingPolicy>>,
}

#[derive(Deserialize)]
struct GrantingPolicy {
    namespace_id: Option<String>,
    namespace_path: Option<String>,
}

/// An item of a request to `sys/access/preflight`.
#[derive(Serialize)]
struct Probe<'a> {
    operation: &'a str,
    path: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    namespace: &'a str,
    token: Option<Token<'a>>,
    remote_address: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    body_bytes: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    wrap_ttl: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unused: Vec<&'a str>,
}

#[derive(Serialize)]
struct Token<'a> {
    policies: &'a [String],
    entity_id: &'a str,
    namespace: &'a str,
}

impl<'a> Record<'a> {
    /// Finds the record that ends a line, after any prefix. The flag says whether the prefix holds
    /// another record, as after a crash in the middle of a line.
    pub(super) fn find(line: &'a str) -> Option<(Self, bool)> {
        line.match_indices('{').take(STARTS_MAX).find_map(|(start, _)| {
            let (prefix, record) = line.split_at(start);
            let record = serde_json::from_str(record).ok()?;
            let is_open = prefix.matches('{').count() > prefix.matches('}').count();
            Some((record, is_open || prefix.contains("\"request\":")))
        })
    }

    /// Whether Vault refused the request too. An engine's refusal is data with only an `error`.
    pub(super) fn has_failed(&self) -> bool {
        let data = self.response.as_ref().and_then(|it| it.data).map_or("", RawValue::get);
        let is_alone = |fields: BTreeMap<String, IgnoredAny>| fields.len() == 1;
        self.error.as_ref().is_some_and(|error| !error.is_empty())
            || data.starts_with("{\"error\":") && serde_json::from_str(data).is_ok_and(is_alone)
    }

    pub(super) fn namespace(&self) -> &str {
        self.request.namespace.as_ref().and_then(|it| it.path.as_deref()).unwrap_or_default()
    }

    /// The application's name, the request as JSON for the target, and the path of a login's entity.
    /// `None` if the record is malformed, or too large to parse in bounded memory.
    pub(super) fn probe(&self) -> Option<(String, String, Option<String>)> {
        let request = &self.request;
        let auth: Auth = self.auth.map_or_else(|| Some(Auth::default()), parse)?;
        let data = match request.data {
            Some(data) => Some(without_unknown_values(parse(data)?)),
            None => None,
        };
        let header = request.headers.as_ref().and_then(|it| it.content_length.as_ref()?.first());
        let raw = request.data.map(RawValue::get).filter(|data| !data.contains(HASHED));
        // The `auth` of a login is the token that it issued.
        let is_login = self.response.as_ref().is_some_and(|it| it.auth.is_some())
            && request.path.starts_with("auth/")
            && !request.path.starts_with("auth/token/");
        let has_token = !is_login && request.client_token.is_some_and(|it| !it.is_empty());
        let probe = Probe {
            operation: request.operation,
            path: &request.path,
            namespace: self.namespace(),
            token: has_token.then(|| auth.token(self.namespace())),
            remote_address: request.remote_address,
            data,
            body_bytes: header.and_then(|it| it.parse().ok()).or(raw.map(str::len)),
            wrap_ttl: request.wrap_ttl,
            unused: self.unused_parameters(),
        };
        let is_id = |id: &&str| {
            !id.is_empty() && id.bytes().all(|it| it.is_ascii_alphanumeric() || b"-.".contains(&it))
        };
        let entity = auth.entity_id.as_deref().filter(|id| is_login && is_id(id));
        let entity = entity.map(|id| format!("{}identity/entity/id/{id}", self.namespace()));
        Some((auth.application(), serde_json::to_string(&probe).ok()?, entity))
    }

    /// The parameters that Vault ignored too.
    fn unused_parameters(&self) -> Vec<&str> {
        let warnings = self.response.iter().flat_map(|it| it.warnings.iter().flatten());
        let lists = warnings.filter_map(|it| it.strip_prefix(IGNORED)?.strip_suffix(']'));
        lists.flat_map(|list| list.split(' ')).collect()
    }
}

impl Auth {
    /// Identity policies are left to the target, so that a lost group membership shows.
    fn token<'a>(&'a self, request_namespace: &'a str) -> Token<'a> {
        let all = self.policies.as_deref().filter(|_| self.identity_policies.is_none());
        let granting =
            self.policy_results.iter().flat_map(|it| it.granting_policies.iter().flatten());
        // The log does not name the token's namespace, but those of its policies.
        let namespaces = granting.filter_map(|policy| match policy.namespace_id.as_deref() {
            Some("root") => Some(""),
            _ => policy.namespace_path.as_deref(),
        });
        Token {
            policies: self.token_policies.as_deref().or(all).unwrap_or_default(),
            entity_id: self.entity_id.as_deref().unwrap_or_default(),
            namespace: namespaces.min().unwrap_or(request_namespace),
        }
    }

    /// All tokens of an AppRole mount share a display name, and so do those that were given none.
    fn application(&self) -> String {
        let role = self.metadata.as_ref().and_then(|it| it.role_name.as_ref().or(it.role.as_ref()));
        match (self.display_name.as_deref().unwrap_or_default(), role) {
            (name, Some(role)) => format!("{name} (role {role})"),
            ("token", None) => format!("token (policies {})", self.token("").policies.join(", ")),
            ("", None) => "(unnamed)".into(),
            (name, None) => name.into(),
        }
    }
}

fn parse<'a, T: Deserialize<'a>>(json: &'a RawValue) -> Option<T> {
    let json = json.get();
    let is_small = json.len() < VALUES_MAX || json.matches([',', '{', '[']).count() < VALUES_MAX;
    is_small.then(|| serde_json::from_str(json).ok())?
}

/// Shortens hashes and long strings to the marker of an unknown value, so that like requests are
/// judged once.
fn without_unknown_values(value: Value) -> Value {
    match value {
        Value::String(text) if text.starts_with(HASHED) || text.len() > VALUE_BYTES_MAX => {
            HASHED.into()
        }
        Value::Array(items) => items.into_iter().map(without_unknown_values).collect(),
        Value::Object(fields) => {
            fields.into_iter().map(|(name, value)| (name, without_unknown_values(value))).collect()
        }
        value => value,
    }
}

const HASHED: &str = "hmac-sha256:";
const IGNORED: &str = "Endpoint ignored these unrecognized parameters: [";
const STARTS_MAX: usize = 64;
const VALUES_MAX: usize = 110_000;
const VALUE_BYTES_MAX: usize = 1024;
