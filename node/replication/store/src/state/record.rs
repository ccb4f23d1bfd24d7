//! The layout of records and metadata in the storage *engine* (redb or sled). The first byte of a
//! record's key is its [`Generation`].
//!
//! ```text
//! 0x00 ‖ "meta"                                         metadata: crc32 ‖ protobuf
//! generation ‖ 0x01 ‖ key                               head: revision64 ‖ length32 ‖ crc32 ‖ part 0
//! generation ‖ 0x02 ‖ len16(key) ‖ key ‖ revision64 ‖ i16   part i (i ≥ 1) of a long value
//! ```
//!
//! Integers are big-endian. The CRC-32 covers `len32(key) ‖ key ‖ revision64 ‖ value`.
//!
//! Values are split into parts so that each key-value pair fits a 4 KiB page: at most
//! [`HEAD_PART_BYTES`] in the head, and [`PART_BYTES`] in each later part. Later parts have their
//! own key range, so a directory scan reads one pair per child. Their keys include the revision, so
//! a reader never combines parts of two versions.

use bytes::Bytes;
use prost::Message;

use super::engine::{StateEngine, Writes};
use super::hash::SetHash;
use super::key;
use super::restore::Restore;
use super::types::StateError;
use crate::v1::{LogId, StoredMembership};

/// A record of any type in the state machine.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Record {
    /// The index of the entry that wrote it.
    pub(crate) revision: u64,
    pub(crate) value: Bytes,
}

/// The revision and size of a stored record, from which the keys of its parts can be derived.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Stored {
    revision: u64,
    bytes: usize,
}

impl Record {
    pub(crate) fn stored(&self) -> Stored {
        Stored { revision: self.revision, bytes: self.value.len() }
    }

    /// An upper estimate of the record's size in a snapshot.
    pub(crate) fn snapshot_bytes(&self, key: &[u8]) -> u64 {
        (key.len() + self.value.len() + SNAPSHOT_OVERHEAD_BYTES) as u64
    }

    /// The record's hash. The state hash is the sum of these over all records.
    pub(crate) fn hash_term(&self, key: &[u8]) -> SetHash {
        SetHash::of(key, self.revision, &self.value)
    }
}

/// A record's header and the first part of its value. Scans read only heads.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Head {
    pub(crate) revision: u64,
    /// The size of the whole value.
    pub(crate) bytes: usize,
    crc: u32,
    part: Bytes,
}

impl Head {
    pub(crate) fn parse(bytes: Bytes) -> Option<Self> {
        let head = bytes.get(..HEAD_BYTES)?;
        let parsed = Self {
            revision: u64::from_be_bytes(head[..8].try_into().ok()?),
            bytes: u32::from_be_bytes(head[8..12].try_into().ok()?) as usize,
            crc: u32::from_be_bytes(head[12..].try_into().ok()?),
            part: bytes.slice(HEAD_BYTES..),
        };
        (parsed.part.len() == parsed.bytes.min(HEAD_PART_BYTES)).then_some(parsed)
    }

    /// Whether the value has more parts.
    pub(crate) fn is_long(&self) -> bool {
        self.part.len() < self.bytes
    }

    /// Verifies a single-part record and returns it.
    pub(crate) fn into_record(self, key: &[u8]) -> Result<Record, StateError> {
        self.check(key, self.part.clone())
    }

    fn check(&self, key: &[u8], value: Bytes) -> Result<Record, StateError> {
        if value.len() != self.bytes || derive_crc(key, self.revision, &value) != self.crc {
            return Err(StateError::Damaged("a record does not match its checksum".into()));
        }
        Ok(Record { revision: self.revision, value })
    }
}

/// A one-byte key prefix under which the engine holds a complete set of records. An import or
/// restore fills a new generation beside the live one. One metadata write then switches to it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Generation(pub(crate) u8);

impl Generation {
    pub(crate) fn head(self, key: &[u8]) -> Vec<u8> {
        let mut engine_key = Vec::with_capacity(2 + key.len());
        engine_key.extend_from_slice(&[self.0, AREA_HEAD]);
        engine_key.extend_from_slice(key);
        engine_key
    }

