//! A node's part of the history: it records and sends batches, and commits them as the leader.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use conclave_barrier::{NamespaceId, Transaction};
use conclave_kernel::cleanup::Round;
use conclave_kernel::internal::clock;
use conclave_kernel::mounts::MountRecord;
use conclave_kernel::observer::{Attempt, HashedToken, Observed, Observer};
use conclave_kernel::tokens::periods;
use conclave_kernel::transaction::{self, update};
use conclave_kernel::{Error, ErrorCode, Kernel, errors, rows, trash};
use conclave_sync_state::internal::Owned;
use futures::future::BoxFuture;
use futures::lock::Mutex;
use prost::Message;

use crate::buffer::Buffer;
use crate::compaction::{self, Compaction};
use crate::config::{Config, FEATURE, FEATURE_LEVEL};
use crate::coverage::{Gap, Reason, Runs};
use crate::journal::{self, Head, PURGED, yield_now};
use crate::leak::Sweep;
use crate::record::{Batch, Idle, Part, SEGMENT_BYTES, Span};
use crate::recorder::{Recorder, Sink};

/// When [`History::flush`] sends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Flush {
    /// Sends only if the batch interval has passed.
    IfDue,
    /// Sends at once.
    Now,
    /// Sends at once and closes the node's run, because it will record nothing more.
    Last,
}

/// The access history of an unsealed node.
pub struct History {
    /// The kernel. The reference is weak, because the kernel owns this history as its observer.
    kernel: Weak<Kernel>,
    /// Caches whether recording is on, in the lowest bit. The other bits are the core revision at
    /// which that was read.
    recording: AtomicU64,
    buffer: Buffer,
    outbox: Mutex<Outbox>,
    schedule: std::sync::Mutex<Schedule>,
    /// Serializes the leader's commits, which all read the same rows.
    commits: Mutex<()>,
    sync_holds: OnceLock<SyncHolds>,
}

/// What secrets sync holds back. That crate decides it, and depends on this one.
pub struct SyncHolds {
    /// Returns whether a sync or channel is held.
    pub is_held: fn(&Kernel, &mut Transaction, &Owned) -> Result<bool, Error>,
    /// Lists a namespace's synced copies that may have the value of a discarded write.
    pub newer_copies: fn(&Kernel, NamespaceId) -> NewerCopies<'_>,
}

/// The names of such copies as text, by their destination.
pub type NewerCopies<'a> = BoxFuture<'a, Result<BTreeMap<String, String>, Error>>;

/// Lets leak reports, and the lists of what a person made, show what secrets sync holds.
pub fn set_sync_holds(history: &History, holds: SyncHolds) {
    history.sync_holds.get_or_init(|| holds);
}

/// The batches that the leader has not acknowledged. They are sent again unchanged.
#[derive(Default)]
struct Outbox {
    batches: VecDeque<Bytes>,
    run: u64,
    sequence: u64,
    /// The epoch in which the run was last announced.
    epoch: u64,
    /// The time of the last attempt, on the monotonic clock.
    tried: Option<Duration>,
    /// When the leader acknowledged the latest batch, on the monotonic clock.
    acknowledged: Option<Duration>,
    /// How the node's previous run ended.
    previous: Option<Idle>,
}

#[derive(Default)]
struct Schedule {
    /// The namespaces that have new inbox rows, or a journal that is due for compaction.
    grown: BTreeSet<NamespaceId>,
    sweeps: BTreeMap<NamespaceId, Sweep>,
    /// When all namespaces were last visited, on the monotonic clock.
    visited: Option<Duration>,
}

impl History {
    /// Creates a history that records nothing until [`Self::start`] is called.
    pub fn new(kernel: &Arc<Kernel>) -> Arc<Self> {
        Arc::new(Self {
            kernel: Arc::downgrade(kernel),
            recording: AtomicU64::default(),
            buffer: Buffer::default(),
            outbox: Mutex::default(),
            schedule: std::sync::Mutex::default(),
            commits: Mutex::default(),
            sync_holds: OnceLock::new(),
        })
    }

