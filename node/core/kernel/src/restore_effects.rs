//! Finds the changes that a restore would undo.

use conclave_barrier::{NamespaceId, Path, Transaction};
use conclave_mount::{Change, UndoneChanges};

use crate::expiration::LeaseId;
use crate::leases::{Origin, OutgoingRecord};
use crate::mounts::MountStorage;
use crate::namespaces::NamespaceTable;
use crate::{Error, Kernel, errors, rows};

/// The most rows per page of a scan.
const PAGE_ROWS: usize = 512;

/// Lists the changes since the cluster time `backup_ms`, by their timestamps, and warns of what
/// cannot be read. It does not fail, because corrupt data is a reason to restore.
pub fn undone(kernel: &Kernel, backup_ms: u64) -> (UndoneChanges, Vec<String>) {
    let mut tx = kernel.transaction();
    let now_ms = tx.view().stamped_ms().max(kernel.wall_ms());
    let mut undone = UndoneChanges::since(backup_ms, kernel.wall_time(now_ms).of(backup_ms));
    let mut warnings = Vec::new();
    let mut check = |part: &str, outcome: Result<(), Error>| {
        if let Err(error) = outcome {
            warnings.push(format!("the list of undone changes omits {part}: {}", error.message));
        }
    };
    let namespaces = kernel.namespaces.at(&mut tx).unwrap_or_else(|_| kernel.namespaces.current());
    drop(tx);
    check("the root namespace", in_engines(kernel, NamespaceId::ROOT, "", &mut undone));
    for namespace in namespaces.all().filter(|found| !found.is_root() && !found.removed) {
        let path = &namespace.path;
        let outcome = namespace.id().and_then(|id| in_engines(kernel, id, path, &mut undone));
        check(&format!("the namespace {path}"), outcome);
    }
    check("leases", in_leases(kernel, &namespaces, &mut undone));
    (undone, warnings)
}

/// Whether the cluster has no namespace, and no data in a secrets engine.
pub fn is_empty(kernel: &Kernel) -> Result<bool, Error> {
    let mut tx = kernel.transaction();
    let table = kernel.mounts.at(&mut tx)?;
    for mount in table.mounts().filter(|mount| !mount.path.starts_with("auth/")) {
        let page = tx.list(&rows::of_mount(mount.id()), None, 1).map_err(errors::from_barrier)?;
        if !page.names.is_empty() && !kernel.engines.facts(mount).is_per_token {
            return Ok(false);
        }
    }
    Ok(kernel.namespaces.at(&mut tx)?.is_empty())
}

/// Queries the engine of every mount in a namespace, and returns the first error.
fn in_engines(
    kernel: &Kernel,
    namespace: NamespaceId,
    path: &str,
    undone: &mut UndoneChanges,
) -> Result<(), Error> {
    let begin = || {
        let mut tx = kernel.transaction();
        kernel.enter(&mut tx, namespace).map(|()| tx)
    };
    let table = kernel.mounts.at(&mut begin()?)?;
    let mut outcome = Ok(());
    for mount in table.mounts() {
        let Ok(engine) = kernel.engines.of(mount) else { continue };
        undone.enter([path, &mount.path].concat());
        let result = engine.undone_changes(&mut MountStorage::new(&mut begin()?, mount), undone);
        outcome = outcome.and(result);
    }
    outcome
}

/// Finds the active leases and pending revocations that the backup lacks.
fn in_leases(
    kernel: &Kernel,
    names: &NamespaceTable,
    undone: &mut UndoneChanges,
) -> Result<(), Error> {
    let mut add = |tx: &mut Transaction, found: OutgoingRecord| {
        let id = LeaseId::parse(&found.id).filter(|_| found.lease.issued_ms > undone.backup_ms());
        let Some(id) = id else { return };
        let origin = Origin::of(kernel, tx, &id, &found.lease);
        let name = match origin.map(|origin| origin.credential(kernel, &found).name) {
            Ok(user) if !user.is_empty() => format!("{} ({user})", id.shown()),
            _ => id.shown().to_owned(),
        };
        undone.enter(names.path_of(id.namespace()).unwrap_or_default().to_owned());
        undone.add(Change::IssuedCredentials, &name);
    };
    walk(kernel, &rows::leases(), &mut |tx, row| {
        if let Some(lease) = rows::read(tx, row)? {
            add(
                tx,
                OutgoingRecord { id: row.segments[1..].join("/"), lease, ..Default::default() },
            );
        }
        Ok(())
    })?;
    walk(kernel, &rows::lease_outbox(), &mut |tx, row| {
        if let Some(ended) = rows::read(tx, row)? {
            add(tx, ended);
        }
        Ok(())
    })
}

/// Visits every row below `directory`. Path validation bounds the recursion depth.
fn walk(
    kernel: &Kernel,
    directory: &Path,
    visit: &mut impl FnMut(&mut Transaction, &Path) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut mark = None;
    loop {
        let page = kernel.transaction().scan_page(directory, mark.as_ref(), PAGE_ROWS);
        let (names, end) = page.map_err(errors::from_barrier)?;
        for name in names {
            let mut below = directory.clone();
            below.segments.push(name.trim_end_matches('/').to_owned());
            match name.ends_with('/') {
                true => walk(kernel, &below, visit)?,
                false => visit(&mut kernel.transaction(), &below)?,
            }
        }
        mark = end;
        if mark.is_none() {
            return Ok(());
        }
    }
}
