//! Lingering close, for sockets whose peers are still sending.
//!
//! Closing a socket with unread bytes resets the connection, and the peer loses the last response.
//! Such sockets stay open briefly as bare file descriptors, without buffers or wake-ups, and are
//! closed in batches.

use std::io;
use std::os::fd::OwnedFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use conclave_ports::Ports;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{mpsc, oneshot};

use super::bound::Socket;
use super::connections::Activity;

/// Holds sockets open for one to two [`ROUND`]s.
pub(super) struct Lingering(mpsc::Sender<OwnedFd>);

impl Lingering {
    pub(super) fn start(ports: &Ports) -> Self {
        let (sender, mut arriving) = mpsc::channel(SOCKETS_MAX);
        let clock = ports.clock.clone();
        let rounds = async move {
            let mut held = Vec::new();
            while arriving.recv_many(&mut held, SOCKETS_MAX).await > 0 {
                clock.sleep(ROUND).await;
                held.clear();
            }
        };
        ports.spawn.spawn("lingering", Box::pin(rounds));
        Self(sender)
    }

    /// Closes the socket at once if too many are already held.
    pub(super) fn hold(&self, socket: Box<dyn Socket>) {
        if let Ok(bare) = socket.into_fd() {
            drop(self.0.try_send(bare));
        }
    }
}

/// Wraps a socket, and sends it back to the listener when dropped. The TLS and HTTP libraries take
/// ownership of their stream and never return it.
pub(super) struct Reclaimable {
    socket: Option<(Box<dyn Socket>, Reclaim)>,
    /// Bytes that the listener has already read from the socket. Reads return them first.
    unread: Bytes,
    activity: Arc<Activity>,
}

type Reclaim = oneshot::Sender<Box<dyn Socket>>;

impl Reclaimable {
    pub(super) fn new(
        socket: Box<dyn Socket>,
        unread: Vec<u8>,
        activity: Arc<Activity>,
    ) -> (Self, oneshot::Receiver<Box<dyn Socket>>) {
        let (reclaim, reclaimed) = oneshot::channel();
        activity.touch();
        (Self { socket: Some((socket, reclaim)), unread: unread.into(), activity }, reclaimed)
    }

    /// Returns the socket and marks the connection as active. An idle socket is not polled.
    fn socket(self: Pin<&mut Self>) -> Pin<&mut Box<dyn Socket>> {
        self.activity.touch();
        Pin::new(&mut self.get_mut().socket.as_mut().expect("only the drop takes it").0)
    }
}

impl Drop for Reclaimable {
    fn drop(&mut self) {
        if let Some((socket, reclaim)) = self.socket.take() {
            drop(reclaim.send(socket));
        }
    }
}

impl AsyncRead for Reclaimable {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.unread.is_empty() {
            let count = self.unread.len().min(out.remaining());
            out.put_slice(&self.unread.split_to(count));
            return Poll::Ready(Ok(()));
        }
        self.socket().poll_read(context, out)
    }
}

impl AsyncWrite for Reclaimable {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.socket().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.socket().poll_write_vectored(context, parts)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket().poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.socket().poll_shutdown(context)
    }
}

const ROUND: Duration = Duration::from_millis(500);
/// The most sockets in one batch.
const SOCKETS_MAX: usize = 4096;

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn an_unread_socket_stays_open_for_a_round_and_is_then_closed() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let mut client = TcpStream::connect(address).await.expect("connected");
        let socket = Box::new(listener.accept().await.expect("accepted").0);
        let activity = crate::listener::connections::Connections::new(1).add().activity.clone();
        let (stream, reclaimed) = Reclaimable::new(socket, Vec::new(), activity);
        drop(stream);
        let ports = crate::system::ports();
        let (lingering, began) = (Lingering::start(&ports), ports.clock.monotonic());
        lingering.hold(reclaimed.await.expect("it came back"));
        let body = vec![b' '; 64 << 20];
        let sent = ports.within(60 * ROUND, client.write_all(&body)).await;
        assert!(matches!(sent, Ok(Err(_))), "{sent:?}");
        assert!(ports.clock.monotonic() - began >= ROUND);
    }
}
