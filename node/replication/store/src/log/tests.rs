use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;

use super::format::ReadBatch;
use super::segment::BATCHES_OFFSET;
use super::*;
use crate::disk::{Disk, MemoryDisk, Open, RealDisk, read_all};
use crate::v1::entry::Payload;
use crate::v1::{Entry, Vote};

mod damage;
mod model;
mod space;

/// A log on an in-memory disk. The test drives its writer.
struct Rig {
    disk: MemoryDisk,
    boot: u8,
    log: Log,
    writer: LogWriter,
}

/// Callback results in call order: the operation's number and whether it succeeded.
type Results = Arc<Mutex<Vec<(usize, bool)>>>;

fn config(boot: u8) -> LogConfig {
    LogConfig { segment_bytes: SEGMENT_BYTES_MIN, cache_bytes_max: 3_000, boot_id: [boot; 16] }
}

fn id(term: u64, index: u64) -> LogId {
    LogId { term, leader_id: 1, index }
}

fn entry(term: u64, index: u64, bytes: usize) -> Entry {
    let command = Bytes::from(vec![(index % 251) as u8 + 1; bytes]);
    Entry { id: Some(id(term, index)), payload: Some(Payload::Command(command)) }
}

fn vote(term: u64) -> Vote {
    Vote { term, node_id: 1, committed: false }
}

fn ignore() -> Done {
    Box::new(|_| {})
}

fn record_result(results: &Results, number: usize) -> Done {
    let results = Arc::clone(results);
    Box::new(move |result| results.lock().unwrap().push((number, result.is_ok())))
}

fn open(disk: &MemoryDisk, boot: u8) -> Result<(Log, LogWriter), LogError> {
    Log::open(Arc::new(disk.clone()), config(boot))
}

impl Rig {
    fn new() -> Self {
        Self::on(MemoryDisk::new(), 1)
    }

    fn on(disk: MemoryDisk, boot: u8) -> Self {
        let (log, writer) = open(&disk, boot).unwrap();
        Self { disk, boot, log, writer }
    }

    /// Simulates a process crash and reopens the log.
    fn restart(self) -> Self {
        self.disk.crash();
        Self::on(self.disk, self.boot)
    }

    fn append(&mut self, term: u64, indexes: std::ops::Range<u64>, bytes: usize) {
        self.log.append(indexes.map(|index| entry(term, index, bytes)).collect(), ignore());
        while self.writer.drain() {}
    }

    fn indexes(&self) -> Vec<u64> {
        let range = self.log.state().purged.map_or(0, |purged| purged.index + 1);
        let entries = self.log.read(range..u64::MAX, usize::MAX).unwrap();
        entries.iter().map(|entry| entry.id.unwrap().index).collect()
    }

    fn segments(&self) -> Vec<String> {
        let names = self.disk.list(DIRECTORY).unwrap();
        names.into_iter().filter(|name| name.ends_with(".log")).collect()
    }
}

#[test]
fn entries_are_readable_before_and_durable_after_the_callback() {
    let mut rig = Rig::new();
    let results = Results::default();
    rig.log.append(vec![entry(1, 0, 10), entry(1, 1, 10)], record_result(&results, 0));
    rig.log.save_vote(vote(4), record_result(&results, 1));
    assert_eq!(rig.indexes(), [0, 1]);
    assert_eq!(rig.log.vote(), Some(vote(4)));
    assert!(results.lock().unwrap().is_empty());
    let before = rig.disk.syncs();
    assert!(rig.writer.drain());
    assert!(!rig.writer.drain());
    assert_eq!(rig.disk.syncs() - before, 1, "one group takes one sync");
    assert_eq!(*results.lock().unwrap(), [(0, true), (1, true)]);
    rig.disk.power_cut(|| 0);
    let rig = Rig::on(rig.disk, 2);
    assert_eq!((rig.indexes(), rig.log.vote()), (vec![0, 1], Some(vote(4))));
}

#[test]
fn unsynced_entries_are_lost_in_a_power_cut() {
    let mut rig = Rig::new();
    rig.append(1, 0..3, 10);
    rig.disk.fail_syncs(true);
    rig.append(1, 3..5, 10);
    rig.disk.fail_syncs(false);
    rig.disk.power_cut(|| 0);
    assert_eq!(Rig::on(rig.disk, 2).indexes(), [0, 1, 2]);
}

