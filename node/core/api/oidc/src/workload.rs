//! Workload identity tokens, with which a mount authenticates to a cloud without a stored key.
//!
//! The mount's `identity_token_key` signs them, or else the namespace's `default` key. Their issuer
//! differs from that of entities' tokens, so a system that trusts one kind does not accept the other.

use std::collections::BTreeSet;
use std::time::Duration;

use conclave_barrier::{NamespaceId, Transaction};
use conclave_kernel::endpoint::Context;
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, Kernel, Response, namespaces};
use conclave_mount::Computed;
use serde_json::json;
use zeroize::Zeroizing;

use crate::signing_key::{KeyRecord, NewPair};
use crate::store::{self, Named};
use crate::{config, jws, mount_keys, well_known};

pub(crate) fn discovery(cx: &mut Context<'_>) -> Result<Response, Error> {
    well_known::document(&issuer(cx.kernel, &cx.call.location.namespace.path, cx.tx)?)
}

pub(crate) fn keys(cx: &mut Context<'_>) -> Result<Response, Error> {
    let mut names: BTreeSet<_> = mount_keys(cx.tx)?.into_values().collect();
    names.insert(KeyRecord::BUILT_IN.to_owned());
    let mut keys = Vec::new();
    for name in names {
        keys.extend(store::load::<KeyRecord>(cx.tx, &name)?);
    }
    well_known::key_set(&keys, cx.call.now_ms)
}

/// Signs a token for a mount. It uses transactions of its own, because the key must be published
/// before the other system verifies the token, whatever becomes of the engine's commit.
pub async fn workload_token(
    kernel: &Kernel,
    namespace: NamespaceId,
    mount: &MountRecord,
    audience: &str,
    ttl: Duration,
) -> Result<Zeroizing<String>, Error> {
    let name = publish_key(kernel, namespace, mount).await?;
    let mut tx = kernel.transaction();
    let table = kernel.namespaces.at(&mut tx)?;
    let path = table.path_of(namespace).unwrap_or_default();
    kernel.enter(&mut tx, namespace)?;
    let key = load_key(&mut tx, &name)?;
    if !key.allows(audience) {
        return Err(Error::invalid(format!(
            "the identity token audience is not in 'allowed_client_ids' of the OIDC key {name:?}"
        )));
    }
    let id = namespaces::display_id(&namespaces::stored_id(namespace));
    let class = if mount.is_auth() { "auth" } else { "secret" };
    let now_s = kernel.wall_ms() / 1000;
    let claims = json!({
        "iss": issuer(kernel, path, &mut tx)?,
        "sub": format!("plugin-identity:{id}:{class}:{}", mount.accessor),
        "aud": [audience],
        "iat": now_s,
        "nbf": now_s,
        "exp": now_s + ttl.as_secs().min(key.verification_ttl_ms / 1000),
        "vaultproject.io": {
            "namespace_id": id, "namespace_path": path, "class": class,
            "plugin": mount.type_name(), "path": mount.path, "accessor": mount.accessor,
        },
    });
    jws::sign(&mut tx, &key, &claims).map(Zeroizing::new)
}

/// Returns the name of the mount's key, and generates its pairs on first use. On a follower that fails
/// with `NoLeader`, which sends the request to the leader.
async fn publish_key(
    kernel: &Kernel,
    namespace: NamespaceId,
    mount: &MountRecord,
) -> Result<String, Error> {
    let mut tx = kernel.transaction();
    kernel.enter(&mut tx, namespace)?;
    let name = mount_keys(&mut tx)?.remove(&mount.accessor);
    let name = name.unwrap_or_else(|| KeyRecord::BUILT_IN.to_owned());
    let key = load_key(&mut tx, &name)?;
    if key.signing.is_some() {
        return Ok(name);
    }
    let computed = Computed::default();
    let pairs = [
        NewPair::generate(kernel, &computed, key.algorithm(), 0).await?,
        NewPair::generate(kernel, &computed, key.algorithm(), 1).await?,
    ];
    update(&kernel.barrier, |tx, now_ms| {
        kernel.enter(tx, namespace)?;
        let mut key = load_key(tx, &name)?;
        if key.signing.is_none() {
            key.next_rotation_ms = now_ms.saturating_add(key.rotation_period_ms);
            key.begin(tx, &pairs, now_ms)?;
            config::store_default(kernel, tx)?;
        }
        store::put(tx, &name, &key)
    })
    .await?;
    Ok(name)
}

fn load_key(tx: &mut Transaction, name: &str) -> Result<KeyRecord, Error> {
    let missing =
        || Error::invalid(format!("the OIDC key {name:?} in 'identity_token_key' does not exist"));
    store::load(tx, name)?.ok_or_else(missing)
}

fn issuer(kernel: &Kernel, namespace_path: &str, tx: &mut Transaction) -> Result<String, Error> {
    Ok(config::issuer_in(kernel, namespace_path, tx)? + "/plugins")
}
