//! Checks a token against the current settings of the role or user that issued it.
//!
//! Bound CIDRs apply at every use, and a renewal grants no more than a new token would get.
//! Deleting the role revokes nothing. Child tokens are checked only against their own records.

use std::net::IpAddr;

use conclave_barrier::Transaction;
use conclave_mount::TokenFields;

use crate::mounts::{MountRecord, MountStorage, MountTable};
use crate::policy_store::DEFAULT_POLICY;
use crate::tokens::{self, TokenRecord, check_address};
use crate::{Error, Kernel};

/// Rejects a client outside the current bound CIDRs of the token's role or user.
pub(super) fn check_networks(
    kernel: &Kernel,
    tx: &mut Transaction,
    token: &TokenRecord,
    address: Option<IpAddr>,
) -> Result<(), Error> {
    if token.role.is_empty() && token.mount_path_bytes == 0 {
        return Ok(());
    }
    let networks = kernel.in_namespace(tx, token.namespace()?, |tx| {
        if !token.role.is_empty() {
            return Ok(tokens::load_role(tx, &token.role)?.map(|role| role.bound_cidrs));
        }
        let table = kernel.mounts.at(tx)?;
        let Some(mount) = auth_mount_of(&table, token) else { return Ok(None) };
        Ok(fields_of(kernel, tx, mount, token)?.map(|fields| fields.bound_cidrs))
    })?;
    check_address(&networks.unwrap_or_default(), address)
}

/// Whether the login's user or role still exists and grants all of the token's policies.
pub fn is_still_granted(
    kernel: &Kernel,
    tx: &mut Transaction,
    token: &TokenRecord,
) -> Result<bool, Error> {
    let table = kernel.mounts.at(tx)?;
    let Some(mount) = auth_mount_of(&table, token) else { return Ok(false) };
    Ok(fields_of(kernel, tx, mount, token)?.is_some_and(|fields| grants_policies(&fields, token)))
}

pub(crate) fn grants_policies(fields: &TokenFields, token: &TokenRecord) -> bool {
    let granted = fields.policy_names();
    token.policies.iter().all(|policy| {
        granted.contains(policy) || (policy == DEFAULT_POLICY && !fields.no_default_policy)
    })
}

/// The auth mount that issued the token.
pub(crate) fn auth_mount_of<'t>(
    table: &'t MountTable,
    token: &TokenRecord,
) -> Option<&'t MountRecord> {
    table.mounts().find(|mount| !token.parent.is_empty() && mount.token_parent == token.parent)
}

pub(crate) fn fields_of(
    kernel: &Kernel,
    tx: &mut Transaction,
    mount: &MountRecord,
    token: &TokenRecord,
) -> Result<Option<TokenFields>, Error> {
    kernel.engines.of(mount)?.token_fields(&token.metadata, &mut MountStorage::new(tx, mount))
}
