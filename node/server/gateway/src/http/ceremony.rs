//! Bringing a node to life: init, unseal, join. None of them needs a core.

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use conclave_core::PgpKey;
use http::{Method, Request, StatusCode};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::logical::named;
use super::{Answer, HttpDoor, json_answer, require_method};
use crate::error::Refusal;
use crate::gateway::Peer;
use crate::join_body::JoinBody;
use crate::request_body::Inbound;
use crate::status::{initialized_json, opens_by_itself, seal_status_json, to_json};
use crate::{InitRequest, InitResponse, head, lenient};

impl HttpDoor {
    /// `sys/init`.
    pub(super) async fn init(&self, request: Request<Inbound>) -> Answer {
        if request.method() == Method::GET {
            let body = initialized_json(&self.caller.service.status())?;
            return Ok(json_answer(StatusCode::OK, body));
        }
        require_method(request.method(), &WRITES)?;
        let (body, permit) = self.read_object(request).await?;
        let status = self.caller.service.status();
        let are_recovery_keys = opens_by_itself(&status);
        let body = parse::<InitBody>(&body)?;
        let shares = body.shares(are_recovery_keys);
        // Validating keys takes time, which strangers must not get from a running cluster.
        if status.initialized && body.has_pgp_keys() {
            return Err(Refusal::invalid("Vault is already initialized"));
        }
        let recipients = body.recipients(are_recovery_keys, self.ports.clock.wall_ms())?;
        let response = self
            .caller
            .detached(permit, move |service| Box::pin(async move { service.init(shares).await }))
            .await?;
        let response = recipients.encrypt(response)?;
        Ok(json_answer(StatusCode::OK, init_json(&response, are_recovery_keys)?))
    }

    /// `sys/unseal`.
    pub(super) async fn unseal(&self, request: Request<Inbound>) -> Answer {
        require_method(request.method(), &WRITES)?;
        let (body, permit) = self.read_object(request).await?;
        let body: UnsealBody<'_> = parse(&body)?;
        let (reset, migrate) = (body.reset, body.migrate);
        let share = if reset { Zeroizing::default() } else { decode_key(body.key.as_deref())? };
        let status = self
            .caller
            .detached(permit, move |service| {
                Box::pin(async move {
                    if migrate && !reset {
                        service.migrate_seal(share).await
                    } else {
                        service.unseal(share, reset).await
                    }
                })
            })
            .await?;
        let status = self.caller.restrictions.redact(status);
        Ok(json_answer(StatusCode::OK, seal_status_json(&status, self.caller.service.pause())?))
    }

    /// `sys/storage/raft/join`.
    pub(super) async fn join(&self, request: Request<Inbound>) -> Answer {
        require_method(request.method(), &WRITES)?;
        let (body, permit) = self.read_object(request).await?;
        let join = parse::<JoinBody>(&body)?.request()?;
        self.caller
            .detached(permit, move |service| Box::pin(async move { service.join(join).await }))
            .await?;
        Ok(json_answer(StatusCode::OK, to_json(&Joined { joined: true })?))
    }

    /// The ceremonies of holders of shares, which the core serves: outside the envelope.
    pub(super) async fn key_ceremony(
        &self,
        path: &str,
        request: Request<Inbound>,
        peer: Peer,
    ) -> Answer {
        head::require_root_namespace(request.headers())?;
        let id = self.caller.service.make_request_id();
        let response = self.call_core(path, &id, request, peer).await.map_err(named(&id))?;
        Ok(match response.data {
            Some(data) => json_answer(StatusCode::OK, data),
            None => json_answer(StatusCode::NO_CONTENT, Bytes::new()),
        })
    }
}

/// Where the steps of holders of shares begin and are cancelled, by the names that answer in an
/// envelope.
pub(super) const SECOND_NAMES: [&str; 3] =
    ["sys/generate-root-token/attempt", "sys/rotate/root/init", "sys/rotate/recovery/init"];

const WRITES: [Method; 2] = [Method::PUT, Method::POST];

fn parse<'a, T: Deserialize<'a>>(body: &'a Bytes) -> Result<T, Refusal> {
    let body: &[u8] = if body.is_empty() { b"{}" } else { body };
    serde_json::from_slice(body).map_err(|error| conclave_core::Error::from_json(&error).into())
}

/// A share as the operator pasted it: hex, else base64.
fn decode_key(text: Option<&str>) -> Result<Zeroizing<Vec<u8>>, Refusal> {
    let text = text.filter(|text| !text.is_empty()).ok_or_else(|| {
        Refusal::invalid("'key' must be specified in the request body, or 'reset' set to true")
    })?;
    hex::decode(text)
        .ok()
        .or_else(|| BASE64.decode(text).ok())
        .map(Zeroizing::new)
        .ok_or_else(|| Refusal::invalid("'key' must be a valid hex or base64 string"))
}

