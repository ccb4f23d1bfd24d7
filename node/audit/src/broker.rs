//! What a request passes twice: before it is executed and before it is answered.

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

/// How long a request waits for a device that is slow.
const RECORD_WAIT_MAX: Duration = Duration::from_secs(3);

/// No device took the record: the request must end here, and its answer must not be given.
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

/// All devices of a node, each with the key that hides values in its log. Made when the node is
/// unsealed, dropped with the keys; the devices themselves live on.
pub struct Audit {
    devices: Vec<(Arc<Device>, HashKey)>,
    /// Those that could have taken the record that was refused last; before the first, all.
    refusers: Mutex<Vec<Arc<Device>>>,
    ports: Ports,
    /// Counts what was taken. It is looked up once.
    records: Counter,
}

impl Audit {
    /// Takes every enabled device. Without one, nothing is logged and nothing is refused.
    pub fn new(devices: Vec<(Arc<Device>, HashKey)>, ports: Ports) -> Self {
        let refusers = Mutex::new(devices.iter().map(|(device, _)| device.clone()).collect());
        let records = metrics::counter!("conclave_audit_records_total");
        Self { devices, refusers, ports, records }
    }

    /// Whether there is no device, so that nothing is logged and nothing refused.
    #[must_use]
    pub fn is_silent(&self) -> bool {
        self.devices.is_empty()
    }

    /// Logs a request before it is executed: returns once at least one device has handed it to
    /// its kernel.
    ///
    /// # Errors
    /// [`Blocked`]: it must not be executed.
    pub async fn request(&self, record: &Record<'_>) -> Result<(), Blocked> {
        self.log(DeferredLines::default(), record, None).await
    }

    /// Writes a request's record for its devices and hands it to none yet: for a read, whose answer
    /// waits for both its records.
    pub fn hold_request(&self, record: &Record<'_>) -> DeferredLines {
        let lines = self.lines(record, None).into_iter();
        DeferredLines(lines.filter_map(|(device, line)| Some((device.clone(), line?))).collect())
    }

    /// Logs the answer before it is given.
    ///
    /// # Errors
    /// [`Blocked`]: it must not be given, though the request was executed.
    pub async fn response(
        &self,
        record: &Record<'_>,
        response: &ResponsePart<'_>,
    ) -> Result<(), Blocked> {
        self.response_after(DeferredLines::default(), record, response).await
    }

    /// The same after the request's own record, where that was held until now.
    ///
    /// # Errors
    /// [`Blocked`]: no device took both.
    pub async fn response_after(
        &self,
        held: DeferredLines,
        record: &Record<'_>,
        response: &ResponsePart<'_>,
    ) -> Result<(), Blocked> {
        self.log(held, record, Some(response)).await
    }

    /// For how long requests have been refused, or would have been: a leader hands over after 2 s.
    /// `None` while any device takes records that could have taken the last refused one.
    #[must_use]
    pub fn blocked_for(&self) -> Option<Duration> {
        let refusers = self.refusers.lock().unwrap_or_else(PoisonError::into_inner);
        let troubles: Option<Vec<_>> =
            refusers.iter().map(|device| device.trouble_since()).collect();
        let since = troubles?.into_iter().max()?;
        Some(self.ports.clock.monotonic().saturating_sub(since))
    }

    /// What `input` looks like in a device's log: `sys/audit-hash`. The slash at the path's end may
    /// be left out.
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

    /// What may be committed as each device's anchor.
    #[must_use]
    pub fn durable_heads(&self) -> Vec<(String, Head)> {
        self.devices()
            .map(|device| (device.options().path.clone(), device.durable_head()))
            .collect()
    }

    /// Opens every device's place anew: for rotation.
    pub async fn reopen(&self) -> Vec<(String, Result<(), SinkError>)> {
        let mut outcomes = Vec::new();
        for device in self.devices() {
            let outcome = self.ports.within(RECORD_WAIT_MAX, device.reopen()).await;
            let outcome = outcome.unwrap_or(Err(SinkError::TimedOut));
            outcomes.push((device.options().path.clone(), outcome));
        }
        outcomes
    }

    /// Returns once at least one device has handed the record, and what was held of its request, to
    /// its kernel.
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

    /// Who is told that a device took the record, and all devices that accept it.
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

    /// A line for each device that accepts the record; none where it would be too long. An answer's is
    /// longer than its request's, so that no device has the former alone.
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

/// A request's record that goes to its devices together with the answer's: one wake of each writer and
/// one write for both. Where no answer comes, it goes alone.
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
            // Nobody waits for it.
            let _ = device.offer(vec![line]);
        }
    }
}

/// Whether any of the devices took it, as soon as one did.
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
