//! Removes a deleted namespace: its leases, then its rows, then its secret and record.

use std::sync::atomic::Ordering;

use conclave_barrier::NamespaceId;

use crate::tokens::tidy;
use crate::transaction::{self, update};
use crate::{Error, Kernel, errors, leases, rows, trash};

/// The most deleted namespaces that one step examines. Thousands may be in the trash.
const EXAMINED_MAX: usize = 32;

/// Runs one step of removing a deleted namespace.
pub async fn sweep_namespaces(kernel: &Kernel) -> Result<(), Error> {
    let Some(id) = next_to_erase(kernel)? else { return Ok(()) };
    update(&kernel.barrier, |tx, now_ms| {
        let table = kernel.namespaces.at(tx)?;
        let Some(namespace) = table.by_id(id).filter(|one| one.removed) else { return Ok(()) };
        if trash::has_namespace(tx, &table, id)? {
            return Ok(());
        }
        let found = tx.erase(id, transaction::ROWS_MAX).map_err(errors::from_barrier)?;
        if found == transaction::ROWS_MAX {
            return Ok(());
        }
        kernel.enter(tx, namespace.parent()?)?;
        tx.delete(&rows::namespace_secret(id)).map_err(errors::from_barrier)?;
        if namespace.seal.is_some() {
            let response = conclave_records::internal::namespace_rekey_response(id);
            tx.delete(&response).map_err(errors::from_barrier)?;
        }
        tx.delete(&rows::retained_namespace(&id.0)).map_err(errors::from_barrier)?;
        tx.delete(&rows::restored_namespace(&id.0)).map_err(errors::from_barrier)?;
        kernel.observer.get().map_or(Ok(()), |it| it.observe_erasure(now_ms, tx))?;
        tx.delete(&rows::closed_namespace(&id.0)).map_err(errors::from_barrier)?;
        tidy::request(tx)?;
        kernel.namespaces.forget(&kernel.barrier, id);
        table.remove(tx, id)
    })
    .await
}

/// Finds a deleted namespace outside the trash that has no children, leases or pending revocations.
/// It cannot get new ones, so it stays safe to erase.
fn next_to_erase(kernel: &Kernel) -> Result<Option<NamespaceId>, Error> {
    let mut tx = kernel.transaction();
    let table = kernel.namespaces.at(&mut tx)?;
    if table.first_removed().is_none() {
        return Ok(None);
    }
    let mut needed = leases::namespaces_with_pending(&mut tx)?;
    for namespace in table.removed() {
        needed.insert(namespace.parent()?);
    }
    let (removed, cursor) = (Vec::from_iter(table.removed()), &kernel.erase_cursor);
    for _ in 0..removed.len().min(EXAMINED_MAX) {
        let namespace = removed[cursor.load(Ordering::Relaxed) % removed.len()];
        let id = namespace.id()?;
        // The namespace's secret is stored in its parent, which may be sealed.
        if !needed.contains(&id)
            && !trash::has_namespace(&mut tx, &table, id)?
            && !leases::any_in(&mut tx, id)?
            && kernel.enter(&mut tx, namespace.parent()?).is_ok()
        {
            return Ok(Some(id));
        }
        cursor.fetch_add(1, Ordering::Relaxed);
    }
    Ok(None)
}
