//! Many leases that are to end at once: of a path, a mount, or a token and all below it.
//!
//! What orders that writes one row, however many there are. The leader then ends them in small
//! entries; a crash leaves the rest and the row for the next one.

use std::collections::{BTreeMap, BTreeSet};

use conclave_barrier::{NamespaceId, Path, SurveyMark, Transaction};
use futures::FutureExt;
use prost::Message;

use super::id::place_in;
use super::record::{EndingRecord, LeaseRecord};
use super::take_back::{self, Lender};
use super::{LeaseId, holders, store};
use crate::mounts::MountRecord;
use crate::storage::MountStorage;
use crate::update::update;
use crate::{Core, Error, errors, rows};

/// Leases that one entry ends: with long paths they still fit into one.
pub(super) const PIECE_LEASES: usize = 512;

/// Bytes of the ids that one entry ends.
const PIECE_ID_BYTES: usize = 64 << 10;

/// What is to end.
pub(crate) struct Ending {
    name: String,
    record: EndingRecord,
}

impl Ending {
    /// All whose ids begin with the segments of `path` in a namespace, lent until now.
    pub(crate) fn below(
        name: &[u8; 16],
        (namespace, path): (NamespaceId, &str),
        now_ms: u64,
        forced: bool,
    ) -> Self {
        let path = place_in(namespace, path);
        let record = EndingRecord { path, ordered_ms: now_ms, forced, ..EndingRecord::default() };
        Self { name: hex::encode(name), record }
    }
}

/// Writes that these leases are to end.
pub(crate) fn order(tx: &mut Transaction, ending: &Ending) -> Result<(), Error> {
    put(tx, &ending.name, &ending.record)
}

pub(super) fn put(tx: &mut Transaction, name: &str, record: &EndingRecord) -> Result<(), Error> {
    tx.put(&rows::lease_ending(name), record.encode_to_vec().into()).map_err(errors::from_barrier)
}

/// Ends with the commit whatever a mount has lent at its path, which it now loses.
pub(crate) fn end_below_mount(
    tx: &mut Transaction,
    mount: &MountRecord,
    unique: &[u8; 16],
    now_ms: u64,
) -> Result<(), Error> {
    let path = place_in(tx.namespace(), mount.path.trim_end_matches('/'));
    if !any_below(tx, &path)? {
        return Ok(());
    }
    let record = EndingRecord {
        path,
        mount: mount.id.clone(),
        ordered_ms: now_ms,
        ..EndingRecord::default()
    };
    put(tx, &[of_mount(&mount.id).as_str(), &hex::encode(unique)].concat(), &record)
}

/// Whether anything is lent in a namespace below the root.
pub(crate) fn any_in(tx: &mut Transaction, namespace: NamespaceId) -> Result<bool, Error> {
    any_below(tx, &place_in(namespace, ""))
}

fn any_below(tx: &mut Transaction, place: &str) -> Result<bool, Error> {
    let any = tx.list(&rows::lease(place), None, 1).map_err(errors::from_barrier)?;
    Ok(!any.names.is_empty())
}

/// Whether leases of this mount are still to end.
pub(crate) fn has_endings(tx: &mut Transaction, mount: &[u8; 16]) -> Result<bool, Error> {
    let prefix = of_mount(mount);
    let page = tx.list(&rows::lease_endings(), Some(&prefix), 1).map_err(errors::from_barrier)?;
    Ok(page.names.first().is_some_and(|name| name.starts_with(&prefix)))
}

/// What the names of a mount's endings begin with.
fn of_mount(mount: &[u8]) -> String {
    format!("mount-{}-", hex::encode(mount))
}

/// Goes on with one of the endings. False where there is none.
pub(super) async fn step(core: &Core) -> Result<bool, Error> {
    let mut tx = core.barrier.transaction(core.barrier.ledger().view());
    let page = tx.list(&rows::lease_endings(), None, 1).map_err(errors::from_barrier)?;
    let Some(name) = page.names.into_iter().next() else { return Ok(false) };
    let record = store::read::<EndingRecord>(&mut tx, &rows::lease_ending(&name))?;
    drop(tx);
    if let Some(record) = record {
        carry_on(core, &Ending { name, record }).await?;
    }
    Ok(true)
}

