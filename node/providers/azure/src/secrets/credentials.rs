//! `creds/`. A lease's private data is its grant's row, followed by the application's ID once known.

use std::collections::BTreeMap;
use std::time::Duration;

use conclave_cloud::text;
use conclave_mount::fields::Pairs;
use conclave_mount::{
    Context, Credential, EFFECT_LIMIT_MAX, EngineError, Hint, Issued, Lease, NewLease, Reply,
    RevocationInputs, Storage,
};
use conclave_provider::{existing, require};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::EngineConfig;
use super::grant::Grant;
use super::roles::Role;
use crate::access::{ROW, connect};

#[derive(Deserialize, JsonSchema)]
pub(crate) struct CredentialsRequest {
    /// Further metadata to return with the credentials. The role's takes precedence.
    metadata: Option<Pairs>,
}

#[derive(Serialize, JsonSchema)]
pub(crate) struct Credentials {
    #[schemars(transform = Hint::Public)]
    client_id: String,
    client_secret: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    metadata: BTreeMap<String, String>,
}

pub(crate) async fn issue(
    mut cx: Context<'_>,
    body: CredentialsRequest,
) -> Result<Reply<Credentials>, EngineError> {
    let row = format!("roles/{}", cx.param("name"));
    let role: Role = existing(&mut cx, &row)?;
    let client = connect::<EngineConfig>(&mut cx).await?;
    // Wrong credentials must not pile up leases that cannot be revoked.
    client.identity.token(&client.cloud, &client.environment.graph).await?;
    let mut grant = Grant::new(&cx);
    if role.has_persistent_application() {
        grant.application = existing::<Grant>(&mut cx, &role.persistent)?.application;
        require!(!grant.application.is_empty(), "the role's application has not been created yet");
    } else if role.application_object_id.is_empty() {
        grant.assign(&cx, &role)?;
    } else {
        grant.application = role.application_object_id;
    }
    cx.store(&grant.row(), &grant)?;
    let limits = [role.max_ttl.ms(), role.explicit_max_ttl.ms()].into_iter().filter(|ms| *ms > 0);
    let max_ttl_ms = limits.fold(cx.request.mount.max_lease_ttl_ms, u64::min);
    let (ttl_ms, private) = (role.ttl.ms(), grant.row().into());
    let lease = NewLease { ttl_ms, max_ttl_ms, renewable: true, private, ..NewLease::default() };
    let Pairs(mut metadata) = body.metadata.unwrap_or_default();
    metadata.extend(role.metadata.0);
    Ok(cx.issue(lease, EFFECT_LIMIT_MAX, async move {
        let client = client.with_patience(REPLICATION_PATIENCE);
        let client_id = grant.provision(&client).await?;
        let password = client.add_password(&grant.application, &grant.name, max_ttl_ms).await?;
        let client_secret = text(&password, "secretText")?.to_owned();
        let private = grant.lease_data();
        Ok(Issued::new(Credentials { client_id, client_secret, metadata }).with_private(private))
    }))
}

pub(crate) async fn revoke(mut cx: Context<'_>, lease: &Lease) -> Result<(), EngineError> {
    let private = String::from_utf8_lossy(&lease.private);
    let (row, application) = private.split_once(' ').unwrap_or((&private, ""));
    let Some(mut grant) = cx.load::<Grant>(row)? else { return Ok(()) };
    if !application.is_empty() {
        application.clone_into(&mut grant.application);
    }
    grant.revoke(&mut cx).await
}

/// The display name of the lease's application or password, and the application's object ID.
pub(crate) fn describe(lease: &Lease) -> Option<Credential> {
    String::from_utf8_lossy(&lease.private).strip_prefix("grants/").map(Credential::named)
}

pub(crate) fn revocation_inputs(
    lease: &Lease,
    storage: &mut dyn Storage,
) -> Result<RevocationInputs, EngineError> {
    let tenant = |config: EngineConfig| config.access.tenant_id;
    let mut inputs = RevocationInputs::of(storage, ROW, tenant)?;
    inputs
        .rows
        .extend(String::from_utf8_lossy(&lease.private).split(' ').next().map(str::to_owned));
    Ok(inputs)
}

/// How long an issuance waits for Entra ID to replicate its new objects.
pub(crate) const REPLICATION_PATIENCE: Duration = Duration::from_secs(80);
