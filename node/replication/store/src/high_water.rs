//! Peers' high-water marks: the highest durable progress that this node has observed for each peer.
//! A peer that starts with less has a rolled-back disk.
//!
//! ```text
//! node/seen    frame "CONCSEN1" (as in [`crate::identity`]): SeenPeers
//! ```
//!
//! Invariant: a high-water mark never decreases. The marks are kept in memory, and the caller saves
//! them at most once a second, so a crash loses about a second of updates. A missing or corrupt
//! file counts as empty. Either loss only weakens rollback detection, because nothing here
//! determines what is committed.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use crate::disk::Disk;
use crate::identity::{DIRECTORY, IdentityError, frame::FramedFile};
use crate::v1::{LogId, Seen, SeenPeers};

const FILE: FramedFile = FramedFile { path: "node/seen", magic: *b"CONCSEN" };
/// Maximum number of tracked peers. Further peers are ignored.
const PEERS_MAX: usize = 1_024;

/// The high-water marks of all peers. Clones share the same store.
#[derive(Clone)]
pub struct HighWaterStore {
    disk: Arc<dyn Disk>,
    peers: Arc<Mutex<Peers>>,
    /// The value of `Peers::changes` at the last save. This lock is held during the write, so that
    /// `peers` need not be and updates never wait for the disk.
    saved: Arc<Mutex<u64>>,
}

#[derive(Default)]
struct Peers {
    by_id: BTreeMap<u64, Seen>,
    /// Incremented on every change.
    changes: u64,
}

impl HighWaterStore {
    /// Loads the high-water marks of a data directory. A missing or corrupt file counts as empty.
    ///
    /// # Errors
    /// `Unsupported` if a newer version wrote the file, or any I/O error.
    pub fn open(disk: Arc<dyn Disk>) -> io::Result<Self> {
        disk.create_dir(DIRECTORY)?;
        disk.sync_dir("")?;
        let stored: SeenPeers = match FILE.read(disk.as_ref()) {
            Ok(stored) => stored.unwrap_or_default(),
            Err(IdentityError::Io(error)) => return Err(error),
            Err(error @ IdentityError::Damaged { .. }) => {
                tracing::warn!(
                    %error,
                    "the peer progress file is unreadable and will be rebuilt"
                );
                SeenPeers::default()
            }
            Err(error) => return Err(io::Error::new(io::ErrorKind::Unsupported, error)),
        };
        let mut peers = Peers::default();
        stored.peers.iter().for_each(|seen| peers.raise(seen));
        peers.changes = 0;
        Ok(Self { disk, peers: Arc::new(Mutex::new(peers)), saved: Arc::default() })
    }

    /// Records a peer's durable progress. Each field keeps its own maximum.
    pub fn observe(&self, now: &Seen) {
        self.peers().raise(now);
    }

    /// A peer's high-water mark.
    #[must_use]
    pub fn get(&self, node_id: u64) -> Option<Seen> {
        self.peers().by_id.get(&node_id).copied()
    }

    /// Forgets all peers except these. That is safe because removed members never return.
    pub fn retain(&self, node_ids: &[u64]) {
        let mut peers = self.peers();
        let before = peers.by_id.len();
        peers.by_id.retain(|id, _| node_ids.contains(id));
        if peers.by_id.len() != before {
            peers.changes += 1;
        }
    }

    /// Durably saves the high-water marks if they have changed.
    ///
    /// # Errors
    /// Any I/O error. The next call retries.
    pub fn save(&self) -> io::Result<()> {
        let mut saved = self.saved.lock().expect("the lock is not poisoned");
        let (now, changes) = {
            let peers = self.peers();
            (SeenPeers { peers: peers.by_id.values().copied().collect() }, peers.changes)
        };
        if *saved != changes {
            FILE.write(self.disk.as_ref(), &now)?;
            *saved = changes;
        }
        Ok(())
    }

    fn peers(&self) -> MutexGuard<'_, Peers> {
        self.peers.lock().expect("the lock is not poisoned")
    }
}

