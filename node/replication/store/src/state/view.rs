//! Consistent reads at one *revision* (a log index), while entries continue to be applied.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::key::{self, ChildKind, DirectoryId};
use super::record::Record;
use super::shared::{Page, ReadPoint, Scanned, Shared};
use super::tree;
use super::types::{Child, Row, StateError};
use crate::v1::Key;

/// A read-only view of the state at one revision. While it is open, the old versions of changed
/// records stay in memory. If they exceed their size limit, the oldest views expire.
pub struct View {
    shared: Arc<Shared>,
    read_point: ReadPoint,
    stamped_ms: u64,
    core_revision: u64,
}

impl View {
    pub(crate) fn open(shared: &Arc<Shared>) -> Self {
        Self::open_as(shared, false)
    }

    /// Opens a view for exporting a snapshot. The old record versions that it needs may be moved
    /// from memory to disk, so write volume alone does not expire it.
    pub(crate) fn open_for_export(shared: &Arc<Shared>) -> Self {
        Self::open_as(shared, true)
    }

    fn open_as(shared: &Arc<Shared>, is_export: bool) -> Self {
        let mut memory = shared.write();
        let read_point =
            ReadPoint { replaced: memory.replaced, revision: memory.position.index(), is_export };
        memory.undo.register(read_point.revision, is_export);
        let (stamped_ms, core_revision) = (memory.position.stamped_ms, memory.core_revision);
        drop(memory);
        Self { shared: Arc::clone(shared), read_point, stamped_ms, core_revision }
    }

    /// The index of the newest entry that the view reflects.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.read_point.revision
    }

    /// The newest entry in this view that may have written a *core row*: one of the server's own,
    /// such as a token or policy. Those rows have an all-zero second path segment. Views with the
    /// same core revision have the same core rows, so callers can use it to validate caches.
    #[must_use]
    pub fn core_revision(&self) -> u64 {
        self.core_revision
    }

    /// The time that the leader had stamped into the log by this revision, in Unix milliseconds.
    #[must_use]
    pub fn stamped_ms(&self) -> u64 {
        super::stamp::time_of(self.stamped_ms)
    }

    /// Reads a row.
    ///
    /// # Errors
    /// [`StateError::ViewExpired`] if the old versions that this view needs were discarded, a read
    /// error, or corruption.
    pub fn get(&self, key: &Key) -> Result<Option<Row>, StateError> {
        self.get_at(&key.segments, key.flat)
    }

    /// Like [`View::get`], from a key's fields.
    ///
    /// # Errors
    /// As [`View::get`].
    pub fn get_at(&self, segments: &[Bytes], flat: bool) -> Result<Option<Row>, StateError> {
        let Some(record_key) = key::row_at(segments, flat) else { return Ok(None) };
        let record = self.shared.record_at(self.read_point, &record_key)?;
        Ok(record.map(|record| Row { revision: record.revision, value: record.value }))
    }

    /// The revision at which a child of the directory was last added or removed, or 0 if it has
    /// none.
    ///
    /// # Errors
    /// As [`View::get`].
    pub fn directory_revision(&self, directory: &[Bytes]) -> Result<u64, StateError> {
        let record = self.shared.record_at(self.read_point, &key::directory(directory))?;
        Ok(record.map_or(0, |record| record.revision))
    }

    /// At most `limit` children of a directory after `after`, in order.
    ///
    /// # Errors
    /// As [`View::get`].
    pub fn children(
        &self,
        directory: &[Bytes],
        after: Option<&Child>,
        limit: usize,
    ) -> Result<Vec<Child>, StateError> {
        let id = DirectoryId::derive(directory);
        let page = limit.clamp(CHILDREN_PAGE_MIN, CHILDREN_PAGE_MAX);
        let mut rows = Names::new(self, id, ChildKind::Row, after, page);
        let mut directories = Names::new(self, id, ChildKind::Directory, after, page);
        let mut children = Vec::new();
        while children.len() < limit {
            let row_is_next = match (rows.peek()?, directories.peek()?) {
                (None, None) => break,
                (Some(row), Some(directory)) => row <= directory,
                (row, None) => row.is_some(),
                (None, Some(_)) => false,
            };
            let names = if row_is_next { &mut rows } else { &mut directories };
            let name = names.ready.pop_front().expect("peek found a name");
            children.push(Child { name, directory: !row_is_next });
        }
        Ok(children)
    }

    /// At most `limit` names of flat rows of a directory after `after`, in order. A *flat* row is
    /// one that its directory does not count, and that never changes the directory's revision.
    ///
    /// # Errors
    /// As [`View::get`].
    pub fn flat_names(
        &self,
        directory: &[Bytes],
        after: Option<&Bytes>,
        limit: usize,
    ) -> Result<Vec<Bytes>, StateError> {
        let id = DirectoryId::derive(directory);
        let page = limit.clamp(CHILDREN_PAGE_MIN, CHILDREN_PAGE_MAX);
        let after = after.map(|name| Child { name: name.clone(), directory: false });
        let mut names = Names::new(self, id, ChildKind::Flat, after.as_ref(), page);
        let mut found = Vec::new();
        while found.len() < limit && names.peek()?.is_some() {
            found.push(names.ready.pop_front().expect("peek found a name"));
        }
        Ok(found)
    }

    /// The number of rows in a directory, and the sorted names of its subdirectories. The cost
    /// depends only on the number of subdirectories.
    ///
    /// # Errors
    /// As [`View::get`].
    pub fn tally(&self, directory: &[Bytes]) -> Result<(u64, Vec<Bytes>), StateError> {
        let Some(record) = self.shared.record_at(self.read_point, &key::directory(directory))?
        else {
            return Ok((0, Vec::new()));
        };
        let id = DirectoryId::derive(directory);
        let mut names = Names::new(self, id, ChildKind::Directory, None, CHILDREN_PAGE_MAX);
        let mut directories = Vec::new();
        while names.peek()?.is_some() {
            directories.push(names.ready.pop_front().expect("peek found a name"));
        }
        let rows = tree::parse_count(&record.value)?.saturating_sub(directories.len() as u64);
        Ok((rows, directories))
    }

    pub(crate) fn page(&self, range: &Range<Bytes>, limit: usize) -> Result<Page, StateError> {
        self.shared.page_at(self.read_point, &range.start, &range.end, limit)
    }

    /// Turns a scan result into a complete, verified record.
    pub(crate) fn complete(&self, key: &[u8], found: Scanned) -> Result<Record, StateError> {
        match found {
            Scanned::Record(record) => Ok(record),
            // The scan returned only the start of a long value. Read the whole record again,
            // because the rest may have been replaced since.
            Scanned::Head(head) if head.is_long() => self
                .record(key)?
                .ok_or_else(|| StateError::Damaged("a large record is missing".into())),
            Scanned::Head(head) => head.into_record(key),
        }
    }

    /// Reads a record of any type, such as a row, directory or session, by its encoded key.
    pub(crate) fn record(&self, key: &[u8]) -> Result<Option<Record>, StateError> {
        self.shared.record_at(self.read_point, key)
    }
}

