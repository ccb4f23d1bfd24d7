//! The task that links, batches and writes a device's lines, and recovers from failures.
//!
//! After a failed write it rejects new records and retries with back-off up to [`BACK_OFF_MAX`]. It
//! then completes a partial line if it can. A marker reports torn lines and missed records.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use conclave_ports::Ports;
use futures::future::BoxFuture;
use tokio::sync::{mpsc, oneshot};

use crate::chain::{Hashing, OpenLine};
use crate::device::{DeviceOptions, QUEUE_MAX, Shared};
use crate::marker::{Event, Marker, Restore};
use crate::notifier::Notifier;
use crate::sink::{Sink, SinkError};
use crate::{Ending, Head, Tail, Torn};

/// The maximum number of jobs per write.
const BATCH_MAX: usize = 256;

/// A batch accepts no more jobs once it has this size.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// The maximum delay before a sync starts. A healthy disk completes it within 100 ms.
const SYNC_DELAY_MAX: Duration = Duration::from_millis(50);

/// The initial retry delay.
const BACK_OFF_MIN: Duration = Duration::from_millis(50);
const BACK_OFF_MAX: Duration = Duration::from_secs(1);

/// Lines to write. The sender is notified if all are written, and dropped otherwise.
pub(crate) struct Job {
    pub(crate) lines: Vec<OpenLine>,
    pub(crate) ack: oneshot::Sender<()>,
}

impl Job {
    pub(crate) fn records(&self) -> u64 {
        self.lines.len() as u64
    }

    pub(crate) fn bytes(&self) -> usize {
        self.lines.iter().map(OpenLine::bytes).sum()
    }
}

pub(crate) enum Control {
    Reopen(oneshot::Sender<Result<(), SinkError>>),
    Close(oneshot::Sender<()>),
    Restored(Restore),
}

pub(crate) struct Writer {
    path: String,
    prefix: String,
    sync_each: bool,
    sink: Box<dyn Sink>,
    ports: Ports,
    shared: Arc<Shared>,
    jobs: mpsc::Receiver<Job>,
    /// Used only for jobs; timers and commands wake the writer directly.
    notifier: Notifier,
    control: mpsc::Receiver<Control>,
    head: Head,
    durable: Head,
    /// A marker that must precede the next record.
    pending_marker: Option<Marker>,
    /// The log lacks its final newline.
    needs_newline: bool,
    partial: Option<Partial>,
    reopen_first: bool,
    /// The sink was never opened, so its tail determines the head.
    unopened: bool,
    back_off: Duration,
    /// The retry timer, set while the device is failing.
    retry: Option<BoxFuture<'static, ()>>,
    sync_due: Option<BoxFuture<'static, ()>>,
    syncing: Option<(Head, BoxFuture<'static, Result<(), SinkError>>)>,
}

/// A partially written line.
struct Partial {
    line: Bytes,
    written: usize,
    head: Head,
}

/// A complete line and the resulting head.
type Line = (Bytes, Head);

enum Next {
    Job(Job),
    Control(Control),
    Retry,
    SyncDue,
    Synced(Head, Result<(), SinkError>),
    Ended,
}

impl Writer {
    pub(crate) fn new(
        options: &DeviceOptions,
        sink: Box<dyn Sink>,
        tail: Option<Tail>,
        ports: Ports,
        shared: Arc<Shared>,
        jobs: mpsc::Receiver<Job>,
        control: mpsc::Receiver<Control>,
    ) -> Self {
        let head = shared.head();
        let mut writer = Self {
            path: options.path.clone(),
            prefix: options.prefix.clone(),
            sync_each: options.sync,
            sink,
            notifier: Notifier::start(&ports),
            ports,
            shared,
            jobs,
            control,
            head,
            durable: head,
            pending_marker: Some(Marker::new(Event::Opened)),
            needs_newline: false,
            partial: None,
            reopen_first: true,
            unopened: true,
            back_off: Duration::ZERO,
            retry: None,
            sync_due: None,
            syncing: None,
        };
        if let Some(tail) = tail {
            writer.opened(tail, Event::Opened);
        }
        writer
    }

