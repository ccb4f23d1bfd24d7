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
    refusers: Mutex<Vec<Arc<Device>>>,
    ports: Ports,
    /// Counts accepted records.
    records: Counter,
}

impl Audit {
    /// Creates a broker for the enabled devices. With none, no request is logged or blocked.
    pub fn new(devices: Vec<(Arc<Device>, HashKey)>, ports: Ports) -> Self {
        let refusers = Mutex::new(devices.iter().map(|(device, _)| device.clone()).collect());
        let records = metrics::counter!("conclave_audit_records_total");
        Self { devices, refusers, ports, records }
    }

    /// Whether no device is enabled.
    #[must_use]
    pub fn is_silent(&self) -> bool {
        self.devices.is_empty()
    }

    /// Logs a request before it runs. Returns once one device has passed it to the kernel.
    ///
    /// # Errors
    /// [`Blocked`]: the request must not run.
    pub async fn request(&self, record: &Record<'_>) -> Result<(), Blocked> {
        self.log(DeferredLines::default(), record, None).await
    }

    /// Formats the record of a read request, to be written together with its response.
    pub fn hold_request(&self, record: &Record<'_>) -> DeferredLines {
        let lines = self.lines(record, None).into_iter();
        DeferredLines(lines.filter_map(|(device, line)| Some((device.clone(), line?))).collect())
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
        held: DeferredLines,
        record: &Record<'_>,
        response: &ResponsePart<'_>,
    ) -> Result<(), Blocked> {
        self.log(held, record, Some(response)).await
    }

    /// How long requests have been blocked; a leader steps down after 2 s. `None` if a device
    /// eligible for the last rejected record is healthy.
    #[must_use]
    pub fn blocked_for(&self) -> Option<Duration> {
        let refusers = self.refusers.lock().unwrap_or_else(PoisonError::into_inner);
        let troubles: Option<Vec<_>> =
            refusers.iter().map(|device| device.stalled_since()).collect();
        let since = troubles?.into_iter().max()?;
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

    /// The head of each device that can be committed as an anchor.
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

    /// Returns once one device has passed the record and any deferred lines to the kernel.
    async fn log(
        &self,
        held: DeferredLines,
        record: &Record<'_>,
        response: Option<&ResponsePart<'_>>,
    ) -> Result<(), Blocked> {
        let records = 1 + u64::from(!held.0.is_empty());
        let (waiting, accepting) = self.offer(held, record, response);
        if accepting.is_empty() {
            return Ok(());
        }
        if self.ports.within(RECORD_WAIT_MAX, first(waiting)).await == Ok(true) {
            self.records.increment(records);
            return Ok(());
        }
        metrics::counter!("conclave_audit_refusals_total").increment(1);
        *self.refusers.lock().unwrap_or_else(PoisonError::into_inner) = accepting;
        Err(Blocked)
    }

    /// Queues the record. Returns the acknowledgement channels and the eligible devices.
    fn offer(
        &self,
        mut held: DeferredLines,
        record: &Record<'_>,
        response: Option<&ResponsePart<'_>>,
    ) -> (Vec<oneshot::Receiver<()>>, Vec<Arc<Device>>) {
        let (mut waiting, mut accepting) = (Vec::new(), Vec::new());
        for (device, line) in self.lines(record, response) {
            if let Some(line) = line {
                let lines = held.take(device).into_iter().chain([line]).collect();
                waiting.extend(device.offer(lines));
            }
            accepting.push(device.clone());
        }
        (waiting, accepting)
    }

    /// Formats a line for each eligible device, unless it is too long. A response line is longer
    /// than its request line, so no device logs only the response.
    fn lines(
        &self,
        record: &Record<'_>,
        response: Option<&ResponsePart<'_>>,
    ) -> Vec<(&Arc<Device>, Option<OpenLine>)> {
        let accepting = self.accepting(&subject(record)).into_iter();
        let lines = accepting.map(|(device, key)| {
            let format =
                Format { options: device.options(), key, line_bytes_max: device.line_bytes_max() };
            let line = format.line(record, response).ok();
            if line.is_none() {
                device.miss();
            }
            (device, line)
        });
        lines.collect()
    }

    fn accepting(&self, subject: &Subject<'_>) -> Vec<(&Arc<Device>, &HashKey)> {
        let chosen = |fallback: bool| {
            let devices = self.devices.iter().filter(move |(device, _)| {
                let options = device.options();
                options.fallback == fallback
                    && options.filter.as_ref().is_none_or(|filter| filter.accepts(subject))
            });
            devices.map(|(device, key)| (device, key)).collect::<Vec<_>>()
        };
        let accepting = chosen(false);
        if accepting.is_empty() { chosen(true) } else { accepting }
    }
}

/// Request lines that share one write with their response. Dropping them writes them alone.
#[derive(Default)]
pub struct DeferredLines(Vec<(Arc<Device>, OpenLine)>);

impl DeferredLines {
    /// Drops the record unwritten, because the request is logged again.
    pub fn discard(mut self) {
        self.0.clear();
    }

    fn take(&mut self, device: &Arc<Device>) -> Option<OpenLine> {
        let place = self.0.iter().position(|(holder, _)| Arc::ptr_eq(holder, device))?;
        Some(self.0.swap_remove(place).1)
    }
}

impl Drop for DeferredLines {
    fn drop(&mut self) {
        for (device, line) in self.0.drain(..) {
            let _ = device.offer(vec![line]);
        }
    }
}

/// Waits for the first acknowledgement. Returns `false` if every device fails.
async fn first(mut waiting: Vec<oneshot::Receiver<()>>) -> bool {
    poll_fn(move |context| {
        let mut taken = false;
        waiting.retain_mut(|answer| match Pin::new(answer).poll(context) {
            Poll::Ready(outcome) => {
                taken |= outcome.is_ok();
                false
            }
            Poll::Pending => true,
        });
        if taken || waiting.is_empty() { Poll::Ready(taken) } else { Poll::Pending }
    })
    .await
}
