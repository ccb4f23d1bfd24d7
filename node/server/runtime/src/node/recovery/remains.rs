//! What is left of a node that does not run, and how it becomes the whole cluster.

use std::sync::Arc;
use std::sync::mpsc;

use anyhow::Context;
use conclave_proto::v1;
use conclave_proto::v1::cluster_change::Kind;
use conclave_proto::v1::entry::Payload;
use conclave_store::disk::Disk;
use conclave_store::identity::{Identity, IdentityStore};
use conclave_store::log::{Done, Log, LogWriter};
use conclave_store::snapshot::{Newest, SnapshotStore};
use conclave_store::state::State;
use prost::Message as _;

/// What a survivor has on disk.
#[derive(Debug, Clone, Default)]
pub struct Found {
    /// Its Raft id.
    pub node_id: u64,
    /// Its name.
    pub name: String,
    /// The cluster, in hex.
    pub cluster_id: String,
    /// The epoch after its last entry.
    pub epoch: u64,
    /// Its newest vote.
    pub vote: Option<v1::Vote>,
    /// Its last entry: the end of its log, unless state or snapshot hold what the log does not.
    pub last: Option<v1::LogId>,
    /// The last entry that its state machine holds.
    pub applied: Option<v1::LogId>,
    /// The last entry in its newest snapshot.
    pub snapshot: Option<v1::LogId>,
    /// The newest membership it has, committed or not.
    pub members: Vec<v1::Member>,
    /// Those of them that vote.
    pub voters: Vec<u64>,
    /// Why it stayed out, where it did.
    pub out: Option<String>,
}

/// What a recovery made.
#[derive(Debug, Clone, Copy)]
pub struct Recovery {
    /// The new epoch.
    pub epoch: u64,
    /// Where it begins.
    pub log_id: v1::LogId,
}

/// The open files of a node that does not run.
pub struct Remains {
    disk: Arc<dyn Disk>,
    identity: Identity,
    log: Log,
    writer: LogWriter,
    snapshots: SnapshotStore,
    state: State,
    found: Found,
}

