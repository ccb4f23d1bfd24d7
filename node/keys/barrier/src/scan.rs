//! Directory scans and counts, for display and cleanup. Unlike a listing, a scan is unsorted and
//! adds no *condition*: a concurrent change to the directory does not fail the commit.
//!
//! A *path secret* encrypts names. During a *path-key rotation*, names move from an old secret to a
//! new one. A *view* is a snapshot of the stored rows.

use std::sync::Arc;

use bytes::Bytes;

use crate::error::BarrierError;
use crate::ledger::{Child, Key};
use crate::listing::Names;
use crate::path::Path;
use crate::transaction::{PAGE_CHILDREN, PLAINTEXT_SEGMENTS, Transaction, row_context};
use crate::{namespace, system_rows};

/// The position at which a paginated scan continues.
#[derive(Debug, Clone)]
pub struct ScanCursor {
    /// The ID of the path secret whose names are being scanned.
    key_id: u8,
    /// The last child returned, or `None` at the start of this secret's names.
    after: Option<Child>,
}

/// One page of a directory's children, with encrypted names.
#[derive(Default)]
struct EncryptedPage {
    /// The directory's encrypted path.
    segments: Vec<Bytes>,
    children: Vec<Child>,
    next_cursor: Option<ScanCursor>,
}

impl Transaction {
    /// Up to `limit` names of a directory's children, in arbitrary order. It also works on
    /// [flat](Path::flat) directories, which cannot be listed.
    ///
    /// The scan adds no condition to the commit, and does not see the transaction's own writes.
    ///
    /// # Errors
    /// `BadName` if the path is invalid, `Damaged` if a name cannot be decrypted, `Ledger` if a
    /// read fails.
    pub fn scan(&self, directory: &Path, limit: usize) -> Result<Names, BarrierError> {
        let (mut names, mut cursor) = (Vec::new(), None);
        while names.len() < limit {
            let page = (limit - names.len()).min(PAGE_CHILDREN);
            let (page_names, next_cursor) = self.scan_page(directory, cursor.as_ref(), page)?;
            names.extend(page_names);
            cursor = next_cursor;
            if cursor.is_none() {
                return Ok(Names { names, more: false });
            }
        }
        let (next, _) = self.scan_page(directory, cursor.as_ref(), 1)?;
        Ok(Names { names, more: !next.is_empty() })
    }

    /// One page of a [`Self::scan`]: up to `limit` names after `cursor`, and the next cursor if
    /// more may follow.
    ///
    /// Pages may come from different views. A name that exists in all of them is returned once,
    /// unless a path-key rotation moves it meanwhile. It may then be returned twice. In a mount's
    /// root directory it may instead be missed until the next scan, if the new key ID is the lower
    /// one.
    ///
    /// # Errors
    /// As [`Self::scan`].
    pub fn scan_page(
        &self,
        directory: &Path,
        cursor: Option<&ScanCursor>,
        limit: usize,
    ) -> Result<(Vec<String>, Option<ScanCursor>), BarrierError> {
        let EncryptedPage { segments, children, next_cursor } =
            self.encrypted_page(directory, cursor, limit)?;
        let mut decryptor = self.name_decryptor(directory)?;
        let mut names = Vec::with_capacity(children.len());
        for child in &children {
            let mut name = decryptor.decrypt(&segments[PLAINTEXT_SEGMENTS..], &child.name)?;
            if child.directory {
                name.push('/');
            }
            names.push(name);
        }
        Ok((names, next_cursor))
    }

