//! What goes after its owner: members of groups that are gone, and what auth methods that were
//! disabled had called entities and groups. The leader takes it away in small entries between
//! requests, and a crash only leaves the rest for later.

use bytes::Bytes;
use conclave_barrier::{NamespaceId, Transaction};

use super::shelf::{ENTITY_ALIASES, GROUP_ALIASES};
use super::{entity_aliases, group_aliases, membership};
use crate::update::update;
use crate::{Core, Error, ErrorCode, errors, rows};

/// Members that one entry takes off a list out of force.
const MEMBERS_MAX: usize = 256;

/// Aliases that one entry takes away, each of which may stand in several rows.
const ALIASES_MAX: usize = 64;

const DISABLED: &str = "disabled-mounts";

/// Notes with the commit that an auth method says nothing any more.
pub(crate) fn note_disabled(tx: &mut Transaction, accessor: &str) -> Result<(), Error> {
    tx.put(&rows::identity(&[DISABLED, accessor]), Bytes::new()).map_err(errors::from_barrier)
}

/// Takes away some of it in a namespace, if there is any.
pub(crate) async fn sweep_step(core: &Core, namespace: NamespaceId) -> Result<(), Error> {
    let mut tx = core.barrier.transaction(core.barrier.ledger().view());
    core.enter(&mut tx, namespace)?;
    if membership::first_abandoned(&mut tx)?.is_none() && first_disabled(&mut tx)?.is_none() {
        return Ok(());
    }
    drop(tx);
    let mut count = MEMBERS_MAX;
    loop {
        let step = |tx: &mut Transaction, now_ms| {
            core.enter(tx, namespace)?;
            if membership::sweep(tx, count)? {
                return Ok(());
            }
            sweep_aliases(tx, count.min(ALIASES_MAX), now_ms)
        };
        match update(&core.barrier, step).await {
            // Each has a record written again, which may be long.
            Err(error) if error.code == ErrorCode::TooLarge && count > 1 => count /= 2,
            done => return done,
        }
    }
}

/// Up to `count` aliases of one disabled method.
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
