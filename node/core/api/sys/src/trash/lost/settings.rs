//! Lets an engine restore the settings of an object whose credential must stay.
//!
//! The engine gets the lost record as the lost row `restore/ROW`. A hook that handles it takes the
//! value. See `conclave_provider::restore`.

use std::sync::Arc;

use bytes::Bytes;
use conclave_kernel::Error;
use conclave_kernel::endpoint::Context;
use conclave_kernel::mounts::MountRecord;
use conclave_mount::repair::{Fate, LostRow, OldState};
use conclave_mount::{Entry, ListPage, Request, Storage, StorageError};

/// Passes a lost record to the engine, so that it restores the settings and keeps the current
/// credential. Returns `false` if the engine has no hook for this row.
pub(super) fn restore(
    cx: &mut Context<'_>,
    mount: &MountRecord,
    row: &str,
    record: Bytes,
) -> Result<bool, Error> {
    let (kernel, path, old) = (cx.kernel, format!("restore/{row}"), &mut NoRows);
    let request = Request::internal(&path, cx.call.now_ms, Arc::new(mount.view(&kernel.settings)));
    let (engine, mut lost) = (kernel.engines.of(mount)?, LostRow::new(&path, old));
    lost.value = Some(record);
    kernel.in_mount(cx.tx, mount, &request, |cx| engine.repair(cx, &mut lost))?;
    Ok(lost.value.is_none())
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
