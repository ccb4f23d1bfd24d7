//! Deprecated names of this crate's public items.

use conclave_barrier::{RootKey, SealRecord};

use crate::{Attempts, Ceremony, Leadership, RekeyStep, RootStep, SealError, Share};

#[deprecated = "use `Leadership`"]
#[doc(hidden)]
pub type Seat<'a> = Leadership<'a>;

#[doc(hidden)]
impl Ceremony {
    #[deprecated = "use `submit`"]
    pub fn give(
        &mut self,
        record: &SealRecord,
        share: Share,
    ) -> Result<Option<RootKey>, SealError> {
        self.submit(record, share)
    }
}

#[doc(hidden)]
impl Attempts {
    #[deprecated = "use `submit_root_share`"]
    pub fn give_to_root(
        &mut self,
        leadership: Leadership<'_>,
        nonce: &str,
        share: Share,
    ) -> Result<RootStep, SealError> {
        self.submit_root_share(leadership, nonce, share)
    }

    #[deprecated = "use `submit_rekey_share`"]
    pub fn give_to_rekey(
        &mut self,
        leadership: Leadership<'_>,
        nonce: &str,
        share: Share,
    ) -> Result<RekeyStep, SealError> {
        self.submit_rekey_share(leadership, nonce, share)
    }

    #[deprecated = "use `submit_verification_share`"]
    pub fn give_to_verification(
        &mut self,
        leadership: Leadership<'_>,
        nonce: &str,
        share: Share,
    ) -> Result<RekeyStep, SealError> {
        self.submit_verification_share(leadership, nonce, share)
    }
}
