//! The periods whose writes a restore has discarded.
//!
//! A token that carries its own record would survive a restore, while its origin and its revocation
//! do not. No leak report could then find it, so it is invalid if it is newer than the backup.
//! The [`Ancestry`] decides that. The periods cover the restores below its feature level.

use conclave_barrier::Transaction;
use conclave_records::errors::from_ledger;
use conclave_records::internal::ancestry::Ancestry;
use conclave_records::internal::clock::SetBack;
use prost::Message;

use crate::{Error, rows};

/// The feature level from which every member rejects the tokens of discarded periods.
pub const FEATURE_LEVEL: u32 = 6;

/// One period for each restore that led to this state. Tags are never reused.
#[derive(Message)]
struct Periods {
    #[prost(message, repeated, tag = "1")]
    periods: Vec<Period>,
}

/// From a backup's last write (exclusive) to its restore (inclusive), in cluster time.
#[derive(Message)]
struct Period {
    #[prost(uint64, tag = "1")]
    backup_ms: u64,
    #[prost(uint64, tag = "2")]
    restore_ms: u64,
}

/// Records that the current epoch began with the restore of the state at `backup_ms`.
pub fn record(tx: &mut Transaction, backup_ms: u64) -> Result<(), Error> {
    let restore_ms = tx.view().epoch_began_ms().map_err(from_ledger)?;
    let mut stored = load(tx)?;
    stored.periods.push(Period { backup_ms, restore_ms });
    rows::write(tx, &rows::discarded_periods(), &stored)
}

/// Whether a restore has discarded what was issued at this time.
pub fn contains(tx: &mut Transaction, issued_ms: u64) -> Result<bool, Error> {
    Ok(load(tx)?.periods.iter().any(|it| it.backup_ms < issued_ms && issued_ms <= it.restore_ms))
}

/// Whether a restore has discarded an unstored credential, which `history` issued at this time.
#[doc(hidden)]
pub fn has_credential(tx: &mut Transaction, history: u64, issued_ms: u64) -> Result<bool, Error> {
    let is_included = Ancestry::load(tx.view().as_ref())?.includes(history, issued_ms);
    Ok(!is_included || history == 0 && contains(tx, issued_ms)?)
}

/// Corrects the periods after the cluster time was set back. It always writes their row, which makes
/// every node drop the batch tokens that it has cached.
pub fn set_back(tx: &mut Transaction, step: SetBack) -> Result<(), Error> {
    let mut stored = load(tx)?;
    for it in &mut stored.periods {
        (it.backup_ms, it.restore_ms) = (step.event(it.backup_ms), step.event(it.restore_ms));
    }
    rows::write(tx, &rows::discarded_periods(), &stored)
}

fn load(tx: &mut Transaction) -> Result<Periods, Error> {
    Ok(rows::read(tx, &rows::discarded_periods())?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let stored = Periods { periods: vec![Period { backup_ms: 1, restore_ms: 2 }] };
        assert_eq!(hex::encode(stored.encode_to_vec()), "0a0408011002");
        assert_eq!(rows::discarded_periods().segments, ["discarded-periods"]);
    }
}
