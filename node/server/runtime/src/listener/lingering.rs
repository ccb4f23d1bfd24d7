//! Sockets whose peers still send, and are not listened to.
//!
//! A socket that is closed with unread bytes takes its last answer back. So these stay open for a while, as bare
//! descriptors: they have no buffer of ours, what arrives wakes nobody, and they are closed together.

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

    /// Where too many wait already it is closed at once.
    pub(super) fn hold(&self, socket: Box<dyn Socket>) {
        if let Ok(bare) = socket.into_fd() {
            drop(self.0.try_send(bare));
        }
    }
}

/// A socket that goes back to its lender when it is dropped: TLS and HTTP keep what they are given.
pub(super) struct Lent {
    socket: Option<(Box<dyn Socket>, Lender)>,
    /// What the listener has read ahead.
    unread: Bytes,
    activity: Arc<Activity>,
}

type Lender = oneshot::Sender<Box<dyn Socket>>;

impl Lent {
    pub(super) fn new(
        socket: Box<dyn Socket>,
        unread: Vec<u8>,
        activity: Arc<Activity>,
    ) -> (Self, oneshot::Receiver<Box<dyn Socket>>) {
        let (lender, back) = oneshot::channel();
        activity.touch();
        (Self { socket: Some((socket, lender)), unread: unread.into(), activity }, back)
    }

    /// The socket is polled only when something happens on the connection.
    fn socket(self: Pin<&mut Self>) -> Pin<&mut Box<dyn Socket>> {
        self.activity.touch();
        Pin::new(&mut self.get_mut().socket.as_mut().expect("only the drop takes it").0)
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        if let Some((socket, lender)) = self.socket.take() {
            drop(lender.send(socket));
        }
    }
}

impl AsyncRead for Lent {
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

impl AsyncWrite for Lent {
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
/// Of one round.
const SOCKETS_MAX: usize = 4096;

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn row_050_a_socket_stays_open_unread_for_a_round_and_is_closed_then() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let mut client = TcpStream::connect(address).await.expect("connected");
        let socket = Box::new(listener.accept().await.expect("accepted").0);
        let activity = crate::listener::connections::Connections::new(1).add().activity.clone();
        let (lent, back) = Lent::new(socket, Vec::new(), activity);
        drop(lent);
        let ports = crate::system::ports();
        let (lingering, began) = (Lingering::start(&ports), ports.clock.monotonic());
        lingering.hold(back.await.expect("it came back"));
        let body = vec![b' '; 64 << 20];
        let sent = ports.within(60 * ROUND, client.write_all(&body)).await;
        assert!(matches!(sent, Ok(Err(_))), "{sent:?}");
        assert!(ports.clock.monotonic() - began >= ROUND);
    }
}
