//! Closes a connection on which nothing arrives, and keeps one open on which any bytes do.
//!
//! An HTTP/2 ping queues behind the data in the socket's buffer, so on a slow link its timeout would
//! end healthy transfers. Pings therefore only create traffic on an idle connection, and
//! [`Monitored`] counts every incoming byte as a sign of life.
//!
//! The sender of a large message would still receive nothing. The receiver therefore returns
//! *receipts* while data arrives. A receipt is an empty HTTP/2 extension frame, which an endpoint
//! that does not know it ignores (RFC 9113, section 5.5).

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::BytesMut;
use conclave_ports::Clock;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

use crate::connect::CONNECTION_WINDOW_BYTES;

/// Counts the receipts from a peer. Clones share the count.
#[derive(Clone, Default)]
pub(crate) struct Receipts(Arc<AtomicU64>);

impl Receipts {
    pub(crate) fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The byte stream below HTTP/2. **One task must drive both directions**, as `h2` does.
pub(crate) struct Monitored<Io> {
    io: Io,
    clock: Arc<dyn Clock>,
    tick: BoxFuture<'static, ()>,
    /// Ticks since the last incoming byte. A pause of this process counts as one. `None` until a
    /// client first uses its connection.
    silent_ticks: Option<u32>,
    incoming: Frames,
    outgoing: Frames,
    /// What arrived while a write was blocked. `h2` may not read at such times.
    read_ahead: BytesMut,
    bytes_since_receipt: usize,
    /// The part of a due receipt that is still to be written.
    receipt: &'static [u8],
    receipts: Receipts,
    is_wanted: Box<dyn Fn(Duration) -> bool + Send>,
}

impl<Io: AsyncRead + AsyncWrite + Unpin> Monitored<Io> {
    pub(crate) fn client(io: Io, clock: Arc<dyn Clock>, receipts: Receipts) -> Self {
        let (incoming, outgoing) = (Frames::default(), Frames::after_preface());
        Self { silent_ticks: Some(0), incoming, outgoing, receipts, ..Self::server(io, clock) }
    }

    pub(crate) fn server(io: Io, clock: Arc<dyn Clock>) -> Self {
        Self {
            io,
            tick: clock.sleep(TICK),
            clock,
            silent_ticks: None,
            incoming: Frames::after_preface(),
            outgoing: Frames::default(),
            read_ahead: BytesMut::new(),
            bytes_since_receipt: 0,
            receipt: &[],
            receipts: Receipts::default(),
            is_wanted: Box::new(|_| true),
        }
    }

    /// Reports the length of the current silence at every tick, and closes the connection once
    /// `is_wanted` returns false.
    pub(crate) fn keep_while(self, is_wanted: impl Fn(Duration) -> bool + Send + 'static) -> Self {
        Self { is_wanted: Box::new(is_wanted), ..self }
    }

    fn poll_receive(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.io).poll_read(context, buffer))?;
        let bytes = &buffer.filled()[before..];
        if !bytes.is_empty() {
            self.silent_ticks = Some(0);
            self.bytes_since_receipt = self.bytes_since_receipt.saturating_add(bytes.len());
            self.receipts.0.fetch_add(self.incoming.advance(bytes), Ordering::Relaxed);
        }
        Poll::Ready(Ok(()))
    }

    /// Fails if the peer has been silent for too long, and schedules a receipt if one is due.
    fn check_timer(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        while self.tick.poll_unpin(context).is_ready() {
            self.tick = self.clock.sleep(TICK);
            self.silent_ticks = self.silent_ticks.map(|ticks| ticks + 1);
            if !(self.is_wanted)(TICK * self.silent_ticks.unwrap_or(0)) {
                return Err(io::Error::other("the link has changed to another path"));
            }
            if self.bytes_since_receipt >= RECEIPT_BYTES_MIN && self.receipt.is_empty() {
                (self.receipt, self.bytes_since_receipt) = (&RECEIPT, 0);
            }
        }
        if self.silent_ticks >= Some(SILENT_TICKS_MAX) {
            let message = format!("the peer sent nothing for {:?}", TICK * SILENT_TICKS_MAX);
            return Err(io::Error::new(io::ErrorKind::TimedOut, message));
        }
        Ok(())
    }

    /// Writes a due receipt, unless another frame is partly written.
    fn poll_receipt(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.receipt.is_empty() && self.outgoing.is_between_frames() {
            match ready!(Pin::new(&mut self.io).poll_write(context, self.receipt))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written => self.receipt = &self.receipt[written..],
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Polls an output operation, and keeps listening to the peer while it is blocked.
    fn poll_output<T>(
        &mut self,
        context: &mut Context<'_>,
        operation: impl FnOnce(Pin<&mut Io>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if self.poll_receipt(context)?.is_ready()
            && let Poll::Ready(result) = operation(Pin::new(&mut self.io), context)
        {
            return Poll::Ready(result);
        }
        let mut bytes = [0; 4096];
        while self.read_ahead.len() < READ_AHEAD_BYTES_MAX {
            let mut buffer = ReadBuf::new(&mut bytes);
            if self.poll_receive(context, &mut buffer)?.is_pending() || buffer.filled().is_empty() {
                break;
            }
            self.read_ahead.extend_from_slice(buffer.filled());
            // A read may be waiting for these bytes.
            context.waker().wake_by_ref();
        }
        self.check_timer(context)?;
        Poll::Pending
    }
}

impl<Io: AsyncRead + AsyncWrite + Unpin> AsyncRead for Monitored<Io> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.read_ahead.is_empty() {
            let length = self.read_ahead.len().min(buffer.remaining());
            buffer.put_slice(&self.read_ahead.split_to(length));
        } else if self.poll_receive(context, buffer)?.is_pending() {
            self.check_timer(context)?;
            // A blocked receipt wakes this task, and is continued then.
            ready!(self.poll_receipt(context))?;
            return Poll::Pending;
        }
        Poll::Ready(Ok(()))
    }
}