    /// Strips the prefix from a head's engine key, leaving the record's own key.
    pub(crate) fn logical(engine_key: Vec<u8>) -> Bytes {
        Bytes::from(engine_key).slice(2..)
    }

    /// Reads and checks a whole record.
    pub(crate) fn load(
        self,
        engine: &dyn StateEngine,
        key: &[u8],
    ) -> Result<Option<Record>, StateError> {
        match engine.get(&self.head(key))? {
            None => Ok(None),
            Some(bytes) => match Head::parse(bytes) {
                None => Err(StateError::Damaged("a record's head is malformed".into())),
                Some(head) => self.complete(engine, key, head).map(Some),
            },
        }
    }

    /// Reads a record's remaining parts and verifies its checksum.
    pub(crate) fn complete(
        self,
        engine: &dyn StateEngine,
        key: &[u8],
        head: Head,
    ) -> Result<Record, StateError> {
        if !head.is_long() {
            return head.into_record(key);
        }
        let mut value = Vec::with_capacity(head.bytes.min(PREALLOCATION_BYTES_MAX));
        value.extend_from_slice(&head.part);
        for number in 1..=parts(head.bytes) {
            match engine.get(&self.part(key, head.revision, number))? {
                Some(part) => value.extend_from_slice(&part),
                None => return Err(StateError::Damaged("a part of a value is missing".into())),
            }
        }
        head.check(key, Bytes::from(value))
    }

    /// Adds the writes that replace the `stored` version with `record`. `None` deletes the record.
    pub(crate) fn write(
        self,
        writes: &mut Writes,
        key: &[u8],
        stored: Option<Stored>,
        record: Option<&Record>,
    ) {
        if let Some(stored) = stored {
            for number in 1..=parts(stored.bytes) {
                writes.push((self.part(key, stored.revision, number), None));
            }
        }
        match record {
            Some(record) => self.put(writes, key, record),
            None if stored.is_some() => writes.push((self.head(key), None)),
            None => {}
        }
    }

    fn put(self, writes: &mut Writes, key: &[u8], record: &Record) {
        let (first, rest) = record.value.split_at(record.value.len().min(HEAD_PART_BYTES));
        let mut head = Vec::with_capacity(HEAD_BYTES + first.len());
        head.extend_from_slice(&record.revision.to_be_bytes());
        head.extend_from_slice(&(record.value.len() as u32).to_be_bytes());
        head.extend_from_slice(&derive_crc(key, record.revision, &record.value).to_be_bytes());
        head.extend_from_slice(first);
        for (part, number) in rest.chunks(PART_BYTES).zip(1..) {
            writes.push((self.part(key, record.revision, number), Some(part.to_vec())));
        }
        writes.push((self.head(key), Some(head)));
    }

    fn part(self, key: &[u8], revision: u64, number: u16) -> Vec<u8> {
        let mut engine_key = Vec::with_capacity(4 + key.len() + 10);
        engine_key.extend_from_slice(&[self.0, AREA_PART]);
        engine_key.extend_from_slice(&(key.len() as u16).to_be_bytes());
        engine_key.extend_from_slice(key);
        engine_key.extend_from_slice(&revision.to_be_bytes());
        engine_key.extend_from_slice(&number.to_be_bytes());
        engine_key
    }
}

/// Whether an engine key belongs to a record's head.
pub(crate) fn is_head(engine_key: &[u8]) -> bool {
    engine_key.get(1) == Some(&AREA_HEAD)
}

/// How many parts follow the head of a value of this length.
fn parts(bytes: usize) -> u16 {
    let count = bytes.saturating_sub(HEAD_PART_BYTES).div_ceil(PART_BYTES);
    u16::try_from(count).unwrap_or(u16::MAX)
}

fn derive_crc(key: &[u8], revision: u64, value: &[u8]) -> u32 {
    let mut crc = crc32fast::Hasher::new();
    crc.update(&(key.len() as u32).to_be_bytes());
    crc.update(key);
    crc.update(&revision.to_be_bytes());
    crc.update(value);
    crc.finalize()
}

