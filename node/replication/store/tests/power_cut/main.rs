//! Power cut tests of a whole store on real files.
//!
//! The log, snapshots and identity files are written through a disk that tracks durability
//! ([`disk`]). The state machine uses a real directory, with redb for even seeds and sled for odd
//! ones, and a power cut may leave it in any condition ([`derived`]).
//!
//! The power is cut at seeded points, and the data directory is recreated as the cut could have
//! left it. The store must then open and contain all acknowledged data ([`model`]). The reopened or
//! rebuilt state must have the right hash ([`node`]).
//!
//! `POWER_CUT_SEED` runs a single seed. `POWER_CUT_SEEDS` sets the number of seeds.

#![allow(unreachable_pub, missing_docs, reason = "a test has no users")]

mod derived;
mod disk;
mod model;
mod node;

use std::collections::BTreeMap;
use std::path::Path;

use conclave_store::disk::{MemoryDisk, SyncKind};
use conclave_store::state::EngineKind;
use tempfile::TempDir;

use derived::Condition;
use disk::{CutPoint, Plan, TracedDisk};
use model::Model;
use node::Node;

/// Power cuts per seed.
const CUTS: u64 = 3;
/// The default number of seeds, which gives at least 200 power cuts.
const SEEDS: u64 = 77;
/// Maximum number of operations per boot.
const STEPS_MAX: u64 = 150;

/// Counts the situations that a run has exercised.
#[derive(Debug, Default)]
struct Coverage {
    cuts: u64,
    at: BTreeMap<CutPoint, u64>,
    condition: BTreeMap<Condition, u64>,
    /// Boots in which the state was discarded, was reused, or was installed from a snapshot.
    rebuilt: u64,
    resumed: u64,
    installed: u64,
}

/// One node's sequence of boots for one seed.
struct Run {
    engine: EngineKind,
    memory: MemoryDisk,
    model: Model,
    random: Box<dyn FnMut() -> u64>,
    boot: u8,
    /// The previous boot's data directory, and an earlier copy of its state directory.
    before: Option<(TempDir, TempDir)>,
}

impl Run {
    fn new(seed: u64, skipped: &[SyncKind]) -> Self {
        let memory = MemoryDisk::new();
        memory.skip_fsync_of(skipped);
        let random = Box::new(numbers(seed));
        let engine = if seed.is_multiple_of(2) { EngineKind::Redb } else { EngineKind::Sled };
        Self { engine, memory, model: Model::new(), random, boot: 0, before: None }
    }

    /// Runs one boot up to its power cut.
    fn boot(&mut self, plan: Option<Plan>, coverage: &mut Coverage) -> Result<(), String> {
        self.boot += 1;
        let (root, older) = (directory(), directory());
        let state = root.path().join("state");
        self.corrupt_state(&state, coverage);
        let disk = TracedDisk::new(root.path(), self.memory.clone(), plan)
            .expect("a new directory can be written");
        let ended = self.live(&disk, &state, older.path(), coverage);
        let dead = disk.is_dead();
        if let Some(plan) = plan.filter(|_| dead) {
            *coverage.at.entry(plan.point).or_default() += 1;
            coverage.cuts += 1;
        }
        disk.cut();
        self.memory.power_cut(&mut self.random);
        self.before = Some((root, older));
        // Ignore errors after the power cut, which makes every operation fail.
        if dead { Ok(()) } else { ended }
    }

    fn live(
        &mut self,
        disk: &TracedDisk,
        state: &Path,
        older: &Path,
        coverage: &mut Coverage,
    ) -> Result<(), String> {
        let mut node = Node::open(disk, self.engine, state, self.boot)?;
        node.check(&mut self.model)?;
        coverage.rebuilt += u64::from(node.rebuilt);
        coverage.resumed += u64::from(node.resumed);
        coverage.installed += u64::from(node.installed);
        let aside = (self.random)() % STEPS_MAX / 4;
        for step in 0..STEPS_MAX {
            if step == aside {
                derived::copy(state, older).map_err(|error| error.to_string())?;
            }
            if disk.is_dead() {
                break;
            }
            let worked = node.work(&mut self.model, &mut self.random);
            if !disk.is_dead() {
                worked?;
            }
        }
        // Collect the acknowledgements from before the power cut.
        node.drain(&mut self.model);
        // Copy the state before dropping the node, because a power cut runs no destructors.
        let kept = state.with_extension("kept");
        derived::copy(state, &kept).map_err(|error| error.to_string())
    }

