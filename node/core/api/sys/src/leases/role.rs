//! `sys/leases/revoke-role`: revokes the service tokens of one role or user of an auth method.
//!
//! The role is part of the path, so a policy can delegate this for some roles only.

use conclave_kernel::endpoint::Context;
use conclave_kernel::tokens::{self, TokenRecord};
use conclave_kernel::transaction::{self, READ_BATCH};
use conclave_kernel::{Error, Response};
use conclave_mount::effects::Action;
use conclave_mount::{Engine, MountOptions};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

#[derive(Deserialize, JsonSchema)]
pub(super) struct Body {
    /// Revoke only the tokens that have this policy.
    policy: Option<String>,
}

/// The role need not exist: deleting it first keeps new logins from racing with the revocation.
pub(super) async fn revoke(cx: &mut Context<'_>, body: Body) -> Result<Response, Error> {
    let (kernel, namespace, path) = (cx.kernel, cx.tx.namespace(), cx.name());
    let invalid = || Error::invalid("specify a role or user, such as auth/approle/role/web");
    let (mut tx, now_ms) = transaction::begin(&kernel.barrier).await?;
    kernel.enter(&mut tx, namespace)?;
    let table = kernel.mounts.at(&mut tx)?;
    let mount = table.find(path).filter(|mount| mount.is_auth()).ok_or_else(invalid)?;
    let engine: &dyn Engine = kernel.engines.of(mount)?.as_ref();
    let role = path.strip_prefix(&mount.path).ok_or_else(invalid)?;
    let (directory, key) = declared_role(engine, &mount.options, role).ok_or_else(invalid)?;
    let fold = |path: String| engine.fold_case(&path).unwrap_or(path);
    if fold(role.into()) != role {
        return Err(Error::invalid("write the name of this role or user in lower case"));
    }
    let policy = body.policy.map(|name| name.trim().to_lowercase());
    let is_selected = |token: &TokenRecord| {
        token.parent == mount.token_parent
            && token.metadata.get(key).is_some_and(|it| fold(format!("{directory}{it}")) == role)
            && policy.as_ref().is_none_or(|name| token.policies.contains(name))
    };
    let mut hashes = Vec::new();
    tokens::visit_all(&kernel.barrier, &mut tx, now_ms, |tx, hash, token| {
        hashes.extend((token.is_of(tx) && is_selected(&token)).then_some(*hash));
    })
    .await?;
    for batch in hashes.chunks(READ_BATCH) {
        transaction::update(&kernel.barrier, |tx, _| {
            kernel.enter(tx, namespace)?;
            batch.iter().try_for_each(|hash| match tokens::load(tx, hash)? {
                Some(token) => tokens::delete(&kernel.barrier, tx, hash, &token),
                None => Ok(()),
            })
        })
        .await?;
    }
    Response::json(&json!({"revoked": hashes.len()}))
}

/// The directory of `role`, and the key of the token metadata that has its name.
fn declared_role(
    engine: &dyn Engine,
    options: &MountOptions,
    role: &str,
) -> Option<(&'static str, &'static str)> {
    engine.routes(options).iter().find_map(|route| {
        let effects = engine.effects(options, *route.operations.first()?, route.pattern)?;
        let object = effects.object.filter(|_| effects.action == Action::Login)?;
        object.split_once([':', '*']).filter(|_| conclave_mount::pattern::matches(object, role))
    })
}
