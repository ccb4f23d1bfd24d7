//! The *close record*: a file that describes the engine's other files as a clean shutdown left them.
//!
//! ```text
//! record   live bytes64 of each value log segment ‖ SHA-256(digest of each file ‖ those numbers)
//! ```
//!
//! Integers are big-endian. A file's digest covers the checksums that its pages had when they were
//! written. If one sequential read at the next start yields the same digests, no page was lost,
//! corrupted or rolled back, even by a reboot. A missing, torn or outdated record only causes a
//! full check, so nothing is synced, and versions that do not know the record can ignore it.

use std::path::Path;
use std::{fs, io};

use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};

/// Stores the record of files with these concatenated digests.
pub(super) fn write(directory: &Path, digests: &[u8], live_bytes: &[u64]) -> io::Result<()> {
    fs::write(directory.join(FILE), encode(digests, live_bytes))
}

/// Reads and deletes the record, so that the start after a crash does not compute digests for it.
pub(super) fn take(directory: &Path) -> Option<Vec<u8>> {
    let path = directory.join(FILE);
    fs::read(&path).ok().inspect(|_| drop(fs::remove_file(&path)))
}

/// The live size of each segment, if the record describes files with these digests.
pub(super) fn check(record: &[u8], digests: &[u8]) -> Option<Vec<u64>> {
    let (numbers, _) = record.split_last_chunk::<SHA256_OUTPUT_LEN>()?;
    let live_bytes = Vec::from_iter(numbers.as_chunks().0.iter().copied().map(u64::from_be_bytes));
    (record == encode(digests, &live_bytes)).then_some(live_bytes)
}

fn encode(digests: &[u8], live_bytes: &[u64]) -> Vec<u8> {
    let mut record = Vec::from_iter(live_bytes.iter().flat_map(|bytes| bytes.to_be_bytes()));
    let checksum = digest(&SHA256, &[digests, &record[..]].concat());
    record.extend_from_slice(checksum.as_ref());
    record
}

pub(super) const FILE: &str = "closed";

#[cfg(test)]
mod tests {
    #[test]
    fn the_stored_format_is_stable() {
        crate::golden::check("close_record.hex", &super::encode(b"digests", &[1, 258]));
    }
}
