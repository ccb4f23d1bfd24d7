//! The syslog sink, which sends datagrams to the local socket.
//!
//! Messages have the format of `syslog(3)`, the only one that rsyslog and journald parse there.

use std::io;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use conclave_ports::Clock;
use futures::FutureExt as _;
use futures::future::BoxFuture;

use crate::{AppendError, Sink, SinkError, Tail};

/// The priority and the timestamp.
const HEADER_BYTES_MAX: usize = "<191>Jan  1 00:00:00 ".len();

/// The timeout of each datagram.
const WRITE_TIMEOUT: Duration = Duration::from_secs(2);

/// Sends lines to the system log.
pub(super) struct SyslogSink {
    socket: PathBuf,
    clock: Arc<dyn Clock>,
    priority: u8,
    /// The header text after the timestamp.
    sender: String,
    line_bytes_max: usize,
    connection: Option<UnixDatagram>,
}

impl SyslogSink {
    pub(super) fn new(
        socket: PathBuf,
        facility: u8,
        tag: &str,
        message_bytes_max: usize,
        clock: Arc<dyn Clock>,
    ) -> Self {
        let sender = format!("{tag}[{}]: ", std::process::id());
        let line_bytes_max = message_bytes_max - HEADER_BYTES_MAX - sender.len();
        let priority = facility * 8 + SEVERITY_INFO;
        Self { socket, clock, priority, sender, line_bytes_max, connection: None }
    }

    fn message(&self, line: &[u8]) -> Vec<u8> {
        let time = conclave_duration::timestamp(self.clock.wall_ms()).strftime("%b %e %H:%M:%S");
        let mut message = format!("<{}>{time} {}", self.priority, self.sender).into_bytes();
        message.extend_from_slice(line.strip_suffix(b"\n").unwrap_or(line));
        message
    }
}

impl Sink for SyslogSink {
    fn append(&mut self, lines: Vec<Bytes>) -> BoxFuture<'_, Result<(), AppendError>> {
        let messages: Vec<_> = lines.iter().map(|line| self.message(line)).collect();
        let (sent, outcome) = send_all(&self.socket, self.connection.take(), &messages);
        let outcome = outcome.map(|open| self.connection = Some(open));
        let outcome = outcome.map_err(|error| AppendError { lines: sent, bytes: 0, error });
        futures::future::ready(outcome).boxed()
    }

    /// Durability is the receiver's responsibility.
    fn sync(&mut self) -> BoxFuture<'static, Result<(), SinkError>> {
        futures::future::ready(Ok(())).boxed()
    }

    /// Drops the connection; the next append reconnects.
    fn reopen(&mut self) -> BoxFuture<'_, Result<Tail, SinkError>> {
        self.connection = None;
        futures::future::ready(Ok(Tail::EMPTY)).boxed()
    }

    fn line_bytes_max(&self) -> usize {
        self.line_bytes_max
    }
}

/// Sends each message, reconnecting if the syslog daemon has restarted.
fn send_all(
    socket: &PathBuf,
    mut connection: Option<UnixDatagram>,
    messages: &[Vec<u8>],
) -> (usize, Result<UnixDatagram, SinkError>) {
    for (sent, message) in messages.iter().enumerate() {
        let kept = connection.take().filter(|kept| kept.send(message).is_ok());
        let outcome = kept.map_or_else(|| connect_and_send(socket, message), Ok);
        match outcome {
            Ok(open) => connection = Some(open),
            Err(error) => return (sent, Err(error.into())),
        }
    }
    let connection = connection.map_or_else(|| connect(socket).map_err(SinkError::from), Ok);
    (messages.len(), connection)
}

fn connect_and_send(socket: &PathBuf, message: &[u8]) -> io::Result<UnixDatagram> {
    let connection = connect(socket)?;
    connection.send(message)?;
    Ok(connection)
}

pub(super) fn connect(socket: &PathBuf) -> io::Result<UnixDatagram> {
    let connection = UnixDatagram::unbound()?;
    connection.set_write_timeout(Some(WRITE_TIMEOUT))?;
    connection.connect(socket)?;
    Ok(connection)
}

const SEVERITY_INFO: u8 = 6;
