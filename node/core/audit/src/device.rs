//! An audit device: its options, bounded queue and health.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use conclave_ports::Ports;
use tokio::sync::{mpsc, oneshot};

use crate::chain::OpenLine;
use crate::marker::Restore;
use crate::sink::{Sink, SinkError};
use crate::sinks::retention::{Retention, RetentionStatus};
use crate::throttle::{Origin, Throttle, Verdict};
use crate::writer::{Control, Job, Writer};
use crate::{Filter, Head, Tail};

/// The maximum number of queued jobs per device.
pub(crate) const QUEUE_MAX: usize = 1024;

const QUEUE_BYTES_MAX: usize = 32 << 20;

/// The maximum number of queued commands, such as reopen and close.
const CONTROL_MAX: usize = 4;

/// A device that has not completed a write for this long counts as failing, and summarizes nothing.
const SUMMARY_STALL_MAX: Duration = Duration::from_secs(1);

/// Options common to all device types.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceOptions {
    /// The device path, with a trailing slash: `file/`.
    pub path: String,
    /// `file`, `syslog` or `socket`.
    pub kind: &'static str,
    /// The operator's description.
    pub description: String,
    /// The options as specified, for display.
    pub shown: BTreeMap<String, String>,
    /// Written before each line.
    pub prefix: String,
    /// Selects the records to log; all if `None`.
    pub filter: Option<Filter>,
    /// Logs only the records that no other device's filter accepts.
    pub fallback: bool,
    /// Whether paths are hashed.
    pub hash_paths: bool,
    /// Replaces the keys of a LIST response by their count.
    pub elide_list_responses: bool,
    /// Whether accessors are hashed.
    pub hmac_accessor: bool,
    /// Whether field names that the API does not define are hashed.
    pub hmac_names: bool,
    /// Disables hashing, for tests.
    pub danger_log_raw: bool,
    /// Syncs each record before its request continues.
    pub sync: bool,
}

impl Default for DeviceOptions {
    fn default() -> Self {
        Self {
            path: String::new(),
            kind: "file",
            description: String::new(),
            shown: BTreeMap::new(),
            prefix: String::new(),
            filter: None,
            fallback: false,
            hash_paths: false,
            elide_list_responses: false,
            hmac_accessor: true,
            hmac_names: true,
            danger_log_raw: false,
            sync: false,
        }
    }
}

/// A running device, which outlives sealing. Dropping it drains the queue and stops the writer.
pub struct Device {
    options: DeviceOptions,
    line_bytes_max: usize,
    queue: mpsc::Sender<Job>,
    control: mpsc::Sender<Control>,
    shared: Arc<Shared>,
    /// The newest cluster epoch in which the device was used; 0 before the first.
    epoch: AtomicU64,
    /// Set if the device deletes old files.
    retention: Option<Arc<Retention>>,
    ports: Ports,
}

impl Device {
    /// Starts the writer after `tail`. If the log is missing or is not a file, numbering continues
    /// from `anchor`, the cluster's latest for the device.
    pub fn start(
        options: DeviceOptions,
        sink: Box<dyn Sink>,
        tail: Tail,
        anchor: Option<Head>,
        ports: &Ports,
    ) -> Arc<Self> {
        Self::begin(options, sink, Some(tail), anchor, None, ports)
    }

    /// Starts a writer that opens the sink itself, with retries. Until then it rejects records.
    pub fn start_unopened(
        options: DeviceOptions,
        sink: Box<dyn Sink>,
        anchor: Option<Head>,
        ports: &Ports,
    ) -> Arc<Self> {
        Self::begin(options, sink, None, anchor, None, ports)
    }

    pub(crate) fn begin(
        options: DeviceOptions,
        sink: Box<dyn Sink>,
        tail: Option<Tail>,
        anchor: Option<Head>,
        retention: Option<Arc<Retention>>,
        ports: &Ports,
    ) -> Arc<Self> {
        let (queue, jobs) = mpsc::channel(QUEUE_MAX);
        let (control, commands) = mpsc::channel(CONTROL_MAX);
        let shared = Arc::new(Shared::new(anchor.unwrap_or(Head::START)));
        let line_bytes_max = sink.line_bytes_max();
        let writer =
            Writer::new(&options, sink, tail, ports.clone(), shared.clone(), jobs, commands);
        ports.spawn.spawn_apart("audit-device", Box::pin(writer.run()));
        let (epoch, ports) = (0.into(), ports.clone());
        Arc::new(Self { options, line_bytes_max, queue, control, shared, epoch, retention, ports })
    }