impl Peers {
    fn raise(&mut self, now: &Seen) {
        let full = self.by_id.len() >= PEERS_MAX;
        if full && !self.by_id.contains_key(&now.node_id) {
            return;
        }
        let known = self.by_id.get(&now.node_id).copied();
        let raised = known.map_or(*now, |known| Seen {
            node_id: now.node_id,
            boot_counter: known.boot_counter.max(now.boot_counter),
            vote_term: known.vote_term.max(now.vote_term),
            durable: later(known.durable, now.durable),
        });
        if known != Some(raised) {
            self.by_id.insert(now.node_id, raised);
            self.changes += 1;
        }
    }
}

/// The later of two entries, by term and then index. A tie keeps `known`.
fn later(known: Option<LogId>, now: Option<LogId>) -> Option<LogId> {
    let order = |id: Option<LogId>| id.map(|id| (id.term, id.index));
    if order(now) > order(known) { now } else { known }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::disk::{MemoryDisk, Open, read_all};

    fn open(disk: &MemoryDisk) -> HighWaterStore {
        HighWaterStore::open(Arc::new(disk.clone())).unwrap()
    }

    fn seen(node_id: u64, boot_counter: u64, vote_term: u64, durable: Option<(u64, u64)>) -> Seen {
        let durable = durable.map(|(term, index)| LogId { term, leader_id: 1, index });
        Seen { node_id, boot_counter, vote_term, durable }
    }

    fn all(store: &HighWaterStore) -> Vec<Seen> {
        store.peers().by_id.values().copied().collect()
    }

    #[test]
    fn each_field_keeps_its_own_maximum() {
        let store = open(&MemoryDisk::new());
        assert_eq!(store.get(2), None);
        store.observe(&seen(2, 5, 1, Some((2, 9))));
        store.observe(&seen(2, 4, 3, Some((1, 90))));
        store.observe(&seen(2, 0, 0, None));
        assert_eq!(store.get(2), Some(seen(2, 5, 3, Some((2, 9)))));
        store.observe(&seen(2, 0, 0, Some((2, 10))));
        assert_eq!(store.get(2), Some(seen(2, 5, 3, Some((2, 10)))));
    }

    #[test]
    fn a_save_is_durable_and_skipped_if_nothing_changed() {
        let disk = MemoryDisk::new();
        let store = open(&disk);
        let before = disk.syncs();
        store.save().unwrap();
        assert_eq!(disk.syncs(), before, "nothing was seen, nothing is written");
        store.observe(&seen(3, 1, 1, None));
        store.save().unwrap();
        let saved = disk.syncs();
        store.observe(&seen(3, 1, 0, None));
        store.save().unwrap();
        assert_eq!(disk.syncs(), saved);
        store.observe(&seen(4, 1, 1, None));
        disk.power_cut(|| 0);
        let store = open(&disk);
        assert_eq!(all(&store), [seen(3, 1, 1, None)]);
        store.retain(&[7]);
        store.save().unwrap();
        assert!(all(&open(&disk)).is_empty());
    }

    #[test]
    fn a_failed_save_is_retried() {
        let disk = MemoryDisk::new();
        let store = open(&disk);
        store.observe(&seen(3, 1, 1, None));
        disk.fail_syncs(true);
        assert!(store.save().is_err());
        disk.fail_syncs(false);
        store.save().unwrap();
        disk.power_cut(|| 0);
        assert_eq!(open(&disk).get(3), Some(seen(3, 1, 1, None)));
    }

    #[test]
    fn the_peer_limit_ignores_new_peers_but_updates_known_ones() {
        let store = open(&MemoryDisk::new());
        (0..2 * PEERS_MAX as u64).for_each(|id| store.observe(&seen(id, 1, 1, None)));
        assert_eq!(all(&store).len(), PEERS_MAX);
        store.observe(&seen(7, 2, 1, None));
        assert_eq!(store.get(7), Some(seen(7, 2, 1, None)));
    }

    #[test]
    fn a_corrupt_file_counts_as_empty_and_is_replaced() {
        let disk = MemoryDisk::new();
        let store = open(&disk);
        store.observe(&seen(3, 1, 1, Some((1, 4))));
        store.save().unwrap();
        let file = disk.open(FILE.path, Open::Existing).unwrap();
        for offset in 0..file.len().unwrap() {
            let mut byte = [0];
            file.read_at(offset, &mut byte).unwrap();
            file.write_at(offset, &[byte[0] ^ 4]).unwrap();
            assert!(all(&open(&disk)).is_empty(), "at {offset}");
            file.write_at(offset, &byte).unwrap();
        }
        file.set_len(5).unwrap();
        let store = open(&disk);
        store.observe(&seen(3, 9, 1, None));
        store.save().unwrap();
        assert_eq!(all(&open(&disk)), [seen(3, 9, 1, None)]);
    }

    #[test]
    fn a_newer_format_is_rejected() {
        let disk = MemoryDisk::new();
        drop(open(&disk));
        let bytes = FILE.to_bytes(b'2', b"");
        disk.open(FILE.path, Open::New).unwrap().write_at(0, &bytes).unwrap();
        let error = HighWaterStore::open(Arc::new(disk)).err().unwrap();
        assert_eq!(error.kind(), io::ErrorKind::Unsupported);
        assert!(error.to_string().contains("node/seen has format '2'"), "{error}");
    }

    #[test]
    fn the_stored_format_is_stable() {
        let disk = MemoryDisk::new();
        let store = open(&disk);
        store.observe(&seen(300, 2, 9, None));
        store.observe(&seen(5, 1, 7, Some((7, 1_000))));
        store.save().unwrap();
        crate::golden::check("seen.hex", &read_all(&disk, FILE.path).unwrap().unwrap());
    }

    #[derive(Debug, Clone)]
    enum Action {
        Observe(Seen),
        Retain(Vec<u64>),
        Save,
        FailedSave(u64),
        Cut(u64),
    }

    fn action() -> impl Strategy<Value = Action> {
        let durable = prop::option::of((0..4_u64, 0..6_u64));
        let fields = (0..4_u64, 0..5_u64, 0..5_u64, durable);
        prop_oneof![
            8 => fields.prop_map(|(id, boot, vote, durable)| Action::Observe(seen(id, boot, vote, durable))),
            1 => prop::collection::vec(0..4_u64, 1..4).prop_map(Action::Retain),
            4 => Just(Action::Save),
            1 => (0..3_u64).prop_map(Action::FailedSave),
            2 => any::<u64>().prop_map(Action::Cut),
        ]
    }

    /// After a power cut, the store must match the last successful save or a later failed one.
    #[derive(Default)]
    struct Model {
        now: BTreeMap<u64, Seen>,
        possible: Vec<BTreeMap<u64, Seen>>,
    }

    impl Model {
        fn observe(&mut self, now: &Seen) {
            let known = self.now.entry(now.node_id).or_insert(*now);
            known.boot_counter = known.boot_counter.max(now.boot_counter);
            known.vote_term = known.vote_term.max(now.vote_term);
            let order = |id: Option<LogId>| id.map_or((0, 0, 0), |id| (1, id.term, id.index));
            if order(now.durable) > order(known.durable) {
                known.durable = now.durable;
            }
        }
    }

    proptest! {
        #[test]
        fn high_water_marks_match_the_model(actions in prop::collection::vec(action(), 1..60)) {
            let disk = MemoryDisk::new();
            let mut store = open(&disk);
            let mut model = Model { possible: vec![BTreeMap::new()], ..Model::default() };
            for action in actions {
                match action {
                    Action::Observe(now) => {
                        model.observe(&now);
                        store.observe(&now);
                    }
                    Action::Retain(ids) => {
                        model.now.retain(|id, _| ids.contains(id));
                        store.retain(&ids);
                    }
                    Action::Save => {
                        store.save().unwrap();
                        model.possible = vec![model.now.clone()];
                    }
                    Action::FailedSave(syncs) => {
                        disk.fail_syncs_after(syncs);
                        match store.save() {
                            Ok(()) => model.possible = vec![model.now.clone()],
                            Err(_) => model.possible.push(model.now.clone()),
                        }
                        disk.fail_syncs(false);
                    }
                    Action::Cut(seed) => {
                        disk.power_cut(crate::lcg::numbers(seed, 1, 20));
                        store = open(&disk);
                        let found = store.peers().by_id.clone();
                        prop_assert!(model.possible.contains(&found), "{found:?}");
                        model = Model { now: found.clone(), possible: vec![found] };
                    }
                }
                let found = store.peers().by_id.clone();
                prop_assert_eq!(&found, &model.now);
            }
        }
    }
}
