//! The name and header of a log segment file.
//!
//! ```text
//! offset 0    "CONCLOG1" | version u32 | body length u32 | checksum u32 | body | zeros
//! offset 512  batches, each a group of records that was written and synced at once
//! ```
//!
//! The body is a [`SegmentHeader`]. The checksum is a CRC-32 over version, length and body.
//!
//! The file name is `<sequence>-<next index>.log`. Sequence numbers are consecutive and order the
//! segments. The index is the log's next index when the segment was created.

use std::sync::Arc;

use prost::Message;

use super::format::read_u32;
use super::group::WriteError;
use super::summary::Summary;
use super::{DIRECTORY, LogError, damaged};
use crate::disk::{Disk, File};

const MAGIC: [u8; 8] = *b"CONCLOG1";
const VERSION: u32 = 1;
const BODY_OFFSET: usize = 20;
/// Offset of the first batch.
pub(super) const BATCHES_OFFSET: usize = 512;

/// An open segment.
pub(super) struct Segment {
    pub(super) sequence: u64,
    pub(super) path: String,
    pub(super) file: Arc<dyn File>,
}

/// Identifies a segment and records the log's bounds and the vote at its start.
#[derive(Clone, PartialEq, Message)]
pub(super) struct SegmentHeader {
    #[prost(uint64, tag = "1")]
    pub(super) sequence: u64,
    /// The number of the segment's first batch.
    #[prost(uint64, tag = "2")]
    pub(super) first_batch: u64,
    #[prost(message, optional, tag = "3")]
    pub(super) summary: Option<Summary>,
}

impl SegmentHeader {
    pub(super) fn summary(&self) -> Summary {
        self.summary.unwrap_or_default()
    }

    pub(super) fn path(&self) -> String {
        let summary = self.summary();
        let next = summary.last.map_or(0, |last| last.index.saturating_add(1));
        format!("{DIRECTORY}/{:020}-{next:020}.log", self.sequence)
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let body = self.encode_to_vec();
        let length = u32::try_from(body.len()).expect("a header is short");
        let mut bytes = vec![0; BATCHES_OFFSET];
        bytes[..8].copy_from_slice(&MAGIC);
        bytes[8..12].copy_from_slice(&VERSION.to_le_bytes());
        bytes[12..16].copy_from_slice(&length.to_le_bytes());
        let checksum = checksum(&bytes[8..16], &body);
        bytes[16..20].copy_from_slice(&checksum.to_le_bytes());
        bytes[BODY_OFFSET..BODY_OFFSET + body.len()].copy_from_slice(&body);
        bytes
    }

    /// Reads the header at the start of a segment's bytes.
    pub(super) fn parse(path: &str, bytes: &[u8]) -> Result<Self, LogError> {
        let valid = Self::valid_body(bytes);
        let Some(body) = valid else {
            return Err(damaged(path, "its header is not valid"));
        };
        let version = read_u32(bytes, 8).unwrap_or(0);
        if version != VERSION {
            let what = format!(
                "it has format {version} and this version supports only {VERSION}: run the version that wrote it"
            );
            return Err(LogError::Damaged { file: path.to_owned(), what });
        }
        let header = Self::decode(body).map_err(|_| damaged(path, "its header does not decode"))?;
        if header.path() != path {
            return Err(damaged(path, "its file name does not match its header"));
        }
        Ok(header)
    }

    fn valid_body(bytes: &[u8]) -> Option<&[u8]> {
        let header = bytes.get(..BATCHES_OFFSET)?;
        let length = read_u32(header, 12)? as usize;
        let body = header.get(BODY_OFFSET..BODY_OFFSET.checked_add(length)?)?;
        let rest = &header[BODY_OFFSET + length..];
        let valid = header[..8] == MAGIC
            && read_u32(header, 16)? == checksum(&header[8..16], body)
            && rest.iter().all(|byte| *byte == 0);
        valid.then_some(body)
    }
}

impl Segment {
    /// Turns the preallocated file at `from` into a segment: writes and syncs `header`, then
    /// renames the file. Recovery ignores the file before the rename, and the segment is durable on
    /// return. If the directory has no space for the new name, the file stays at `from`.
    pub(super) fn install(
        disk: &dyn Disk,
        file: Arc<dyn File>,
        from: &str,
        header: &SegmentHeader,
    ) -> Result<Self, WriteError> {
        let path = header.path();
        file.write_at(0, &header.to_bytes())?;
        file.sync()?;
        disk.rename(from, &path).map_err(WriteError::retryable)?;
        disk.sync_dir(DIRECTORY)?;
        Ok(Self { sequence: header.sequence, path, file })
    }
}

/// Parses the sequence number from a segment's file name. `None` for any other file.
pub(super) fn sequence_of(name: &str) -> Option<u64> {
    let (sequence, index) = name.strip_suffix(".log")?.split_once('-')?;
    let digits = |part: &str| part.len() == 20 && part.bytes().all(|byte| byte.is_ascii_digit());
    (digits(sequence) && digits(index)).then(|| sequence.parse().ok())?
}

fn checksum(fixed: &[u8], body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(fixed);
    hasher.update(body);
    hasher.finalize()
}

/// Recomputes the checksum of a header that a test has modified.
#[cfg(test)]
pub(super) fn recompute_checksum(bytes: &mut [u8]) {
    let length = read_u32(bytes, 12).expect("a segment has a header") as usize;
    let checksum = checksum(&bytes[8..16], &bytes[BODY_OFFSET..BODY_OFFSET + length]);
    bytes[16..20].copy_from_slice(&checksum.to_le_bytes());
}
