//! The unseal ceremony, in which several operators each submit one share.

use std::sync::Arc;

use conclave_barrier::{NewRecipient, RootKey, SealKey, SealRecord};
use conclave_memory::SecretKey;
use conclave_ports::Rng;

use crate::error::SealError;
use crate::shamir::{self, Share};
use crate::share_set::{KEY_BYTES, KIND, ShareSet, shamir_recipient};
use crate::static_key::unseal_with_submitted_key;

/// Generates a seal key and splits it. Returns the recipient for `Barrier::initialise` and the
/// shares to distribute.
///
/// # Errors
/// `Invalid` if [`shamir::split`] rejects the share count or threshold.
pub fn make_shamir(
    rng: &dyn Rng,
    shares: u8,
    threshold: u8,
) -> Result<(NewRecipient, Vec<Share>), SealError> {
    let key = SecretKey::<KEY_BYTES>::fill_with(|key| rng.fill(key));
    let split = shamir::split(rng, key.expose(), shares, threshold)?;
    let recipient =
        NewRecipient { kind: KIND.to_owned(), shares, threshold, key: SealKey::new(key) };
    Ok((recipient, split))
}

/// The progress of an attempt to collect shares.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Progress {
    /// The number of distinct shares submitted.
    pub given: u8,
    /// Identifies the attempt; empty if none is in progress.
    pub nonce: String,
}

/// Collects unseal shares until the threshold is reached. It does no I/O and reads no clock.
pub struct Ceremony {
    rng: Arc<dyn Rng>,
    nonce: String,
    submitted: ShareSet,
}

impl Ceremony {
    /// Starts with no attempt in progress.
    pub fn new(rng: Arc<dyn Rng>) -> Self {
        Self { rng, nonce: String::new(), submitted: ShareSet::default() }
    }

    /// The progress of the current attempt.
    pub fn progress(&self) -> Progress {
        Progress { given: self.submitted.count(), nonce: self.nonce.clone() }
    }

    /// Discards the attempt and its shares.
    pub fn reset(&mut self) {
        self.submitted.clear();
        self.nonce.clear();
    }

    /// Submits a share. Returns the root key once the threshold of valid shares is reached.
    ///
    /// The first share starts an attempt with a new nonce. A duplicate is ignored, because two
    /// operators may paste the same share. A cluster without shares accepts its static key instead;
    /// otherwise a manually sealed node could not be unsealed.
    ///
    /// # Errors
    /// `Invalid` for a malformed share or a wrong static key; the attempt is unchanged.
    /// `WrongShares` if the combined shares do not unwrap the root key; the attempt is reset, and
    /// the error does not reveal which share was wrong.
    pub fn submit(
        &mut self,
        record: &SealRecord,
        share: Share,
    ) -> Result<Option<RootKey>, SealError> {
        let Ok((index, recipient)) = shamir_recipient(record) else {
            return unseal_with_submitted_key(record, &share).map(Some);
        };
        let is_first = self.submitted.is_empty();
        if self.submitted.add(share)? && is_first {
            self.nonce = make_nonce(&*self.rng);
        }
        if self.submitted.count() < recipient.threshold {
            return Ok(None);
        }
        let unwrapped = self.submitted.unwrap_root_key(record, index);
        self.reset();
        unwrapped.map(Some)
    }
}

/// 122 random bits, formatted as a version 4 UUID (RFC 9562).
pub(crate) fn make_nonce(rng: &dyn Rng) -> String {
    let mut bytes = [0; 16];
    rng.fill(&mut bytes);
    bytes[6] = (bytes[6] & 0x0f) | 0x40;
    bytes[8] = (bytes[8] & 0x3f) | 0x80;
    let hex = hex::encode(bytes);
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

#[cfg(test)]
mod tests;
