//! Checks the redb engine against an in-memory map, across compactions, crashes and corruption.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use tempfile::TempDir;

use super::*;
use crate::state::tests::numbers;

type Model = BTreeMap<Vec<u8>, Vec<u8>>;

fn open(directory: &TempDir) -> Result<RedbEngine, EngineError> {
    RedbEngine::open(directory.path(), 4 << 20)
}

fn key(number: u64) -> Vec<u8> {
    number.to_be_bytes().to_vec()
}

/// A unique value that starts with its key.
fn value(number: u64, version: u64, bytes: usize) -> Vec<u8> {
    [key(number), key(version)].concat().repeat(bytes / 16)
}

/// A random batch of small values, large values and deletions. A key may repeat. Most batches are
/// large enough to be buffered.
fn batch(rng: &mut impl FnMut() -> u64, keys: u64) -> Writes {
    let pairs = if rng().is_multiple_of(5) { 3 } else { 250 };
    let write = |_| {
        let number = rng() % keys;
        let bytes = [16, INLINE_BYTES_MAX, INLINE_BYTES_MAX + 16, 4_000, 4_000][rng() as usize % 5];
        (key(number), (!rng().is_multiple_of(8)).then(|| value(number, rng(), bytes)))
    };
    (0..pairs).map(write).collect()
}

fn write(engine: &RedbEngine, model: &mut Model, writes: Writes) {
    for (key, value) in writes.clone() {
        match value {
            Some(value) => model.insert(key, value),
            None => model.remove(&key),
        };
    }
    engine.write(writes).unwrap();
}

fn everything(engine: &RedbEngine) -> Model {
    engine.range(&[], &[u8::MAX], usize::MAX).unwrap().into_iter().collect()
}

/// The value log's segment files, oldest first.
fn segments(directory: &TempDir) -> Vec<PathBuf> {
    let files = fs::read_dir(directory).unwrap().map(|file| file.unwrap().path());
    let files = files.filter(|path| !path.ends_with(FILE) && !path.ends_with(close_record::FILE));
    files.collect::<BTreeSet<_>>().into_iter().collect()
}

fn log_bytes(directory: &TempDir) -> u64 {
    segments(directory).iter().map(|path| fs::metadata(path).unwrap().len()).sum()
}

fn verify_all(engine: &RedbEngine) -> Verified {
    let mut steps = std::iter::repeat_with(|| engine.verify(1 << 20).unwrap());
    steps.find(|verified| *verified != Verified::More).unwrap()
}

#[test]
fn it_matches_an_ordered_map_during_buffering_and_compaction() {
    let (directory, mut rng, mut model) = (tempfile::tempdir().unwrap(), numbers(1), Model::new());
    let engine = open(&directory).unwrap();
    let (mut buffering, mut compacting) = (0, 0);
    for _ in 0..300 {
        write(&engine, &mut model, batch(&mut rng, 12_000));
        buffering += u32::from(!engine.buffered().is_empty());
        compacting += u32::from(engine.writer.lock().unwrap().compaction.is_some());
        for _ in 0..10 {
            let (from, limit) = (rng() % 12_000, rng() as usize % 40);
            let (from, to) = (key(from), key((from + rng() % 100).saturating_sub(5)));
            let found = engine.get(&from).unwrap();
            assert!(found.as_deref() == model.get(&from).map(Vec::as_slice));
            let found = engine.range(&from, &to, limit).unwrap();
            let expected = model.range::<[u8], _>(bounds(&from, &to)).take(limit);
            assert!(found.iter().map(|(key, value)| (key, value)).eq(expected));
        }
    }
    assert!(buffering > 100 && compacting > 5, "both were exercised: {buffering}, {compacting}");
    assert!(everything(&engine) == model);
    assert_eq!(verify_all(&engine), Verified::Whole);
}

#[test]
fn a_crash_keeps_flushed_data_and_ends_at_a_batch_boundary() {
    let (directory, mut rng, mut model) = (tempfile::tempdir().unwrap(), numbers(2), Model::new());
    let mut lost = 0;
    for _ in 0..25 {
        let engine = open(&directory).unwrap();
        let mut ends = vec![model.clone()];
        for _ in 0..rng() % 20 {
            write(&engine, &mut model, batch(&mut rng, 3_000));
            if rng().is_multiple_of(10) {
                engine.flush().unwrap();
                ends.clear();
            }
            ends.push(model.clone());
        }
        drop(engine);
        model = everything(&open(&directory).unwrap());
        assert!(ends.contains(&model));
        lost += u32::from(ends.last() != Some(&model));
    }
    assert!(lost > 5, "buffered batches were lost: {lost}");
}