    fn corrupt_state(&mut self, to: &Path, coverage: &mut Coverage) {
        let Some((root, older)) = &self.before else { return };
        let kept = root.path().join("state.kept");
        let from = if kept.exists() { kept } else { root.path().join("state") };
        let choice = (self.random)() % Condition::ALL.len() as u64;
        let condition = Condition::ALL[choice as usize];
        *coverage.condition.entry(condition).or_default() += 1;
        condition
            .make(&from, older.path(), to, &mut self.random)
            .expect("directories can be copied");
    }
}

/// Runs `CUTS` boots that end in power cuts, and one final boot.
fn live(seed: u64, skipped: &[SyncKind], coverage: &mut Coverage) -> Result<(), String> {
    let mut run = Run::new(seed, skipped);
    for cut in 0..CUTS {
        let points = CutPoint::ALL.len() as u64;
        let point = CutPoint::ALL[((seed * CUTS + cut) % points) as usize];
        let plan = Plan::draw(point, &mut run.random);
        run.boot(Some(plan), coverage)
            .map_err(|what| format!("in boot {} (planned: {plan:?}): {what}", run.boot))?;
    }
    run.boot(None, coverage).map_err(|what| format!("in the last boot: {what}"))
}

fn explain(seed: u64, what: &str) -> String {
    format!(
        "seed {seed}, {what}\nreplay: POWER_CUT_SEED={seed} cargo test -p conclave-store --test power_cut acknowledged_data"
    )
}

#[test]
fn acknowledged_data_survives_every_power_cut() {
    let number = |name| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let seeds = match number("POWER_CUT_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("POWER_CUT_SEEDS").unwrap_or(SEEDS),
    };
    let mut coverage = Coverage::default();
    for seed in seeds.clone() {
        if let Err(what) = live(seed, &[], &mut coverage) {
            panic!("{}", explain(seed, &what));
        }
    }
    println!("{coverage:?}");
    if seeds.end - seeds.start >= SEEDS {
        assert!(coverage.cuts >= 200, "{coverage:?}");
        for point in CutPoint::ALL {
            let cuts = coverage.at.get(&point).copied().unwrap_or(0);
            assert!(cuts >= 10, "{point:?} was cut {cuts} times: {coverage:?}");
        }
        assert!(coverage.condition.len() == Condition::ALL.len(), "{coverage:?}");
        let states = [coverage.rebuilt, coverage.resumed, coverage.installed];
        assert!(states.iter().all(|count| *count >= 10), "{coverage:?}");
    }
}

/// Tests the test: skipping any kind of sync must make some seed fail.
#[test]
fn a_skipped_sync_is_detected() {
    let kinds =
        [SyncKind::Directory, SyncKind::Log, SyncKind::Vote, SyncKind::Snapshot, SyncKind::Other];
    for kind in kinds {
        let found = (0..SEEDS).find_map(|seed| {
            live(seed, &[kind], &mut Coverage::default()).err().map(|what| (seed, what))
        });
        let (seed, what) =
            found.unwrap_or_else(|| panic!("no seed finds a skipped sync of {kind:?}"));
        println!("{kind:?} skipped: seed {seed}, {what}");
    }
}

fn directory() -> TempDir {
    tempfile::tempdir().expect("a temporary directory can be created")
}

/// A small generator (xorshift64*).
fn numbers(seed: u64) -> impl FnMut() -> u64 {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    move || {
        state ^= state >> 12;
        state ^= state << 25;
        state ^= state >> 27;
        state.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 8
    }
}