    /// Like [`Self::scan_page`], but returns the values of the directory's rows. It neither
    /// decrypts nor encrypts their names, so it is faster than reading each row.
    ///
    /// # Errors
    /// As [`Self::get`].
    pub fn scan_values(
        &self,
        directory: &Path,
        cursor: Option<&ScanCursor>,
        limit: usize,
    ) -> Result<(Vec<Bytes>, Option<ScanCursor>), BarrierError> {
        let page = self.encrypted_page(directory, cursor, limit)?;
        let keys = self.keys_for(directory).map(Arc::as_ref);
        let mut values = Vec::with_capacity(page.children.len());
        for child in page.children.into_iter().filter(|child| !child.directory) {
            let segments = [&page.segments[..], &[child.name]].concat();
            let key = Key { segments: segments.into(), flat: directory.flat };
            let Some(row) = self.view.get(&key)? else { continue };
            let context =
                row_context(&self.barrier.cluster_id, namespace::id_of(keys), directory, &key);
            values.push(self.barrier.decrypt_record(&*self.view, keys, &context, &row.value)?);
        }
        Ok((values, page.next_cursor))
    }

    fn encrypted_page(
        &self,
        directory: &Path,
        cursor: Option<&ScanCursor>,
        limit: usize,
    ) -> Result<EncryptedPage, BarrierError> {
        // A path-key rotation moves names from the old secret to the new one, so scan the old one
        // first.
        let mut paths = self.encrypted_paths(directory)?;
        if let Some(at) =
            cursor.and_then(|cursor| paths.iter().position(|(id, _)| *id == cursor.key_id))
        {
            paths.truncate(at + 1);
        }
        let mut paths = paths.into_iter().rev();
        let Some((key_id, segments)) = paths.next() else { return Ok(EncryptedPage::default()) };
        let after = cursor
            .filter(|cursor| cursor.key_id == key_id)
            .and_then(|cursor| cursor.after.as_ref());
        let mut children = self.encrypted_children(directory, &segments, after, limit)?;
        let last = children.last().filter(|_| children.len() == limit).cloned();
        let next_cursor = match last {
            Some(last) => Some(ScanCursor { key_id, after: Some(last) }),
            None => paths.next().map(|(key_id, _)| ScanCursor { key_id, after: None }),
        };
        children.retain(|child| directory.flat || !system_rows::is_system(&child.name));
        Ok(EncryptedPage { segments: segments.to_vec(), children, next_cursor })
    }

    pub(crate) fn encrypted_children(
        &self,
        directory: &Path,
        segments: &[Bytes],
        after: Option<&Child>,
        limit: usize,
    ) -> Result<Vec<Child>, BarrierError> {
        if !directory.flat {
            return Ok(self.view.children(segments, after, limit)?);
        }
        let names = self.view.flat_names(segments, after.map(|child| &child.name), limit)?;
        Ok(names.into_iter().map(|name| Child { name, directory: false }).collect())
    }

    /// Counts the rows in and below `directory`, in time proportional to the number of directories.
    /// The transaction's own writes are not counted. With `exactly`, the commit fails if a row was
    /// added or removed meanwhile.
    ///
    /// # Errors
    /// `BadName` if the path is invalid, `Ledger` if a read fails.
    pub fn count(&mut self, directory: &Path, exactly: bool) -> Result<u64, BarrierError> {
        let mut count = 0;
        let paths = self.encrypted_paths(directory)?.into_iter();
        let mut rest: Vec<_> = paths.map(|(_, segments)| segments.to_vec()).collect();
        while let Some(segments) = rest.pop() {
            if exactly {
                self.require_unchanged(&segments)?;
            }
            let (rows, directories) = self.view.tally(&segments)?;
            count += rows;
            rest.extend(directories.into_iter().map(|name| [&segments[..], &[name]].concat()));
        }
        Ok(count)
    }

    /// The revision at which a child of `directory` was last added or removed; 0 if it is empty. It
    /// adds no condition to the commit.
    ///
    /// # Errors
    /// `BadName` if the path is invalid, `Ledger` if a read fails.
    pub fn changed_at(&self, directory: &Path) -> Result<u64, BarrierError> {
        let mut newest = 0;
        for (_, segments) in self.encrypted_paths(directory)? {
            newest = newest.max(self.view.directory_revision(&segments)?);
        }
        Ok(newest)
    }
}
