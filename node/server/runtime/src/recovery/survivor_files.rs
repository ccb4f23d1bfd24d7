//! Quorum recovery on disk: reads the log, state and snapshots of the stopped *survivor*, and
//! appends the entries that make it the only member. They start a new *epoch*, a counter that rises
//! with each recovery or restore.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::mpsc;

use anyhow::Context;
use conclave_core::Pause;
use conclave_promotion::internal as promotion;
use conclave_promotion::{Lineage, SplitMonitor, Successor, last_id, read_position};
use conclave_proto::v1;
use conclave_store::disk::Disk;
use conclave_store::identity::{Identity, IdentityStore};
use conclave_store::log::{Done, Log, LogWriter};
use conclave_store::snapshot::{Newest, SnapshotStore};
use conclave_store::state::State;

use super::rehearsal::rehearsal_mark;
use crate::ledger::view_of;

/// A summary of a survivor's data.
#[derive(Debug, Clone, Default)]
pub struct Found {
    /// The node's Raft ID.
    pub node_id: u64,
    /// The node's name.
    pub name: String,
    /// The cluster ID, in hex.
    pub cluster_id: String,
    /// The epoch after the last entry.
    pub epoch: u64,
    /// The node's latest vote.
    pub vote: Option<v1::Vote>,
    /// The last entry. It is the end of the log, unless the state or a snapshot is ahead.
    pub last: Option<v1::LogId>,
    /// The last entry applied to the state machine.
    pub applied: Option<v1::LogId>,
    /// The last entry in the newest snapshot.
    pub snapshot: Option<v1::LogId>,
    /// The newest membership, committed or not.
    pub members: Vec<v1::Member>,
    /// The IDs of the voting members.
    pub voters: Vec<u64>,
    /// The reason for the node's quarantine, if it is quarantined.
    pub out: Option<String>,
}

/// The result of a recovery.
#[derive(Debug, Clone, Copy)]
pub struct Recovery {
    /// The new epoch.
    pub epoch: u64,
    /// The entry that starts the epoch.
    pub log_id: v1::LogId,
}

/// The open files of a stopped node.
pub struct SurvivorFiles {
    disk: Arc<dyn Disk>,
    identities: IdentityStore,
    identity: Identity,
    log: Log,
    writer: LogWriter,
    snapshots: SnapshotStore,
    state: State,
    position: v1::ReplicaPosition,
    found: Found,
    /// The command that marks the recovered node as a rehearsal, if it is one.
    mark: Option<v1::Command>,
}

impl SurvivorFiles {
    /// Reads the node's data. `open` opens the log and the state, and is called only for a member.
    ///
    /// # Errors
    /// The node belongs to no cluster, or data that the recovery needs is damaged.
    pub fn read(
        disk: Arc<dyn Disk>,
        open: impl FnOnce() -> anyhow::Result<(Log, LogWriter, State)>,
    ) -> anyhow::Result<Self> {
        let identities =
            IdentityStore::open(disk.clone()).context("reading the node's identity")?;
        let identity = identities.load().context(
            "this node belongs to no cluster, so there is nothing to recover; start it, and initialize or join it",
        )?;
        let (log, writer, state) = open()?;
        let snapshots =
            SnapshotStore::open(disk.clone()).context("the snapshots cannot be opened")?;
        let newest = match snapshots.newest().context("the snapshots cannot be read")? {
            Newest::Snapshot(reader) => Some(reader.header().clone()),
            Newest::None => None,
            Newest::Damaged(files) => anyhow::bail!(
                "the snapshots are damaged ({}): recover another survivor",
                files.join(", ")
            ),
        };
        let snapshot = newest.as_ref().and_then(|header| header.last_log_id);
        let position = read_position(&log, &state, newest)
            .map_err(|error| anyhow::anyhow!("{error}: recover another survivor"))?;
        let mut found = Found { snapshot, ..summarize(&log, &state, &position) };
        found.node_id = identity.node_id;
        found.name = identity.node_name.clone();
        found.cluster_id = hex::encode(&identity.cluster_id);
        found.out = identities.quarantine().map(|(_, text)| text);
        Ok(Self {
            disk,
            identities,
            identity,
            log,
            writer,
            snapshots,
            state,
            position,
            found,
            mark: None,
        })
    }

