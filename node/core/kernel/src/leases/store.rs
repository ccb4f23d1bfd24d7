//! Reads and writes a lease's record and index entries.

use std::sync::Arc;

use conclave_barrier::Transaction;
use conclave_mount::Lease;
use conclave_mount::internal::SetBack;

use super::record::{LeaseRecord, OutgoingRecord};
use super::{outbox, token_index};
use crate::expiration::LeaseId;
use crate::expiration::index::{self, Entry};
use crate::mounts::MountRecord;
use crate::{Error, Kernel, errors, rows, tokens, transaction};

/// Reads a lease, even an expired one.
pub fn load(tx: &mut Transaction, id: &LeaseId) -> Result<Option<LeaseRecord>, Error> {
    rows::read(tx, &rows::lease(id.as_str()))
}

/// Reads a lease if it and its token are valid.
pub fn find(tx: &mut Transaction, id: &LeaseId, now_ms: u64) -> Result<Option<LeaseRecord>, Error> {
    let Some(lease) = load(tx, id)? else { return Ok(None) };
    let lives =
        !lease.provisional && now_ms < lease.expires_ms && is_owner_valid(tx, &lease, now_ms)?;
    Ok(lives.then_some(lease))
}

fn is_owner_valid(tx: &mut Transaction, lease: &LeaseRecord, now_ms: u64) -> Result<bool, Error> {
    let Ok(owner) = <[u8; 32]>::try_from(lease.owner.as_slice()) else { return Ok(true) };
    match tokens::load(tx, &owner)? {
        Some(owner) => tokens::is_valid(tx, &owner, now_ms),
        None => Ok(false),
    }
}

/// Stores a new lease and its entry in the expiry index.
pub(super) fn put(tx: &mut Transaction, id: &LeaseId, lease: &LeaseRecord) -> Result<(), Error> {
    index::put(tx, index::second_of(lease.expires_ms), &Entry::Lease(id.clone()))?;
    rows::write(tx, &rows::lease(id.as_str()), lease)
}

/// Stores a lease that another cluster issued, and replaces one with its ID. Quotas do not apply.
pub fn adopt(tx: &mut Transaction, id: &LeaseId, lease: &LeaseRecord) -> Result<(), Error> {
    if let Some(replaced) = load(tx, id)? {
        remove(tx, id, &replaced)?;
    }
    put(tx, id, lease)?;
    lease.owner.as_slice().try_into().map_or(Ok(()), |owner| token_index::hold(tx, id, owner))
}

pub(super) fn set_expiry(
    tx: &mut Transaction,
    id: &LeaseId,
    lease: LeaseRecord,
    expires_ms: u64,
) -> Result<(), Error> {
    index::remove(tx, index::second_of(lease.expires_ms), &Entry::Lease(id.clone()))?;
    put(tx, id, &LeaseRecord { expires_ms, ..lease })
}

/// Corrects the lease with this ID, if it was issued or renewed before the time was set back.
pub(crate) fn set_back(tx: &mut Transaction, step: SetBack, id: &str) -> Result<(), Error> {
    let Some(id) = LeaseId::parse(id) else { return Ok(()) };
    let Some(mut lease) = load(tx, &id)? else { return Ok(()) };
    let LeaseRecord { issued_ms, renewed_ms, mut expires_ms, .. } = lease;
    if !step.is_wrong(issued_ms.max(renewed_ms)) {
        return Ok(());
    }
    if step.is_wrong(issued_ms) {
        lease.latest_ms = step.deadline(lease.latest_ms);
    }
    // A renewal since the step has already set the expiry by the right time.
    if renewed_ms == 0 || step.is_wrong(renewed_ms) {
        expires_ms = step.deadline(expires_ms);
    }
    (lease.issued_ms, lease.renewed_ms) = (step.event(issued_ms), step.event(renewed_ms));
    set_expiry(tx, &id, lease, expires_ms)
}

/// Deletes a lease's record and index entries.
pub(super) fn remove(tx: &mut Transaction, id: &LeaseId, lease: &LeaseRecord) -> Result<(), Error> {
    index::remove(tx, index::second_of(lease.expires_ms), &Entry::Lease(id.clone()))?;
    token_index::release(tx, id, lease)?;
    tx.delete(&rows::lease(id.as_str())).map_err(errors::from_barrier)
}

/// Deletes a lease and queues its credential's revocation, which is tried only once if `forced`.
pub fn end_at(
    tx: &mut Transaction,
    id: &LeaseId,
    lease: LeaseRecord,
    forced: bool,
    now_ms: u64,
) -> Result<(), Error> {
    remove(tx, id, &lease)?;
    outbox::put(tx, &OutgoingRecord { forced, ..OutgoingRecord::new(id, lease, now_ms) })
}

/// Finds up to `limit` leases below `prefix` that `is_wanted` accepts, yielding after each batch.
pub(super) async fn find_below(
    kernel: &Kernel,
    prefix: String,
    is_wanted: impl Fn(&LeaseId, &LeaseRecord) -> bool,
    limit: usize,
) -> Result<Vec<(LeaseId, LeaseRecord)>, Error> {
    let (mut rest, mut found) = (vec![(prefix, None)], Vec::new());
    while let Some((directory, after)) = rest.pop() {
        let (mut tx, _) = transaction::begin(&kernel.barrier).await?;
        let page = tx.scan_page(&rows::lease(&directory), after.as_ref(), outbox::BATCH_NAMES);
        let (names, end) = page.map_err(errors::from_barrier)?;
        for name in names {
            let path = [&directory, "/", &name].concat();
            if let Some(below) = path.strip_suffix('/') {
                rest.push((below.to_owned(), None));
            } else if let Some(id) = LeaseId::parse(&path)
                && let Some(lease) = load(&mut tx, &id)?.filter(|lease| is_wanted(&id, lease))
            {
                found.push((id, lease));
                if found.len() == limit {
                    return Ok(found);
                }
            }
        }
        rest.extend(end.map(|end| (directory, Some(end))));
    }
    Ok(found)
}

/// The lease as its engine sees it.
pub fn view_for(
    kernel: &Kernel,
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
        mount: Arc::new(mount.view(&kernel.settings)),
    }
}
