//! Secrets sync: copies secrets to the stores of other platforms, and keeps the copies current.
//!
//! Requests only store what is wanted. On the leader, the [`Reconciler`] runs one *lane* for each
//! destination and region. A lane compares three things, and events only tell it where to look first:
//!
//! ```text
//! inventory (what the sources yield) ── items (what was sent) ── the platform (what is there)
//! ```
//!
//! - A write is recorded before it is sent, so a new leader knows every name that may have changed.
//! - A name is written or deleted only if this destination owns it.
//! - With safeguards, a value is sent only while those who set up its sync may have it; see `owners.rs`.
//! - Nothing is deleted because its source cannot be read.
//! - A request states the copies that it deletes, and a burst of deletions can wait for a release.
//! - After a restore or promotion, no old value replaces a newer copy until a user allows it.
//! - A lane keeps no value between two batches, and commits nothing while nothing changes.
//!
//! The crate knows no platform's API; `conclave-destinations` has those.

// The API, and the list of problems.
mod copy_counts;
mod detached;
mod forecast;
mod problems;
mod protected;
mod released;
mod review;
mod routes;
mod unguarded;

// The leader's work.
mod carry;
mod lane;
mod notifications;
mod profiles;
mod reconciler;

// What a destination should have.
mod attributes;
mod bursts;
mod decision;
mod dependents;
mod holds;
mod inheritance;
mod inventory;
mod limits;
mod memory;
mod naming;
mod owners;
mod pacing;
mod reader;
mod references;
mod referrers;
mod region;
mod rights;
mod scan;
mod setup;
mod values;

#[doc(hidden)]
pub mod internal;

pub use reconciler::Reconciler;
pub use routes::routes;
