//! A rotated password that is taken over from another server.

use zeroize::ZeroizeOnDrop;

/// An account's password and the state of its rotation. Times are Unix milliseconds.
#[derive(Clone, Default, ZeroizeOnDrop)]
#[non_exhaustive]
pub struct ImportedPassword {
    /// The password that clients get.
    pub current: String,
    /// The password before it, if known.
    pub previous: String,
    /// The password of an unfinished rotation, which the account may already have; or empty.
    pub pending: String,
    /// The time of the last rotation; 0 if there was none.
    pub rotated_ms: u64,
    /// The time of the next rotation; 0 if it follows from the schedule.
    pub due_ms: u64,
}
