//! Corrupt files: the log either refuses to open or has the right content. It never panics.

use prost::Message;

use super::*;
use crate::disk::DamageKind;
use crate::log::format::{Batch, Kind};
use crate::v1::Blank;

/// Paths and bytes.
type Files = Vec<(String, Vec<u8>)>;

/// A log's bounds, vote and entries.
type Content = (LogState, Option<Vote>, Vec<Entry>);

/// A log with several segments, a purge and a truncation, all acknowledged.
fn sample() -> Rig {
    build_sample(&mut |_| {})
}

/// Builds that log with one record per batch, and calls `step` after each batch.
fn build_sample(step: &mut dyn FnMut(&Rig)) -> Rig {
    let mut rig = Rig::new();
    let mut end = |rig: &mut Rig| {
        while rig.writer.drain() {}
        step(rig);
    };
    rig.log.save_vote(vote(3), ignore());
    end(&mut rig);
    for at in 0..16 {
        rig.append(1, at..at + 1, 700);
        end(&mut rig);
    }
    rig.log.truncate_after(Some(id(1, 12)), ignore());
    end(&mut rig);
    for at in 13..16 {
        rig.append(2, at..at + 1, 50);
        end(&mut rig);
    }
    rig.log.purge(id(1, 2), ignore());
    end(&mut rig);
    rig.log.save_vote(vote(4), ignore());
    end(&mut rig);
    rig.append(4, 16..17, 50);
    end(&mut rig);
    rig
}

/// The files and the log's content after each step.
fn history() -> Vec<(Files, Content)> {
    let mut history = Vec::new();
    build_sample(&mut |rig| history.push((rig.disk.contents(), content(&rig.log))));
    history
}

fn content(log: &Log) -> Content {
    let first = log.state().purged.map_or(0, |purged| purged.index + 1);
    (log.state(), log.vote(), log.read(first..u64::MAX, usize::MAX).unwrap())
}

fn copy_of(files: &[(String, Vec<u8>)]) -> MemoryDisk {
    let disk = MemoryDisk::new();
    disk.create_dir(DIRECTORY).unwrap();
    for (path, bytes) in files {
        disk.open(path, Open::New).unwrap().write_at(0, bytes).unwrap();
    }
    disk
}

/// Opens corrupt files in the same boot and in a later one. The log must refuse to open or contain
/// all acknowledged data. Returns the number of refusals.
fn check(files: &[(String, Vec<u8>)], what: &str) -> usize {
    let expected = content(&sample_log());
    let mut refused = 0;
    for boot in [1, 2] {
        match open(&copy_of(files), boot) {
            Ok((log, _writer)) => assert_eq!(content(&log), expected, "{what}"),
            Err(LogError::Damaged { file, what }) => {
                assert!(
                    files.iter().any(|(path, _)| *path == file) || file == sync_mark::PATH,
                    "{file}"
                );
                assert!(what.contains("rejoin") || what.contains("run the"), "{what}");
                refused += 1;
            }
            Err(error) => panic!("{what}: {error}"),
        }
    }
    refused
}

fn sample_log() -> Log {
    static LOG: std::sync::OnceLock<Log> = std::sync::OnceLock::new();
    LOG.get_or_init(|| sample().log).clone()
}

#[test]
fn a_flipped_byte_is_refused_or_harmless() {
    let files = sample().disk.contents();
    assert!(files.len() >= 4, "{} files", files.len());
    let mut refused = 0;
    for (number, (path, bytes)) in files.iter().enumerate() {
        for (offset, byte) in bytes.iter().enumerate() {
            // Corrupt only a sample of the zero bytes, most of which follow the last batch.
            if *byte == 0 && offset % 16 != 0 {
                continue;
            }
            for flip in [0x01, 0xff] {
                let mut damaged = files.clone();
                damaged[number].1[offset] ^= flip;
                refused += check(&damaged, &format!("{path} at {offset}"));
            }
        }
    }
    assert!(refused > 10_000, "{refused} refused");
}

#[test]
fn a_truncated_or_missing_file_is_refused_or_harmless() {
    let files = sample().disk.contents();
    for number in 0..files.len() {
        for length in (0..files[number].1.len()).step_by(37) {
            let mut damaged = files.clone();
            damaged[number].1.truncate(length);
            check(&damaged, &format!("{} cut at {length}", files[number].0));
        }
        let mut missing = files.clone();
        let (path, _) = missing.remove(number);
        if path != "log/next" {
            assert_eq!(check(&missing, &format!("{path} is missing")), 2, "{path}");
        }
    }
}

