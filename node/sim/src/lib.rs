//! A whole cluster in one thread under one seed.
//!
//! Owns the simulated world (time, chance, disks, network, processes that die), the faults, the
//! workload, and the invariants that are checked after each step. What runs in it is the real
//! thing: consensus, log, state, barrier and core; only the log's thread and the sockets are
//! replaced. Its invariant: the same seed is the same run, event for event, so that a failure is
//! replayed by its number. Production code must never import it.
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
mod trace;

pub use campaign::{Campaign, Report};
pub use coverage::Coverage;
pub use invariants::Violation;
pub use run::{Outcome, Run};

/// A bug injected on purpose, to check that the simulator finds it.
///
/// It counts as found when an invariant is violated, or when a safeguard detects it first: a node
/// whose disk had no other fault refuses to open it, or is excluded by its peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Plant {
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

impl Plant {
    /// Its name on the command line.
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
