//! Removes a deleted namespace: its leases, then its rows, then its secret and record.

use conclave_barrier::{NamespaceId, Transaction};

use crate::mounts::{MountTable, disabled};
use crate::namespaces::NamespaceRecord;
use crate::tokens::tidy;
use crate::transaction::{self, update};
use crate::{Error, ErrorCode, Kernel, errors, leases, rows};

/// Runs one step of removing a deleted namespace.
pub async fn sweep_namespaces(kernel: &Kernel) -> Result<(), Error> {
    let mut tx = kernel.transaction();
    if kernel.namespaces.at(&mut tx)?.first_removed().is_none() {
        return Ok(());
    }
    drop(tx);
    update(&kernel.barrier, |tx, _| {
        let table = kernel.namespaces.at(tx)?;
        let Some(namespace) = table.first_removed() else { return Ok(()) };
        if has_pending_revocations(kernel, tx, namespace)? {
            return Ok(());
        }
        let id = namespace.id()?;
        let found = tx.erase(id, transaction::ROWS_MAX).map_err(errors::from_barrier)?;
        if found == transaction::ROWS_MAX {
            return Ok(());
        }
        kernel.enter(tx, namespace.parent()?)?;
        tx.delete(&rows::namespace_secret(id)).map_err(errors::from_barrier)?;
        tidy::request(tx)?;
        kernel.namespaces.forget(&kernel.barrier, id);
        table.rewrite(tx, |all| all.retain(|one| one.id != namespace.id))
    })
    .await
}

/// Whether the namespace has leases to revoke, for which engines need their rows.
fn has_pending_revocations(
    kernel: &Kernel,
    tx: &mut Transaction,
    namespace: &NamespaceRecord,
) -> Result<bool, Error> {
    let id = namespace.id()?;
    if leases::any_in(tx, id)? {
        return Ok(true);
    }
    match kernel.enter(tx, id) {
        // A sealed namespace cannot revoke anything.
        Err(error) if error.code == ErrorCode::Sealed => return Ok(false),
        entered => entered?,
    }
    // The mount table may already be deleted.
    let table = kernel.mounts.at(tx).ok();
    let mounts = table.iter().flat_map(|table| MountTable::mounts(table));
    let mut ids: Vec<_> = mounts.map(|mount| mount.id().0).collect();
    ids.extend(disabled::ids(tx)?);
    for mount in ids {
        if leases::has_pending(tx, &mount)? {
            return Ok(true);
        }
    }
    kernel.enter(tx, NamespaceId::ROOT)?;
    Ok(false)
}