#[test]
fn recovery_syncs_entries_before_exposing_them() {
    let mut rig = Rig::new();
    rig.disk.fail_syncs(true);
    rig.append(1, 0..3, 10);
    rig.disk.fail_syncs(false);
    // The process died of the failed sync. The bytes are readable, but a later sync skips them.
    let rig = rig.restart();
    assert_eq!(rig.indexes(), [0, 1, 2]);
    rig.disk.power_cut(|| 0);
    assert_eq!(Rig::on(rig.disk, 2).indexes(), [0, 1, 2]);
}

#[test]
fn an_append_that_leaves_a_gap_is_refused_and_changes_nothing() {
    let mut rig = Rig::new();
    rig.append(1, 5..7, 10);
    let results = Results::default();
    for (number, bad) in [entry(1, 8, 1), entry(1, 6, 1), Entry::default()].into_iter().enumerate()
    {
        rig.log.append(vec![bad], record_result(&results, number));
    }
    rig.log.append(vec![entry(1, 7, 1)], record_result(&results, 3));
    rig.writer.drain();
    assert_eq!(*results.lock().unwrap(), [(0, false), (1, false), (2, false), (3, true)]);
    let found = rig.log.read(5..u64::MAX, usize::MAX).unwrap();
    assert_eq!(found.len(), 3);
    assert!(rig.log.read(4..9, usize::MAX).unwrap().is_empty(), "its start is not stored");
}

#[test]
fn the_maximum_index_is_rejected() {
    let mut rig = Rig::new();
    let results = Results::default();
    rig.log.append(vec![entry(1, u64::MAX, 1)], record_result(&results, 0));
    rig.log
        .append(vec![entry(1, u64::MAX - 1, 1), entry(1, u64::MAX, 1)], record_result(&results, 1));
    rig.log.append(vec![entry(1, u64::MAX - 1, 1)], record_result(&results, 2));
    rig.writer.drain();
    assert_eq!(*results.lock().unwrap(), [(0, false), (1, false), (2, true)]);
    assert_eq!(rig.restart().log.state().last, Some(id(1, u64::MAX - 1)));
}

#[test]
fn appends_continue_after_a_purge_beyond_the_end() {
    let mut rig = Rig::new();
    rig.append(1, 0..3, 10);
    rig.log.purge(id(2, 9), ignore());
    rig.append(2, 10..12, 10);
    let rig = rig.restart();
    assert_eq!(rig.log.state(), LogState { purged: Some(id(2, 9)), last: Some(id(2, 11)) });
    assert_eq!(rig.indexes(), [10, 11]);
}

#[test]
fn purged_segments_are_deleted_and_the_vote_survives() {
    let mut rig = Rig::new();
    rig.log.save_vote(vote(9), ignore());
    for at in 0..20 {
        rig.append(1, at * 3..at * 3 + 3, 600);
    }
    assert!(rig.segments().len() > 5, "{:?}", rig.segments());
    rig.log.purge(id(1, 57), ignore());
    rig.writer.drain();
    assert!(rig.segments().len() <= 2, "{:?}", rig.segments());
    let mut rig = rig.restart();
    assert_eq!((rig.indexes(), rig.log.vote()), (vec![58, 59], Some(vote(9))));
    rig.log.truncate_after(Some(id(1, 57)), ignore());
    rig.append(2, 58..60, 3_000);
    assert_eq!(rig.restart().indexes(), [58, 59]);
}