    /// A summary of the node's data.
    #[must_use]
    pub fn found(&self) -> &Found {
        &self.found
    }

    /// Identifies the history that the node's data belongs to.
    pub(crate) fn lineage(&self) -> anyhow::Result<Lineage> {
        let ids = [self.found.last, self.identity.recovery];
        Ok(Lineage::new(self.found.node_id, ids, self.identities.promotions()?))
    }

    /// Makes [`Self::take_over`] mark the node as a rehearsal.
    pub(super) fn rehearse(&mut self, wall_ms: u64) -> anyhow::Result<()> {
        self.mark = Some(rehearsal_mark(&self.state, wall_ms)?);
        Ok(())
    }

    /// Whether the node's state is already marked as a drill or rehearsal.
    pub(super) fn is_marked(&self) -> bool {
        Pause::load(view_of(&self.state).as_ref()).is_ok_and(Pause::is_drill)
    }

    /// Computes the result of [`Self::take_over`] without changing anything.
    ///
    /// # Errors
    /// The node's log is empty, its own data does not list it as a member, or its state machine is
    /// ahead of its log in the middle of a restore.
    pub fn plan(&self) -> anyhow::Result<Recovery> {
        let record = self.record()?;
        self.found.last.context("the log of this node is empty: recover another one")?;
        anyhow::ensure!(
            !(self.lacks_snapshot() && self.state.is_restoring()),
            "the log ends before the state, and a restore was under way: recover another survivor; if there is none, delete `state` in the data directory, which loses every write after the end of log and snapshot, acknowledged ones too, and run this again"
        );
        Ok(Recovery { epoch: record.epoch, log_id: promotion::first_id(&record) })
    }

    /// Durably makes this node the only member, in a new epoch. Each call starts another epoch.
    ///
    /// # Errors
    /// As [`Self::plan`], or the disk cannot be written.
    pub fn take_over(mut self) -> anyhow::Result<Recovery> {
        let (recovery, record) = (self.plan()?, self.record()?);
        if self.lacks_snapshot() {
            let export = self.state.export().context("the state cannot be copied")?;
            let saved = self.snapshots.save(export, &self.identity.cluster_id);
            saved.context("no snapshot can be saved; if the disk is full, free space")?;
        }
        let vote = v1::Vote { term: record.term, node_id: record.chosen, committed: false };
        let mut history = self.history();
        self.remember_lost(&record)?;
        // After a crash, the next start completes or aborts a pending promotion.
        history.pending.push(record.clone());
        self.identities.save_promotions(&history)?;
        let entries = promotion::entries(&record, self.mark.clone());
        self.write(vote, entries)?;
        self.clear_quarantine()?;
        history.decided.append(&mut history.pending);
        self.identities.save_promotions(&history)?;
        if self.mark.is_some() {
            // Until Raft runs, a node calls the members in its applied state, which are production's.
            self.found.last = self.log.state().last;
            self.apply_all().context("the rehearsal's mark cannot be applied; run this again")?;
        }
        self.log.close();
        self.state.close().context("the state machine was not closed cleanly")?;
        Ok(recovery)
    }

    /// Returns [`Self::apply_all`], and the index up to which `successor` shares its history.
    pub(crate) fn replay(self, successor: &Successor) -> anyhow::Result<(State, u64)> {
        let last = self.found.last.unwrap_or_default();
        Ok((self.apply_all()?, successor.shared_index(&self.log, last)?))
    }

    /// Applies every entry that the node has, because any of them may have been acknowledged.
    pub(crate) fn apply_all(&self) -> anyhow::Result<State> {
        let (state, last) = (&self.state, self.found.last.unwrap_or_default());
        if index(self.found.snapshot) > index(self.found.applied)
            && let Some(mut reader) = self.snapshots.latest()?
        {
            let mut import = state.import(reader.header().clone())?;
            while let Some(chunk) = reader.next_chunk()? {
                import.push(chunk)?;
            }
            import.finish()?;
        }
        let (from, mut outcome) = (state.applied_id().map_or(0, |id| id.index + 1), Ok(()));
        if from <= last.index {
            self.log.for_each_from(from, |entry| {
                if outcome.is_ok() {
                    outcome = state.apply(&entry).map(drop);
                }
            })?;
        }
        outcome?;
        Ok(state.clone())
    }

