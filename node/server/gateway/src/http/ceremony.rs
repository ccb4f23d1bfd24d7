//! Initialization, unsealing and joining, which work without a core, and the key ceremonies.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use conclave_mount::RouteTable;
use conclave_mount::fields::{Boolean, Integer};
use http::{Method, Request, StatusCode};
use serde::{Deserialize, Deserializer, Serialize, de};
use zeroize::Zeroizing;

use super::logical::with_request_id;
use super::{HttpApi, HttpResult, json_response, require_method};
use crate::core::{NODE_ROUTES, Operation, PgpKey};
use crate::error::ApiError;
use crate::gateway::Peer;
use crate::join_body::JoinBody;
use crate::request_body::RequestBody;
use crate::status::{initialized_json, is_auto_unseal, seal_status_json, to_json};
use crate::{InitRequest, InitResponse, head};

impl HttpApi {
    /// `sys/init`.
    pub(super) async fn init(&self, request: Request<RequestBody>) -> HttpResult {
        if request.method() == Method::GET {
            let body = initialized_json(&self.dispatcher.service.status())?;
            return Ok(json_response(StatusCode::OK, body));
        }
        require_method(request.method(), &WRITES)?;
        let allowed = self.dispatcher.check_init_token(request.headers());
        let (body, permit) = self.read_object(request).await?;
        let allowed = allowed?;
        let status = self.dispatcher.service.status();
        let are_recovery_keys = is_auto_unseal(&status);
        let mut warnings = unknown_fields("sys/init", &body);
        let body = parse::<InitBody>(&body)?;
        warnings.extend(body.warnings(are_recovery_keys));
        let shares = body.shares(are_recovery_keys);
        // Validating PGP keys is expensive, so an initialized cluster must not do it for
        // unauthenticated callers.
        if status.initialized && body.has_pgp_keys() {
            return Err(ApiError::invalid("Vault is already initialized"));
        }
        let recipients = body.recipients(are_recovery_keys, self.ports.clock.wall_ms())?;
        let replaces = body.new_cluster == Some(Boolean(true));
        let response = self.dispatcher.init(allowed, shares, replaces, permit).await?;
        let response = recipients.encrypt(response)?;
        respond(init_json(&response, are_recovery_keys)?, &warnings)
    }

    /// `sys/unseal`.
    pub(super) async fn unseal(&self, request: Request<RequestBody>) -> HttpResult {
        require_method(request.method(), &WRITES)?;
        let (body, permit) = self.read_object(request).await?;
        let warnings = unknown_fields("sys/unseal", &body);
        let body: UnsealBody<'_> = parse(&body)?;
        let [reset, migrate] = [body.reset, body.migrate].map(|flag| flag == Some(Boolean(true)));
        let share = if reset { Zeroizing::default() } else { decode_key(body.key.as_deref())? };
        let status = self.dispatcher.unseal(share, reset, migrate, permit).await?;
        respond(seal_status_json(&status, &self.dispatcher)?, &warnings)
    }

    /// `sys/storage/raft/join`.
    pub(super) async fn join(&self, request: Request<RequestBody>) -> HttpResult {
        require_method(request.method(), &WRITES)?;
        let allowed = self.dispatcher.check_init_token(request.headers());
        let (body, permit) = self.read_object(request).await?;
        let allowed = allowed?;
        let join = parse::<JoinBody>(&body)?.request()?;
        self.dispatcher.join(allowed, join, permit).await?;
        respond(to_json(&Joined { joined: true })?, &unknown_fields("sys/storage/raft/join", &body))
    }

    /// Root token generation and rekeying. The core serves them, but without the envelope.
    pub(super) async fn key_ceremony(
        &self,
        path: &str,
        request: Request<RequestBody>,
        peer: Peer,
    ) -> HttpResult {
        head::require_root_namespace(request.headers())?;
        let id = self.dispatcher.service.make_request_id();
        let response =
            self.call_core(path, &id, request, peer).await.map_err(with_request_id(&id))?.response;
        match response.data {
            Some(data) => respond(data, &response.warnings),
            None => Ok(json_response(StatusCode::NO_CONTENT, Bytes::new())),
        }
    }
}

/// Alternative paths that start and cancel a key ceremony. Their responses have the envelope.
pub(super) const ENVELOPED_PATHS: [&str; 3] =
    ["sys/generate-root-token/attempt", "sys/rotate/root/init", "sys/rotate/recovery/init"];

const WRITES: [Method; 2] = [Method::PUT, Method::POST];

fn parse<'a, T: Deserialize<'a>>(body: &'a Bytes) -> Result<T, ApiError> {
    let body: &[u8] = if body.is_empty() { b"{}" } else { body };
    serde_json::from_slice(body).map_err(|error| crate::core::Error::from_json(&error).into())
}