#[test]
fn a_zeroed_page_is_refused_or_harmless() {
    let files = sample().disk.contents();
    let mut refused = 0;
    for (number, (path, bytes)) in files.iter().enumerate() {
        for size in [64, 512, 4_096] {
            for from in (0..bytes.len()).step_by(size) {
                let mut damaged = files.clone();
                let end = bytes.len().min(from + size);
                damaged[number].1[from..end].fill(0);
                refused += check(&damaged, &format!("{path}: {from} to {end} are zero"));
            }
        }
    }
    assert!(refused > 200, "{refused} refused");
}

#[test]
fn swapped_files_are_refused_or_harmless() {
    let files = sample().disk.contents();
    for left in 0..files.len() {
        for right in left + 1..files.len() {
            let mut damaged = files.clone();
            damaged[left].1.clone_from(&files[right].1);
            damaged[right].1.clone_from(&files[left].1);
            let what = format!("{} and {} are swapped", files[left].0, files[right].0);
            assert_eq!(check(&damaged, &what), 2, "{what}");
        }
    }
}

/// Applies two random corruptions. If one rolls the sync mark back, the other may leave a valid
/// older log, which only peers can detect.
#[test]
fn double_corruption_is_refused_or_harmless_or_leaves_a_valid_older_log() {
    let history = history();
    let (now, current) = history.last().unwrap();
    let (mut refused, mut older, mut done) = (0, 0, [0; DamageKind::ALL.len()]);
    for seed in 0..1_500_u64 {
        let mut random = crate::lcg::numbers(seed, seed | 1, 24);
        let disk = copy_of(now);
        let then = &history[(random() % history.len() as u64) as usize].0;
        let mut damages = Vec::new();
        for _ in 0..2 {
            let position = (random() % DamageKind::ALL.len() as u64) as usize;
            if let Some(damage) = disk.damage(DamageKind::ALL[position], "log/", then, &mut random)
            {
                done[position] += 1;
                damages.push(damage.what);
            }
        }
        for boot in [1, 2] {
            match open(&copy_of(&disk.contents()), boot) {
                Err(LogError::Damaged { .. }) => refused += 1,
                Err(error) => panic!("seed {seed}, {damages:?}: {error}"),
                Ok((log, _writer)) if content(&log) == *current => {}
                Ok((log, _writer)) => {
                    let found = content(&log);
                    let is_consistent = history.iter().any(|(_, earlier)| *earlier == found);
                    let mark_too = damages.iter().any(|what| what.contains(sync_mark::PATH));
                    assert!(is_consistent && mark_too, "seed {seed}, {damages:?}: {:?}", found.0);
                    older += 1;
                }
            }
        }
    }
    let all_done = done.iter().all(|done| *done > 50);
    assert!(refused > 1_500 && older < 100 && all_done, "{refused} {older} {done:?}");
}

/// Rolls every subset of the files back to each earlier step, with and without the newer files. A
/// log that opens must match exactly one step, never a mix. It may match an earlier step only if
/// the sync mark was rolled back too, which only peers can detect.
#[test]
fn rolled_back_files_are_refused_or_harmless_or_leave_a_valid_older_log() {
    let history = history();
    let (now, current) = history.last().unwrap();
    let (mut refused, mut intact, mut older) = (0, 0, 0);
    for (then, _) in history.iter().rev().skip(1) {
        for subset in 1..1_u32 << then.len() {
            let rolled_back: BTreeMap<_, _> = then
                .iter()
                .zip(0..)
                .filter(|(_, at)| subset >> at & 1 == 1)
                .map(|(file, _)| file.clone())
                .collect();
            for keep_newer in [true, false] {
                let mut files: BTreeMap<_, _> = now.iter().cloned().collect();
                if !keep_newer {
                    files.retain(|path, _| then.iter().any(|(old, _)| old == path));
                }
                files.extend(rolled_back.clone());
                match open(&copy_of(&files.into_iter().collect::<Vec<_>>()), 2) {
                    Err(LogError::Damaged { .. }) => refused += 1,
                    Err(error) => panic!("{error}"),
                    Ok((log, _writer)) if content(&log) == *current => intact += 1,
                    Ok((log, _writer)) => {
                        let found = content(&log);
                        assert!(
                            history.iter().any(|(_, earlier)| *earlier == found),
                            "{:?}",
                            found.0
                        );
                        assert!(
                            rolled_back.contains_key(sync_mark::PATH),
                            "an older log with the current mark"
                        );
                        older += 1;
                    }
                }
            }
        }
    }
    assert!(refused > 150 && intact > 150 && older > 100, "{refused} {intact} {older}");
}