#[test]
fn the_purge_index_keeps_the_newest_closed_segments_that_fit() {
    let mut rig = Rig::new();
    // The last index of each closed segment.
    let mut ends = Vec::new();
    for index in 0..30 {
        rig.append(1, index..index + 1, 700);
        if rig.segments().len() > ends.len() + 1 {
            ends.push(index - 1);
        }
    }
    assert!(ends.len() > 3, "{ends:?}");
    let freed = |last| rig.log.bytes_freed_by_purge(last);
    for (position, &last) in ends.iter().enumerate() {
        assert_eq!(rig.log.purge_index_for(last, freed(last)), None);
        for pair in ends[..=position].windows(2) {
            let kept_bytes = freed(last) - freed(pair[0]);
            assert_eq!(rig.log.purge_index_for(last, kept_bytes), Some(pair[0]));
            assert_eq!(rig.log.purge_index_for(last, kept_bytes - 1), Some(pair[1]));
        }
    }
    assert_eq!(rig.log.purge_index_for(u64::MAX, 0), ends.last().copied(), "the active one stays");
}

#[test]
fn a_record_longer_than_a_segment_gets_one_of_its_own() {
    let mut rig = Rig::new();
    rig.append(1, 0..1, 3 * SEGMENT_BYTES_MIN as usize);
    rig.append(1, 1..3, 100);
    let rig = rig.restart();
    assert_eq!(rig.indexes(), [0, 1, 2]);
    let found = rig.log.read(0..1, 1).unwrap();
    assert_eq!(found, [entry(1, 0, 3 * SEGMENT_BYTES_MIN as usize)]);
}

#[test]
fn for_each_from_visits_every_entry_once() {
    let mut rig = Rig::new();
    (5..10).for_each(|index| rig.append(1, index..index + 1, 3 << 20));
    let mut visited = Vec::new();
    rig.log.for_each_from(6, |entry| visited.push(entry.id.unwrap().index)).unwrap();
    assert_eq!(visited, [6, 7, 8, 9]);
    assert!(rig.log.for_each_from(4, drop).is_err(), "its start is not stored");
    assert!(rig.log.for_each_from(10, drop).is_ok());
}

#[test]
fn reads_stop_at_the_byte_bound_and_return_one_entry_at_least() {
    let mut rig = Rig::new();
    rig.append(1, 0..30, 200);
    for rig in [Rig::on(rig.disk.clone(), 1), rig] {
        for start in [0, 3, 17, 29] {
            for bytes_max in [0, 1, 250, 1_000, 3_000] {
                let found = rig.log.read(start..30, bytes_max).unwrap();
                let bytes: usize = found.iter().map(prost::Message::encoded_len).sum();
                assert!(found.len() == 1 || bytes <= bytes_max, "{bytes} of {bytes_max}");
                let expected: Vec<_> =
                    (start..).take(found.len()).map(|at| entry(1, at, 200)).collect();
                assert!(!found.is_empty() && found == expected);
            }
        }
        assert_eq!(rig.log.read(28..u64::MAX, usize::MAX).unwrap().len(), 2);
        assert!(rig.log.read(30..40, 100).unwrap().is_empty());
        assert!(rig.log.read(5..5, 100).unwrap().is_empty());
    }
}

#[test]
fn entry_sizes_survive_a_restart() {
    let mut rig = Rig::new();
    rig.append(1, 0..30, 600);
    let bytes = |rig: &Rig| [0..30, 0..10, 10..90, 30..90].map(|range| rig.log.bytes_of(range));
    let before = bytes(&rig);
    let [all, first, rest, none] = before;
    assert!((18_000..21_000).contains(&all), "{all}");
    assert_eq!((first + rest, none), (all, 0));
    assert_eq!(bytes(&rig.restart()), before);
}

#[test]
fn cached_entries_count_with_their_size_on_disk() {
    let mut rig = Rig::new();
    rig.append(1, 0..5, 100);
    assert_eq!(rig.log.metrics().cache_bytes, rig.log.bytes_of(0..5));
}

#[test]
fn the_cache_is_bounded_but_keeps_unwritten_entries() {
    let mut rig = Rig::new();
    rig.append(1, 0..100, 300);
    assert!(rig.log.metrics().cache_bytes <= 3_000);
    rig.log.append((100..130).map(|at| entry(1, at, 300)).collect(), ignore());
    assert!(rig.log.metrics().cache_bytes > 9_000, "unwritten entries stay cached");
    assert_eq!(rig.indexes().len(), 130);
    rig.writer.drain();
    assert!(rig.log.metrics().cache_bytes <= 3_000);
    assert_eq!(rig.indexes().len(), 130);
}