    pub(crate) async fn run(mut self) {
        self.attempt().await;
        loop {
            match self.next().await {
                Next::Job(job) => self.write_batch(job).await,
                Next::Retry => self.attempt().await,
                Next::SyncDue => self.begin_sync(),
                Next::Synced(head, outcome) => self.synced(head, outcome),
                Next::Control(Control::Reopen(reply)) => {
                    let _ = reply.send(self.reopen().await);
                }
                Next::Control(Control::Close(reply)) => {
                    self.finish().await;
                    let _ = reply.send(());
                    return;
                }
                Next::Control(Control::Restored(restore)) => self.record_restore(restore).await,
                Next::Ended => return self.finish().await,
            }
        }
    }

    async fn next(&mut self) -> Next {
        poll_fn(|context| self.poll_next(context)).await
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Next> {
        if let Some((head, sync)) = &mut self.syncing
            && let Poll::Ready(outcome) = sync.as_mut().poll(context)
        {
            let head = *head;
            self.syncing = None;
            return Poll::Ready(Next::Synced(head, outcome));
        }
        if elapsed(&mut self.retry, context) {
            return Poll::Ready(Next::Retry);
        }
        if self.syncing.is_none() && elapsed(&mut self.sync_due, context) {
            return Poll::Ready(Next::SyncDue);
        }
        if let Poll::Ready(Some(control)) = self.control.poll_recv(context) {
            return Poll::Ready(Next::Control(control));
        }
        match self.jobs.poll_recv(&mut self.notifier.relay_context(context)) {
            Poll::Ready(Some(job)) => Poll::Ready(Next::Job(job)),
            Poll::Ready(None) => Poll::Ready(Next::Ended),
            Poll::Pending => Poll::Pending,
        }
    }

    /// Writes the queued jobs, or rejects them while the device is failing.
    async fn write_batch(&mut self, first: Job) {
        let jobs = self.batch(first);
        if self.retry.is_some() {
            return self.shared.count_missed(jobs.iter().map(Job::records).sum());
        }
        self.apply_anchor();
        self.add_missed_to_marker();
        let mut lines: Vec<Line> = self.marker_line().into_iter().collect();
        let marker_lines = lines.len();
        let marker_state = (self.pending_marker.take(), std::mem::take(&mut self.needs_newline));
        let mut head = lines.last().map_or(self.head, |(_, head)| *head);
        let mut waiting = Vec::with_capacity(jobs.len());
        for job in jobs {
            for open in job.lines {
                let (line, after) = open.close(head);
                lines.push((line.into(), after));
                head = after;
            }
            waiting.push((lines.len(), job.ack));
        }
        let all = lines.len();
        let written = self.append(lines).await;
        if written < marker_lines && self.partial.is_none() {
            (self.pending_marker, self.needs_newline) = marker_state;
        }
        let mut accepted = written.max(marker_lines);
        if accepted > marker_lines && self.sync_each && !self.sync_now().await {
            accepted = marker_lines;
        }
        self.shared.count_missed((all - accepted) as u64);
        for (_, ack) in waiting.into_iter().take_while(|(end, _)| *end <= accepted) {
            let _ = ack.send(());
        }
    }

    fn batch(&mut self, first: Job) -> Vec<Job> {
        let mut bytes = first.bytes();
        let mut jobs = vec![first];
        while jobs.len() < BATCH_MAX && bytes < BATCH_BYTES_MAX {
            let Ok(job) = self.jobs.try_recv() else { break };
            bytes += job.bytes();
            jobs.push(job);
        }
        self.shared.dequeue(bytes);
        jobs
    }

    /// Returns the number of complete lines written. A short write marks the device as failing.
    async fn append(&mut self, lines: Vec<Line>) -> usize {
        self.shared.begin_write(self.ports.clock.monotonic());
        let bytes = lines.iter().map(|(line, _)| line.clone()).collect();
        let (accepted, failed) = match self.sink.append(bytes).await {
            Ok(()) => (lines.len(), None),
            Err(error) => (error.lines.min(lines.len()), Some(error)),
        };
        if let Some((_, head)) = lines[..accepted].last() {
            self.advance(*head);
        }
        let Some(error) = failed else {
            if !self.sync_each {
                self.succeed();
            }
            return accepted;
        };
        if let Some((line, head)) = lines.get(accepted).filter(|_| error.bytes > 0) {
            let written = error.bytes.min(line.len());
            self.partial = Some(Partial { line: line.clone(), written, head: *head });
        }
        self.fail(&error.error, Event::Recovered);
        accepted
    }

    fn advance(&mut self, head: Head) {
        self.head = head;
        self.shared.written(head);
        if self.sync_due.is_none() && !self.sync_each {
            self.sync_due = Some(self.ports.clock.sleep(SYNC_DELAY_MAX));
        }
    }

    /// Writes a pending marker, or retries after a failure.
    async fn attempt(&mut self) {
        self.shared.begin_write(self.ports.clock.monotonic());
        if !(self.reopen_if_due().await && self.complete_partial().await) {
            return;
        }
        self.add_missed_to_marker();
        while let Some(line) = self.marker_line() {
            let marker = self.pending_marker.take();
            let newline = std::mem::take(&mut self.needs_newline);
            if self.append(vec![line]).await == 1 {
                continue;
            }
            if self.partial.is_none() {
                (self.pending_marker, self.needs_newline) = (marker, newline);
            }
            return;
        }
        if !self.sync_each || self.sync_now().await {
            self.succeed();
        }
    }

    async fn reopen_if_due(&mut self) -> bool {
        if !self.reopen_first {
            return true;
        }
        match self.sink.reopen().await {
            Ok(tail) => {
                let event = self
                    .pending_marker
                    .map_or(Event::Recovered, |pending_marker| pending_marker.event);
                self.opened(tail, event);
                true
            }
            Err(error) => {
                self.fail(&error, Event::Recovered);
                false
            }
        }
    }

    async fn complete_partial(&mut self) -> bool {
        let Some(mut partial) = self.partial.take() else { return true };
        match self.sink.append(vec![partial.line.slice(partial.written..)]).await {
            Ok(()) => {
                self.advance(partial.head);
                true
            }
            Err(error) => {
                partial.written += error.bytes;
                self.partial = Some(partial);
                self.fail(&error.error, Event::Recovered);
                false
            }
        }
    }

    /// Adopts the tail of a newly opened log.
    fn opened(&mut self, tail: Tail, event: Event) {
        self.reopen_first = false;
        if std::mem::take(&mut self.unopened) {
            self.resume_from(tail.head.unwrap_or(Head::START));
        }
        // A line that lacks only its newline is complete.
        if let Some(complete) =
            self.partial.take_if(|partial| partial.written + 1 == partial.line.len())
        {
            self.advance(complete.head);
        }
        let partial = self.partial.take().map(|partial| Torn::of(&partial.line[..partial.written]));
        // The sink may be unable to see a torn line that is still unreported.
        let partial =
            partial.or(self.pending_marker.and_then(|pending_marker| pending_marker.torn));
        let (torn, newline) = match tail.ending {
            Ending::Whole => (partial, false),
            Ending::Unterminated => (partial, true),
            Ending::Torn { torn, terminated } => (Some(torn), !terminated),
        };
        let pending = self.pending_marker.unwrap_or(Marker::new(event));
        self.pending_marker = Some(Marker { event, torn, ..pending });
        self.needs_newline = newline;
    }

    /// Writes a marker for a restore. A failing device writes it when it recovers.
    async fn record_restore(&mut self, restore: Restore) {
        self.pending_marker.get_or_insert(Marker::new(Event::Restored)).restore = Some(restore);
        if self.retry.is_none() {
            self.apply_anchor();
            self.attempt().await;
        }
    }

    /// Applies a late anchor: a device that started while sealed had none.
    fn apply_anchor(&mut self) {
        let Some(anchor) = self.shared.take_anchor().filter(|anchor| anchor.seq > self.head.seq)
        else {
            return;
        };
        self.log_missing_tail(self.head, anchor);
        self.head = anchor;
        self.durable = anchor;
        self.shared.restart_at(anchor);
    }

    fn log_missing_tail(&self, found: Head, anchor: Head) {
        tracing::error!(
            device = self.path,
            found = found.seq,
            anchor = anchor.seq,
            "the end of the audit log is missing or modified; run `conclave audit verify \
             -ask-cluster`"
        );
    }

    /// Continues from the end of the log, or from the anchor if that is later.
    fn resume_from(&mut self, found: Head) {
        let anchor = self.head;
        if anchor.seq >= found.seq && anchor != found {
            self.log_missing_tail(found, anchor);
        }
        if found.seq > anchor.seq {
            self.head = found;
            self.durable = found;
            self.shared.restart_at(found);
        }
    }

    /// Syncs the old file and opens the new one.
    async fn reopen(&mut self) -> Result<(), SinkError> {
        let head = self.head;
        match self.sink.sync().await {
            Ok(()) => self.mark_durable(head),
            Err(error) => self.fail(&error, Event::SyncFailed),
        }
        let tail = self.sink.reopen().await?;
        self.opened(tail, Event::Opened);
        self.retry = None;
        self.attempt().await;
        Ok(())
    }

    fn add_missed_to_marker(&mut self) {
        let missed = self.shared.take_missed();
        if missed > 0 {
            self.pending_marker.get_or_insert(Marker::new(Event::Missed)).missed += missed;
        }
    }

    /// Formats the pending marker.
    fn marker_line(&self) -> Option<Line> {
        let marker = self.pending_marker.as_ref()?;
        let newline = if self.needs_newline { "\n" } else { "" };
        let mut line = [newline, &self.prefix].concat().into_bytes();
        let prefix_bytes = line.len();
        marker.write(self.ports.clock.wall_ms(), &self.path, &mut line);
        let (line, head) = OpenLine::new(line, prefix_bytes, Hashing::begin()).close(self.head);
        Some((line.into(), head))
    }

    fn fail(&mut self, error: &SinkError, event: Event) {
        if self.back_off.is_zero() {
            tracing::error!(device = self.path, %error, "the audit device is failing");
        }
        self.pending_marker.get_or_insert(Marker::new(event));
        self.reopen_first |= !matches!(error, SinkError::Full);
        self.back_off = (self.back_off * 2).clamp(BACK_OFF_MIN, BACK_OFF_MAX);
        self.retry = Some(self.ports.clock.sleep(self.back_off));
    }

    fn succeed(&mut self) {
        if !self.back_off.is_zero() {
            tracing::info!(device = self.path, "the audit device has recovered");
        }
        self.back_off = Duration::ZERO;
        self.shared.succeed();
    }

    fn begin_sync(&mut self) {
        self.syncing = Some((self.head, self.sink.sync()));
    }

    fn synced(&mut self, head: Head, outcome: Result<(), SinkError>) {
        match outcome {
            Ok(()) => self.mark_durable(head),
            Err(error) => self.fail(&error, Event::SyncFailed),
        }
    }

    async fn sync_now(&mut self) -> bool {
        let head = self.head;
        let outcome = self.sink.sync().await;
        let durable = outcome.is_ok();
        self.synced(head, outcome);
        if durable && self.retry.is_none() {
            self.succeed();
        }
        durable
    }

    fn mark_durable(&mut self, head: Head) {
        if head.seq > self.durable.seq {
            self.durable = head;
            self.shared.durable(head);
        }
    }

    /// Drains the queue and syncs, without retries.
    async fn finish(&mut self) {
        self.jobs.close();
        for _ in 0..QUEUE_MAX {
            let Ok(job) = self.jobs.try_recv() else { break };
            self.write_batch(job).await;
        }
        let head = self.head;
        match self.sink.sync().await {
            Ok(()) => self.mark_durable(head),
            Err(error) => {
                tracing::error!(device = self.path, %error, "the end of the audit log may be lost");
            }
        }
    }
}

/// Polls a timer, and clears it if it has fired.
fn elapsed(timer: &mut Option<BoxFuture<'static, ()>>, context: &mut Context<'_>) -> bool {
    let due = timer.as_mut().is_some_and(|timer| timer.as_mut().poll(context).is_ready());
    if due {
        *timer = None;
    }
    due
}
