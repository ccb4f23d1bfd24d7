//! Delays the erasure that a shorter retention of the trash causes.
//!
//! The shorter retention hides older entries at once. For a day, they are erased only by the previous
//! one, so raising the retention brings them back. The delay is a cluster secret:
//!
//! ```text
//! started_ms: u64 | previous_ms: u64      big-endian
//! ```

use conclave_barrier::Transaction;
use conclave_records::internal::clock;

use crate::{Error, cluster_secrets, errors, rows, trash};

/// A delay that has started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TrashDelay {
    /// The cluster time of the change.
    pub started_ms: u64,
    /// The retention before it.
    pub previous_ms: u64,
}

impl TrashDelay {
    /// The feature level from which every member honors a delay.
    pub const LEVEL: u32 = 7;

    /// The delay that is in force. It does not end during a clock hold.
    pub fn at(tx: &mut Transaction, now_ms: u64) -> Result<Option<Self>, Error> {
        let Some(delay) = Self::load(tx)? else { return Ok(None) };
        Ok((clock::erasure_ms_at(tx, now_ms)? < delay.ends_ms()).then_some(delay))
    }

    /// When the hidden entries are erased.
    pub fn ends_ms(self) -> u64 {
        self.started_ms.saturating_add(DELAY_MS)
    }

    /// Replaces or removes the stored delay.
    pub fn store(tx: &mut Transaction, delay: Option<Self>) -> Result<(), Error> {
        match delay {
            Some(delay) => cluster_secrets::put(tx, RECORD, &delay.encode()),
            None if cluster_secrets::get(tx, RECORD)?.is_none() => Ok(()),
            None => tx.delete(&rows::cluster_secret(RECORD)).map_err(errors::from_barrier),
        }
    }

    /// The stored delay, which may have ended.
    pub(crate) fn load(tx: &mut Transaction) -> Result<Option<Self>, Error> {
        let Some(bytes) = cluster_secrets::get(tx, RECORD)? else { return Ok(None) };
        let ([started, previous], []) = bytes.as_chunks::<8>() else {
            return Err(Error::internal("the delay of the trash is corrupt"));
        };
        let [started_ms, previous_ms] = [*started, *previous].map(u64::from_be_bytes);
        Ok(Some(Self { started_ms, previous_ms }))
    }

    fn encode(self) -> Vec<u8> {
        [self.started_ms, self.previous_ms].map(u64::to_be_bytes).concat()
    }
}

/// The age at which entries are erased: the retention, or during a delay the previous one. What a
/// later restore needs must be kept by this, because a hidden entry can return.
pub fn trash_kept_ms(tx: &mut Transaction, now_ms: u64) -> Result<u64, Error> {
    let previous_ms = TrashDelay::at(tx, now_ms)?.map_or(0, |delay| delay.previous_ms);
    Ok(trash::retention_ms(tx)?.max(previous_ms))
}

const RECORD: &str = "trash-delay";
const DELAY_MS: u64 = 24 * 3_600_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn golden_layout() {
        let encoded = TrashDelay { started_ms: 1, previous_ms: 0x0203 }.encode();
        assert_eq!(hex::encode(encoded), "00000000000000010000000000000203");
    }
}