/// Each batch writes one value that is never overwritten, so only compaction can free a segment.
/// Most pairs in the tree are inline values, which compaction must scan past.
#[test]
fn compaction_bounds_the_value_log() {
    let (directory, mut model) = (tempfile::tempdir().unwrap(), Model::new());
    let engine = open(&directory).unwrap();
    let short = (1 << 20..).take(60_000).map(|number| (key(number), Some(Vec::new())));
    write(&engine, &mut model, short.collect());
    for round in 0..200 {
        let numbers = (0..250).chain([1_000 + round]);
        let writes = numbers.map(|number| (key(number), Some(value(number, round, 4_000))));
        write(&engine, &mut model, writes.collect());
        if round.is_multiple_of(4) {
            engine.flush().unwrap();
        }
        assert!(log_bytes(&directory) < 24 << 20, "{} after {round}", log_bytes(&directory));
    }
    assert!(everything(&engine) == model);
    assert!(engine.size_bytes() > log_bytes(&directory));
    engine.clear().unwrap();
    assert_eq!((everything(&engine).len(), segments(&directory).len()), (0, 1));
}

#[test]
fn a_large_tree_is_not_scanned_to_free_little_space() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(&directory).unwrap();
    let short = (1 << 20..).take(160_000).map(|number| (key(number), Some(Vec::new())));
    engine.write(short.collect()).unwrap();
    // Each round fills a segment, in which only the small value stays live.
    let compacts_after = |round| {
        let put = |number, bytes| (key(number), Some(value(number, round, bytes)));
        engine.write(vec![put(0, 4 << 20), put(round, 1_024)]).unwrap();
        engine.flush().unwrap();
        engine.writer.lock().unwrap().compaction.is_some()
    };
    assert_eq!([1, 2, 3, 4].map(compacts_after), [false, false, false, true]);
}

#[test]
fn a_compaction_takes_all_nearly_dead_segments_but_few_fuller_ones() {
    let directory = tempfile::tempdir().unwrap();
    let log = ValueLog::open(directory.path()).unwrap();
    for _ in 0..9 {
        log.append(&[&vec![0; 4 << 20]], &mut Vec::new()).unwrap();
    }
    let selected = |live_bytes| {
        log.set_live_bytes(std::iter::repeat(live_bytes));
        log.sparsest(0).len()
    };
    assert_eq!([1_024, 1 << 20, 2 << 20].map(selected), [8, 4, 0]);
}

#[test]
fn the_write_buffer_is_bounded() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(&directory).unwrap();
    for round in 0..50 {
        let numbers = round * 1_000..(round + 1) * 1_000;
        engine.write(numbers.map(|number| (key(number), Some(vec![0; 600]))).collect()).unwrap();
        assert!(engine.buffered().len() * BUFFERED_OVERHEAD_BYTES < BUFFERED_BYTES_MAX);
    }
}

#[test]
fn a_read_retries_if_its_segment_was_deleted() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(&directory).unwrap();
    let put = |number, bytes| (key(number), Some(value(number, 0, bytes)));
    engine.write(vec![put(1, 1_024), put(2, 1_024), put(3, 5 << 20)]).unwrap();
    let found = [1, 2, 3].map(|number| (key(number), engine.lookup(&key(number)).unwrap()));
    let first = segments(&directory).remove(0);
    engine.write(vec![put(2, 2_048), (key(3), None)]).unwrap();
    let bytes = log_bytes(&directory);
    engine.write(vec![(key(4), None)]).unwrap();
    assert_eq!(log_bytes(&directory), bytes, "deleting moves nothing");
    engine.write(vec![put(4, 1_024)]).unwrap();
    assert!(!first.exists(), "the first was moved, the second replaced, the third deleted");
    let now = found.map(|(key, stored)| engine.value(&key, stored).unwrap().map(Vec::from));
    assert_eq!(now, [put(1, 1_024).1, put(2, 2_048).1, None]);
}

