//! Detects that an HTTP/1 client has disconnected while its request runs.
//!
//! hyper does not read during a request, so that a client can half-close the connection and still
//! get the response. A half-close looks the same as a disconnect. The request therefore continues,
//! and only expensive work that is still queued a second later is skipped.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use conclave_ports::Clock;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::rt::{Read, ReadBuf, ReadBufCursor, Write};

use crate::Hangup;

/// A connection that can be checked for EOF without losing data.
pub(crate) struct DisconnectProbe<I> {
    inner: I,
    /// The byte that a probe has read ahead.
    byte: Option<u8>,
    has_ended: bool,
    next_probe: Option<BoxFuture<'static, ()>>,
    /// Dropping it signals the hangup.
    guard: Option<Box<dyn Send>>,
}

impl<I> DisconnectProbe<I> {
    pub(crate) fn new(inner: I) -> (Self, Hangup) {
        let (guard, hangup) = Hangup::pair();
        let guard: Option<Box<dyn Send>> = Some(Box::new(guard));
        (Self { inner, byte: None, has_ended: false, next_probe: None, guard }, hangup)
    }
}

impl<I: Read + Unpin> DisconnectProbe<I> {
    /// Must be called whenever the connection is polled during a request. Reads once per interval.
    pub(crate) fn probe(&mut self, context: &mut Context<'_>, clock: &dyn Clock) {
        while self.guard.is_some() && self.byte.is_none() {
            let timer = self.next_probe.get_or_insert_with(|| clock.sleep(INTERVAL));
            if timer.poll_unpin(context).is_pending() {
                return;
            }
            self.next_probe = None;
            if self.has_ended {
                self.guard = None;
                return;
            }
            let mut byte = [0];
            let mut buffer = ReadBuf::new(&mut byte);
            if Pin::new(&mut self.inner).poll_read(context, buffer.unfilled()).is_ready() {
                self.byte = buffer.filled().first().copied();
                self.has_ended = self.byte.is_none();
                // hyper may be waiting for what was read.
                context.waker().wake_by_ref();
            }
        }
    }
}

impl<I: Read + Unpin> Read for DisconnectProbe<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        mut out: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(byte) = self.byte.take_if(|_| out.remaining() > 0) {
            out.put_slice(&[byte]);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.inner).poll_read(context, out)
    }
}

impl<I: Write + Unpin> Write for DisconnectProbe<I> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write_vectored(context, parts)
    }
}

const INTERVAL: Duration = Duration::from_secs(1);
