//! The far ends of audit devices that send: each keeps what it hears in a file, a line a record.

use std::convert::Infallible;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use tokio::io::AsyncReadExt as _;
use tokio::net::{UnixDatagram, UnixListener};
use tokio::task::JoinSet;

/// Listens at `socket` and `syslog` in `base`, and writes `socket.log` and `syslog.log` in `logs`,
/// until what is returned is dropped.
pub(crate) fn listen(base: &Path, logs: &Path) -> io::Result<Receivers> {
    let file = |name| File::create(logs.join(name));
    let mut receivers = JoinSet::new();
    receivers.spawn(lines(UnixListener::bind(base.join("socket"))?, file("socket.log")?));
    receivers.spawn(datagrams(UnixDatagram::bind(base.join("syslog"))?, file("syslog.log")?));
    Ok(receivers)
}

pub(crate) type Receivers = JoinSet<io::Result<Infallible>>;

async fn lines(listener: UnixListener, mut log: File) -> io::Result<Infallible> {
    let mut piece = vec![0; PIECE_BYTES_MAX];
    loop {
        let (mut stream, _) = listener.accept().await?;
        while let Ok(length @ 1..) = stream.read(&mut piece).await {
            log.write_all(&piece[..length])?;
        }
    }
}

async fn datagrams(socket: UnixDatagram, mut log: File) -> io::Result<Infallible> {
    let mut piece = vec![0; PIECE_BYTES_MAX];
    loop {
        let length = socket.recv(&mut piece).await?;
        log.write_all(&[&piece[..length], b"\n"].concat())?;
    }
}

/// Above the longest datagram.
const PIECE_BYTES_MAX: usize = 64 << 10;
