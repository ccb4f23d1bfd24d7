//! Snapshot files.
//!
//! A snapshot is written under a temporary name, synced, read back and verified. Only then is it
//! renamed and the directory synced. A file with a snapshot's name was therefore once complete and
//! correct, and the log may be purged up to it. [`frame`] has the byte layout.
//!
//! The newest [`SNAPSHOTS_KEPT`] snapshots are kept. A corrupt one is reported and renamed to
//! `*.damaged`, and the next older one is used. The caller must check that the log still reaches
//! back to it. Reading or writing holds at most one chunk in memory.

mod frame;
mod reader;
mod stream;
mod usage;
mod verifier;
mod writer;

pub use frame::FRAME_BYTES_MAX;
pub use reader::SnapshotReader;
pub use stream::SnapshotStream;
pub(crate) use usage::SnapshotBytes;
pub use writer::SnapshotReceiver;

use std::collections::BTreeSet;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;

use crate::disk::{Disk, Open};
use crate::state::{Export, State, StateError};
use crate::v1::SnapshotHeader;
use verifier::ChunkVerifier;
use writer::SnapshotWriter;

const DIRECTORY: &str = "snapshots";
const SUFFIX: &str = ".snapshot";
const DAMAGED_SUFFIX: &str = ".damaged";
/// A smaller snapshot is verified in a few milliseconds.
const UNVERIFIED_BYTES_MIN: u64 = 4 << 20;
/// How many of the newest snapshots are kept.
pub const SNAPSHOTS_KEPT: usize = 2;

/// The snapshots of a data directory. Clones share the same store.
#[derive(Clone)]
pub struct SnapshotStore {
    disk: Arc<dyn Disk>,
    catalogue: Arc<Mutex<Catalogue>>,
}

/// Why a snapshot cannot be stored or read.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// An I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Exporting the state machine failed.
    #[error(transparent)]
    State(#[from] StateError),
    /// The file, or the data received from a peer, is incomplete or corrupt.
    #[error("{file} is damaged: {what}: fetch a snapshot from a peer")]
    Damaged {
        /// The file's path in the data directory.
        file: String,
        /// What is wrong.
        what: String,
    },
    /// The snapshot is intact, but has a newer format.
    #[error("{file} has format {format}, which this version does not support: run a newer version")]
    Newer {
        /// The file's path in the data directory.
        file: String,
        /// The format version.
        format: u32,
    },
}

/// What [`SnapshotStore::newest`] found.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "callers destructure it immediately")]
pub enum Newest {
    /// There is no snapshot.
    None,
    /// The newest intact snapshot, fully verified.
    Snapshot(SnapshotReader),
    /// All snapshots are corrupt, so one must be fetched from a peer. Holds their `*.damaged`
    /// paths.
    Damaged(Vec<String>),
}

/// The files in the snapshot directory.
#[derive(Default)]
struct Catalogue {
    names: BTreeSet<Name>,
    /// Snapshots that this process has written or fully verified.
    verified: BTreeSet<Name>,
    /// Whether a reader has found corruption.
    is_distrusted: bool,
    /// Paths of corrupt snapshots that were moved aside.
    damaged: Vec<String>,
    next_sequence: u64,
}

/// A snapshot's file name. Names sort by log index first, so the newest snapshot is not always the
/// one stored last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    index: u64,
    sequence: u64,
}

