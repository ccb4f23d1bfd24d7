//! The two states that a returned node compares, and the rows in which they differ.
//!
//! An old row with a revision after the fork is a lost write. A row of the fork that the old state
//! lacks is a lost deletion. Unlike the old log, this also covers compacted entries, and omits commits
//! that failed their conditions.

use std::sync::{Arc, Weak};

use conclave_barrier::{Barrier, NamespaceId, Path, Transaction};
use conclave_kernel::errors::from_barrier;
use conclave_kernel::mounts::{MountCache, MountRecord};
use conclave_kernel::namespaces::{NamespaceTable, Namespaces};
use conclave_kernel::{Error, ErrorCode, Settings, rows};
use conclave_mount::repair::Fate;

use crate::journal;
use crate::phase::is_derived;

#[derive(Clone, Copy)]
pub(crate) enum Side {
    Old,
    Current,
}

pub(crate) struct Sides {
    /// Indexed by [`Side`]. Sealing the node ends a comparison.
    states: [(Weak<Barrier>, Namespaces); 2],
    old_mounts: MountCache,
    shared: u64,
}

/// Receives a row, with a transaction in which it exists. If the row is lost, it also gets the old
/// revision, which is 0 for a deletion.
type Visit<'a> = dyn FnMut(&mut Transaction, &Path, Option<u64>) -> Result<(), Error> + 'a;

impl Sides {
    pub(crate) fn new(
        old: &Arc<Barrier>,
        current: Weak<Barrier>,
        shared: u64,
    ) -> Result<Self, Error> {
        let states = [Arc::downgrade(old), current].map(|it| (it, Namespaces::default()));
        Ok(Self { states, old_mounts: MountCache::open(old, Settings::default())?, shared })
    }

    pub(crate) fn begin(&self, side: Side, namespace: NamespaceId) -> Result<Transaction, Error> {
        let (barrier, namespaces) = &self.states[side as usize];
        let sealed = || Error::new(ErrorCode::Sealed, "this node was sealed");
        let barrier = barrier.upgrade().ok_or_else(sealed)?;
        let mut tx = barrier.transaction(barrier.ledger().view());
        match (namespaces.enter(&barrier, &mut tx, namespace), side) {
            // A namespace has the same keys in both clusters, and only this one can still unseal it.
            (Err(error), Side::Old) if error.code == ErrorCode::Sealed => {
                tx.enter(self.begin(Side::Current, namespace).map_err(|_| error)?.enter(None));
            }
            (entered, _) => entered?,
        }
        Ok(tx)
    }

    pub(crate) fn table(&self, side: Side) -> Result<Arc<NamespaceTable>, Error> {
        self.states[side as usize].1.at(&mut self.begin(side, NamespaceId::ROOT)?)
    }

    /// The IDs and paths of the old state's namespaces, parents first.
    pub(crate) fn namespaces(&self) -> Result<Vec<(NamespaceId, String)>, Error> {
        let mut namespaces = vec![(NamespaceId::ROOT, String::new())];
        for namespace in self.table(Side::Old)?.all().filter(|namespace| !namespace.is_root()) {
            namespaces.push((namespace.id()?, namespace.path.clone()));
        }
        Ok(namespaces)
    }

    /// The root directories of an old namespace, with their mounts.
    pub(crate) fn trees(&self, id: NamespaceId) -> Result<Vec<(Path, Option<MountRecord>)>, Error> {
        let table = self.old_mounts.at(&mut self.begin(Side::Old, id)?)?;
        let mut trees = Vec::from_iter((id == NamespaceId::ROOT).then(|| (rows::tokens(), None)));
        trees.push((rows::of_mount(conclave_barrier::MountId::CORE), None));
        trees.extend(table.mounts().map(|it| (rows::of_mount(it.id()), Some(it.clone()))));
        Ok(trees)
    }

    /// Visits the rows of both states below `root`.
    pub(crate) fn compare(
        &self,
        id: NamespaceId,
        root: &Path,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        if id == NamespaceId::ROOT || self.table(Side::Current)?.path_of(id).is_some() {
            self.walk(Side::Current, id, root, &mut |tx, row| {
                let is_deleted = !self.has_old_row(id, row)?
                    && matches!(
                        journal::fate(tx, row, self.shared)?,
                        Fate::Unchanged | Fate::Rewritten
                    );
                visit(tx, row, is_deleted.then_some(0))
            })?;
        }
        self.walk(Side::Old, id, root, &mut |tx, row| {
            let revision = tx.revision_of(row).map_err(from_barrier)?;
            visit(tx, row, (revision > self.shared).then_some(revision))
        })
    }

    pub(crate) fn has_old_row(&self, id: NamespaceId, row: &Path) -> Result<bool, Error> {
        Ok(self.begin(Side::Old, id)?.revision_of(row).map_err(from_barrier)? > 0)
    }

    /// Visits every row below `root`, except in derived directories at the top of a mount. Each row
    /// has its own view, so that none expires during an upload.
    pub(crate) fn walk(
        &self,
        side: Side,
        namespace: NamespaceId,
        root: &Path,
        visit: &mut impl FnMut(&mut Transaction, &Path) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut pages = vec![(root.clone(), None)];
        while let Some((directory, cursor)) = pages.pop() {
            let page =
                self.begin(side, namespace)?.scan_page(&directory, cursor.as_ref(), PAGE_NAMES);
            let (names, next) = page.map_err(from_barrier)?;
            pages.extend(next.map(|next| (directory.clone(), Some(next))));
            for name in names {
                let mut child = directory.clone();
                child.segments.push(name.strip_suffix('/').unwrap_or(&name).to_owned());
                if directory.segments.is_empty() && is_derived(&child) {
                    continue;
                }
                if name.ends_with('/') {
                    pages.push((child, None));
                } else {
                    visit(&mut self.begin(side, namespace)?, &child)?;
                }
            }
        }
        Ok(())
    }
}

const PAGE_NAMES: usize = 256;
