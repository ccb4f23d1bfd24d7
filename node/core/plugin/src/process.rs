//! The life of one process, from its start to its exit.

use std::fs::File;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use conclave_mount::catalog::PluginType;
use conclave_ports::Ports;
use conclave_supervisor::{Exit, PermittedFiles, Sandbox};
use futures::future::{FutureExt as _, pending};
use http::HeaderMap;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::process::ChildStdout;
use tokio::sync::{oneshot, watch};
use tokio::task::spawn_blocking;

use crate::error::not_started;
use crate::handshake::{self, Handshake};
use crate::output::Output;
use crate::session::{Driver, Session};
use crate::tls::Identity;
use crate::{PluginError, grpc};

/// The `kind` label of the child process metrics.
pub(crate) const KIND: &str = "plugin";

/// A process that has completed its handshake. Dropping it shuts the process down.
pub(crate) struct Process {
    pub(crate) session: Arc<Session>,
    pub(crate) state: State,
    pub(crate) is_multiplexed: bool,
    /// Since when its sandbox denies a permitted file, because that was replaced.
    pub(crate) outdated_since: Arc<OnceLock<Duration>>,
    _in_use: oneshot::Sender<()>,
}

/// Whether and how a process has ended.
#[derive(Clone, Default)]
pub(crate) struct State(watch::Sender<Option<Exit>>);

/// Everything that is needed to start a process.
pub(crate) struct Launch {
    pub(crate) kind: PluginType,
    pub(crate) sandbox: Sandbox,
    pub(crate) output: Arc<Output>,
    pub(crate) executable: Arc<File>,
    pub(crate) state: State,
    pub(crate) ports: Ports,
}

impl State {
    /// Kills the process if it is running. The first reason counts.
    pub(crate) fn end(&self, exit: Exit) {
        self.0.send_modify(|state| _ = state.get_or_insert(exit));
    }

    pub(crate) fn is_running(&self) -> bool {
        self.0.borrow().is_none()
    }

    pub(crate) async fn ended(&self) -> Exit {
        let mut changes = self.0.subscribe();
        let exit = changes.wait_for(Option::is_some).await.ok().and_then(|exit| exit.clone());
        exit.unwrap_or(Exit::Stopped)
    }
}

impl Launch {
    /// Starts the process. `on_exit` runs before any caller learns of a crash.
    pub(crate) async fn start(
        self,
        on_exit: impl FnOnce(&Exit) + Send + 'static,
    ) -> Result<Process, PluginError> {
        let (state, spawn) = (self.state.clone(), self.ports.spawn.clone());
        let (ready, process) = oneshot::channel();
        let task = async move {
            let exit = tokio::select! {
                exit = self.state.ended() => exit,
                result = Box::pin(self.run(ready)) => result.err().unwrap_or(Exit::Stopped),
            };
            on_exit(&exit);
            self.state.end(exit);
        };
        spawn.spawn_contained("plugin process", task.boxed());
        match process.await {
            Ok(process) => Ok(process),
            Err(_) => Err(state.ended().await.into()),
        }
    }

