//! Targets for files. They add the checksums, which a fuzzer cannot guess.

use std::fs::File;
use std::io::Write;
use std::sync::Arc;

use conclave_backup::SpoolDir;
use conclave_store::disk::{MemoryDisk, write_atomically};
use conclave_store::log::{Log, LogConfig, SEGMENT_BYTES_MIN};
use flate2::Compression;
use flate2::write::GzEncoder;

/// The input is the tar archive inside a backup. A backup that verifies can be read to its end.
pub fn backup(input: &[u8]) -> Option<()> {
    let directory = SpoolDir::temporary().expect("a temporary directory");
    let path = directory.path().join("backup");
    let mut gzip = GzEncoder::new(File::create(&path).expect("a new file"), Compression::none());
    let file = gzip.write_all(input).and_then(|()| gzip.finish()).and_then(|_| File::open(&path));
    let mut verified = conclave_backup::verify(file.expect("room for the file"), directory).ok()?;
    while verified.state.next_chunk().expect("a verified backup is readable").is_some() {}
    Some(())
}

/// The input is the batches of a segment. A log that opens returns consecutive entries, and the same
/// ones after a restart.
pub fn log_segment(input: &[u8]) -> Option<()> {
    let disk = MemoryDisk::new();
    open_log(&disk, 0).expect("an empty log opens");
    let mut files = disk.contents().into_iter();
    let (path, mut segment) = files.find(|(path, _)| path.ends_with(".log")).expect("a segment");
    segment.get_mut(BATCHES_AT..BATCHES_AT + input.len())?.copy_from_slice(input);
    repair_checksums(&mut segment);
    write_atomically(&disk, &path, &segment).expect("a write to memory");

    let read = |log: Log| {
        let mut entries = Vec::new();
        let first = log.state().purged.map_or(0, |purged| purged.index.saturating_add(1));
        log.for_each_from(first, |entry| entries.push(entry)).ok()?;
        Some((entries, log.vote()))
    };
    let recovered = read(open_log(&disk, 1)?)?;
    let indexes = recovered.0.iter().map(|entry| entry.id.expect("an entry has an ID").index);
    assert!(indexes.is_sorted_by(|previous, next| previous + 1 == *next));
    assert_eq!(open_log(&disk, 2).and_then(read).as_ref(), Some(&recovered));
    recovered.0.first().map(drop)
}

fn open_log(disk: &MemoryDisk, boot: u8) -> Option<Log> {
    let config =
        LogConfig { segment_bytes: SEGMENT_BYTES_MIN, cache_bytes_max: 0, boot_id: [boot; 16] };
    Log::open(Arc::new(disk.clone()), config).ok().map(|(log, _)| log)
}

/// Follows the layout in `node/replication/store/src/log/format.rs` until a length is out of bounds.
fn repair_checksums(segment: &mut [u8]) -> Option<()> {
    let mut at = BATCHES_AT;
    while segment.get(at..)?.starts_with(b"CBAT") {
        let records = number(segment, at + 20)?;
        set_checksum(segment, at, 0, 24)?;
        at += 24;
        for _ in 0..records {
            let length = 9 + number(segment, at)?;
            set_checksum(segment, at, 4, length)?;
            at += length;
        }
        at = at.next_multiple_of(8);
    }
    Some(())
}

/// The checksum is in bytes 4 to 8 of an item. It covers `prefix` bytes before it, and all after it.
fn set_checksum(segment: &mut [u8], at: usize, prefix: usize, length: usize) -> Option<()> {
    let item = segment.get_mut(at..at + length)?;
    let (sequence, offset) = (1_u64.to_le_bytes(), (at as u64).to_le_bytes());
    let checksum = crc32fast::hash(&[&sequence, &offset, &item[..prefix], &item[8..]].concat());
    item[4..8].copy_from_slice(&checksum.to_le_bytes());
    Some(())
}

fn number(bytes: &[u8], at: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*bytes.get(at..)?.first_chunk()?) as usize)
}

const BATCHES_AT: usize = 512;