#[test]
fn a_newer_segment_or_sync_mark_format_is_rejected() {
    let rig = sample();
    let path = format!("{DIRECTORY}/{}", rig.segments()[0]);
    let mut bytes = read_all(&rig.disk, &path).unwrap().unwrap();
    bytes[8] = 2;
    segment::recompute_checksum(&mut bytes);
    let disk = copy_of(&rig.disk.contents());
    disk.replace(&path, &bytes).unwrap();
    let message = open(&disk, 1).err().unwrap().to_string();
    assert!(message.starts_with(&format!("{path} is damaged: it has format 2")), "{message}");
    assert!(message.contains("run the version that wrote it"), "{message}");

    let disk = copy_of(&rig.disk.contents());
    sync_mark::write_format(&disk, 2);
    let message = open(&disk, 1).err().unwrap().to_string();
    assert!(message.contains("log/mark is damaged: it has format 2"), "{message}");
    assert!(message.contains("run the newer version"), "{message}");
}

#[test]
fn an_entry_with_an_unknown_field_is_rejected() {
    /// A blank entry with an additional field.
    #[derive(Clone, PartialEq, Message)]
    struct Later {
        #[prost(message, optional, tag = "1")]
        id: Option<LogId>,
        #[prost(message, optional, tag = "2")]
        blank: Option<Blank>,
        #[prost(uint64, tag = "9")]
        more: u64,
    }

    let mut rig = Rig::new();
    rig.append(1, 0..1, 1);
    let path = format!("{DIRECTORY}/{}", rig.segments()[0]);
    let mut bytes = read_all(&rig.disk, &path).unwrap().unwrap();
    let number = ReadBatch::parse(&bytes, 1, BATCHES_OFFSET).unwrap().number;
    for (more, known) in [(0, true), (7, false)] {
        let mut batch = Batch::begin(1, BATCHES_OFFSET as u64);
        batch.put(Kind::Entry, &Later { id: Some(id(1, 0)), blank: Some(Blank {}), more });
        let batch = batch.finish(number);
        bytes[BATCHES_OFFSET..BATCHES_OFFSET + batch.len()].copy_from_slice(batch);
        let disk = copy_of(&rig.disk.contents());
        disk.replace(&path, &bytes).unwrap();
        let (log, _writer) = open(&disk, 1).unwrap();
        let read = log.read(0..1, usize::MAX).map_err(|error| error.to_string());
        assert_eq!(read.is_ok(), known, "{read:?}");
        assert!(known || read.unwrap_err().contains("run the newer version that wrote it"));
    }
}

/// Three acknowledged batches, with the sync mark rolled back to the first. Returns the files, the
/// segment's path, and the end offsets of the first two batches.
fn three_batches() -> (Vec<(String, Vec<u8>)>, String, usize, usize) {
    let mut rig = Rig::new();
    rig.append(1, 0..2, 40);
    let old_mark = read_all(&rig.disk, sync_mark::PATH).unwrap().unwrap();
    rig.append(1, 2..4, 40);
    rig.append(1, 4..6, 40);
    let path = format!("{DIRECTORY}/{}", rig.segments()[0]);
    let bytes = read_all(&rig.disk, &path).unwrap().unwrap();
    let first = ReadBatch::parse(&bytes, 1, BATCHES_OFFSET).unwrap().end;
    let second = ReadBatch::parse(&bytes, 1, first).unwrap().end;
    let mut files = rig.disk.contents();
    for (path, bytes) in &mut files {
        if path == sync_mark::PATH {
            bytes.clone_from(&old_mark);
        }
    }
    (files, path, first, second)
}

fn flipped(files: &[(String, Vec<u8>)], path: &str, offset: usize) -> MemoryDisk {
    let mut files = files.to_vec();
    let file = files.iter_mut().find(|(name, _)| name == path).unwrap();
    file.1[offset] ^= 0x40;
    copy_of(&files)
}

#[test]
fn a_torn_tail_beyond_a_stale_sync_mark_is_dropped_only_after_a_reboot() {
    let (files, path, _, second) = three_batches();
    let torn = flipped(&files, &path, second + 30);
    let (log, writer) = open(&torn, 2).unwrap();
    assert_eq!(log.state().last, Some(id(1, 3)));
    drop((log, writer));
    // The torn tail was zeroed, so none of it remains after a shorter batch.
    let mut rig = Rig::on(torn, 2);
    rig.append(2, 4..5, 1);
    assert_eq!(rig.restart().indexes(), [0, 1, 2, 3, 4]);

    let error = open(&flipped(&files, &path, second + 30), 1).err().unwrap();
    assert!(
        error.to_string().contains("the machine has not rebooted since it was written"),
        "{error}"
    );
}

#[test]
fn a_torn_tail_directly_after_the_sync_mark_is_dropped_in_the_same_boot() {
    let mut rig = Rig::new();
    rig.append(1, 0..2, 40);
    rig.disk.fail_syncs(true);
    rig.append(1, 2..4, 40);
    rig.disk.fail_syncs(false);
    let path = format!("{DIRECTORY}/{}", rig.segments()[0]);
    let bytes = read_all(&rig.disk, &path).unwrap().unwrap();
    let end = ReadBatch::parse(&bytes, 1, BATCHES_OFFSET).unwrap().end;
    let torn = flipped(&rig.disk.contents(), &path, end + 30);
    assert_eq!(open(&torn, 1).unwrap().0.state().last, Some(id(1, 1)));
}

