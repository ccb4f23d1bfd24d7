//! Rows that nobody needs any more: those of mounts that were disabled, and what engines say of their
//! own. The leader takes them away in small entries between requests, and a crash only leaves the rest
//! for later.

use conclave_barrier::{MountId, NamespaceId, Path, Transaction};
use conclave_mount::SWEEP_ROWS_MAX;
use prost::Message;

use crate::mounts::MountRecord;
use crate::storage::MountStorage;
use crate::update::update;
use crate::{Core, Error, ErrorCode, errors, leases, rows};

/// Rows that one entry takes away.
pub(crate) const ROWS_MAX: usize = 256;

/// Entries by which one round goes on with the upgrade of a mount.
const UPGRADE_ENTRIES: usize = 64;

/// Steps of upkeep, one after the other. One that fails each time must not hold up the rest for ever.
#[derive(Default)]
pub(crate) struct Round {
    first_failure: Option<Error>,
}

impl Round {
    /// Keeps a failure that is the step's own for the end. Any other would meet the next step too.
    pub(crate) fn after(&mut self, step: Result<(), Error>) -> Result<(), Error> {
        use ErrorCode::{Busy, Internal, InvalidRequest, TooLarge};
        match step {
            Err(error) if matches!(error.code, Busy | Internal | InvalidRequest | TooLarge) => {
                self.first_failure.get_or_insert(error);
                Ok(())
            }
            other => other,
        }
    }

    pub(crate) fn end(self) -> Result<(), Error> {
        self.first_failure.map_or(Ok(()), Err)
    }
}

/// Notes with the commit that nothing is mounted here any more. What the mount was stays known until
/// its engine has taken back all that it lent.
pub(crate) fn note(tx: &mut Transaction, mount: &MountRecord) -> Result<(), Error> {
    let row = rows::removed_mount(&mount.id().0);
    tx.put(&row, mount.encode_to_vec().into()).map_err(errors::from_barrier)
}

/// A disabled mount that still has rows.
pub(crate) fn removed(tx: &mut Transaction, id: &[u8]) -> Result<Option<MountRecord>, Error> {
    let Ok(id) = <[u8; 16]>::try_from(id) else { return Ok(None) };
    let row = tx.get(&rows::removed_mount(&id)).map_err(errors::from_barrier)?;
    let record = row.map(|row| MountRecord::decode(row.value)).transpose();
    let record = record.map_err(|error| {
        Error::internal(format!("a removed mount's record cannot be read: {error}"))
    })?;
    // Older versions kept no more than the id, and lent nothing.
    Ok(record.filter(|mount| mount.id == id))
}

/// Lets the engine of each mount of a namespace take away some of its rows.
pub(crate) async fn step_of_engines(core: &Core, namespace: NamespaceId) -> Result<(), Error> {
    let mut tx = core.barrier.transaction(core.barrier.ledger().view());
    core.enter(&mut tx, namespace)?;
    let mounts = core.mounts.at(&mut tx)?;
    drop(tx);
    let mut round = Round::default();
    for mount in mounts.mounts() {
        round.after(step_of_engine(core, namespace, mount).await)?;
    }
    round.end()
}

async fn step_of_engine(
    core: &Core,
    namespace: NamespaceId,
    mount: &MountRecord,
) -> Result<(), Error> {
    if mount.upgrading {
        return go_on_upgrading(core, namespace, &mount.id).await;
    }
    let Ok(engine) = core.engines.of(mount) else { return Ok(()) };
    let sweep = |tx: &mut Transaction, now_ms| {
        core.enter(tx, namespace)?;
        engine.sweep(now_ms, &mut MountStorage::new(tx, mount))
    };
    let mut tx = core.barrier.transaction(core.barrier.ledger().view());
    let now_ms = tx.view().stamped_ms();
    sweep(&mut tx, now_ms)?;
    if tx.is_empty() {
        return Ok(());
    }
    drop(tx);
    update(&core.barrier, sweep).await
}

