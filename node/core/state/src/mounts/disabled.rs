//! Disabled mounts whose rows or leases still exist.

use conclave_barrier::Transaction;

use super::record::MountRecord;
use crate::{Error, errors, rows};

/// Records a disabled mount, until its leases are revoked and its rows deleted.
pub fn add(tx: &mut Transaction, mount: &MountRecord) -> Result<(), Error> {
    let row = rows::removed_mount(&mount.id().0);
    rows::write(tx, &row, mount)
}

/// A disabled mount that still has rows.
pub fn load(tx: &mut Transaction, id: &[u8]) -> Result<Option<MountRecord>, Error> {
    let Ok(id) = <[u8; 16]>::try_from(id) else { return Ok(None) };
    let record: Option<MountRecord> = rows::read(tx, &rows::removed_mount(&id))?;
    // Older versions stored only the ID, and issued no leases.
    Ok(record.filter(|mount| mount.id == id))
}

/// The ids of all disabled mounts that still have rows.
pub fn ids(tx: &mut Transaction) -> Result<Vec<[u8; 16]>, Error> {
    let page = tx.list(&rows::removed_mounts(), None, usize::MAX).map_err(errors::from_barrier)?;
    let ids = page.names.into_iter().map(|name| {
        let id = hex::decode(name).ok().and_then(|id| <[u8; 16]>::try_from(id).ok());
        id.ok_or_else(|| Error::internal("invalid mount in the clean-up queue"))
    });
    ids.collect()
}
