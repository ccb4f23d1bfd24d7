//! Plays random writes and deletions against a model of a node that obeys the budget.

use super::*;
use crate::state::tests::numbers;

const MIB: u64 = 1 << 20;

struct Model {
    disk_bytes: u64,
    files: SpaceBudget,
}

impl Model {
    fn new(disk_bytes: u64) -> Self {
        let reserve_bytes = (disk_bytes / 10).min(128 * MIB);
        Self { disk_bytes, files: SpaceBudget { reserve_bytes, ..SpaceBudget::default() } }
    }

    fn measure(&self) -> SpaceBudget {
        let SpaceBudget { live_bytes, uncovered_bytes, snapshots, .. } = self.files;
        let used = live_bytes + uncovered_bytes + snapshots.newest + self.files.optional_bytes();
        let free_bytes = self.disk_bytes.checked_sub(used).expect("the disk never runs out");
        SpaceBudget { free_bytes, ..self.files }
    }

    fn is_full(&self) -> bool {
        self.measure().spare_bytes() < self.files.reserve_bytes && !self.measure().can_reclaim()
    }

    fn compact(&mut self) {
        let (budget, is_full) = (self.measure(), self.is_full());
        let files = &mut self.files;
        files.trailing_bytes = files.trailing_bytes.min(budget.trailing_bytes_max());
        if budget.has_excess_snapshots() {
            files.snapshots.older = 0;
        }
        if budget.snapshot_fits() && budget.needs_snapshot(is_full) {
            files.snapshots.older =
                std::mem::replace(&mut files.snapshots.newest, files.live_bytes);
            files.trailing_bytes += std::mem::take(&mut files.uncovered_bytes);
            files.can_snapshot = false;
        }
    }

    /// Commits an entry, unless it adds data on a full disk.
    fn commit(&mut self, added: u64, removed: u64) -> bool {
        for rounds in 0.. {
            self.compact();
            if self.measure().room_bytes() > 0 || !self.measure().can_reclaim() {
                break;
            }
            assert!(rounds < 3, "writes wait for a compaction that never comes: {:?}", self.files);
        }
        if added > 0 && self.is_full() {
            return false;
        }
        self.files.uncovered_bytes += added + MIB / 16;
        self.files.live_bytes = (self.files.live_bytes + added).saturating_sub(removed);
        self.files.can_snapshot = true;
        true
    }
}

#[test]
fn only_live_data_fills_a_disk_and_the_next_snapshot_always_fits() {
    let mut refusals = 0;
    for seed in 0..100 {
        let mut rng = numbers(seed);
        let mut model = Model::new((128 + rng() % 4_000) * MIB);
        for _ in 0..20 {
            let (adds, removes) = [(1, 0), (1, 0), (1, 1), (0, 1), (0, 0)][rng() as usize % 5];
            for _ in 0..rng() % 2_000 {
                let bytes = 1 + rng() % MIB;
                if !model.commit(adds * bytes, removes * bytes) {
                    refusals += 1;
                    let needed = model.files.live_bytes * 25 / 8 + model.files.reserve_bytes;
                    assert!(needed + 2 * MIB > model.disk_bytes, "seed {seed}: {:?}", model.files);
                }
                assert!(!model.measure().is_deadlocked(), "seed {seed}: {:?}", model.files);
            }
        }
    }
    assert!(refusals > 0, "some disks were filled");
}
