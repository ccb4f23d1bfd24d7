//! Where a cluster's members are, and which of them should vote and lead.
//!
//! Each node has [`Labels`]. The leader keeps them in a replicated [`Record`], with the operator's
//! intent. From that record and the members' health, [`Cluster::next_step`] derives one change at a
//! time. It keeps no progress of its own, so a new leader continues where the last one stopped.
//!
//! This crate only decides. It has no I/O or clock, and does not know Raft.

mod labels;
mod missing_plugins;
mod record;

mod cluster;
mod switchover;
mod zones;

mod commit_history;

#[cfg(test)]
mod tests;

pub use cluster::{Cluster, Health, Member, Step, UnknownRegion};
pub use commit_history::CommitHistory;
pub use labels::Labels;
pub use missing_plugins::MissingPlugins;
pub use record::{Record, Switchover};
pub use switchover::SwitchError;
