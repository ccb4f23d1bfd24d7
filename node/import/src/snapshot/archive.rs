//! The archive around the state, which is read in one pass.

use std::cell::Cell;
use std::fs::File;
use std::io::{self, BufReader, Cursor, Read};

use aws_lc_rs::digest::{Context, SHA256};
use flate2::read::MultiGzDecoder;
use jiff::Timestamp;
use serde::Deserialize;

use super::origin::Format;
use super::storage::Storage;
use super::{Snapshot, consul};
use crate::ImportError;

pub(super) fn read(input: impl Read, scratch: File) -> Result<Snapshot, ImportError> {
    let mut input: Box<dyn Read + '_> = Box::new(input);
    // A browser may have removed Vault's compression, and a backup script may have added its own.
    for _ in 0..=GZIP_LAYERS_MAX {
        let mut start = Vec::new();
        input.by_ref().take(TAR_HEADER_BYTES).read_to_end(&mut start).map_err(unreadable)?;
        let is_gzip = start.starts_with(&[0x1f, 0x8b]);
        let is_tar = start.get(257..262) == Some(b"ustar");
        let (is_export, is_plain) = (
            consul::is_export(&start),
            start.trim_ascii_start().starts_with(b"[") && !start.contains(&0),
        );
        let layer = BufReader::new(Cursor::new(start).chain(input));
        match (is_gzip, is_tar) {
            (true, _) => input = Box::new(MultiGzDecoder::new(layer)),
            (false, true) => return read_tar(layer, scratch),
            _ if is_plain => return consul::read(layer, scratch),
            _ if is_export => return consul::read_encoded(layer, scratch),
            _ => break,
        }
    }
    Err(ImportError::new(NOT_A_SNAPSHOT))
}

fn read_tar(input: impl Read, scratch: File) -> Result<Snapshot, ImportError> {
    // Everything but the state is small. The limit also covers the headers that `tar` buffers.
    let bytes_left = Cell::new(OTHER_BYTES_MAX);
    let mut archive = tar::Archive::new(Limited { input, bytes_left: &bytes_left });
    let (mut scratch, mut storage) = (Some(scratch), None);
    let (mut expected_sums, mut actual_sums) = (Vec::new(), Vec::new());
    let (mut seconds, mut index) = (None, None);
    for entry in archive.entries().map_err(unreadable)? {
        let entry = entry.map_err(unreadable)?;
        let name = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        let mut file = Hashed { input: entry, hash: Context::new(&SHA256) };
        match name.as_str() {
            "meta.json" => {
                seconds = file.input.header().mtime().ok().and_then(|it| i64::try_from(it).ok());
                index = read_index(&read_all(&mut file)?)?;
            }
            "state.bin" => {
                let scratch = scratch.take().ok_or_else(|| ImportError::new(NOT_A_SNAPSHOT))?;
                let bytes_left_before = bytes_left.replace(u64::MAX);
                storage = Some(Storage::read(BufReader::new(&mut file), scratch)?);
                bytes_left.set(bytes_left_before);
            }
            "SHA256SUMS" => {
                expected_sums = read_all(&mut file)?;
                continue;
            }
            // Every value is authenticated when it is decrypted.
            "SHA256SUMS.sealed" => continue,
            _ => return Err(ImportError::new(NOT_A_SNAPSHOT)),
        }
        actual_sums.push(format!("{}  {name}", hex::encode(file.hash.finish())));
    }
    // This also verifies the checksum at the end of the gzip stream.
    if read_all(&mut archive.into_inner())?.iter().any(|byte| *byte != 0) {
        return Err(damaged("more data follows its archive"));
    }
    let expected_sums = String::from_utf8_lossy(&expected_sums);
    let is_expected = |sum: &String| expected_sums.lines().any(|line| line == sum);
    match storage {
        Some(storage) if actual_sums.len() == 2 && actual_sums.iter().all(is_expected) => {
            let mut snapshot = Snapshot::new(Format::RaftSnapshot, storage);
            snapshot.origin.index = index;
            snapshot.origin.time =
                seconds.filter(|it| *it > 0).and_then(|it| Timestamp::from_second(it).ok());
            Ok(snapshot)
        }
        Some(_) if !expected_sums.is_empty() => Err(damaged("its checksums do not match")),
        _ => Err(unreadable(io::ErrorKind::UnexpectedEof.into())),
    }
}

fn read_all(file: &mut impl Read) -> Result<Vec<u8>, ImportError> {
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes).map_err(unreadable)?;
    Ok(bytes)
}

/// Also checks the version of the format.
fn read_index(meta: &[u8]) -> Result<Option<u64>, ImportError> {
    #[derive(Deserialize)]
    struct Meta {
        #[serde(rename = "Version")]
        version: Option<u64>,
        #[serde(rename = "Index")]
        index: Option<u64>,
        /// Only Conclave's backups have it.
        cluster_id: Option<String>,
    }

    match serde_json::from_slice(meta) {
        Ok(Meta { cluster_id: Some(_), .. }) => Err(ImportError::new(OWN_BACKUP)),
        Ok(Meta { version: Some(1), index, .. }) => Ok(index),
        Ok(Meta { version: Some(version), .. }) => Err(ImportError::new(format!(
            "the snapshot has format version {version}, and this program reads version 1; use a \
             newer conclaved, or `conclave migrate`"
        ))),
        Err(error) if error.is_eof() => Err(unreadable(io::ErrorKind::UnexpectedEof.into())),
        _ => Err(ImportError::new(NOT_A_SNAPSHOT)),
    }
}

pub(super) fn unreadable(error: io::Error) -> ImportError {
    match error.kind() {
        _ if error.raw_os_error().is_some() => {
            ImportError::new(format!("cannot read the snapshot: {error}"))
        }
        io::ErrorKind::UnexpectedEof => {
            ImportError::new("the snapshot is incomplete; copy or save it again")
        }
        _ => damaged("its archive cannot be unpacked"),
    }
}

pub(super) fn damaged(why: &str) -> ImportError {
    ImportError::new(format!("the snapshot is damaged: {why}; copy or save it again"))
}

struct Hashed<R> {
    input: R,
    hash: Context,
}

impl<R: Read> Read for Hashed<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.input.read(buffer).inspect(|length| self.hash.update(&buffer[..*length]))
    }
}

struct Limited<'a, R> {
    input: R,
    bytes_left: &'a Cell<u64>,
}

impl<R: Read> Read for Limited<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.input.read(buffer)?;
        let bytes_left = self.bytes_left.get().checked_sub(length as u64);
        self.bytes_left.set(bytes_left.ok_or(io::ErrorKind::InvalidData)?);
        Ok(length)
    }
}

const GZIP_LAYERS_MAX: usize = 3;
const TAR_HEADER_BYTES: u64 = 512;
const OTHER_BYTES_MAX: u64 = 1 << 20;
const OWN_BACKUP: &str =
    "the file is a backup of Conclave; restore it with `conclave operator snapshot restore`";
const NOT_A_SNAPSHOT: &str = "the file is not a Raft snapshot of Vault or OpenBao, nor a Consul \
                              export; create one with `vault operator raft snapshot save` or \
                              `consul kv export`, or pass Vault's unpacked data directory";