    pub(crate) fn holds_sync(
        kernel: &Kernel,
        tx: &mut Transaction,
        owned: &Owned,
    ) -> Result<bool, Error> {
        Self::sync_holds(kernel).map_or(Ok(false), |holds| (holds.is_held)(kernel, tx, owned))
    }

    pub(crate) fn sync_holds(kernel: &Kernel) -> Option<&SyncHolds> {
        Self::of(kernel)?.sync_holds.get()
    }

    /// Starts recording. The caller must then call [`Self::flush`] several times a second.
    pub fn start(self: &Arc<Self>) {
        if let Ok(kernel) = self.kernel() {
            kernel.observer.get_or_init(|| self.clone());
        }
    }

    /// Passes the pending records to `send`, which must deliver them to the leader's
    /// [`Self::append`]. It is safe to cancel. With `Flush::IfDue`, it does nothing until the batch
    /// interval has passed.
    ///
    /// # Errors
    /// `Sealed` if the node is sealed, or the error of `send`. After the latter, the next call
    /// sends the same batch again.
    pub async fn flush<F: Future<Output = Result<(), Error>>>(
        &self,
        flush: Flush,
        send: impl Fn(Bytes) -> F,
    ) -> Result<(), Error> {
        let kernel = self.kernel()?;
        let mut outbox = self.outbox.lock().await;
        let (now, bytes) = (kernel.ports.clock.monotonic(), self.buffer.bytes());
        metrics::gauge!("conclave_access_history_pending_bytes").set(bytes as f64);
        let (epoch, stamped_ms, is_recording) = {
            let tx = kernel.transaction();
            (tx.view().epoch(), tx.view().stamped_ms(), self.is_recording(&kernel, &tx)?)
        };
        let is_last = flush == Flush::Last;
        let announces = (is_recording && outbox.epoch != epoch) || (is_last && outbox.sequence > 0);
        let is_early = outbox.tried.is_some_and(|tried| now < tried + self.buffer.interval());
        let has_news = announces || bytes > 0;
        if (flush == Flush::IfDue && is_early) || (!has_news && outbox.batches.is_empty()) {
            return Ok(());
        }
        // An announcement does not delay the first records.
        if bytes > 0 || !outbox.batches.is_empty() {
            outbox.tried = Some(now);
        }
        outbox.send(&send).await?;
        if has_news {
            if outbox.sequence == 0 {
                outbox.run = u64::from_le_bytes(kernel.ports.random());
            }
            outbox.epoch = epoch;
            outbox.fill(self.buffer.take(), stamped_ms, is_last);
        }
        outbox.send(&send).await?;
        outbox.acknowledged = Some(kernel.ports.clock.monotonic());
        Ok(())
    }

    /// Returns how long this node has had nothing to send, or `None` if it has something. The node
    /// passes the latest result to [`Self::resume`] after a crash, which shortens the gap.
    #[doc(hidden)]
    pub fn idle(&self) -> Option<Vec<u8>> {
        let now = self.kernel().ok()?.ports.clock.monotonic();
        let outbox = self.outbox.try_lock()?;
        let duration = now.checked_sub(outbox.acknowledged? + IN_FLIGHT)?;
        let (run, sequence) = (outbox.run, outbox.sequence);
        let idle = Idle { run, sequence, duration_ms: duration.as_millis().try_into().ok()? };
        (outbox.batches.is_empty() && self.buffer.bytes() == 0).then(|| idle.encode_to_vec())
    }

    /// Takes the previous run's last result of [`Self::idle`]. It ignores any other bytes.
    #[doc(hidden)]
    pub async fn resume(&self, idle: &[u8]) {
        self.outbox.lock().await.previous = Idle::decode(idle).ok();
    }

