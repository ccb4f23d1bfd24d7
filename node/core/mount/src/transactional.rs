//! Lets an engine's secrets be read and written in multi-secret transactions (`sys/txn`).

use bytes::Bytes;
use serde_json::value::RawValue;

use crate::{EngineError, Storage};

/// Translates the operations of `sys/txn` into an engine's ordinary requests, which the core then
/// authorizes, audits and runs in one storage transaction. Their handlers must use only storage.
pub trait Transactional: Sync {
    /// The API path within the mount that reads, writes, patches and deletes a secret.
    fn path(&self, name: &str) -> String;

    /// The body that writes or patches `data`, with the caller's version precondition.
    fn body(&self, data: &RawValue, cas: Option<u64>) -> Bytes;

    /// Extracts the secret's data from the response to a read.
    ///
    /// # Errors
    /// The response is not that of a read.
    fn data(&self, response: &[u8]) -> serde_json::Result<Box<RawValue>>;

    /// The response to an earlier read that returned `version` and `data`, or `None` if that value
    /// is no longer stored. A retried transaction returns only values that are.
    ///
    /// # Errors
    /// As a read.
    fn reread(
        &self,
        _name: &str,
        _version: Option<u64>,
        _data: &RawValue,
        _storage: &mut dyn Storage,
    ) -> Result<Option<Bytes>, EngineError> {
        Ok(None)
    }

    /// A secret's current version: 0 if it does not exist, `None` if the mount has no versions.
    ///
    /// # Errors
    /// As a read.
    fn version(&self, name: &str, storage: &mut dyn Storage) -> Result<Option<u64>, EngineError>;
}
