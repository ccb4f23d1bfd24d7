//! Lets an engine restore a part of a lost record.
//!
//! The engine gets the record as a lost row, and a hook that handles it takes the value.
//!
//! - `restore/ROW`: it restores the settings and keeps the current credential, as in
//!   `conclave_provider::restore`, or adds the record to the object. Its findings become warnings.
//! - `merge/ROW`: the settings have been merged. It takes over a credential that only the old cluster
//!   changed, and reports the field's name as a finding's object.

use std::sync::Arc;

use bytes::Bytes;
use conclave_kernel::Error;
use conclave_kernel::endpoint::Context;
use conclave_kernel::mounts::MountRecord;
use conclave_mount::repair::{Fate, Finding, LostRow, OldState};
use conclave_mount::{Entry, ListPage, Request, Storage, StorageError};

/// Passes a lost record to the engine as the row `path`, and returns its findings. Returns `None` if
/// no hook has taken the record.
pub(super) fn pass(
    cx: &mut Context<'_>,
    mount: &MountRecord,
    path: &str,
    record: Bytes,
) -> Result<Option<Vec<Finding>>, Error> {
    let (kernel, old) = (cx.kernel, &mut NoRows);
    let request = Request::internal(path, cx.call.now_ms, Arc::new(mount.view(&kernel.settings)));
    let (engine, mut lost) = (kernel.engines.of(mount)?, LostRow::new(path, old));
    lost.value = Some(record);
    kernel.in_mount(cx.tx, mount, &request, |cx| engine.repair(cx, &mut lost))?;
    Ok(lost.value.is_none().then(|| lost.findings().to_vec()))
}

/// The old cluster's other rows, which are erased after the repair.
struct NoRows;

impl OldState for NoRows {
    fn is_lost(&mut self, _: &str) -> Result<bool, Error> {
        Ok(false)
    }

    fn fate(&mut self, _: &str) -> Result<Fate, Error> {
        Ok(Fate::Absent)
    }

    fn base(&mut self, _: &str) -> Result<Option<Bytes>, Error> {
        Ok(None)
    }
}

impl Storage for NoRows {
    fn epoch(&self) -> u64 {
        0
    }

    fn get(&mut self, _: &str) -> Result<Option<Entry>, StorageError> {
        Ok(None)
    }

    fn put(&mut self, path: &str, _: Bytes) -> Result<(), StorageError> {
        self.delete(path)
    }

    fn delete(&mut self, _: &str) -> Result<(), StorageError> {
        Err(StorageError::Damaged("the old state is read-only".into()))
    }

    fn list(&mut self, _: &str, _: Option<&str>, _: usize) -> Result<ListPage, StorageError> {
        Ok(ListPage { names: Vec::new(), more: false })
    }
}
