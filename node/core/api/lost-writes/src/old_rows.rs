//! One mount of the old state, rebuilt from the uploaded rows, the journal and the current state.

use std::collections::BTreeSet;

use bytes::Bytes;
use conclave_barrier::{MountId, NamespaceId, Transaction};
use conclave_kernel::errors::from_barrier;
use conclave_kernel::{Error, ErrorCode, Kernel, rows};
use conclave_mount::repair::{Fate, OldState};
use conclave_mount::{Entry, ListPage, Storage, StorageError};

use crate::journal;
use crate::layout::{Header, Part, row_at, row_id};

/// The [`OldState`] of a mount, or of the core in one namespace. Its reads are no conditions.
pub struct OldRows {
    part: Part,
    mount: MountId,
    shared: u64,
    /// In the namespace that stores the uploaded rows.
    uploaded: Transaction,
    /// In the rows' own namespace, if this cluster has it.
    current: Option<Transaction>,
}

impl OldRows {
    /// Opens the rows in the view of `tx`.
    pub(crate) fn open(
        kernel: &Kernel,
        tx: &Transaction,
        part: Part,
        mount: MountId,
        shared: u64,
    ) -> Result<Self, Error> {
        let begin = |namespace| {
            let mut tx = kernel.barrier.transaction(tx.view().clone());
            kernel.enter(&mut tx, namespace).map(|()| tx)
        };
        let home = part.home(&mut begin(NamespaceId::ROOT)?)?;
        let current = match begin(part.namespace) {
            Err(error) if error.code == ErrorCode::NotFound => None,
            begun => Some(begun?),
        };
        Ok(Self {
            uploaded: begin(home.unwrap_or(NamespaceId::ROOT))?,
            current,
            part,
            mount,
            shared,
        })
    }

    fn header(&mut self, path: &str) -> Result<Option<Header>, Error> {
        rows::read(&mut self.uploaded, &self.part.header(&row_id(&row_at(self.mount, path))))
    }

    fn read(&mut self, path: &str) -> Result<Option<Entry>, Error> {
        let row = row_at(self.mount, path);
        if let Some(Header { revision, .. }) = self.header(path)? {
            let stored = self.uploaded.get(&self.part.value(&row)).map_err(from_barrier)?;
            if stored.is_none() && revision > 0 {
                return Err(Error::internal("a lost value has not been uploaded"));
            }
            return Ok(stored.map(|stored| Entry { value: stored.value, revision }));
        }
        let is_shared = self.is_shared(path)?;
        let Some(tx) = self.current.as_mut().filter(|_| is_shared) else { return Ok(None) };
        let Some(current) = tx.get(&row).map_err(from_barrier)? else { return Ok(None) };
        let value = journal::value_at(tx, &row, self.shared)?.unwrap_or(current.value);
        Ok(Some(Entry { value, revision: current.revision.min(self.shared) }))
    }

    fn is_shared(&mut self, path: &str) -> Result<bool, Error> {
        Ok(matches!(self.fate(path)?, Fate::Unchanged | Fate::Rewritten))
    }

    /// Lists the first `limit` names after `after` that a directory had in the old cluster. It
    /// recurses to skip directories that were empty there; path validation bounds the depth.
    fn children(
        &mut self,
        path: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<Vec<String>, Error> {
        let directory = row_at(self.mount, path);
        let (mut names, mut cursor) = (BTreeSet::new(), after.map(str::to_owned));
        while let Some(tx) = self.current.as_mut().filter(|_| names.len() < limit) {
            let page = tx.list(&directory, cursor.as_deref(), limit).map_err(from_barrier)?;
            cursor = page.names.last().cloned();
            for name in page.names {
                let child = if path.is_empty() { name.clone() } else { format!("{path}/{name}") };
                let exists = match child.strip_suffix('/') {
                    Some(below) => !self.children(below, None, 1)?.is_empty(),
                    None => self.is_shared(&child)? && !self.is_lost(&child)?,
                };
                names.extend(exists.then_some(name));
            }
            if !page.more {
                break;
            }
        }
        let lost = self.uploaded.list(&self.part.value(&directory), after, limit);
        names.extend(lost.map_err(from_barrier)?.names);
        Ok(names.into_iter().take(limit).collect())
    }
}

impl OldState for OldRows {
    fn is_lost(&mut self, path: &str) -> Result<bool, Error> {
        Ok(self.header(path)?.is_some())
    }

    fn fate(&mut self, path: &str) -> Result<Fate, Error> {
        let row = row_at(self.mount, path);
        let Some(tx) = &mut self.current else { return Ok(Fate::Absent) };
        // A longer log must not bring back what was adopted from a shorter one, and then deleted.
        if tx.revision_of(&row).map_err(from_barrier)? == 0
            && rows::read::<()>(&mut self.uploaded, &self.part.adopted(&row_id(&row)))?.is_some()
        {
            return Ok(Fate::Deleted);
        }
        journal::fate(tx, &row, self.shared)
    }

    fn base(&mut self, path: &str) -> Result<Option<Bytes>, Error> {
        let row = row_at(self.mount, path);
        match self.uploaded.get(&self.part.base(&row_id(&row))).map_err(from_barrier)? {
            Some(repaired) => Ok(Some(repaired.value)),
            None => self
                .current
                .as_mut()
                .map_or(Ok(None), |tx| journal::value_at(tx, &row, self.shared)),
        }
    }

    fn fork_settings(&mut self, path: &str) -> Result<Option<Bytes>, Error> {
        let row = row_at(self.mount, path);
        self.current.as_mut().map_or(Ok(None), |tx| journal::settings_at(tx, &row, self.shared))
    }
}

impl Storage for OldRows {
    fn epoch(&self) -> u64 {
        self.uploaded.view().epoch()
    }

    fn get(&mut self, path: &str) -> Result<Option<Entry>, StorageError> {
        self.read(path).map_err(|error| unreadable(&error))
    }

    fn put(&mut self, path: &str, _: Bytes) -> Result<(), StorageError> {
        self.delete(path)
    }

    fn delete(&mut self, _: &str) -> Result<(), StorageError> {
        Err(StorageError::Damaged("the old state is read-only".into()))
    }

    fn list(
        &mut self,
        path: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<ListPage, StorageError> {
        let names = self.children(path, after, limit.saturating_add(1));
        let mut names = names.map_err(|error| unreadable(&error))?;
        let more = names.len() > limit;
        names.truncate(limit);
        Ok(ListPage { names, more })
    }
}

fn unreadable(error: &Error) -> StorageError {
    match error.code {
        ErrorCode::Busy => StorageError::Busy,
        _ => StorageError::Damaged(format!("{error:?}")),
    }
}
