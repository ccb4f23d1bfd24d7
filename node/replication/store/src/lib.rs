//! A node's persistent storage: everything in its data directory.
//!
//! | Module | Stores | Path | If it is corrupt |
//! |---|---|---|---|
//! | [`log`] | Raft entries and the vote | `log/` | The log does not open. |
//! | [`state`] | The state machine | `state/` | It is rebuilt from a snapshot and the log. |
//! | [`snapshot`] | The newest snapshots | `snapshots/` | An older one, or a peer's, is used. |
//! | [`identity`] | Node ID, boot counter, flags | `node/` | Start-up fails, or a flag counts as set. |
//! | [`high_water`] | Peers' durable progress | `node/seen` | It is learned again. |
//!
//! Start with [`log`], which explains what makes a write durable. [`disk`] is the file system
//! interface, with an in-memory implementation that simulates power cuts. [`directory`] locks the
//! data directory against a second process, and [`space`] budgets its disk.
//!
//! Invariant: after any crash or power cut, data that was acknowledged as durable either reads back
//! unchanged or is reported as corrupt. The one exception is a rollback to a valid earlier state,
//! such as an old copy of the directory. Only peers can detect that, from the progress that they
//! recorded for this node.
//!
//! This crate sees only ciphertext. It knows no encryption key, no consensus library and no
//! network.

mod deprecated;
pub mod directory;
pub mod disk;
pub mod high_water;
pub mod identity;
#[doc(hidden)]
pub mod internal;
pub mod log;
pub mod snapshot;
pub mod space;
pub mod state;

pub use conclave_proto::v1;
#[doc(hidden)]
pub use deprecated::seen;

#[cfg(test)]
mod golden;
#[cfg(test)]
mod lcg;
