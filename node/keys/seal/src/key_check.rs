//! Checks an operator's copy of the static key, or of the shares. It authorizes nothing.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use conclave_barrier::SealKey;
use zeroize::Zeroizing;

use crate::attempts::Leadership;
use crate::error::{SealError, invalid};
use crate::share_set::{ShareSet, shamir_recipient};
use crate::static_key::{has_static_recipient, parse_key, unwrap_static};

/// The shares that were presented to this leader for the current seal record.
#[derive(Default)]
pub struct KeyCheck {
    shares: ShareSet,
    /// The Raft term and the record's revision.
    begun: (u64, u64),
}

/// What has been shown to unwrap the root key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Presented {
    /// The static key.
    StaticKey,
    /// A threshold of shares, which is this number.
    Shares(u8),
    /// Nothing yet.
    TooFewShares {
        /// The number of distinct shares so far.
        given: u8,
        /// The threshold.
        required: u8,
    },
}

impl KeyCheck {
    /// Checks a static key, or adds a share. A repeated share counts once. The shares are discarded
    /// when they reach the threshold, whether they are right or not.
    ///
    /// # Errors
    /// `Invalid` if the text is malformed, or the key or the shares are not this cluster's.
    pub fn present(
        &mut self,
        Leadership { term, record }: Leadership<'_>,
        text: &str,
    ) -> Result<Presented, SealError> {
        if let Some(key) = parse_key(text.as_bytes()) {
            return match unwrap_static(record, &SealKey::new(key))? {
                Some(_) => Ok(Presented::StaticKey),
                None if has_static_recipient(record) => {
                    invalid("'key' is not this cluster's current static key")
                }
                None => invalid("no static key unseals this cluster by itself; present its shares"),
            };
        }
        let text = text.trim();
        let share = hex::decode(text).ok().or_else(|| STANDARD.decode(text).ok());
        let Some(share) = share.map(Zeroizing::new) else {
            return invalid("'key' must be the static key or one share, in hex or base64");
        };
        let (index, recipient) = shamir_recipient(record)?;
        if self.begun != (term, record.revision) {
            *self = Self { shares: ShareSet::default(), begun: (term, record.revision) };
        }
        self.shares.add(share)?;
        let (given, required) = (self.shares.count(), recipient.threshold);
        if given < required {
            return Ok(Presented::TooFewShares { given, required });
        }
        std::mem::take(&mut self.shares).unwrap_root_key(record, index)?;
        Ok(Presented::Shares(required))
    }
}
