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

impl Storage {
    pub(super) fn read(mut state: impl BufRead, values: File) -> Result<Self, ImportError> {
        if state.fill_buf().map_err(unreadable)?.starts_with(CONSUL_HEADER) {
            return Err(ImportError::new(CONSUL_SNAPSHOT));
        }
        let (mut paths, mut locations) = (String::new(), Vec::<Location>::new());
        let (mut writer, mut value_offset) = (BufWriter::new(&values), 0);
        let mut previous_start = 0;
        while let Some(Record { path, value }) = read_record(&mut state)? {
            if path.as_str() <= &paths[previous_start..] {
                return Err(damaged("its records are out of order"));
            }
            previous_start = paths.len();
            paths += &path;
            if paths.len() + size_of_val(locations.as_slice()) > INDEX_BYTES_MAX {
                return Err(ImportError::new(TOO_MANY_RECORDS));
            }
            let path = previous_start as u32..paths.len() as u32;
            locations.push(Location { path, value_offset, value_bytes: value.len() });
            writer.write_all(&value).map_err(unwritable)?;
            value_offset += value.len() as u64;
        }
        writer.flush().map_err(unwritable)?;
        drop(writer);
        Ok(Self { paths, locations, values })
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
const CONSUL_SNAPSHOT: &str = "the file is a snapshot of Consul; copy Vault's data to Raft storage \
                               with `vault operator migrate`, as docs/import-vault.md describes";

/// Enough for about ten million records.
const INDEX_BYTES_MAX: usize = 2 << 30;
const TOO_MANY_RECORDS: &str =
    "the snapshot's paths exceed 2 GiB; revoke unused tokens and leases, and save it again";