fn unknown_fields(path: &str, body: &[u8]) -> Vec<String> {
    let route = NODE_ROUTES.find_pattern(Operation::Write, path);
    Vec::from_iter(route.and_then(|route| route.warn_of_unknown_fields(body)))
}

/// Responds with a JSON object, to which any warnings are added. The object may hold key shares.
fn respond(object: Bytes, warnings: &[String]) -> HttpResult {
    let members = object.strip_prefix(b"{").filter(|rest| rest.starts_with(b"\""));
    let Some(members) = members.filter(|_| !warnings.is_empty()) else {
        return Ok(json_response(StatusCode::OK, object));
    };
    let list = to_json(&warnings)?;
    let body = [b"{\"warnings\":", list.trim_ascii_end(), b",", members].concat();
    Ok(json_response(StatusCode::OK, Bytes::from_owner(Zeroizing::new(body))))
}

/// Decodes a key share as hex, or else as base64.
fn decode_key(text: Option<&str>) -> Result<Zeroizing<Vec<u8>>, ApiError> {
    let text = text.filter(|text| !text.is_empty()).ok_or_else(|| {
        ApiError::invalid("'key' must be specified in the request body, or 'reset' set to true")
    })?;
    hex::decode(text)
        .ok()
        .or_else(|| BASE64.decode(text).ok())
        .map(Zeroizing::new)
        .ok_or_else(|| ApiError::invalid("'key' must be a valid hex or base64 string"))
}

/// The response to `sys/init`, in memory that is zeroed after it is sent.
fn init_json(response: &InitResponse, are_recovery_keys: bool) -> Result<Bytes, ApiError> {
    let hex: Vec<_> = response.keys.iter().map(|key| Zeroizing::new(hex::encode(key))).collect();
    let base64: Vec<_> =
        response.keys.iter().map(|key| Zeroizing::new(BASE64.encode(key))).collect();
    let hex = hex.iter().map(|key| key.as_str()).collect();
    let base64 = base64.iter().map(|key| key.as_str()).collect();
    let mut body = Initialization {
        keys: hex,
        keys_base64: base64,
        recovery_keys: Vec::new(),
        recovery_keys_base64: Vec::new(),
        root_token: &response.root_token,
    };
    if are_recovery_keys {
        body.recovery_keys = std::mem::take(&mut body.keys);
        body.recovery_keys_base64 = std::mem::take(&mut body.keys_base64);
    }
    // Fits 255 shares of a 32-byte key, so that no reallocation leaves a copy behind.
    let mut out = Zeroizing::new(Vec::with_capacity(64 << 10));
    serde_json::to_writer(&mut *out, &body)
        .map_err(|_| ApiError::internal("cannot encode the response as JSON"))?;
    out.push(b'\n');
    Ok(Bytes::from_owner(out))
}

/// The body of `sys/init`. `secret_*` splits the unseal key, and `recovery_*` splits the recovery
/// key of an auto-unseal. A cluster has only one of the two.
#[derive(Deserialize)]
struct InitBody {
    #[serde(default, deserialize_with = "share_count")]
    secret_shares: Option<u8>,
    #[serde(default, deserialize_with = "share_count")]
    secret_threshold: Option<u8>,
    #[serde(default, deserialize_with = "share_count")]
    recovery_shares: Option<u8>,
    #[serde(default, deserialize_with = "share_count")]
    recovery_threshold: Option<u8>,
    #[serde(default)]
    pgp_keys: Option<Vec<String>>,
    #[serde(default)]
    recovery_pgp_keys: Option<Vec<String>>,
    #[serde(default)]
    root_token_pgp_key: Option<Box<str>>,
    #[serde(default)]
    stored_shares: Option<Integer>,
    new_cluster: Option<Boolean>,
}

impl InitBody {
    /// The share count and threshold for this seal type. Clients send both pairs, so the other pair
    /// is used only if this one is zero.
    fn shares(&self, are_recovery_keys: bool) -> InitRequest {
        let secret = [self.secret_shares, self.secret_threshold].map(Option::unwrap_or_default);
        let recovery =
            [self.recovery_shares, self.recovery_threshold].map(Option::unwrap_or_default);
        let (own, other) = if are_recovery_keys { (recovery, secret) } else { (secret, recovery) };
        let [shares, threshold] = if own == [0, 0] { other } else { own };
        InitRequest { shares, threshold }
    }

