//! The scrub detects corruption without false alarms, while entries are applied concurrently.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::*;
use crate::state::EngineError;
use crate::state::engine::interrupted::InterruptedEngine;

/// Random writes and deletions among 240 keys, including multi-part values.
fn change(rng: &mut impl FnMut() -> u64) -> Command {
    let mut command = writes(Vec::new());
    for slot in 0..1 + rng() % 4 {
        let name = format!("d{}/k{}", rng() % 4, slot * 15 + rng() % 15);
        let length = [20, 300, 4_081, 9_000][(rng() % 4) as usize];
        command.writes.push(match rng() % 4 {
            0 => delete(&name),
            _ => put(&name, vec![rng() as u8; length]),
        });
    }
    command
}

fn round(state: &State, page: usize) -> Result<(), StateError> {
    let mut scrub = Scrub::default();
    while !state.scrub(&mut scrub, page)? {}
    Ok(())
}

#[test]
fn concurrent_applies_cause_no_false_alarm() {
    for seed in 0..40 {
        let mut rng = numbers(seed);
        let engine = Arc::new(MemoryEngine::new());
        let state = open(&engine).unwrap();
        (0..100).for_each(|_| drop(run(&state, &change(&mut rng))));
        let (mut scrub, mut rounds) = (Scrub::default(), 0);
        while rounds < 3 {
            for _ in 0..rng() % 3 {
                run(&state, &change(&mut rng));
            }
            if rng().is_multiple_of(4) {
                state.flush().unwrap();
            }
            rounds += u32::from(state.scrub(&mut scrub, 1 + (rng() % 40) as usize).unwrap());
        }
    }
}

fn interruptible(seed: u64) -> (Arc<InterruptedEngine>, State) {
    let (engine, mut rng) = (Arc::new(InterruptedEngine::default()), numbers(seed));
    let state = State::open(engine.clone(), ROOMY).unwrap();
    (0..100).for_each(|_| drop(run(&state, &change(&mut rng))));
    state.flush().unwrap();
    (engine, state)
}

/// In a large state, each of the scrub's reads waits for the disk, so it must not block applies.
#[test]
#[expect(clippy::disallowed_methods, reason = "a scrub that hangs must not hang the test")]
fn scrub_reads_do_not_block_applies() {
    for seed in 0..10 {
        let (engine, state) = interruptible(seed);
        let (applier, mut rng) = (state.clone(), numbers(100 + seed));
        engine.interrupt(move || {
            run(&applier, &change(&mut rng));
            applier.flush().unwrap();
            Ok(())
        });
        let (sender, receiver) = std::sync::mpsc::channel();
        std::thread::spawn(move || sender.send(round(&state, 30)));
        receiver.recv_timeout(Duration::from_secs(30)).expect("no apply waits for it").unwrap();
    }
}

#[test]
fn a_failed_read_is_retried_without_restarting_the_round() {
    let (engine, state) = interruptible(1);
    let mut rng = numbers(2);
    engine.interrupt(move || match rng() % 10 {
        0 => Err(EngineError("not now".into())),
        _ => Ok(()),
    });
    let (mut scrub, mut failures) = (Scrub::default(), 0);
    loop {
        match state.scrub(&mut scrub, 4) {
            Err(StateError::Engine(_)) => failures += 1,
            Err(error) => panic!("{error}"),
            Ok(false) => {}
            Ok(true) => break,
        }
    }
    assert!(failures > 10, "{failures}");
    assert_eq!(state.shared.read().scrubs, 1, "it never began anew");
}

#[test]
fn a_replaced_state_is_scrubbed_from_its_beginning() {
    let mut rng = numbers(5);
    let state = fresh();
    (0..50).for_each(|_| drop(run(&state, &change(&mut rng))));
    let mut scrub = Scrub::default();
    assert!(!state.scrub(&mut scrub, 5).unwrap());
    let (header, chunks) = chunks(&state);
    restore(&state, header, chunks);
    while !state.scrub(&mut scrub, 5).unwrap() {}
}

#[test]
fn every_flipped_bit_and_every_lost_record_is_found() {
    for seed in 0..60_u64 {
        let mut rng = numbers(seed);
        let engine = Arc::new(MemoryEngine::new());
        let state = open(&engine).unwrap();
        (0..40).for_each(|_| drop(run(&state, &change(&mut rng))));
        state.flush().unwrap();
        round(&state, 10).unwrap();
        // Corrupt any pair except the metadata, which every batch rewrites.
        let pairs = engine.range(&[1], &[255], 10_000).unwrap();
        let (at, mut value) = pairs[(rng() % pairs.len() as u64) as usize].clone();
        let bit = rng() as usize % (value.len() * 8);
        value[bit / 8] ^= 1 << (bit % 8);
        let damage = if seed.is_multiple_of(2) { Some(value) } else { None };
        engine.write(vec![(at, damage)]).unwrap();
        assert!(matches!(round(&state, 10), Err(StateError::Damaged(_))), "seed {seed}");
    }
}

