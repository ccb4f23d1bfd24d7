//! The change history.

use super::*;

fn with_event(bytes: usize) -> Command {
    Command { event: vec![7; bytes].into(), ..Command::default() }
}

fn revisions(state: &State, after: u64, bytes_max: usize) -> Option<(Vec<u64>, u64)> {
    let (rows, revision) = state.view().events(after, bytes_max).unwrap()?;
    Some((rows.iter().map(|row| row.revision).collect(), revision))
}

#[test]
fn events_of_applied_commands_survive_snapshots_and_restarts() {
    let engine = Arc::new(MemoryEngine::new());
    let state = open(&engine).unwrap();
    let failing = Command { conditions: vec![if_key(key("a"), 9)], ..with_event(1) };
    for command in [with_event(1), failing, with_event(1), with_event(1), with_event(0)] {
        run(&state, &command);
    }
    let (copy, (header, chunks)) = (fresh(), chunks(&state));
    restore(&copy, header, chunks);
    state.flush().unwrap();
    drop(state);
    for state in [copy, open(&engine).unwrap()] {
        for after in 0..=5 {
            let expected = [1, 3, 4].into_iter().filter(|revision| *revision > after).collect();
            assert_eq!(revisions(&state, after, 100), Some((expected, 5)));
        }
        assert_eq!(revisions(&state, 0, 2), Some((vec![1, 3], 3)));
        assert_eq!(revisions(&state, 6, 100), None);
    }
}

#[test]
fn the_history_is_bounded_by_count_and_by_size() {
    for (bytes, kept) in [(1, 32_768), (1 << 20, 8)] {
        let state = fresh();
        for _ in 0..kept + 2 {
            run(&state, &with_event(bytes));
        }
        assert_eq!(revisions(&state, 1, 1), None);
        assert_eq!(revisions(&state, 2, 1), Some((vec![3], 3)));
        assert_eq!(state.export().unwrap().header().record_count, kept + 1);
    }
}

#[test]
fn the_stored_format_is_stable() {
    let state = fresh();
    run(&state, &with_event(2));
    let records = &chunks(&state).1[0].records;
    let pairs: Vec<_> = records.iter().map(|it| (it.key.to_vec(), it.value.to_vec())).collect();
    assert_eq!(
        pairs,
        [(vec![8], vec![16, 1, 24, 2]), (vec![8, 0, 0, 0, 0, 0, 0, 0, 0], vec![7, 7])]
    );
}