    /// Durably writes the entries and the vote. If the state or a snapshot is ahead of the log,
    /// first resets the log to continue from there, as start-up does. After a crash at any point,
    /// the node can start as before or be recovered again.
    fn write(&mut self, vote: v1::Vote, entries: Vec<v1::Entry>) -> anyhow::Result<()> {
        let (sender, results) = mpsc::channel();
        let done = || -> Done {
            let sender = sender.clone();
            Box::new(move |result| drop(sender.send(result)))
        };
        if let Some(last) = self.beyond_log() {
            self.log.truncate_after(self.log.state().purged, done());
            self.log.purge(last, done());
        }
        self.log.append(entries, done());
        self.log.save_vote(vote, done());
        while self.writer.drain() {}
        anyhow::ensure!(
            !self.writer.waits_for_space(),
            "the log has no space for the new entries: free some and run this again"
        );
        for result in results.try_iter() {
            result.context("the log cannot be written")?;
        }
        Ok(())
    }

    /// The ID of the node's last entry, if the state or a snapshot includes it but the log does
    /// not.
    fn beyond_log(&self) -> Option<v1::LogId> {
        self.found.last.filter(|last| self.log.state().last != Some(*last))
    }

    /// Whether the last entry is only in the state machine. A snapshot must then be saved before
    /// the log is reset, or a damaged state could not be rebuilt.
    fn lacks_snapshot(&self) -> bool {
        self.beyond_log().is_some_and(|last| index(self.found.snapshot) < Some(last.index))
    }

    /// This node's member record in the newest membership, marked as a voter.
    fn member(&self) -> anyhow::Result<v1::Member> {
        let mut members = self.found.members.iter();
        let own = members.find(|member| member.node_id == self.identity.node_id);
        let own = own.cloned().context(
            "according to its own data, this node is not a cluster member: recover another one",
        )?;
        Ok(v1::Member { voter_wanted: true, ..own })
    }

    /// Describes the recovery as a promotion.
    fn record(&self) -> anyhow::Result<v1::PromotionRecord> {
        let stored = self.identities.promotions().unwrap_or_default();
        let terms = stored.pending.iter().chain(&stored.decided).map(|record| record.term);
        let term = terms.fold(self.position.term, u64::max);
        let position = v1::ReplicaPosition { term, ..self.position.clone() };
        let record = promotion::recovery(&position, self.member()?);
        Ok(if self.mark.is_some() { promotion::as_rehearsal(record) } else { record })
    }

    /// The promotions that the node's log continues. A pending one that it lacks is discarded,
    /// because it would keep Raft stopped.
    fn history(&self) -> v1::PromotionHistory {
        let v1::PromotionHistory { pending, mut decided } =
            self.identities.promotions().unwrap_or_default();
        decided.extend(pending);
        decided.retain(|record| self.found.last.is_some_and(|last| record.term <= last.term));
        v1::PromotionHistory { pending: Vec::new(), decided }
    }

    /// Stores the members that the recovered node must call until they are fenced.
    fn remember_lost(&self, record: &v1::PromotionRecord) -> anyhow::Result<()> {
        let mut lost = self.found.members.clone();
        lost.retain(|member| record.lost.contains(&member.node_id));
        let split = SplitMonitor::new(self.identities.clone());
        split.load()?;
        Ok(split.prepare(record.term, lost)?)
    }

    /// Removes the quarantine marker, which applied only to the old epoch.
    fn clear_quarantine(&self) -> anyhow::Result<()> {
        if self.found.out.is_some() {
            self.disk.remove(QUARANTINE_MARKER).and_then(|()| self.disk.sync_dir("node"))?;
        }
        Ok(())
    }
}

/// Summarizes the node's data from its state, its newest snapshot and the log entries after them.
fn summarize(log: &Log, state: &State, position: &v1::ReplicaPosition) -> Found {
    let v1::Membership { configs, members } = position.membership.clone().unwrap_or_default();
    let voters = BTreeSet::from_iter(configs.into_iter().flat_map(|set| set.node_ids));
    Found {
        epoch: position.epoch,
        vote: log.vote(),
        last: last_id(position),
        applied: state.applied_id(),
        members,
        voters: voters.into_iter().collect(),
        ..Found::default()
    }
}

