//! Connects to the first of several addresses that responds, as in RFC 8305 (Happy Eyeballs).

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::net::TcpStream;

use crate::within;

/// Opens a TCP connection without Nagle's algorithm. Each address is tried once the previous one
/// has failed or has been silent for 250 ms, and a slow attempt continues meanwhile.
///
/// # Errors
/// The last failure, once all addresses have failed.
pub async fn connect_any(addresses: &[SocketAddr]) -> io::Result<TcpStream> {
    let (mut waiting, mut attempts) = (addresses.iter().copied(), FuturesUnordered::new());
    let mut failure = io::Error::other("the name has no address");
    loop {
        attempts.extend(waiting.next().map(TcpStream::connect));
        match within(ATTEMPT_DELAY, attempts.next()).await {
            Some(Some(Ok(stream))) => return stream.set_nodelay(true).map(|()| stream),
            Some(Some(Err(error))) => failure = error,
            Some(None) => return Err(failure),
            None => {}
        }
    }
}

const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpSocket};

    use super::*;

    #[tokio::test]
    async fn refusing_and_silent_addresses_are_passed_over() {
        let bound = || {
            let socket = TcpSocket::new_v4().unwrap();
            socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
            (socket.local_addr().unwrap(), socket)
        };
        let ((refusing, _closed), (silent, full)) = (bound(), bound());
        // Linux drops the connections that exceed a listener's backlog.
        let _full = (full.listen(0).unwrap(), TcpStream::connect(silent).await.unwrap());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let good = listener.local_addr().unwrap();

        let stream = connect_any(&[refusing, silent, good]).await.unwrap();
        assert_eq!(stream.peer_addr().unwrap(), good);
        let error = connect_any(&[refusing]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
    }
}