    /// Commits a batch of the member `node`, unless it was committed before. Runs on the leader.
    ///
    /// # Errors
    /// `InvalidRequest` if the batch is malformed or a member is too old for the history. Otherwise
    /// the node is sealed or the commit failed.
    pub async fn append(&self, node: &str, batch: Bytes) -> Result<(), Error> {
        let kernel = self.kernel()?;
        let batch = Batch::decode(batch).map_err(|_| malformed())?;
        let _guard = self.commits.lock().await;
        let due = update(&kernel.barrier, |tx, now_ms| {
            let runs = Runs::load(tx)?.with_origins(&kernel, tx, now_ms)?;
            // Only before the first batch: a node that is sealing no longer knows the level.
            if runs.since_ms == 0 {
                kernel.require_feature_level(FEATURE_LEVEL, FEATURE)?;
            }
            if !runs.accept(tx, node, &batch, now_ms)? {
                return Ok(Vec::new());
            }
            let (config, mut due) = (Config::load(tx)?, Vec::new());
            for part in &batch.parts {
                let head = append_part(&kernel, tx, &config, node, part)?;
                if head.is_some_and(|head| compaction::is_due(&head, &config, now_ms)) {
                    due.push(tx.namespace());
                }
            }
            Ok(due)
        })
        .await?;
        self.schedule().grown.extend(due);
        Ok(())
    }

    /// Runs one round of the leader's work: compacts the histories that are due, deletes the
    /// origins that are no longer needed, and ends the runs of nodes that are not among `members`.
    ///
    /// # Errors
    /// The first failure of a compaction, after the other namespaces have been processed.
    pub async fn maintain(&self, members: &[String]) -> Result<(), Error> {
        let kernel = self.kernel()?;
        let mut probe = kernel.transaction();
        let update_runs = |tx: &mut Transaction, now_ms| {
            let runs = Runs::load(tx)?.corrected(tx)?;
            runs.with_origins(&kernel, tx, now_ms)?.retire(tx, members, now_ms)
        };
        update_runs(&mut probe, 0)?;
        let (are_outdated, mut now_ms) = (!probe.is_empty(), probe.view().stamped_ms());
        let (mut namespaces, thorough) = self.schedule().take(kernel.ports.clock.monotonic());
        if thorough {
            namespaces.insert(NamespaceId::ROOT);
            namespaces.extend(kernel.namespaces.at(&mut probe)?.all().flat_map(|it| it.id()));
            now_ms = transaction::begin(&kernel.barrier).await?.1;
        }
        // The view must be at least as new as the time.
        let now_ms = clock::erasure_ms_at(&kernel.transaction(), now_ms)?;
        drop(probe);
        if are_outdated {
            let _guard = self.commits.lock().await;
            update(&kernel.barrier, update_runs).await?;
        }
        let mut round = Round::default();
        for namespace in namespaces {
            let compaction = Compaction { kernel: &kernel, namespace, commits: &self.commits };
            let work = async {
                let compacted = compaction.run(thorough, now_ms).await;
                compacted.and(self.sweep_origins(&kernel, namespace, now_ms).await)
            };
            match errors::contain_panic(work).await {
                Err(Error { code: ErrorCode::NotFound | ErrorCode::Sealed, .. }) => {}
                done => round.after(done)?,
            }
            yield_now().await;
        }
        if thorough {
            round.after(prune_periods(&kernel).await)?;
        }
        round.end()
    }

    async fn sweep_origins(
        &self,
        kernel: &Kernel,
        namespace: NamespaceId,
        now_ms: u64,
    ) -> Result<(), Error> {
        let mut sweep = self.schedule().sweeps.remove(&namespace).unwrap_or_default();
        let continues = sweep.run(kernel, namespace, now_ms).await?;
        let mut schedule = self.schedule();
        schedule.grown.extend(continues.then_some(namespace));
        schedule.sweeps.extend(sweep.is_under_way().then_some((namespace, sweep)));
        Ok(())
    }

    pub(crate) fn sink(&self, tx: &Transaction) -> Result<Sink, Error> {
        let kernel = self.kernel()?;
        Ok(Sink { is_on: self.is_recording(&kernel, tx)?, kernel, buffer: self.buffer.clone() })
    }

    /// Returns the kernel's history, if it was started.
    pub(crate) fn of(kernel: &Kernel) -> Option<&Self> {
        let observer: &dyn Any = &**kernel.observer.get()?;
        observer.downcast_ref()
    }

