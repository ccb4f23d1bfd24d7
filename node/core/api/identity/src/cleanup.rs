//! Deletes the memberships of deleted groups and the aliases of disabled auth mounts.

use bytes::Bytes;
use conclave_barrier::{NamespaceId, Transaction};
use conclave_kernel::identity::{ENTITY_ALIASES, GROUP_ALIASES, membership, staged_roster};
use conclave_kernel::transaction::{aside, update};
use conclave_kernel::{Error, ErrorCode, Kernel, errors, rows};

use crate::{entity_aliases, group_aliases, trash};

/// Obsolete memberships deleted per log entry.
const MEMBERS_MAX: usize = 256;

/// Aliases deleted per log entry. Each may have several rows.
const ALIASES_MAX: usize = 64;

const DISABLED: &str = "disabled-mounts";

/// Auth mounts in the trash, each with the ID of the last group alias whose group was emptied.
const SUSPENDED: &str = "suspended-mounts";

/// Queues emptying the external groups of an auth mount in the trash. Its aliases are kept.
pub fn note_suspended(tx: &mut Transaction, accessor: &str) -> Result<(), Error> {
    rows::write(tx, &rows::identity(&[SUSPENDED, accessor]), &String::new())
}

/// Cancels [`note_suspended`].
pub fn note_restored(tx: &mut Transaction, accessor: &str) -> Result<(), Error> {
    tx.delete(&rows::identity(&[SUSPENDED, accessor])).map_err(errors::from_barrier)
}

/// Queues the aliases of a disabled auth mount for deletion.
pub fn note_disabled(tx: &mut Transaction, accessor: &str) -> Result<(), Error> {
    tx.put(&rows::identity(&[DISABLED, accessor]), Bytes::new()).map_err(errors::from_barrier)
}

/// Deletes one batch of obsolete memberships or aliases in a namespace.
pub async fn sweep(kernel: &Kernel, namespace: NamespaceId) -> Result<(), Error> {
    let mut tx = kernel.transaction();
    kernel.enter(&mut tx, namespace)?;
    if !staged_roster::any(&tx)?
        && membership::first_abandoned(&mut tx)?.is_none()
        && first(&mut tx, DISABLED)?.is_none()
        && first(&mut tx, SUSPENDED)?.is_none()
    {
        return Ok(());
    }
    drop(tx);
    kernel.namespaces.revisit(namespace);
    let mut count = MEMBERS_MAX;
    loop {
        let step = |tx: &mut Transaction, now_ms| {
            kernel.enter(tx, namespace)?;
            staged_roster::expire(tx, now_ms)?;
            if membership::sweep(tx, count)? {
                return Ok(());
            }
            let count = count.min(ALIASES_MAX);
            match first(tx, SUSPENDED)? {
                Some(accessor) => empty_groups(kernel, tx, &accessor, count, now_ms),
                None => sweep_aliases(tx, count, now_ms),
            }
        };
        match update(&kernel.barrier, step).await {
            // Each deletion rewrites a record, which may be large.
            Err(error) if error.code == ErrorCode::TooLarge && count > 1 => count /= 2,
            done => return done,
        }
    }
}

fn empty_groups(
    kernel: &Kernel,
    tx: &mut Transaction,
    accessor: &str,
    count: usize,
    now_ms: u64,
) -> Result<(), Error> {
    let row = rows::identity(&[SUSPENDED, accessor]);
    let done: String = rows::read(tx, &row)?.unwrap_or_default();
    let mut aliases =
        GROUP_ALIASES.of_mount(&mut aside(&kernel.barrier, tx), accessor, usize::MAX)?;
    aliases.retain(|alias| alias.id > done);
    aliases.sort_by(|a, b| a.id.cmp(&b.id));
    aliases.truncate(count);
    for alias in &aliases {
        group_aliases::empty_group(kernel, tx, alias, now_ms)?;
    }
    match aliases.last() {
        Some(last) => rows::write(tx, &row, &last.id),
        None => tx.delete(&row).map_err(errors::from_barrier),
    }
}

fn sweep_aliases(tx: &mut Transaction, count: usize, now_ms: u64) -> Result<(), Error> {
    let Some(accessor) = first(tx, DISABLED)? else { return Ok(()) };
    let of_entities = ENTITY_ALIASES.of_mount(tx, &accessor, count)?;
    for alias in &of_entities {
        entity_aliases::remove(tx, alias)?;
    }
    let of_groups = GROUP_ALIASES.of_mount(tx, &accessor, count - of_entities.len())?;
    for alias in &of_groups {
        group_aliases::remove(tx, alias, now_ms)?;
    }
    if of_entities.len() + of_groups.len() < count {
        trash::suspended::erase(tx, &accessor)?;
        tx.delete(&rows::identity(&[DISABLED, &accessor])).map_err(errors::from_barrier)?;
    }
    Ok(())
}

fn first(tx: &mut Transaction, queue: &str) -> Result<Option<String>, Error> {
    let page = tx.list(&rows::identity(&[queue]), None, 1).map_err(errors::from_barrier)?;
    Ok(page.names.into_iter().next())
}
