//! Counters of the faults and operations in a run. A campaign proves nothing about an event whose
//! counter stays at zero.

use std::fmt;

use crate::world::CrashPoint;

macro_rules! coverage {
    ($($(#[doc = $doc:literal])+ $field:ident: $name:literal,)+) => {
        /// Counts of one run, or of a campaign.
        #[derive(Debug, Clone, Default, PartialEq, Eq)]
        pub struct Coverage {
            $($(#[doc = $doc])+ pub $field: u64,)+
        }

        impl Coverage {
            /// Adds the counts of another run.
            pub fn add(&mut self, other: &Self) {
                $(self.$field += other.$field;)+
            }

            /// The names of the counters that are zero.
            pub fn missing(&self) -> Vec<&'static str> {
                [$((self.$field, $name),)+]
                    .into_iter()
                    .filter_map(|(count, name)| (count == 0).then_some(name))
                    .collect()
            }
        }

        impl fmt::Display for Coverage {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let counts = [$(format!("{} {}", self.$field, $name),)+];
                f.write_str(&counts.join(", "))
            }
        }
    };
}

coverage! {
    /// Terms in which a leader was observed.
    elections: "elections",
    /// Process crashes.
    crashes: "crashes",
    /// Power cuts, counted per machine.
    power_cuts: "power cuts",
    /// Cluster-wide power cuts whose armed crash point was not reached.
    cuts_anywhere: "cuts of all power at any moment",
    /// Cluster-wide power cuts during a log append.
    cuts_append: "at an append",
    /// Cluster-wide power cuts while a vote was saved.
    cuts_vote: "at a vote",
    /// Cluster-wide power cuts while the log's tail was truncated.
    cuts_truncate: "at a truncation",
    /// Cluster-wide power cuts while the log's head was purged.
    cuts_purge: "at a purge",
    /// Cluster-wide power cuts during a segment roll.
    cuts_segment: "at a segment's roll",
    /// Cluster-wide power cuts while a snapshot was written.
    cuts_snapshot_write: "at a snapshot's write",
    /// Cluster-wide power cuts while a snapshot was renamed or deleted.
    cuts_snapshot_rename: "at a snapshot's rename",
    /// Cluster-wide power cuts during a flush of the state engine.
    cuts_engine: "at an engine's flush",
    /// Cluster-wide power cuts during a write of the identity or peer progress files.
    cuts_small_file: "at a small file's write",
    /// Cluster-wide power cuts while a node opened its files.
    cuts_start: "at a start",
    /// Network partitions of any shape.
    partitions: "partitions",
    /// Messages lost.
    messages_lost: "messages lost",
    /// Messages delivered twice.
    messages_doubled: "messages duplicated",
    /// Periods of high network latency.
    slow_links: "slow links",
    /// Wall clock jumps.
    clock_jumps: "clock jumps",
    /// Nodes sealed on purpose.
    seals: "seals",
    /// Nodes unsealed.
    unseals: "unseals",
    /// Times at which all nodes were sealed.
    seals_of_all: "seals of all",
    /// Terms led by a sealed node.
    caretakers: "caretaker elections",
    /// Requested leadership transfers.
    transfers: "transfers",
    /// Requested snapshots.
    snapshots: "snapshots requested",
    /// Log purges behind a snapshot.
    purges: "purges",
    /// Snapshots that a follower received and installed.
    snapshots_installed: "snapshots installed",
    /// Snapshots that a starting node fetched to replace its damaged ones.
    snapshots_fetched: "snapshots fetched",
    /// State machines that failed to open and were rebuilt.
    rebuilds: "states rebuilt",
    /// State hashes that the nodes exchanged to compare replicas.
    hash_comparisons: "hash comparisons",
    /// Start-up handshakes that a peer served.
    greetings: "greetings",
    /// Times that a node's free space fell below the reserve.
    full_disks: "full disks",
    /// Disks that became slow.
    slow_disks: "slow disks",
    /// Disks that hung for a while.
    hung_disks: "hung disks",
    /// Sync failures that stopped a process.
    failed_syncs: "failed syncs",
    /// Files corrupted while their node was down.
    damages: "damages",
    /// Disks rolled back to an earlier copy.
    rollbacks: "rollbacks",
    /// Nodes that failed to open a deliberately corrupted disk.
    refused_disks: "refused disks",
    /// Nodes whose peers detected a disk rollback.
    told_rolled_back: "rollback notices",
    /// Nodes that learned from their peers that they were fenced.
    told_fenced: "removal notices",
    /// Disks replaced with empty ones.
    wipes: "wipes",
    /// Nodes admitted.
    joins: "joins",
    /// Times that three nodes joined concurrently.
    joins_at_once: "three joins at once",
    /// Members removed.
    removals: "removals",
    /// Voters demoted to learners.
    demotions: "demotions",
    /// Learners promoted to voters.
    promotions: "promotions",
    /// Recoveries of a lost quorum from one survivor.
    recoveries: "recoveries of a lost quorum",
    /// Restores that took effect.
    restores: "restores",
    /// Restores that did not take effect.
    restores_broken: "restores aborted",
    /// Removed nodes that were started again.
    returns: "returns of removed nodes",
    /// Acknowledged writes and deletes.
    writes: "acknowledged writes",
    /// Completed reads and lists.
    reads: "reads",
    /// Namespace life cycles in which every step was acknowledged.
    tenants: "namespaces created and deleted",
    /// Leases issued.
    leases: "leases",
    /// Leases observed to have expired.
    leases_ended: "leases expired",
    /// Successful unwraps of a wrapped response.
    unwraps: "responses unwrapped",
    /// Writes with an unknown outcome.
    unknown: "unknown outcomes",
    /// Writes retried with the same request number.
    retries: "retries",
    /// Writes rejected by check-and-set.
    mismatches: "check-and-set mismatches",
}

impl Coverage {
    /// Counts a cluster-wide power cut. `None` means that it hit no crash point.
    pub(crate) fn count_cut(&mut self, point: Option<CrashPoint>) {
        let count = match point {
            None => &mut self.cuts_anywhere,
            Some(CrashPoint::Append) => &mut self.cuts_append,
            Some(CrashPoint::Vote) => &mut self.cuts_vote,
            Some(CrashPoint::Truncate) => &mut self.cuts_truncate,
            Some(CrashPoint::Purge) => &mut self.cuts_purge,
            Some(CrashPoint::SegmentRoll) => &mut self.cuts_segment,
            Some(CrashPoint::SnapshotWrite) => &mut self.cuts_snapshot_write,
            Some(CrashPoint::SnapshotRename) => &mut self.cuts_snapshot_rename,
            Some(CrashPoint::EngineFlush) => &mut self.cuts_engine,
            Some(CrashPoint::SmallFile) => &mut self.cuts_small_file,
            Some(CrashPoint::Start) => &mut self.cuts_start,
        };
        *count += 1;
    }

    /// The total of cluster-wide power cuts.
    #[must_use]
    pub fn cuts(&self) -> u64 {
        let chosen = self.cuts_append + self.cuts_vote + self.cuts_truncate + self.cuts_purge;
        let files = self.cuts_segment + self.cuts_snapshot_write + self.cuts_snapshot_rename;
        let others = self.cuts_engine + self.cuts_small_file + self.cuts_start;
        self.cuts_anywhere + chosen + files + others
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zero_counters_are_reported_as_missing() {
        let mut total = Coverage { crashes: 1, ..Coverage::default() };
        total.add(&Coverage { crashes: 2, writes: 5, ..Coverage::default() });
        assert_eq!((total.crashes, total.writes), (3, 5));
        assert!(!total.missing().contains(&"crashes"));
        assert!(total.missing().contains(&"power cuts"));
        assert!(total.to_string().contains("3 crashes, 0 power cuts"));
    }
}