/// The answer to `init`, in memory that is wiped once it was sent.
fn init_json(response: &InitResponse, are_recovery_keys: bool) -> Result<Bytes, Refusal> {
    let hex: Vec<_> = response.keys.iter().map(|key| Zeroizing::new(hex::encode(key))).collect();
    let base64: Vec<_> =
        response.keys.iter().map(|key| Zeroizing::new(BASE64.encode(key))).collect();
    let hex = hex.iter().map(|key| key.as_str()).collect();
    let base64 = base64.iter().map(|key| key.as_str()).collect();
    let mut answer = Initialization {
        keys: hex,
        keys_base64: base64,
        recovery_keys: Vec::new(),
        recovery_keys_base64: Vec::new(),
        root_token: &response.root_token,
    };
    if are_recovery_keys {
        answer.recovery_keys = std::mem::take(&mut answer.keys);
        answer.recovery_keys_base64 = std::mem::take(&mut answer.keys_base64);
    }
    // Large enough for 255 shares of a 32-byte key, so that it never moves while it is written.
    let mut out = Zeroizing::new(Vec::with_capacity(64 << 10));
    serde_json::to_writer(&mut *out, &answer)
        .map_err(|_| Refusal::internal("cannot encode the response as JSON"))?;
    out.push(b'\n');
    Ok(Bytes::from_owner(out))
}

/// `secret_*` splits the unseal key, `recovery_*` the recovery key where the seal opens by itself;
/// a cluster has one of them.
#[derive(Deserialize)]
struct InitBody {
    #[serde(default, deserialize_with = "lenient::number")]
    secret_shares: Option<u8>,
    #[serde(default, deserialize_with = "lenient::number")]
    secret_threshold: Option<u8>,
    #[serde(default, deserialize_with = "lenient::number")]
    recovery_shares: Option<u8>,
    #[serde(default, deserialize_with = "lenient::number")]
    recovery_threshold: Option<u8>,
    #[serde(default)]
    pgp_keys: Option<Vec<String>>,
    #[serde(default)]
    recovery_pgp_keys: Option<Vec<String>>,
    #[serde(default)]
    root_token_pgp_key: Option<Box<str>>,
}

impl InitBody {
    /// The pair that is about this cluster's shares; the other only where that one asks for none, for
    /// clients send both.
    fn shares(&self, are_recovery_keys: bool) -> InitRequest {
        let secret = [self.secret_shares, self.secret_threshold].map(Option::unwrap_or_default);
        let recovery =
            [self.recovery_shares, self.recovery_threshold].map(Option::unwrap_or_default);
        let (own, other) = if are_recovery_keys { (recovery, secret) } else { (secret, recovery) };
        let [shares, threshold] = if own == [0, 0] { other } else { own };
        InitRequest { shares, threshold }
    }

    fn has_pgp_keys(&self) -> bool {
        self.pgp_keys.iter().chain(&self.recovery_pgp_keys).any(|keys| !keys.is_empty())
            || self.root_token_pgp_key.as_deref().is_some_and(|key| !key.is_empty())
    }

    /// Validates the PGP keys. As with the counts, either field applies to the one set of shares, so
    /// a request for encryption never yields shares in clear.
    fn recipients(&self, are_recovery_keys: bool, now_ms: u64) -> Result<Recipients, Refusal> {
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

/// The PGP keys that encrypt the results of `sys/init`.
struct Recipients {
    shares: Vec<PgpKey>,
    root_token: Option<PgpKey>,
}

impl Recipients {
    fn encrypt(&self, response: InitResponse) -> Result<InitResponse, Refusal> {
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
    #[serde(default, deserialize_with = "lenient::boolean")]
    reset: bool,
    #[serde(default, deserialize_with = "lenient::boolean")]
    migrate: bool,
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
        let asked = body.shares(are_recovery_keys);
        Some([asked.shares, asked.threshold])
    }

    #[test]
    fn the_seal_says_which_pair_of_numbers_counts() {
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
    fn who_asks_for_encrypted_shares_gets_no_plain_ones() {
        for field in ["pgp_keys", "recovery_pgp_keys"] {
            assert_eq!(split(&json!({"recovery_shares": 1, field: ["a key"]}), true), None);
            assert!(split(&json!({"recovery_shares": 1, field: null}), true).is_some());
        }
    }
}