fn index(id: Option<v1::LogId>) -> Option<u64> {
    id.map(|id| id.index)
}

const QUARANTINE_MARKER: &str = "node/out";

#[cfg(test)]
mod tests {
    use conclave_proto::v1::cluster_change::Kind;
    use conclave_proto::v1::entry::Payload;
    use conclave_store::disk::MemoryDisk;
    use conclave_store::log::LogConfig;
    use prost::Message as _;

    use super::*;
    use crate::backup::testing::state;

    /// The state has entries up to 5 of term 3. The log ends earlier, or conflicts with it.
    #[test]
    fn entries_missing_from_the_log_survive_a_power_cut_at_any_sync() {
        for (term, end) in [(3, 2), (2, 7)] {
            assert!((0..SYNCS_MAX).any(|syncs| recovers_within(syncs, &survivor(term, end))));
        }
    }

    /// Cuts the power after this many syncs, or after the recovery. Returns whether it completed.
    fn recovers_within(syncs: u64, disk: &MemoryDisk) -> bool {
        let state = state(4);
        let last = state.applied_id();
        disk.fail_syncs_after(syncs);
        let recovered = read(disk, 1, state.clone()).and_then(SurvivorFiles::take_over);
        disk.fail_syncs(false);
        disk.power_cut(|| 0);
        let Ok(recovery) = recovered else {
            // A recovery whose entries are in the log is completed at the next start.
            let files = read(disk, 2, state).unwrap();
            let decided = files.history().decided.pop().and_then(|record| record.fork);
            assert_eq!(decided.or(files.found().last), last, "after {syncs} syncs");
            return false;
        };
        // The snapshot and the log suffice, even with an old state.
        let files = read(disk, 2, self::state(0)).unwrap();
        let found = files.found();
        let membership = v1::LogId { index: recovery.log_id.index + 1, ..recovery.log_id };
        assert_eq!((found.snapshot, found.last), (last, Some(membership)));
        assert_eq!((found.epoch, files.log.state().purged), (2, last));
        true
    }

    #[test]
    fn a_restore_that_only_the_state_has_blocks_the_recovery() {
        let state = state(4);
        let header = Some(state.export().unwrap().header().clone());
        let begin = v1::RestoreBegin { restore_id: vec![7; 16].into(), header };
        let cluster = Some(v1::ClusterChange { kind: Some(Kind::RestoreBegin(begin)) });
        let command = v1::Command { cluster, ..v1::Command::default() }.encode_to_vec();
        let id = v1::LogId { term: 3, leader_id: 0, index: 6 };
        state.apply(&entry(id, Payload::Command(command.into()))).unwrap();
        let plan = |end| read(&survivor(3, end), 1, state.clone()).unwrap().plan();
        assert!(plan(5).unwrap_err().to_string().contains("restore"));
        assert_eq!(plan(6).unwrap().log_id.index, 7);
    }

    /// The disk of node 1, whose log has the entries up to `end` in this term.
    fn survivor(term: u64, end: u64) -> MemoryDisk {
        let disk = MemoryDisk::new();
        let identities = IdentityStore::open(Arc::new(disk.clone())).unwrap();
        identities.save(&Identity { node_id: 1, ..Identity::default() }).unwrap();
        let (log, mut writer) = Log::open(Arc::new(disk.clone()), config(1)).unwrap();
        let id = |index| v1::LogId { term, leader_id: 0, index };
        let entries = (1..=end).map(|index| entry(id(index), Payload::Blank(v1::Blank {})));
        log.append(entries.collect(), Box::new(drop));
        while writer.drain() {}
        disk
    }

    fn read(disk: &MemoryDisk, boot: u8, state: State) -> anyhow::Result<SurvivorFiles> {
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        SurvivorFiles::read(disk.clone(), || {
            let (log, writer) = Log::open(disk, config(boot))?;
            Ok((log, writer, state))
        })
    }

    fn entry(id: v1::LogId, payload: Payload) -> v1::Entry {
        v1::Entry { id: Some(id), payload: Some(payload) }
    }

    fn config(boot: u8) -> LogConfig {
        LogConfig { segment_bytes: 4 << 10, cache_bytes_max: 1 << 20, boot_id: [boot; 16] }
    }

    /// More syncs than a recovery takes.
    const SYNCS_MAX: u64 = 50;
}
