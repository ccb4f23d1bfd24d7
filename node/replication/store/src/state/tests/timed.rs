//! Tests with wall-clock thresholds. They need an idle machine, and run with `--features timed-tests`.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use super::pauses::fill;
use super::*;

#[expect(clippy::disallowed_methods, reason = "a pause is measured")]
fn now() -> std::time::Instant {
    std::time::Instant::now()
}

/// The longest apply while a copy is made under constant writes.
fn longest_apply(state: &State, rows: u64) -> Duration {
    let (done, longest) = (AtomicBool::new(false), AtomicU64::new(0));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !done.load(Ordering::Acquire) {
                std::thread::sleep(Duration::from_millis(15));
                while state.flush().unwrap() {}
            }
        });
        scope.spawn(|| {
            let (mut rng, mut applied) = (numbers(3), 0_u64);
            while !done.load(Ordering::Acquire) {
                let number = rng() % rows;
                let at = format!("d{}/{number}", number % 64);
                let command = writes(vec![put(&at, vec![rng() as u8; 1_000])]);
                let before = now();
                run(state, &command);
                longest.fetch_max(before.elapsed().as_micros() as u64, Ordering::AcqRel);
                applied += 1;
                if applied.is_multiple_of(20) {
                    std::thread::sleep(Duration::from_millis(10));
                }
            }
        });
        let mut export = state.export().unwrap();
        while export.next_chunk().unwrap().is_some() {
            // A snapshot's disk takes its time. Whoever waited for all of it would wait too long.
            std::thread::sleep(Duration::from_millis(5));
        }
        drop(export);
        done.store(true, Ordering::Release);
    });
    Duration::from_micros(longest.into_inner())
}

/// With an undo that holds all that changes, and with one that has to be written down.
#[test]
fn applies_do_not_wait_for_a_copy() {
    const ROWS: u64 = 16 << 10;
    let undos = [64 << 20, 512 << 10];
    for (kind, undo_bytes_max) in
        KINDS.into_iter().flat_map(|kind| undos.map(|bytes| (kind, bytes)))
    {
        let directory = tempfile::tempdir().unwrap();
        let engine = on_disk(kind, &directory);
        let state = State::open(engine, StateConfig { undo_bytes_max, ..ROOMY }).unwrap();
        fill(&state, ROWS, 1_000);
        // Other tests want the processors, too. A pause that the copy makes is there each time.
        let longest: Vec<Duration> = (0..5).map(|_| longest_apply(&state, ROWS)).collect();
        println!("{kind:?}, undo {undo_bytes_max}: {longest:?}");
        assert!(longest.iter().any(|pause| *pause < Duration::from_millis(100)), "{longest:?}");
    }
}