impl Drop for View {
    fn drop(&mut self) {
        let mut memory = self.shared.write();
        if memory.check(self.read_point).is_ok() {
            memory.undo.release(self.read_point.revision, self.read_point.is_export);
            memory.garbage |= self.read_point.is_export;
        }
    }
}

/// The names of one kind of child, read page by page.
struct Names<'a> {
    view: &'a View,
    page: usize,
    ready: VecDeque<Bytes>,
    /// The keys that remain to be read. `None` at the end.
    rest: Option<Range<Bytes>>,
}

impl<'a> Names<'a> {
    fn new(
        view: &'a View,
        directory: DirectoryId,
        kind: ChildKind,
        after: Option<&Child>,
        page: usize,
    ) -> Self {
        let mut rest = directory.children(kind);
        if let Some(after) = after {
            let mut start = directory.child(kind, &after.name).to_vec();
            // Skip the name `after`, except for a directory that follows a row of the same name.
            if after.directory || kind != ChildKind::Directory {
                start.push(0);
            }
            rest.start = Bytes::from(start);
        }
        Self { view, page, ready: VecDeque::new(), rest: Some(rest) }
    }

    fn peek(&mut self) -> Result<Option<&Bytes>, StateError> {
        while self.ready.is_empty()
            && let Some(range) = self.rest.take()
        {
            let page = self.view.page(&range, self.page)?;
            self.ready.extend(page.found.iter().map(|(key, _)| key::child_name(key)));
            self.rest = page.next.map(|next| next..range.end);
        }
        Ok(self.ready.front())
    }
}

const CHILDREN_PAGE_MIN: usize = 16;
const CHILDREN_PAGE_MAX: usize = 256;
