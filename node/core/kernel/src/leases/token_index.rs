//! Indexes leases by token, so that revoking a token tree finds its leases without a scan.
//!
//! ```text
//! lease-holders/<token>             a token with leases, or an ancestor of one
//! lease-holders/<token>/<child>     an indexed child
//! lease-holders/<token>/<lease>     a lease
//! ```
//!
//! Each indexed token also has an entry in the expiry index, which moves if the token was renewed.

use conclave_barrier::Transaction;
use conclave_records::internal::clock;

use super::record::LeaseRecord;
use crate::expiration::index::{self, Entry};
use crate::expiration::{LeaseId, TokenIndexRecord, has_leases, revoke_leases_of};
use crate::tokens::{self, Caller, TokenRecord};
use crate::{Error, errors, rows};

/// The token that owns the caller's leases. A batch token is not stored, so its parent owns them
/// and its own expiry caps their TTL.
pub(super) fn owner_of(caller: &Caller) -> Option<[u8; 32]> {
    match caller.record.is_batch() {
        true => <[u8; 32]>::try_from(caller.record.parent.as_slice()).ok(),
        false => Some(caller.hash),
    }
}

pub(super) fn hold(tx: &mut Transaction, id: &LeaseId, owner: &[u8; 32]) -> Result<(), Error> {
    enter(tx, owner)?;
    let id_bytes = bytes::Bytes::copy_from_slice(id.as_str().as_bytes());
    tx.put(&rows::lease_held(owner, id.name()), id_bytes).map_err(errors::from_barrier)
}

/// Indexes a token and its ancestors. The ancestors of an indexed token are always indexed.
pub(super) fn enter(tx: &mut Transaction, owner: &[u8; 32]) -> Result<(), Error> {
    let mut below = *owner;
    while !has_leases(tx, &below)? {
        let Some(token) = tokens::load(tx, &below)? else { return Ok(()) };
        let above = above(tx, &token)?;
        let record =
            TokenIndexRecord { above: above.map(Vec::from).unwrap_or_default(), second: 0 };
        put(tx, &below, record, token.expires_ms)?;
        let Some(above) = above else { return Ok(()) };
        tx.put(&rows::lease_held(&above, &rows::encode(&below)), bytes::Bytes::new())
            .map_err(errors::from_barrier)?;
        below = above;
    }
    Ok(())
}

/// Stores an index record and, if the token expires, its single entry in the expiry index.
fn put(
    tx: &mut Transaction,
    token: &[u8; 32],
    mut record: TokenIndexRecord,
    ends_ms: u64,
) -> Result<(), Error> {
    unschedule(tx, token, &record)?;
    record.second = index::second_of(ends_ms);
    if record.second > 0 {
        index::put(tx, record.second, &Entry::Token(*token))?;
    }
    rows::write(tx, &rows::lease_holder(token), &record)
}

/// Moves an indexed token's entry in the expiry index.
fn move_to(tx: &mut Transaction, token: &[u8; 32], ends_ms: u64) -> Result<(), Error> {
    let Some(record) = rows::read(tx, &rows::lease_holder(token))? else { return Ok(()) };
    put(tx, token, record, ends_ms)
}

fn unschedule(
    tx: &mut Transaction,
    token: &[u8; 32],
    record: &TokenIndexRecord,
) -> Result<(), Error> {
    match record.second {
        0 => Ok(()),
        second => index::remove(tx, second, &Entry::Token(*token)),
    }
}

/// The parent whose revocation also revokes this token.
fn above(tx: &mut Transaction, token: &TokenRecord) -> Result<Option<[u8; 32]>, Error> {
    let Ok(above) = <[u8; 32]>::try_from(token.parent.as_slice()) else { return Ok(None) };
    // A parent that was revoked without its children no longer affects them.
    let keeps_children_valid =
        tokens::load(tx, &above)?.is_some_and(|record| !record.revoked_alone);
    Ok(keeps_children_valid.then_some(above))
}

