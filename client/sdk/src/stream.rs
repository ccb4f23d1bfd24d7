//! The byte stream of one connection, with or without TLS.
//!
//! A socket write costs more than encoding a request, so each write yields once to batch concurrent
//! requests. For the same reason writes are not vectored: HTTP/2 would then write every message
//! above 256 bytes separately.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper_util::client::legacy::connect::{Connected, Connection};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};

use crate::connect::NotSent;
use crate::liveness::Liveness;
use crate::runtime;

/// An open connection.
pub(crate) struct Stream {
    socket: Pin<Box<dyn Socket>>,
    /// Whether this task has yielded since the last write.
    has_yielded: bool,
    /// Set until the first byte arrives on a connection without TLS.
    expects_plain: bool,
    is_forwarded: bool,
    /// What [`Self::speaks_http2`] read ahead, and how many bytes it wrote ahead.
    peeked: Option<u8>,
    written_ahead: usize,
    pub(crate) liveness: Liveness,
}

pub(crate) trait Socket: AsyncRead + AsyncWrite + Send {}

impl<S: AsyncRead + AsyncWrite + Send> Socket for S {}

impl Stream {
    pub(crate) fn new(socket: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        Self {
            socket: Box::pin(socket),
            has_yielded: false,
            expects_plain: false,
            is_forwarded: false,
            peeked: None,
            written_ahead: 0,
            liveness: Liveness::default(),
        }
    }

    /// The socket itself, to put TLS on top of it.
    pub(crate) fn unbatched(self) -> Pin<Box<dyn Socket>> {
        self.socket
    }

    pub(crate) fn mark_plain(&mut self, is_forwarded: bool) {
        (self.expects_plain, self.is_forwarded) = (true, is_forwarded);
    }

    /// Sends the HTTP/2 preface before any request, and looks at the first byte of the reply. A
    /// SETTINGS frame starts with zero; an HTTP/1.1 server replies with an error in text. A server
    /// that stays silent is assumed to wait for more.
    pub(crate) async fn speaks_http2(&mut self, limit: Duration) -> io::Result<bool> {
        let written = async {
            self.socket.write_all(PREFACE).await?;
            self.socket.flush().await
        }
        .await;
        self.written_ahead = PREFACE.len();
        // If the write failed, a TLS alert may say why.
        self.peeked =
            runtime::within(limit, self.read_u8()).await.transpose().map_err(|error| {
                let closed = error.kind() == io::ErrorKind::UnexpectedEof;
                if closed { io::Error::other("the server closed the connection") } else { error }
            })?;
        written.map(|()| self.peeked.is_none_or(|first| first == 0))
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_forwarded)
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(byte) = self.peeked.take_if(|_| buffer.remaining() > 0) {
            buffer.put_slice(&[byte]);
            return Poll::Ready(Ok(()));
        }
        let before = buffer.filled().len();
        ready!(self.socket.as_mut().poll_read(context, buffer))?;
        self.liveness.record_read();
        if std::mem::take(&mut self.expects_plain)
            && buffer.filled().get(before) == Some(&TLS_ALERT)
        {
            buffer.set_filled(before);
            return Poll::Ready(Err(io::Error::other(NotSent::permanent(WANTS_TLS.into()))));
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.written_ahead > 0 {
            let skipped = self.written_ahead.min(bytes.len());
            self.written_ahead -= skipped;
            return Poll::Ready(Ok(skipped));
        }
        if !std::mem::replace(&mut self.has_yielded, true) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        let written = ready!(self.socket.as_mut().poll_write(context, bytes));
        self.has_yielded = false;
        Poll::Ready(written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.as_mut().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket.as_mut().poll_shutdown(context)
    }
}

pub(crate) const WANTS_TLS: &str = "this listener requires HTTPS; use an https:// address";

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The first byte of what a TLS server replies to plain text.
const TLS_ALERT: u8 = 0x15;