impl<Io: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Monitored<Io> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let polled =
            self.poll_output(context, |io, context| io.poll_write_vectored(context, slices));
        if let Poll::Ready(Ok(mut written)) = polled {
            for slice in slices {
                let length = written.min(slice.len());
                self.outgoing.advance(&slice[..length]);
                written -= length;
            }
        }
        polled
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_output(context, AsyncWrite::poll_flush)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_output(context, AsyncWrite::poll_shutdown)
    }
}

impl<Io: Connected> Connected for Monitored<Io> {
    type ConnectInfo = Io::ConnectInfo;

    fn connect_info(&self) -> Io::ConnectInfo {
        self.io.connect_info()
    }
}

/// Follows the frame boundaries in one direction of an HTTP/2 connection (RFC 9113, section 4.1).
#[derive(Default)]
struct Frames {
    header: [u8; HEADER_BYTES],
    header_filled: usize,
    payload_left: usize,
    /// False before the first frame, which must be SETTINGS, and inside a field block.
    allows_extension: bool,
}

impl Frames {
    fn after_preface() -> Self {
        Self { payload_left: CLIENT_PREFACE_BYTES, ..Self::default() }
    }

    /// Moves past `bytes`, and returns the number of receipts that end in them.
    fn advance(&mut self, mut bytes: &[u8]) -> u64 {
        let mut receipts = 0;
        loop {
            let skipped = self.payload_left.min(bytes.len());
            self.payload_left -= skipped;
            let Some((byte, rest)) = bytes[skipped..].split_first() else { return receipts };
            bytes = rest;
            self.header[self.header_filled] = *byte;
            self.header_filled = (self.header_filled + 1) % HEADER_BYTES;
            if self.header_filled == 0 {
                let [high, middle, low, kind, flags, ..] = self.header;
                self.payload_left = u32::from_be_bytes([0, high, middle, low]) as usize;
                self.allows_extension = !FIELD_FRAMES.contains(&kind) || flags & END_HEADERS != 0;
                receipts += u64::from(self.header == RECEIPT);
            }
        }
    }

    fn is_between_frames(&self) -> bool {
        self.allows_extension && self.header_filled == 0 && self.payload_left == 0
    }
}

const TICK: Duration = Duration::from_millis(250);
/// Three seconds: one until an idle connection is pinged, and two for the response.
const SILENT_TICKS_MAX: u32 = 12;
/// Far more than pings amount to, so that a receipt shows the progress of messages.
const RECEIPT_BYTES_MIN: usize = 8 * 1024;
/// Flow control stops a correct peer at about this amount.
const READ_AHEAD_BYTES_MAX: usize = CONNECTION_WINDOW_BYTES as usize;
/// An empty frame of the unassigned type 0xf7, on stream 0.
const RECEIPT: [u8; HEADER_BYTES] = [0, 0, 0, 0xf7, 0, 0, 0, 0, 0];
const HEADER_BYTES: usize = 9;
const CLIENT_PREFACE_BYTES: usize = 24;
/// The types `HEADERS`, `PUSH_PROMISE` and `CONTINUATION`.
const FIELD_FRAMES: [u8; 3] = [1, 5, 9];
const END_HEADERS: u8 = 4;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frame_boundaries_are_found_however_the_bytes_are_split() {
        let (mut bytes, mut boundaries) = (vec![b'P'; CLIENT_PREFACE_BYTES], Vec::new());
        // Each payload consists of receipts, which must not be counted.
        for (kind, flags, length, is_boundary) in [
            (4, 0, 0, true),
            (1, 0, 9, false),
            (9, 4, 5, true),
            (0xf7, 0, 0, true),
            (0, 0, 300, true),
        ] {
            let [high, low] = u16::to_be_bytes(length);
            bytes.extend([0, high, low, kind, flags, 0, 0, 0, 0]);
            bytes.extend(RECEIPT.iter().cycle().take(length.into()));
            boundaries.extend(is_boundary.then_some(bytes.len()));
        }
        for step in 1..=bytes.len() {
            let (mut frames, mut position, mut receipts) = (Frames::after_preface(), 0, 0);
            for piece in bytes.chunks(step) {
                receipts += frames.advance(piece);
                position += piece.len();
                assert_eq!(frames.is_between_frames(), boundaries.contains(&position));
            }
            assert_eq!(receipts, 1, "pieces of {step} bytes");
        }
    }
}
