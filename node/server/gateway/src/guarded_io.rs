//! A connection's bytes, watched on their way to hyper for what hyper forgives or cannot know:
//! heads that two readers could frame differently, heads that trickle in, floods of frames, and peers
//! that still send when the last answer is out. Answers of HTTP/2 that are ready at the same moment leave
//! it together.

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
use crate::disconnect_probe::Probed;
use crate::frame_budget::Chatter;

/// What the wire and the requests on it tell each other.
pub(crate) struct Signals {
    /// A request has come.
    asked: AtomicBool,
    /// The next bytes begin an HTTP/1 head.
    expects_head: AtomicBool,
    /// A head was seen that must not be served.
    ambiguous: AtomicBool,
    /// Requests that have come, and are neither answered nor given up.
    under_way: AtomicU32,
    /// Requests of HTTP/2 that were answered since the wire last looked.
    answered: AtomicU32,
    /// What the peer still sends is not worth reading.
    unwanted: AtomicBool,
}

impl Signals {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            asked: AtomicBool::new(false),
            expects_head: AtomicBool::new(true),
            ambiguous: AtomicBool::new(false),
            under_way: AtomicU32::new(0),
            answered: AtomicU32::new(0),
            unwanted: AtomicBool::new(false),
        })
    }

    /// A request has come.
    pub(crate) fn hear_request(self: &Arc<Self>) -> UnderWay {
        self.asked.store(true, Ordering::Relaxed);
        self.under_way.fetch_add(1, Ordering::Relaxed);
        UnderWay(Arc::clone(self))
    }

    /// What the connection has come to, unless its peer broke the protocol.
    pub(crate) fn ending(&self) -> Ending {
        match (self.asked.load(Ordering::Relaxed), self.unwanted.load(Ordering::Relaxed)) {
            (false, _) => Ending::Wasted,
            (true, false) => Ending::Used,
            (true, true) => Ending::Unread,
        }
    }

    /// A request was told that its peer asks too much, and the rest of its long body stays unread.
    pub(crate) fn leave_unread(&self) {
        self.unwanted.store(true, Ordering::Relaxed);
    }

    /// A request was answered: what comes next is a head.
    pub(crate) fn expect_head(&self) {
        self.expects_head.store(true, Ordering::Release);
    }

    /// A request of HTTP/2 was answered: its frames were no chatter.
    pub(crate) fn count_answer(&self) {
        self.answered.fetch_add(1, Ordering::Relaxed);
    }

    fn is_any_under_way(&self) -> bool {
        self.under_way.load(Ordering::Relaxed) > 0
    }

    /// Whether the request at hand must be refused and its connection closed.
    pub(crate) fn is_ambiguous(&self) -> bool {
        self.ambiguous.load(Ordering::Acquire)
    }
}

/// The signals in the hands of one request, which is under way until it drops them.
pub(crate) struct UnderWay(Arc<Signals>);

impl Deref for UnderWay {
    type Target = Signals;

    fn deref(&self) -> &Signals {
        &self.0
    }
}

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.under_way.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The watched connection.
pub(crate) struct Wire<I> {
    inner: Probed<I>,
    signals: Arc<Signals>,
    ports: Ports,
    head_time: Duration,
    /// The head so far.
    head: Vec<u8>,
    is_first_head: bool,
    /// Runs while a head is under way.
    head_limit: Option<BoxFuture<'static, ()>>,
    scratch: Box<[u8]>,
    linger: Option<Linger>,
    /// There once the peer speaks HTTP/2.
    chatter: Option<Chatter>,
    /// Runs while the peer pays for its chatter.
    deaf: Option<BoxFuture<'static, ()>>,
    /// Whether others have had their turn since the last write.
    has_yielded: bool,
}

/// After the last answer the peer may still be sending, and a socket that is closed with unread
/// bytes takes the answer back. So the rest is read and dropped, for a while. Not so of who was told that it
/// asks too much: see [`Ending::Unread`].
struct Linger {
    limit: BoxFuture<'static, ()>,
    bytes_left: usize,
}

impl<I> Wire<I> {
    pub(crate) fn new(
        inner: Probed<I>,
        signals: Arc<Signals>,
        ports: Ports,
        head_time: Duration,
    ) -> Self {
        let scratch = vec![0; SCRATCH_BYTES].into_boxed_slice();
        let head = Vec::new();
        Self {
            inner,
            signals,
            ports,
            head_time,
            head,
            is_first_head: true,
            head_limit: None,
            scratch,
            linger: None,
            chatter: None,
            deaf: None,
            has_yielded: false,
        }
    }

    /// Looks at bytes that belong to a head.
    fn watch(&mut self, bytes_read: usize) {
        let seen = self.head.len();
        let fresh = &self.scratch[..bytes_read];
        // hyper passes over line ends in front of a head.
        let is_passed_over = |byte: &&u8| seen == 0 && matches!(**byte, b'\r' | b'\n');
        let skipped = fresh.iter().take_while(is_passed_over).count();
        self.head.extend_from_slice(&fresh[skipped..]);
        // hyper refuses longer heads by itself.
        let is_over = self.head.len() > HEAD_BYTES_MAX;
        let end = find_head_end(&self.head, seen);
        if let Some(end) = end.filter(|end| is_ambiguous(&self.head[..*end])) {
            tracing::debug!(bytes = end, "a request has ambiguous framing");
            self.signals.ambiguous.store(true, Ordering::Release);
        }
        if end.is_some() || is_over {
            self.signals.expects_head.store(false, Ordering::Release);
            let head = std::mem::take(&mut self.head);
            // Later the same words may be the rest of a body, and hyper goes on with HTTP/1.
            if std::mem::take(&mut self.is_first_head) && head.starts_with(b"PRI * HTTP/2.0") {
                let now = self.ports.clock.monotonic();
                self.chatter.insert(Chatter::new(now)).heard(&head, now);
            }
            self.head_limit = None;
        } else if self.head_limit.is_none() {
            self.head_limit = Some(self.ports.clock.sleep(self.head_time));
        }
    }

