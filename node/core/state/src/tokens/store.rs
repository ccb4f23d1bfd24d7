//! Rows of tokens, accessors and roles.

use std::sync::Arc;

use conclave_barrier::{Barrier, HashPurpose, Path, Transaction};

use super::authenticate::is_valid;
use super::record::{AccessorRecord, TokenRecord};
use super::role::RoleRecord;
use super::{TEXT_BYTES_MAX, batch, envelope, periods, wrapping_jwt};
use crate::transaction::{READ_BATCH, read_each};
use crate::{Error, errors, expiration, rows};

/// The keyed hash under which a token is stored. `None` if the string cannot be a stored token.
pub fn hash(barrier: &Barrier, text: &str) -> Option<[u8; 32]> {
    let fits = !text.is_empty() && text.len() <= TEXT_BYTES_MAX;
    fits.then(|| barrier.keyed_hash(HashPurpose::Token, text.as_bytes()))
}

/// Finds a token's hash and record, even if it is no longer valid.
pub fn find(
    barrier: &Barrier,
    tx: &mut Transaction,
    text: &str,
) -> Result<Option<([u8; 32], TokenRecord)>, Error> {
    if let Some((record, set_backs)) = batch::decrypt(barrier, text) {
        let hash = barrier.keyed_hash(HashPurpose::Token, text.as_bytes());
        let revoked_alone = batch::is_batch_revoked(tx, &hash)?;
        let record = batch::corrected(tx, TokenRecord { revoked_alone, ..record }, set_backs)?;
        return Ok(Some((hash, record)));
    }
    let inner = match envelope::verify(tx, text)? {
        None => wrapping_jwt::verify(tx, text)?,
        token => token,
    };
    let text = inner.as_ref().map_or(text, |inner| inner.as_str());
    let Some(hash) = hash(barrier, text) else { return Ok(None) };
    Ok(load(tx, &hash)?.map(|record| (hash, record)))
}

/// Reads the token record with this hash.
pub fn load(tx: &mut Transaction, hash: &[u8; 32]) -> Result<Option<TokenRecord>, Error> {
    rows::read(tx, &rows::token(hash))
}

/// Writes the token record with this hash.
pub fn put(tx: &mut Transaction, hash: &[u8; 32], record: &TokenRecord) -> Result<(), Error> {
    rows::write(tx, &rows::token(hash), record)
}

/// Finds a token's hash and record by accessor, even if it is no longer valid.
pub fn find_by_accessor(
    barrier: &Barrier,
    tx: &mut Transaction,
    accessor: &str,
) -> Result<Option<([u8; 32], TokenRecord)>, Error> {
    if accessor.is_empty() || accessor.len() > TEXT_BYTES_MAX {
        return Ok(None);
    }
    let Some(pointer) = rows::read::<AccessorRecord>(tx, &accessor_row(barrier, accessor))? else {
        return Ok(None);
    };
    let hash: [u8; 32] = pointer
        .token_hash
        .try_into()
        .map_err(|_| Error::internal("an accessor refers to an invalid token"))?;
    Ok(load(tx, &hash)?.map(|record| (hash, record)))
}

pub(super) fn put_accessor(
    barrier: &Barrier,
    tx: &mut Transaction,
    accessor: &str,
    hash: &[u8; 32],
) -> Result<(), Error> {
    let pointer = AccessorRecord { token_hash: hash.to_vec() };
    rows::write(tx, &accessor_row(barrier, accessor), &pointer)
}

/// Revokes a token with its descendants and their leases.
pub fn delete(
    barrier: &Barrier,
    tx: &mut Transaction,
    hash: &[u8; 32],
    record: &TokenRecord,
) -> Result<(), Error> {
    expiration::revoke_leases_of(tx, hash)?;
    periods::add(barrier, tx, record)?;
    tx.delete(&accessor_row(barrier, &record.accessor))
        .and_then(|()| tx.delete(&rows::token(hash)))
        .map_err(errors::from_barrier)
}

/// Revokes a token but not its children. Its record stays until they have become orphans.
pub fn revoke_alone(
    barrier: &Barrier,
    tx: &mut Transaction,
    hash: &[u8; 32],
    record: TokenRecord,
) -> Result<(), Error> {
    expiration::revoke_leases_of(tx, hash)?;
    periods::add(barrier, tx, &record)?;
    tx.delete(&accessor_row(barrier, &record.accessor)).map_err(errors::from_barrier)?;
    let record = TokenRecord { revoked_alone: true, parent: Vec::new(), ..record };
    put(tx, hash, &record)
}

/// The role with this name.
pub fn load_role(tx: &mut Transaction, name: &str) -> Result<Option<RoleRecord>, Error> {
    rows::read(tx, &rows::token_role(name))
}

/// Writes the role with this name.
pub fn put_role(tx: &mut Transaction, name: &str, role: &RoleRecord) -> Result<(), Error> {
    rows::write(tx, &rows::token_role(name), role)
}

/// Deletes a role. Its tokens stay valid.
pub fn delete_role(tx: &mut Transaction, name: &str) -> Result<(), Error> {
    tx.delete(&rows::token_role(name)).map_err(errors::from_barrier)
}

fn accessor_row(barrier: &Barrier, accessor: &str) -> Path {
    rows::accessor(&barrier.keyed_hash(HashPurpose::Accessor, accessor.as_bytes()))
}

/// Visits the valid tokens with accessors in all namespaces, however many there are.
pub async fn visit_all(
    barrier: &Arc<Barrier>,
    tx: &mut Transaction,
    now_ms: u64,
    mut show: impl FnMut(&Transaction, &[u8; 32], TokenRecord),
) -> Result<(), Error> {
    let mut mark = None;
    loop {
        let page = tx.scan_page(&rows::tokens(), mark.as_ref(), READ_BATCH);
        let (names, next) = page.map_err(errors::from_barrier)?;
        read_each(barrier, tx, &names, |tx, name| {
            if let Some(hash) = rows::decode_hash(name)
                && let Some(token) = load(tx, &hash)?
                && token.has_accessor()
                && is_valid(tx, &token, now_ms)?
            {
                show(tx, &hash, token);
            }
            Ok(())
        })
        .await?;
        mark = next;
        if mark.is_none() {
            return Ok(());
        }
    }
}
