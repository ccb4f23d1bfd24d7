//! Workload identity tokens, with which a mount authenticates to a cloud without a stored key.
//!
//! The namespace's `default` key signs them. Their issuer differs from that of entities' tokens, so a
//! system that trusts one kind does not accept the other.

use std::time::Duration;

use conclave_barrier::{NamespaceId, Transaction};
use conclave_mount::Computed;
use serde_json::json;
use zeroize::Zeroizing;

use super::key::{KeyRecord, NewPair};
use super::store::Named;
use super::{config, jws, store, well_known};
use crate::mounts::MountRecord;
use crate::routes::Anybody;
use crate::update::update;
use crate::{Core, Error, Response, namespaces};

pub(super) fn discovery(ask: Anybody<'_>) -> Result<Response, Error> {
    well_known::document(&issuer(ask.core, &ask.call.place.namespace.path, ask.tx)?)
}

pub(super) fn keys(ask: Anybody<'_>) -> Result<Response, Error> {
    well_known::key_set(&[load_key(ask.tx)?], ask.call.now_ms)
}

/// Signs a token for a mount. It uses transactions of its own, because the key must be published
/// before the other system verifies the token, whatever becomes of the engine's commit.
pub(crate) async fn workload_token(
    core: &Core,
    namespace: NamespaceId,
    mount: &MountRecord,
    audience: &str,
    ttl: Duration,
) -> Result<Zeroizing<String>, Error> {
    publish_key(core, namespace).await?;
    let mut tx = core.barrier.transaction(core.barrier.ledger().view());
    let table = core.namespaces.at(&mut tx)?;
    let path = table.path_of(namespace).unwrap_or_default();
    core.enter(&mut tx, namespace)?;
    let key = load_key(&mut tx)?;
    if !key.allows(audience) {
        return Err(Error::invalid(
            "the identity token audience is not in 'allowed_client_ids' of the OIDC key \"default\"",
        ));
    }
    let id = namespaces::shown_id(&namespaces::stored_id(namespace));
    let class = if mount.is_auth() { "auth" } else { "secret" };
    let now_s = core.wall_ms() / 1000;
    let claims = json!({
        "iss": issuer(core, path, &mut tx)?,
        "sub": format!("plugin-identity:{id}:{class}:{}", mount.accessor),
        "aud": [audience],
        "iat": now_s,
        "nbf": now_s,
        "exp": now_s + ttl.as_secs().min(key.verification_ttl_ms / 1000),
        "vaultproject.io": {
            "namespace_id": id, "namespace_path": path, "class": class,
            "plugin": mount.kind, "path": mount.path, "accessor": mount.accessor,
        },
    });
    jws::sign(&mut tx, &key, &claims).map(Zeroizing::new)
}

/// Generates the key's pairs on first use. On a follower this fails with `NoLeader`, which sends the
/// request to the leader.
async fn publish_key(core: &Core, namespace: NamespaceId) -> Result<(), Error> {
    let mut tx = core.barrier.transaction(core.barrier.ledger().view());
    core.enter(&mut tx, namespace)?;
    let key = load_key(&mut tx)?;
    if key.signing.is_some() {
        return Ok(());
    }
    let computed = Computed::default();
    let pairs = [
        NewPair::make(core, &computed, key.algorithm(), 0).await?,
        NewPair::make(core, &computed, key.algorithm(), 1).await?,
    ];
    update(&core.barrier, |tx, now_ms| {
        core.enter(tx, namespace)?;
        let mut key = load_key(tx)?;
        if key.signing.is_none() {
            key.next_rotation_ms = now_ms.saturating_add(key.rotation_period_ms);
            key.begin(tx, &pairs, now_ms)?;
            config::store_default(core, tx)?;
        }
        store::put(tx, KeyRecord::BUILT_IN, &key)
    })
    .await
}

fn load_key(tx: &mut Transaction) -> Result<KeyRecord, Error> {
    Ok(store::load(tx, KeyRecord::BUILT_IN)?.unwrap_or_default())
}

fn issuer(core: &Core, namespace_path: &str, tx: &mut Transaction) -> Result<String, Error> {
    Ok(config::issuer_in(core, namespace_path, tx)? + "/plugins")
}
