//! Restores what was deleted together with a mount or namespace.
//!
//! Terraform and similar tools delete the secrets in a mount before the mount itself. These
//! *contents* are restored in batches while their container is still in the trash, so clients never
//! see a part of them, and repeating an interrupted request continues it.

use conclave_barrier::Transaction;
use conclave_kernel::transaction::{read_each, update};
use conclave_kernel::trash::{Entry, id_prefix};
use conclave_kernel::{Error, ErrorCode, errors};

use super::index::{self, Order};
use super::scope::{Scope, not_in_trash};
use super::{namespace, restore};

/// How long before their container the contents may have been deleted.
const LEAD_MS_MAX: u64 = 3_600_000;

/// The most entries that one log entry restores.
const BATCH_ENTRIES: usize = 128;

#[derive(Default)]
pub(super) struct Counts {
    pub(super) restored: u64,
    /// Child namespaces, and entries whose path is in use or denied to the caller.
    pub(super) skipped: u64,
}

pub(super) async fn restore(scope: &Scope<'_>, container: &Entry) -> Result<Counts, Error> {
    use ErrorCode::{InvalidRequest, PermissionDenied, TooLarge};
    let (ids, mut counts) = (find(scope, container).await?, Counts::default());
    let mut pending: Vec<_> = ids.chunks(BATCH_ENTRIES).rev().collect();
    while let Some(batch) = pending.pop() {
        match update(&scope.kernel.barrier, |tx, _| restore_batch(scope, tx, container, batch))
            .await
        {
            Ok(restored) => counts.restored += restored,
            Err(error) if !matches!(error.code, InvalidRequest | PermissionDenied | TooLarge) => {
                return Err(error);
            }
            Err(_) if batch.len() == 1 => counts.skipped += 1,
            Err(_) => {
                let (first, second) = batch.split_at(batch.len() / 2);
                pending.extend([second, first]);
            }
        }
    }
    Ok(counts)
}

/// The contents' IDs. They are newest first, so a mount precedes its secrets.
async fn find(scope: &Scope<'_>, container: &Entry) -> Result<Vec<String>, Error> {
    let (tx, mut found) = (&mut scope.kernel.transaction(), Vec::new());
    match scope.kernel.enter(tx, scope.namespace.id()?) {
        Err(error) if error.code == ErrorCode::Sealed => return Ok(found),
        entered => entered?,
    }
    let start = id_prefix(container.deleted_ms.saturating_sub(LEAD_MS_MAX));
    let end = id_prefix(container.deleted_ms + 1);
    let ids = index::ids(tx, start.as_str()..end.as_str(), Order::NewestFirst, usize::MAX)?;
    let belongs = |entry: &Entry| {
        entry.actor == container.actor
            && scope.pending_mount.as_ref().is_none_or(|mount| mount.id == entry.mount)
    };
    read_each(&scope.kernel.barrier, tx, &ids, |tx, id| {
        found.extend(index::load(tx, id)?.filter(belongs).map(|entry| entry.id));
        Ok(())
    })
    .await?;
    Ok(found)
}

fn restore_batch(
    scope: &Scope<'_>,
    tx: &mut Transaction,
    container: &Entry,
    ids: &[String],
) -> Result<u64, Error> {
    scope.kernel.enter(tx, scope.namespace.id()?)?;
    let mut restored = 0;
    for id in ids {
        let Some(found) = scope.load(tx, id)? else { continue };
        if found.entry.kind == namespace::KIND {
            return Err(Error::invalid("a namespace cannot be restored before its parent"));
        }
        if scope.namespace.is_locked()
            || scope.acl.denies(&format!("sys/trash/restore/{}", found.path))
        {
            return Err(errors::permission_denied());
        }
        restore::apply(scope, tx, &found, &found.path)?;
        restored += 1;
    }
    scope.kernel.enter(tx, scope.call.location.namespace.id()?)?;
    let mut container = index::load(tx, &container.id)?.ok_or_else(not_in_trash)?;
    if restored > 0 {
        container.contents_restored += restored;
        container.store(tx)?;
    }
    Ok(restored)
}
