//! Tests with wall-clock thresholds. They need an idle machine.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use super::export::fill;
use super::*;

#[expect(clippy::disallowed_methods, reason = "a pause is measured")]
fn now() -> std::time::Instant {
    std::time::Instant::now()
}

/// The longest latency of an apply during an export under constant writes.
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
            // Simulate a slow snapshot disk. An apply that waited for the whole export would exceed
            // the threshold.
            std::thread::sleep(Duration::from_millis(5));
        }
        drop(export);
        done.store(true, Ordering::Release);
    });
    Duration::from_micros(longest.into_inner())
}

/// Runs once with an undo buffer that holds all changes, and once with one that must spill.
#[test]
#[ignore = "faults: wall-clock threshold"]
fn applies_do_not_wait_for_an_export() {
    const ROWS: u64 = 16 << 10;
    let undos = [64 << 20, 512 << 10];
    for (kind, undo_bytes_max) in
        KINDS.into_iter().flat_map(|kind| undos.map(|bytes| (kind, bytes)))
    {
        let directory = tempfile::tempdir().unwrap();
        let engine = on_disk(kind, &directory);
        let state = State::open(engine, StateConfig { undo_bytes_max, ..ROOMY }).unwrap();
        fill(&state, ROWS, 1_000);
        // One fast run is enough. Other tests compete for the CPU, but a pause caused by the export
        // would occur in every run.
        let longest: Vec<Duration> = (0..5).map(|_| longest_apply(&state, ROWS)).collect();
        println!("{kind:?}, undo {undo_bytes_max}: {longest:?}");
        assert!(longest.iter().any(|pause| *pause < Duration::from_millis(100)), "{longest:?}");
    }
}
