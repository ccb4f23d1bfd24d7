//! Finds the restrictions that a restore does not bring back. See [`Guard`].

use conclave_barrier::{NamespaceId, Transaction};
use conclave_kernel::expiration::is_below;
use conclave_kernel::mounts::disabled;
use conclave_kernel::pause::Pause;
use conclave_kernel::restorable::Guard;
use conclave_kernel::transaction::{ROWS_MAX, begin, read_each, update};
use conclave_kernel::trash::{self, Entry, id_prefix};
use conclave_kernel::{Error, ErrorCode, Kernel, errors, rows};

use super::contents::Contents;
use super::index::{self, GUARDS, LEAD_MS_MAX, Order};
use super::kinds;
use super::report::{HIDDEN, NAMED_MAX, Omitted};
use super::scope::{EXAMINED_MAX, Scope};

/// What a restore makes reachable.
pub(super) struct Subject<'a> {
    pub(super) entry: &'a Entry,
    /// Its former path, from the root namespace.
    pub(super) full_path: String,
    /// Whether it issues tokens. Otherwise only its quotas are guards.
    pub(super) has_logins: bool,
    /// The auth mount of those logins, if there is only one.
    pub(super) accessor: Option<&'a str>,
}

impl Subject<'_> {
    fn had(&self, guard: &Guard, is_in_ancestor: bool) -> bool {
        let is_of_mount = |own: &str| guard.accessors.iter().any(|it| it == own);
        match guard.covered.as_deref() {
            Some("") => self.has_logins,
            Some(path) => is_below(path, &self.full_path),
            None if is_in_ancestor || !self.has_logins || guard.entry.id == self.entry.id => false,
            None if guard.is_edit => {
                guard.entry.has_deleter_of(self.entry)
                    && guard.entry.deleted_ms <= self.entry.deleted_ms + LEAD_MS_MAX
            }
            None => guard.accessors.is_empty() || self.accessor.is_none_or(is_of_mount),
        }
    }
}

/// The guards of the scope's namespace and its ancestors that were deleted since an hour before the
/// earliest deletion that the restore undoes.
pub(super) async fn missing(
    scope: &Scope<'_>,
    subject: &Subject<'_>,
    contents: &Contents,
) -> Result<Vec<Omitted>, Error> {
    let (kernel, mut missing) = (scope.kernel, Vec::new());
    let mut unknown = (subject.entry.deleter_id.is_empty() || contents.has_older_deletions)
        .then_some("an older version did not record what else was deleted");
    let lead_ms = LEAD_MS_MAX + subject.entry.contents_lead_ms;
    let start = id_prefix(subject.entry.deleted_ms.saturating_sub(lead_ms));
    let (tx, own) = (&mut kernel.transaction(), scope.namespace.id()?);
    let table = kernel.namespaces.at(tx)?;
    let parent = |id: &NamespaceId| table.by_id(*id).filter(|it| !it.is_root())?.parent().ok();
    for namespace in std::iter::successors(Some(own), parent) {
        match kernel.enter(tx, namespace) {
            Err(error) if error.code == ErrorCode::Sealed => {
                unknown = Some("the namespace is sealed, so its trash cannot be read");
                continue;
            }
            entered => entered?,
        }
        let ids =
            index::ids(tx, GUARDS, start.as_str()..index::END, Order::OldestFirst, EXAMINED_MAX)?;
        if ids.len() == EXAMINED_MAX {
            unknown = Some("there are too many deletions to examine");
        }
        read_each(&kernel.barrier, tx, &ids, |tx, id| {
            if missing.len() < NAMED_MAX
                && !contents.simulated.contains(id)
                && let Some(guard) = rows::read(tx, &Guard::row(id))?
                && subject.had(&guard, namespace != own)
            {
                let reason = reason(scope, tx, subject.entry, &guard)?;
                missing.push(Omitted::new(
                    &shown_path(scope, tx, &guard.entry)?,
                    &guard.entry.kind,
                    reason,
                ));
            }
            Ok(())
        })
        .await?;
    }
    missing.extend(unknown.filter(|_| subject.has_logins).map(Omitted::unknown));
    Ok(missing)
}

fn reason(
    scope: &Scope<'_>,
    tx: &mut Transaction,
    restored: &Entry,
    guard: &Guard,
) -> Result<&'static str, Error> {
    Ok(if guard.is_edit {
        "the same token removed policies or members from it"
    } else if guard.entry.id < scope.first_unexpired {
        "expired"
    } else if index::load(tx, &guard.entry.id)?.is_none() {
        "purged or deleted permanently"
    } else if tx.namespace() != scope.namespace.id()? {
        "in the trash of a parent namespace"
    } else if guard.entry.has_deleter_of(restored) {
        "still in the trash"
    } else {
        "still in the trash, deleted by another token"
    })
}

fn shown_path(scope: &Scope<'_>, tx: &mut Transaction, entry: &Entry) -> Result<String, Error> {
    let mount = match scope.kernel.mounts.at(tx)?.by_id(&entry.mount) {
        Some(mount) => Some(mount.path.clone()),
        None => disabled::load(tx, &entry.mount)?.map(|mount| mount.path),
    };
    let path = mount.unwrap_or_default() + &entry.name;
    let api_path = kinds::api_path(&entry.kind, &path);
    let is_hidden = if tx.namespace() == scope.namespace.id()? {
        scope.namespace.is_locked() || scope.hides_path(&api_path)
    } else {
        tx.namespace() != scope.call.location.namespace.id()?
            || scope.call.permit.acl().denies(&api_path)
    };
    Ok(if is_hidden { HIDDEN.into() } else { path })
}

/// Deletes one batch of the guards that are too old to concern any entry.
pub(super) async fn sweep(kernel: &Kernel, namespace: NamespaceId) -> Result<(), Error> {
    let tx = &mut kernel.transaction();
    kernel.enter(tx, namespace)?;
    if index::children(tx, GUARDS)?.is_empty() || Pause::at(tx)?.is_paused() {
        return Ok(());
    }
    let (_, now_ms) = begin(&kernel.barrier).await?;
    let end = |tx: &mut Transaction| {
        trash::retention_ms(tx).map(|ms| id_prefix(now_ms.saturating_sub(ms + 2 * LEAD_MS_MAX)))
    };
    let bound = end(tx)?;
    let ids = index::ids(tx, GUARDS, ""..bound.as_str(), Order::OldestFirst, ROWS_MAX)?;
    if ids.is_empty() {
        return Ok(());
    }
    kernel.namespaces.revisit(namespace);
    update(&kernel.barrier, |tx, _| {
        kernel.enter(tx, namespace)?;
        let bound = end(tx)?;
        let mut old = ids.iter().filter(|id| **id < bound);
        old.try_for_each(|id| tx.delete(&Guard::row(id))).map_err(errors::from_barrier)
    })
    .await
}
