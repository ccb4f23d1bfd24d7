//! A full disk: the log waits without acknowledging anything, and resumes when there is space.

use super::*;

fn fill(rig: &Rig) {
    rig.disk.set_space_bytes_max(Some(rig.disk.used_bytes()));
}

#[test]
fn a_full_disk_delays_acknowledgements_until_there_is_space() {
    let mut rig = Rig::new();
    rig.append(1, 0..2, 100);
    let results = Results::default();
    fill(&rig);
    // Some entries fit in the current segment, but they are not acknowledged either.
    rig.log.append((2..9).map(|at| entry(1, at, 1_000)).collect(), record_result(&results, 0));
    rig.log.save_vote(vote(3), record_result(&results, 1));
    rig.log.truncate_after(Some(id(1, 7)), record_result(&results, 2));
    for _ in 0..3 {
        assert!(!rig.writer.drain());
        assert!(rig.writer.waits_for_space() && !rig.writer.has_failed());
        assert!(rig.log.progress().full);
    }
    assert_eq!(rig.log.synced(), Some(id(1, 1)));
    assert_eq!(rig.indexes().len(), 8, "readable at once, as always");
    assert!(results.lock().unwrap().is_empty());
    rig.disk.set_space_bytes_max(None);
    while rig.writer.drain() {}
    assert!(!rig.writer.waits_for_space() && !rig.log.progress().full);
    assert_eq!(*results.lock().unwrap(), [(0, true), (1, true), (2, true)]);
    rig.disk.power_cut(|| 0);
    let rig = Rig::on(rig.disk, 2);
    assert_eq!((rig.indexes().len(), rig.log.vote()), (8, Some(vote(3))));
}

#[test]
fn a_failed_preallocation_leaves_no_file() {
    let mut rig = Rig::new();
    fill(&rig);
    let before = rig.disk.contents().into_iter().map(|(path, _)| path).collect::<Vec<_>>();
    // Half a segment fits.
    rig.disk.set_space_bytes_max(Some(rig.disk.used_bytes() + SEGMENT_BYTES_MIN / 2));
    rig.log.append((0..9).map(|at| entry(1, at, 1_000)).collect(), ignore());
    assert!(!rig.writer.drain());
    let after = rig.disk.contents().into_iter().map(|(path, _)| path).collect::<Vec<_>>();
    assert_eq!(after, before);
}

#[test]
fn a_new_segment_takes_a_small_share_of_the_free_space() {
    const MIB: u64 = 1 << 20;
    let disk = MemoryDisk::new();
    let config = LogConfig { segment_bytes: 4 * MIB, ..config(1) };
    let (log, mut writer) = Log::open(Arc::new(disk.clone()), config).unwrap();
    let mut indexes = 0..;
    for (free_mib, segment_mib) in [(1024, 4), (40, 2), (3, 1)] {
        let before = disk.used_bytes();
        disk.set_space_bytes_max(Some(before + free_mib * MIB));
        while disk.used_bytes() < before + MIB {
            log.append(vec![entry(1, indexes.next().unwrap(), 100_000)], ignore());
            assert!(writer.drain());
        }
        assert_eq!((disk.used_bytes() - before) / MIB, segment_mib, "{free_mib} MiB free");
    }
}

#[test]
fn a_rename_without_space_counts_as_a_full_disk() {
    let mut rig = Rig::new();
    rig.disk.fail_renames_for_space(true);
    let results = Results::default();
    rig.log.append((0..9).map(|at| entry(1, at, 1_000)).collect(), record_result(&results, 0));
    assert!(!rig.writer.drain() && rig.writer.waits_for_space());
    rig.disk.fail_renames_for_space(false);
    while rig.writer.drain() {}
    assert_eq!(*results.lock().unwrap(), [(0, true)]);
    assert_eq!(rig.restart().indexes().len(), 9);
}

#[test]
fn the_log_opens_on_a_full_disk() {
    let mut rig = Rig::new();
    rig.append(1, 0..9, 700);
    fill(&rig);
    rig.log.append((9..19).map(|at| entry(1, at, 700)).collect(), ignore());
    assert!(!rig.writer.drain());
    let results = Results::default();
    rig.log.save_vote(vote(1), record_result(&results, 0));
    drop(rig.writer);
    assert_eq!(*results.lock().unwrap(), [(0, false)]);
    rig.disk.crash();
    let rig = Rig::on(rig.disk, 1);
    assert!(rig.indexes().len() >= 9);
    assert_eq!(rig.log.vote(), None);
}

#[test]
fn a_failed_sync_after_a_full_disk_is_fatal() {
    let mut rig = Rig::new();
    fill(&rig);
    let results = Results::default();
    rig.log.append((0..9).map(|at| entry(1, at, 1_000)).collect(), record_result(&results, 0));
    assert!(!rig.writer.drain());
    rig.disk.set_space_bytes_max(None);
    rig.disk.fail_syncs(true);
    assert!(rig.writer.drain() && rig.writer.has_failed());
    assert_eq!(*results.lock().unwrap(), [(0, false)]);
}

/// With threads and real files, the writer waits for space, resumes by itself, and stops on close.
#[test]
fn the_writer_thread_waits_for_space_until_it_is_freed_or_the_log_closes() {
    for close_while_full in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let real = Arc::new(RealDisk::open(directory.path()).unwrap());
        let disk: Arc<dyn Disk> = real.clone();
        let config = LogConfig { segment_bytes: 64 << 10, ..config(1) };
        let (log, writer) = Log::open(Arc::clone(&disk), config.clone()).unwrap();
        let thread = std::thread::Builder::new().spawn(move || writer.run()).unwrap();
        let (sender, receiver) = std::sync::mpsc::channel();
        let append = |index| {
            let sender = sender.clone();
            let done: Done = Box::new(move |result| sender.send(result.is_ok()).unwrap());
            log.append(vec![entry(1, index, 1_000)], done);
        };
        append(0);
        assert!(receiver.recv().unwrap());
        real.set_bytes_max(Some(1));
        (1..1_000).for_each(append);
        while !log.progress().full {
            std::thread::yield_now();
        }
        if close_while_full {
            log.close();
        } else {
            real.set_bytes_max(None);
        }
        let good = (1..1_000).filter(|_| receiver.recv().unwrap()).count();
        assert_eq!(good == 999, !close_while_full, "{good} acknowledged");
        log.close();
        thread.join().unwrap();
        let (log, _writer) = Log::open(disk, config).unwrap();
        assert!(log.state().last.unwrap().index >= good as u64);
    }
}
