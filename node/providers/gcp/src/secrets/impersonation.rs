//! Access tokens of existing service accounts, without any key of theirs.

use conclave_cloud::gcp::impersonate;
use conclave_mount::{Context, EngineError, Json};
use conclave_provider::{List, Seconds, Setting, existing, require, settings};

use super::EngineConfig;
use super::credentials::TokenResponse;
use crate::access::{ROW, connect};

settings! {
    pub(crate) struct Impersonated, ImpersonatedRequest {
        /// The service account. It cannot be changed.
        service_account_email: String = 1,
        /// The OAuth scopes of access tokens.
        token_scopes: List = 2,
        /// The lifetime of access tokens. More than one hour needs an organization policy.
        ttl: Seconds = 3,
    }
    state {
        service_account_project: String = 4,
    }
}

pub(crate) async fn write(
    mut cx: Context<'_>,
    body: ImpersonatedRequest,
) -> Result<(), EngineError> {
    let mut account: Impersonated = cx.load(&cx.request.path)?.unwrap_or_default();
    let old = account.service_account_email.clone();
    account.update(body)?;
    let email = &account.service_account_email;
    account.check()?;
    require!(old.is_empty() || old == *email, "'service_account_email' cannot be changed");
    let client = connect::<EngineConfig>(&mut cx).await?;
    account.service_account_project = client.service_account(email).await?.project_id;
    cx.store(&cx.request.path, &account)
}

pub(crate) async fn token(mut cx: Context<'_>) -> Result<Json<TokenResponse>, EngineError> {
    let row = format!("impersonated-account/{}", cx.param("name"));
    let account: Impersonated = existing(&mut cx, &row)?;
    let config: EngineConfig = cx.load(ROW)?.unwrap_or_default();
    let ttl_max = config.max_ttl.or(u64::MAX).min(cx.request.mount.max_lease_ttl_ms / 1000);
    let ttl = account.ttl.or(config.ttl.or(3600).min(3600)).min(ttl_max);
    let client = connect::<EngineConfig>(&mut cx).await?;
    let url = client.endpoints.impersonation_url(&account.service_account_email);
    let token = impersonate(&client.cloud, &client.token, &url, &account.token_scopes, ttl).await?;
    Ok(TokenResponse::new(&cx, &token))
}

impl Impersonated {
    pub(crate) fn check(&self) -> Result<(), EngineError> {
        require!(!self.service_account_email.is_empty(), "'service_account_email' is required");
        require!(!self.token_scopes.is_empty(), "'token_scopes' is required");
        require!(self.ttl.0 <= 12 * 3600, "'ttl' cannot be more than 12 hours");
        Ok(())
    }
}