/// Ends all of the leases before it returns.
pub(crate) async fn finish(core: &Core, ending: &Ending) -> Result<(), Error> {
    while carry_on(core, ending).await? {}
    Ok(())
}

/// Ends some of the leases. False once none is left, and the row gone.
async fn carry_on(core: &Core, ending: &Ending) -> Result<bool, Error> {
    match <[u8; 32]>::try_from(ending.record.token.as_slice()) {
        Ok(token) => end_of_token(core, &ending.name, &token).await,
        Err(_) => end_below(core, ending).await,
    }
}

async fn end_of_token(core: &Core, name: &str, token: &[u8; 32]) -> Result<bool, Error> {
    let mut tx = core.barrier.transaction(core.barrier.ledger().view());
    let held = holders::held(&mut tx, token, PIECE_LEASES)?;
    drop(tx);
    if !held.leases.is_empty() {
        end_all(core, &held.leases, false, |_, _| true).await?;
    }
    update(&core.barrier, |tx, now_ms| {
        for below in &held.tokens {
            holders::let_go(tx, token, below, now_ms)?;
        }
        let goes_on = !held.is_empty() || !holders::forget(tx, token)?;
        if !goes_on {
            tx.delete(&rows::lease_ending(name)).map_err(errors::from_barrier)?;
        }
        Ok(goes_on)
    })
    .await
}

async fn end_below(core: &Core, ending: &Ending) -> Result<bool, Error> {
    let record = &ending.record;
    let is_meant = |lease: &LeaseRecord| {
        lease.issued_ms <= record.ordered_ms
            && (record.mount.is_empty() || lease.mount == record.mount)
    };
    let mut tx = core.barrier.transaction(core.barrier.ledger().view());
    let mut found = Vec::new();
    if let Some(id) = LeaseId::parse(&record.path)
        && store::load(&mut tx, &id)?.is_some_and(|lease| is_meant(&lease))
    {
        found.push(id);
    }
    collect(&mut tx, &record.path, &is_meant, &mut found)?;
    drop(tx);
    if found.is_empty() {
        update(&core.barrier, |tx, _| {
            tx.delete(&rows::lease_ending(&ending.name)).map_err(errors::from_barrier)
        })
        .await?;
        return Ok(false);
    }
    end_all(core, &found, record.forced, |lease, _| is_meant(lease)).await?;
    Ok(true)
}

/// Leases in and below `path`, as many as one entry ends.
fn collect(
    tx: &mut Transaction,
    path: &str,
    is_meant: &impl Fn(&LeaseRecord) -> bool,
    found: &mut Vec<LeaseId>,
) -> Result<(), Error> {
    let directory = if path.is_empty() { rows::leases() } else { rows::lease(path) };
    let mut after: Option<SurveyMark> = None;
    loop {
        let names = piece(tx, &directory, &mut after)?;
        for name in names {
            if found.len() >= PIECE_LEASES {
                return Ok(());
            }
            let below = if path.is_empty() { name } else { [path, "/", &name].concat() };
            if let Some(directory) = below.strip_suffix('/') {
                collect(tx, directory, is_meant, found)?;
            } else if let Some(id) = LeaseId::parse(&below)
                && store::load(tx, &id)?.is_some_and(|lease| is_meant(&lease))
            {
                found.push(id);
            }
        }
        if after.is_none() {
            return Ok(());
        }
    }
}

/// The next names, and the mark behind them where more may follow.
fn piece(
    tx: &Transaction,
    directory: &Path,
    after: &mut Option<SurveyMark>,
) -> Result<Vec<String>, Error> {
    let piece = tx.survey_piece(directory, after.as_ref(), PIECE_LEASES);
    let (names, end) = piece.map_err(errors::from_barrier)?;
    *after = end;
    Ok(names)
}

