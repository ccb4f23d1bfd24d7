//! What is done to a cluster, and what must hold afterwards.

mod backup;
mod bad_input;
mod canary;
mod ceremonies;
mod clocks;
mod damage;
pub(crate) mod disk_full;
mod failover;
mod increments;
mod kill;
mod lifecycle;
mod membership;
mod membership_under_load;
mod model;
mod recover;
mod revocation;
mod rollback;
pub(crate) mod rolling_upgrade;
mod rotation;
mod scrub;
mod sealed_node;
mod security;
mod security_crashes;
mod shares;
mod single_use;
mod slow_disk;
mod writers;

use crate::report::Report;
use crate::security::AtScale;

/// How much is done.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Effort {
    /// Lengthens what is counted or timed.
    pub(crate) scale: u32,
    /// Not only what every change must pass.
    pub(crate) full: bool,
    /// The least that exercises each fault.
    pub(crate) short: bool,
    /// Of all choices.
    pub(crate) seed: u64,
}

impl Effort {
    /// How often something is done, for every change and in full.
    pub(crate) fn count(self, ci: u64, full: u64) -> u64 {
        u64::from(self.scale) * if self.full { full } else { ci }
    }

    /// The same, with a count of its own for a short run.
    pub(crate) fn count_or(self, short: u64, ci: u64, full: u64) -> u64 {
        self.count(if self.short { short } else { ci }, full)
    }
}

/// A workload.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Workload {
    /// `kill -9` of the leader while 16 clients write.
    KillLeader,
    /// `kill -9` of all nodes at once, with the static seal.
    KillAll,
    /// Lost answers and leader kills must not change a count.
    Increments,
    /// No secret in any file, log, metric or peer frame.
    Canary,
    /// Everything malformed gets its 4xx in time.
    BadInput,
    /// A sealed node replicates, stays sealed over a restart, and serves once unsealed.
    SealedNode,
    /// Root token and new shares by shares, over all nodes.
    Ceremonies,
    /// Nodes leave and join.
    Membership,
    /// Starting, reloading and stopping.
    Lifecycle,
    /// How long writes stop when the leader dies.
    Failover,
    /// Membership changes while clients write and nodes die.
    MembershipUnderFire,
    /// Bytes, pages and files of one node go bad.
    Damage,
    /// A node's whole directory goes back in time.
    Rollback,
    /// No space on one node, on the leader, on all.
    DiskFull,
    /// Syncs that are slow, hang or fail.
    SlowDisk,
    /// Damage under a running node.
    Scrub,
    /// The quorum is lost for good.
    Recover,
    /// Saving, tampering, restoring.
    Backup,
    /// Each known failure of others, at every kind of node.
    Rows,
    /// One of them at its whole scale. It needs a release build, so it is not among [`Self::ALL`].
    Row(AtScale),
    /// The leader dies amid the deletion of a namespace; all nodes start anew under a second factor.
    CrashRows,
    /// What was revoked stays so, at every node.
    Revocation,
    /// What is for one use is used once, whoever leads.
    Once,
    /// Clocks that jump lengthen and shorten nothing.
    Clocks,
    /// All keys are replaced under load, and the leader dies amid each.
    Rotation,
}

impl Workload {
    pub(crate) const ALL: [Self; 24] = [
        Self::KillLeader,
        Self::KillAll,
        Self::Increments,
        Self::Canary,
        Self::BadInput,
        Self::SealedNode,
        Self::Ceremonies,
        Self::Membership,
        Self::Lifecycle,
        Self::Failover,
        Self::MembershipUnderFire,
        Self::Damage,
        Self::Rollback,
        Self::DiskFull,
        Self::SlowDisk,
        Self::Scrub,
        Self::Recover,
        Self::Backup,
        Self::Rows,
        Self::CrashRows,
        Self::Revocation,
        Self::Once,
        Self::Clocks,
        Self::Rotation,
    ];

    /// Its name on the command line.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::KillLeader => "kill-leader",
            Self::KillAll => "kill-all",
            Self::Increments => "increments",
            Self::Canary => "canary",
            Self::BadInput => "bad-input",
            Self::SealedNode => "sealed-node",
            Self::Ceremonies => "ceremonies",
            Self::Membership => "membership",
            Self::Lifecycle => "lifecycle",
            Self::Failover => "failover",
            Self::MembershipUnderFire => "membership-under-fire",
            Self::Damage => "damage",
            Self::Rollback => "rollback",
            Self::DiskFull => "disk-full",
            Self::SlowDisk => "slow-disk",
            Self::Scrub => "scrub",
            Self::Recover => "recover",
            Self::Backup => "backup",
            Self::Rows => "rows",
            Self::Row(row) => row.name(),
            Self::CrashRows => "crash-rows",
            Self::Revocation => "revocation",
            Self::Once => "once",
            Self::Clocks => "clocks",
            Self::Rotation => "rotation",
        }
    }

    /// Whether it holds nodes to seconds, and needs the machine for itself.
    pub(crate) fn judges_times(self) -> bool {
        matches!(
            self,
            Self::KillLeader
                | Self::Membership
                | Self::Lifecycle
                | Self::Failover
                | Self::MembershipUnderFire
                | Self::DiskFull
                | Self::SlowDisk
                | Self::Clocks
                | Self::Rotation
        )
    }

    /// Whether `short` runs it. The others repeat a fault that it has, or check requests at length.
    pub(crate) fn is_short(self) -> bool {
        !matches!(
            self,
            Self::Failover
                | Self::MembershipUnderFire
                | Self::Once
                | Self::Rotation
                | Self::Rows
                | Self::Row(_)
                | Self::CrashRows
        )
    }

    /// Runs it on a fresh cluster; answers with its figures.
    pub(crate) async fn run(self, effort: Effort) -> anyhow::Result<Report> {
        let scale = effort.scale;
        match self {
            Self::KillLeader => kill::leader(scale).await.map(Report::from),
            Self::KillAll => kill::all(scale).await.map(Report::from),
            Self::Increments => increments::run(effort).await.map(Report::from),
            Self::Canary => canary::run().await.map(Report::from),
            Self::BadInput => bad_input::run().await.map(Report::from),
            Self::SealedNode => sealed_node::run().await.map(Report::from),
            Self::Ceremonies => ceremonies::run().await.map(Report::from),
            Self::Membership => membership::run().await.map(Report::from),
            Self::Lifecycle => lifecycle::run().await.map(Report::from),
            Self::Failover => failover::run(effort).await,
            Self::MembershipUnderFire => membership_under_load::run(effort).await,
            Self::Damage => damage::run(effort).await,
            Self::Rollback => rollback::run(effort).await,
            Self::DiskFull => disk_full::run(effort).await,
            Self::SlowDisk => slow_disk::run(effort).await,
            Self::Scrub => scrub::run(effort).await,
            Self::Recover => recover::run(effort).await,
            Self::Backup => backup::run(effort).await,
            Self::Rows => security::run(effort).await.map(Report::from),
            Self::Row(row) => security::run_at_scale(row, effort).await.map(Report::from),
            Self::CrashRows => security_crashes::run().await.map(Report::from),
            Self::Revocation => revocation::run(effort).await,
            Self::Once => single_use::run(effort).await,
            Self::Clocks => clocks::run(effort).await,
            Self::Rotation => rotation::run(effort).await,
        }
    }
}
