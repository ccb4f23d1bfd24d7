//! An engine's own rows.

use std::any::type_name;

use bytes::Bytes;
use prost::Message;

use crate::EngineError;

use crate::Event;

/// One row. It has no `Debug`: its value is secret.
#[derive(Clone)]
pub struct Entry {
    /// The bytes that were put there.
    pub value: Bytes,
    /// The revision of the write.
    pub revision: u64,
}

/// Part of a directory's children, in byte order.
#[derive(Debug, Default)]
pub struct ListPage {
    /// Names; those of sub-directories end in `/`.
    pub names: Vec<String>,
    /// Whether more follow after the last one.
    pub more: bool,
}

/// Why a row could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    /// The view is too old to be kept.
    #[error("the view is too old")]
    Busy,
    /// The value is above the limit; nothing was proposed.
    #[error("the value has {bytes} bytes, the limit is {bytes_max}")]
    TooLarge {
        /// What it has.
        bytes: usize,
        /// What it may have.
        bytes_max: usize,
    },
    /// The path has an empty or over-long segment.
    #[error("{0}")]
    BadName(String),
    /// A record cannot be opened; the text is for the log.
    #[error("{0}")]
    Damaged(String),
}

/// One request's view of its mount's rows, and the batch it writes.
///
/// Reads see one revision plus the request's own writes. Every row and directory that is read
/// becomes a condition of the commit, so that a request never acts on what has changed meanwhile.
/// Paths are slash-separated, canonical, without a leading or trailing slash; the names in them are
/// encrypted below.
pub trait Storage: Send {
    /// Which of the cluster's histories the view is of. Another one begins with a restore, and gives back
    /// what was used up since the backup: whatever is good a number of times is good in its own alone.
    fn epoch(&self) -> u64;

    /// The row at `path`.
    ///
    /// # Errors
    /// As [`StorageError`] says.
    fn get(&mut self, path: &str) -> Result<Option<Entry>, StorageError>;

    /// Whether a row exists at `path`.
    ///
    /// # Errors
    /// As [`Storage::get`].
    fn contains(&mut self, path: &str) -> Result<bool, StorageError> {
        Ok(self.get(path)?.is_some())
    }

    /// Writes `value` at `path` when the request commits.
    ///
    /// # Errors
    /// `TooLarge`, `BadName`.
    fn put(&mut self, path: &str, value: Bytes) -> Result<(), StorageError>;

    /// Deletes the row at `path` when the request commits; no error where none is there.
    ///
    /// # Errors
    /// `BadName`.
    fn delete(&mut self, path: &str) -> Result<(), StorageError>;

    /// Notifies watchers when the request commits. The request must also write a row.
    ///
    /// # Errors
    /// `TooLarge` if the request has too many events.
    fn emit(&mut self, _event: Event<'_>) -> Result<(), StorageError> {
        Ok(())
    }

    /// Children of the directory `path` (empty: the mount's root), sorted, those after `after`, at
    /// most `limit`.
    ///
    /// # Errors
    /// As [`StorageError`] says.
    fn list(
        &mut self,
        path: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<ListPage, StorageError>;
}

impl dyn Storage + '_ {
    /// Reads and decodes a row.
    ///
    /// # Errors
    /// The row cannot be read or decoded.
    pub fn load<M: Message + Default>(&mut self, path: &str) -> Result<Option<M>, EngineError> {
        self.get(path)?.map(|row| decode(row.value)).transpose()
    }
}

pub(crate) fn decode<M: Message + Default>(row: Bytes) -> Result<M, EngineError> {
    M::decode(row).map_err(|error| {
        EngineError::internal(format!("cannot decode {}: {error}", type_name::<M>()))
    })
}
