//! Caches validated tokens. A hit still checks the revisions of the token's and its ancestors'
//! records, which makes them conditions of the commit.

use std::net::IpAddr;
use std::sync::{Arc, PoisonError, RwLock};

use conclave_barrier::{Barrier, Path, Transaction};
use conclave_records::weighted_map::WeightedMap;
use prost::Message;

use super::authenticate::{Caller, authenticate, check_address};
use super::record::TokenRecord;
use super::{batch, store};
use crate::{Error, Token, errors, rows};

/// The cache's memory limit in bytes, which holds about 15,000 typical tokens.
const WEIGHT_MAX: usize = 24 << 20;

/// The memory of an entry in [`CachedToken::rows`].
const ROW_BYTES: usize = 256;

/// Validated tokens by the keyed hashes of the strings that clients sent.
#[derive(Default)]
pub struct TokenCache(RwLock<WeightedMap<[u8; 32], Arc<CachedToken>>>);

struct CachedToken {
    caller: Caller,
    /// The rows of the token, its ancestors and its namespace's last restore, with their revisions.
    /// A batch token's rows are its absent tombstone and the discarded periods.
    rows: Vec<(Path, u64)>,
    /// The earliest expiry of the token and its ancestors.
    end_ms: u64,
}

impl TokenCache {
    /// Like [`authenticate`], but uses and fills the cache.
    pub fn authenticate(
        &self,
        barrier: &Barrier,
        tx: &mut Transaction,
        token: &Token,
        now_ms: u64,
        address: Option<IpAddr>,
    ) -> Result<Caller, Error> {
        // A token that is too long to be a stored one, such as a large batch token, is not cached.
        let Some(hash) = store::hash(barrier, token.expose()) else {
            return authenticate(barrier, tx, token, now_ms, address);
        };
        if let Some(caller) = self.find(tx, &hash, now_ms)? {
            check_address(&caller.record.bound_cidrs, address)?;
            return Ok(caller);
        }
        let caller = authenticate(barrier, tx, token, now_ms, address)?;
        self.keep(tx, &caller)?;
        Ok(caller)
    }

    fn find(
        &self,
        tx: &mut Transaction,
        hash: &[u8; 32],
        now_ms: u64,
    ) -> Result<Option<Caller>, Error> {
        let known = self.0.read().unwrap_or_else(PoisonError::into_inner).get(hash).cloned();
        let Some(known) = known.filter(|known| now_ms < known.end_ms) else { return Ok(None) };
        for (row, revision) in &known.rows {
            if tx.revision_of(row).map_err(errors::from_barrier)? != *revision {
                return Ok(None);
            }
        }
        Ok(Some(known.caller.clone()))
    }

    /// Caches a validated token, unless it has a use limit: every use rewrites that record.
    fn keep(&self, tx: &mut Transaction, caller: &Caller) -> Result<(), Error> {
        let Caller { hash, sent_hash, record } = caller;
        if record.uses_left > 0 {
            return Ok(());
        }
        let (mut found, mut end_ms) = (Vec::new(), end_of(record));
        found.extend(record.is_batch().then(|| (batch::tombstone_row(hash), 0)));
        let mut next = if record.is_batch() { record.parent.clone() } else { hash.to_vec() };
        while let Ok(hash) = <&[u8; 32]>::try_from(next.as_slice()) {
            let Some(record) = store::load(tx, hash)? else { return Ok(()) };
            let row = rows::token(hash);
            let revision = tx.revision_of(&row).map_err(errors::from_barrier)?;
            // An uncommitted write has no revision, and must not be cached.
            if revision == 0 {
                return Ok(());
            }
            found.push((row, revision));
            end_ms = end_ms.min(end_of(&record));
            next = record.parent;
        }
        let namespace = &record.namespace;
        let restored = (!namespace.is_empty()).then(|| rows::restored_namespace(namespace));
        for row in restored.into_iter().chain(record.is_batch().then(rows::discarded_periods)) {
            let revision = tx.revision_of(&row).map_err(errors::from_barrier)?;
            found.push((row, revision));
        }
        let weight = size_of::<TokenRecord>() + 4 * record.encoded_len() + ROW_BYTES * found.len();
        let known = CachedToken { caller: caller.clone(), rows: found, end_ms };
        let mut all = self.0.write().unwrap_or_else(PoisonError::into_inner);
        all.shrink_to(WEIGHT_MAX);
        all.insert(*sent_hash, Arc::new(known), weight);
        Ok(())
    }
}

/// The time until which [`TokenRecord::keeps_children_valid`] is true.
fn end_of(record: &TokenRecord) -> u64 {
    if record.revoked_alone || record.expires_ms == 0 { u64::MAX } else { record.expires_ms }
}