    /// The device's options.
    #[must_use]
    pub fn options(&self) -> &DeviceOptions {
        &self.options
    }

    /// The newest line.
    #[must_use]
    pub fn head(&self) -> Head {
        self.shared.heads().written
    }

    /// The newest synced line, which can be committed as an anchor.
    #[must_use]
    pub fn durable_head(&self) -> Head {
        self.shared.heads().durable
    }

    /// Supplies the cluster's anchor. A truncated log continues after it, so the gap is detectable.
    pub fn set_anchor(&self, anchor: Head) {
        self.shared.set_anchor(anchor);
    }

    /// Reopens the sink after log rotation, once the current write has finished.
    ///
    /// # Errors
    /// The sink cannot be opened; the old one stays in use.
    pub async fn reopen(&self) -> Result<(), SinkError> {
        let (sender, receiver) = oneshot::channel();
        let sent = self.control.send(Control::Reopen(sender)).await.is_ok();
        match receiver.await {
            Ok(outcome) if sent => outcome,
            _ => Err(SinkError::Unusable("the audit device has been closed".into())),
        }
    }

    /// Drains the queue, syncs the sink and stops the writer.
    pub async fn close(&self) {
        self.write_summary();
        let (sender, receiver) = oneshot::channel();
        if self.control.send(Control::Close(sender)).await.is_ok() {
            let _ = receiver.await;
        }
    }

    pub(crate) fn line_bytes_max(&self) -> usize {
        self.line_bytes_max
    }

    /// Queues the lines of one request, or returns `None` if the queue is full. The receiver fails
    /// unless all are written.
    pub(crate) fn offer(&self, lines: Vec<OpenLine>) -> Option<oneshot::Receiver<()>> {
        let (ack, receiver) = oneshot::channel();
        let job = Job { lines, ack };
        let (records, bytes) = (job.records(), job.bytes());
        let waiting = self.shared.waiting_bytes.fetch_add(bytes, Ordering::AcqRel);
        if waiting + bytes <= QUEUE_BYTES_MAX && self.queue.try_send(job).is_ok() {
            return Some(receiver);
        }
        self.shared.waiting_bytes.fetch_sub(bytes, Ordering::AcqRel);
        self.shared.count_missed(records);
        None
    }

    /// The throttle, if the log is near its limit. A failing device has none, so that it still
    /// blocks requests.
    pub(crate) fn throttle(&self) -> Option<&Throttle> {
        let retention = self.retention.as_ref()?;
        let throttle = retention.throttle().filter(|_| retention.is_near_limit())?;
        let stall = self.stalled_since().map(|at| self.ports.clock.monotonic().saturating_sub(at));
        stall.is_none_or(|stall| stall < SUMMARY_STALL_MAX).then_some(throttle)
    }

    /// Counts the lines of an unauthenticated request in the next summary, if they exceed the
    /// throttle. Returns `false` if the caller must write them.
    pub(crate) fn summarize(self: &Arc<Self>, lines: &[OpenLine], origin: &Origin) -> bool {
        let Some(throttle) = self.throttle() else { return false };
        let (bytes, clock) = (lines.iter().map(OpenLine::bytes).sum(), &self.ports.clock);
        match throttle.admit(bytes, origin, clock.monotonic(), clock.wall_ms()) {
            Verdict::Write => return false,
            Verdict::Counted => {}
            Verdict::Began(period) => {
                let (device, due) = (Arc::downgrade(self), clock.sleep(period));
                let write = async move {
                    due.await;
                    device.upgrade().inspect(|device| device.write_summary());
                };
                self.ports.spawn.spawn("audit-summary", Box::pin(write));
            }
        }
        metrics::counter!("conclave_audit_summarized_requests_total").increment(1);
        true
    }

    /// Queues the current summary. If it cannot be written, it counts as a missed record.
    fn write_summary(&self) {
        let throttle = self.retention.as_ref().and_then(|retention| retention.throttle());
        if let Some(summary) = throttle.and_then(Throttle::take_summary) {
            let _ = self.offer(vec![summary.line(&self.options, self.ports.clock.wall_ms())]);
        }
    }