/// Upgrades a mount, in small entries, to its end or that of the round.
async fn go_on_upgrading(core: &Core, namespace: NamespaceId, id: &[u8]) -> Result<(), Error> {
    let mut names = SWEEP_ROWS_MAX;
    for _ in 0..UPGRADE_ENTRIES {
        let step = |tx: &mut Transaction, now_ms| {
            core.enter(tx, namespace)?;
            upgrade_some(core, id, names, now_ms, tx)
        };
        let step = update(&core.barrier, step).await;
        names = match step {
            Ok(true) => return Ok(()),
            Ok(false) => SWEEP_ROWS_MAX,
            // There is always room for one, however long the names are.
            Err(error) if error.code == ErrorCode::TooLarge && names > 1 => 1,
            Err(error) => return Err(error),
        };
    }
    Ok(())
}

/// Whether the mount is ready, or gone.
fn upgrade_some(
    core: &Core,
    id: &[u8],
    names: usize,
    now_ms: u64,
    tx: &mut Transaction,
) -> Result<bool, Error> {
    let table = core.mounts.at(tx)?;
    let Some(mount) = table.by_id(id).filter(|mount| mount.upgrading) else { return Ok(true) };
    // The table goes in an entry of its own: beside the longest secret it may find no room.
    let done = upgrade(core, mount, names, now_ms, tx)? && tx.is_empty();
    if done {
        table.rewrite(tx, |mounts| {
            if let Some(mount) = mounts.iter_mut().find(|mount| mount.id == id) {
                mount.upgrading = false;
            }
        })?;
    }
    Ok(done)
}

/// Lets the engine take over up to `names` of what the mount kept before its version changed. Whether
/// nothing of that is left.
pub(crate) fn upgrade(
    core: &Core,
    mount: &MountRecord,
    names: usize,
    now_ms: u64,
    tx: &mut Transaction,
) -> Result<bool, Error> {
    let Ok(engine) = core.engines.of(mount) else { return Ok(false) };
    engine.upgrade(&core.ports.random(), now_ms, names, &mut MountStorage::new(tx, mount))
}

/// The ids of all disabled mounts that still have rows.
pub(crate) fn removed_ids(tx: &mut Transaction) -> Result<Vec<[u8; 16]>, Error> {
    let page = tx.list(&rows::removed_mounts(), None, usize::MAX).map_err(errors::from_barrier)?;
    let ids = page.names.into_iter().map(|name| {
        let id = hex::decode(name).ok().and_then(|id| <[u8; 16]>::try_from(id).ok());
        id.ok_or_else(|| Error::internal("invalid mount in the clean-up queue"))
    });
    ids.collect()
}

/// Takes away some rows of one disabled mount of a namespace, if there is one.
pub(crate) async fn step(core: &Core, namespace: NamespaceId) -> Result<(), Error> {
    let mut tx = core.barrier.transaction(core.barrier.ledger().view());
    core.enter(&mut tx, namespace)?;
    if first(&mut tx)?.is_none() {
        return Ok(());
    }
    drop(tx);
    update(&core.barrier, |tx, _| {
        core.enter(tx, namespace)?;
        let Some(id) = first(tx)? else { return Ok(()) };
        let root = rows::of_mount(MountId(id));
        let mut found = Vec::new();
        collect(tx, &root, &mut found)?;
        for row in &found {
            tx.delete(row).map_err(errors::from_barrier)?;
        }
        if found.len() < ROWS_MAX {
            tx.delete(&rows::removed_mount(&id)).map_err(errors::from_barrier)?;
        }
        Ok(())
    })
    .await
}

/// The id of a disabled mount that may still have rows, and whose engine needs them no more.
fn first(tx: &mut Transaction) -> Result<Option<[u8; 16]>, Error> {
    for id in removed_ids(tx)? {
        if !leases::has_endings(tx, &id)? && !leases::has_outgoing(tx, &id)? {
            return Ok(Some(id));
        }
    }
    Ok(None)
}

/// Rows in and below `directory`, as many as one entry takes away. Only names of a mount's own rows
/// nest, and their depth is bounded where they are made.
pub(crate) fn collect(
    tx: &mut Transaction,
    directory: &Path,
    found: &mut Vec<Path>,
) -> Result<(), Error> {
    let limit = ROWS_MAX - found.len();
    let page = tx.list(directory, None, limit).map_err(errors::from_barrier)?;
    for name in page.names {
        if found.len() >= ROWS_MAX {
            return Ok(());
        }
        let mut below = directory.clone();
        below.segments.push(name.trim_end_matches('/').to_owned());
        match name.ends_with('/') {
            true => collect(tx, &below, found)?,
            false => found.push(below),
        }
    }
    Ok(())
}
