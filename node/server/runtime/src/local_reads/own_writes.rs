//! The writes that this node has acknowledged to its clients but not applied yet.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};

use conclave_core::Token;

/// The revision that each token must see. Tokens share a fixed number of slots, which bounds the
/// memory; a collision only makes a read wait for another client's write.
///
/// One revision for the whole node would be simpler, but a single write that is acknowledged just
/// before an outage would then stop all reads.
#[derive(Default)]
pub(super) struct OwnWrites {
    hasher: RandomState,
    revisions: BTreeMap<u64, u64>,
}

impl OwnWrites {
    pub(super) fn record(&mut self, token: &Token, revision: u64) {
        let slot = self.slot(token);
        let known = self.revisions.entry(slot).or_default();
        *known = revision.max(*known);
    }

    pub(super) fn revision_of(&self, token: &Token) -> u64 {
        self.revisions.get(&self.slot(token)).copied().unwrap_or(0)
    }

    pub(super) fn forget_up_to(&mut self, applied: u64) {
        self.revisions.retain(|_, revision| *revision > applied);
    }

    fn slot(&self, token: &Token) -> u64 {
        self.hasher.hash_one(token.expose()) % SLOTS
    }
}

const SLOTS: u64 = 1 << 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_requires_its_latest_write_until_that_is_applied() {
        let (mut writes, token) = (OwnWrites::default(), Token::new("a".into()));
        writes.record(&token, 9);
        writes.record(&token, 8);
        writes.forget_up_to(8);
        assert_eq!(writes.revision_of(&token), 9);
        writes.forget_up_to(9);
        assert_eq!(writes.revision_of(&token), 0);
    }
}