pub(super) fn release(
    tx: &mut Transaction,
    id: &LeaseId,
    lease: &LeaseRecord,
) -> Result<(), Error> {
    let Ok(owner) = <[u8; 32]>::try_from(lease.owner.as_slice()) else { return Ok(()) };
    tx.delete(&rows::lease_held(&owner, id.name())).map_err(errors::from_barrier)
}

/// Moves a token in the expiry index if it now expires earlier. A later expiry needs no update,
/// because the token is rescheduled when its old entry is due.
pub fn update_token_expiry(
    tx: &mut Transaction,
    token: &[u8; 32],
    (old_ms, new_ms): (u64, u64),
) -> Result<(), Error> {
    if new_ms >= old_ms {
        return Ok(());
    }
    move_to(tx, token, new_ms)
}

/// Revokes the leases of an expired token, or reschedules a renewed one.
pub(super) fn check_expiry(
    tx: &mut Transaction,
    token: &[u8; 32],
    second: u64,
    now_ms: u64,
) -> Result<(), Error> {
    index::remove(tx, second, &Entry::Token(*token))?;
    match tokens::load(tx, token)? {
        Some(record) if record.lives(now_ms) => move_to(tx, token, record.expires_ms),
        _ => revoke_leases_of(tx, token),
    }
}

/// A batch of a revoked token's leases and children.
pub(super) struct Held {
    pub(super) leases: Vec<LeaseId>,
    /// The hashes of the token's indexed children.
    pub(super) tokens: Vec<[u8; 32]>,
    /// Whether the token holds nothing else.
    pub(super) is_complete: bool,
}

pub(super) fn held(tx: &mut Transaction, token: &[u8; 32], limit: usize) -> Result<Held, Error> {
    let page = tx.scan_page(&rows::lease_holder(token), None, limit);
    let (names, _) = page.map_err(errors::from_barrier)?;
    let mut held =
        Held { leases: Vec::new(), tokens: Vec::new(), is_complete: names.len() < limit };
    for name in names {
        if let Some(below) = rows::decode_hash(&name) {
            held.tokens.push(below);
            continue;
        }
        let row = tx.get(&rows::lease_held(token, &name)).map_err(errors::from_barrier)?;
        let Some(row) = row else { continue };
        let id = std::str::from_utf8(&row.value).ok().and_then(LeaseId::parse);
        held.leases.push(
            id.ok_or_else(|| Error::internal("a token's lease index holds an invalid entry"))?,
        );
    }
    Ok(held)
}

/// Detaches a revoked token's child, and revokes its leases unless it survives as an orphan.
pub(super) fn release_child(
    tx: &mut Transaction,
    token: &[u8; 32],
    below: &[u8; 32],
    now_ms: u64,
) -> Result<(), Error> {
    let lives = match tokens::load(tx, below)? {
        Some(record) => tokens::is_valid(tx, &record, clock::erasure_ms_at(tx, now_ms)?)?,
        None => false,
    };
    if !lives {
        revoke_leases_of(tx, below)?;
    }
    tx.delete(&rows::lease_held(token, &rows::encode(below))).map_err(errors::from_barrier)
}

/// Removes a token from the index. Returns `false` if it still has leases or children.
pub(super) fn forget(tx: &mut Transaction, token: &[u8; 32]) -> Result<bool, Error> {
    let left = tx.list(&rows::lease_holder(token), None, 1).map_err(errors::from_barrier)?;
    if !left.names.is_empty() {
        return Ok(false);
    }
    let Some(record) = rows::read::<TokenIndexRecord>(tx, &rows::lease_holder(token))? else {
        return Ok(true);
    };
    if let Ok(above) = <[u8; 32]>::try_from(record.above.as_slice()) {
        let link = rows::lease_held(&above, &rows::encode(token));
        tx.delete(&link).map_err(errors::from_barrier)?;
    }
    unschedule(tx, token, &record)?;
    tx.delete(&rows::lease_holder(token)).map_err(errors::from_barrier)?;
    Ok(true)
}
