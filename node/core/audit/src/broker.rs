//! Sends request and response records to the audit devices.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::Poll;
use std::time::Duration;

use conclave_ports::Ports;
use metrics::Counter;
use tokio::sync::oneshot;

use crate::chain::OpenLine;
use crate::filter::Subject;
use crate::line::{Format, subject};
use crate::record::{Record, ResponsePart};
use crate::sink::SinkError;
use crate::throttle::Origin;
use crate::{Device, HashKey, Head};

/// How long a request waits for a slow device.
const RECORD_WAIT_MAX: Duration = Duration::from_secs(3);

/// No device accepted the record. The request must fail and its response must be withheld.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "no audit device can be written, so requests are refused; check the devices' disk space and \
     the server log"
)]
pub struct Blocked;

/// There is no such device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("unknown audit backend; see `conclave audit list`")]
pub struct UnknownDevice;

/// The devices of an unsealed node, each with its HMAC key. Sealing drops only the keys.
pub struct Audit {
    devices: Vec<(Arc<Device>, HashKey)>,
    /// The devices eligible for the last rejected record; initially all.
    last_eligible: Mutex<Vec<Arc<Device>>>,
    ports: Ports,
    /// Counts accepted records.
    records: Counter,
    /// The same by type: requests, then responses.
    by_type: [Counter; 2],
}

impl Audit {
    /// Creates a broker for the enabled devices. With none, no request is logged or blocked.
    pub fn new(devices: Vec<(Arc<Device>, HashKey)>, ports: Ports) -> Self {
        let last_eligible = Mutex::new(devices.iter().map(|(device, _)| device.clone()).collect());
        let records = metrics::counter!("conclave_audit_records_total");
        let by_type = ["request", "response"]
            .map(|kind| metrics::counter!("conclave_audit_accepted_records_total", "type" => kind));
        Self { devices, last_eligible, ports, records, by_type }
    }

    /// Whether no device is enabled.
    #[must_use]
    pub fn is_silent(&self) -> bool {
        self.devices.is_empty()
    }

    /// Logs a request before it runs. Returns once one device has passed it to the OS.
    pub async fn request(&self, record: &Record<'_>) -> Result<(), Blocked> {
        self.log(DeferredLines::default(), record, None).await
    }

    /// Formats the record of a read request, to be written together with its response.
    pub fn hold_request(&self, record: &Record<'_>) -> DeferredLines {
        let lines = self.lines(record, None);
        let lines = lines.filter_map(|(device, line)| Some((device.clone(), line?))).collect();
        DeferredLines { lines, origin: None }
    }

    /// Logs a response before it is sent.
    ///
    /// # Errors
    /// [`Blocked`]: the response must be withheld, although the request has run.
    pub async fn response(
        &self,
        record: &Record<'_>,
        response: &ResponsePart<'_>,
    ) -> Result<(), Blocked> {
        self.response_after(DeferredLines::default(), record, response).await
    }

    /// Logs a deferred request record, then its response.
    ///
    /// # Errors
    /// [`Blocked`]: no device accepted both.
    pub async fn response_after(
        &self,
        deferred: DeferredLines,
        record: &Record<'_>,
        response: &ResponsePart<'_>,
    ) -> Result<(), Blocked> {
        self.log(deferred, record, Some(response)).await
    }

    /// How long requests have been blocked; a leader steps down after 2 s. `None` if a device
    /// eligible for the last rejected record is healthy.
    #[must_use]
    pub fn blocked_for(&self) -> Option<Duration> {
        let last_eligible = self.last_eligible.lock().unwrap_or_else(PoisonError::into_inner);
        let stalls: Option<Vec<_>> =
            last_eligible.iter().map(|device| device.stalled_since()).collect();
        let since = stalls?.into_iter().max()?;
        Some(self.ports.clock.monotonic().saturating_sub(since))
    }