#[test]
fn a_failed_sync_fails_its_group_and_everything_later() {
    let mut rig = Rig::new();
    let results = Results::default();
    rig.disk.fail_syncs(true);
    rig.log.append(vec![entry(1, 0, 10)], record_result(&results, 0));
    rig.log.save_vote(vote(1), record_result(&results, 1));
    assert!(rig.writer.drain());
    assert!(rig.writer.has_failed());
    rig.disk.fail_syncs(false);
    rig.log.purge(id(1, 0), record_result(&results, 2));
    rig.log.truncate_after(None, record_result(&results, 3));
    assert!(!rig.writer.drain());
    assert_eq!(*results.lock().unwrap(), [(0, false), (1, false), (2, false), (3, false)]);
}

#[test]
fn a_failed_write_fails_the_group() {
    let mut rig = Rig::new();
    let results = Results::default();
    rig.disk.fail_writes(true);
    rig.log.append((0..9).map(|at| entry(1, at, 1_000)).collect(), record_result(&results, 0));
    rig.writer.drain();
    assert!(rig.writer.has_failed());
    assert_eq!(*results.lock().unwrap(), [(0, false)]);
}

#[test]
fn the_synced_entry_tracks_groups_truncations_and_restarts() {
    let mut rig = Rig::new();
    assert_eq!(rig.log.synced(), None);
    rig.append(1, 0..3, 10);
    assert_eq!(rig.log.synced(), Some(id(1, 2)));
    rig.log.append(vec![entry(1, 3, 10), entry(1, 4, 10)], ignore());
    assert_eq!((rig.log.synced(), rig.log.state().last), (Some(id(1, 2)), Some(id(1, 4))));
    while rig.writer.drain() {}
    assert_eq!(rig.log.synced(), Some(id(1, 4)));
    // Entries that await truncation must not make their replacements look durable.
    rig.log.truncate_after(Some(id(1, 1)), ignore());
    rig.log.append((2..9).map(|at| entry(2, at, 10)).collect(), ignore());
    assert_eq!(rig.log.synced(), Some(id(1, 1)));
    rig.log.truncate_after(Some(id(2, 5)), ignore());
    assert_eq!(rig.log.synced(), Some(id(1, 1)));
    while rig.writer.drain() {}
    assert_eq!(rig.log.synced(), Some(id(2, 5)));
    rig.log.truncate_after(None, ignore());
    assert_eq!(rig.log.synced(), None);
    while rig.writer.drain() {}
    rig.log.purge(id(3, 20), ignore());
    assert_eq!(rig.log.synced(), None);
    while rig.writer.drain() {}
    assert_eq!(rig.log.synced(), Some(id(3, 20)));
    rig.append(3, 21..25, 10);
    let progress = rig.log.progress();
    assert_eq!((progress.synced, progress.last), (Some(id(3, 24)), Some(id(3, 24))));
    assert_eq!((progress.asked, progress.answered, progress.full), (8, 8, false));
    assert_eq!(rig.restart().log.synced(), Some(id(3, 24)));
}

#[test]
fn callbacks_run_once_if_the_writer_is_dropped_or_a_callback_panics() {
    let rig = Rig::new();
    let results = Results::default();
    rig.log.save_vote(vote(1), record_result(&results, 0));
    drop(rig.writer);
    rig.log.save_vote(vote(2), record_result(&results, 1));
    assert_eq!(*results.lock().unwrap(), [(0, false), (1, false)]);

    let mut rig = Rig::new();
    let results = Results::default();
    rig.log.save_vote(vote(1), record_result(&results, 0));
    rig.log.save_vote(vote(2), Box::new(|_| panic!("a caller's bug")));
    rig.log.save_vote(vote(3), record_result(&results, 2));
    let drained = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| rig.writer.drain()));
    assert!(drained.is_err());
    assert_eq!(*results.lock().unwrap(), [(0, true), (2, false)]);
}

#[test]
fn a_closed_log_rejects_new_operations_and_completes_queued_ones() {
    let Rig { log, writer, .. } = Rig::new();
    let results = Results::default();
    log.save_vote(vote(1), record_result(&results, 0));
    log.close();
    log.save_vote(vote(2), record_result(&results, 1));
    writer.run();
    assert_eq!(*results.lock().unwrap(), [(1, false), (0, true)]);
}

