//! Merges the running state into a copy of the backup that is about to replace it.
//!
//! The merge is the repair of lost writes, which `conclave-lost-writes` runs on the copy. This module
//! opens the copy, and adds what is not a lost write: the seal, and the cluster's own settings.

mod carry;

use std::sync::Arc;

use conclave_barrier::internal::adopt_seal;
use conclave_barrier::ledger::{Ledger, ReadPoint};
use conclave_barrier::{Barrier, NamespaceId, seal_record};
use conclave_kernel::audit_devices::NoAuditSinks;
use conclave_kernel::errors::from_barrier;
use conclave_kernel::internal::clock::SetBacks;
use conclave_kernel::internal::lineage::{Lineage, Origin};
use conclave_kernel::internal::safeguards;
use conclave_kernel::kernel::CoreParts;
use conclave_kernel::mounts::EngineRegistry;
use conclave_kernel::pause::Pause;
use conclave_kernel::pipeline::Pipeline;
use conclave_kernel::request_audit::log_repair;
use conclave_kernel::{Error, Kernel};
use conclave_lost_writes::internal::{
    RowFilter, Scratch, Source, block_on, order_all, report_undone_rekey, summarize, take_over,
};
use conclave_routes::restore::{Merge, Options};
use conclave_sys_api::internal::key_notices;

pub use self::carry::{BACKUP_STATUS_PREFIX, PROOFS_RECORD};
use crate::Core;
use crate::core::extensions;
use crate::repair::areas;

/// What the merge must know about a restore.
pub struct Replacing<'a> {
    /// The operator's choices.
    pub options: &'a Options,
    /// The backup's place in history.
    pub backup: &'a Origin,
    /// The last revision that the backup shares with the running state; see [`Lineage::fork`].
    pub fork: ReadPoint,
    /// The pause state after the restore.
    pub pause: Pause,
    /// The cluster time.
    pub now_ms: u64,
    /// The name and the Raft ID of the node that keeps the replaced state.
    pub node: (&'a str, u64),
    /// Its backup file on that node.
    pub file: &'a str,
    /// Names it among all lost histories.
    pub branch: &'a str,
    /// Accepts at least the rows whose ciphertext is not the same in both states.
    pub differs: RowFilter,
}

/// The result of [`merge`], apart from the rows of the copy.
pub struct Merged {
    /// What the operator is told.
    pub summary: Merge,
    /// Further messages for the operator.
    pub warnings: Vec<String>,
    /// The row that the restore must install with the copy.
    pub lineage: Lineage,
    /// Whether all of the running state could be compared.
    pub is_complete: bool,
    /// Whether the copy has the seal of the running cluster.
    pub has_current_seal: bool,
    repaired: Vec<(NamespaceId, String)>,
}

/// Merges the state of `core` into `copy`, a private copy of a backup of the same cluster. It blocks,
/// changes nothing else, and calls no external system.
///
/// # Errors
/// `InvalidRequest` if the options name a removal that does not exist. Otherwise, one of the states
/// cannot be opened or read.
pub fn merge(core: &Core, copy: Arc<dyn Ledger>, restore: &Replacing<'_>) -> Result<Merged, Error> {
    let (replaced, options) = (&**core.kernel(), restore.options);
    let view = replaced.barrier.ledger().view();
    let (epoch, lineage) = (view.epoch() + 1, Lineage::load(&*view)?);
    let was_whole = !Lineage::has_lost_history(&*view)?;
    drop(view);
    let keeps_seal = match options.keep_seal {
        Some(keeps) => keeps,
        None => safeguards::is_on(&mut replaced.transaction())?,
    };
    let ledger = Scratch::promote(copy, epoch, restore.now_ms);
    let (barrier, has_current_seal) = open_barrier(&replaced.barrier, &ledger, keeps_seal)?;
    block_on(restore.pause.store(&*ledger, &*ledger.view()))?;
    let pipeline = open_pipeline(replaced, barrier)?;
    let restored = &*pipeline.kernel;
    carry::settings(replaced, restored)?;
    let set_backs = SetBacks::load(&*ledger.view())?;
    carry::time(replaced, restored, restore.backup.stamped_ms, restore.now_ms)?;

    let Replacing { node, file, branch, fork, .. } = *restore;
    let backup =
        ReadPoint { revision: restore.backup.revision, leader_ms: restore.backup.stamped_ms };
    let differs = restore.differs.clone();
    let source = Source { kernel: replaced, node, file, branch, fork, backup, set_backs, differs };
    let choose = || match options.repeat_removals {
        true => block_on(Box::pin(order_all(restored, &options.except))).map(drop),
        false => Ok(()),
    };
    let is_complete = take_over(&pipeline, &areas(), &source, choose)?;
    let mut warnings = carry::the_rest(replaced, restored)?;
    warnings.extend(key_notices::of_backup(restored));
    if fork.revision < restore.backup.revision {
        warnings.push(OTHER_HISTORY.into());
    }
    if !has_current_seal {
        block_on(Box::pin(report_undone_rekey(restored)))?;
    }
    let mut repaired = Vec::new();
    let mut summary = summarize(restored, |namespace, object| {
        let namespace = namespace.try_into().map_or(NamespaceId::ROOT, NamespaceId);
        repaired.push((namespace, object.to_owned()));
    })?;
    summary.undoes_rekey = !has_current_seal;
    let offered_ms = (summary.undone_removals > 0 || !is_complete).then_some(restore.now_ms);
    let lineage =
        lineage.restored(epoch, restore.backup.clone(), was_whole && is_complete, offered_ms);
    Ok(Merged { summary, warnings, lineage, is_complete, has_current_seal, repaired })
}