impl Remains {
    /// Reads all of it; `open` opens log and state, once it is known that there are any.
    ///
    /// # Errors
    /// The node belongs to no cluster, or what would be needed is damaged.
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
        let mut found = look(&log, &state, newest)?;
        found.node_id = identity.node_id;
        found.name = identity.node_name.clone();
        found.cluster_id = hex::encode(&identity.cluster_id);
        found.out = identities.out().map(|(_, text)| text);
        Ok(Self { disk, identity, log, writer, snapshots, state, found })
    }

    /// What is there.
    #[must_use]
    pub fn found(&self) -> &Found {
        &self.found
    }

    /// Where the new epoch begins, if this node takes over.
    ///
    /// # Errors
    /// This node is no member by its own disk, has nothing, or has the end of a restore in its state
    /// alone.
    pub fn plan(&self) -> anyhow::Result<Recovery> {
        self.member()?;
        let vote_term = self.found.vote.map_or(0, |vote| vote.term);
        let last = self.found.last.context("the log of this node is empty: recover another one")?;
        anyhow::ensure!(
            !(self.lacks_snapshot() && self.state.is_restoring()),
            "the log ends before the state, and a restore was under way: recover another survivor; if there is none, delete `state` in the data directory, which loses every write after the end of log and snapshot, acknowledged ones too, and run this again"
        );
        let term = vote_term.max(last.term).saturating_add(TERMS_AHEAD);
        let index = last.index.saturating_add(2);
        let log_id = v1::LogId { term, index, ..v1::LogId::default() };
        Ok(Recovery { epoch: self.found.epoch + 1, log_id })
    }

    /// Makes this node the whole cluster in a new epoch; durable on return. Run again, it makes
    /// another epoch.
    ///
    /// # Errors
    /// As [`Remains::plan`], or the disk cannot be written.
    pub fn take_over(mut self) -> anyhow::Result<Recovery> {
        let (recovery, member) = (self.plan()?, self.member()?);
        if self.lacks_snapshot() {
            let export = self.state.export().context("the state cannot be copied")?;
            let saved = self.snapshots.save(export, &self.identity.cluster_id);
            saved.context("no snapshot can be saved; if the disk is full, free space")?;
        }
        let log_id = recovery.log_id;
        let vote = v1::Vote { term: log_id.term, node_id: self.identity.node_id, committed: false };
        let before = v1::LogId { index: log_id.index - 1, ..log_id };
        let entries = vec![
            entry(before, Payload::Membership(alone(member))),
            entry(log_id, Payload::Command(self.command(recovery.epoch).into())),
        ];
        self.write(vote, entries)?;
        self.clear_mark()?;
        self.log.close();
        self.state.close().context("the state machine was not closed cleanly")?;
        Ok(recovery)
    }

    /// Writes to the log; durable on return. Where the log lacks the last entry it begins anew right behind
    /// it, as at a start. That comes first: cut off anywhere in between, the node starts as it was, or is
    /// recovered again.
    fn write(&mut self, vote: v1::Vote, entries: Vec<v1::Entry>) -> anyhow::Result<()> {
        let (sender, answers) = mpsc::channel();
        let done = || -> Done {
            let sender = sender.clone();
            Box::new(move |result| drop(sender.send(result)))
        };
        if let Some(last) = self.beyond_log() {
            self.log.truncate_after(self.log.state().purged, done());
            self.log.purge(last, done());
        }
        self.log.save_vote(vote, done());
        self.log.append(entries, done());
        while self.writer.drain() {}
        anyhow::ensure!(
            !self.writer.waits_for_space(),
            "the log has no space for two more entries: free some and run this again"
        );
        for answer in answers.try_iter() {
            answer.context("the log cannot be written")?;
        }
        Ok(())
    }

    /// The last entry, where the log does not have it.
    fn beyond_log(&self) -> Option<v1::LogId> {
        self.found.last.filter(|last| self.log.state().last != Some(*last))
    }

    /// Whether the state alone has the last entry. The log begins anew only behind a snapshot: the state
    /// may be damaged later.
    fn lacks_snapshot(&self) -> bool {
        self.beyond_log().is_some_and(|last| index(self.found.snapshot) < Some(last.index))
    }

    /// This node in the newest membership it has.
    fn member(&self) -> anyhow::Result<v1::Member> {
        let mut members = self.found.members.iter();
        let own = members.find(|member| member.node_id == self.identity.node_id);
        let own = own.cloned().context(
            "according to its own data, this node is not a cluster member: recover another one",
        )?;
        Ok(v1::Member { voter_wanted: true, ..own })
    }

    fn command(&self, epoch: u64) -> Vec<u8> {
        let survivor = self.identity.node_id;
        let kind = Some(Kind::Recovered(v1::Recovered { epoch, survivor }));
        // Without a time of its own: apply goes on with the newest that the cluster stamped.
        let cluster = Some(v1::ClusterChange { kind });
        v1::Command { cluster, ..v1::Command::default() }.encode_to_vec()
    }

    /// The new epoch is this node's own: what kept it out of the old one is over.
    fn clear_mark(&self) -> anyhow::Result<()> {
        if self.found.out.is_some() {
            self.disk.remove(OUT_MARK).and_then(|()| self.disk.sync_dir("node"))?;
        }
        Ok(())
    }
}

/// The newest of everything: the state, a snapshot, the log behind them.
fn look(log: &Log, state: &State, snapshot: Option<v1::SnapshotHeader>) -> anyhow::Result<Found> {
    let applied = state.applied();
    let mut found = Found {
        epoch: applied.epoch.max(1),
        vote: log.vote(),
        applied: applied.log_id,
        snapshot: snapshot.as_ref().and_then(|header| header.last_log_id),
        ..Found::default()
    };
    found.take_membership(applied.membership.and_then(|stored| stored.membership));
    let mut last = applied.log_id;
    if let Some(header) = snapshot
        && index(header.last_log_id) > index(last)
    {
        last = header.last_log_id;
        found.epoch = found.epoch.max(header.epoch);
        found.take_membership(header.membership.and_then(|stored| stored.membership));
    }
    let purged = log.state().purged;
    anyhow::ensure!(
        index(purged) <= index(last),
        "the log begins after what state and snapshots hold: recover another survivor"
    );
    found.last = last;
    // What follows another entry in its place was never committed.
    if holds(log, last)? {
        found.read_log(log, last.map_or(0, |id| id.index + 1))?;
        found.last = log.state().last;
    }
    Ok(found)
}

/// Whether the log has this entry, or was cut behind it. A node applies what a quorum has on disk, be it
/// on its own or not, and may have got a peer's snapshot: after a power cut its log can end before that,
/// or go on differently.
fn holds(log: &Log, id: Option<v1::LogId>) -> anyhow::Result<bool> {
    let Some(id) = id.filter(|id| index(log.state().purged) < Some(id.index)) else {
        return Ok(true);
    };
    let stored = log.read(id.index..id.index + 1, 1).context("the log cannot be read")?;
    Ok(stored.iter().any(|entry| entry.id.is_some_and(|stored| stored.term == id.term)))
}

impl Found {
    fn take_membership(&mut self, membership: Option<v1::Membership>) {
        let Some(membership) = membership else { return };
        self.members = membership.members;
        self.voters = membership.configs.into_iter().flat_map(|set| set.node_ids).collect();
        self.voters.sort_unstable();
        self.voters.dedup();
    }

