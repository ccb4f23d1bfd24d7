//! The rows of one lease.

use std::sync::Arc;

use conclave_barrier::Transaction;
use conclave_mount::Lease;
use prost::Message;

use super::record::{LeaseRecord, OutgoingRecord};
use super::wheel::{self, Entry};
use super::{LeaseId, holders, outbox};
use crate::mounts::MountRecord;
use crate::{Error, errors, rows, token};

/// The lease with this id, whether its time has come or not.
pub(crate) fn load(tx: &mut Transaction, id: &LeaseId) -> Result<Option<LeaseRecord>, Error> {
    read(tx, &rows::lease(id.as_str()))
}

/// The lease with this id, if it is worth anything at this time.
pub(crate) fn find(
    tx: &mut Transaction,
    id: &LeaseId,
    now_ms: u64,
) -> Result<Option<LeaseRecord>, Error> {
    let Some(lease) = load(tx, id)? else { return Ok(None) };
    let lives = !lease.intended && now_ms < lease.expires_ms && holder_lives(tx, &lease, now_ms)?;
    Ok(lives.then_some(lease))
}

fn holder_lives(tx: &mut Transaction, lease: &LeaseRecord, now_ms: u64) -> Result<bool, Error> {
    let Ok(holder) = <[u8; 32]>::try_from(lease.holder.as_slice()) else { return Ok(true) };
    match token::load(tx, &holder)? {
        Some(holder) => token::lives(tx, &holder, now_ms),
        None => Ok(false),
    }
}

/// Writes a new lease and its place in the wheel.
pub(super) fn put(tx: &mut Transaction, id: &LeaseId, lease: &LeaseRecord) -> Result<(), Error> {
    wheel::put(tx, wheel::second_of(lease.expires_ms), &Entry::Lease(id.clone()))?;
    tx.put(&rows::lease(id.as_str()), lease.encode_to_vec().into()).map_err(errors::from_barrier)
}

/// Gives a lease another end.
pub(crate) fn prolong(
    tx: &mut Transaction,
    id: &LeaseId,
    lease: LeaseRecord,
    expires_ms: u64,
) -> Result<(), Error> {
    wheel::remove(tx, wheel::second_of(lease.expires_ms), &Entry::Lease(id.clone()))?;
    put(tx, id, &LeaseRecord { expires_ms, ..lease })
}

/// Takes away a lease whose engine has taken back what it lent.
pub(crate) fn remove(tx: &mut Transaction, id: &LeaseId, lease: &LeaseRecord) -> Result<(), Error> {
    wheel::remove(tx, wheel::second_of(lease.expires_ms), &Entry::Lease(id.clone()))?;
    holders::release(tx, id, lease)?;
    tx.delete(&rows::lease(id.as_str())).map_err(errors::from_barrier)
}

/// Ends a lease. Its engine is asked to take back what it lent until it has done so; `forced`: once.
pub(crate) fn end(
    tx: &mut Transaction,
    id: &LeaseId,
    lease: LeaseRecord,
    forced: bool,
) -> Result<(), Error> {
    remove(tx, id, &lease)?;
    outbox::put(
        tx,
        &OutgoingRecord { id: id.as_str().to_owned(), lease, forced, ..Default::default() },
    )
}

/// The lease as its engine is shown it.
pub(crate) fn view_for(
    core: &crate::Core,
    id: &LeaseId,
    lease: &LeaseRecord,
    mount: &MountRecord,
    now_ms: u64,
) -> Lease {
    Lease {
        path: id.path().get(lease.mount_path_bytes as usize..).unwrap_or_default().to_owned(),
        private: lease.private.clone(),
        issued_ms: lease.issued_ms,
        expires_ms: lease.expires_ms,
        now_ms,
        mount: Arc::new(mount.view(&core.settings)),
    }
}

/// A record of this part of the core.
pub(super) fn read<T: Message + Default>(
    tx: &mut Transaction,
    path: &conclave_barrier::Path,
) -> Result<Option<T>, Error> {
    let Some(row) = tx.get(path).map_err(errors::from_barrier)? else { return Ok(None) };
    let record = T::decode(row.value).map_err(|error| {
        Error::internal(format!("a record of the leases cannot be read: {error}"))
    })?;
    Ok(Some(record))
}
