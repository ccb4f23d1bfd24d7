//! Exports under constant writes: they complete, memory stays bounded, and applies barely wait.

use std::time::Duration;

use super::*;

pub(super) fn fill(state: &State, rows: u64, bytes: usize) {
    for number in 0..rows {
        let value = vec![number as u8; bytes];
        run(state, &writes(vec![put(&format!("d{}/{number}", number % 64), value)]));
        if number.is_multiple_of(64) {
            state.flush().unwrap();
        }
    }
    while state.flush().unwrap() {}
}

/// Repeatedly overwrites the records between an export's chunks. The undo buffer is much smaller
/// than the changes.
fn export_under_writes(engine: Arc<dyn StateEngine>, rows: u64) {
    let tight = StateConfig { undo_bytes_max: 256 << 10, ..ROOMY };
    let state = State::open(engine, tight).unwrap();
    fill(&state, rows, 3_000);
    let (expected_header, expected) = chunks(&state);
    let mut export = state.export().unwrap();
    let mut copied = Vec::new();
    let mut rng = numbers(7);
    while let Some(chunk) = export.next_chunk().unwrap() {
        copied.push(chunk);
        for _ in 0..rows / 2 {
            let number = rng() % (rows + rows / 4);
            let at = format!("d{}/{number}", number % 64);
            let long = vec![1; [10, 3_000, 9_000][(rng() % 3) as usize]];
            let write = if rng().is_multiple_of(4) { delete(&at) } else { put(&at, long) };
            run(&state, &writes(vec![write]));
            assert!(state.shared.read().undo.bytes() <= 256 << 10);
        }
        // Concurrent readers still see the newest state.
        assert_eq!(state.view().revision(), state.applied_id().unwrap().index);
    }
    assert_eq!(*export.header(), expected_header);
    assert!(copied == expected, "the export reflects its own revision");
    drop(export);
    while state.flush().unwrap() {}
    let left = state.shared.engine.range(&[251], &[255], 1).unwrap();
    assert!(left.is_empty(), "nothing is left of the before-images");
}

#[test]
fn an_export_completes_under_constant_writes() {
    export_under_writes(Arc::new(MemoryEngine::new()), 1_500);
}

#[test]
fn an_export_completes_under_constant_writes_on_disk() {
    for kind in KINDS {
        let directory = tempfile::tempdir().unwrap();
        export_under_writes(on_disk(kind, &directory), 400);
    }
}

#[test]
fn spilled_before_images_are_deleted_after_a_crash() {
    let engine = Arc::new(MemoryEngine::new());
    let tight = StateConfig { undo_bytes_max: 20_000, ..ROOMY };
    let state = State::open(Arc::clone(&engine) as Arc<dyn StateEngine>, tight).unwrap();
    fill(&state, 20, 3_000);
    let export = state.export().unwrap();
    fill(&state, 20, 3_001);
    assert!(!engine.range(&[251], &[255], 1).unwrap().is_empty());
    std::mem::forget(export);
    let state = open(&engine).unwrap();
    while state.flush().unwrap() {}
    assert!(engine.range(&[251], &[255], 1).unwrap().is_empty());
}

/// The test holds the flush lock throughout, as a lagging flusher does.
#[test]
fn a_blocked_apply_waits_for_room_and_not_for_the_flush_lock() {
    let tight = StateConfig { overlay_bytes_max: 10_000, ..ROOMY };
    let state = State::open(Arc::new(MemoryEngine::new()), tight).unwrap();
    assert!(!state.is_congested());
    run(&state, &writes(vec![put("long", vec![0; 10_000])]));
    assert!(state.is_congested());
    let (done, applied) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        let mut flusher = state.shared.flush_lock();
        scope.spawn(|| {
            run(&state, &writes(vec![put("next", "one")]));
            done.send(()).unwrap();
        });
        assert!(applied.recv_timeout(Duration::from_millis(100)).is_err(), "there is no room");
        state.shared.flush_locked(&mut flusher).unwrap();
        applied.recv_timeout(Duration::from_secs(30)).expect("there is room");
    });
}

/// Reading the undo buffer blocks applies, so a page must stay small however much has changed.
#[test]
fn scans_of_an_old_view_return_bounded_pages() {
    let state = fresh();
    let rows = || (0..1_000).map(|number| format!("d/{number}"));
    run(&state, &writes(rows().map(|row| put(&row, "old")).collect()));
    let (view, count) = (state.view(), state.shared.read().position.record_count);
    run(&state, &writes(rows().map(|row| delete(&row)).collect()));
    state.flush().unwrap();
    let mut rest = Some(crate::state::key::everything());
    let mut found = 0;
    while let Some(range) = rest {
        let page = view.page(&range, 10).unwrap();
        assert!(page.found.len() <= 30, "{} at once", page.found.len());
        found += page.found.len();
        rest = page.next.map(|next| next..range.end);
    }
    assert_eq!(found as u64, count);
}

/// Requests overlap, and each adds a row to the same directory, which rewrites its record.
#[test]
fn an_export_does_not_retain_the_before_images_of_closed_views() {
    let tight = StateConfig { undo_bytes_max: 20_000, ..ROOMY };
    let state = State::open(Arc::new(MemoryEngine::new()), tight).unwrap();
    run(&state, &writes(vec![put("d/first", "one")]));
    let (_, expected) = chunks(&state);
    let mut export = state.export().unwrap();
    let mut requests = [(); 4].map(|()| state.view());
    for number in 0..2_000 {
        requests[number % 4] = state.view();
        run(&state, &writes(vec![put(&format!("d/{number}"), "new")]));
    }
    state.flush().unwrap();
    assert!(export.next_chunk().unwrap().as_slice() == expected);
    assert!(state.shared.read().undo.spill_generations().is_empty(), "nothing was spilled");
}

#[test]
fn concurrent_exports_at_different_revisions_all_complete() {
    let tight = StateConfig { undo_bytes_max: 40_000, ..ROOMY };
    let state = State::open(Arc::new(MemoryEngine::new()), tight).unwrap();
    let copies = [40, 20, 10].map(|rows| {
        fill(&state, rows, 3_000);
        (chunks(&state).1, state.export().unwrap())
    });
    fill(&state, 50, 3_001);
    for (expected, mut export) in copies {
        assert!(export.next_chunk().unwrap().as_slice() == expected);
    }
}