#[test]
fn readers_miss_no_key_during_concurrent_writes() {
    let directory = tempfile::tempdir().unwrap();
    let engine = open(&directory).unwrap();
    let put = |number, version| (key(number), Some(value(number, version, 4_000)));
    engine.write((0..500).map(|number| put(number, 0)).collect()).unwrap();
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            let mut rng = numbers(3);
            for version in 1..300 {
                engine
                    .write((0..rng() % 200).map(|_| put(rng() % 500, version)).collect())
                    .unwrap();
            }
        });
        let mut before = everything(&engine);
        while !writer.is_finished() {
            let now = everything(&engine);
            assert!(now.keys().eq(before.keys()));
            assert!(now.iter().all(|(key, value)| value.starts_with(key) && *value >= before[key]));
            assert_eq!(verify_all(&engine), Verified::Whole);
            before = now;
        }
    });
}

/// An engine with two segments, and the path of the first.
fn filled(directory: &TempDir) -> (RedbEngine, PathBuf) {
    let engine = open(directory).unwrap();
    for number in 0..6 {
        engine.write(vec![(key(number), Some(value(number, 0, 1_000_000)))]).unwrap();
    }
    engine.flush().unwrap();
    (engine, segments(directory).remove(0))
}

#[test]
fn a_corrupt_value_fails_reads_and_reopening() {
    let flip = |file: &fs::File| file.write_all_at(&[0xaa], 999_999).unwrap();
    let cut = |file: &fs::File| file.set_len(999_999).unwrap();
    for damage in [flip, cut] {
        let directory = tempfile::tempdir().unwrap();
        let (engine, first) = filled(&directory);
        damage(&OpenOptions::new().write(true).open(first).unwrap());
        assert!(engine.get(&key(5)).is_ok() && !engine.is_corrupted());
        assert!(engine.get(&key(0)).is_err() && engine.is_corrupted());
        drop(engine);
        assert!(open(&directory).is_err());
    }
}

#[test]
fn verify_finds_unread_corruption_in_every_segment() {
    for which in 0..2 {
        let directory = tempfile::tempdir().unwrap();
        let (engine, _) = filled(&directory);
        assert_eq!(verify_all(&engine), Verified::Whole);
        let file = OpenOptions::new().write(true).open(&segments(&directory)[which]).unwrap();
        file.write_all_at(&[0xaa], file.metadata().unwrap().len() - 1).unwrap();
        assert!(matches!(verify_all(&engine), Verified::Damaged(_)) && engine.is_corrupted());
    }
}

#[test]
fn verification_completes_even_if_appends_outrun_it() {
    let directory = tempfile::tempdir().unwrap();
    let (engine, _) = filled(&directory);
    let is_whole = |number| {
        engine.write(vec![(key(number), Some(vec![0; 2 << 20]))]).unwrap();
        engine.verify(1 << 20).unwrap() == Verified::Whole
    };
    assert!((10..50).any(is_whole));
}

#[test]
fn after_a_write_that_failed_nothing_more_is_appended() {
    let directory = tempfile::tempdir().unwrap();
    let (engine, first) = filled(&directory);
    fs::remove_file(&first).unwrap();
    fs::create_dir(first).unwrap();
    let replace_all = || engine.write((0..6).map(|n| (key(n), Some(vec![0; 1_024]))).collect());
    replace_all().unwrap_err();
    let bytes = engine.size_bytes();
    replace_all().unwrap_err();
    assert_eq!(engine.size_bytes(), bytes);
}

#[test]
fn opening_fails_if_a_live_segment_is_missing() {
    let directory = tempfile::tempdir().unwrap();
    let (_, first) = filled(&directory);
    fs::remove_file(first).unwrap();
    let error = open(&directory).err().unwrap().to_string();
    assert!(error.contains("0000000000.values is corrupt"), "{error}");
}

#[test]
fn a_tree_with_the_old_layout_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let db = ::redb::Database::create(directory.path().join(FILE)).unwrap();
    let transaction = db.begin_write().unwrap();
    transaction.open_table(::redb::TableDefinition::<&[u8], &[u8]>::new("pairs")).unwrap();
    transaction.commit().unwrap();
    drop(db);
    assert!(open(&directory).err().unwrap().to_string().contains("another version"));
}

