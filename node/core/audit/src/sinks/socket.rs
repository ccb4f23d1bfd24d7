//! The TCP, UDP and Unix socket sink.
//!
//! Sent lines can be lost with the connection. The receiver detects that by sequence number.

use std::io::ErrorKind::{ConnectionRefused, WouldBlock};
use std::io::{self, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _, UdpSocket};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::config::SocketAddress;
use crate::{AppendError, Ending, LINE_BYTES_MAX, Sink, SinkError, Tail};

/// The longest line that fits into a datagram.
const DATAGRAM_BYTES_MAX: usize = 60 << 10;

/// Sends lines to one receiver.
pub(super) struct SocketSink {
    address: SocketAddress,
    write_timeout: Duration,
    connection: Option<Connection>,
    /// Whether the last line was sent only in part.
    is_torn: bool,
}

enum Connection {
    Tcp(TcpStream),
    Udp(UdpSocket),
    Unix(UnixStream),
}

impl SocketSink {
    /// Connects on first use.
    pub(super) fn new(address: SocketAddress, write_timeout: Duration) -> Self {
        Self { address, write_timeout, connection: None, is_torn: false }
    }

    /// Sends a line, leaving unsent bytes in `rest`. Only a closed connection is reopened, and the
    /// line resent: reconnecting would not help a slow receiver, and would hide refused datagrams.
    fn send<'l>(&mut self, line: &'l [u8], rest: &mut &'l [u8]) -> io::Result<()> {
        if let Some(kept) = &mut self.connection {
            match kept.send(rest) {
                Err(error) if !matches!(error.kind(), WouldBlock | ConnectionRefused) => {
                    *rest = line
                }
                outcome => return outcome,
            }
        }
        self.connection = None;
        self.connection.insert(Connection::open(&self.address, self.write_timeout)?).send(rest)
    }
}

impl Sink for SocketSink {
    fn append(&mut self, lines: Vec<Bytes>) -> BoxFuture<'_, Result<(), AppendError>> {
        self.connection.take_if(|connection| !connection.is_open());
        let outcome = lines.iter().enumerate().try_for_each(|(sent, line)| {
            let mut rest = &line[..];
            let outcome = self.send(line, &mut rest);
            let bytes = line.len() - rest.len();
            if bytes > 0 {
                self.is_torn = !rest.is_empty();
            }
            outcome.map_err(|error| AppendError { lines: sent, bytes, error: error.into() })
        });
        futures::future::ready(outcome).boxed()
    }

    /// Durability is the receiver's responsibility.
    fn sync(&mut self) -> BoxFuture<'static, Result<(), SinkError>> {
        futures::future::ready(Ok(())).boxed()
    }

    /// Drops the connection; the next append reconnects.
    fn reopen(&mut self) -> BoxFuture<'_, Result<Tail, SinkError>> {
        self.connection = None;
        let ending = if self.is_torn { Ending::Unterminated } else { Ending::Whole };
        futures::future::ready(Ok(Tail { head: None, ending })).boxed()
    }

    fn line_bytes_max(&self) -> usize {
        match self.address {
            SocketAddress::Udp(_) => DATAGRAM_BYTES_MAX,
            SocketAddress::Tcp(_) | SocketAddress::Unix(_) => LINE_BYTES_MAX,
        }
    }
}

impl Connection {
    fn open(address: &SocketAddress, timeout: Duration) -> io::Result<Self> {
        Ok(match address {
            SocketAddress::Tcp(address) => {
                let stream = connect_tcp(address, timeout)?;
                stream.set_write_timeout(Some(timeout))?;
                stream.set_nodelay(true)?;
                Self::Tcp(stream)
            }
            SocketAddress::Udp(address) => {
                let host = resolve(address)?;
                let any = if host.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
                let socket = UdpSocket::bind(any)?;
                socket.set_write_timeout(Some(timeout))?;
                socket.connect(host)?;
                Self::Udp(socket)
            }
            SocketAddress::Unix(path) => {
                let stream = UnixStream::connect(path)?;
                stream.set_write_timeout(Some(timeout))?;
                Self::Unix(stream)
            }
        })
    }

    /// Advances `rest` past the sent bytes.
    fn send(&mut self, rest: &mut &[u8]) -> io::Result<()> {
        while !rest.is_empty() {
            let sent = match self {
                Self::Tcp(stream) => stream.write(rest),
                Self::Unix(stream) => stream.write(rest),
                Self::Udp(socket) => send_datagram(socket, rest),
            };
            match sent {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(bytes) => *rest = &rest[bytes..],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Detects a closed TCP connection, which a write would not report at once.
    fn is_open(&self) -> bool {
        let Self::Tcp(stream) = self else { return true };
        let peek = || -> io::Result<usize> {
            stream.set_nonblocking(true)?;
            let received = stream.peek(&mut [0]);
            stream.set_nonblocking(false)?;
            received
        };
        match peek() {
            Ok(received) => received > 0,
            Err(error) => error.kind() == WouldBlock,
        }
    }
}

/// Connects and disconnects, to check that the receiver is reachable.
pub(super) fn probe(address: &SocketAddress, timeout: Duration) -> io::Result<()> {
    Connection::open(address, timeout).map(drop)
}

/// A missing local receiver fails this call; a missing remote one fails a later call.
fn send_datagram(socket: &UdpSocket, line: &[u8]) -> io::Result<usize> {
    let sent = socket.send(line)?;
    socket.take_error()?.map_or(Ok(sent), Err)
}

fn connect_tcp(address: &str, timeout: Duration) -> io::Result<TcpStream> {
    let mut failed = io::Error::new(io::ErrorKind::NotFound, "the host name does not resolve");
    for address in address.to_socket_addrs()?.take(ADDRESSES_MAX) {
        match TcpStream::connect_timeout(&address, timeout) {
            Ok(stream) => return Ok(stream),
            Err(error) => failed = error,
        }
    }
    Err(failed)
}

fn resolve(address: &str) -> io::Result<std::net::SocketAddr> {
    let none = || io::Error::new(io::ErrorKind::NotFound, "the host name does not resolve");
    address.to_socket_addrs()?.next().ok_or_else(none)
}

/// The maximum number of addresses tried per host name.
const ADDRESSES_MAX: usize = 4;