#[test]
fn the_waker_and_the_observer_are_called() {
    let mut rig = Rig::new();
    let (woken, observed) = (Arc::new(Mutex::new(0)), Arc::new(Mutex::new(Vec::new())));
    let (waker, events) = (Arc::clone(&woken), Arc::clone(&observed));
    rig.writer.set_waker(Arc::new(move || *waker.lock().unwrap() += 1));
    rig.writer.set_observer(Box::new(move |event| events.lock().unwrap().push(event)));
    rig.append(1, 0..2, 10);
    assert_eq!(*woken.lock().unwrap(), 1);
    let observed = observed.lock().unwrap();
    assert!(matches!(
        observed[..],
        [
            LogEvent::WriteBegins { .. },
            LogEvent::SyncBegins,
            LogEvent::SyncEnded { succeeded: true },
            LogEvent::GroupEnded { operations: 1 }
        ]
    ));
    let metrics = rig.log.metrics();
    assert_eq!((metrics.groups, metrics.operations, metrics.entries, metrics.syncs), (1, 1, 2, 1));
}

/// Shows that the in-memory disk exposes a missing `fsync`.
#[test]
fn a_skipped_fsync_loses_acknowledged_entries() {
    let mut rig = Rig::new();
    rig.append(1, 0..2, 10);
    rig.disk.skip_fsync(true);
    rig.append(1, 2..4, 10);
    rig.disk.power_cut(|| 0);
    assert_eq!(Rig::on(rig.disk, 2).indexes(), [0, 1]);
}

#[test]
fn the_writer_thread_works_on_real_files() {
    let directory = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(directory.path()).unwrap());
    let config = LogConfig { segment_bytes: 64 << 10, ..config(1) };
    let (log, writer) = Log::open(Arc::clone(&disk), config.clone()).unwrap();
    let thread = std::thread::Builder::new().spawn(move || writer.run()).unwrap();
    let (sender, receiver) = std::sync::mpsc::channel();
    for index in 0..2_000 {
        let sender = sender.clone();
        let done: Done = Box::new(move |result| sender.send(result.is_ok()).unwrap());
        log.append(vec![entry(1, index, 300)], done);
        if index % 100 == 0 {
            log.purge(id(1, index / 2), ignore());
        }
    }
    assert!((0..2_000).all(|_| receiver.recv().unwrap()));
    log.close();
    thread.join().unwrap();
    let (log, _writer) = Log::open(disk, config).unwrap();
    assert_eq!(log.state(), LogState { purged: Some(id(1, 950)), last: Some(id(1, 1_999)) });
    let found = log.read(951..2_000, usize::MAX).unwrap();
    assert!(found.into_iter().eq((951..2_000).map(|at| entry(1, at, 300))));
}

/// A log that holds one record of each kind.
fn one_of_each() -> Rig {
    let mut rig = Rig::new();
    rig.log.save_vote(Vote { term: 2, node_id: 3, committed: true }, ignore());
    rig.append(2, 0..3, 5);
    rig.log.truncate_after(Some(id(2, 1)), ignore());
    rig.log.purge(id(2, 0), ignore());
    rig.writer.drain();
    rig
}

#[test]
fn the_segment_and_sync_mark_formats_are_stable() {
    let rig = one_of_each();
    let path = format!("{DIRECTORY}/{}", rig.segments()[0]);
    assert_eq!(path, "log/00000000000000000001-00000000000000000000.log");
    crate::golden::check("log_segment.hex", &read_all(&rig.disk, &path).unwrap().unwrap());
    crate::golden::check("log_mark.hex", &read_all(&rig.disk, sync_mark::PATH).unwrap().unwrap());
    // A later segment, whose header has a non-empty summary.
    let mut rig = rig;
    rig.append(3, 2..3, 5_000);
    let path = format!("{DIRECTORY}/{}", rig.segments()[1]);
    let bytes = read_all(&rig.disk, &path).unwrap().unwrap();
    crate::golden::check("log_segment_header.hex", &bytes[..BATCHES_OFFSET]);
}
