//! Clusters that manage themselves: first start, autopilot, read replicas and scheduled backups.

#![expect(clippy::unwrap_used, reason = "test helpers fail by panicking")]

mod autopilot;
mod backups;
mod deployment;
mod first_start;
mod readiness;
mod restores;
mod revocations;
