//! The scrub: a background check that the data in the storage *engine* (redb or sled) is not
//! corrupt.
//!
//! A *round* reads all records in key order, one range at a time. It verifies their checksums and
//! sums their hashes, and the total must equal the *state hash*, which is updated as entries are
//! applied.
//!
//! Entries are applied concurrently, and never wait for the scrub's reads. Between two entries, the
//! scrub moves its cursor past the next range and opens a point-in-time [`View`]. It sums the range
//! as that view shows it, and each later entry adds its changes below the cursor to the sum.
//! Unflushed records are read from the write buffer (the overlay), because the engine's copies are
//! about to be replaced.
//!
//! An engine's cache can hide corruption on disk, so its files are also verified directly
//! ([`StateEngine::verify`](super::StateEngine::verify)).

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::engine::Verified;
use super::hash::SetHash;
use super::key;
use super::key_filter::KeyFilter;
use super::shared::{Memory, Shared};
use super::types::StateError;
use super::view::View;

/// The progress of a scrub. Each round verifies all records and files once.
#[derive(Default)]
pub struct Scrub {
    /// The number of the round in progress.
    round: Option<u64>,
    /// A range that the cursor has passed but that failed to read. The next step retries it.
    unread: Option<ScrubRange>,
    records_done: bool,
    files_done: bool,
}

/// A round's cursor, and the summed hash of the records below it.
pub(crate) struct Round {
    number: u64,
    pub(crate) cursor: Bytes,
    pub(crate) sum: SetHash,
    /// A Bloom filter over all keys, which the round builds if the state has none.
    filter: Option<Arc<KeyFilter>>,
}

/// A range of keys, with a view from when the cursor moved past it.
struct ScrubRange {
    view: View,
    keys: Range<Bytes>,
    filter: Option<Arc<KeyFilter>>,
}

impl Shared {
    pub(crate) fn scrub(
        self: &Arc<Self>,
        scrub: &mut Scrub,
        records_max: usize,
    ) -> Result<bool, StateError> {
        if !scrub.records_done {
            match self.scrub_records(scrub, records_max.max(1)) {
                Err(StateError::ViewExpired) => (scrub.round, scrub.unread) = (None, None),
                done => scrub.records_done = done?,
            }
        }
        if !scrub.files_done {
            scrub.files_done = match self.engine.verify(FILE_BYTES)? {
                Verified::More => false,
                Verified::Whole => true,
                Verified::Damaged(what) => return Err(StateError::Damaged(what)),
            };
        }
        let ended = scrub.records_done && scrub.files_done;
        if ended {
            *scrub = Scrub::default();
        }
        Ok(ended)
    }

    /// Verifies the next range of records, and returns true after the last one. After
    /// [`StateError::ViewExpired`], the round must restart.
    fn scrub_records(
        self: &Arc<Self>,
        scrub: &mut Scrub,
        limit: usize,
    ) -> Result<bool, StateError> {
        let number = *scrub.round.get_or_insert_with(|| self.begin_round());
        let range = scrub.unread.take().map_or_else(|| self.next_range(number, limit), Ok)?;
        let sum = scrub.unread.insert(range).sum(limit)?;
        scrub.unread = None;

        let mut memory = self.write();
        let expected = memory.position.hash;
        let round = memory.round(number)?;
        round.sum.plus(&sum);
        if round.cursor != key::everything().end {
            return Ok(false);
        }
        if round.sum != expected {
            let what = "the engine's records do not match the state hash";
            return Err(StateError::Damaged(what.into()));
        }
        if let Some(filter) = memory.scrub.take().and_then(|round| round.filter) {
            memory.activate_filter(&filter);
        }
        Ok(true)
    }

    fn begin_round(&self) -> u64 {
        let _applier = self.apply_lock();
        let mut memory = self.write();
        memory.scrubs += 1;
        let (number, cursor) = (memory.scrubs, key::everything().start);
        let filter = memory.filter.is_none().then(|| memory.begin_filter());
        memory.scrub = Some(Round { number, cursor, sum: SetHash::default(), filter });
        number
    }

    /// Moves the cursor past about `limit` records, or past [`RECORD_BYTES`] of values if that is
    /// less.
    fn next_range(self: &Arc<Self>, number: u64, limit: usize) -> Result<ScrubRange, StateError> {
        let rest = self.write().round(number)?.cursor.clone()..key::everything().end;
        let page = View::open(self).page(&rest, limit)?;
        let mut bytes = 0;
        let too_much = page.found.into_iter().find_map(|(key, found)| {
            let is_full = bytes >= RECORD_BYTES;
            bytes += found.value_bytes();
            is_full.then_some(key)
        });
        let keys = rest.start..too_much.or(page.next).unwrap_or(rest.end);

        let _applier = self.apply_lock();
        let filter = {
            let mut memory = self.write();
            let round = memory.round(number)?;
            round.cursor = keys.end.clone();
            round.filter.clone()
        };
        Ok(ScrubRange { view: View::open(self), keys, filter })
    }
}

impl Memory {
    /// The round with this number. Like a view, it expires when the state is replaced.
    fn round(&mut self, number: u64) -> Result<&mut Round, StateError> {
        self.scrub.as_mut().filter(|round| round.number == number).ok_or(StateError::ViewExpired)
    }
}

impl ScrubRange {
    fn sum(&self, limit: usize) -> Result<SetHash, StateError> {
        let (mut sum, mut from) = (SetHash::default(), Some(self.keys.start.clone()));
        while let Some(start) = from {
            let page = self.view.page(&(start..self.keys.end.clone()), limit)?;
            for (key, found) in page.found {
                self.filter.iter().for_each(|filter| filter.add(&key));
                sum.plus(&self.view.complete(&key, found)?.hash_term(&key));
            }
            from = page.next;
        }
        Ok(sum)
    }
}

/// Bytes of records read per step.
const RECORD_BYTES: usize = 1 << 20;
/// Bytes of the engine's files read per step.
const FILE_BYTES: usize = 512 << 10;