/// The engine's metadata, which describes the last entry that its records reflect.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Meta {
    #[prost(uint32, tag = "1")]
    pub(crate) format: u32,
    #[prost(uint32, tag = "2")]
    pub(crate) generation: u32,
    #[prost(message, optional, tag = "3")]
    pub(crate) log_id: Option<LogId>,
    #[prost(message, optional, tag = "4")]
    pub(crate) membership: Option<StoredMembership>,
    #[prost(uint64, tag = "5")]
    pub(crate) stamped_ms: u64,
    #[prost(bytes = "bytes", tag = "6")]
    pub(crate) state_hash: Bytes,
    #[prost(uint64, tag = "7")]
    pub(crate) record_count: u64,
    /// The machine's boot ID at the last clean shutdown. Absent while the state is open.
    #[prost(bytes = "bytes", optional, tag = "8")]
    pub(crate) closed_in_boot: Option<Bytes>,
    /// The restore in progress, if any.
    #[prost(message, optional, tag = "9")]
    pub(crate) restore: Option<Restore>,
    /// The size of the records. If it is absent, opening the state counts them.
    #[prost(uint64, optional, tag = "10")]
    pub(crate) live_bytes: Option<u64>,
    /// The machine's boot ID when this was written, if the engine verifies itself.
    #[prost(bytes = "bytes", optional, tag = "11")]
    pub(crate) written_in_boot: Option<Bytes>,
}

impl Meta {
    pub(crate) fn read(engine: &dyn StateEngine) -> Result<Option<Self>, StateError> {
        let Some(bytes) = engine.get(META_KEY)? else { return Ok(None) };
        let damaged = || StateError::Damaged("the metadata does not match its checksum".into());
        let (crc, body) = bytes.split_at_checked(4).ok_or_else(damaged)?;
        if crc != derive_crc(META_KEY, 0, body).to_be_bytes() {
            return Err(damaged());
        }
        let meta = Self::decode(body).map_err(|_| damaged())?;
        if meta.format != LAYOUT {
            let what = format!("its layout is {}, this version supports {LAYOUT}", meta.format);
            return Err(StateError::Damaged(what));
        }
        Ok(Some(meta))
    }

    pub(crate) fn write(&self, writes: &mut Writes) {
        let body = self.encode_to_vec();
        let mut bytes = derive_crc(META_KEY, 0, &body).to_be_bytes().to_vec();
        bytes.extend_from_slice(&body);
        writes.push((META_KEY.to_vec(), Some(bytes)));
    }
}

/// The version of this layout. A state with another layout is rebuilt.
pub(crate) const LAYOUT: u32 = 2;
/// The format version of snapshots.
pub const SNAPSHOT_FORMAT: u32 = 1;
/// The generation of a state that was never replaced.
pub(crate) const GENERATION_FIRST: Generation = Generation(1);
/// The highest generation that holds a state. Numbers wrap around and are reused.
pub(crate) const GENERATION_MAX: u8 = 250;
/// Generations from here to [`SPILL_GENERATION_LAST`] hold the old record versions that running
/// snapshot exports need, once memory is short.
pub(crate) const SPILL_GENERATION_FIRST: u8 = 251;
pub(crate) const SPILL_GENERATION_LAST: u8 = 253;

const META_KEY: &[u8] = b"\0meta";
const AREA_HEAD: u8 = 0x01;
const AREA_PART: u8 = 0x02;
const HEAD_BYTES: usize = 16;
/// The tags, lengths and revision of a record in a snapshot.
const SNAPSHOT_OVERHEAD_BYTES: usize = 16;
/// Maximum size of a part. With a typical key and the engine's overhead, it fits a 4 KiB page.
pub(crate) const PART_BYTES: usize = 4_000;
const HEAD_PART_BYTES: usize = PART_BYTES - HEAD_BYTES;
/// Caps preallocation, so that a corrupt length cannot make a reader reserve gigabytes.
const PREALLOCATION_BYTES_MAX: usize = 2 * super::limits::VALUE_BYTES_MAX;
const _: () = assert!(key::KEY_BYTES_MAX <= u16::MAX as usize, "a part's key length has 16 bits");
