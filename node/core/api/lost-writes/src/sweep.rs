//! Erases what a repair no longer needs.

use conclave_barrier::{NamespaceId, Path, Transaction};
use conclave_kernel::errors::from_barrier;
use conclave_kernel::transaction::{collect_rows, update};
use conclave_kernel::{Error, Kernel};

use crate::findings::Summary;
use crate::journal;
use crate::layout::{Branch, JOURNAL, ROWS, VALUES, cluster, local};

/// Erases a batch of a namespace's repaired values, expired journal or cleared findings. Runs on the
/// leader.
///
/// # Errors
/// The namespace is sealed, or the write failed.
pub async fn sweep(kernel: &Kernel, namespace: NamespaceId) -> Result<(), Error> {
    let find = |tx: &mut Transaction| kernel.enter(tx, namespace).and_then(|()| obsolete(tx));
    if kernel.transaction().view().epoch() <= 1 || find(&mut kernel.transaction())?.is_empty() {
        return Ok(());
    }
    kernel.namespaces.revisit(namespace);
    update(&kernel.barrier, |tx, _| {
        find(tx)?.iter().try_for_each(|row| tx.delete(row).map_err(from_barrier))
    })
    .await
}

/// Collects one batch of the namespace's rows that no repair needs any more.
fn obsolete(tx: &mut Transaction) -> Result<Vec<Path>, Error> {
    let has_expired = journal::open_since(&**tx.view())?.is_none();
    let mut directories = Vec::from_iter(has_expired.then(|| local(&[JOURNAL])));
    for branch in Branch::names(tx)? {
        if !Branch::is_active(tx, &branch)? {
            directories.push(local(&[VALUES, &branch]));
            directories.extend(has_expired.then(|| local(&[ROWS, &branch])));
        }
    }
    if tx.namespace() == NamespaceId::ROOT {
        let current = Summary::load(tx)?.path(&[]);
        let names = tx.list(&cluster(&["findings"]), None, 2).map_err(from_barrier)?.names;
        let generations =
            names.iter().map(|name| cluster(&["findings", name.trim_end_matches('/')]));
        directories.extend(generations.filter(|generation| *generation != current));
    }
    let mut found = Vec::new();
    while let Some(directory) = directories.pop().filter(|_| found.is_empty()) {
        collect_rows(tx, &directory, &mut found)?;
    }
    Ok(found)
}