impl Merged {
    /// Audits the next repair of the merge, once the restore has taken effect. Returns `false` if
    /// none is left.
    pub async fn audit_next(&mut self, core: &Core) -> bool {
        let Some((namespace, object)) = self.repaired.pop() else { return false };
        log_repair(core.kernel(), namespace, None, &object).await;
        true
    }
}

/// Unseals the copy with the keys of the running cluster, and gives it a new data key: the backup
/// does not know how much its own has encrypted since. Also returns whether it has the current seal.
fn open_barrier(
    current: &Barrier,
    copy: &Arc<dyn Ledger>,
    keeps_seal: bool,
) -> Result<(Barrier, bool), Error> {
    let barrier = current.open_fork(copy).map_err(from_barrier)?;
    let [own, theirs] = [current.ledger(), copy].map(|it| seal_record(&*it.view()));
    let recipients = |record: Option<conclave_barrier::SealRecord>| record.map(|it| it.recipients);
    let is_same =
        recipients(own.map_err(from_barrier)?) == recipients(theirs.map_err(from_barrier)?);
    if keeps_seal && !is_same {
        return Ok((block_on(adopt_seal(barrier, current)).map_err(from_barrier)?, true));
    }
    block_on(barrier.rotate()).map_err(from_barrier)?;
    Ok((barrier, is_same))
}

/// Opens the request core of the copy, without a network, audit devices or an access history.
fn open_pipeline(replaced: &Kernel, barrier: Barrier) -> Result<Pipeline, Error> {
    let offline = EngineRegistry::new(Vec::new()).network;
    let parts = CoreParts {
        barrier: Arc::new(barrier),
        engines: replaced.engines.clone().with_network(offline),
        operator: replaced.operator.clone(),
        audit_places: Arc::new(NoAuditSinks),
        ports: replaced.ports.clone(),
        workers: replaced.workers.clone(),
    };
    let pipeline = Pipeline::open(parts, replaced.settings.clone(), extensions())?;
    conclave_lost_writes::internal::keep_whole_journal(&pipeline.kernel)?;
    Ok(pipeline)
}

/// Names what the cluster holds, for the warning of a restore that merges none of it. Returns `None`
/// if it has no namespace, and no data in a secrets engine.
///
/// # Errors
/// As a read.
pub fn describe_contents(core: &Core) -> Result<Option<String>, Error> {
    if core.is_empty()? {
        return Ok(None);
    }
    let (kernel, tx) = (core.kernel(), &mut core.kernel().transaction());
    let (mounts, namespaces) = (kernel.mounts.at(tx)?, kernel.namespaces.at(tx)?);
    let mounts = mounts.mounts().filter(|it| !it.is_built_in()).map(|it| it.path.clone());
    let namespaces = namespaces.all().filter(|it| !it.is_root());
    let mut names =
        Vec::from_iter(mounts.chain(namespaces.map(|it| format!("namespace {}", it.path))));
    if let more @ 1.. = names.len().saturating_sub(NAMES_MAX) {
        names.truncate(NAMES_MAX);
        names.push(format!("and {more} more"));
    }
    Ok(Some(names.join(", ")))
}

const NAMES_MAX: usize = 20;
const OTHER_HISTORY: &str = "The backup is newer than one that the cluster has restored since. \
    All access that was created between those two backups is listed as removed, because that \
    restore has removed it. Repeat only the removals that you want.";
