//! Deletes the memberships of deleted groups and the aliases of disabled auth mounts.

use bytes::Bytes;
use conclave_barrier::{NamespaceId, Transaction};
use conclave_kernel::identity::{ENTITY_ALIASES, GROUP_ALIASES, membership, staged_roster};
use conclave_kernel::transaction::update;
use conclave_kernel::{Error, ErrorCode, Kernel, errors, rows};

use crate::{entity_aliases, group_aliases};

/// Obsolete memberships deleted per log entry.
const MEMBERS_MAX: usize = 256;

/// Aliases deleted per log entry. Each may have several rows.
const ALIASES_MAX: usize = 64;

const DISABLED: &str = "disabled-mounts";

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
        && first_disabled(&mut tx)?.is_none()
    {
        return Ok(());
    }
    drop(tx);
    let mut count = MEMBERS_MAX;
    loop {
        let step = |tx: &mut Transaction, now_ms| {
            kernel.enter(tx, namespace)?;
            staged_roster::expire(tx, now_ms)?;
            if membership::sweep(tx, count)? {
                return Ok(());
            }
            sweep_aliases(tx, count.min(ALIASES_MAX), now_ms)
        };
        match update(&kernel.barrier, step).await {
            // Each deletion rewrites a record, which may be large.
            Err(error) if error.code == ErrorCode::TooLarge && count > 1 => count /= 2,
            done => return done,
        }
    }
}

fn sweep_aliases(tx: &mut Transaction, count: usize, now_ms: u64) -> Result<(), Error> {
    let Some(accessor) = first_disabled(tx)? else { return Ok(()) };
    let of_entities = ENTITY_ALIASES.of_mount(tx, &accessor, count)?;
    for alias in &of_entities {
        entity_aliases::remove(tx, alias)?;
    }
    let of_groups = GROUP_ALIASES.of_mount(tx, &accessor, count - of_entities.len())?;
    for alias in &of_groups {
        group_aliases::remove(tx, alias, now_ms)?;
    }
    if of_entities.len() + of_groups.len() < count {
        tx.delete(&rows::identity(&[DISABLED, &accessor])).map_err(errors::from_barrier)?;
    }
    Ok(())
}

fn first_disabled(tx: &mut Transaction) -> Result<Option<String>, Error> {
    let page = tx.list(&rows::identity(&[DISABLED]), None, 1).map_err(errors::from_barrier)?;
    Ok(page.names.into_iter().next())
}
