//! Scripted fault scenarios. Each starts its own cluster and checks its own invariants.

mod backup;
mod bad_input;
mod canary;
mod ceremonies;
mod clocks;
mod damage;
pub(crate) mod disk_full;
mod engine_load;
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

/// The size of a run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Effort {
    /// A factor for counts and durations.
    pub(crate) scale: u32,
    /// Use the counts of `all` instead of those of `ci`.
    pub(crate) full: bool,
    /// Use the smallest counts that exercise each fault.
    pub(crate) short: bool,
    /// The seed of all random choices.
    pub(crate) seed: u64,
}

impl Effort {
    /// Selects a count by the size of the run, and scales it.
    pub(crate) fn count(self, ci: u64, full: u64) -> u64 {
        u64::from(self.scale) * if self.full { full } else { ci }
    }

    /// Like [`count`](Self::count), with a separate count for a short run.
    pub(crate) fn count_or(self, short: u64, ci: u64, full: u64) -> u64 {
        self.count(if self.short { short } else { ci }, full)
    }
}

/// A scenario. Its module describes it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Workload {
    KillLeader,
    KillAll,
    Increments,
    Canary,
    BadInput,
    SealedNode,
    Ceremonies,
    Membership,
    Lifecycle,
    Failover,
    MembershipUnderLoad,
    Damage,
    Rollback,
    DiskFull,
    SlowDisk,
    Scrub,
    Recover,
    Backup,
    Security,
    /// These need a release build, so they are not in [`Self::ALL`].
    AtScale(AtScale),
    SecurityCrashes,
    Revocation,
    SingleUse,
    Clocks,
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
        Self::MembershipUnderLoad,
        Self::Damage,
        Self::Rollback,
        Self::DiskFull,
        Self::SlowDisk,
        Self::Scrub,
        Self::Recover,
        Self::Backup,
        Self::Security,
        Self::SecurityCrashes,
        Self::Revocation,
        Self::SingleUse,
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
            Self::MembershipUnderLoad => "membership-under-load",
            Self::Damage => "damage",
            Self::Rollback => "rollback",
            Self::DiskFull => "disk-full",
            Self::SlowDisk => "slow-disk",
            Self::Scrub => "scrub",
            Self::Recover => "recover",
            Self::Backup => "backup",
            Self::Security => "security",
            Self::AtScale(scenario) => scenario.name(),
            Self::SecurityCrashes => "security-crashes",
            Self::Revocation => "revocation",
            Self::SingleUse => "single-use",
            Self::Clocks => "clocks",
            Self::Rotation => "rotation",
        }
    }

    /// Another name that the command line accepts.
    pub(crate) fn alias(self) -> Option<&'static str> {
        match self {
            Self::MembershipUnderLoad => Some("membership-under-fire"),
            Self::Security => Some("rows"),
            Self::AtScale(scenario) => Some(scenario.alias()),
            Self::SecurityCrashes => Some("crash-rows"),
            Self::SingleUse => Some("once"),
            _ => None,
        }
    }

    /// Whether it has wall-clock thresholds or needs a race to occur, and so needs an idle machine.
    pub(crate) fn has_thresholds(self) -> bool {
        matches!(
            self,
            Self::KillLeader
                | Self::BadInput
                | Self::Membership
                | Self::Lifecycle
                | Self::Failover
                | Self::MembershipUnderLoad
                | Self::DiskFull
                | Self::SlowDisk
                | Self::Security
                | Self::Revocation
                | Self::SingleUse
                | Self::Clocks
                | Self::Rotation
        )
    }

    /// Whether `short` runs it. The others repeat faults that `short` covers, or are security
    /// checks.
    pub(crate) fn is_short(self) -> bool {
        !matches!(
            self,
            Self::Failover
                | Self::MembershipUnderLoad
                | Self::SingleUse
                | Self::Rotation
                | Self::Security
                | Self::AtScale(_)
                | Self::SecurityCrashes
        )
    }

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
            Self::MembershipUnderLoad => membership_under_load::run(effort).await,
            Self::Damage => damage::run(effort).await,
            Self::Rollback => rollback::run(effort).await,
            Self::DiskFull => disk_full::run(effort).await,
            Self::SlowDisk => slow_disk::run(effort).await,
            Self::Scrub => scrub::run(effort).await,
            Self::Recover => recover::run(effort).await,
            Self::Backup => backup::run(effort).await,
            Self::Security => security::run(effort).await.map(Report::from),
            Self::AtScale(scenario) => {
                security::run_at_scale(scenario, effort).await.map(Report::from)
            }
            Self::SecurityCrashes => security_crashes::run().await.map(Report::from),
            Self::Revocation => revocation::run(effort).await,
            Self::SingleUse => single_use::run(effort).await,
            Self::Clocks => clocks::run(effort).await,
            Self::Rotation => rotation::run(effort).await,
        }
    }
}
