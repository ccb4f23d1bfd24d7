//! What is left of a deleted namespace.
//!
//! ```text
//! nobody reaches it ─▶ what it lent is taken back ─▶ its rows go, in small entries ─▶ its secret and its record
//! ```
//!
//! Each step is found again by looking: a crash anywhere leaves the rest for the next leader. Its tokens
//! open nothing from the first step on, and the last one asks for their sweep.

use conclave_barrier::{NamespaceId, Transaction};

use super::record::NamespaceRecord;
use crate::mounts::MountTable;
use crate::update::update;
use crate::{Core, Error, ErrorCode, errors, leases, rows, sweep, token};

/// Goes on with one deleted namespace, if there is one.
pub(crate) async fn step(core: &Core) -> Result<(), Error> {
    let mut tx = core.barrier.transaction(core.barrier.ledger().view());
    if core.namespaces.at(&mut tx)?.first_removed().is_none() {
        return Ok(());
    }
    drop(tx);
    update(&core.barrier, |tx, _| {
        let table = core.namespaces.at(tx)?;
        let Some(namespace) = table.first_removed() else { return Ok(()) };
        if is_owed_anything(core, tx, namespace)? {
            return Ok(());
        }
        let id = namespace.id()?;
        let found = tx.erase(id, sweep::ROWS_MAX).map_err(errors::from_barrier)?;
        if found == sweep::ROWS_MAX {
            return Ok(());
        }
        core.enter(tx, namespace.parent()?)?;
        tx.delete(&rows::namespace_secret(id)).map_err(errors::from_barrier)?;
        token::ask_for_sweep(tx)?;
        core.namespaces.forget(&core.barrier, id);
        table.rewrite(tx, |all| all.retain(|one| one.id != namespace.id))
    })
    .await
}

/// Whether engines have yet to take back what they lent there. They need their rows for that.
fn is_owed_anything(
    core: &Core,
    tx: &mut Transaction,
    namespace: &NamespaceRecord,
) -> Result<bool, Error> {
    let id = namespace.id()?;
    if leases::any_in(tx, id)? {
        return Ok(true);
    }
    match core.enter(tx, id) {
        // What nobody can open can take nothing back.
        Err(error) if error.code == ErrorCode::Sealed => return Ok(false),
        entered => entered?,
    }
    // The table is among the first rows that go.
    let table = core.mounts.at(tx).ok();
    let mounts = table.iter().flat_map(|table| MountTable::mounts(table));
    let mut ids: Vec<_> = mounts.map(|mount| mount.id().0).collect();
    ids.extend(sweep::removed_ids(tx)?);
    for mount in ids {
        if leases::has_outgoing(tx, &mount)? {
            return Ok(true);
        }
    }
    core.enter(tx, NamespaceId::ROOT)?;
    Ok(false)
}
