//! Builds the report, and tracks which object is being imported.

use std::cell::RefCell;
use std::collections::BTreeSet;

use conclave_report::{Report, Status};

use crate::{Error, Result};

#[derive(Default)]
pub(crate) struct Journal {
    report: RefCell<Report>,
    /// The objects in progress, innermost last.
    objects: RefCell<Vec<Object>>,
}

#[derive(Default)]
struct Object {
    path: String,
    unread_fields: BTreeSet<String>,
    /// The restrictions that Conclave does not have, until the object is written.
    unsupported: Vec<String>,
}

impl Journal {
    /// Runs the import of one object and reports its outcome. Returns `None` if it was not
    /// imported. Only a fatal error is returned.
    pub(crate) fn object<T>(
        &self,
        path: String,
        import: impl FnOnce() -> Result<T>,
    ) -> Result<Option<T>> {
        self.objects.borrow_mut().push(Object { path, ..Object::default() });
        let outcome = import();
        let Object { path, unread_fields, .. } =
            self.objects.borrow_mut().pop().expect("pushed above");
        if outcome.is_ok() && !unread_fields.is_empty() {
            let names = Vec::from_iter(unread_fields).join(", ");
            let message = format!("imported without these fields: {names}; check that it works");
            self.note_at(&path, Status::Manual, &message);
        }
        outcome.map(Some).or_else(|error| self.record(&path, error).map(|()| None))
    }

    /// Reports why an object was not imported, unless the error is fatal.
    pub(crate) fn record(&self, path: &str, error: Error) -> Result {
        match error {
            Error::Discarded(what) => self.count_discarded(what, 1),
            Error::Manual(message) => self.note_at(path, Status::Manual, &message),
            Error::Failed(message) => self.note_at(path, Status::Failed, &message),
            Error::Fatal(_) => return Err(error),
        }
        Ok(())
    }

    /// The path of the object in progress.
    pub(crate) fn path(&self) -> String {
        self.objects.borrow().last().map(|object| object.path.clone()).unwrap_or_default()
    }

    pub(crate) fn set_path(&self, path: String) {
        if let Some(object) = self.objects.borrow_mut().last_mut() {
            object.path = path;
        }
    }

    pub(crate) fn add_unread_fields(&self, names: impl Iterator<Item = String>) {
        if let Some(object) = self.objects.borrow_mut().last_mut() {
            object.unread_fields.extend(names);
        }
    }

    pub(crate) fn add_unsupported(&self, name: &str) {
        if let Some(object) = self.objects.borrow_mut().last_mut() {
            object.unsupported.push(name.to_owned());
        }
    }

    pub(crate) fn take_unsupported(&self) -> Vec<String> {
        let mut objects = self.objects.borrow_mut();
        objects.last_mut().map(|object| std::mem::take(&mut object.unsupported)).unwrap_or_default()
    }

    /// Adds a finding to the object in progress, which is still imported.
    pub(crate) fn note(&self, message: &str) {
        self.note_at(&self.path(), Status::Manual, message);
    }

    pub(crate) fn note_at(&self, path: &str, status: Status, message: &str) {
        self.report.borrow_mut().note(path, status, message);
    }

    pub(crate) fn count_imported(&self, group: &str) {
        // These objects belong to the cluster, not to a mount.
        let group = if group.is_empty() { "sys/" } else { group };
        *self.report.borrow_mut().imported.entry(group.into()).or_default() += 1;
    }

    pub(crate) fn count_discarded(&self, what: &str, count: usize) {
        if count > 0 {
            *self.report.borrow_mut().discarded.entry(what.into()).or_default() += count;
        }
    }

    pub(crate) fn take_report(&self) -> Report {
        self.report.take()
    }
}
