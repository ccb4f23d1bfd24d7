//! The shares submitted during one attempt.

use conclave_barrier::{BarrierError, Recipient, RootKey, SealKey, SealRecord, unwrap_root_key};
use conclave_memory::{SecretBytes, SecretKey};

use crate::error::{SealError, invalid};
use crate::shamir::{self, Share};

/// The recipient kind of the Shamir seal in the seal record.
pub(crate) const KIND: &str = "shamir";
pub(crate) const KEY_BYTES: usize = 32;
const SHARE_BYTES: usize = KEY_BYTES + 1;

/// Distinct shares, in locked memory. There are at most 255, because an attempt ends at its
/// threshold.
#[derive(Default)]
pub(crate) struct ShareSet(Vec<SecretBytes>);

impl ShareSet {
    pub(crate) fn count(&self) -> u8 {
        u8::try_from(self.0.len()).expect("an attempt ends by 255 shares")
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    /// Adds a share. Returns false for a duplicate, which is detected in constant time.
    ///
    /// # Errors
    /// `Invalid` if the share is malformed.
    pub(crate) fn add(&mut self, share: Share) -> Result<bool, SealError> {
        let share = validate_share(share)?;
        let new = !self.has(&share);
        if new {
            self.0.push(share);
        }
        Ok(new)
    }

    /// Whether this share was submitted.
    pub(crate) fn has(&self, share: &SecretBytes) -> bool {
        self.0.iter().any(|known| known.ct_eq(share))
    }

    /// Combines the shares into a key, which the caller must verify.
    pub(crate) fn combine(&self) -> Result<Share, SealError> {
        let shares: Vec<&[u8]> = self.0.iter().map(SecretBytes::expose).collect();
        shamir::combine_slices(&shares).map_err(|_| SealError::WrongShares)
    }

    /// Combines the shares and unwraps the root key of the recipient at this index. A wrong x and a
    /// wrong y coordinate give the same error, so neither identifies the bad share.
    pub(crate) fn unwrap_root_key(
        &self,
        record: &SealRecord,
        recipient: usize,
    ) -> Result<RootKey, SealError> {
        let combined = self.combine()?;
        let key = SecretKey::<KEY_BYTES>::fill_with(|key| key.copy_from_slice(&combined));
        match unwrap_root_key(record, recipient, &SealKey::new(key)) {
            Ok(root_key) => Ok(root_key),
            Err(BarrierError::WrongKey) => Err(SealError::WrongShares),
            Err(other) => Err(SealError::Invalid(other.to_string())),
        }
    }
}

/// Validates a share's length and x coordinate, and moves it into locked memory.
pub(crate) fn validate_share(share: Share) -> Result<SecretBytes, SealError> {
    if share.len() != SHARE_BYTES || share[KEY_BYTES] == 0 {
        return invalid("invalid key share; provide it exactly as issued");
    }
    Ok(SecretBytes::new(share))
}

/// The record's Shamir recipient and its index.
pub(crate) fn shamir_recipient(record: &SealRecord) -> Result<(usize, &Recipient), SealError> {
    let recipients = record.recipients.iter().enumerate();
    match recipients.into_iter().find(|(_, recipient)| recipient.kind == KIND) {
        Some((index, recipient)) if recipient.threshold > 0 => Ok((index, recipient)),
        _ => invalid("this cluster has no key shares; it unseals with its automatic seal"),
    }
}
