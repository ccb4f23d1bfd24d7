//! Whose leases they are.
//!
//! A lease ends with the token that it was lent to, and so with every token above that. From the
//! first lease on, a token is known as a holder, with all that are above it, each with those below:
//!
//! ```text
//! lease-holders/<above>                    lease-holders/<token>
//! lease-holders/<above>/<token>            lease-holders/<token>/<lease>
//! ```
//!
//! So the end of a tree of tokens finds its leases by itself, at the cost of what it finds. Where a
//! holder ends by time, its own place in the wheel tells; it may have been renewed by then, and gets
//! another place.

use conclave_barrier::Transaction;
use prost::Message;

use super::record::{EndingRecord, HolderRecord, LeaseRecord};
use super::store::read;
use super::wheel::{self, Entry};
use super::{LeaseId, endings};
use crate::token::{self, Caller, TokenRecord};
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
    while !is_known(tx, &below)? {
        let Some(token) = token::load(tx, &below)? else { return Ok(()) };
        let above = above(tx, &token)?;
        let record = HolderRecord { above: above.map(Vec::from).unwrap_or_default(), second: 0 };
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
    mut record: HolderRecord,
    ends_ms: u64,
) -> Result<(), Error> {
    leave_wheel(tx, token, &record)?;
    record.second = wheel::second_of(ends_ms);
    if record.second > 0 {
        wheel::put(tx, record.second, &Entry::Token(*token))?;
    }
    tx.put(&rows::lease_holder(token), record.encode_to_vec().into()).map_err(errors::from_barrier)
}

/// Gives a token another place in the wheel, if it is a holder.
fn move_to(tx: &mut Transaction, token: &[u8; 32], ends_ms: u64) -> Result<(), Error> {
    let Some(record) = read(tx, &rows::lease_holder(token))? else { return Ok(()) };
    put(tx, token, record, ends_ms)
}

fn leave_wheel(tx: &mut Transaction, token: &[u8; 32], record: &HolderRecord) -> Result<(), Error> {
    match record.second {
        0 => Ok(()),
        second => wheel::remove(tx, second, &Entry::Token(*token)),
    }
}

/// The token whose end is this one's.
fn above(tx: &mut Transaction, token: &TokenRecord) -> Result<Option<[u8; 32]>, Error> {
    let Ok(above) = <[u8; 32]>::try_from(token.parent.as_slice()) else { return Ok(None) };
    // One that was revoked alone ends nothing any more.
    let stands = token::load(tx, &above)?.is_some_and(|record| !record.revoked_alone);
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

/// Notes with the commit that a token ends: so do its leases.
pub(crate) fn note_end(tx: &mut Transaction, token: &[u8; 32]) -> Result<(), Error> {
    if !is_known(tx, token)? {
        return Ok(());
    }
    let ending = EndingRecord { token: token.to_vec(), ..EndingRecord::default() };
    endings::put(tx, &rows::encode(token), &ending)
}

/// Notes with the commit that a token has another end now. A later one is found when the old one has
/// come; an earlier one has to stand in the wheel itself.
pub(crate) fn note_new_end(
    tx: &mut Transaction,
    token: &[u8; 32],
    (old_ms, new_ms): (u64, u64),
) -> Result<(), Error> {
    if new_ms >= old_ms {
        return Ok(());
    }
    move_to(tx, token, new_ms)
}

/// Whether anything was lent to this token, or to one below it, and may have yet to come back.
pub(crate) fn is_known(tx: &mut Transaction, token: &[u8; 32]) -> Result<bool, Error> {
    Ok(read::<HolderRecord>(tx, &rows::lease_holder(token))?.is_some())
}

/// Looks at a holder whose time may have come, and finds it another if not.
pub(super) fn look_again(
    tx: &mut Transaction,
    token: &[u8; 32],
    second: u64,
    now_ms: u64,
) -> Result<(), Error> {
    wheel::remove(tx, second, &Entry::Token(*token))?;
    match token::load(tx, token)? {
        Some(record) if record.lives(now_ms) => move_to(tx, token, record.expires_ms),
        _ => note_end(tx, token),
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
pub(super) fn let_go(
    tx: &mut Transaction,
    token: &[u8; 32],
    below: &[u8; 32],
    now_ms: u64,
) -> Result<(), Error> {
    let lives = match token::load(tx, below)? {
        Some(record) => token::lives(tx, &record, now_ms)?,
        None => false,
    };
    if !lives {
        note_end(tx, below)?;
    }
    tx.delete(&rows::lease_held(token, &rows::encode(below))).map_err(errors::from_barrier)
}

/// Forgets an ended holder if nothing is left with it. False where something is.
pub(super) fn forget(tx: &mut Transaction, token: &[u8; 32]) -> Result<bool, Error> {
    let left = tx.list(&rows::lease_holder(token), None, 1).map_err(errors::from_barrier)?;
    if !left.names.is_empty() {
        return Ok(false);
    }
    let Some(record) = read::<HolderRecord>(tx, &rows::lease_holder(token))? else {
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
