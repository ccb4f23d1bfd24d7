//! The records of the snapshot below one prefix.

use std::cell::Cell;
use std::ops::Range;
use std::rc::Rc;

use conclave_report::Status;
use zeroize::Zeroizing;

use crate::journal::Journal;
use crate::snapshot::{Records, decompress};
use crate::{Error, Fields, Result};

/// A directory of Vault's storage. Keys are relative to it, and directories end in a slash.
///
/// Reading a record *takes* it. Records that are neither taken nor discarded are reported when the
/// import ends. The methods that call a closure report its error, and fail only on a fatal one.
#[derive(Clone)]
pub(crate) struct View {
    source: Rc<Source>,
    prefix: String,
    /// What the report shows in place of `prefix`.
    shown: String,
    /// The API path of the mount, including its namespace.
    mount_path: String,
}

struct Source {
    records: Records,
    states: Vec<Cell<State>>,
    journal: Rc<Journal>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Unread,
    Taken,
    Dropped,
}

impl View {
    /// The view of all records.
    pub(crate) fn new(records: Records, journal: Rc<Journal>) -> Self {
        let states = vec![Cell::new(State::Unread); records.len()];
        let source = Rc::new(Source { records, states, journal });
        Self { source, prefix: String::new(), shown: String::new(), mount_path: String::new() }
    }

    /// The view of a subdirectory.
    pub(crate) fn below(&self, directory: &str) -> Self {
        let (prefix, shown) = (self.prefix.clone() + directory, self.shown.clone() + directory);
        Self { prefix, shown, ..self.clone() }
    }

    /// The view of a subdirectory that holds the records of the mount at `path`, such as `auth/token/`.
    pub(crate) fn mounted(&self, directory: &str, path: &str) -> Self {
        let shown = self.mount_path.clone() + path;
        Self { mount_path: shown.clone(), shown, ..self.below(directory) }
    }

    /// Imports each JSON record below `directory`, at any depth, as one object. `import` gets the
    /// key relative to `directory`.
    pub(crate) fn each(
        &self,
        directory: &str,
        mut import: impl FnMut(&str, &Fields) -> Result,
    ) -> Result {
        self.each_raw(directory, |name, value| import(name, &self.parse(value)?))
    }

    /// Like [`each`](Self::each), with the stored bytes.
    pub(crate) fn each_raw(
        &self,
        directory: &str,
        mut import: impl FnMut(&str, &[u8]) -> Result,
    ) -> Result {
        for index in self.indexes(directory) {
            let key = self.key(index);
            self.object(key, || import(&key[directory.len()..], &self.take(index)?))?;
        }
        Ok(())
    }

    /// Imports one JSON record as one object, if it exists.
    pub(crate) fn one(&self, key: &str, import: impl FnOnce(&Fields) -> Result) -> Result {
        let Some(index) = self.find(key) else { return Ok(()) };
        self.object(key, || import(&self.parse(&self.take(index)?)?)).map(drop)
    }

    /// Imports an object that is not exactly one record. Returns `None` if it was not imported.
    pub(crate) fn object<T>(
        &self,
        key: &str,
        import: impl FnOnce() -> Result<T>,
    ) -> Result<Option<T>> {
        let value = self.source.journal.object(format!("{}{key}", self.shown), import)?;
        Ok(value.inspect(|_| self.source.journal.count_imported(&self.mount_path)))
    }

    /// Like [`each_raw`](Self::each_raw) for records that are not objects themselves, such as
    /// containers. The report does not count them.
    pub(crate) fn scan(
        &self,
        directory: &str,
        mut read: impl FnMut(&str, &[u8]) -> Result,
    ) -> Result {
        for index in self.indexes(directory) {
            let key = self.key(index);
            let path = format!("{}{key}", self.shown);
            self.source
                .journal
                .object(path, || read(&key[directory.len()..], &self.take(index)?))?;
        }
        Ok(())
    }

    /// Takes a JSON record as part of the object in progress.
    pub(crate) fn get(&self, key: &str) -> Result<Option<Fields>> {
        self.get_raw(key)?.map(|value| self.parse(&value)).transpose()
    }

    /// Takes a record's stored bytes.
    pub(crate) fn get_raw(&self, key: &str) -> Result<Option<Zeroizing<Vec<u8>>>> {
        self.find(key).map(|index| self.take(index)).transpose()
    }

    /// Looks up a JSON record without taking it, and without reporting its unread fields.
    pub(crate) fn peek(&self, key: &str) -> Result<Option<Fields>> {
        let value = self.find(key).map(|index| self.source.records.value(index)).transpose()?;
        value.map(|value| Fields::parse(&decompress(&value)?, None)).transpose()
    }

