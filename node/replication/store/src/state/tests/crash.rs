//! After a crash, power cut or bit flip, the state opens at an entry boundary or reports
//! corruption.

use super::*;

/// Random entries that write, overwrite and delete rows, including multi-part values.
fn entries(seed: u64, count: u64) -> Vec<Entry> {
    let mut rng = numbers(seed);
    let mut entries = Vec::new();
    for index in 1..=count {
        let mut command = writes(Vec::new());
        for slot in 0..rng() % 4 {
            let name = format!("d{}/k{}", rng() % 3, slot * 10 + rng() % 10);
            command.writes.push(match rng() % 3 {
                0 => delete(&name),
                _ => put(&name, vec![rng() as u8; (rng() % 9_000) as usize]),
            });
        }
        command.stamped_ms = index;
        if index % 7 == 0 {
            command.session = open_session((rng() % 5) as u8, "owner", 20);
        }
        entries.push(entry_at(index, &command));
    }
    entries
}

fn replay(state: &State, entries: &[Entry]) -> StateHash {
    for entry in &entries[state.applied_id().map_or(0, |id| id.index as usize)..] {
        state.apply(entry).unwrap();
    }
    state.applied().state_hash
}

#[test]
fn replaying_the_log_after_a_crash_gives_the_same_state() {
    let mut torn = 0;
    for seed in 0..150 {
        let mut rng = numbers(seed);
        let entries = entries(seed, 60);
        let expected = replay(&fresh(), &entries);

        let engine = Arc::new(MemoryEngine::new());
        let state = open(&engine).unwrap();
        for entry in &entries[..(rng() % 60) as usize] {
            state.apply(entry).unwrap();
            match rng() % 8 {
                0 | 1 => drop(state.flush().unwrap()),
                2 => engine.flush().unwrap(),
                _ => {}
            }
        }
        let loss = [Loss::All, Loss::Suffix, Loss::Torn][(seed % 3) as usize];
        engine.crash(loss, &mut rng);
        let state = match open(&engine) {
            Ok(state) => state,
            Err(StateError::Damaged(_)) if loss == Loss::Torn => {
                torn += 1;
                engine.clear().unwrap();
                open(&engine).unwrap()
            }
            Err(error) => panic!("seed {seed}: {error}"),
        };
        assert_eq!(replay(&state, &entries), expected, "seed {seed}, {loss:?}");
        state.flush().unwrap();
        assert_eq!(open(&engine).unwrap().applied().state_hash, expected);
    }
    assert!(torn > 5, "torn batches were exercised: {torn}");
}

#[test]
fn an_idle_state_is_synced() {
    let engine = Arc::new(MemoryEngine::new());
    let state = open(&engine).unwrap();
    let expected = replay(&state, &entries(1, 30));
    state.flush().unwrap();
    state.flush().unwrap();
    engine.crash(Loss::All, &mut numbers(1));
    assert_eq!(open(&engine).unwrap().applied().state_hash, expected);
}

#[test]
fn every_flipped_bit_is_found() {
    for seed in 0..200 {
        let engine = Arc::new(MemoryEngine::new());
        let state = open(&engine).unwrap();
        replay(&state, &entries(seed, 30));
        state.flush().unwrap();
        assert!(open(&engine).is_ok());
        assert!(engine.damage(&mut numbers(seed)));
        assert!(matches!(open(&engine), Err(StateError::Damaged(_))), "seed {seed}");
    }
}

#[test]
fn reading_a_corrupt_row_fails() {
    let engine = Arc::new(MemoryEngine::new());
    let state = open(&engine).unwrap();
    run(&state, &writes(vec![put("k", vec![7; 9_000])]));
    state.flush().unwrap();
    for seed in 0..40 {
        assert!(engine.damage(&mut numbers(seed)));
    }
    assert!(matches!(state.view().get(&key("k")), Err(StateError::Damaged(_))));
}