    /// Names the settings that this seal type does not use.
    fn warnings(&self, are_recovery_keys: bool) -> impl Iterator<Item = String> {
        let (used, other) = (self.shares(are_recovery_keys), self.shares(!are_recovery_keys));
        let (counts, keys) = match are_recovery_keys {
            true => ("'secret_shares' and 'secret_threshold'", "'pgp_keys'"),
            false => ("'recovery_shares' and 'recovery_threshold'", "'recovery_pgp_keys'"),
        };
        let has_keys = |keys: &Option<Vec<String>>| keys.iter().flatten().next().is_some();
        let unused = [
            (counts, (used.shares, used.threshold) != (other.shares, other.threshold)),
            (keys, has_keys(&self.pgp_keys) && has_keys(&self.recovery_pgp_keys)),
            ("'stored_shares'", self.stored_shares.is_some_and(|Integer(count)| count > 1)),
        ];
        let unused = unused.into_iter().filter(|(_, is_unused)| *is_unused);
        unused.map(|(fields, _)| format!("this seal type does not use {fields}"))
    }

    fn has_pgp_keys(&self) -> bool {
        self.pgp_keys.iter().chain(&self.recovery_pgp_keys).any(|keys| !keys.is_empty())
            || self.root_token_pgp_key.as_deref().is_some_and(|key| !key.is_empty())
    }

    /// Validates the PGP keys. As with the counts, either field applies to the one set of shares,
    /// so a request for encryption never yields plaintext shares.
    fn recipients(&self, are_recovery_keys: bool, now_ms: u64) -> Result<Recipients, ApiError> {
        let secret = ("pgp_keys", self.pgp_keys.as_deref().unwrap_or_default());
        let recovery = ("recovery_pgp_keys", self.recovery_pgp_keys.as_deref().unwrap_or_default());
        let (own, other) = if are_recovery_keys { (recovery, secret) } else { (secret, recovery) };
        let (field, keys) = if own.1.is_empty() { other } else { own };
        let count = self.shares(are_recovery_keys).shares;
        let root_key = self.root_token_pgp_key.as_deref().filter(|key| !key.is_empty());
        let root_key = root_key.map(|key| PgpKey::parse("root_token_pgp_key", key, now_ms));
        Ok(Recipients {
            shares: PgpKey::parse_for_shares(field, keys, count, now_ms)?,
            root_token: root_key.transpose()?,
        })
    }
}

/// An [`Integer`] of at most 255.
fn share_count<'de, D: Deserializer<'de>>(input: D) -> Result<Option<u8>, D::Error> {
    let count = Option::<Integer>::deserialize(input)?;
    count.map(|Integer(count)| u8::try_from(count).map_err(de::Error::custom)).transpose()
}

/// The PGP keys that encrypt the results of `sys/init`.
struct Recipients {
    shares: Vec<PgpKey>,
    root_token: Option<PgpKey>,
}

impl Recipients {
    fn encrypt(&self, response: InitResponse) -> Result<InitResponse, ApiError> {
        let InitResponse { keys, mut root_token } = response;
        if let Some(key) = &self.root_token {
            root_token = Zeroizing::new(BASE64.encode(key.encrypt(root_token.as_bytes())?));
        }
        Ok(InitResponse { keys: PgpKey::encrypt_shares(&self.shares, keys)?, root_token })
    }
}

#[derive(Deserialize)]
struct UnsealBody<'a> {
    #[serde(default, borrow)]
    key: Option<std::borrow::Cow<'a, str>>,
    reset: Option<Boolean>,
    migrate: Option<Boolean>,
}

#[derive(Serialize)]
struct Initialization<'a> {
    keys: Vec<&'a str>,
    keys_base64: Vec<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    recovery_keys: Vec<&'a str>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    recovery_keys_base64: Vec<&'a str>,
    root_token: &'a str,
}

#[derive(Serialize)]
struct Joined {
    joined: bool,
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn split(body: &Value, are_recovery_keys: bool) -> Option<[u8; 2]> {
        let body = InitBody::deserialize(body).unwrap();
        body.recipients(are_recovery_keys, 0).ok()?;
        let request = body.shares(are_recovery_keys);
        Some([request.shares, request.threshold])
    }

    #[test]
    fn the_seal_type_selects_the_share_counts() {
        for (secret, recovery, are_recovery_keys, expected) in [
            ([0, 0], [3, 2], true, [3, 2]),
            ([1, 1], [5, 3], true, [5, 3]),
            ([1, 1], [5, 3], false, [1, 1]),
            ([4, 2], [0, 0], true, [4, 2]),
            ([0, 0], [0, 0], true, [0, 0]),
        ] {
            let body = json!({
                "secret_shares": secret[0], "secret_threshold": secret[1],
                "recovery_shares": recovery[0], "recovery_threshold": recovery[1],
            });
            assert_eq!(split(&body, are_recovery_keys), Some(expected), "{body}");
        }
    }

    #[test]
    fn an_invalid_pgp_key_never_yields_plaintext_shares() {
        for field in ["pgp_keys", "recovery_pgp_keys"] {
            assert_eq!(split(&json!({"recovery_shares": 1, field: ["a key"]}), true), None);
            assert!(split(&json!({"recovery_shares": 1, field: null}), true).is_some());
        }
    }
}
