//! The core's rows that are known by heart.
//!
//! Every request is decided by the same few of them: the mount table, its token, what that may do. While
//! none of the core's rows is written, each of these is what it was, and nobody has to look for it.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};

use crate::ledger::Key;
use crate::path::Path;

/// At this bound all are forgotten.
const ROWS_MAX: usize = 4096;

/// What rows of the cluster and of the root namespace are called in the ledger, and when they were
/// written.
#[derive(Default)]
pub(crate) struct CoreRows(RwLock<Known>);

#[derive(Default)]
struct Known {
    /// The core's revision in the views that it is of.
    changed: u64,
    /// 0 for a row that is not there.
    rows: BTreeMap<Path, (Key, u64)>,
}

impl CoreRows {
    /// Name and revision of a row in a view with this revision of the core.
    pub(crate) fn get(&self, changed: u64, path: &Path) -> Option<(Key, u64)> {
        let known = self.0.read().unwrap_or_else(PoisonError::into_inner);
        if known.changed == changed { known.rows.get(path).cloned() } else { None }
    }

    /// Keeps what was found in such a view.
    pub(crate) fn keep(&self, changed: u64, path: &Path, key: Key, revision: u64) {
        let mut known = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if known.changed > changed {
            return;
        }
        if known.changed < changed || known.rows.len() >= ROWS_MAX {
            *known = Known { changed, rows: BTreeMap::new() };
        }
        known.rows.insert(path.clone(), (key, revision));
    }
}
