//! Finds the restrictions that a restore does not bring back. See [`Guard`].

use std::collections::BTreeSet;

use conclave_barrier::{NamespaceId, Transaction};
use conclave_kernel::expiration::is_below;
use conclave_kernel::mounts::disabled;
use conclave_kernel::pause::Pause;
use conclave_kernel::restorable::Guard;
use conclave_kernel::transaction::{ROWS_MAX, begin, read_each, update};
use conclave_kernel::trash::{self, Entry, id_prefix};
use conclave_kernel::{Error, ErrorCode, Kernel, errors, rows};
use conclave_policy::Capability;

use super::contents::Contents;
use super::index::{self, GUARDS, LEAD_MS_MAX, Order};
use super::report::{HIDDEN, NAMED_MAX, Omitted};
use super::scope::{EXAMINED_MAX, Scope};
use super::{harmless, kinds};

/// What a restore makes reachable.
pub(super) struct Subject<'a> {
    pub(super) entry: &'a Entry,
    /// Its former path, from the root namespace.
    pub(super) full_path: String,
    pub(super) opens: Opens<'a>,
    /// The paths of the groups whose memberships do not return.
    pub(super) lost_groups: &'a [String],
}

/// How a restore can widen access.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Opens<'a> {
    /// Existing tokens can use it. Missing guards cause only a warning.
    Data,
    /// It gives policies to an entity's tokens.
    Identity,
    /// It issues tokens at the auth mount with this accessor.
    Logins(&'a str),
    /// All of the above.
    Namespace,
}

impl Subject<'_> {
    /// Whether a guard may have restricted the subject.
    fn had(&self, guard: &Guard, is_in_ancestor: bool) -> bool {
        if guard.entry.id == self.entry.id {
            return false;
        }
        match (guard.covered.as_deref(), self.opens) {
            (Some(path), _) => path.is_empty() || is_below(path, &self.full_path),
            (_, Opens::Identity | Opens::Logins(_)) if is_in_ancestor => false,
            _ if guard.is_edit => {
                guard.entry.has_deleter_of(self.entry)
                    && guard.entry.deleted_ms <= self.entry.deleted_ms + LEAD_MS_MAX
            }
            (_, Opens::Logins(own)) => {
                guard.accessors.is_empty() || guard.accessors.iter().any(|it| it == own)
            }
            (_, Opens::Identity) => match guard.entry.kind.as_str() {
                // Their logins get a new entity, to which the restore gives nothing. An alias that
                // granted memberships concerns all mounts.
                "entity" | "entity-alias" => guard.accessors.is_empty(),
                // An external group has no members until its alias returns.
                _ => !guard.needs.contains(&self.entry.name),
            },
            (_, Opens::Data | Opens::Namespace) => true,
        }
    }
}

