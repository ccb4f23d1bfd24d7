//! The change history: the encrypted *events* that describe the most recent commands' writes, for
//! clients that watch for changes. An event's *revision* is its command's log index.
//!
//! Events are records of the state, so all replicas and snapshots have the same ones. They are
//! numbered when they are applied, so concurrent commands never conflict over a number. A restore
//! discards them.

use bytes::Bytes;
use prost::Message;

use super::changes::Changes;
use super::key;
use super::record::Record;
use super::types::{Row, StateError};
use super::view::View;

/// The range of stored events. Protobuf tags are never reused.
#[derive(Message)]
struct Bounds {
    /// The sequence number of the oldest event.
    #[prost(uint64, tag = "1")]
    first: u64,
    /// The sequence number of the next event.
    #[prost(uint64, tag = "2")]
    end: u64,
    #[prost(uint64, tag = "3")]
    bytes: u64,
    /// The revision of the newest event that was discarded.
    #[prost(uint64, tag = "4")]
    discarded: u64,
}

impl Bounds {
    fn of(record: Option<&Record>) -> Result<Self, StateError> {
        Self::decode(record.map_or(&[][..], |record| &record.value)).map_err(|_| damaged())
    }
}

/// Stores a command's event, and discards the oldest ones above the limits.
pub(crate) fn append(changes: &mut Changes<'_>, event: &[u8]) -> Result<(), StateError> {
    let mut bounds = Bounds::of(changes.get(&key::history())?)?;
    // A copy, so that the record does not keep the whole entry in memory.
    changes.put(&key::event(bounds.end), Bytes::copy_from_slice(event))?;
    bounds.end += 1;
    bounds.bytes += event.len() as u64;
    while bounds.end - bounds.first > EVENTS_MAX || bounds.bytes > BYTES_MAX {
        let key = key::event(bounds.first);
        let oldest = changes.get(&key)?.ok_or_else(damaged)?;
        bounds.first += 1;
        bounds.bytes -= oldest.value.len() as u64;
        bounds.discarded = oldest.revision;
        changes.delete(&key)?;
    }
    changes.put(&key::history(), bounds.encode_to_vec().into()).map(drop)
}

impl View {
    /// The events after a revision, oldest first, until they reach `bytes_max`, and the revision up
    /// to which they are complete. `None` if some were discarded, or if `after` is in the future or
    /// precedes the last restore or quorum recovery.
    ///
    /// # Errors
    /// As [`View::get`].
    pub fn events(
        &self,
        after: u64,
        bytes_max: usize,
    ) -> Result<Option<(Vec<Row>, u64)>, StateError> {
        let bounds = Bounds::of(self.record(&key::history())?.as_ref())?;
        let epoch_start = self.record(&key::epoch())?.map_or(0, |record| record.revision);
        if !(bounds.discarded.max(epoch_start)..=self.revision()).contains(&after) {
            return Ok(None);
        }
        let event = |sequence| self.record(&key::event(sequence))?.ok_or_else(damaged);
        // A revision has at most one event, which narrows the search for a reader near the end.
        let mut low = bounds.first.max(bounds.end.saturating_sub(self.revision() - after));
        let mut high = bounds.end;
        while low < high {
            let middle = low.midpoint(high);
            if event(middle)?.revision <= after {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        let (mut rows, mut bytes) = (Vec::new(), 0);
        for sequence in low..bounds.end {
            let Record { revision, value } = event(sequence)?;
            bytes += value.len();
            rows.push(Row { revision, value });
            if bytes >= bytes_max {
                return Ok(Some((rows, revision)));
            }
        }
        Ok(Some((rows, self.revision())))
    }
}

fn damaged() -> StateError {
    StateError::Damaged("the change history is malformed".into())
}

// Both limits are part of the state machine: replicas with different values would diverge.
const EVENTS_MAX: u64 = 32_768;
const BYTES_MAX: u64 = 8 << 20;
