//! A role or user that this cluster moved to the trash after the fork. It is repaired there, so
//! that a restore does not bring back what the old cluster removed.

use bytes::Bytes;
use conclave_barrier::{Path, Transaction};
use conclave_kernel::trash::{Entry, Removed, entry_row};
use conclave_kernel::{Error, errors, rows};
use conclave_lost_writes::AreaContext;
use conclave_mount::repair::LostRow;
use conclave_mount::trash::directory;
use conclave_routes::trash::{Family, Kind};
use prost::Message;

/// One deletion of the object that a lost row stores.
pub(crate) struct Trashed {
    /// The value that the lost row had.
    pub(crate) value: Bytes,
    entry: Entry,
    row: Path,
    format: Format,
}

/// How the record in the trash contains the value.
enum Format {
    Plain,
    TokenRole,
    /// One of several rows, by its path.
    Rows(Removed, String),
}

/// The record of a deleted token role.
#[derive(Message)]
struct TokenRole {
    #[prost(bytes = "bytes", tag = "1")]
    role: Bytes,
}

impl Trashed {
    /// Finds the trash entry for the first deletion of the object `name` after the fork; `path` is
    /// the row that stored it. Later deletions are of other objects that reused the name.
    pub(crate) fn find(
        cx: &mut AreaContext<'_>,
        lost: &LostRow<'_>,
        name: &str,
        path: &str,
    ) -> Result<Option<Self>, Error> {
        let deletions = match cx.mount {
            Some(_) => {
                let segments = directory(name).split('/').map(String::from).collect();
                Path { segments, ..cx.row.clone() }
            }
            None => rows::trash(&format!("objects/{name}")),
        };
        let ids = cx.tx.list(&deletions, None, usize::MAX).map_err(errors::from_barrier)?.names;
        for id in ids.into_iter().filter(|id| !id.ends_with('/')) {
            let mut row = deletions.clone();
            row.segments.push(id.clone());
            let record = cx.tx.get(&row).map_err(errors::from_barrier)?;
            if let Some(record) = record.filter(|it| it.revision > lost.fork.revision)
                && let Some(entry) = rows::read::<Entry>(cx.tx, &entry_row(&id))?
            {
                let opened = open(Kind::of(&entry.kind), record.value, path);
                return Ok(opened.map(|(value, format)| Self { value, entry, row, format }));
            }
        }
        Ok(None)
    }

    /// Replaces the object's value in the trash, so that a restore brings back this one.
    pub(crate) fn replace(&self, tx: &mut Transaction, value: Bytes) -> Result<(), Error> {
        match &self.format {
            Format::Plain => tx.put(&self.row, value).map_err(errors::from_barrier),
            Format::TokenRole => rows::write(tx, &self.row, &TokenRole { role: value }),
            Format::Rows(removed, path) => {
                let mut removed = removed.clone();
                removed.rows.insert(path.clone(), value);
                rows::write(tx, &self.row, &removed)
            }
        }
    }

    /// Marks the entry so that restoring its mount or namespace does not bring it back, like an
    /// object that the repair deletes. Returns `false` if it was marked already.
    pub(crate) fn end_access(mut self, tx: &mut Transaction) -> Result<bool, Error> {
        if std::mem::replace(&mut self.entry.ended_access, true) {
            return Ok(false);
        }
        self.entry.store(tx).map(|()| true)
    }
}

/// Extracts the value of the row at `path` from a trash record, with the record's format. Returns
/// `None` if the record lacks that row, or its kind is not one that this module repairs.
fn open(kind: Kind<'_>, record: Bytes, path: &str) -> Option<(Bytes, Format)> {
    match kind.family() {
        Family::Role | Family::User => Some((record, Format::Plain)),
        Family::TokenRole => Some((TokenRole::decode(record).ok()?.role, Format::TokenRole)),
        Family::Rows => {
            let removed = Removed::decode(record).ok()?;
            Some((removed.rows.get(path)?.clone(), Format::Rows(removed, path.to_owned())))
        }
        Family::Container(_)
        | Family::Identity(_)
        | Family::Policy
        | Family::Restriction
        | Family::Oidc
        | Family::Settings
        | Family::Secret { .. }
        | Family::Other => None,
    }
}