#[test]
fn only_a_clean_shutdown_skips_the_full_check() {
    let (directory, mut rng, mut model) = (tempfile::tempdir().unwrap(), numbers(4), Model::new());
    let (mut was_closed, mut live_bytes) = (false, Vec::new());
    for closes in [true, true, false, true, true, false, false] {
        let engine = open(&directory).unwrap();
        assert_eq!((engine.was_closed(), engine.values.live_bytes()), (was_closed, live_bytes));
        assert!(everything(&engine) == model);
        (0..8).for_each(|_| write(&engine, &mut model, batch(&mut rng, 3_000)));
        let ended = if closes { engine.close() } else { engine.flush() };
        ended.unwrap();
        (was_closed, live_bytes) = (closes, engine.values.live_bytes());
    }
}

#[test]
fn any_change_to_closed_files_causes_the_full_check() {
    let flip = |path: &Path, _: &[u8]| {
        let mut bytes = fs::read(path).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        fs::write(path, bytes).unwrap();
    };
    let roll_back = |path: &Path, older: &[u8]| fs::write(path, older).unwrap();
    let delete = |path: &Path, _: &[u8]| fs::remove_file(path).unwrap();
    for name in [FILE, "0000000000.values", close_record::FILE] {
        for damage in [flip, roll_back, delete] {
            let directory = tempfile::tempdir().unwrap();
            let path = directory.path().join(name);
            let [older, _] = [0, 1].map(|number| {
                let engine = open(&directory).unwrap();
                engine.write(vec![(key(number), Some(value(number, 0, 10_000)))]).unwrap();
                engine.close().unwrap();
                fs::read(&path).unwrap()
            });
            damage(&path, &older);
            match open(&directory) {
                Ok(engine) => assert!(!engine.was_closed() && !name.ends_with("values"), "{name}"),
                Err(_) => assert_ne!(name, close_record::FILE),
            }
        }
    }
}

#[test]
fn closing_does_not_hide_earlier_corruption() {
    let directory = tempfile::tempdir().unwrap();
    let (engine, first) = filled(&directory);
    OpenOptions::new().write(true).open(first).unwrap().write_all_at(&[0xaa], 99).unwrap();
    engine.close().unwrap();
    drop(engine);
    assert!(open(&directory).is_err());
}

/// Writes and crashes interrupt the steps. Most of what is deleted is spread over all files.
#[test]
fn deleted_values_of_any_size_return_their_space() {
    for (bytes, keys) in [(INLINE_BYTES_MAX, 60_000), (4_000, 10_000), (1 << 20, 60)] {
        let (directory, mut rng) = (tempfile::tempdir().unwrap(), numbers(keys));
        let (mut engine, mut model) = (open(&directory).unwrap(), Model::new());
        for part in Vec::from_iter(0..keys).chunks((1 << 20) / bytes) {
            let puts = part.iter().map(|number| (key(*number), Some(value(*number, 0, bytes))));
            write(&engine, &mut model, puts.collect());
        }
        let deleted = (0..keys).filter(|number| number % 7 > 0).map(|number| (key(number), None));
        write(&engine, &mut model, deleted.collect());
        let live_bytes = (model.len() * bytes) as u64;
        let before = engine.size_bytes();
        while engine.reclaim(live_bytes, 0).unwrap() {}
        assert!(engine.size_bytes() <= before, "without room, nothing is copied");

        let mut steps = 0;
        while engine.reclaim(live_bytes, u64::MAX).unwrap() {
            let (put, deleted) = (rng() % keys, rng() % keys / 7 * 7);
            let writes = vec![(key(put), Some(value(put, rng(), 16))), (key(deleted), None)];
            write(&engine, &mut model, writes);
            steps += 1;
            if steps == 2 {
                drop(engine);
                engine = open(&directory).unwrap();
            }
            assert!(steps < 100 && everything(&engine) == model, "{bytes} bytes, step {steps}");
        }
        let after = engine.size_bytes();
        assert!(after < 2 * live_bytes + (8 << 20) && 2 * after < before, "{before}, then {after}");
        engine.close().unwrap();
        drop(engine);
        let engine = open(&directory).unwrap();
        assert!(engine.was_closed() && everything(&engine) == model);
    }
}
