//! A view of the ledger that differs from the real one in a few answers.

use std::sync::Arc;

use bytes::Bytes;
use conclave_barrier::ledger::{Child, Key, LedgerError, LedgerView, ReadPoint, Row};
use conclave_kernel::internal::lineage::Lineage;

/// Selects rows by their encrypted paths. It gets a directory, whether its rows are flat, and a page
/// of its children, from which it removes the other rows.
pub type RowFilter = Arc<dyn Fn(&[Bytes], bool, &mut Vec<Child>) + Send + Sync>;

pub(crate) struct AdaptedView {
    view: Arc<dyn LedgerView>,
    /// The epoch that the view pretends to be in, and the promotion that began it.
    promotion: Option<(u64, ReadPoint)>,
    /// The rows that its directories list. Subdirectories are always listed.
    listed: Option<RowFilter>,
}

impl AdaptedView {
    /// Shows `view` as if a promotion at `began` had started `epoch`, and no restore had preceded it.
    pub(crate) fn promoted(
        view: Arc<dyn LedgerView>,
        epoch: u64,
        began: ReadPoint,
    ) -> Arc<dyn LedgerView> {
        Arc::new(Self { view, promotion: Some((epoch, began)), listed: None })
    }

    /// Shows `view` with only the rows that `listed` accepts in its directories. A walk then does not
    /// decrypt the names of the others.
    pub(crate) fn filtered(view: Arc<dyn LedgerView>, listed: &RowFilter) -> Arc<dyn LedgerView> {
        Arc::new(Self { view, promotion: None, listed: Some(listed.clone()) })
    }

    /// Reads pages of a directory until `limit` of its children are accepted, or it ends.
    fn list(
        &self,
        (directory, flat): (&[Bytes], bool),
        after: Option<Child>,
        limit: usize,
    ) -> Result<Vec<Child>, LedgerError> {
        let (mut found, mut after) = (Vec::new(), after);
        while found.len() < limit {
            let mut page = if flat {
                let after = after.as_ref().map(|it| &it.name);
                let names = self.view.flat_names(directory, after, limit)?.into_iter();
                names.map(|name| Child { name, directory: false }).collect()
            } else {
                self.view.children(directory, after.as_ref(), limit)?
            };
            after = page.last().filter(|_| page.len() == limit).cloned();
            if let Some(filter) = &self.listed {
                filter(directory, flat, &mut page);
            }
            found.append(&mut page);
            if after.is_none() {
                break;
            }
        }
        found.truncate(limit);
        Ok(found)
    }
}

impl LedgerView for AdaptedView {
    fn revision(&self) -> u64 {
        self.view.revision()
    }

    fn core_revision(&self) -> u64 {
        self.view.core_revision()
    }

    fn stamped_ms(&self) -> u64 {
        // A backup may be dated by a wrong clock.
        let now_ms = self.promotion.map_or(u64::MAX, |(_, began)| began.leader_ms);
        self.view.stamped_ms().min(now_ms)
    }

    fn epoch(&self) -> u64 {
        self.promotion.map_or_else(|| self.view.epoch(), |(epoch, _)| epoch)
    }

    fn epoch_began_ms(&self) -> Result<u64, LedgerError> {
        self.promotion.map_or_else(|| self.view.epoch_began_ms(), |(_, began)| Ok(began.leader_ms))
    }

    fn recovery(&self) -> Result<Option<ReadPoint>, LedgerError> {
        self.promotion.map_or_else(|| self.view.recovery(), |(_, began)| Ok(Some(began)))
    }

    fn get(&self, key: &Key) -> Result<Option<Row>, LedgerError> {
        if self.promotion.is_some() && key.flat && *key == Lineage::key() {
            return Ok(None);
        }
        self.view.get(key)
    }

    fn directory_revision(&self, directory: &[Bytes]) -> Result<u64, LedgerError> {
        self.view.directory_revision(directory)
    }

    fn flat_names(
        &self,
        directory: &[Bytes],
        after: Option<&Bytes>,
        limit: usize,
    ) -> Result<Vec<Bytes>, LedgerError> {
        let after = after.map(|name| Child { name: name.clone(), directory: false });
        Ok(self.list((directory, true), after, limit)?.into_iter().map(|it| it.name).collect())
    }

    fn children(
        &self,
        directory: &[Bytes],
        after: Option<&Child>,
        limit: usize,
    ) -> Result<Vec<Child>, LedgerError> {
        self.list((directory, false), after.cloned(), limit)
    }

    fn tally(&self, directory: &[Bytes]) -> Result<(u64, Vec<Bytes>), LedgerError> {
        self.view.tally(directory)
    }
}
