//! Erases entries: at a caller's request, and when their retention ends.

use std::collections::BTreeSet;

use conclave_barrier::{NamespaceId, Transaction};
use conclave_kernel::endpoint::Context;
use conclave_kernel::internal::Data;
use conclave_kernel::pause::Pause;
use conclave_kernel::transaction::{begin, update};
use conclave_kernel::trash::Entry;
use conclave_kernel::{Error, ErrorCode, Kernel};
use conclave_policy::Capability;
use conclave_routes::trash::{Container, Family, Kind, PurgeRequest, Purged};

use super::index::{self, Order};
use super::scope::{Found, Scope};
use super::{guards, item, kinds, lost, mount, namespace};
use crate::key_notices;

/// The most entries that one log entry erases.
const BATCH_ENTRIES: usize = 64;

/// The most entries of a namespace that expire in one maintenance round.
const ROUND_ENTRIES: usize = 1024;

pub(super) fn purge(
    cx: &mut Context<'_>,
    PurgeRequest { id }: PurgeRequest,
) -> Result<Data<Purged>, Error> {
    let (scope, path) = (Scope::of(cx)?, cx.name());
    let ids = scope.find(cx.tx, path, id.as_deref(), BATCH_ENTRIES + 1)?;
    let (mut purged, mut warnings) = (0, BTreeSet::new());
    for id in ids.iter().take(BATCH_ENTRIES) {
        let Some(Found { entry, owner, .. }) = scope.load(cx.tx, id)? else { continue };
        // A lost mount or namespace at the same path is another one, and a marker is one version.
        if owner.as_ref().map_or(kinds::of(&entry).is_some(), |it| !it.hooks.is_marker(&entry.kind))
        {
            lost::erase_at(cx.tx, owner.as_ref(), &entry.name)?;
        }
        if let Some(owner) = owner {
            item::purge(&scope, cx.tx, &owner, &entry)?;
            let at = owner.mount.path.trim_end_matches('/');
            if scope.latest(cx.tx, at)?.is_some_and(|it| Kind::of(&it.kind) != Kind::Namespace) {
                warnings.insert(conclave_mount::trash::mount_warning(at));
            }
            if Kind::of(&entry.kind).family() == Family::Other {
                let here = cx.tx.namespace();
                warnings.extend(key_notices::of_purged_key(cx.kernel, here, &owner.mount));
            }
        } else {
            scope.require(
                Capability::Delete,
                &kinds::api_path(Kind::of(&entry.kind), &entry.name),
            )?;
            warnings.extend(kept_keys(cx.kernel, cx.tx, &entry));
            erase(cx.kernel, cx.tx, &entry, cx.call.now_ms)?;
        }
        index::remove(cx.tx, &entry)?;
        purged += 1;
    }
    Ok(Data::new(&Purged { purged, more: ids.len() > BATCH_ENTRIES })?.with_warnings(warnings))
}

/// States that erasing an entry of a system route leaves its managed keys on their devices.
fn kept_keys(kernel: &Kernel, tx: &mut Transaction, entry: &Entry) -> Option<String> {
    let kind = Kind::of(&entry.kind);
    if kind == Kind::ManagedKey {
        return Some(key_notices::OF_REGISTRATION.into());
    }
    match kind.container()? {
        Container::Mount => {
            key_notices::of_mount(kernel, tx.namespace(), &mount::record(tx, entry).ok()?)
        }
        Container::Namespace => {
            key_notices::of_namespace(kernel, namespace::record(kernel, tx, entry).ok()?.id().ok()?)
        }
        Container::Auth => None,
    }
}

/// Erases a namespace's expired entries. A paused cluster keeps them, so that an operator who has
/// restored an old backup can extend the retention first.
pub async fn sweep(kernel: &Kernel, namespace: NamespaceId) -> Result<(), Error> {
    guards::sweep(kernel, namespace).await?;
    let ids = expired(kernel, namespace).await?;
    if ids.len() == ROUND_ENTRIES {
        kernel.namespaces.revisit(namespace);
    }
    let mut pending: Vec<_> = ids.chunks(BATCH_ENTRIES).rev().collect();
    while let Some(batch) = pending.pop() {
        let step = |tx: &mut Transaction, now_ms| {
            kernel.enter(tx, namespace)?;
            let end = index::first_kept(tx, now_ms)?;
            for id in batch.iter().filter(|id| **id < end) {
                let Some(entry) = index::load(tx, id)? else { continue };
                erase(kernel, tx, &entry, now_ms)?;
                index::remove(tx, &entry)?;
            }
            Ok(())
        };
        match update(&kernel.barrier, step).await {
            // One entry can have thousands of rows.
            Err(Error { code: ErrorCode::TooLarge | ErrorCode::InvalidRequest, .. })
                if batch.len() > 1 =>
            {
                pending.extend(batch.chunks(1))
            }
            done => done?,
        }
    }
    Ok(())
}

/// Returns the IDs of a namespace's oldest expired entries, or none while the cluster is paused.
async fn expired(kernel: &Kernel, namespace: NamespaceId) -> Result<Vec<String>, Error> {
    let mut tx = kernel.transaction();
    kernel.enter(&mut tx, namespace)?;
    if index::children(&mut tx, index::ENTRIES)?.is_empty() || Pause::at(&tx)?.is_paused() {
        return Ok(Vec::new());
    }
    // On an idle cluster, only a read barrier has the current time.
    let (_, now_ms) = begin(&kernel.barrier).await?;
    let end = index::first_kept(&mut tx, now_ms)?;
    index::ids(&mut tx, index::ENTRIES, ""..end.as_str(), Order::OldestFirst, ROUND_ENTRIES)
}

/// Runs the erase hook of the entry's kind, without authorization. The caller removes the entry
/// from the index.
fn erase(kernel: &Kernel, tx: &mut Transaction, entry: &Entry, now_ms: u64) -> Result<(), Error> {
    match kinds::of(entry) {
        Some(kind) => (kind.erase)(tx, entry),
        None if !entry.mount.is_empty() => item::expire(kernel, tx, entry, now_ms),
        None if Kind::of(&entry.kind) == Kind::Namespace => namespace::erase(tx, entry),
        None => mount::erase(tx, entry),
    }
}
