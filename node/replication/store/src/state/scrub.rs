//! The slow scrub: does the engine still hold what was written to it?
//!
//! A round walks every record in key order, a stretch at a time, checks its checksum and adds it to
//! a sum; at the end the sum must be the state hash. Entries go on being applied, and none waits for
//! what the scrub reads. Between two of them the cursor moves past the next stretch and a view is
//! opened: the stretch is added as that view shows it, and the applier carries every later change
//! behind the cursor into the sum. What still waits in the overlay is taken from there; the engine's
//! copy of it is about to be replaced.
//!
//! An engine answers from its cache what its files may have lost, so beside the records its files
//! are checked by themselves ([`StateEngine::verify`](super::StateEngine::verify)).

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

/// Where a scrub stands. One round checks everything once.
#[derive(Default)]
pub struct Scrub {
    /// The round it has begun.
    round: Option<u64>,
    /// Behind the cursor and not in the sum: it could not be read, and is tried again.
    unread: Option<Stretch>,
    records_done: bool,
    files_done: bool,
}

/// The records behind the cursor, and their sum.
pub(crate) struct Round {
    number: u64,
    pub(crate) cursor: Bytes,
    pub(crate) sum: SetHash,
    /// Filled on the way where the state has none.
    filter: Option<Arc<KeyFilter>>,
}

/// Records as they were when the cursor moved past them.
struct Stretch {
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

    /// Checks a stretch of records; true after the last one. After [`StateError::ViewExpired`] the
    /// round is lost.
    fn scrub_records(
        self: &Arc<Self>,
        scrub: &mut Scrub,
        limit: usize,
    ) -> Result<bool, StateError> {
        let number = *scrub.round.get_or_insert_with(|| self.begin_round());
        let stretch = scrub.unread.take().map_or_else(|| self.next_stretch(number, limit), Ok)?;
        let sum = scrub.unread.insert(stretch).sum(limit)?;
        scrub.unread = None;

        let mut memory = self.write();
        let expected = memory.position.hash;
        let round = memory.round(number)?;
        round.sum.plus(&sum);
        if round.cursor != key::everything().end {
            return Ok(false);
        }
        if round.sum != expected {
            let what = "the engine's records do not add up to the state hash";
            return Err(StateError::Damaged(what.into()));
        }
        if let Some(filter) = memory.scrub.take().and_then(|round| round.filter) {
            memory.adopt_filter(&filter);
        }
        Ok(true)
    }

    fn begin_round(&self) -> u64 {
        let _applier = self.apply_turn();
        let mut memory = self.write();
        memory.scrubs += 1;
        let (number, cursor) = (memory.scrubs, key::everything().start);
        let filter = memory.filter.is_none().then(|| memory.begin_filter());
        memory.scrub = Some(Round { number, cursor, sum: SetHash::default(), filter });
        number
    }

    /// Moves the cursor past about `limit` records, or [`RECORD_BYTES`] of them.
    fn next_stretch(self: &Arc<Self>, number: u64, limit: usize) -> Result<Stretch, StateError> {
        let rest = self.write().round(number)?.cursor.clone()..key::everything().end;
        let page = View::open(self).page(&rest, limit)?;
        let mut bytes = 0;
        let too_much = page.found.into_iter().find_map(|(key, found)| {
            let is_full = bytes >= RECORD_BYTES;
            bytes += found.value_bytes();
            is_full.then_some(key)
        });
        let keys = rest.start..too_much.or(page.next).unwrap_or(rest.end);

        let _applier = self.apply_turn();
        let filter = {
            let mut memory = self.write();
            let round = memory.round(number)?;
            round.cursor = keys.end.clone();
            round.filter.clone()
        };
        Ok(Stretch { view: View::open(self), keys, filter })
    }
}

impl Memory {
    /// A round ends with the views where everything is replaced.
    fn round(&mut self, number: u64) -> Result<&mut Round, StateError> {
        self.scrub.as_mut().filter(|round| round.number == number).ok_or(StateError::ViewExpired)
    }
}

impl Stretch {
    fn sum(&self, limit: usize) -> Result<SetHash, StateError> {
        let (mut sum, mut from) = (SetHash::default(), Some(self.keys.start.clone()));
        while let Some(start) = from {
            let page = self.view.page(&(start..self.keys.end.clone()), limit)?;
            for (key, found) in page.found {
                self.filter.iter().for_each(|filter| filter.add(&key));
                sum.plus(&self.view.complete(&key, found)?.share(&key));
            }
            from = page.next;
        }
        Ok(sum)
    }
}

/// Records read in one step, by bytes.
const RECORD_BYTES: usize = 1 << 20;
/// What of the engine's files is read in one step.
const FILE_BYTES: usize = 512 << 10;
