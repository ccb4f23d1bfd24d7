//! Revokes tokens by creation path, for `sys/leases/revoke-prefix/auth/…`.
//!
//! All tokens of an auth mount are revoked by one log entry. A narrower prefix needs a token sweep.

use conclave_barrier::Transaction;
use conclave_kernel::mounts::{AUTH_PREFIX, MountRecord, MountTable};
use conclave_kernel::tokens::tidy::{self, PrefixRevocation};
use conclave_kernel::tokens::{self, auth_mount};
use conclave_kernel::{Error, ErrorCode, Kernel, namespaces};

use super::tokens::find_by_lease;

/// Prefix revocations that can be queued for one sweep.
const QUEUED_MAX: usize = 256;

/// Revokes the namespace's tokens created at or below `path`, or the token with that lease ID.
/// Returns whether a token sweep is needed to finish.
pub(super) fn revoke_below(
    kernel: &Kernel,
    tx: &mut Transaction,
    path: &str,
    now_ms: u64,
) -> Result<bool, Error> {
    let inside = [path, "/"].concat();
    if !inside.starts_with(AUTH_PREFIX) {
        return Ok(false);
    }
    if let Some((hash, token)) = find_by_lease(kernel, tx, path, now_ms)? {
        tokens::delete(&kernel.barrier, tx, &hash, &token)?;
        return Ok(false);
    }
    let table = kernel.mounts.at(tx)?;
    revoke_methods(kernel, tx, &table, |mount| mount.path.starts_with(&inside))?;
    let (method, path) = match table.find(&inside) {
        Some(mount) if mount.path == inside => return Ok(false),
        Some(mount) => (mount.token_parent.clone(), &path[mount.path.len()..]),
        None => (Vec::new(), path),
    };
    let namespace = namespaces::stored_id(tx.namespace());
    let order = PrefixRevocation { namespace, method, path: path.to_owned(), ordered_ms: now_ms };
    let mut sweep = tidy::load(tx)?.unwrap_or_default();
    if sweep.orders.len() >= QUEUED_MAX {
        return Err(Error::new(
            ErrorCode::Busy,
            "too many revocations by prefix are in progress; try again later",
        ));
    }
    sweep.orders.push(order);
    tidy::store(tx, &sweep)?;
    Ok(true)
}

/// Revokes all tokens of the selected auth mounts. Later logins are unaffected.
fn revoke_methods(
    kernel: &Kernel,
    tx: &mut Transaction,
    table: &MountTable,
    is_selected: impl Fn(&MountRecord) -> bool,
) -> Result<(), Error> {
    let mut updated = Vec::new();
    for mount in table.mounts().filter(|mount| is_selected(mount)) {
        auth_mount::revoke_all(tx, mount)?;
        updated.push(auth_mount::create_parent(&kernel.ports, tx, mount.clone())?);
    }
    if updated.is_empty() {
        return Ok(());
    }
    table.rewrite(tx, |mounts| {
        mounts.retain(|mount| !is_selected(mount));
        mounts.extend(updated);
    })
}