    /// Hashes `input` with a device's key, for `sys/audit-hash`. The trailing slash is optional.
    ///
    /// # Errors
    /// There is no such device.
    pub fn hash(&self, path: &str, input: &[u8]) -> Result<String, UnknownDevice> {
        let path = path.trim_end_matches('/');
        let named = |device: &Device| device.options().path.trim_end_matches('/') == path;
        let found = self.devices.iter().find(|(device, _)| named(device));
        found.map(|(_, key)| key.hash(input)).ok_or(UnknownDevice)
    }

    /// The devices.
    pub fn devices(&self) -> impl Iterator<Item = &Arc<Device>> {
        self.devices.iter().map(|(device, _)| device)
    }

    /// Each device's path and newest synced head, which can be committed as an anchor.
    #[must_use]
    pub fn durable_heads(&self) -> Vec<(String, Head)> {
        self.devices()
            .map(|device| (device.options().path.clone(), device.durable_head()))
            .collect()
    }

    /// Reopens every sink, for log rotation.
    pub async fn reopen(&self) -> Vec<(String, Result<(), SinkError>)> {
        let mut outcomes = Vec::new();
        for device in self.devices() {
            let outcome = self.ports.within(RECORD_WAIT_MAX, device.reopen()).await;
            let outcome = outcome.unwrap_or(Err(SinkError::TimedOut));
            outcomes.push((device.options().path.clone(), outcome));
        }
        outcomes
    }

    /// Returns once one device has passed the record and any deferred lines to the OS.
    async fn log(
        &self,
        deferred: DeferredLines,
        record: &Record<'_>,
        response: Option<&ResponsePart<'_>>,
    ) -> Result<(), Blocked> {
        let records = 1 + u64::from(!deferred.lines.is_empty());
        let has_request = response.is_none() || records > 1;
        let Some(waiting) = self.offer(deferred, record, response) else { return Ok(()) };
        if self.ports.within(RECORD_WAIT_MAX, first_ack(waiting)).await == Ok(true) {
            self.records.increment(records);
            self.by_type[0].increment(has_request.into());
            self.by_type[1].increment(response.is_some().into());
            return Ok(());
        }
        metrics::counter!("conclave_audit_refusals_total").increment(1);
        let kind = if has_request { "request" } else { "response" };
        metrics::counter!("conclave_audit_failed_records_total", "type" => kind).increment(1);
        let eligible = self.eligible(subject(record)).map(|(device, _)| device.clone()).collect();
        *self.last_eligible.lock().unwrap_or_else(PoisonError::into_inner) = eligible;
        Err(Blocked)
    }

    /// Queues the record. Returns the acknowledgement channels, unless no device is eligible or one
    /// has summarized the request.
    fn offer(
        &self,
        mut deferred: DeferredLines,
        record: &Record<'_>,
        response: Option<&ResponsePart<'_>>,
    ) -> Option<Vec<oneshot::Receiver<()>>> {
        let (mut waiting, mut is_summarized) = (None, false);
        if let Some(origin) = &mut deferred.origin {
            origin.is_failed = !record.error.is_empty();
        }
        for (device, line) in self.lines(record, response) {
            let waiting = waiting.get_or_insert_with(Vec::new);
            let Some(line) = line else { continue };
            let lines = Vec::from_iter(deferred.take(device).into_iter().chain([line]));
            // A request that is already in the log gets its response too.
            let origin = deferred.origin.as_ref().filter(|_| lines.len() > 1);
            match origin.is_some_and(|origin| device.summarize(&lines, origin)) {
                true => is_summarized = true,
                false => waiting.extend(device.offer(lines)),
            }
        }
        waiting.filter(|_| !is_summarized)
    }

    /// Formats a line for each eligible device, unless it is too long. A response line is longer
    /// than its request line, so no device logs only the response.
    fn lines(
        &self,
        record: &Record<'_>,
        response: Option<&ResponsePart<'_>>,
    ) -> impl Iterator<Item = (&Arc<Device>, Option<OpenLine>)> {
        self.eligible(subject(record)).map(move |(device, key)| {
            let format =
                Format { options: device.options(), key, line_bytes_max: device.line_bytes_max() };
            let line = format.line(record, response).ok();
            if line.is_none() {
                device.count_missed();
            }
            (device, line)
        })
    }