/// Ends those of `ids` that are still there and for which `is_due` holds, in entries of a bounded
/// size.
///
/// Where an engine lends nothing outside, it takes back what it lent in the same entry. Everything
/// else goes to the outbox, and so do those of a mount whose engine fails at that.
pub(super) async fn end_all(
    core: &Core,
    ids: &[LeaseId],
    forced: bool,
    is_due: impl Fn(&LeaseRecord, u64) -> bool,
) -> Result<(), Error> {
    let mut rest = ids;
    while !rest.is_empty() {
        let mut bytes = 0;
        let fits = rest.iter().take_while(|id| {
            bytes += id.as_str().len();
            bytes <= PIECE_ID_BYTES
        });
        let (piece, later) = rest.split_at(fits.count().max(1));
        end_piece(core, piece, forced, &is_due).await?;
        rest = later;
    }
    Ok(())
}

async fn end_piece(
    core: &Core,
    ids: &[LeaseId],
    forced: bool,
    is_due: &impl Fn(&LeaseRecord, u64) -> bool,
) -> Result<(), Error> {
    // Mounts whose engines have failed: what they wrote until then must not be committed.
    let mut failed = BTreeSet::<Vec<u8>>::new();
    loop {
        let known = failed.len();
        let outcome = update(&core.barrier, |tx, now_ms| {
            let mut lenders = BTreeMap::new();
            for id in ids {
                let Some(lease) = store::load(tx, id)? else { continue };
                if !is_due(&lease, now_ms) {
                    continue;
                }
                if !lenders.contains_key(&lease.mount) {
                    lenders.insert(lease.mount.clone(), take_back::lender(core, tx, id, &lease)?);
                }
                let lender = lenders.get(&lease.mount).and_then(Option::as_ref);
                if lender.is_some() {
                    core.enter(tx, id.namespace())?;
                }
                match lender {
                    Some(lender)
                        if !lender.engine.lends_outside() && !failed.contains(&lease.mount) =>
                    {
                        revoke_inside(core, lender, tx, id, &lease, now_ms).inspect_err(|_| {
                            failed.insert(lease.mount.clone());
                        })?;
                    }
                    _ => store::end(tx, id, lease, forced)?,
                }
            }
            Ok(())
        })
        .await;
        if outcome.is_ok() || failed.len() == known {
            return outcome;
        }
    }
}

/// Ends one lease and has its engine take back what it lent before this returns: where that is rows
/// alone, in the caller's own entry.
pub(crate) async fn end_now(
    core: &Core,
    tx: &mut Transaction,
    id: &LeaseId,
    lease: &LeaseRecord,
    now_ms: u64,
) -> Result<(), Error> {
    let lender = take_back::lender(core, tx, id, lease)?;
    if let Some(lender) = lender.filter(|lender| !lender.engine.lends_outside()) {
        return revoke_inside(core, &lender, tx, id, lease, now_ms);
    }
    // The lease goes first: whatever happens between, none is left on what is there no more.
    update(&core.barrier, |tx, _| match store::load(tx, id)? {
        Some(lease) => store::end(tx, id, lease, false),
        None => Ok(()),
    })
    .await?;
    take_back::try_now(core, id, lease).await
}

/// Takes back at once what an engine has lent of its own rows, and the lease with it.
fn revoke_inside(
    core: &Core,
    lender: &Lender,
    tx: &mut Transaction,
    id: &LeaseId,
    lease: &LeaseRecord,
    now_ms: u64,
) -> Result<(), Error> {
    let view = store::view_for(core, id, lease, &lender.mount, now_ms);
    let mut storage = MountStorage::new(tx, &lender.mount);
    let outcome = lender.engine.revoke(&view, &mut storage).now_or_never();
    outcome.unwrap_or_else(|| {
        Err(Error::internal("an engine blocked while revoking a storage-only lease"))
    })?;
    store::remove(tx, id, lease)
}
