//! The sync mark: a small file that records the log's last synced *batch*, which is one write to a
//! *segment* file. Recovery uses it to detect lost data.
//!
//! ```text
//! offset 0 and 512, alternating   "CMRK" | checksum u32 | body length u32 | body
//! ```
//!
//! The mark is written after each sync of the log, before the batch is acknowledged. Within one
//! boot it is exact, because the page cache outlives the process. After a power cut it may lag the
//! log, but is never ahead of it.
//!
//! The file is synced only when a segment starts, so that the loss of a whole segment is always
//! detected. Writes alternate between two slots, so a torn write leaves the previous mark intact.

use std::io;
use std::sync::Arc;

use prost::Message;

use super::format::read_u32;
use super::{DIRECTORY, LogError, damaged};
use crate::disk::{Disk, File, Open};
use crate::v1::{LogId, Vote};

pub(super) const PATH: &str = "log/mark";
const MAGIC: [u8; 4] = *b"CMRK";
const SLOT_BYTES: usize = 512;
const BODY_OFFSET: usize = 12;

/// The body of one slot.
#[derive(Clone, PartialEq, Message)]
pub(super) struct SyncMark {
    /// Incremented on each write. The slot with the higher number is the current one.
    #[prost(uint64, tag = "1")]
    pub(super) sequence: u64,
    /// The newest batch that was synced.
    #[prost(uint64, tag = "2")]
    pub(super) batch: u64,
    #[prost(message, optional, tag = "3")]
    pub(super) last: Option<LogId>,
    #[prost(message, optional, tag = "4")]
    pub(super) vote: Option<Vote>,
    /// The boot ID of the machine when the mark was written.
    #[prost(bytes = "vec", tag = "5")]
    pub(super) boot_id: Vec<u8>,
    /// The format version. The current one is 0.
    #[prost(uint32, tag = "6")]
    pub(super) format: u32,
    /// The newest segment's sequence number. Older versions wrote marks without it.
    #[prost(uint64, tag = "7")]
    pub(super) segment: u64,
}

/// The sync mark's file, open for writing.
pub(super) struct SyncMarkFile {
    file: Arc<dyn File>,
    sequence: u64,
}

impl SyncMarkFile {
    /// Durably creates the file, with the mark of an empty log.
    pub(super) fn create(disk: &dyn Disk, boot_id: &[u8]) -> io::Result<Self> {
        let file = disk.open(PATH, Open::Any)?;
        file.set_len(0)?;
        file.allocate(2 * SLOT_BYTES as u64)?;
        let mut mark = Self { file, sequence: 0 };
        mark.write(SyncMark { boot_id: boot_id.to_vec(), ..SyncMark::default() })?;
        mark.file.sync()?;
        disk.sync_dir(DIRECTORY)?;
        Ok(mark)
    }

    /// Opens the file and reads the newer valid slot. `None` if the file is missing or has no valid
    /// slot.
    ///
    /// # Errors
    /// [`LogError::Damaged`] if a newer version wrote it, or any I/O error.
    pub(super) fn open(disk: &dyn Disk) -> Result<Option<(Self, SyncMark)>, LogError> {
        let file = match disk.open(PATH, Open::Existing) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        let mut bytes = [0; 2 * SLOT_BYTES];
        file.read_at(0, &mut bytes)?;
        let marks = bytes.chunks(SLOT_BYTES).filter_map(parse);
        let newest = marks.max_by_key(|mark| mark.sequence);
        if let Some(format) = newest.as_ref().map(|mark| mark.format).filter(|found| *found > 0) {
            let what = format!(
                "it has format {format}, which this version does not support: run the newer version that wrote it"
            );
            return Err(LogError::Damaged { file: PATH.to_owned(), what });
        }
        Ok(newest.map(|mark| (Self { file, sequence: mark.sequence }, mark)))
    }

    /// Writes the next mark over the older slot.
    pub(super) fn write(&mut self, mark: SyncMark) -> io::Result<()> {
        self.sequence += 1;
        let slot = self.sequence % 2 * SLOT_BYTES as u64;
        self.file.write_at(slot, &to_bytes(&SyncMark { sequence: self.sequence, ..mark }))
    }

    /// Makes the last written mark durable.
    pub(super) fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }
}

/// The error for a log that has segments but no sync mark.
pub(super) fn missing() -> LogError {
    damaged(PATH, "it is missing or not valid, so the acknowledged entries are unknown")
}

fn to_bytes(mark: &SyncMark) -> Vec<u8> {
    let body = mark.encode_to_vec();
    let length = u32::try_from(body.len()).expect("a mark is short").to_le_bytes();
    let mut bytes = vec![0; SLOT_BYTES];
    bytes[..4].copy_from_slice(&MAGIC);
    bytes[4..8].copy_from_slice(&checksum(&length, &body).to_le_bytes());
    bytes[8..BODY_OFFSET].copy_from_slice(&length);
    bytes[BODY_OFFSET..BODY_OFFSET + body.len()].copy_from_slice(&body);
    bytes
}

fn parse(slot: &[u8]) -> Option<SyncMark> {
    let length = slot.get(8..BODY_OFFSET)?;
    let body = slot.get(BODY_OFFSET..BODY_OFFSET.checked_add(read_u32(slot, 8)? as usize)?)?;
    let valid = slot[..4] == MAGIC && read_u32(slot, 4)? == checksum(length, body);
    if valid { SyncMark::decode(body).ok() } else { None }
}

fn checksum(length: &[u8], body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(length);
    hasher.update(body);
    hasher.finalize()
}

/// Rewrites the mark with another format version, as a newer release would.
#[cfg(test)]
pub(super) fn write_format(disk: &dyn Disk, format: u32) {
    let (mut file, mark) = SyncMarkFile::open(disk).unwrap().unwrap();
    file.write(SyncMark { format, ..mark }).unwrap();
}