    /// Commits the records that the cluster's members have not sent yet, and returns the names of
    /// the members that responded.
    pub(crate) async fn flush_members(&self, kernel: &Kernel) -> Result<Vec<String>, Error> {
        const ONLY_NODE: &str = "local";
        if let Some(names) = kernel.operator.flush_history().await {
            return Ok(names);
        }
        self.flush(Flush::Now, |batch| self.append(ONLY_NODE, batch)).await?;
        Ok(vec![ONLY_NODE.to_owned()])
    }

    /// Returns whether recording is on in the view of `tx`. The settings are read in a separate
    /// transaction, so that they do not become a condition of its commit.
    fn is_recording(&self, kernel: &Kernel, tx: &Transaction) -> Result<bool, Error> {
        let (revision, cached) =
            (tx.view().core_revision(), self.recording.load(Ordering::Relaxed));
        if cached >> 1 == revision {
            return Ok(cached & 1 == 1);
        }
        let is_on = kernel.operator.feature_level() >= FEATURE_LEVEL
            && Config::load(&mut kernel.barrier.transaction(tx.view().clone()))?.enabled;
        self.recording.store((revision << 1) | u64::from(is_on), Ordering::Relaxed);
        Ok(is_on)
    }

    fn kernel(&self) -> Result<Arc<Kernel>, Error> {
        self.kernel.upgrade().ok_or_else(|| Error::new(ErrorCode::Sealed, "this node is sealed"))
    }

    fn schedule(&self) -> MutexGuard<'_, Schedule> {
        self.schedule.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Observer for History {
    fn admit(&self, attempt: &Attempt<'_>, tx: &mut Transaction) -> Result<Option<String>, Error> {
        crate::hold::admit(&*self.kernel()?, attempt, tx)
    }

    fn observe(&self, seen: &Observed<'_>, tx: &mut Transaction) -> Result<(), Error> {
        if Recorder::record(&self.sink(tx)?, seen, tx)? {
            self.schedule().grown.insert(seen.namespace);
        }
        Ok(())
    }

    fn observe_rotation(
        &self,
        namespace: NamespaceId,
        mount: Option<&Arc<MountRecord>>,
        object: &str,
        now_ms: u64,
    ) -> Result<(), Error> {
        self.sink(&self.kernel()?.transaction())?.rotated(namespace, mount, object, now_ms);
        Ok(())
    }

    fn observe_wrapping(
        &self,
        source: HashedToken<'_>,
        wrapping: HashedToken<'_>,
        tx: &mut Transaction,
    ) -> Result<(), Error> {
        self.observe_wrapping_through(source, wrapping, &[], tx)
    }

    fn observe_wrapping_through(
        &self,
        source: HashedToken<'_>,
        wrapping: HashedToken<'_>,
        through: &[String],
        tx: &mut Transaction,
    ) -> Result<(), Error> {
        self.schedule().grown.insert(tx.namespace());
        self.sink(tx)?.wrapped(source, wrapping, through, tx)
    }

    fn observe_unwrapping(
        &self,
        caller: HashedToken<'_>,
        wrapping: HashedToken<'_>,
        now_ms: u64,
        tx: &mut Transaction,
    ) -> Result<(), Error> {
        self.schedule().grown.insert(tx.namespace());
        self.sink(tx)?.unwrapped(caller, wrapping, now_ms, tx)
    }

    fn observe_erasure(&self, now_ms: u64, tx: &mut Transaction) -> Result<(), Error> {
        rows::write(tx, &journal::path(&[PURGED]), &now_ms)
    }
}

impl Outbox {
    fn fill(&mut self, parts: Vec<Part>, stamped_ms: u64, is_last: bool) {
        let complete_ms = parts.iter().map(|part| part.span.last_ms).fold(stamped_ms, u64::max);
        let mut batch = Batch::default();
        for part in parts {
            if batch.parts.len() == PARTS_MAX || batch.encoded_len() >= SEGMENT_BYTES {
                self.push(std::mem::take(&mut batch));
            }
            batch.parts.push(part);
        }
        self.push(Batch { complete_ms, is_last, ..batch });
    }

