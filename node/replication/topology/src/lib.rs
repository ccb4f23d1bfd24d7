//! Where a cluster's members are, and which of them should vote and lead.
//!
//! Each node has [`Labels`]. The leader keeps them in a replicated [`Record`], with the operator's
//! intent. From that record and the members' health, [`Cluster::next_step`] derives one change at a
//! time. It keeps no progress of its own, so a new leader continues where the last one stopped.
//!
//! This crate only decides. It has no I/O or clock, and does not know Raft.

mod health_report;
mod labels;
mod missing_plugins;
mod record;

mod cluster;
mod diagnosis;
mod mesh;
mod reachability;
mod switchover;
mod zones;

mod commit_history;
mod hand_back;

#[cfg(test)]
mod tests;

pub use cluster::{Cluster, Health, Member, Step, UnknownRegion};
pub use commit_history::CommitHistory;
pub use diagnosis::{Diagnosis, Observation};
pub use hand_back::HandBack;
pub use health_report::{Cause, HealthReport, Problem};
pub use labels::Labels;
pub use mesh::Mesh;
pub use missing_plugins::MissingPlugins;
pub use reachability::Reachability;
pub use record::{Record, Switchover};
pub use switchover::SwitchError;
