//! Deterministic simulation of a whole cluster in one thread.
//!
//! This crate owns the simulated environment (time, randomness, disks, network and processes), the
//! fault injectors, the workload, and the invariants that are checked after each step. Consensus,
//! log, state machine, barrier and core are the production code. Only their threads and I/O are
//! replaced.
//!
//! Invariant: a seed determines every event of a run, so the seed is enough to replay a failure.
//! Production code must never import this crate.
//!
//! Suggested reading order: [`Run`], `cluster`, `node`, `world`, `faults`, `workload`,
//! `invariants`.

mod run;

mod cluster;
mod node;
mod operator;
mod request;

mod world;

mod faults;
mod workload;

mod invariants;

mod campaign;
mod coverage;
mod deprecated;
mod trace;

pub use campaign::{Campaign, Report};
pub use coverage::Coverage;
#[doc(hidden)]
pub use deprecated::*;
pub use invariants::Violation;
pub use run::{Outcome, Run};

/// A bug injected on purpose, to check that the simulator finds it.
///
/// It counts as found when an invariant is violated or when a safeguard detects it first. The
/// safeguards are a node failing to open a disk that had no other fault, and its peers excluding
/// it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum InjectedBug {
    /// Writes are acknowledged before they are durable: the disk's syncs do nothing.
    SkippedFsync,
    /// The log is not synced when a write contains a vote.
    SkippedVoteFsync,
    /// Snapshots are not synced.
    SkippedSnapshotFsync,
    /// Directories are not synced.
    SkippedDirectoryFsync,
    /// A vote is granted before it is saved, and the process exits in between.
    ForgottenVote,
    /// Replicas use their own clock when applying an entry.
    ClockInApply,
    /// A command's conditions are not checked.
    UncheckedCondition,
    /// A node with an empty disk rejoins under its old id, unchecked.
    ReusedId,
    /// A follower serves reads from its local state, without a read barrier.
    StaleFollowerRead,
}

impl InjectedBug {
    /// The bug's name on the command line.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::SkippedFsync => "skipped-fsync",
            Self::SkippedVoteFsync => "skipped-vote-fsync",
            Self::SkippedSnapshotFsync => "skipped-snapshot-fsync",
            Self::SkippedDirectoryFsync => "skipped-directory-fsync",
            Self::ForgottenVote => "forgotten-vote",
            Self::ClockInApply => "clock-in-apply",
            Self::UncheckedCondition => "unchecked-condition",
            Self::ReusedId => "reused-id",
            Self::StaleFollowerRead => "stale-follower-read",
        }
    }
}
