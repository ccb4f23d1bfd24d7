//! Vault's storage: the paths in memory, and the encrypted values in a temporary file.

use std::fs::File;
use std::io::{self, BufRead, BufWriter, Read, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use prost::Message;

use super::archive::{damaged, unreadable};
use crate::ImportError;

pub(super) struct Storage {
    /// All paths, one after another.
    paths: String,
    /// In the order of their paths.
    locations: Vec<Location>,
    values: File,
}

struct Location {
    path: Range<u32>,
    value_offset: u64,
    value_bytes: usize,
}

/// A record of `state.bin`, where it follows its length as a varint.
#[derive(Message)]
pub(super) struct Record {
    #[prost(string, tag = "1")]
    pub(super) path: String,
    #[prost(bytes = "vec", tag = "2")]
    pub(super) value: Vec<u8>,
}

/// Collects records in any order.
pub(super) struct Builder {
    paths: String,
    locations: Vec<Location>,
    values: BufWriter<File>,
}

impl Builder {
    pub(super) fn new(scratch: File) -> Self {
        Self { paths: String::new(), locations: Vec::new(), values: BufWriter::new(scratch) }
    }

    pub(super) fn add(&mut self, path: &str, value: &[u8]) -> Result<(), ImportError> {
        let start = self.paths.len();
        self.paths += path;
        if self.paths.len() + size_of_val(self.locations.as_slice()) > INDEX_BYTES_MAX {
            return Err(ImportError::new(TOO_MANY_RECORDS));
        }
        let path = start as u32..self.paths.len() as u32;
        let value_offset =
            self.locations.last().map_or(0, |last| last.value_offset + last.value_bytes as u64);
        self.locations.push(Location { path, value_offset, value_bytes: value.len() });
        self.values.write_all(value).map_err(unwritable)
    }

    pub(super) fn finish(self) -> Result<Storage, ImportError> {
        let Self { paths, mut locations, values } = self;
        let values = values.into_inner().map_err(|error| unwritable(error.into_error()))?;
        let storage = Storage { paths, locations: Vec::new(), values };
        locations.sort_unstable_by_key(|location| storage.path_at(location));
        if !locations.is_sorted_by(|a, b| storage.path_at(a) < storage.path_at(b)) {
            return Err(damaged("it has two records with one path"));
        }
        Ok(Storage { locations, ..storage })
    }
}

impl Storage {
    /// Reads a snapshot's `state.bin`.
    pub(super) fn read(mut state: impl BufRead, scratch: File) -> Result<Self, ImportError> {
        if state.fill_buf().map_err(unreadable)?.starts_with(CONSUL_HEADER) {
            return Err(ImportError::new(CONSUL_SNAPSHOT));
        }
        let (mut builder, mut previous) = (Builder::new(scratch), String::new());
        while let Some(Record { path, value }) = read_record(&mut state)? {
            if path <= previous {
                return Err(damaged("its records are out of order"));
            }
            builder.add(&path, &value)?;
            previous = path;
        }
        builder.finish()
    }

    /// Keeps only the records below `prefix`, and removes it from their paths.
    pub(super) fn enter(&mut self, prefix: &str) {
        let kept = self.below(prefix);
        self.locations.truncate(kept.end);
        self.locations.drain(..kept.start);
        for location in &mut self.locations {
            location.path.start += prefix.len() as u32;
        }
    }

    pub(super) fn len(&self) -> usize {
        self.locations.len()
    }

    pub(super) fn path(&self, index: usize) -> &str {
        self.path_at(&self.locations[index])
    }

    pub(super) fn find(&self, path: &str) -> Option<usize> {
        self.locations.binary_search_by(|location| self.path_at(location).cmp(path)).ok()
    }

    /// The records whose paths start with `prefix`.
    pub(super) fn below(&self, prefix: &str) -> Range<usize> {
        let start = self.locations.partition_point(|location| self.path_at(location) < prefix);
        let is_below = |location: &Location| self.path_at(location).starts_with(prefix);
        start..start + self.locations[start..].partition_point(is_below)
    }

    pub(super) fn has_empty_value(&self, index: usize) -> bool {
        self.locations[index].value_bytes == 0
    }

    pub(super) fn value(&self, index: usize) -> io::Result<Vec<u8>> {
        let Location { value_offset, value_bytes, .. } = self.locations[index];
        let mut value = vec![0; value_bytes];
        self.values.read_exact_at(&mut value, value_offset)?;
        Ok(value)
    }

    fn path_at(&self, location: &Location) -> &str {
        &self.paths[location.path.start as usize..location.path.end as usize]
    }
}

fn read_record(state: &mut impl BufRead) -> Result<Option<Record>, ImportError> {
    if state.fill_buf().map_err(unreadable)?.is_empty() {
        return Ok(None);
    }
    let length = read_length(state).map_err(unreadable)?;
    let length = length.ok_or_else(|| damaged("a record is too large"))?;
    let mut bytes = Vec::new();
    if state.take(length).read_to_end(&mut bytes).map_err(unreadable)? as u64 != length {
        return Err(unreadable(io::ErrorKind::UnexpectedEof.into()));
    }
    Record::decode(bytes.as_slice()).map(Some).map_err(|_| damaged("a record is malformed"))
}

/// Reads a varint of at most four bytes, which limits a record to 256 MiB.
fn read_length(state: &mut impl Read) -> io::Result<Option<u64>> {
    let (mut length, mut byte) = (0, [0]);
    for shift in [0, 7, 14, 21] {
        state.read_exact(&mut byte)?;
        length |= u64::from(byte[0] & 0x7f) << shift;
        if byte[0] < 0x80 {
            return Ok(Some(length));
        }
    }
    Ok(None)
}

fn unwritable(error: io::Error) -> ImportError {
    ImportError::new(format!("cannot unpack the snapshot into a temporary file: {error}"))
}

/// Consul has the same archive, with MessagePack in `state.bin`.
const CONSUL_HEADER: &[u8] = b"\x81\xa9LastIndex";
const CONSUL_SNAPSHOT: &str =
    "the file is a snapshot of Consul; import the output of `consul kv export` instead";

pub(super) const RECORD_BYTES_MAX: u64 = 256 << 20;

/// Enough for about ten million records.
const INDEX_BYTES_MAX: usize = 2 << 30;
const TOO_MANY_RECORDS: &str =
    "the snapshot's paths exceed 2 GiB; revoke unused tokens and leases, and save it again";
