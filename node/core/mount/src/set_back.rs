//! The correction of stored times after an operator has set the cluster time back.

use prost::Message;

/// One backward step of the cluster time. Tags are never reused.
///
/// What was written under the wrong time is recognized by its date, which now lies in the future.
/// A corrected record has no such date, so correcting it again changes nothing.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct SetBack {
    /// The time after the step.
    #[prost(uint64, tag = "1")]
    pub to_ms: u64,
    /// The length of the step.
    #[prost(uint64, tag = "2")]
    pub by_ms: u64,
    /// No event that stays uncorrected is later than this. Corrected ones are not moved before it,
    /// which keeps the order of all events.
    #[prost(uint64, tag = "3")]
    pub floor_ms: u64,
    /// When the wrong time began, by its own count; 0 if that is not known.
    #[prost(uint64, tag = "4")]
    pub jumped_ms: u64,
    /// What had expired by this time, before the step, may have been erased.
    #[prost(uint64, tag = "5")]
    pub erased_ms: u64,
}

impl SetBack {
    /// Whether the wrong clock dated this past event.
    pub fn is_wrong(self, event_ms: u64) -> bool {
        event_ms > self.to_ms
    }

    /// The right time of a past event.
    pub fn event(self, event_ms: u64) -> u64 {
        match self.is_wrong(event_ms) {
            true => event_ms.saturating_sub(self.by_ms).max(self.floor_ms).min(self.to_ms),
            false => event_ms,
        }
    }

    /// The right time of a deadline that was set under the wrong time. 0 means "never" and stays 0.
    pub fn deadline(self, deadline_ms: u64) -> u64 {
        deadline_ms.saturating_sub(self.by_ms).max(deadline_ms.min(1))
    }
}
