//! Puts the objects of system routes into the trash. `conclave-sys-api` restores and erases them.
//!
//! ```text
//! trash/objects/<path>/<id>   the record of an object, mount or namespace
//! trash/guards/<a>/<b>/<id>   a deletion that may have lifted a restriction; see [`Guard`]
//! ```
//!
//! A new kind implements [`Restorable`], and its handler calls [`discard`].

mod guard;
mod role_edit;

use conclave_barrier::{Path, Transaction, VALUE_BYTES_MAX};
use prost::Message;

use crate::call::Call;
use crate::tokens::Caller;
use crate::transaction::aside;
use crate::trash::{self, Actor, Entry, GUARDS_LEVEL};
use crate::{Error, Kernel, errors, reserve, rows};

pub use guard::{Guard, Holder, Lifted};
pub(crate) use guard::{check_logins, note_in_mount};
pub(crate) use role_edit::note_role_edit;

/// The stored record of a deleted object. Its path in the trash is the API path that manages it.
pub trait Restorable: Message + Default {
    /// The kind's name in the trash.
    const KIND: &str;
    /// The feature level from which every member knows the kind.
    const LEVEL: u32 = GUARDS_LEVEL;
    /// Whether an operator can delete any number of them on a full disk.
    const USES_RESERVE: bool = false;

    /// Describes what the object may have restricted.
    fn guard(&self) -> Option<Guard> {
        None
    }

    /// Narrows its guard. The transaction shows the state before the deletion.
    fn lifted(&self, _: &mut Transaction) -> Result<Option<Lifted>, Error> {
        Ok(None)
    }

    /// Stores the object again.
    ///
    /// # Errors
    /// `InvalidRequest` if its name is in use, or it needs an object that does not exist.
    fn restore(self, cx: &mut Restoring<'_>) -> Result<(), Error>;

    /// Deletes the rows that only this record refers to.
    fn erase(self, _: &mut Transaction) -> Result<(), Error> {
        Ok(())
    }
}

/// The argument of [`Restorable::restore`].
#[non_exhaustive]
pub struct Restoring<'a> {
    /// The node's shared state.
    pub kernel: &'a Kernel,
    /// A transaction in the object's namespace. A dry run does not commit it.
    pub tx: &'a mut Transaction,
    /// The object's path.
    pub path: &'a str,
    /// The cluster's time.
    pub now_ms: u64,
    /// Receives what the caller must know.
    pub outcome: Outcome,
}

/// What the restore of one entry reports.
#[derive(Default)]
#[non_exhaustive]
pub struct Outcome {
    /// Warnings for the response.
    pub warnings: Vec<String>,
    /// The paths of the groups whose memberships did not return.
    pub lost_groups: Vec<String>,
    /// The groups and entities whose policies it gets again, each with the time of its last change.
    pub rejoined: Vec<(String, u64)>,
    /// Further paths at which the access history records the restore.
    pub objects: Vec<String>,
}

impl<'a> Restoring<'a> {
    /// Starts the restore of the object at `path`.
    pub fn new(kernel: &'a Kernel, tx: &'a mut Transaction, path: &'a str, now_ms: u64) -> Self {
        Self { kernel, tx, path, now_ms, outcome: Outcome::default() }
    }
}

/// A [`Restorable`] type as a value.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Kind {
    /// See [`Restorable::KIND`].
    pub name: &'static str,
    /// Calls [`Restorable::restore`] on an entry's record.
    pub restore: fn(&mut Restoring<'_>, &Entry) -> Result<(), Error>,
    /// Calls [`Restorable::erase`] on an entry's record.
    pub erase: fn(&mut Transaction, &Entry) -> Result<(), Error>,
}

impl Kind {
    /// The kind of `T`.
    pub const fn of<T: Restorable>() -> Self {
        Self {
            name: T::KIND,
            restore: |cx, entry| record::<T>(cx.tx, entry)?.restore(cx),
            erase: |tx, entry| record::<T>(tx, entry)?.erase(tx),
        }
    }
}

