//! What a token's role or user says of it now.
//!
//! A token's row holds what it was given. Whoever narrows a role means the tokens that are out, too: its
//! networks hold at every use of them, and no renewal gives what a new token would not get. Whoever deletes
//! one revokes nothing: its tokens live to their end, as they were given. Children answer to their own rows.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use conclave_barrier::Transaction;
use conclave_mount::{IssuedLogin, TokenFields};

use super::authenticate::check_address;
use super::record::TokenRecord;
use super::{DEFAULT_POLICY, store, tighter};
use crate::call::Call;
use crate::host::MountHost;
use crate::mounts::{MountRecord, MountTable};
use crate::storage::MountStorage;
use crate::{Core, Error, ErrorCode, identity};

/// How long an auth method's renewal hook may take.
const RENEWAL_TIME_MAX: Duration = Duration::from_secs(15);

/// Refuses a use from where the token's role or user lets no token work any more.
pub(crate) fn check_networks(
    core: &Core,
    tx: &mut Transaction,
    token: &TokenRecord,
    address: Option<IpAddr>,
) -> Result<(), Error> {
    if token.role.is_empty() && token.mount_path_bytes == 0 {
        return Ok(());
    }
    let networks = core.at_home(tx, token.namespace()?, |tx| {
        if !token.role.is_empty() {
            return Ok(store::load_role(tx, &token.role)?.map(|role| role.bound_cidrs));
        }
        let table = core.mounts.at(tx)?;
        let Some(mount) = method_of(&table, token) else { return Ok(None) };
        Ok(fields_of(core, tx, mount, token)?.map(|fields| fields.bound_cidrs))
    })?;
    check_address(&networks.unwrap_or_default(), address)
}

/// Brings what bounds a token's life up to date, before it is renewed. Of a login's token it tells how long
/// a new one would live, in milliseconds.
///
/// # Errors
/// `InvalidRequest` where no such token would be given now.
pub(crate) async fn refresh(
    core: &Core,
    call: &Call<'_>,
    tx: &mut Transaction,
    token: &mut TokenRecord,
) -> Result<Option<u64>, Error> {
    let here = tx.namespace();
    core.enter(tx, token.namespace()?)?;
    let refreshed = refresh_here(core, call, tx, token).await;
    core.enter(tx, here)?;
    refreshed
}

async fn refresh_here(
    core: &Core,
    call: &Call<'_>,
    tx: &mut Transaction,
    token: &mut TokenRecord,
) -> Result<Option<u64>, Error> {
    let table = core.mounts.at(tx)?;
    if let Some(mount) = method_of(&table, token) {
        let fields = renewed_fields(core, call, tx, mount, token).await?;
        let fields = fields.ok_or_else(|| not_renewed("its user or role was deleted"))?;
        if !gives_policies(&fields, token) {
            return Err(not_renewed("policies have changed"));
        }
        token.period_ms = fields.period_ms;
        token.max_ttl_ms = tighter(fields.max_ttl_ms, mount.max_ttl_ms(&core.settings));
        token.explicit_max_ttl_ms = tighter(token.explicit_max_ttl_ms, fields.explicit_max_ttl_ms);
        let default_ms = mount.default_ttl_ms(&core.settings).min(token.max_ttl_ms);
        return Ok(Some(if fields.ttl_ms > 0 { fields.ttl_ms } else { default_ms }));
    }
    token.max_ttl_ms = table.of_tokens().max_ttl_ms(&core.settings);
    if !token.role.is_empty() {
        let role = store::load_role(tx, &token.role)?.filter(|role| !role.fixed);
        let role =
            role.ok_or_else(|| not_renewed("its role was deleted or does not allow renewal"))?;
        if !token.policies.iter().all(|policy| role.gives(policy)) {
            return Err(not_renewed("policies have changed"));
        }
        token.period_ms = role.period_ms;
        token.explicit_max_ttl_ms = tighter(token.explicit_max_ttl_ms, role.explicit_max_ttl_ms);
    }
    Ok(None)
}

/// Calls the auth method's renewal hook, or reads the role if it has none.
async fn renewed_fields(
    core: &Core,
    call: &Call<'_>,
    tx: &mut Transaction,
    mount: &MountRecord,
    token: &TokenRecord,
) -> Result<Option<TokenFields>, Error> {
    let path = token.path.get(token.mount_path_bytes as usize..).unwrap_or_default();
    let mut request = call.of_engine(path, &Arc::new(mount.view(&core.settings)));
    // It may hold the token, which engines never see.
    request.body.clear();
    let login =
        IssuedLogin { metadata: token.metadata.clone(), private: token.login_private.clone() };
    let mut host = MountHost::new(core, tx, mount, call.now_ms);
    let cx = host.context(&request).with_headers(&call.request.headers);
    let Some(hook) = core.engines.of(mount)?.renew_login(cx, &login) else {
        return fields_of(core, tx, mount, token);
    };
    let timed_out =
        |_| Error::new(ErrorCode::Unavailable, "the auth method timed out; retry the renewal");
    let renewal = core.ports.within(RENEWAL_TIME_MAX, hook).await.map_err(timed_out)??;
    if let Some(groups) = &renewal.groups {
        identity::renew_groups(tx, &token.entity_id, &mount.accessor, groups)?;
    }
    let policies = super::derive_policies(&renewal.fields.policies, false);
    Ok(Some(TokenFields { policies, ..renewal.fields }))
}

/// Whether the user or role of a login is there, and gives all of its policies.
pub(crate) fn is_given_now(
    core: &Core,
    tx: &mut Transaction,
    token: &TokenRecord,
) -> Result<bool, Error> {
    let table = core.mounts.at(tx)?;
    let Some(mount) = method_of(&table, token) else { return Ok(false) };
    Ok(fields_of(core, tx, mount, token)?.is_some_and(|fields| gives_policies(&fields, token)))
}

fn gives_policies(fields: &TokenFields, token: &TokenRecord) -> bool {
    token.policies.iter().all(|policy| {
        fields.policies.contains(policy) || (policy == DEFAULT_POLICY && !fields.no_default_policy)
    })
}

/// The auth method at which a login gave the token.
pub(crate) fn method_of<'t>(table: &'t MountTable, token: &TokenRecord) -> Option<&'t MountRecord> {
    table.mounts().find(|mount| !token.parent.is_empty() && mount.token_parent == token.parent)
}

fn fields_of(
    core: &Core,
    tx: &mut Transaction,
    mount: &MountRecord,
    token: &TokenRecord,
) -> Result<Option<TokenFields>, Error> {
    core.engines.of(mount)?.token_fields(&token.metadata, &mut MountStorage::new(tx, mount))
}

fn not_renewed(why: &str) -> Error {
    Error::invalid(format!("the token cannot be renewed: {why}; get a new one"))
}
