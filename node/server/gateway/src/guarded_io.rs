//! Wraps a connection's I/O to add protections that hyper lacks:
//!
//! - It detects HTTP/1 heads with ambiguous framing, which enable request smuggling.
//! - It times out heads that arrive too slowly.
//! - It applies the HTTP/2 [`FrameBudget`].
//! - It closes with a [`Linger`], so that the last response is not lost.
//!
//! It also coalesces HTTP/2 responses that are ready at the same time into one write.

use std::io;
use std::ops::Deref;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use conclave_ports::Ports;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::rt::{Read, ReadBuf, ReadBufCursor, Write};

use crate::Ending;
use crate::config::HEAD_BYTES_MAX;
use crate::disconnect_probe::DisconnectProbe;
use crate::frame_budget::FrameBudget;

/// State shared by a connection's I/O and its requests.
pub(crate) struct ConnectionState {
    /// Whether any request has arrived.
    has_request: AtomicBool,
    /// Whether the next bytes start an HTTP/1 head.
    expects_head: AtomicBool,
    /// Whether a head with ambiguous framing has arrived.
    ambiguous: AtomicBool,
    /// The number of requests that have neither completed nor been cancelled.
    in_flight: AtomicU32,
    /// The number of HTTP/2 responses since the last read.
    responses: AtomicU32,
    /// Whether to ignore further input.
    ignores_input: AtomicBool,
}

impl ConnectionState {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            has_request: AtomicBool::new(false),
            expects_head: AtomicBool::new(true),
            ambiguous: AtomicBool::new(false),
            in_flight: AtomicU32::new(0),
            responses: AtomicU32::new(0),
            ignores_input: AtomicBool::new(false),
        })
    }

    /// Counts a request as in flight until the guard is dropped.
    pub(crate) fn begin_request(self: &Arc<Self>) -> InFlight {
        self.has_request.store(true, Ordering::Relaxed);
        self.in_flight.fetch_add(1, Ordering::Relaxed);
        InFlight(Arc::clone(self))
    }

    /// How the connection ended, assuming no protocol error.
    pub(crate) fn ending(&self) -> Ending {
        match (self.has_request.load(Ordering::Relaxed), self.ignores_input.load(Ordering::Relaxed))
        {
            (false, _) => Ending::Wasted,
            (true, false) => Ending::Used,
            (true, true) => Ending::Unread,
        }
    }

    /// Stops reading, after a request with a long body was rejected with 429.
    pub(crate) fn leave_unread(&self) {
        self.ignores_input.store(true, Ordering::Relaxed);
    }

    /// Notes that an HTTP/1 request has completed, so the next bytes start a head.
    pub(crate) fn expect_head(&self) {
        self.expects_head.store(true, Ordering::Release);
    }

    /// Notes an HTTP/2 response, which earns credit in the frame budget.
    pub(crate) fn count_response(&self) {
        self.responses.fetch_add(1, Ordering::Relaxed);
    }

    fn has_in_flight(&self) -> bool {
        self.in_flight.load(Ordering::Relaxed) > 0
    }

    /// Whether the current request must be rejected and its connection closed.
    pub(crate) fn is_ambiguous(&self) -> bool {
        self.ambiguous.load(Ordering::Acquire)
    }
}

/// A request's handle to the connection state. The request is in flight until it is dropped.
pub(crate) struct InFlight(Arc<ConnectionState>);

impl Deref for InFlight {
    type Target = ConnectionState;