    fn push(&mut self, batch: Batch) {
        self.sequence += 1;
        let batch = Batch {
            run: self.run,
            sequence: self.sequence,
            previous: self.previous.take(),
            ..batch
        };
        self.batches.push_back(batch.encode_to_vec().into());
    }

    async fn send<F: Future<Output = Result<(), Error>>>(
        &mut self,
        send: &impl Fn(Bytes) -> F,
    ) -> Result<(), Error> {
        while let Some(batch) = self.batches.front() {
            send(batch.clone()).await?;
            self.batches.pop_front();
            metrics::counter!("conclave_access_history_batches_total").increment(1);
        }
        Ok(())
    }
}

impl Schedule {
    /// Removes and returns the namespaces that have new rows to compact, and returns whether the
    /// periodic visit to all namespaces is due.
    fn take(&mut self, now: Duration) -> (BTreeSet<NamespaceId>, bool) {
        let is_due = now >= *self.visited.get_or_insert(now) + VISIT_INTERVAL;
        if is_due {
            self.visited = Some(now);
        }
        (std::mem::take(&mut self.grown), is_due)
    }
}

/// Appends one namespace's part of a batch to that namespace's journal. It stores a gap instead if
/// the node dropped the records, the journal is too large, or the namespace is sealed or being
/// purged. Returns the journal's head, or `None` if the namespace is sealed or purged.
fn append_part(
    kernel: &Kernel,
    tx: &mut Transaction,
    config: &Config,
    node: &str,
    part: &Part,
) -> Result<Option<Head>, Error> {
    let namespace = NamespaceId(part.namespace.as_slice().try_into().map_err(|_| malformed())?);
    let Span { first_ms, last_ms, .. } = part.span;
    let gap = |reason| Gap::new(reason, node, first_ms, last_ms).only_in(&part.namespace);
    match kernel.enter(tx, namespace) {
        Err(Error { code: ErrorCode::NotFound, .. }) => return Ok(None),
        Err(Error { code: ErrorCode::Sealed, .. }) => {
            return gap(Reason::Sealed).store(tx).map(|()| None);
        }
        entered => entered?,
    }
    // A purged namespace's rows are being erased, so it must get no new ones.
    let table = kernel.namespaces.peek(&kernel.barrier, tx)?;
    table.require_unchanged(tx, namespace)?;
    if namespace != NamespaceId::ROOT
        && table.path_of(namespace).is_none()
        && !trash::has_namespace(tx, &table, namespace)?
    {
        return gap(Reason::Sealed).store(tx).map(|()| None);
    }
    let mut head = Head::load(tx)?;
    if part.segment.is_empty() || head.journal_bytes > config.bytes_max.max(BACKLOG_BYTES) {
        gap(Reason::Overflow).store(tx)?;
    } else {
        head.append(tx, part.segment.clone())?;
    }
    Ok(Some(head))
}

/// Deletes the periods of tokens that no gap overlaps, and that no crash can still turn into one.
async fn prune_periods(kernel: &Kernel) -> Result<(), Error> {
    let gaps = {
        let tx = &mut kernel.transaction();
        let runs = Runs::load(tx)?;
        let mut gaps = runs.gaps(tx, &[], u64::MAX)?;
        // This covers the runs that start from now on.
        gaps.push(Gap::new(Reason::Crash, "", tx.view().stamped_ms(), u64::MAX));
        gaps
    };
    periods::prune(&kernel.barrier, |period| gaps.iter().any(|gap| gap.overlaps(period))).await
}

fn malformed() -> Error {
    Error::invalid("a batch of access history cannot be read; upgrade this node")
}

/// The most namespaces in one batch.
const PARTS_MAX: usize = 64;
/// The journal size above which new batches are dropped, unless the configured size is larger.
const BACKLOG_BYTES: u64 = 16 << 20;
const VISIT_INTERVAL: Duration = Duration::from_mins(10);
/// The time before a crash in which a request may have begun without being recorded yet.
const IN_FLIGHT: Duration = Duration::from_secs(2);