    /// Notes that a record is not in this device's log.
    pub(crate) fn count_missed(&self) {
        self.shared.count_missed(1);
    }

    /// When the device stopped accepting records.
    pub(crate) fn stalled_since(&self) -> Option<Duration> {
        self.shared.stalled_since()
    }
}

/// Notes that a device is used in this cluster epoch. Returns the newest epoch in which it was used
/// before, which it remembers while the node is sealed.
pub fn enter_epoch(device: &Device, epoch: u64) -> Option<u64> {
    Some(device.epoch.fetch_max(epoch, Ordering::AcqRel)).filter(|before| *before > 0)
}

/// When a device stopped accepting records, on the monotonic clock. A write in progress counts.
pub fn stalled_since(device: &Device) -> Option<Duration> {
    device.stalled_since()
}

/// Records a restore in a device's log, before any later request.
pub fn record_restore(device: &Device, restore: Restore) {
    if device.control.try_send(Control::Restored(restore)).is_err() {
        device.count_missed();
    }
}

/// How close a device is to deleting young records. `None` if it deletes no files.
pub fn retention_status(device: &Device) -> Option<RetentionStatus> {
    device.retention.as_ref().map(Retention::status)
}

/// State shared by the writer and the broker.
pub(crate) struct Shared {
    /// The monotonic time in milliseconds, plus one; 0 while the device is not stalled.
    stalled_since_ms: AtomicU64,
    missed: AtomicU64,
    waiting_bytes: AtomicUsize,
    heads: Mutex<Heads>,
    /// An anchor that the writer has not seen yet.
    anchor: Mutex<Option<Head>>,
}

#[derive(Clone, Copy)]
struct Heads {
    written: Head,
    durable: Head,
}

impl Shared {
    fn new(head: Head) -> Self {
        Self {
            stalled_since_ms: AtomicU64::new(0),
            missed: AtomicU64::new(0),
            waiting_bytes: AtomicUsize::new(0),
            heads: Mutex::new(Heads { written: head, durable: head }),
            anchor: Mutex::default(),
        }
    }

    /// Marks the device as stalled until the write succeeds.
    pub(crate) fn begin_write(&self, now: Duration) {
        let now = u64::try_from(now.as_millis()).unwrap_or(u64::MAX - 1) + 1;
        let _ = self.stalled_since_ms.compare_exchange(0, now, Ordering::AcqRel, Ordering::Acquire);
    }

    pub(crate) fn succeed(&self) {
        self.stalled_since_ms.store(0, Ordering::Release);
    }

    fn stalled_since(&self) -> Option<Duration> {
        let ms = self.stalled_since_ms.load(Ordering::Acquire).checked_sub(1)?;
        Some(Duration::from_millis(ms))
    }

    pub(crate) fn count_missed(&self, records: u64) {
        self.missed.fetch_add(records, Ordering::AcqRel);
        metrics::counter!("conclave_audit_missed_records_total").increment(records);
    }

    /// Returns and resets the count of missed records.
    pub(crate) fn take_missed(&self) -> u64 {
        self.missed.swap(0, Ordering::AcqRel)
    }

    pub(crate) fn dequeue(&self, bytes: usize) {
        self.waiting_bytes.fetch_sub(bytes, Ordering::AcqRel);
    }

    fn set_anchor(&self, anchor: Head) {
        *self.anchor.lock().unwrap_or_else(PoisonError::into_inner) = Some(anchor);
    }

    pub(crate) fn take_anchor(&self) -> Option<Head> {
        self.anchor.lock().unwrap_or_else(PoisonError::into_inner).take()
    }

    /// Continues the chain from an existing log.
    pub(crate) fn restart_at(&self, head: Head) {
        *self.lock() = Heads { written: head, durable: head };
    }

    pub(crate) fn written(&self, head: Head) {
        self.lock().written = head;
    }

    pub(crate) fn durable(&self, head: Head) {
        self.lock().durable = head;
    }

    fn heads(&self) -> Heads {
        *self.lock()
    }

    pub(crate) fn head(&self) -> Head {
        self.heads().written
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Heads> {
        self.heads.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