    /// Ends the connection where a head has been under way for too long.
    fn poll_head_limit(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        let Some(limit) = &mut self.head_limit else { return Ok(()) };
        if limit.poll_unpin(context).is_ready() {
            return Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "timed out reading the request headers",
            ));
        }
        Ok(())
    }
}

impl<I: Read + Unpin> Read for Wire<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        mut out: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.signals.unwanted.load(Ordering::Relaxed) {
            // hyper looks once whether the body is about to end. To it the peer has.
            return Poll::Ready(Ok(()));
        }
        if this.chatter.is_none() && !this.signals.expects_head.load(Ordering::Acquire) {
            return Pin::new(&mut this.inner).poll_read(context, out);
        }
        if let Some(deaf) = &mut this.deaf {
            ready!(deaf.poll_unpin(context));
            this.deaf = None;
        }
        this.poll_head_limit(context)?;
        let room = out.remaining().min(this.scratch.len());
        let mut buffer = ReadBuf::new(&mut this.scratch[..room]);
        let read = Pin::new(&mut this.inner).poll_read(context, buffer.unfilled());
        let bytes_read = buffer.filled().len();
        ready!(read)?;
        out.put_slice(&this.scratch[..bytes_read]);
        if let Some(chatter) = &mut this.chatter {
            chatter.answered(this.signals.answered.swap(0, Ordering::Relaxed));
            let clock = &this.ports.clock;
            let debt = chatter.heard(&this.scratch[..bytes_read], clock.monotonic());
            this.deaf = debt.map(|debt| clock.sleep(debt));
        } else if bytes_read > 0 {
            this.watch(bytes_read);
            // Registers the waker of a limit that has just begun.
            this.poll_head_limit(context)?;
        }
        Poll::Ready(Ok(()))
    }
}

impl<I: Read + Write + Unpin> Write for Wire<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        // A write costs more than an answer does, so streams that are about to answer go first.
        if self.chatter.is_some()
            && self.signals.is_any_under_way()
            && !std::mem::replace(&mut self.has_yielded, true)
        {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let written = ready!(Pin::new(&mut self.inner).poll_write(context, bytes));
        self.has_yielded = false;
        if let (Some(chatter), Ok(bytes)) = (&mut self.chatter, &written) {
            chatter.sent(*bytes);
        }
        Poll::Ready(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        // hyper flushes whenever it is polled.
        if this.chatter.is_none() && this.signals.is_any_under_way() {
            this.inner.probe(context, &*this.ports.clock);
        }
        Pin::new(&mut this.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.signals.unwanted.load(Ordering::Relaxed) {
            return Pin::new(&mut this.inner).poll_shutdown(context);
        }
        let linger = match &mut this.linger {
            Some(linger) => linger,
            none => {
                ready!(Pin::new(&mut this.inner).poll_shutdown(context))?;
                let limit = this.ports.clock.sleep(LINGER_TIME);
                let bytes_left =
                    if this.chatter.is_some() { LINGER_FRAME_BYTES_MAX } else { LINGER_BYTES_MAX };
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

    /// HTTP/2 would give every answer above 256 bytes a write of its own, to spare a copy.
    fn is_write_vectored(&self) -> bool {
        self.chatter.is_none() && self.inner.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(context, parts)
    }
}

/// Where the head ends, if it does: at its first empty line. `seen` bytes were looked at before.
fn find_head_end(head: &[u8], seen: usize) -> Option<usize> {
    // hyper takes a bare line feed for the end of any line.
    let is_end = |at: &usize| {
        let before = &head[..*at];
        head[*at] == b'\n' && (before.ends_with(b"\n") || before.ends_with(b"\n\r"))
    };
    (seen..head.len()).find(is_end).map(|at| at + 1)
}

/// Whether two readers could frame or route this message differently: it says its length or its host
/// more than once, has lines that end in a bare line feed, or a `#` in its target, behind which a proxy
/// may read on where hyper does not. What is no HTTP/1 head is not judged: it is the preface of HTTP/2,
/// or the rest of a body that was refused unread.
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

/// What stands before a header line's colon.
fn field_name(line: &[u8]) -> &[u8] {
    line.split(|byte| *byte == b':').next().unwrap_or_default().trim_ascii()
}

const SCRATCH_BYTES: usize = 8 << 10;

/// How long a peer may go on sending after the last answer.
const LINGER_TIME: Duration = Duration::from_secs(1);

/// How much of it is read: a client of HTTP/1 may look for no answer before all of its body is out.
const LINGER_BYTES_MAX: usize = 64 << 20;

/// The same of HTTP/2, whose clients read while they send.
const LINGER_FRAME_BYTES_MAX: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_heads_with_two_readings_are_ambiguous() {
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