    /// Memberships and epochs of the entries that were not applied.
    fn read_log(&mut self, log: &Log, from: u64) -> anyhow::Result<()> {
        let read = log.for_each_from(from, |entry| match entry.payload {
            Some(Payload::Membership(membership)) => self.take_membership(Some(membership)),
            Some(Payload::Command(bytes)) => self.take_epoch(&bytes),
            Some(Payload::Blank(_)) | None => {}
        });
        read.context("the log cannot be read")
    }

    fn take_epoch(&mut self, bytes: &[u8]) {
        let command = v1::Command::decode(bytes).unwrap_or_default();
        match command.cluster.and_then(|change| change.kind) {
            Some(Kind::Recovered(recovered)) => self.epoch = self.epoch.max(recovered.epoch),
            // It may fail when it is applied; the next epoch is higher than needed then.
            Some(Kind::RestoreCommit(_)) => self.epoch += 1,
            _ => {}
        }
    }
}

fn index(id: Option<v1::LogId>) -> Option<u64> {
    id.map(|id| id.index)
}

fn alone(member: v1::Member) -> v1::Membership {
    v1::Membership {
        configs: vec![v1::VoterSet { node_ids: vec![member.node_id] }],
        members: vec![member],
    }
}

fn entry(id: v1::LogId, payload: Payload) -> v1::Entry {
    v1::Entry { id: Some(id), payload: Some(payload) }
}

/// The old peers may have gone through a few terms that the survivor never heard of: no entry of
/// theirs must have the term and index of one of its own.
const TERMS_AHEAD: u64 = 1_000;
const OUT_MARK: &str = "node/out";

#[cfg(test)]
mod tests {
    use conclave_store::disk::MemoryDisk;
    use conclave_store::log::LogConfig;

    use super::*;
    use crate::backup::testing::state;

    /// The state has entries up to 5 of term 3. The log ends before, or goes on with what no quorum had.
    #[test]
    fn what_the_log_lacks_is_kept_wherever_the_power_fails() {
        for (term, end) in [(3, 2), (2, 7)] {
            assert!((0..SYNCS_MAX).any(|syncs| recovers_within(syncs, &survivor(term, end))));
        }
    }

    /// Cuts the power after so many syncs, or once it is recovered.
    fn recovers_within(syncs: u64, disk: &MemoryDisk) -> bool {
        let state = state(4);
        let last = state.applied_id();
        disk.fail_syncs_after(syncs);
        let recovered = read(disk, 1, state.clone()).and_then(Remains::take_over);
        disk.fail_syncs(false);
        disk.power_cut(|| 0);
        let Ok(recovery) = recovered else {
            assert_eq!(read(disk, 2, state).unwrap().found().last, last, "after {syncs} syncs");
            return false;
        };
        // Snapshot and log have everything: the state may be an old one.
        let remains = read(disk, 2, self::state(0)).unwrap();
        let found = remains.found();
        assert_eq!((found.snapshot, found.last), (last, Some(recovery.log_id)));
        assert_eq!((found.epoch, remains.log.state().purged), (2, last));
        true
    }

    #[test]
    fn the_end_of_a_restore_is_not_dropped_without_a_word() {
        let state = state(4);
        let header = Some(state.export().unwrap().header().clone());
        let begin = v1::RestoreBegin { restore_id: vec![7; 16].into(), header };
        let cluster = Some(v1::ClusterChange { kind: Some(Kind::RestoreBegin(begin)) });
        let command = v1::Command { cluster, ..v1::Command::default() }.encode_to_vec();
        let id = v1::LogId { term: 3, leader_id: 0, index: 6 };
        state.apply(&entry(id, Payload::Command(command.into()))).unwrap();
        let plan = |end| read(&survivor(3, end), 1, state.clone()).unwrap().plan();
        assert!(plan(5).unwrap_err().to_string().contains("restore"));
        assert_eq!(plan(6).unwrap().log_id.index, 8);
    }

    /// The disk of node 1 with a log of this term up to this entry.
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

    fn read(disk: &MemoryDisk, boot: u8, state: State) -> anyhow::Result<Remains> {
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        Remains::read(disk.clone(), || {
            let (log, writer) = Log::open(disk, config(boot))?;
            Ok((log, writer, state))
        })
    }

    fn config(boot: u8) -> LogConfig {
        LogConfig { segment_bytes: 4 << 10, cache_bytes_max: 1 << 20, boot_id: [boot; 16] }
    }

    /// More than a recovery takes.
    const SYNCS_MAX: u64 = 50;
}
