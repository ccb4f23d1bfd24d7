//! Receivers for the socket and syslog audit devices. Each appends its records to a file, one a line.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::net::{UnixDatagram, UnixListener};
use std::path::Path;
use std::thread::Builder;

/// Listens at `socket` and `syslog` in `base` until the test binary exits, and writes `socket.log`
/// and `syslog.log` in `logs`.
pub(crate) fn listen(base: &Path, logs: &Path) -> io::Result<()> {
    let listener = UnixListener::bind(base.join("socket"))?;
    let mut log = File::create(logs.join("socket.log"))?;
    Builder::new().spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            let _ = io::copy(&mut stream, &mut log);
        }
    })?;

    let socket = UnixDatagram::bind(base.join("syslog"))?;
    let mut log = File::create(logs.join("syslog.log"))?;
    Builder::new().spawn(move || -> io::Result<()> {
        let mut datagram = vec![0; DATAGRAM_BYTES_MAX];
        loop {
            let length = socket.recv(&mut datagram)?;
            log.write_all(&[&datagram[..length], b"\n"].concat())?;
        }
    })?;
    Ok(())
}

const DATAGRAM_BYTES_MAX: usize = 64 << 10;
