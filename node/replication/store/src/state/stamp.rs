//! The timestamps of commands, which only ever rise although the cluster time can be set back.
//!
//! ```text
//! stamp = era × 2^48 + cluster time in Unix milliseconds
//! ```
//!
//! Setting the time back starts a new *era*. Its stamps exceed those of all earlier eras, so replicas
//! and leaders keep taking the maximum, and no delayed command or message brings the old time back.
//! Eras stay below the barrier: views, read points and backups have the plain time.

use super::{Export, State};

/// The latest time that a stamp can hold, in the year 10889.
pub const STAMP_MS_MAX: u64 = (1 << 48) - 1;

/// The cluster time of a stamp.
pub fn time_of(stamp: u64) -> u64 {
    stamp & STAMP_MS_MAX
}

/// The stamp for `time_ms` in the era of `stamp`.
pub fn in_same_era(stamp: u64, time_ms: u64) -> u64 {
    (stamp & !STAMP_MS_MAX) | time_ms.min(STAMP_MS_MAX)
}

/// The stamp for `time_ms` in the era after that of `stamp`.
pub fn in_next_era(stamp: u64, time_ms: u64) -> u64 {
    in_same_era(stamp, time_ms).saturating_add(STAMP_MS_MAX + 1)
}

/// The highest stamp that the state has applied.
pub fn newest(state: &State) -> u64 {
    state.shared.read().position.stamped_ms
}

/// Removes the era from an export's header. A restore keeps the cluster's own time.
pub fn without_era(mut export: Export) -> Export {
    export.header.stamped_ms = time_of(export.header.stamped_ms);
    export
}