/// Keeps an object that is being deleted, or erases it if the trash cannot. Returns warnings.
pub fn discard<T: Restorable>(
    kernel: &Kernel,
    call: &Call<'_>,
    tx: &mut Transaction,
    path: &str,
    object: T,
) -> Result<Vec<String>, Error> {
    let (entry, is_on) =
        (make_entry(kernel, call, tx, T::KIND, path)?, trash::retention_ms(tx)? > 0);
    if let Some(guard) = object.guard() {
        let lifted = object.lifted(&mut aside(&kernel.barrier, tx))?;
        guard.lifting(lifted).store(tx, &entry)?;
    }
    let warning = if !is_on || kernel.operator.feature_level() < T::LEVEL {
        None
    } else if object.encoded_len() > VALUE_BYTES_MAX {
        Some(TOO_LARGE_WARNING)
    } else {
        let is_full = kernel.is_disk_full();
        if is_full && !T::USES_RESERVE {
            reserve::ration_trash(&entry.actor, false);
        }
        keep(tx, &entry, &object)?;
        return Ok(Vec::from_iter(is_full.then(|| trash::DISK_FULL_WARNING.into())));
    };
    object.erase(tx).map(|()| Vec::from_iter(warning.map(str::to_owned)))
}

/// A new entry for what the call deletes at `path`.
pub fn make_entry(
    kernel: &Kernel,
    call: &Call<'_>,
    tx: &Transaction,
    kind: &str,
    path: &str,
) -> Result<Entry, Error> {
    let caller = call.permit.caller.as_ref().ok_or_else(errors::permission_denied)?;
    let mut entry = make_entry_of(kernel, caller, tx, call.now_ms, call.is_step());
    (entry.kind, entry.name) = (kind.into(), path.trim_end_matches('/').into());
    Ok(entry)
}

pub(crate) fn make_entry_of(
    kernel: &Kernel,
    caller: &Caller,
    tx: &Transaction,
    now_ms: u64,
    ends_access: bool,
) -> Entry {
    let mut entry = Entry::make(&kernel.ports, tx, Actor::of(&caller.record), now_ms);
    if kernel.operator.feature_level() >= GUARDS_LEVEL {
        entry.deleter_id = caller.hash[..TOKEN_BYTES].to_vec();
        entry.ended_access = ends_access;
    }
    entry
}

/// Stores an entry with its record.
pub fn keep(tx: &mut Transaction, entry: &Entry, record: &impl Message) -> Result<(), Error> {
    rows::write(tx, &record_row(entry), record)?;
    entry.store(tx)
}

/// The record that [`keep`] stored.
pub fn record<M: Message + Default>(tx: &mut Transaction, entry: &Entry) -> Result<M, Error> {
    rows::read(tx, &record_row(entry))?.ok_or_else(|| Error::internal("a trash record is missing"))
}

/// The row of an entry's record.
pub fn record_row(entry: &Entry) -> Path {
    rows::trash(&format!("objects/{}/{}", entry.name, entry.id))
}

/// Whether the trash has a secrets engine that was deleted at `path`.
pub(crate) fn has_mount_at(tx: &mut Transaction, path: &str) -> Result<bool, Error> {
    let page = tx.list(&rows::trash(&format!("objects/{path}")), None, usize::MAX);
    for id in page.map_err(errors::from_barrier)?.names.iter().filter(|id| !id.ends_with('/')) {
        if rows::read::<Entry>(tx, &trash::entry_row(id))?.is_some_and(|it| it.kind == "mount") {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The error of a restore whose name is taken. `what` has an article, as in "a policy".
pub fn name_in_use(what: &str) -> Error {
    Error::invalid(format!(
        "{what} with this name exists; delete it, and restore this one by its 'id'"
    ))
}

pub(crate) const TOO_LARGE_WARNING: &str =
    "the object is too large for the trash, so this deletion is permanent";

const TOKEN_BYTES: usize = 16;