    /// The devices that accept a record, or else the fallback devices that do.
    fn eligible(&self, subject: Subject<'_>) -> impl Iterator<Item = &(Arc<Device>, HashKey)> {
        let accepts = move |device: &Device, fallback: bool| {
            let options = device.options();
            options.fallback == fallback
                && options.filter.as_ref().is_none_or(|filter| filter.accepts(&subject))
        };
        let fallback = !self.devices().any(|device| accepts(device, false));
        self.devices.iter().filter(move |(device, _)| accepts(device, fallback))
    }
}

/// [`Audit::hold_request`] for a request without a valid token. A log that is near its limit may
/// summarize it, unless [`keep_in_full`] is called.
pub fn hold_unauthenticated(audit: &Audit, record: &Record<'_>) -> DeferredLines {
    let mut deferred = audit.hold_request(record);
    if deferred.lines.iter().any(|(device, _)| device.throttle().is_some()) {
        deferred.origin = Some(Box::new(Origin::of(record)));
    }
    deferred
}

/// [`Audit::request`] for a request without a valid token. A log that is near its limit defers its
/// line, because only the outcome shows whether it may summarize the request.
///
/// # Errors
/// [`Blocked`]: no device accepted or deferred the record.
pub async fn log_unauthenticated(
    audit: &Audit,
    record: &Record<'_>,
) -> Result<DeferredLines, Blocked> {
    if audit.eligible(subject(record)).all(|(device, _)| device.throttle().is_none()) {
        return audit.request(record).await.map(|()| DeferredLines::default());
    }
    let mut deferred = hold_unauthenticated(audit, record);
    if deferred.origin.is_none() {
        deferred.discard();
        return audit.request(record).await.map(|()| DeferredLines::default());
    }
    for (device, line) in deferred.lines.extract_if(.., |(device, _)| device.throttle().is_none()) {
        let _ = device.offer(vec![line]);
    }
    Ok(deferred)
}

/// Prevents the summarizing of a request whose outcome matters, such as a successful login.
pub fn keep_in_full(deferred: &mut DeferredLines) {
    deferred.origin = None;
}

/// Request lines that share one write with their response. Dropping them writes them alone.
#[derive(Default)]
pub struct DeferredLines {
    lines: Vec<(Arc<Device>, OpenLine)>,
    /// Set if the request may be summarized.
    origin: Option<Box<Origin>>,
}

impl DeferredLines {
    /// Drops the record unwritten, because the request is logged again.
    pub fn discard(mut self) {
        self.lines.clear();
    }

    fn take(&mut self, device: &Arc<Device>) -> Option<OpenLine> {
        let index = self.lines.iter().position(|(owner, _)| Arc::ptr_eq(owner, device))?;
        Some(self.lines.swap_remove(index).1)
    }
}

impl Drop for DeferredLines {
    fn drop(&mut self) {
        for (device, line) in self.lines.drain(..) {
            let lines = vec![line];
            if !self.origin.as_ref().is_some_and(|origin| device.summarize(&lines, origin)) {
                let _ = device.offer(lines);
            }
        }
    }
}

/// Waits for the first acknowledgement. Returns `false` if every device fails.
async fn first_ack(mut waiting: Vec<oneshot::Receiver<()>>) -> bool {
    poll_fn(move |context| {
        let mut accepted = false;
        waiting.retain_mut(|receiver| match Pin::new(receiver).poll(context) {
            Poll::Ready(outcome) => {
                accepted |= outcome.is_ok();
                false
            }
            Poll::Pending => true,
        });
        if accepted || waiting.is_empty() { Poll::Ready(accepted) } else { Poll::Pending }
    })
    .await
}