    /// Parses JSON, which may be compressed. Its unread fields are reported.
    pub(crate) fn parse(&self, value: &[u8]) -> Result<Fields> {
        Fields::parse(&decompress(value)?, Some(self.source.journal.clone()))
    }

    /// Decrypts a barrier value that is bound to no path, such as a batch token.
    pub(crate) fn decrypt(&self, value: &[u8]) -> Result<Zeroizing<Vec<u8>>> {
        self.source.records.decrypt("", value)
    }

    pub(crate) fn contains(&self, key: &str) -> bool {
        self.find(key).is_some()
    }

    /// The keys below `directory` at any depth, relative to it and in byte order.
    pub(crate) fn keys<'a>(&'a self, directory: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let start = directory.len();
        self.indexes(directory).map(move |index| &self.key(index)[start..])
    }

    /// The children of `directory`, in byte order. Subdirectories end in a slash.
    pub(crate) fn list(&self, directory: &str) -> Vec<&str> {
        let mut children: Vec<_> = self.keys(directory).map(first_segment).collect();
        children.dedup();
        children
    }

    /// Discards the unread records at `key`, or below it if it is a directory or empty. The report
    /// counts them under `what`, a plural noun such as `index entries`.
    pub(crate) fn discard(&self, key: &str, what: &str) {
        self.source.journal.count_discarded(what, self.drop_unread(key));
    }

    /// Like [`discard`](Self::discard) for records that someone may miss. If there are any, the
    /// report has `message`, which ends with what to do.
    pub(crate) fn leave_out(&self, key: &str, message: &str) {
        if self.drop_unread(key) > 0 {
            self.note_at(key, message);
        }
    }

    /// Reports something at `key` that needs the operator's attention.
    pub(crate) fn note_at(&self, key: &str, message: &str) {
        self.source.journal.note_at(&format!("{}{key}", self.shown), Status::Manual, message);
    }

    /// Adds a finding to the object in progress, which is still imported.
    pub(crate) fn note(&self, message: &str) {
        self.source.journal.note(message);
    }

    /// Gives the object in progress its API path, relative to the mount, in place of its key.
    pub(crate) fn report_as(&self, path: &str) {
        self.source.journal.set_path(format!("{}{path}", self.mount_path));
    }

    /// Reports the records that were neither taken nor discarded, by their first `depth` segments.
    pub(crate) fn report_unread(&self, depth: usize) {
        let unread = self.indexes("").filter(|index| self.state(*index).get() == State::Unread);
        for key in unread.map(|index| self.key(index)) {
            let end = key.match_indices('/').nth(depth - 1).map_or(key.len(), |(at, _)| at + 1);
            self.leave_out(&key[..end], UNKNOWN);
        }
    }

    /// Reports the empty records below `directory` that no object has taken.
    pub(crate) fn report_empty(&self, directory: &str) {
        for index in self.range(directory).filter(|index| self.state(*index).get() != State::Taken)
        {
            if let Err(error) = self.source.records.check_not_empty(index) {
                self.fail_at(self.key(index), &error.to_string());
            }
        }
    }

    /// Reports that something at `key` is lost.
    pub(crate) fn fail_at(&self, key: &str, message: &str) {
        self.source.journal.note_at(&format!("{}{key}", self.shown), Status::Failed, message);
    }

    /// Marks the unread records at or below `key` as dropped, and returns their number.
    pub(crate) fn drop_unread(&self, key: &str) -> usize {
        let indexes = match key.is_empty() || key.ends_with('/') {
            true => self.range(key),
            false => self.find(key).map_or(0..0, |index| index..index + 1),
        };
        let unread = self.source.states[indexes].iter().filter(|it| it.get() == State::Unread);
        unread.map(|state| state.set(State::Dropped)).count()
    }

    fn take(&self, index: usize) -> Result<Zeroizing<Vec<u8>>, Error> {
        self.state(index).set(State::Taken);
        self.source.records.value(index)
    }

    fn find(&self, key: &str) -> Option<usize> {
        self.source.records.find(&format!("{}{key}", self.prefix))
    }

    fn range(&self, directory: &str) -> Range<usize> {
        self.source.records.below(&format!("{}{directory}", self.prefix))
    }

    fn indexes<'a>(&'a self, directory: &str) -> impl Iterator<Item = usize> + use<'a> {
        self.range(directory).filter(|index| self.state(*index).get() != State::Dropped)
    }

    fn key(&self, index: usize) -> &str {
        &self.source.records.path(index)[self.prefix.len()..]
    }

    fn state(&self, index: usize) -> &Cell<State> {
        &self.source.states[index]
    }
}

fn first_segment(key: &str) -> &str {
    key.split_inclusive('/').next().unwrap_or_default()
}

const UNKNOWN: &str = "not imported, because the import does not know these storage records; check \
                       whether you use the feature that wrote them";