    /// Returns `Ok` once nobody needs the process. Dropping the future kills it.
    async fn run(&self, ready: oneshot::Sender<Process>) -> Result<(), Exit> {
        let (identity, mut sandbox) =
            (Identity::make().map_err(not_started)?, self.sandbox.clone());
        let certificate = identity.certificate_pem();
        sandbox.environment.extend(handshake::environment(
            self.kind,
            &sandbox.directory,
            &certificate,
        ));
        let settings = self.sandbox.clone();
        let files =
            spawn_blocking(move || PermittedFiles::of(&settings)).await.map_err(not_started)?;
        let (mut child, mut stdout, stderr) = sandbox.start(KIND, &self.executable)?;
        let (output, ports) = (&self.output, &self.ports);
        let mut exited = pin!(async {
            output.drain(stderr, ports).await;
            output.conclude(child.wait().await)
        });
        let connecting = ports.within(START_TIME_MAX, self.connect(&mut stdout, &identity));
        let (session, driver) = tokio::select! {
            connected = connecting => connected.map_err(|_| not_started(NO_HANDSHAKE))??,
            exit = &mut exited => {
                let values = self.sandbox.environment.iter().map(|(_, value)| value);
                let values = values.chain(&self.sandbox.arguments).map(String::as_str);
                return Err(output.explain(&exit, values));
            }
        };
        let failed = async {
            let hung = driver.await;
            if hung.is_none() {
                // The exit status of a crash follows the end of the connection.
                ports.clock.sleep(EXIT_TIME_MAX).await;
            }
            hung.unwrap_or(Exit::Protocol)
        };
        let mut ended = pin!(async {
            tokio::select! {
                biased;
                exit = exited => exit,
                exit = failed => exit,
                never = output.drain(stdout, ports).then(|()| pending()) => never,
            }
        });
        let session = Arc::new(session);
        tokio::select! {
            exit = &mut ended => return Err(exit),
            result = self.serve(session.clone(), files, ready) => result?,
        }
        let shutdown = futures::future::join(session.call(SHUTDOWN, HeaderMap::new(), &[]), ended);
        _ = ports.within(EXIT_TIME_MAX, shutdown).await;
        Ok(())
    }

    async fn connect(
        &self,
        stdout: &mut ChildStdout,
        identity: &Identity,
    ) -> Result<(Session, Driver), Exit> {
        let (mut line, directory) = (Vec::new(), &self.sandbox.directory);
        _ = BufReader::new(stdout.take(LINE_BYTES_MAX)).read_until(b'\n', &mut line).await;
        if line.is_empty() {
            // The process is exiting, and its standard error has the reason.
            return pending().await;
        }
        let handshake =
            Handshake::parse(&String::from_utf8_lossy(&line), directory).map_err(not_started)?;
        Box::pin(Session::connect(
            handshake,
            identity,
            directory,
            self.output.clone(),
            self.ports.clone(),
        ))
        .await
        .map_err(not_started)
    }

    /// Passes the process to its first user, and waits until the last one has dropped it.
    async fn serve(
        &self,
        session: Arc<Session>,
        files: PermittedFiles,
        ready: oneshot::Sender<Process>,
    ) -> Result<(), Exit> {
        let call = session.call(MULTIPLEXING, HeaderMap::new(), &[]);
        let response = self.ports.within(START_TIME_MAX, call).await.map_err(|_| Exit::Hung)?;
        let is_multiplexed = match response.and_then(grpc::decode::<bool>) {
            Err(error) if error.is_unimplemented() => false,
            result => result.map_err(not_started)?,
        };
        let (in_use, unused) = oneshot::channel();
        let outdated_since = Arc::new(OnceLock::new());
        drop(ready.send(Process {
            session,
            state: self.state.clone(),
            is_multiplexed,
            outdated_since: outdated_since.clone(),
            _in_use: in_use,
        }));
        let watching = async {
            self.wait_for_replacement(files.into()).await;
            outdated_since.get_or_init(|| self.ports.clock.monotonic());
            pending().await
        };
        tokio::select! {
            _ = unused => Ok(()),
            never = watching => never,
        }
    }

    async fn wait_for_replacement(&self, files: Arc<PermittedFiles>) {
        loop {
            self.ports.clock.sleep(FILE_CHECK_INTERVAL).await;
            let files = files.clone();
            let find = move || Some(files.find_replaced()?.display().to_string());
            if let Ok(Some(file)) = spawn_blocking(find).await {
                let program = &self.sandbox.name;
                tracing::info!(program, file, "a plugin will restart to read a replaced file");
                return;
            }
        }
    }
}

pub(crate) const EXIT_TIME_MAX: Duration = Duration::from_secs(5);
const FILE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const START_TIME_MAX: Duration = Duration::from_secs(30);
const NO_HANDSHAKE: &str = "it did not complete its handshake within 30 s";
const LINE_BYTES_MAX: u64 = 16 << 10;

const MULTIPLEXING: &str = "/pluginutil.multiplexing.PluginMultiplexing/MultiplexingSupport";
const SHUTDOWN: &str = "/plugin.GRPCController/Shutdown";