/// Verifying the engine's files under constant writes raises no false alarm.
#[test]
fn files_are_read_while_the_engine_writes_them() {
    KINDS.into_iter().for_each(read_while_written);
}

fn read_while_written(kind: EngineKind) {
    let directory = tempfile::tempdir().unwrap();
    let state = State::open(on_disk(kind, &directory), ROOMY).unwrap();
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut rng = numbers(1);
            for number in 0..4_000_u32 {
                run(&state, &change(&mut rng));
                if number.is_multiple_of(8) {
                    state.flush().unwrap();
                }
            }
            done.store(true, Ordering::Release);
        });
        let mut rounds = 0;
        while !done.load(Ordering::Acquire) || rounds < 2 {
            round(&state, 64).unwrap();
            rounds += 1;
        }
    });
}

/// A bit flip in a running engine's file is either detected within one round or harmless, in which
/// case the state reopens unchanged.
#[test]
fn a_bit_that_flips_in_a_file_is_found_or_does_not_matter() {
    KINDS.into_iter().for_each(flip_bits);
}

fn flip_bits(kind: EngineKind) {
    let (mut found, mut harmless) = (0, 0);
    for seed in 0..24 {
        let mut rng = numbers(100 + seed);
        let directory = tempfile::tempdir().unwrap();
        let engine = on_disk(kind, &directory);
        let state = State::open(Arc::clone(&engine), ROOMY).unwrap();
        for number in 0..150_u32 {
            run(&state, &change(&mut rng));
            if number.is_multiple_of(8) {
                state.flush().unwrap();
            }
        }
        state.flush().unwrap();
        engine.flush().unwrap();
        round(&state, 64).unwrap();
        let path = directory.path().join(kind.file());
        let file = OpenOptions::new().read(true).write(true).open(path).unwrap();
        let at = rng() % file.metadata().unwrap().len();
        let mut byte = [0];
        file.read_exact_at(&mut byte, at).unwrap();
        byte[0] ^= 1 << (rng() % 8);
        file.write_all_at(&byte, at).unwrap();
        let expected = state.applied().state_hash;
        match round(&state, 64) {
            Err(StateError::Damaged(_)) => found += 1,
            Err(error) => panic!("seed {seed}: {error}"),
            Ok(()) => {
                harmless += 1;
                drop((state, engine));
                let engine = on_disk(kind, &directory);
                let state = State::open(engine, ROOMY).unwrap();
                assert_eq!(state.applied().state_hash, expected, "seed {seed}, byte {at}");
            }
        }
    }
    assert!(found >= 12, "found {found}, harmless {harmless}");
}

/// A start skips verification after a clean shutdown in the same boot. A corrupt state must
/// therefore not be marked clean, or every restart would hit the corruption again.
#[test]
fn a_corrupt_state_is_not_marked_as_cleanly_closed() {
    KINDS.into_iter().for_each(damage_unscanned);
}

fn damage_unscanned(kind: EngineKind) {
    let directory = tempfile::tempdir().unwrap();
    let open = || {
        let engine = kind.open(directory.path(), CACHE_BYTES)?;
        State::open_in_boot(engine, ROOMY, [7; 16])
    };
    let state = open().unwrap();
    for number in 0..600_u32 {
        let long = put(&format!("k{number}"), vec![number as u8; 4_000]);
        run(&state, &writes(vec![long]));
    }
    state.close().unwrap();
    drop(state);
    // Corrupt the files after opening, so that only later reads fail.
    let state = open().unwrap();
    let paths = std::fs::read_dir(&directory).unwrap().map(|file| file.unwrap().path());
    for path in paths.filter(|path| path.is_file()) {
        let file = OpenOptions::new().write(true).open(path).unwrap();
        for at in (0..file.metadata().unwrap().len()).step_by(1 << 10) {
            file.write_all_at(&[0x5a; 16], at).unwrap();
        }
    }
    assert!(matches!(read_all(&state), Err(StateError::Engine(_))));
    assert!(matches!(state.close(), Err(StateError::Damaged(_))));
    drop(state);
    assert!(open().is_err(), "it is scanned");
}

fn read_all(state: &State) -> Result<(), StateError> {
    let mut export = state.export()?;
    while export.next_chunk()?.is_some() {}
    Ok(())
}