/// The guards of the scope's namespace and its ancestors that were deleted since an hour before the
/// earliest deletion that the restore undoes, and the entries that they need.
pub(super) async fn missing(
    scope: &Scope<'_>,
    subject: &Subject<'_>,
    contents: &Contents,
) -> Result<Vec<Omitted>, Error> {
    let (kernel, mut missing, admits) = (scope.kernel, Vec::new(), subject.opens != Opens::Data);
    let is_older = subject.entry.deleter_id.is_empty() || contents.has_older_deletions;
    let mut unknown =
        (admits && is_older).then_some("an older version did not record what else was deleted");
    let (tx, own) = (&mut kernel.transaction(), scope.namespace.id()?);
    let caller = scope.call.permit.caller.as_ref().ok_or_else(errors::permission_denied)?;
    let (table, mut lost) = (kernel.namespaces.at(tx)?, subject.lost_groups.to_vec());
    let mut is_above_caller = false;
    let parent = |id: &NamespaceId| table.by_id(*id).filter(|it| !it.is_root())?.parent().ok();
    for namespace in std::iter::successors(Some(own), parent) {
        let is_foreign = is_above_caller;
        is_above_caller |= namespace == caller.record.namespace()?;
        match kernel.enter(tx, namespace) {
            Err(error) if error.code == ErrorCode::Sealed => {
                unknown = Some("the namespace is sealed, so its trash cannot be read");
                continue;
            }
            entered => entered?,
        }
        let mut guards = recent(kernel, tx, subject.entry).await?;
        if guards.len() == EXAMINED_MAX {
            unknown = Some("there are too many deletions to examine");
        }
        // A tenant learns only of what applied to its own namespace.
        guards.retain(|guard| !is_foreign || guard.covered.is_some());
        let harmless = Box::pin(harmless::policies(kernel, tx, &guards)).await?;
        guards.retain(|it| {
            subject.had(it, namespace != own)
                && !harmless.contains(&it.entry.id)
                && !contents.simulated.contains(&it.entry.id)
        });
        let record = table.by_id(namespace).cloned().unwrap_or_default();
        let may_list = !is_foreign
            && !guards.is_empty()
            && scope
                .in_namespace(tx, (*record).clone())?
                .require(Capability::Read, "sys/trash")
                .is_ok();
        let mut seen = contents.simulated.clone();
        seen.extend(
            guards.iter().map(|it| &it.entry).chain([subject.entry]).map(|it| it.id.clone()),
        );
        read_each(&kernel.barrier, tx, &guards, |tx, guard| {
            lost.retain(|path| *path != guard.id_path);
            // An ancestor's other guards restricted its own tokens, which closed logins do not stop.
            let blocks = admits && (namespace == own || guard.covered.is_some());
            for one in describe(scope, tx, subject.entry, guard, &mut seen)? {
                let path = if blocks || may_list { one.path } else { HIDDEN.into() };
                missing.push(Omitted { path, blocks, ..one });
            }
            Ok(())
        })
        .await?;
        missing.sort_by_key(|one| !one.blocks);
        missing.truncate(NAMED_MAX);
    }
    let reason = "it was deleted, or its members were replaced";
    missing.extend(lost.iter().map(|path| Omitted::new(scope.shown(path), "group", reason)));
    missing.extend(unknown.map(|reason| Omitted { blocks: admits, ..Omitted::unknown(reason) }));
    Ok(missing)
}

/// The guards that are recent enough to concern an entry, oldest first.
async fn recent(kernel: &Kernel, tx: &mut Transaction, entry: &Entry) -> Result<Vec<Guard>, Error> {
    let start = id_prefix(entry.deleted_ms.saturating_sub(LEAD_MS_MAX + entry.contents_lead_ms));
    let ids = index::ids(tx, GUARDS, start.as_str()..index::END, Order::OldestFirst, EXAMINED_MAX)?;
    let mut guards = Vec::new();
    read_each(&kernel.barrier, tx, &ids, |tx, id| {
        rows::read::<Guard>(tx, &Guard::row(id)).map(|it| guards.extend(it))
    })
    .await?;
    Ok(guards)
}

/// Names the entries that a guard needs, unless their IDs are in `seen`, and then the guard.
fn describe(
    scope: &Scope<'_>,
    tx: &mut Transaction,
    restored: &Entry,
    guard: &Guard,
    seen: &mut BTreeSet<String>,
) -> Result<Vec<Omitted>, Error> {
    let mut all = Vec::new();
    for path in &guard.needs {
        if tx.namespace() == scope.namespace.id()?
            && let Some(entry) = scope.latest(tx, path)?
            && entry.deleted_ms >= guard.entry.deleted_ms
            && seen.insert(entry.id.clone())
        {
            let reason = format!("still in the trash; a missing {} needs it", guard.entry.kind);
            all.push(Omitted::new(&shown_path(scope, tx, &entry)?, &entry.kind, &reason));
        }
    }
    let reason = reason(scope, tx, restored, guard)?;
    all.push(Omitted::new(&shown_path(scope, tx, &guard.entry)?, &guard.entry.kind, reason));
    Ok(all)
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
