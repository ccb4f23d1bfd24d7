//! Discards what a plugin prints, which may quote secrets. A plugin that prints too fast must wait.

use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use conclave_ports::Ports;
use conclave_supervisor::Exit;
use h2::client::ResponseFuture;
use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::lock;

/// What is kept of a process's standard error.
#[derive(Default)]
pub(crate) struct Output {
    /// The first bytes, which explain a failure to start.
    start: Mutex<Vec<u8>>,
    is_out_of_memory: AtomicBool,
}

impl Output {
    /// Reads a pipe to its end.
    pub(crate) async fn drain(&self, mut pipe: impl AsyncRead + Unpin, ports: &Ports) {
        let (mut buffer, mut line) = (vec![0; BURST_BYTES], Vec::new());
        while let Ok(length @ 1..) = pipe.read(&mut buffer).await {
            self.record(&buffer[..length], &mut line);
            ports.clock.sleep(PAUSE).await;
        }
    }

    /// `line` is the start of the current line, which Go's runtime writes in pieces.
    fn record(&self, bytes: &[u8], line: &mut Vec<u8>) {
        let mut start = lock(&self.start);
        let room = START_BYTES_MAX - start.len();
        start.extend(bytes.iter().take(room));
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            line.extend(piece.iter().take(LINE_BYTES_MAX - line.len()));
            if line.starts_with(b"fatal error: ")
                && String::from_utf8_lossy(line).contains("memory")
            {
                self.is_out_of_memory.store(true, Ordering::Relaxed);
            }
            if piece.ends_with(b"\n") {
                line.clear();
            }
        }
    }

    /// Go exits with the same status after a panic as after a failed allocation.
    pub(crate) fn refine(&self, exit: Exit) -> Exit {
        if self.is_out_of_memory.load(Ordering::Relaxed) { Exit::Memory } else { exit }
    }

    /// Explains an exit **before the first request**, when the process knew only `secrets`.
    pub(crate) fn explain<'a>(&self, exit: &Exit, secrets: impl Iterator<Item = &'a str>) -> Exit {
        let text = String::from_utf8_lossy(&lock(&self.start)).into_owned();
        Exit::NotStarted(match text.trim() {
            "" => format!("it {exit} before its handshake"),
            text if text.contains("This binary is a plugin") => "it is of another type".into(),
            text if text.starts_with("cannot set up the sandbox") => {
                format!("{text}; to run plugins without it, set plugin_require_sandbox = false")
            }
            text => conclave_mount::redact(text, secrets),
        })
    }
}

/// After its handshake, a Go plugin sends its output as a gRPC stream, and blocks unless it is read.
pub(crate) async fn drain_stream(response: ResponseFuture, ports: &Ports) -> Result<(), h2::Error> {
    let (mut body, mut bytes) = (response.await?.into_body(), 0);
    while let Some(chunk) = body.data().await.transpose()? {
        body.flow_control().release_capacity(chunk.len())?;
        bytes += chunk.len();
        if bytes >= BURST_BYTES {
            bytes = 0;
            ports.clock.sleep(PAUSE).await;
        }
    }
    Ok(())
}

const BURST_BYTES: usize = 64 << 10;
const PAUSE: Duration = Duration::from_millis(10);
const LINE_BYTES_MAX: usize = 64;
const START_BYTES_MAX: usize = 2048;
