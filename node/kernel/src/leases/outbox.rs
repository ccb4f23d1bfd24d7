//! Ended leases that await revocation by their engine. Each mount has its own queue, so an
//! unreachable database delays no other mount.

use std::collections::BTreeMap;

use conclave_barrier::{SurveyMark, Transaction};

use super::record::{LeaseRecord, OutgoingRecord};
use crate::expiration::LeaseId;
use crate::{Error, Kernel, errors, rows};

/// Leases per view and log entry.
pub(super) const BATCH_NAMES: usize = 512;

/// Failures after which a lease is reported as irrevocable.
const IRREVOCABLE_FAILURES: u32 = 6;

pub(super) fn put(tx: &mut Transaction, outgoing: &OutgoingRecord) -> Result<(), Error> {
    let id = parse_id(outgoing)?;
    let row = rows::lease_outgoing(&mount_of(&outgoing.lease)?, id.name());
    rows::write(tx, &row, outgoing)
}

/// An ended lease that its engine has not revoked yet.
pub fn load(
    kernel: &Kernel,
    tx: &mut Transaction,
    id: &LeaseId,
) -> Result<Option<OutgoingRecord>, Error> {
    kernel.enter(tx, id.namespace())?;
    let table = kernel.mounts.at(tx)?;
    let Some(mount) = table.find(id.path()) else { return Ok(None) };
    let outgoing: Option<OutgoingRecord> =
        rows::read(tx, &rows::lease_outgoing(&mount.id().0, id.name()))?;
    Ok(outgoing.filter(|outgoing| outgoing.id == id.as_str()))
}

/// Whether the mount has pending revocations.
pub(crate) fn has_pending(tx: &mut Transaction, mount: &[u8; 16]) -> Result<bool, Error> {
    let page = tx.list(&rows::lease_outbox_of(mount), None, 1).map_err(errors::from_barrier)?;
    Ok(!page.names.is_empty())
}

pub(super) fn mounts(tx: &mut Transaction) -> Result<Vec<[u8; 16]>, Error> {
    let page = tx.list(&rows::lease_outbox(), None, usize::MAX).map_err(errors::from_barrier)?;
    let ids = page.names.iter().map(|name| {
        let id = hex::decode(name.trim_end_matches('/')).ok().and_then(|id| id.try_into().ok());
        id.ok_or_else(|| Error::internal("a lease pending revocation has no mount"))
    });
    ids.collect()
}

/// Pending revocations by row name, with a cursor if more may follow.
type Batch = (Vec<(String, OutgoingRecord)>, Option<SurveyMark>);

/// Lease counts by mount ID.
type Counts = BTreeMap<[u8; 16], u64>;

/// The page of a mount's pending revocations that follows `after`.
pub(super) fn piece(
    tx: &mut Transaction,
    mount: &[u8; 16],
    after: Option<&SurveyMark>,
) -> Result<Batch, Error> {
    let piece = tx.survey_piece(&rows::lease_outbox_of(mount), after, BATCH_NAMES);
    let (names, end) = piece.map_err(errors::from_barrier)?;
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
            let (found, end) = piece(tx, &mount, after.as_ref())?;
            for (_, outgoing) in found {
                if outgoing.failures >= IRREVOCABLE_FAILURES && outgoing.id_in(here).is_some() {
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

/// The time of the last tidy request.
pub(super) fn tidied_ms(tx: &mut Transaction) -> Result<u64, Error> {
    let row = tx.get(&rows::lease_tidy()).map_err(errors::from_barrier)?;
    let at = row.and_then(|row| <[u8; 8]>::try_from(&*row.value).ok());
    Ok(at.map_or(0, u64::from_be_bytes))
}

pub(super) fn parse_id(outgoing: &OutgoingRecord) -> Result<LeaseId, Error> {
    LeaseId::parse(&outgoing.id)
        .ok_or_else(|| Error::internal("a lease pending revocation has no ID"))
}

pub(super) fn mount_of(lease: &LeaseRecord) -> Result<[u8; 16], Error> {
    let mount = lease.mount.as_slice().try_into();
    mount.map_err(|_| Error::internal("a lease pending revocation has no mount"))
}
