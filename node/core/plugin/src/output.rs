//! Reads what a plugin prints, which may quote secrets. A plugin that prints too fast must wait.

use std::sync::Mutex;
use std::time::Duration;

use bytes::BytesMut;
use conclave_ports::Ports;
use conclave_supervisor::{Exit, SANDBOX_FAILURE, panic_location};
use h2::client::ResponseFuture;
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt as _};

use crate::{grpc, handshake, lock};

/// The output of one process.
pub(crate) struct Output {
    plugin: String,
    namespace: String,
    is_logged: bool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The first bytes, which explain a failure to start.
    start: Vec<u8>,
    is_out_of_memory: bool,
    is_out_of_threads: bool,
    is_in_stack: bool,
    /// The source locations of the goroutine that was last reported as running.
    stack: Vec<String>,
    /// Where the sandbox's own process panicked. It shares the plugin's standard error.
    sandbox_panic: Option<String>,
}

#[derive(Message)]
#[prost(skip_debug)]
struct Chunk {
    #[prost(bytes = "vec", tag = "2")]
    data: Vec<u8>,
}

impl Output {
    pub(crate) fn new(plugin: &str, namespace: &str, is_logged: bool) -> Self {
        Self {
            plugin: plugin.into(),
            namespace: namespace.into(),
            is_logged,
            state: Mutex::default(),
        }
    }

    /// Reads a pipe to its end.
    pub(crate) async fn drain(&self, mut pipe: impl AsyncRead + Unpin, ports: &Ports) {
        let (mut buffer, mut line) = (vec![0; self.burst_bytes()], Vec::new());
        while let Ok(length @ 1..) = pipe.read(&mut buffer).await {
            self.record(&buffer[..length], &mut line);
            ports.clock.sleep(PAUSE).await;
        }
    }

    /// After its handshake, a Go plugin sends its output as a gRPC stream, and blocks unless it is read.
    pub(crate) async fn drain_stream(
        &self,
        response: ResponseFuture,
        ports: &Ports,
    ) -> Result<(), h2::Error> {
        let (mut body, mut bytes) = (response.await?.into_body(), 0);
        let (mut buffer, mut line) = (BytesMut::new(), Vec::new());
        while let Some(data) = body.data().await.transpose()? {
            body.flow_control().release_capacity(data.len())?;
            if self.is_logged && buffer.len() < CHUNK_BYTES_MAX {
                buffer.extend_from_slice(&data);
            }
            while let Some(message) = grpc::next_message(&mut buffer) {
                self.record(&Chunk::decode(message).unwrap_or_default().data, &mut line);
            }
            bytes += data.len();
            while bytes >= self.burst_bytes() {
                bytes -= self.burst_bytes();
                ports.clock.sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    /// How much is read between two pauses.
    fn burst_bytes(&self) -> usize {
        if self.is_logged { 1 << 10 } else { 64 << 10 }
    }

    /// `line` is the start of the current line, which Go's runtime writes in pieces.
    fn record(&self, bytes: &[u8], line: &mut Vec<u8>) {
        let mut state = lock(&self.state);
        let room = START_BYTES_MAX - state.start.len();
        state.start.extend(bytes.iter().take(room));
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(&piece[..piece.len().min(LINE_BYTES_MAX - line.len())]);
            if piece.ends_with(b"\n") {
                let text = String::from_utf8_lossy(line);
                state.examine(text.trim_end());
                if self.is_logged && !text.trim().is_empty() {
                    let text = text.trim_end().replace(char::is_control, " ");
                    tracing::info!(plugin = self.plugin, namespace = self.namespace, "{text}");
                }
                line.clear();
            }
        }
    }

    /// Logs where the process crashed. Go exits with the same status after a failed allocation.
    pub(crate) fn conclude(&self, exit: Exit) -> Exit {
        let (state, Self { plugin, namespace, .. }) = (lock(&self.state), self);
        if !state.stack.is_empty() {
            let stack = state.stack.join(" ");
            tracing::warn!(
                plugin,
                namespace,
                stack,
                "a plugin panicked; unsafe_log_plugin_output shows why"
            );
        }
        if let Some(location) = &state.sandbox_panic {
            tracing::error!(plugin, namespace, "a child process panicked at {location}");
        }
        if state.is_out_of_threads {
            return Exit::Crashed(
                "no more threads; raise TasksMax, pids.max or `ulimit -u`".into(),
            );
        }
        if state.is_out_of_memory { Exit::Memory } else { exit }
    }

    /// Explains an exit **before the first request**, when the process knew only `secrets`.
    pub(crate) fn explain<'a>(&self, exit: &Exit, secrets: impl Iterator<Item = &'a str>) -> Exit {
        let text = String::from_utf8_lossy(&lock(&self.state).start).into_owned();
        Exit::NotStarted(match text.trim() {
            "" => format!("it {exit} before its handshake"),
            text if text.contains("This binary is a plugin") => "it is of another type".into(),
            // An old SDK fetches its TLS certificate from Vault's API.
            text if text.contains("error parsing wrapping token") => handshake::OLD_SDK.into(),
            text if text.starts_with(SANDBOX_FAILURE) => {
                format!("{text}; to run plugins without it, set plugin_require_sandbox = false")
            }
            text => conclave_mount::redact(text, secrets),
        })
    }
}

impl State {
    fn examine(&mut self, line: &str) {
        self.is_out_of_memory |= line.starts_with("fatal error: ") && line.contains("memory");
        self.is_out_of_threads |= line.starts_with("runtime/cgo: pthread_create failed")
            || line.starts_with("runtime: failed to create new OS thread");
        if let Some(location) = panic_location(line) {
            self.sandbox_panic = Some(location.to_owned());
        } else if line.starts_with("goroutine ") && line.contains("[running") {
            (self.is_in_stack, self.stack) = (true, Vec::new());
        } else if line.is_empty() || self.stack.len() >= FRAMES_MAX {
            self.is_in_stack = false;
        } else if self.is_in_stack {
            self.stack.extend(source_location(line));
        }
    }
}

/// The `file.go:LINE` of a stack frame. The frame's other line has argument values.
fn source_location(line: &str) -> Option<String> {
    let location = line.strip_prefix('\t')?.rsplit('/').next()?.split(' ').next()?;
    location.split_once(".go:")?.1.parse::<u32>().ok().map(|_| location.to_owned())
}

const PAUSE: Duration = Duration::from_millis(10);
const CHUNK_BYTES_MAX: usize = 64 << 10;
const LINE_BYTES_MAX: usize = 4096;
const START_BYTES_MAX: usize = 2048;
const FRAMES_MAX: usize = 12;
