//! The key filter never reports an existing key as absent.

use super::*;
use crate::state::record::GENERATION_FIRST;

/// A random write or deletion of one of 600 keys, about half of which exist.
fn change(rng: &mut impl FnMut() -> u64) -> Command {
    let name = format!("d{}/k{}", rng() % 6, rng() % 100);
    let value = vec![rng() as u8; 3_000];
    writes(vec![if rng().is_multiple_of(2) { delete(&name) } else { put(&name, value) }])
}

#[test]
fn the_filter_includes_exported_and_concurrently_created_keys() {
    for seed in 0..4 {
        let mut rng = numbers(seed);
        let (state, searching) = (fresh(), fresh());
        let mut run_some = |count| {
            for _ in 0..count {
                let command = change(&mut rng);
                searching.shared.write().filter = None;
                assert_eq!(run(&state, &command), run(&searching, &command));
            }
            state.flush().unwrap();
            assert_eq!(state.applied().state_hash, searching.applied().state_hash, "seed {seed}");
        };
        run_some(600);
        for _ in 0..3 {
            let mut export = state.export().unwrap();
            while export.next_chunk().unwrap().is_some() {
                run_some(60);
            }
            run_some(300);
        }
    }
}

#[test]
fn an_export_or_scrub_builds_the_filter_after_a_restart() {
    check_filter_is_built_by(|state| drop(chunks(state)));
    check_filter_is_built_by(|state| {
        let mut scrub = Scrub::default();
        while !state.scrub(&mut scrub, 1).unwrap() {}
    });
}

fn check_filter_is_built_by(visit_all_keys: impl FnOnce(&State)) {
    let engine = Arc::new(MemoryEngine::new());
    let state = open(&engine).unwrap();
    run(&state, &writes(vec![put("d/k", "v")]));
    state.flush().unwrap();
    let state = open(&engine).unwrap();
    assert!(state.shared.read().filter.is_none());
    visit_all_keys(&state);
    // Store a corrupt record under the new key, so that searching the engine for it would fail.
    let at = crate::state::key::row(&key("d/new")).unwrap();
    engine.write(vec![(GENERATION_FIRST.head(&at), Some(vec![0]))]).unwrap();
    assert_eq!(run(&state, &writes(vec![put("d/new", "v")])), Outcome::Applied { revision: 2 });
    assert_eq!(run(&state, &writes(vec![put("d/k", "w")])), Outcome::Applied { revision: 3 });
    state.flush().unwrap();
    assert_eq!(open(&engine).unwrap().applied().state_hash, state.applied().state_hash);
}
