//! Sockets whose peers still send, and are not listened to.
//!
//! A socket that is closed with unread bytes takes its last answer back. So these stay open for a while, as bare
//! descriptors: they have no buffer of ours, what arrives wakes nobody, and they are closed together.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use conclave_ports::Ports;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};

/// Holds sockets open for one to two [`ROUND`]s.
pub(crate) struct Lingering(mpsc::Sender<std::net::TcpStream>);

impl Lingering {
    pub(crate) fn start(ports: &Ports) -> Self {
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
    pub(crate) fn hold(&self, socket: TcpStream) {
        if let Ok(bare) = socket.into_std() {
            drop(self.0.try_send(bare));
        }
    }
}

/// A socket that goes back to its lender when it is dropped: TLS and HTTP keep what they are given.
pub(crate) struct Lent(Option<(TcpStream, oneshot::Sender<TcpStream>)>);

impl Lent {
    pub(crate) fn new(socket: TcpStream) -> (Self, oneshot::Receiver<TcpStream>) {
        let (lender, back) = oneshot::channel();
        (Self(Some((socket, lender))), back)
    }

    fn socket(self: Pin<&mut Self>) -> Pin<&mut TcpStream> {
        Pin::new(&mut self.get_mut().0.as_mut().expect("only the drop takes it").0)
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        if let Some((socket, lender)) = self.0.take() {
            drop(lender.send(socket));
        }
    }
}

impl AsyncRead for Lent {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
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
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn row_050_a_socket_stays_open_unread_for_a_round_and_is_closed_then() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let mut client = TcpStream::connect(address).await.expect("connected");
        let (lent, back) = Lent::new(listener.accept().await.expect("accepted").0);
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
