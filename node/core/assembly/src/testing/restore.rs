//! Backs a test cluster up, and restores it in place with the steps of the runtime.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use conclave_barrier::ledger::{Child, Key, Ledger as _};
use conclave_kernel::Error;
use conclave_kernel::internal::Ancestry;
use conclave_kernel::internal::clock;
use conclave_kernel::internal::clock::SetBacks;
use conclave_kernel::internal::lineage::{Lineage, Origin};
use conclave_kernel::pause::Pause;
use conclave_kernel::testing::{MemoryLedger, finish};
use conclave_routes::restore::Options;
use prost::Message as _;
use serde_json::{Value, json};

use super::Bench;
use crate::restore::{Merged, Replacing, merge};

/// The state of a [`Bench`] at one revision.
#[derive(Clone)]
pub struct Backup(Arc<MemoryLedger>);

impl Bench {
    /// Takes a backup.
    pub fn back_up(&self) -> Backup {
        Backup(Arc::new(self.ledger.copy()))
    }

    /// [`Self::restore_with`] without options.
    pub fn restore(&self, backup: Backup) -> Value {
        self.restore_with(backup, &[]).unwrap()
    }

    /// Restores a backup with these parameters of the HTTP API. Returns the `merge` of the response,
    /// with its `warnings`.
    pub fn restore_with(&self, backup: Backup, query: &[(&str, &str)]) -> Result<Value, Error> {
        let (copy, pause, mut merged) = self.merge_into(&backup, query)?;
        let view = backup.0.view();
        let set_backs = SetBacks::load(&*view)?.steps.len();
        let ancestry =
            Ancestry::load(&*view)?.restored(view.stamped_ms(), set_backs, self.ports.random());
        let lineage = (Lineage::key(), merged.lineage.encode_to_vec().into());
        let (own, wall_ms) = (self.ledger.view(), self.kernel().wall_ms());
        let mut time =
            clock::Restored::plan(&*own, view.stamped_ms(), true, self.now_ms(), wall_ms);
        merged.warnings.append(&mut time.warnings);
        self.ledger.restore_from(&copy, [(Pause::key(), ancestry.row_with(pause)), lineage]);
        finish(self.barrier.maintain()).unwrap();
        Ok(shown(merged))
    }

    /// Like [`Self::restore_with`], but changes nothing.
    pub fn preview_restore(&self, backup: &Backup, query: &[(&str, &str)]) -> Result<Value, Error> {
        Ok(shown(self.merge_into(backup, query)?.2))
    }

    fn merge_into(
        &self,
        backup: &Backup,
        query: &[(&str, &str)],
    ) -> Result<(Arc<MemoryLedger>, Pause, Merged), Error> {
        let query = query.iter().map(|&(name, value)| (name.into(), value.into())).collect();
        let options = &Options::from_query(&query).map_err(Error::invalid)?;
        let (copy, own, theirs) = (Arc::new(backup.0.copy()), self.ledger.view(), backup.0.view());
        copy.now_ms.store(self.now_ms(), Ordering::Relaxed);
        let (epoch, revision, stamped_ms) =
            (theirs.epoch(), theirs.revision(), theirs.stamped_ms());
        let origin = &Origin { cluster_id: String::new(), epoch, revision, stamped_ms };
        let promotion = |epoch| self.promotions.iter().find(|it| it.0 == epoch).map(|it| it.1);
        let fork = Lineage::load(&*own)?.fork(origin, true, own.epoch(), promotion);
        let pause = Pause::load(&*own)?.restored(self.kernel().wall_ms());
        let branch = &format!("{}-{}", own.epoch() + 1, own.revision());
        let differs = Arc::new(move |directory: &[Bytes], flat: bool, page: &mut Vec<Child>| {
            page.retain(|child| {
                let key = Key {
                    segments: directory.iter().chain([&child.name]).cloned().collect(),
                    flat,
                };
                let [own, theirs] =
                    [&own, &theirs].map(|it| it.get(&key).unwrap().map(|row| row.value));
                child.directory || own != theirs
            });
        });
        let (now_ms, node, file) = (self.now_ms(), ("local", 1), "replaced.snap");
        let restore =
            Replacing { options, backup: origin, fork, pause, now_ms, node, file, branch, differs };
        let merged = merge(&self.core, copy.clone(), &restore)?;
        Ok((copy, pause, merged))
    }
}

fn shown(merged: Merged) -> Value {
    let mut shown = json!(merged.summary);
    shown["warnings"] = merged.warnings.into();
    shown
}
