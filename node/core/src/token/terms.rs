//! What a token's role or user says of it now.
//!
//! A token's row holds what it was given. Whoever narrows a role means the tokens that are out, too: its
//! networks hold at every use of them, and no renewal gives what a new token would not get. Whoever deletes
//! one revokes nothing: its tokens live to their end, as they were given. Children answer to their own rows.

use std::net::IpAddr;

use conclave_barrier::Transaction;
use conclave_mount::TokenFields;

use super::authenticate::check_address;
use super::record::TokenRecord;
use super::{DEFAULT_POLICY, store, tighter};
use crate::mounts::{MountRecord, MountTable};
use crate::storage::MountStorage;
use crate::{Core, Error};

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
pub(crate) fn refresh(
    core: &Core,
    tx: &mut Transaction,
    token: &mut TokenRecord,
) -> Result<Option<u64>, Error> {
    core.at_home(tx, token.namespace()?, |tx| refresh_here(core, tx, token))
}

fn refresh_here(
    core: &Core,
    tx: &mut Transaction,
    token: &mut TokenRecord,
) -> Result<Option<u64>, Error> {
    let table = core.mounts.at(tx)?;
    if let Some(mount) = method_of(&table, token) {
        let fields = fields_of(core, tx, mount, token)?;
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
fn method_of<'t>(table: &'t MountTable, token: &TokenRecord) -> Option<&'t MountRecord> {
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