#[test]
fn only_a_clean_shutdown_in_this_boot_skips_verification() {
    let boot = [7; 16];
    let engine = Arc::new(MemoryEngine::new());
    let open = |boot| {
        let engine = Arc::clone(&engine) as Arc<dyn StateEngine>;
        State::open_in_boot(engine, ROOMY, boot)
    };
    // Flips a bit in a record, not in the metadata, so that only a full scan detects it.
    let damage = || {
        let mut pairs = engine.range(&[1], &[255], 1_000).unwrap();
        let (at, mut value) = pairs.pop().unwrap();
        *value.last_mut().unwrap() ^= 1;
        engine.write(vec![(at, Some(value))]).unwrap();
    };
    let state = open(boot).unwrap();
    replay(&state, &entries(1, 40));
    let applied = state.applied();
    state.close().unwrap();

    damage();
    let state = open(boot).expect("closed in this boot: not scanned");
    assert_eq!(state.applied().log_id, applied.log_id);
    assert_eq!(state.applied().state_hash, applied.state_hash);
    // The previous open cleared the clean-shutdown flag, so this one scans.
    assert!(matches!(open(boot), Err(StateError::Damaged(_))));
    damage();
    open(boot).unwrap().close().unwrap();
    damage();
    assert!(matches!(open([8; 16]), Err(StateError::Damaged(_))), "another boot");
}

#[test]
fn after_a_kill_only_a_reboot_or_an_unverified_engine_causes_a_scan() {
    for kind in KINDS {
        let directory = tempfile::tempdir().unwrap();
        let engine = on_disk(kind, &directory);
        let open = |boot| State::open_in_boot(Arc::clone(&engine), ROOMY, [boot; 16]);
        let state = open(7).unwrap();
        replay(&state, &entries(1, 40));
        state.flush().unwrap();
        let live_bytes = state.live_bytes();
        assert_eq!([7, 8].map(|boot| open(boot).unwrap().live_bytes()), [live_bytes; 2]);
        // A start after a clean shutdown must prepare for a kill too.
        state.close().unwrap();
        open(7).unwrap();
        // The engine's own checksums stay valid, so only the scan notices this.
        let (at, _) = engine.range(&[1], &[255], 1).unwrap().remove(0);
        engine.write(vec![(at, None)]).unwrap();
        let kept = open(7).map(|state| state.live_bytes()).ok();
        assert_eq!(kept, (kind == EngineKind::Redb).then_some(live_bytes));
        assert!(matches!(open(8), Err(StateError::Damaged(_))), "another boot");
    }
}

#[test]
fn records_without_metadata_are_refused() {
    let engine = Arc::new(MemoryEngine::new());
    engine.write(vec![(vec![1, 1, 2], Some(vec![0; 20]))]).unwrap();
    assert!(matches!(open(&engine), Err(StateError::Damaged(_))));
}

#[test]
fn disk_engines_persist_the_state() {
    KINDS.into_iter().for_each(check_persistence);
}

fn check_persistence(kind: EngineKind) {
    let directory = tempfile::tempdir().unwrap();
    let entries = entries(5, 200);
    let expected = replay(&fresh(), &entries);
    {
        let state = State::open(on_disk(kind, &directory), ROOMY).unwrap();
        for entry in &entries {
            state.apply(entry).unwrap();
            if entry.id.unwrap().index % 10 == 0 {
                state.flush().unwrap();
            }
        }
        state.close().unwrap();
        assert!(state.engine_bytes() > 0);
    }
    let engine = on_disk(kind, &directory);
    // A different boot ID forces a full scan.
    let open = || State::open_in_boot(Arc::clone(&engine), ROOMY, [9; 16]);
    let state = open().unwrap();
    assert_eq!(state.applied().state_hash, expected);
    let (header, chunks) = chunks(&state);
    restore(&state, header, chunks);
    while state.flush().unwrap() {}
    assert_eq!(open().unwrap().applied().state_hash, expected);
    engine.clear().unwrap();
    assert_eq!(open().unwrap().applied().log_id, None);
}

#[test]
fn the_parallel_check_finds_a_missing_record_in_each_of_its_ranges() {
    use crate::state::{key, open, record};
    let engine = Arc::new(MemoryEngine::new());
    let state = State::open(engine.clone(), ROOMY).unwrap();
    super::export::fill(&state, open::PARALLEL_RECORDS_MIN, 1);
    assert_eq!(State::open(engine.clone(), ROOMY).unwrap().applied_id(), state.applied_id());
    for range in key::split(&key::everything()) {
        let [from, to] = [range.start, range.end].map(|key| record::GENERATION_FIRST.head(&key));
        let (key, value) = engine.range(&from, &to, 1).unwrap().remove(0);
        engine.write(vec![(key.clone(), None)]).unwrap();
        assert!(matches!(State::open(engine.clone(), ROOMY), Err(StateError::Damaged(_))));
        engine.write(vec![(key, Some(value))]).unwrap();
    }
}
