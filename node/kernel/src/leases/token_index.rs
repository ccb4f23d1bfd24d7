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

use super::record::LeaseRecord;
use crate::expiration::index::{self, Entry};
use crate::expiration::{LeaseId, TokenIndexRecord, has_leases, revoke_leases_of};
use crate::tokens::{self, Caller, TokenRecord};
use crate::{Error, errors, rows};

/// The token whose end is the end of what the caller is lent. A batch token has no row: its leases
/// end with its parent, and by time with itself.
pub(super) fn holder_of(caller: &Caller) -> Option<[u8; 32]> {
    match caller.record.is_batch() {
        true => <[u8; 32]>::try_from(caller.record.parent.as_slice()).ok(),
        false => Some(caller.hash),
    }
}

/// Notes a lease with its holder.
pub(super) fn hold(tx: &mut Transaction, id: &LeaseId, holder: &[u8; 32]) -> Result<(), Error> {
    enter(tx, holder)?;
    let id_bytes = bytes::Bytes::copy_from_slice(id.as_str().as_bytes());
    tx.put(&rows::lease_held(holder, id.name()), id_bytes).map_err(errors::from_barrier)
}

/// Makes a token known as a holder, and those above it. Where one is known, all above it are.
fn enter(tx: &mut Transaction, holder: &[u8; 32]) -> Result<(), Error> {
    let mut below = *holder;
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

/// Writes a holder, with its one place in the wheel where it has an end.
fn put(
    tx: &mut Transaction,
    token: &[u8; 32],
    mut record: TokenIndexRecord,
    ends_ms: u64,
) -> Result<(), Error> {
    leave_wheel(tx, token, &record)?;
    record.second = index::second_of(ends_ms);
    if record.second > 0 {
        index::put(tx, record.second, &Entry::Token(*token))?;
    }
    rows::write(tx, &rows::lease_holder(token), &record)
}

/// Gives a token another place in the wheel, if it is a holder.
fn move_to(tx: &mut Transaction, token: &[u8; 32], ends_ms: u64) -> Result<(), Error> {
    let Some(record) = rows::read(tx, &rows::lease_holder(token))? else { return Ok(()) };
    put(tx, token, record, ends_ms)
}

fn leave_wheel(
    tx: &mut Transaction,
    token: &[u8; 32],
    record: &TokenIndexRecord,
) -> Result<(), Error> {
    match record.second {
        0 => Ok(()),
        second => index::remove(tx, second, &Entry::Token(*token)),
    }
}

/// The token whose end is this one's.
fn above(tx: &mut Transaction, token: &TokenRecord) -> Result<Option<[u8; 32]>, Error> {
    let Ok(above) = <[u8; 32]>::try_from(token.parent.as_slice()) else { return Ok(None) };
    // One that was revoked alone ends nothing any more.
    let stands = tokens::load(tx, &above)?.is_some_and(|record| !record.revoked_alone);
    Ok(stands.then_some(above))
}

/// Forgets a lease that has ended.
pub(super) fn release(
    tx: &mut Transaction,
    id: &LeaseId,
    lease: &LeaseRecord,
) -> Result<(), Error> {
    let Ok(holder) = <[u8; 32]>::try_from(lease.holder.as_slice()) else { return Ok(()) };
    tx.delete(&rows::lease_held(&holder, id.name())).map_err(errors::from_barrier)
}

/// Moves a token in the expiry index if it now expires earlier. A later expiry is found at the old
/// time.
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

/// Looks at a holder whose time may have come, and finds it another if not.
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

/// What a piece of an ended holder came to.
pub(super) struct Held {
    pub(super) leases: Vec<LeaseId>,
    /// Holders below it.
    pub(super) tokens: Vec<[u8; 32]>,
}

impl Held {
    pub(super) fn is_empty(&self) -> bool {
        self.leases.is_empty() && self.tokens.is_empty()
    }
}

/// Some of what a holder holds.
pub(super) fn held(tx: &mut Transaction, token: &[u8; 32], limit: usize) -> Result<Held, Error> {
    let piece = tx.survey_piece(&rows::lease_holder(token), None, limit);
    let (names, _) = piece.map_err(errors::from_barrier)?;
    let mut held = Held { leases: Vec::new(), tokens: Vec::new() };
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

/// Lets go of a holder below one that has ended: it ends, too, unless it lives on as an orphan.
pub(super) fn release_child(
    tx: &mut Transaction,
    token: &[u8; 32],
    below: &[u8; 32],
    now_ms: u64,
) -> Result<(), Error> {
    let lives = match tokens::load(tx, below)? {
        Some(record) => tokens::is_valid(tx, &record, now_ms)?,
        None => false,
    };
    if !lives {
        revoke_leases_of(tx, below)?;
    }
    tx.delete(&rows::lease_held(token, &rows::encode(below))).map_err(errors::from_barrier)
}

/// Forgets an ended holder if nothing is left with it. False where something is.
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
    leave_wheel(tx, token, &record)?;
    tx.delete(&rows::lease_holder(token)).map_err(errors::from_barrier)?;
    Ok(true)
}