#[test]
fn an_invalid_batch_before_a_valid_one_is_corruption_in_any_boot() {
    let (files, path, first, _) = three_batches();
    for offset in [first, first + 5, first + 30] {
        for boot in [1, 2] {
            let error = open(&flipped(&files, &path, offset), boot).err().unwrap();
            let message = error.to_string();
            assert!(message.starts_with(&format!("{path} is damaged")), "{message}");
            assert!(
                message.contains("batch 3 is valid, but the one after batch 1 is not"),
                "{message}"
            );
        }
    }
}

#[test]
fn a_log_shorter_than_its_sync_mark_is_corrupt_in_any_boot() {
    let mut rig = Rig::new();
    rig.append(1, 0..2, 40);
    let old = rig.disk.contents();
    rig.log.save_vote(vote(7), ignore());
    rig.writer.drain();
    let mut files = rig.disk.contents();
    for (path, bytes) in &mut files {
        if path != sync_mark::PATH {
            bytes.clone_from(&old.iter().find(|(name, _)| name == path).unwrap().1);
        }
    }
    for boot in [1, 2] {
        let message = open(&copy_of(&files), boot).err().unwrap().to_string();
        assert!(message.contains("batch 2 was acknowledged"), "{message}");
    }
}

/// Regression test for simulation seeds 493 and 798. A power cut rolls the sync mark back, and the
/// newest segment is lost. The remaining segments look like an intact, shorter log.
#[test]
fn a_missing_newest_segment_is_detected_after_a_power_cut() {
    for boot in [1, 2] {
        let mut rig = Rig::new();
        let mut next = 0;
        while rig.segments().len() < 3 {
            rig.append(1, next..next + 1, 700);
            next += 1;
        }
        rig.disk.power_cut(|| 0);
        let newest = format!("{DIRECTORY}/{}", rig.segments()[2]);
        rig.disk.remove(&newest).unwrap();
        let message = open(&rig.disk, boot).err().expect("a segment is missing").to_string();
        assert!(message.contains("the later segment 3 is missing"), "{message}");
    }
}

/// Starting empty would forget the vote and the acknowledged entries.
#[test]
fn a_sync_mark_without_any_segment_is_refused() {
    for (mut files, _) in history() {
        files.retain(|(path, _)| path == sync_mark::PATH);
        for boot in [1, 2] {
            let message = open(&copy_of(&files), boot).err().expect("no segments").to_string();
            assert!(message.contains("the log has no segments"), "{message}");
        }
    }
}

#[test]
fn the_error_names_the_closed_segment_that_has_a_corrupt_batch() {
    let rig = sample();
    let (files, segments) = (rig.disk.contents(), rig.segments());
    assert!(segments.len() > 2, "{segments:?}");
    for name in &segments[..segments.len() - 1] {
        let path = format!("{DIRECTORY}/{name}");
        let error = open(&flipped(&files, &path, BATCHES_OFFSET + 30), 2).err().unwrap();
        assert!(matches!(&error, LogError::Damaged { file, .. } if *file == path), "{error}");
    }
}

#[test]
fn an_unknown_record_kind_is_rejected() {
    let rig = Rig::new();
    let path = format!("{DIRECTORY}/{}", rig.segments()[0]);
    drop(rig.writer);
    let mut bytes = read_all(&rig.disk, &path).unwrap().unwrap();
    let mut batch = format::Batch::begin(1, BATCHES_OFFSET as u64);
    batch.put(format::Kind::Vote, &vote(1));
    let batch = batch.finish(1);
    bytes[BATCHES_OFFSET..BATCHES_OFFSET + batch.len()].copy_from_slice(batch);
    // Change the record to an unknown kind, and recompute its checksum.
    let record = BATCHES_OFFSET + format::BATCH_HEADER_BYTES;
    bytes[record + 8] = 200;
    let end = record + format::RECORD_HEADER_BYTES + prost::Message::encoded_len(&vote(1));
    let parts = [&bytes[record..record + 4], &bytes[record + 8..end]];
    let checksum = format::checksum(1, record as u64, &parts);
    bytes[record + 4..record + 8].copy_from_slice(&checksum.to_le_bytes());
    rig.disk.open(&path, Open::Existing).unwrap().write_at(0, &bytes).unwrap();
    let message = open(&rig.disk, 1).err().unwrap().to_string();
    assert!(message.contains("kind 200") && message.contains("run the newer version"), "{message}");
}
