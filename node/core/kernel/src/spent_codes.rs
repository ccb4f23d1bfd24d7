//! Records redeemed OIDC authorization codes and MFA request IDs until they expire.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use conclave_barrier::{ScanCursor, Transaction};
use conclave_records::internal::clock;
use prost::Message;

use crate::transaction::update;
use crate::{Error, Kernel, errors, rows};

/// Marks a code as redeemed until it expires. Tags are never reused.
#[derive(Clone, PartialEq, Eq, Message)]
struct SpentRecord {
    #[prost(uint64, tag = "1")]
    expires_ms: u64,
}

/// Whether the code with this salt was redeemed. The result becomes a condition of the commit.
pub fn is_spent(tx: &mut Transaction, salt: &[u8; 32]) -> Result<bool, Error> {
    Ok(tx.get(&rows::spent_code(salt)).map_err(errors::from_barrier)?.is_some())
}

/// Marks a code as redeemed until it expires.
pub fn spend(tx: &mut Transaction, salt: &[u8; 32], expires_ms: u64) -> Result<(), Error> {
    rows::write(tx, &rows::spent_code(salt), &SpentRecord { expires_ms })
}

/// The most records that one sweep step examines.
const BATCH_NAMES: usize = 128;

/// The interval between sweep steps.
const STEP_INTERVAL: Duration = Duration::from_secs(10);

/// The progress of deleting expired records.
#[derive(Default)]
pub struct SpentCodeSweep {
    state: Mutex<(Duration, Option<ScanCursor>)>,
}

/// Deletes a batch of expired records, if one is due.
pub async fn sweep(kernel: &Kernel, progress: &SpentCodeSweep) -> Result<(), Error> {
    let lock = || progress.state.lock().unwrap_or_else(PoisonError::into_inner);
    let now = kernel.ports.clock.monotonic();
    let (due, after) = lock().clone();
    if now < due {
        return Ok(());
    }
    let mut tx = kernel.transaction();
    let now_ms = clock::erasure_ms_at(&tx, tx.view().stamped_ms())?;
    let page = tx.scan_page(&rows::spent_codes(), after.as_ref(), BATCH_NAMES);
    let (names, end) = page.map_err(errors::from_barrier)?;
    let mut over = Vec::new();
    for name in names {
        let row = rows::spent_code_at(&name);
        let spent: Option<SpentRecord> = rows::read(&mut tx, &row)?;
        over.extend(spent.filter(|spent| spent.expires_ms <= now_ms).map(|_| row));
    }
    drop(tx);
    if !over.is_empty() {
        let delete = |tx: &mut Transaction, _| {
            over.iter().try_for_each(|row| tx.delete(row)).map_err(errors::from_barrier)
        };
        update(&kernel.barrier, delete).await?;
    }
    *lock() = (now + STEP_INTERVAL, end);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        assert_eq!(hex::encode(SpentRecord { expires_ms: 1 }.encode_to_vec()), "0801");
    }
}