    fn deref(&self) -> &ConnectionState {
        &self.0
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.in_flight.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The wrapped connection.
pub(crate) struct GuardedIo<I> {
    inner: DisconnectProbe<I>,
    state: Arc<ConnectionState>,
    ports: Ports,
    head_time: Duration,
    /// The part of the current head received so far.
    head: Vec<u8>,
    is_first_head: bool,
    /// The header timeout, set while a head is incomplete.
    head_timeout: Option<BoxFuture<'static, ()>>,
    scratch: Box<[u8]>,
    linger: Option<Linger>,
    /// Set once the connection is known to be HTTP/2.
    frame_budget: Option<FrameBudget>,
    /// Set while reading is paused by the frame budget.
    read_pause: Option<BoxFuture<'static, ()>>,
    /// Whether the task has yielded since the last write.
    has_yielded: bool,
}

/// A lingering close, which reads and discards input for a while after the last response.
///
/// Closing a socket with unread data resets the connection, which can discard that response. A
/// rate-limited client is not read; see [`Ending::Unread`].
struct Linger {
    limit: BoxFuture<'static, ()>,
    bytes_left: usize,
}

impl<I> GuardedIo<I> {
    pub(crate) fn new(
        inner: DisconnectProbe<I>,
        state: Arc<ConnectionState>,
        ports: Ports,
        head_time: Duration,
    ) -> Self {
        let scratch = vec![0; SCRATCH_BYTES].into_boxed_slice();
        let head = Vec::new();
        Self {
            inner,
            state,
            ports,
            head_time,
            head,
            is_first_head: true,
            head_timeout: None,
            scratch,
            linger: None,
            frame_budget: None,
            read_pause: None,
            has_yielded: false,
        }
    }

    /// Inspects received bytes that belong to a head.
    fn inspect_head(&mut self, bytes_read: usize) {
        let seen = self.head.len();
        let fresh = &self.scratch[..bytes_read];
        // hyper skips empty lines before a head.
        let is_skipped = |byte: &&u8| seen == 0 && matches!(**byte, b'\r' | b'\n');
        let skipped = fresh.iter().take_while(is_skipped).count();
        self.head.extend_from_slice(&fresh[skipped..]);
        // hyper rejects longer heads itself.
        let is_too_long = self.head.len() > HEAD_BYTES_MAX;
        let end = find_head_end(&self.head, seen);
        if let Some(end) = end.filter(|end| is_ambiguous(&self.head[..*end])) {
            tracing::debug!(bytes = end, "a request has ambiguous framing");
            self.state.ambiguous.store(true, Ordering::Release);
        }
        if end.is_some() || is_too_long {
            self.state.expects_head.store(false, Ordering::Release);
            let head = std::mem::take(&mut self.head);
            // Only the first head can be the HTTP/2 preface. Later, the same bytes could be the
            // rest of a body, and hyper would stay with HTTP/1.
            if std::mem::take(&mut self.is_first_head) && head.starts_with(b"PRI * HTTP/2.0") {
                let now = self.ports.clock.monotonic();
                self.frame_budget.insert(FrameBudget::new(now)).charge(&head, now);
            }
            self.head_timeout = None;
        } else if self.head_timeout.is_none() {
            self.head_timeout = Some(self.ports.clock.sleep(self.head_time));
        }
    }

    /// Fails once the header timeout has passed.
    fn poll_head_timeout(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let Some(limit) = &mut self.head_timeout else { return Ok(()) };
        if limit.poll_unpin(context).is_ready() {
            return Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "timed out reading the request headers",
            ));
        }
        Ok(())
    }
}

impl<I: Read + Unpin> Read for GuardedIo<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        mut out: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.state.ignores_input.load(Ordering::Relaxed) {
            // hyper reads once more to check for the end of the body. Report EOF.
            return Poll::Ready(Ok(()));
        }
        if this.frame_budget.is_none() && !this.state.expects_head.load(Ordering::Acquire) {
            return Pin::new(&mut this.inner).poll_read(context, out);
        }
        if let Some(read_pause) = &mut this.read_pause {
            ready!(read_pause.poll_unpin(context));
            this.read_pause = None;
        }
        this.poll_head_timeout(context)?;
        let room = out.remaining().min(this.scratch.len());
        let mut buffer = ReadBuf::new(&mut this.scratch[..room]);
        let read = Pin::new(&mut this.inner).poll_read(context, buffer.unfilled());
        let bytes_read = buffer.filled().len();
        ready!(read)?;
        out.put_slice(&this.scratch[..bytes_read]);
        if let Some(frame_budget) = &mut this.frame_budget {
            frame_budget.credit_responses(this.state.responses.swap(0, Ordering::Relaxed));
            let clock = &this.ports.clock;
            let debt = frame_budget.charge(&this.scratch[..bytes_read], clock.monotonic());
            this.read_pause = debt.map(|debt| clock.sleep(debt));
        } else if bytes_read > 0 {
            this.inspect_head(bytes_read);
            // Register the waker if the timeout has just started.
            this.poll_head_timeout(context)?;
        }
        Poll::Ready(Ok(()))
    }
}

