//! `vault.db`, the Bolt database in which a node with Raft storage keeps its state.
//!
//! Reading it takes only a walk over the pages of a bucket.
//!
//! ```text
//! page    id u64, flags u16, count u16, further pages u32, then `count` elements of 16 bytes
//! branch  key offset u32, key length u32, page u64
//! leaf    flags u32, key offset u32, key length u32, value length u32
//! bucket  root page u64, sequence u64, then the page itself if the root is 0
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, TryLockError};
use std::os::unix::fs::FileExt;

use prost::Message;

use super::Snapshot;
use super::archive::{damaged, unreadable};
use super::origin::Format;
use super::storage::{Builder, RECORD_BYTES_MAX};
use crate::ImportError;

pub(super) fn is_database(file: &File) -> bool {
    let mut start = [0; 8];
    file.read_exact_at(&mut start, HEADER_BYTES as u64).is_ok() && start == MAGIC_AND_VERSION
}

pub(super) fn read(file: File, scratch: File) -> Result<Snapshot, ImportError> {
    if matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) {
        return Err(ImportError::new("Vault is using this data; stop it, or import a snapshot"));
    }
    let (database, root) = Database::open(file)?;
    let buckets = database.entries(database.page(root)?)?;
    let bucket = |name: &str| {
        let bucket = buckets.get(name).ok_or_else(|| ImportError::new(NOT_THE_STATE))?;
        match number(bucket, 0, 8)? {
            0 => Ok(bucket.get(HEADER_BYTES..).ok_or_else(malformed)?.to_vec()),
            id => database.page(id),
        }
    };
    let mut builder = Builder::new(scratch);
    database.walk(bucket("data")?, |path, value| builder.add(path, value))?;

    let config = database.entries(bucket("config")?)?;
    let value = |key: &str| config.get(key).map(Vec::as_slice);
    let position = value("latest_indexes").and_then(|it| Position::decode(it).ok());
    let members = value("latest_config").and_then(|it| Members::decode(it).ok());
    let mut snapshot = Snapshot::new(Format::RaftDirectory, builder.finish()?);
    snapshot.origin.index = position.map(|it| it.index);
    snapshot.origin.has_peers = members.is_some_and(|it| it.servers.len() > 1);
    Ok(snapshot)
}

#[derive(Message)]
struct Position {
    #[prost(uint64, tag = "2")]
    index: u64,
}

#[derive(Message)]
struct Members {
    #[prost(bytes = "vec", repeated, tag = "2")]
    servers: Vec<Vec<u8>>,
}

struct Database {
    file: File,
    page_bytes: u64,
}

impl Database {
    /// Also returns the root page. Commits alternate between the first two pages.
    fn open(file: File) -> Result<(Self, u64), ImportError> {
        let mut database = Self { file, page_bytes: 0 };
        database.page_bytes = number(&database.bytes(0, 28)?, 24, 4)?;
        let mut commits = BTreeMap::new();
        for offset in [0, database.page_bytes] {
            let page = database.bytes(offset, 80)?;
            let (root, transaction) = (number(&page, 32, 8)?, number(&page, 64, 8)?);
            if fnv1a(&page[HEADER_BYTES..72]) == number(&page, 72, 8)? {
                commits.insert(transaction, root);
            }
        }
        Ok((database, commits.pop_last().ok_or_else(malformed)?.1))
    }

    fn entries(&self, root: Vec<u8>) -> Result<BTreeMap<String, Vec<u8>>, ImportError> {
        let mut entries = BTreeMap::new();
        self.walk(root, |key, value| {
            entries.insert(key.to_owned(), value.to_vec());
            Ok(())
        })?;
        Ok(entries)
    }

    fn walk(
        &self,
        mut page: Vec<u8>,
        mut visit: impl FnMut(&str, &[u8]) -> Result<(), ImportError>,
    ) -> Result<(), ImportError> {
        let (mut pending, mut seen) = (Vec::new(), BTreeSet::new());
        loop {
            let (kind, count) = (number(&page, 8, 2)?, number(&page, 10, 2)?);
            for element in (1..=count as usize).map(|index| HEADER_BYTES * index) {
                match kind {
                    BRANCH => pending.push(number(&page, element + 8, 8)?),
                    LEAF => {
                        let field = |at| number(&page, element + at, 4).map(|it| it as usize);
                        let (start, key_bytes) = (element + field(4)?, field(8)?);
                        let entry = page.get(start..start + key_bytes + field(12)?);
                        let (key, value) = entry.ok_or_else(malformed)?.split_at(key_bytes);
                        visit(&String::from_utf8_lossy(key), value)?;
                    }
                    _ => return Err(malformed()),
                }
            }
            match pending.pop() {
                Some(id) if seen.insert(id) => page = self.page(id)?,
                Some(_) => return Err(malformed()),
                None => return Ok(()),
            }
        }
    }

    fn page(&self, id: u64) -> Result<Vec<u8>, ImportError> {
        let offset = id.checked_mul(self.page_bytes).ok_or_else(malformed)?;
        let header = self.bytes(offset, HEADER_BYTES as u64)?;
        let length = (number(&header, 12, 4)? + 1) * self.page_bytes;
        if number(&header, 0, 8)? != id || length > RECORD_BYTES_MAX {
            return Err(malformed());
        }
        self.bytes(offset, length)
    }

    fn bytes(&self, offset: u64, length: u64) -> Result<Vec<u8>, ImportError> {
        let mut bytes = vec![0; length as usize];
        self.file.read_exact_at(&mut bytes, offset).map_err(unreadable)?;
        Ok(bytes)
    }
}

/// A little-endian number.
fn number(bytes: &[u8], offset: usize, length: usize) -> Result<u64, ImportError> {
    let bytes = bytes.get(offset..offset + length).ok_or_else(malformed)?;
    Ok(bytes.iter().rfold(0, |number, byte| (number << 8) | u64::from(*byte)))
}

fn fnv1a(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}

fn malformed() -> ImportError {
    damaged("a page of vault.db is malformed")
}

const HEADER_BYTES: usize = 16;
const MAGIC_AND_VERSION: [u8; 8] = [0xed, 0xda, 0x0c, 0xed, 2, 0, 0, 0];
const BRANCH: u64 = 1;
const LEAF: u64 = 2;
const NOT_THE_STATE: &str =
    "the database is not Vault's vault.db; pass the `path` of Vault's storage block";
