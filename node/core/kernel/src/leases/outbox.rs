//! The outbox: expired and revoked leases whose credentials await revocation, grouped by mount.

use std::collections::{BTreeMap, BTreeSet};

use conclave_barrier::{NamespaceId, ScanCursor, Transaction};

use super::record::{LeaseRecord, OutgoingRecord};
use crate::expiration::LeaseId;
use crate::{Error, Kernel, errors, rows, transaction};

/// The most leases per page of a scan, and per log entry.
pub(super) const BATCH_NAMES: usize = 512;

pub(super) fn put(tx: &mut Transaction, outgoing: &OutgoingRecord) -> Result<(), Error> {
    let id = parse_id(outgoing)?;
    let row = rows::lease_outgoing(&mount_of(&outgoing.lease)?, id.name());
    rows::write(tx, &row, outgoing)
}

/// Replaces a record with what `change` returns, or deletes it. A missing record stays missing.
pub(super) fn change(
    tx: &mut Transaction,
    mount: &[u8; 16],
    name: &str,
    change: impl FnOnce(OutgoingRecord) -> Option<OutgoingRecord>,
) -> Result<(), Error> {
    let row = rows::lease_outgoing(mount, name);
    match rows::read(tx, &row)?.map(change) {
        Some(Some(outgoing)) => rows::write(tx, &row, &outgoing),
        Some(None) => tx.delete(&row).map_err(errors::from_barrier),
        None => Ok(()),
    }
}

/// Finds a lease's pending revocation, even if its mount was disabled or moved.
pub fn load(
    kernel: &Kernel,
    tx: &mut Transaction,
    id: &LeaseId,
) -> Result<Option<OutgoingRecord>, Error> {
    // The outbox changes too often to be a condition of the caller's commit.
    let mut tx = kernel.barrier.transaction(tx.view().clone());
    for mount in mounts(&mut tx)? {
        let found =
            rows::read::<OutgoingRecord>(&mut tx, &rows::lease_outgoing(&mount, id.name()))?;
        if let Some(outgoing) = found {
            return Ok(Some(outgoing).filter(|outgoing| outgoing.id == id.as_str()));
        }
    }
    Ok(None)
}

/// Any one of a mount's pending revocations. Its lease ID identifies the mount's namespace.
pub(super) fn any(
    tx: &mut Transaction,
    mount: &[u8; 16],
) -> Result<Option<(LeaseId, LeaseRecord)>, Error> {
    let page = tx.scan(&rows::lease_outbox_of(mount), 1).map_err(errors::from_barrier)?;
    let Some(name) = page.names.first() else { return Ok(None) };
    let found = rows::read::<OutgoingRecord>(tx, &rows::lease_outgoing(mount, name))?;
    found.map(|outgoing| Ok((parse_id(&outgoing)?, outgoing.lease))).transpose()
}

/// The namespaces that have pending revocations.
pub(crate) fn namespaces(tx: &mut Transaction) -> Result<BTreeSet<NamespaceId>, Error> {
    let mut found = BTreeSet::new();
    for mount in mounts(tx)? {
        found.extend(any(tx, &mount)?.map(|(id, _)| id.namespace()));
    }
    Ok(found)
}

/// Calls `each` with the row name, record and cluster time of each pending revocation of a mount.
pub(super) async fn visit(
    kernel: &Kernel,
    mount: &[u8; 16],
    mut each: impl FnMut(String, OutgoingRecord, u64),
) -> Result<(), Error> {
    let mut after = None;
    loop {
        let (mut tx, now_ms) = transaction::begin(&kernel.barrier).await?;
        let (found, end) = page(&mut tx, mount, after.as_ref())?;
        found.into_iter().for_each(|(name, outgoing)| each(name, outgoing, now_ms));
        match end {
            Some(end) => after = Some(end),
            None => return Ok(()),
        }
    }
}

/// Whether the mount has pending revocations.
pub(crate) fn has_pending(tx: &mut Transaction, mount: &[u8; 16]) -> Result<bool, Error> {
    transaction::has_children(tx, &rows::lease_outbox_of(mount))
}

/// The mounts with pending revocations, sorted.
pub(super) fn mounts(tx: &mut Transaction) -> Result<Vec<[u8; 16]>, Error> {
    let page = tx.list(&rows::lease_outbox(), None, usize::MAX).map_err(errors::from_barrier)?;
    let ids = page.names.iter().map(|name| {
        let id = hex::decode(name.trim_end_matches('/')).ok().and_then(|id| id.try_into().ok());
        id.ok_or_else(|| Error::internal("a lease pending revocation has no mount"))
    });
    ids.collect()
}

/// Pending revocations by row name, with a cursor if more may follow.
type Batch = (Vec<(String, OutgoingRecord)>, Option<ScanCursor>);

/// Lease counts by mount ID.
type Counts = BTreeMap<[u8; 16], u64>;

/// The page of a mount's pending revocations that follows `after`.
pub(super) fn page(
    tx: &mut Transaction,
    mount: &[u8; 16],
    after: Option<&ScanCursor>,
) -> Result<Batch, Error> {
    let page = tx.scan_page(&rows::lease_outbox_of(mount), after, BATCH_NAMES);
    let (names, end) = page.map_err(errors::from_barrier)?;
    let mut found = Vec::with_capacity(names.len());
    for name in names {
        if let Some(outgoing) = rows::read(tx, &rows::lease_outgoing(mount, &name))? {
            found.push((name, outgoing));
        }
    }
    Ok((found, end))
}

/// Up to `limit` irrevocable leases of the transaction's namespace, and their count per mount.
pub fn irrevocable(
    tx: &mut Transaction,
    limit: usize,
) -> Result<(Vec<OutgoingRecord>, Counts), Error> {
    let (mut shown, mut counts, here) = (Vec::new(), Counts::new(), tx.namespace());
    for mount in mounts(tx)? {
        let mut after = None;
        loop {
            let (found, end) = page(tx, &mount, after.as_ref())?;
            for (_, outgoing) in found {
                if outgoing.is_irrevocable(tx.view().stamped_ms()) && outgoing.id_in(here).is_some()
                {
                    *counts.entry(mount).or_default() += 1;
                    if shown.len() < limit {
                        shown.push(outgoing);
                    }
                }
            }
            match end {
                Some(end) => after = Some(end),
                None => break,
            }
        }
    }
    shown.sort_by(|a: &OutgoingRecord, b| a.id.cmp(&b.id));
    Ok((shown, counts))
}

/// Requests an immediate retry of all failed revocations.
pub fn tidy(tx: &mut Transaction, now_ms: u64) -> Result<(), Error> {
    let at = now_ms.to_be_bytes().to_vec();
    tx.put(&rows::lease_tidy(), at.into()).map_err(errors::from_barrier)
}

/// Like [`tidy`], for one namespace. The request is kept only in the leader's memory.
pub fn tidy_namespace(kernel: &Kernel, namespace: NamespaceId) {
    kernel.jobs.tidy(namespace);
}

pub(super) fn parse_id(outgoing: &OutgoingRecord) -> Result<LeaseId, Error> {
    LeaseId::parse(&outgoing.id)
        .ok_or_else(|| Error::internal("a lease pending revocation has no ID"))
}

pub(super) fn mount_of(lease: &LeaseRecord) -> Result<[u8; 16], Error> {
    let mount = lease.mount.as_slice().try_into();
    mount.map_err(|_| Error::internal("a lease pending revocation has no mount"))
}