impl<I: Read + Write + Unpin> Write for GuardedIo<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        // A write costs more than a response, so yield once to let other streams add theirs.
        if self.frame_budget.is_some()
            && self.state.has_in_flight()
            && !std::mem::replace(&mut self.has_yielded, true)
        {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let written = ready!(Pin::new(&mut self.inner).poll_write(context, bytes));
        self.has_yielded = false;
        if let (Some(frame_budget), Ok(bytes)) = (&mut self.frame_budget, &written) {
            frame_budget.credit_sent(*bytes);
        }
        Poll::Ready(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        // hyper flushes whenever it is polled.
        if this.frame_budget.is_none() && this.state.has_in_flight() {
            this.inner.probe(context, &*this.ports.clock);
        }
        Pin::new(&mut this.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.state.ignores_input.load(Ordering::Relaxed) {
            return Pin::new(&mut this.inner).poll_shutdown(context);
        }
        let linger = match &mut this.linger {
            Some(linger) => linger,
            none => {
                ready!(Pin::new(&mut this.inner).poll_shutdown(context))?;
                let limit = this.ports.clock.sleep(LINGER_TIME);
                let bytes_left = if this.frame_budget.is_some() {
                    LINGER_FRAME_BYTES_MAX
                } else {
                    LINGER_BYTES_MAX
                };
                none.insert(Linger { limit, bytes_left })
            }
        };
        while linger.bytes_left > 0 && linger.limit.poll_unpin(context).is_pending() {
            let mut buffer = ReadBuf::new(&mut this.scratch);
            let read = Pin::new(&mut this.inner).poll_read(context, buffer.unfilled());
            match ready!(read).map(|()| buffer.filled().len()) {
                Ok(0) | Err(_) => break,
                Ok(bytes_read) => {
                    linger.bytes_left = linger.bytes_left.saturating_sub(bytes_read);
                }
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Disabled for HTTP/2, which would otherwise write each response over 256 bytes separately to
    /// avoid a copy.
    fn is_write_vectored(&self) -> bool {
        self.frame_budget.is_none() && self.inner.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(context, parts)
    }
}

/// The offset after the first empty line, if any. The first `seen` bytes were already searched.
fn find_head_end(head: &[u8], seen: usize) -> Option<usize> {
    // hyper accepts a bare line feed as a line ending.
    let is_end = |at: &usize| {
        let before = &head[..*at];
        head[*at] == b'\n' && (before.ends_with(b"\n") || before.ends_with(b"\n\r"))
    };
    (seen..head.len()).find(is_end).map(|at| at + 1)
}

/// Whether a proxy and hyper could frame or route this request differently. That is so if it has:
///
/// - more than one `Content-Length` or `Transfer-Encoding`, or more than one `Host`;
/// - a line that ends in a bare line feed;
/// - a `#` in its target, where hyper ends the path but a proxy may not.
///
/// Input that is not an HTTP/1 head passes: it is the HTTP/2 preface, or the rest of a rejected
/// body.
fn is_ambiguous(head: &[u8]) -> bool {
    let mut lines = head.split_inclusive(|byte| *byte == b'\n');
    let request_line = lines.next().unwrap_or_default();
    let version = request_line.trim_ascii_end().rsplit(|byte| *byte == b' ').next();
    if !version.is_some_and(|version| version.starts_with(b"HTTP/1.")) {
        return false;
    }
    let (mut lengths, mut hosts) = (0, 0);
    let mut has_bare_line_feed = !request_line.ends_with(b"\r\n");
    for line in lines {
        let name = field_name(line);
        let is = |known: &[u8]| name.eq_ignore_ascii_case(known);
        lengths += usize::from(is(b"content-length") || is(b"transfer-encoding"));
        hosts += usize::from(is(b"host"));
        has_bare_line_feed |= !line.ends_with(b"\r\n");
    }
    has_bare_line_feed || lengths > 1 || hosts > 1 || request_line.contains(&b'#')
}

/// The name of a header line.
fn field_name(line: &[u8]) -> &[u8] {
    line.split(|byte| *byte == b':').next().unwrap_or_default().trim_ascii()
}

const SCRATCH_BYTES: usize = 8 << 10;

/// The time limit of a lingering close.
const LINGER_TIME: Duration = Duration::from_secs(1);

/// The bytes drained in HTTP/1, whose clients may not read until they have sent the whole body.
const LINGER_BYTES_MAX: usize = 64 << 20;

/// The bytes drained in HTTP/2, whose clients read while they send.
const LINGER_FRAME_BYTES_MAX: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ambiguous_heads_are_detected() {
        for (head, expected) in [
            ("GET / HTTP/1.1\r\nhost: c\r\n\r\n", false),
            ("POST / HTTP/1.1\r\ncontent-length: 1\r\n\r\n", false),
            ("POST / HTTP/1.1\r\ncontent-length: 1\r\nTransfer-Encoding: chunked\r\n\r\n", true),
            ("POST / HTTP/1.1\r\ntransfer-encoding : x\r\nContent-Length:1\r\n\r\n", true),
            ("POST / HTTP/1.1\r\ncontent-length: 1\r\ncontent-length: 1\r\n\r\n", true),
            ("GET / HTTP/1.1\r\nhost: c\r\nHost: d\r\n\r\n", true),
            ("GET /v1/sys/seal#.png HTTP/1.1\r\nhost: c\r\n\r\n", true),
            ("GET /v1/a%23b HTTP/1.1\r\nhost: c\r\nx: #\r\n\r\n", false),
            ("GET / HTTP/1.1\nhost: c\r\n\r\n", true),
            ("GET / HTTP/1.1\r\nhost: c\n\n", true),
            ("PRI * HTTP/2.0\r\n\r\n", false),
            ("{\n\"content-length\":1}\n\n", false),
        ] {
            assert_eq!(is_ambiguous(head.as_bytes()), expected, "{head:?}");
        }
    }

    #[test]
    fn a_heads_end_is_found_across_reads() {
        let head = b"GET / HTTP/1.1\r\nhost: c\r\n\r\n{\n\n";
        for seen in 0..head.len() - 4 {
            assert_eq!(find_head_end(head, seen.min(24)), Some(27), "{seen}");
        }
        assert_eq!(find_head_end(b"GET / HTTP/1.1\r\nhost: c\r\n", 0), None);
        assert_eq!(find_head_end(b"GET / HTTP/1.1\n\n", 0), Some(16));
        assert_eq!(find_head_end(b"GET / HTTP/1.1\n\r\n", 0), Some(17));
    }
}
