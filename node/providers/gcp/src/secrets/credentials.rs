//! Access tokens, and keys with their leases. A lease's private data is its public key.

use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use conclave_cloud::gcp::Key;
use conclave_cloud::{Error, Token};
use conclave_mount::fields::DurationMs;
use conclave_mount::{Context, Credential, EngineError, Issued, Json, Lease, NewLease, Reply};
use conclave_provider::rotation::PATIENCE;
use conclave_provider::{ISSUE_TIME_MAX, decode, existing, make_uuid, require};
use prost::Message;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::EngineConfig;
use super::accounts::{Account, row};
use crate::access::{ROW, cloud, connect};
use crate::client::may_be_missing;
use crate::keys::{self, PublicKey};

#[derive(Serialize, JsonSchema)]
pub(crate) struct TokenResponse {
    token: String,
    /// The remaining lifetime in seconds.
    token_ttl: u64,
    expires_at_seconds: u64,
}

#[derive(Default, Deserialize, JsonSchema)]
#[serde(default)]
pub(crate) struct KeyRequest {
    /// The TTL of the lease.
    ttl: Option<DurationMs>,
    /// Only `KEY_ALG_RSA_2048` is supported.
    key_algorithm: String,
    /// Only `TYPE_GOOGLE_CREDENTIALS_FILE` is supported.
    key_type: String,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct KeyResponse {
    /// The JSON key file, in base64.
    private_key_data: String,
    key_algorithm: &'static str,
    key_type: &'static str,
}

pub(crate) async fn token(mut cx: Context<'_>) -> Result<Json<TokenResponse>, EngineError> {
    let (account, config) = load(&mut cx)?;
    require!(account.issues_tokens(), "the account's 'secret_type' is not access_token");
    // Only an imported account can lack these.
    require!(!account.token_scopes.is_empty(), "the account has no 'token_scopes'; write them");
    require!(!account.private_key.0.is_empty(), "the account has no key; call rotate-key");
    let (endpoints, scopes) =
        (config.access.endpoints(&cloud(&cx)), account.token_scopes.join(" "));
    let key =
        Key::parse(&account.key_file(&endpoints, &account.public_key.id, &account.private_key))?;
    // Google takes some seconds to accept a new key.
    let (cloud, is_unknown) = (cloud(&cx), |error: &Error| error.code == "invalid_grant");
    let token = cloud.retry(PATIENCE, is_unknown, || key.token(&cloud, &scopes)).await?;
    Ok(TokenResponse::new(&cx, &token))
}

pub(crate) async fn key(
    mut cx: Context<'_>,
    body: KeyRequest,
) -> Result<Reply<KeyResponse>, EngineError> {
    let (key_algorithm, key_type) = ("KEY_ALG_RSA_2048", "TYPE_GOOGLE_CREDENTIALS_FILE");
    require!(
        ["", "KEY_ALG_UNSPECIFIED", key_algorithm].contains(&&*body.key_algorithm),
        "'key_algorithm' must be {key_algorithm}"
    );
    require!(
        ["", "TYPE_UNSPECIFIED", key_type].contains(&&*body.key_type),
        "'key_type' must be {key_type}"
    );
    let (mut account, config) = load(&mut cx)?;
    require!(!account.issues_tokens(), "the account's 'secret_type' is not service_account_key");
    let client = connect::<EngineConfig>(&mut cx).await?;
    if account.unique_id == account.service_account_email {
        account.unique_id = client.service_account(&account.unique_id).await?.unique_id;
    }
    let (mut public, private) = keys::generate(&mut cx, account.path()).await?;
    let lease = NewLease {
        ttl_ms: body.ttl.map(|ttl| ttl.0).filter(|ms| *ms > 0).unwrap_or(config.ttl.ms()),
        max_ttl_ms: config.max_ttl.ms(),
        renewable: true,
        private: public.encode_to_vec().into(),
        ..NewLease::default()
    };
    Ok(cx.issue(lease, ISSUE_TIME_MAX, async move {
        let id =
            client.cloud.retry(UPLOAD_PATIENCE, may_be_missing, || public.upload(&client)).await?;
        let private_key_data =
            BASE64_STANDARD.encode(account.key_file(&client.endpoints, &id, &private));
        (public.id, public.certificate) = (id, String::new());
        let issued = Issued::new(KeyResponse { private_key_data, key_algorithm, key_type });
        Ok(issued.with_private(public.encode_to_vec()))
    }))
}

/// Fails once the key is gone, for example with its roleset's service account.
pub(crate) async fn renew(mut cx: Context<'_>, lease: &Lease) -> Result<(), EngineError> {
    // Agents renew at once, when Google may not show the key yet.
    if is_replicating(lease) {
        return Ok(());
    }
    let PublicKey { account, id, .. } = decode(&lease.private)?;
    connect::<EngineConfig>(&mut cx).await?.get("iam", &format!("{account}/keys/{id}")).await?;
    Ok(())
}

/// A new key is deleted again later, because Google may wrongly report it as missing.
pub(crate) async fn revoke(mut cx: Context<'_>, lease: &Lease) -> Result<(), EngineError> {
    let key: PublicKey = decode(&lease.private)?;
    key.delete(&connect::<EngineConfig>(&mut cx).await?).await?;
    if is_replicating(lease) {
        let job = format!("revoked-keys/{}", make_uuid(&cx));
        cx.store(&job, &key)?;
        cx.schedule(&job, REPLICATION_TIME_MAX)?;
    }
    Ok(())
}

/// The key's resource name, or its service account's if the upload has no result.
pub(crate) fn describe(lease: &Lease) -> Option<Credential> {
    let PublicKey { account, id, .. } = decode(&lease.private).ok()?;
    Some(Credential::named(if id.is_empty() { account } else { format!("{account}/keys/{id}") }))
}

/// The job that [`revoke`] schedules. Its row has the job's name.
pub(crate) async fn delete_again(mut cx: Context<'_>) -> Result<(), EngineError> {
    let Some(key) = cx.load::<PublicKey>(&cx.request.path)? else { return Ok(()) };
    key.delete(&connect::<EngineConfig>(&mut cx).await?).await?;
    cx.delete(&cx.request.path)
}

fn is_replicating(lease: &Lease) -> bool {
    Duration::from_millis(lease.now_ms.saturating_sub(lease.issued_ms)) < REPLICATION_TIME_MAX
}

impl TokenResponse {
    pub(crate) fn new(cx: &Context<'_>, token: &Token) -> Json<Self> {
        Json(Self {
            token: token.value.to_string(),
            token_ttl: token.expires_ms.saturating_sub(cx.wall_time_ms()) / 1000,
            expires_at_seconds: token.expires_ms / 1000,
        })
    }
}

fn load(cx: &mut Context<'_>) -> Result<(Account, EngineConfig), EngineError> {
    Ok((existing(cx, &row(cx))?, cx.load(ROW)?.unwrap_or_default()))
}

const REPLICATION_TIME_MAX: Duration = Duration::from_secs(300);
/// How long an upload waits for a new service account to become visible.
const UPLOAD_PATIENCE: Duration = Duration::from_secs(25);