impl SnapshotStore {
    /// Opens the store of a data directory, and deletes temporary files left by a crash.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn open(disk: Arc<dyn Disk>) -> Result<Self, SnapshotError> {
        disk.create_dir(DIRECTORY)?;
        disk.sync_dir("")?;
        let mut catalogue = Catalogue::default();
        for file in disk.list(DIRECTORY)? {
            let path = format!("{DIRECTORY}/{file}");
            if let Some(name) = Name::parse(&file) {
                catalogue.names.insert(name);
                catalogue.next_sequence = catalogue.next_sequence.max(name.sequence + 1);
            } else if file.ends_with(DAMAGED_SUFFIX) {
                catalogue.damaged.push(path);
            } else if file.ends_with(writer::SUFFIX) {
                disk.remove(&path)?;
            }
        }
        disk.sync_dir(DIRECTORY)?;
        Ok(Self { disk, catalogue: Arc::new(Mutex::new(catalogue)) })
    }

    /// Writes an [`Export`] of the state machine as a snapshot, verifies it, and returns a reader
    /// for it.
    ///
    /// # Errors
    /// An I/O or export error, or [`SnapshotError::Damaged`] if verification fails. The existing
    /// snapshots are then unchanged.
    pub fn save(
        &self,
        mut export: Export,
        cluster_id: &[u8],
    ) -> Result<SnapshotReader, SnapshotError> {
        let sequence = self.take_sequence();
        let id = export.header().last_log_id.unwrap_or_default();
        let header = SnapshotHeader {
            cluster_id: Bytes::copy_from_slice(cluster_id),
            snapshot_id: format!("{}-{}-{}-{sequence}", id.term, id.leader_id, id.index),
            ..export.header().clone()
        };
        let mut writer = SnapshotWriter::begin(
            self,
            header,
            sequence,
            ChunkVerifier::without_state_hash().trusting_digests(),
        )?;
        while let Some(chunk) = export.next_chunk()? {
            writer.push(&chunk)?;
        }
        writer.finish()
    }

    /// Starts storing a snapshot received from a peer.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn receive(&self, header: SnapshotHeader) -> Result<SnapshotReceiver, SnapshotError> {
        let sequence = self.take_sequence();
        let writer =
            SnapshotWriter::begin(self, header, sequence, ChunkVerifier::without_state_hash())?;
        Ok(SnapshotReceiver::new(writer))
    }

    /// The newest intact snapshot. Each file is fully verified once per process. A corrupt one is
    /// moved aside, and the next older one is tried.
    ///
    /// # Errors
    /// [`SnapshotError::Damaged`] if all snapshots are corrupt, or any I/O error.
    pub fn latest(&self) -> Result<Option<SnapshotReader>, SnapshotError> {
        let mut damage = None;
        loop {
            let newest = self.catalogue().names.last().copied();
            let Some(name) = newest else { break };
            match self.open_verified(name) {
                Ok(reader) => return Ok(Some(reader)),
                Err(error @ SnapshotError::Damaged { .. }) => {
                    tracing::error!(%error, "moved a damaged snapshot aside");
                    self.set_aside(name)?;
                    damage = Some(error);
                }
                Err(error) => return Err(error),
            }
        }
        let known = self.catalogue().damaged.first().cloned();
        let again =
            known.map(|file| SnapshotError::Damaged { file, what: "it was set aside".to_owned() });
        damage.or(again).map_or(Ok(None), Err)
    }

    /// Like [`SnapshotStore::latest`], but reports "all snapshots are corrupt" as a value.
    ///
    /// # Errors
    /// [`SnapshotError::Newer`], or any I/O error.
    pub fn newest(&self) -> Result<Newest, SnapshotError> {
        match self.latest() {
            Ok(None) => Ok(Newest::None),
            Ok(Some(reader)) => Ok(Newest::Snapshot(reader)),
            Err(SnapshotError::Damaged { .. }) => Ok(Newest::Damaged(self.damaged())),
            Err(error) => Err(error),
        }
    }

    /// The newest snapshot with only its header checked, if it is large and `state` already has
    /// all its entries. A starting node then need not wait until the whole file is verified.
    ///
    /// The reader still checks each chunk, so the snapshot can be sent to a peer. **Use
    /// [`SnapshotStore::latest`] before importing it or purging the log.**
    #[must_use]
    pub fn unverified_behind(&self, state: &State) -> Option<SnapshotReader> {
        let name = {
            let catalogue = self.catalogue();
            catalogue.names.last().copied().filter(|_| !catalogue.is_distrusted)?
        };
        let file = self.disk.open(&name.path(), Open::Existing).ok()?;
        let reader = SnapshotReader::open(file, &name.path()).ok()?;
        let (last, applied) = (reader.header().last_log_id?, state.applied_id()?);
        // During a restore, the state could not replace a snapshot that turns out to be corrupt.
        let is_behind =
            last.index <= applied.index && last.term <= applied.term && !state.is_restoring();
        let is_large = reader.file_bytes().ok()? >= UNVERIFIED_BYTES_MIN;
        (is_behind && is_large && last.index == name.index).then_some(reader)
    }

    /// The headers of corrupt snapshots that are still readable. Use them only as a hint about the
    /// cluster's membership.
    #[must_use]
    pub fn damaged_headers(&self) -> Vec<SnapshotHeader> {
        let header = |path: &String| {
            let file = self.disk.open(path, Open::Existing).ok()?;
            Some(SnapshotReader::open(file, path).ok()?.header().clone())
        };
        self.damaged().iter().filter_map(header).collect()
    }

    /// Makes [`SnapshotStore::latest`] verify the files again. Call it after a reader has found
    /// corruption.
    pub fn distrust(&self) {
        let mut catalogue = self.catalogue();
        catalogue.verified.clear();
        catalogue.is_distrusted = true;
    }

    /// Paths of corrupt snapshots that were moved aside. Storing a new snapshot deletes them.
    #[must_use]
    pub fn damaged(&self) -> Vec<String> {
        self.catalogue().damaged.clone()
    }

    /// Free disk space for another snapshot.
    ///
    /// # Errors
    /// Any I/O error.
    pub fn free_bytes(&self) -> std::io::Result<u64> {
        self.disk.free_bytes()
    }

    fn open_verified(&self, name: Name) -> Result<SnapshotReader, SnapshotError> {
        let path = name.path();
        self.read_verified(name, &path).map_err(|error| match error {
            SnapshotError::Io(error) if is_damage(&error) => damaged(&path, error.to_string()),
            error => error,
        })
    }

    fn read_verified(&self, name: Name, path: &str) -> Result<SnapshotReader, SnapshotError> {
        let file = self.disk.open(path, Open::Existing)?;
        let mut reader = SnapshotReader::open(file, path)?;
        let index = reader.header().last_log_id.map_or(0, |id| id.index);
        if index != name.index {
            return Err(damaged(
                path,
                format!("its log index {index} does not match its file name"),
            ));
        }
        if !self.catalogue().verified.contains(&name) {
            reader.verify(ChunkVerifier::with_state_hash())?;
            let mut catalogue = self.catalogue();
            catalogue.verified.insert(name);
            self.prune(&mut catalogue);
        }
        Ok(reader)
    }

    /// Renames a complete, verified file to its final name, and deletes obsolete snapshots.
    fn install(&self, from: &str, name: Name) -> io::Result<()> {
        let mut catalogue = self.catalogue();
        self.disk.rename(from, &name.path())?;
        self.disk.sync_dir(DIRECTORY)?;
        catalogue.names.insert(name);
        catalogue.verified.insert(name);
        for path in std::mem::take(&mut catalogue.damaged) {
            self.remove(&path);
        }
        self.prune(&mut catalogue);
        Ok(())
    }

    fn set_aside(&self, name: Name) -> io::Result<()> {
        let mut catalogue = self.catalogue();
        if catalogue.names.remove(&name) {
            catalogue.verified.remove(&name);
            let path = format!("{}{DAMAGED_SUFFIX}", name.path());
            match self.disk.rename(&name.path(), &path) {
                // The file was deleted externally, so there is nothing to move.
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
                renamed => renamed?,
            }
            self.disk.sync_dir(DIRECTORY)?;
            catalogue.damaged.push(path);
        }
        Ok(())
    }

    /// Deletes the oldest snapshots beyond the limit. It spares the newest verified one, because
    /// newer ones may be corrupt. Open readers keep their file and are unaffected.
    fn prune(&self, catalogue: &mut Catalogue) {
        while catalogue.names.len() > SNAPSHOTS_KEPT {
            let Some(good) = catalogue.verified.last().copied() else { return };
            let Some(oldest) = catalogue.names.iter().find(|name| **name != good).copied() else {
                return;
            };
            catalogue.names.remove(&oldest);
            catalogue.verified.remove(&oldest);
            self.remove(&oldest.path());
        }
    }

    fn remove(&self, path: &str) {
        if let Err(error) = self.disk.remove(path) {
            tracing::warn!(%path, %error, "an old snapshot stays on disk until the next start");
        }
    }

    fn take_sequence(&self) -> u64 {
        let mut catalogue = self.catalogue();
        let sequence = catalogue.next_sequence;
        catalogue.next_sequence += 1;
        sequence
    }

    fn catalogue(&self) -> MutexGuard<'_, Catalogue> {
        self.catalogue.lock().expect("the lock is not poisoned")
    }
}

impl Name {
    fn path(self) -> String {
        format!("{DIRECTORY}/{:020}-{:020}{SUFFIX}", self.index, self.sequence)
    }

    fn parse(file: &str) -> Option<Self> {
        let (index, sequence) = file.strip_suffix(SUFFIX)?.split_once('-')?;
        let name = Self { index: index.parse().ok()?, sequence: sequence.parse().ok()? };
        (name.sequence < u64::MAX
            && name.path().strip_prefix(DIRECTORY)?.strip_prefix('/')? == file)
            .then_some(name)
    }
}

/// Whether an I/O error means that the file is missing, unreadable or replaced by a directory.
fn is_damage(error: &io::Error) -> bool {
    let codes = [rustix::io::Errno::IO, rustix::io::Errno::ISDIR].map(|code| code.raw_os_error());
    error.kind() == io::ErrorKind::NotFound
        || error.raw_os_error().is_some_and(|code| codes.contains(&code))
}

fn damaged(file: &str, what: impl Into<String>) -> SnapshotError {
    SnapshotError::Damaged { file: file.to_owned(), what: what.into() }
}

#[cfg(test)]
mod tests;
