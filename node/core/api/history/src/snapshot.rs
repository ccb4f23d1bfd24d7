//! Loads a namespace's history for a query.

use std::collections::BTreeMap;
use std::sync::Arc;

use conclave_barrier::NamespaceId;
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::wall_time::WallTime;
use conclave_kernel::{Error, Kernel, transaction};
use futures::lock::OwnedMutexGuard;

use crate::config::{Config, FEATURE_LEVEL};
use crate::coverage::{Gap, Reason, Runs, Window};
use crate::history::History;
use crate::journal::{Head, Segments};
use crate::record::Object;

/// The history, with every request that a reachable node has served before it was opened. A node
/// has one reader at a time, which bounds the memory of queries.
pub(crate) struct Reader<'a> {
    kernel: &'a Kernel,
    flushed: Vec<String>,
    pub(crate) wall: WallTime,
    /// `None` if this node cannot record.
    guard: Option<OwnedMutexGuard<()>>,
}

impl<'a> Reader<'a> {
    pub(crate) async fn open(kernel: &'a Kernel) -> Result<Self, Error> {
        let flushed = match history_of(kernel) {
            Some(history) => history.flush_members(kernel).await?,
            None => Vec::new(),
        };
        let committed = Self::committed(kernel).await;
        let (_, now_ms) = transaction::begin(&kernel.barrier).await?;
        Ok(Self { flushed, wall: kernel.wall_time(now_ms), ..committed })
    }

    /// Reads only what this node has applied, and contacts no other node.
    pub(crate) async fn committed(kernel: &'a Kernel) -> Self {
        let guard = match history_of(kernel) {
            Some(history) => Some(history.queries.clone().lock_owned().await),
            None => None,
        };
        let now_ms = kernel.barrier.ledger().view().stamped_ms();
        Self { kernel, flushed: Vec::new(), wall: kernel.wall_time(now_ms), guard }
    }

    pub(crate) async fn load(&self, namespace: NamespaceId) -> Result<Snapshot, Error> {
        let (kernel, wall) = (self.kernel, self.wall);
        let tx = &mut kernel.transaction();
        kernel.enter(tx, namespace)?;
        let (config, runs, head) = (Config::load(tx)?, Runs::load(tx)?, Head::load(tx)?);
        let is_recording = config.enabled && self.guard.is_some() && runs.since_ms > 0;
        let table = kernel.mounts.at(tx)?;
        let mounts = table.listed().map(|it| (it.accessor.clone(), Arc::new(it.clone()))).collect();
        Ok(Snapshot {
            gaps: runs.gaps(tx, &self.flushed, wall.cluster_ms)?,
            segments: Segments::all(kernel, tx).await?,
            mounts: Mounts(mounts),
            started_ms: is_recording.then(|| runs.since_ms.max(config.resumed_ms)),
            expired_ms: head.expired_ms.max(wall.cluster_ms.saturating_sub(config.retention_ms)),
            head,
            wall,
        })
    }
}

fn history_of(kernel: &Kernel) -> Option<&History> {
    History::of(kernel).filter(|_| kernel.operator.feature_level() >= FEATURE_LEVEL)
}

/// A namespace's history at one revision.
pub(crate) struct Snapshot {
    pub(crate) segments: Segments,
    pub(crate) mounts: Mounts,
    pub(crate) head: Head,
    /// Since when the cluster has been recording; `None` if it is not.
    pub(crate) started_ms: Option<u64>,
    /// Earlier records have expired, even if no compaction has removed them yet.
    pub(crate) expired_ms: u64,
    gaps: Vec<Gap>,
    wall: WallTime,
}

impl Snapshot {
    /// The window of a query from `since_ms`, on records that were evicted up to `evicted_ms`.
    pub(crate) fn window(&self, since_ms: u64, evicted_ms: u64) -> Window {
        let start_ms = self.started_ms.unwrap_or(self.wall.cluster_ms).max(self.expired_ms);
        let mut gaps = self.gaps.clone();
        gaps.push(Gap::new(Reason::SizeLimit, "", 0, evicted_ms));
        Window::new(self.wall, self.started_ms.is_some(), (start_ms, since_ms), gaps)
    }
}

/// A namespace's mounts by accessor.
#[derive(Clone)]
pub(crate) struct Mounts(BTreeMap<String, Arc<MountRecord>>);

impl Mounts {
    pub(crate) fn of(&self, object: &Object) -> Option<&Arc<MountRecord>> {
        self.0.get(&object.mount)
    }

    /// The mount that contains `path`, and the path within it.
    pub(crate) fn split<'p>(&self, path: &'p str) -> Option<(&Arc<MountRecord>, &'p str)> {
        self.0.values().find_map(|mount| Some((mount, path.strip_prefix(&mount.path)?)))
    }

    /// An object's current path in the namespace.
    pub(crate) fn path(&self, object: &Object) -> String {
        let mount = self.of(object).map_or(&object.mount_path, |mount| &mount.path);
        [mount.as_str(), &object.path].concat()
    }
}
