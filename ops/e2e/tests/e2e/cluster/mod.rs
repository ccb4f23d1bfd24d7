//! Clusters that manage themselves: first start, autopilot, read replicas and scheduled backups.

mod autopilot;
mod backups;
mod clock;
pub(crate) mod deployment;
mod first_start;
mod init_guards;
mod readiness;
mod replaced_state;
mod restores;
mod revocations;
mod watchdog;
